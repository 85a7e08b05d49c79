//! Observes and controls a running local cluster for drills and benchmarks: finds leaders, waits
//! for readiness, and pauses or restarts nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use ledgermq_commands::probe::{self, LeaderProbe};
use ledgermq_net::wait::{TimedOut, Wait};
use rustix::process::{Pid, Signal, kill_process};

use super::cluster_file::{ClusterFile, NodeEntry};

/// Timeout of every wait. If it expires, the cluster counts as failed.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Handle to a running local cluster.
pub(crate) struct LocalCluster {
    dir: PathBuf,
    probe: LeaderProbe,
}

impl LocalCluster {
    /// Creates a handle for the cluster in `dir` with these name servers (joined by `;`).
    pub(crate) fn new(dir: PathBuf, namesrv: &str) -> Result<LocalCluster> {
        Ok(LocalCluster { dir, probe: LeaderProbe::new(namesrv)? })
    }

    /// Returns the current nodes from the supervisor's `cluster.json`.
    pub(crate) fn nodes(&self) -> Result<Vec<NodeEntry>> {
        Ok(ClusterFile::read(&self.dir)?.nodes)
    }

    /// Waits until the name server lists a leader for each of these broker names, and returns their
    /// nodes.
    pub(crate) async fn leaders(&self, broker_names: &[&str]) -> Result<BTreeMap<String, NodeEntry>> {
        let mut wait = wait_for("a leader of every broker name");
        loop {
            if let Ok(addresses) = self.probe.leaders().await {
                let cluster = ClusterFile::read(&self.dir)?;
                let node = |name: &&str| {
                    let node = cluster.node_at(name, addresses.get(*name)?).filter(|node| node.pid != 0)?;
                    Some(((*name).to_owned(), node.clone()))
                };
                let leaders: Option<BTreeMap<_, _>> = broker_names.iter().map(node).collect();
                if let Some(leaders) = leaders {
                    return Ok(leaders);
                }
            }
            wait.pause().await?;
        }
    }

    /// Waits until every node except `dead` reports on `/readyz` that it takes part in its Raft
    /// groups and that their leaders serve.
    pub(crate) async fn until_ready(&self, dead: Option<u64>) -> Result<()> {
        let mut wait = wait_for("the nodes to take part");
        for node in self.nodes()?.into_iter().filter(|node| Some(node.id) != dead) {
            let address = node.http.parse().with_context(|| format!("{} is not a valid address", node.http))?;
            while !probe::http_ok(address, "/readyz").await {
                let of_node = |late| TimedOut { reason: format!("node {} to take part", node.id), ..late };
                wait.pause().await.map_err(of_node)?;
            }
        }
        Ok(())
    }

    /// Restarts a killed node and returns its pid.
    pub(crate) async fn restart(&self, node: u64) -> Result<u32> {
        let mut wait = wait_for("the supervisor to notice the kill");
        while self.nodes()?.iter().any(|entry| entry.id == node && entry.pid != 0) {
            wait.pause().await?;
        }
        super::restart_node(&self.dir, node).await
    }

    /// Pauses a node's process for `time`. It resumes automatically.
    pub(crate) async fn pause(&self, node: u64, time: Duration) -> Result<()> {
        super::pause_node(&self.dir, node, time).await
    }
}

/// Returns the broker names that a node leads.
pub(crate) fn led_by(leaders: &BTreeMap<String, NodeEntry>, node: u64) -> Vec<String> {
    leaders.iter().filter(|(_, leader)| leader.id == node).map(|(name, _)| name.clone()).collect()
}

/// Sends a signal to a node's process. `before` is called immediately beforehand, to record the
/// time.
pub(crate) fn signal<T>(node: &NodeEntry, signal: Signal, before: impl FnOnce() -> T) -> Result<T> {
    let pid = i32::try_from(node.pid).ok().and_then(Pid::from_raw);
    let pid = pid.with_context(|| format!("the cluster file has no pid for node {}", node.id))?;
    let noted = before();
    kill_process(pid, signal)
        .with_context(|| format!("cannot send a signal to process {} of node {}", node.pid, node.id))?;
    Ok(noted)
}

/// Begins a wait of [`PATIENCE`]. Its pauses are short, because they blur the measured times.
pub(crate) fn wait_for(reason: impl Into<String>) -> Wait {
    Wait::up_to(PATIENCE, reason).every(Duration::from_millis(20))
}
