//! The faults of a failover drill on a local cluster. Halfway through the messages, the leader of
//! the first broker name is killed and restarted. Then the same is done to another leader. Finally,
//! a leader's followers are paused briefly and all nodes are killed. That leader is restarted only
//! after the others have elected a new one. If a follower abstains, the election needs the old
//! leader, which then restarts at once.
//!
//! The drill pauses a leader's followers before it kills all nodes, in order to catch a leader that
//! does not wait for a quorum. A correct leader acknowledges nothing during the pause. A faulty one
//! keeps acknowledging, and those messages are missing once the followers take over. A plain kill
//! would rarely expose the bug, because data sent just before the kill still reaches the followers.
//!
//! Faults are injected only while messages are in flight, and only after the previously killed node
//! has rejoined.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ledgermq_admin::nodes::{Asker, leader, status_at};
use ledgermq_protocol::raft_status::role;
use rustix::process::Signal;

use super::history::{Event, FaultAction, RecorderHandle};
use super::load::{self, Part};
use super::session::Stage;
use crate::dev::cluster_file::NodeEntry;
use crate::dev::watched::{self, LocalCluster, led_by};

/// How long the drill pauses a leader's followers before it kills all nodes. It covers several
/// round trips of every sender, but is less than the 500 ms after which an isolated leader steps
/// down.
const STOP_FOR: Duration = Duration::from_millis(200);

/// Time after which the paused followers resume, in case the drill never kills them.
const STOP_MAX: Duration = Duration::from_secs(10);

/// Time between two looks at the roles of the restarted replicas.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// The sequence of faults for a local cluster.
pub(crate) struct FaultScript {
    /// The local cluster under test.
    pub(crate) cluster: LocalCluster,
    /// The load, clock and clients shared with the rest of the drill.
    pub(crate) stage: Stage,
}

impl FaultScript {
    /// Send budgets of the failover drill, in percent of all its messages: for the first, second
    /// and third fault. Holding messages back ensures that each fault hits under load, however fast
    /// the senders are.
    pub(crate) const SHARES: [u64; 3] = [60, 75, 100];

    /// Injects all faults in order and records them in `history`.
    pub(crate) async fn run(self, history: RecorderHandle<Event>) -> Result<()> {
        let load = Arc::clone(&self.stage.load);
        let target = &load.parts[0];
        // Fetch the leader's status now, to compare its term after the kill. Fetching it right
        // before the kill would delay the kill, and the senders could finish first.
        let (_, before) = leader(&self.stage.admin, &target.broker_name).await?;
        load::until_acknowledged(target, target.messages / 2).await?;
        let first = self.kill_leader(target, &history).await?;
        self.stage.expect_election(&before, &history).await?;
        self.bring_back(first, &history).await?;

        self.until_share(0).await?;
        let target = self.led_by_another_than(first).await?;
        let (_, before) = leader(&self.stage.admin, &target.broker_name).await?;
        load.allow(FaultScript::SHARES[1]);
        load::until_acknowledged(target, target.share(FaultScript::SHARES[0]) + 1).await?;
        let second = self.kill_leader(target, &history).await?;
        self.stage.expect_election(&before, &history).await?;
        self.bring_back(second, &history).await?;

        let (_, before) = leader(&self.stage.admin, &load.parts[0].broker_name).await?;
        let third = self.kill_all(&history).await?;
        for node in self.cluster.nodes()? {
            if node.id != third {
                self.restart(node.id, &history).await?;
            }
        }
        // Wait until the restarted followers have elected leaders. Counting acknowledged sends
        // would not show that: a faulty old leader may have acknowledged all messages already.
        let needs_all_nodes = tokio::select! {
            ready = self.cluster.until_ready(Some(third)) => ready.map(|()| false)?,
            () = self.until_a_replica_abstains() => true,
        };
        if needs_all_nodes {
            self.stage.progress.say(format_args!(
                "a replica abstains, so the election needs node {third} too (docs/operations.md#a-replica-abstains)"
            ));
            self.restart(third, &history).await?;
            self.cluster.until_ready(None).await?;
            return self.stage.expect_election(&before, &history).await;
        }
        self.stage.expect_election(&before, &history).await?;
        self.bring_back(third, &history).await
    }

    /// A killed replica abstains with an asynchronous flush, or on a file system without direct
    /// reads. The caller bounds this wait.
    async fn until_a_replica_abstains(&self) {
        let admin = &self.stage.admin;
        loop {
            for part in &self.stage.load.parts {
                for address in admin.members_of(&part.broker_name).await.unwrap_or_default() {
                    let status = status_at(admin, &part.broker_name, &address).await;
                    if status.is_ok_and(|status| status.role == role::ABSTAINING) {
                        return;
                    }
                }
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Waits until all messages that may be sent for fault number `strike` (counted from 0) are
    /// acknowledged.
    async fn until_share(&self, strike: usize) -> Result<()> {
        for part in &self.stage.load.parts {
            load::until_acknowledged(part, part.share(FaultScript::SHARES[strike])).await?;
        }
        Ok(())
    }

    /// Returns a broker name that `node` does not lead, or the first one if there is none.
    async fn led_by_another_than(&self, node: u64) -> Result<&Part> {
        let leaders = self.leaders().await?;
        let led_by_another = |part: &&Part| leaders.get(&part.broker_name).is_some_and(|leader| leader.id != node);
        Ok(self.stage.load.parts.iter().skip(1).find(led_by_another).unwrap_or(&self.stage.load.parts[0]))
    }

    async fn bring_back(&self, node: u64, history: &RecorderHandle<Event>) -> Result<()> {
        self.stage.load.until_service_is_back().await?;
        self.restart(node, history).await?;
        self.cluster.until_ready(None).await
    }

    /// Kills the node that leads a broker name and returns its id.
    async fn kill_leader(&self, target: &Part, history: &RecorderHandle<Event>) -> Result<u64> {
        let leaders = self.leaders().await?;
        let node = &leaders[&target.broker_name];
        let led = led_by(&leaders, node.id);
        self.kill(node, &led, history).await?;
        self.stage.progress.say(format_args!(
            "kill -9 {}: node {}, the leader of {}",
            node.pid,
            node.id,
            led.join(", ")
        ));
        Ok(node.id)
    }

    /// Pauses the followers, kills all nodes and returns the leader's node id. Senders continue
    /// during the pause, so any acknowledgement in that time lacked a quorum.
    async fn kill_all(&self, history: &RecorderHandle<Event>) -> Result<u64> {
        self.until_share(1).await?;
        let leaders = self.leaders().await?;
        let leader = &leaders[&self.stage.load.parts[0].broker_name];
        let others: Vec<NodeEntry> = self.cluster.nodes()?.into_iter().filter(|node| node.id != leader.id).collect();
        for node in &others {
            let at_ns = self.stage.clock.now_ns();
            self.cluster.pause(node.id, STOP_MAX).await?;
            self.note(at_ns, FaultAction::Stop, (node.id, node.pid), Vec::new(), history).await?;
        }
        self.stage.load.allow(FaultScript::SHARES[2]);
        tokio::time::sleep(STOP_FOR).await;
        for node in others.iter().chain([leader]) {
            self.kill(node, &led_by(&leaders, node.id), history).await?;
        }
        self.stage.progress.say(format_args!(
            "the other nodes stopped for {} ms, then kill -9 of all; node {} led {}, and is started last",
            STOP_FOR.as_millis(),
            leader.id,
            self.stage.load.parts[0].broker_name
        ));
        Ok(leader.id)
    }

    async fn kill(&self, node: &NodeEntry, led: &[String], history: &RecorderHandle<Event>) -> Result<()> {
        let at_ns = watched::signal(node, Signal::KILL, || self.stage.clock.now_ns())?;
        self.note(at_ns, FaultAction::Kill, (node.id, node.pid), led.to_vec(), history).await
    }

    async fn restart(&self, node: u64, history: &RecorderHandle<Event>) -> Result<()> {
        let pid = self.cluster.restart(node).await?;
        self.stage.progress.say(format_args!("node {node} restarted as process {pid}"));
        self.note(self.stage.clock.now_ns(), FaultAction::Restart, (node, pid), Vec::new(), history).await
    }

    /// Records in the drill's event history what was done to a node, identified by its id and pid.
    async fn note(
        &self,
        at_ns: u64,
        action: FaultAction,
        (node, pid): (u64, u32),
        led: Vec<String>,
        history: &RecorderHandle<Event>,
    ) -> Result<()> {
        history.record(Event::Fault { run: self.stage.run, at_ns, action, node, pid, led }).await
    }

    /// Waits until every broker name under load has a leader, and returns their nodes.
    async fn leaders(&self) -> Result<BTreeMap<String, NodeEntry>> {
        let names: Vec<&str> = self.stage.load.parts.iter().map(|part| part.broker_name.as_str()).collect();
        self.cluster.leaders(&names).await
    }
}
