//! `ledgermq drill grow`: grows a local cluster from three nodes to six under load, kills one node
//! permanently, and shrinks the cluster to three nodes again.
//!
//! The drill only starts, kills and removes nodes. The cluster must make every move by itself,
//! without a restart, and must keep each group safe from the loss of any one zone throughout.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_admin::Cluster;
use ledgermq_admin::placement::{self, Order};
use ledgermq_commands::identity::client_config;
use ledgermq_net::wait::Wait;
use rustix::process::Signal;

use super::census::Census;
use super::effect::Effect;
use super::history::{Event, FaultAction, RecorderHandle};
use super::session::{Interruption, Stage};
use super::steady::LoadArgs;
use super::strikes::pace;
use super::target::{Target, TargetArgs};
use crate::dev::cluster_file::NodeEntry;
use crate::dev::plan::Plan;
use crate::dev::watched::{self, LocalCluster};
use crate::dev::{add_node, remove_node};

/// Number of zones, of the nodes at the start, and of each group's voters.
const ZONES: usize = 3;

/// Time without a change of members after which the cluster counts as stuck. It covers the copy of
/// a replica, and the time for which a removed replica forwards requests.
const STUCK_AFTER: Duration = Duration::from_secs(180);

/// Maximum number of changes of members per group in one phase. A move makes three, so more mean
/// that replicas move back and forth.
const CHANGES_PER_GROUP_MAX: usize = 30;

/// Arguments of `ledgermq drill grow`.
#[derive(Debug, Args)]
pub(crate) struct GrowArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Also kill and restart the balancer's node each time that the drill sees a step of a move
    #[arg(long)]
    kill_balancer: bool,
    #[command(flatten)]
    load: LoadArgs,
}

/// Runs the drill, prints its report and returns the exit status.
pub(crate) async fn run(args: GrowArgs) -> Result<ExitCode> {
    let GrowArgs { target, kill_balancer, load } = args;
    load.validate()?;
    let target = target.target()?;
    let dir = suitable_folder(&target).context("cannot run drill grow on this cluster")?;
    let groups: Vec<String> = target.survey(false).await?.groups.into_keys().collect();
    let cluster = LocalCluster::new(dir.clone(), &target.namesrv)?;
    let pids = cluster.nodes()?.iter().map(|node| (node.id, node.pid)).collect();
    let clients = Cluster::new(&client_config([&target.namesrv]))?;
    let options = load.run_options(&target)?;
    let rate = load.rate;
    let script =
        |stage, history| Growth { dir, cluster, clients, groups, kill_balancer, pids, stage, history }.run(rate);
    let report = options.play(&mut Interruption::watch()?, script).await?;
    load.conclude("grow".to_owned(), &options.folder, report)
}

/// Returns the cluster's folder, if the cluster can go through the drill.
fn suitable_folder(target: &Target) -> Result<PathBuf> {
    const WAY_OUT: &str = "`ledgermq dev --balance --zones 3 --groups 6` makes such a cluster";
    let dir = target.dir.clone().with_context(|| format!("the drill needs a local cluster (--dir). {WAY_OUT}"))?;
    let mut plan = Plan::of_cluster(&dir)?;
    let zones = |plan: &Plan| plan.node_ids().filter_map(|id| plan.zone(id)).collect::<BTreeSet<_>>().len();
    ensure!(
        plan.zones == Some(ZONES as u64) && plan.node_ids().count() == ZONES && zones(&plan) == ZONES,
        "the drill needs three nodes in three zones that balance their replicas. {WAY_OUT}"
    );
    for _ in 0..ZONES {
        let id = plan.next_node().with_context(|| format!("the drill needs ports for three more nodes. {WAY_OUT}"))?;
        plan.added.push(id);
    }
    Ok(dir)
}

/// The script of the drill.
struct Growth {
    dir: PathBuf,
    cluster: LocalCluster,
    clients: Cluster,
    groups: Vec<String>,
    kill_balancer: bool,
    /// The process that each node must still run as.
    pids: BTreeMap<u64, u32>,
    stage: Stage,
    history: RecorderHandle<Event>,
}

impl Growth {
    async fn run(mut self, rate: u64) -> Result<()> {
        let _pacing = pace(Arc::clone(&self.stage.load), rate);
        self.stage.load.until_more(1).await?;
        self.until("an even start", |census| census.is_settled(ZONES)).await?;

        for _ in 0..ZONES {
            let at_ns = self.stage.clock.now_ns();
            let (id, pid, _) = Box::pin(add_node::add(&self.dir, &[])).await?;
            self.pids.insert(id, pid);
            self.note(at_ns, FaultAction::Join, &self.node(id)?, Vec::new()).await?;
        }
        let census = self.settle().await?;

        // The loss of the balancer's node is the hardest: another node must take its work over.
        let lost = self.balancer(&census).await?;
        let at_ns = watched::signal(&lost, Signal::KILL, || self.stage.clock.now_ns())?;
        self.pids.remove(&lost.id);
        self.note(at_ns, FaultAction::Kill, &lost, census.led_by(lost.id)).await?;
        self.stage.load.until_more(1).await?;
        self.remove(&[lost.id]).await?;

        // One zone keeps its old node and the other its new one. So both kinds leave, and a client
        // that knows only the first addresses still finds one.
        let others: Vec<NodeEntry> = self.cluster.nodes()?.into_iter().filter(|it| it.zone != lost.zone).collect();
        let old = others.first().context("the other zones have no node")?;
        let new = others.iter().rfind(|it| it.zone != old.zone).context("the third zone has no node")?;
        self.remove(&[old.id, new.id]).await?;
        self.stage.load.until_more(1).await
    }

    /// Has the cluster empty these nodes, and then switches them off.
    async fn remove(&mut self, ids: &[u64]) -> Result<()> {
        for id in ids {
            let (at_ns, node) = (self.stage.clock.now_ns(), self.node(*id)?);
            placement::order(&self.clients, Order::RemoveNode(node.raft.clone())).await?;
            self.note(at_ns, FaultAction::Remove, &node, Vec::new()).await?;
        }
        self.until("empty nodes", |census| ids.iter().all(|id| census.is_empty(*id))).await?;
        for id in ids {
            self.pids.remove(id);
            Box::pin(remove_node::remove(&self.dir, *id)).await?;
        }
        self.settle().await.map(drop)
    }

    /// Waits for an even spread, and records it.
    async fn settle(&mut self) -> Result<Census> {
        let census = self.until("an even spread", |census| census.is_settled(ZONES)).await?;
        self.stage.progress.say(format_args!("{census}"));
        self.stage.note_effect(Effect::EvenSpread, true, &self.history).await?;
        Ok(census)
    }

    /// Watches the groups until `is_reached` holds. Fails as soon as a group depends on one zone,
    /// or a node has ended that the drill did not kill.
    async fn until(&mut self, what: &str, is_reached: impl Fn(&Census) -> bool) -> Result<Census> {
        let mut wait = Wait::up_to(STUCK_AFTER, what);
        let mut members = None;
        let mut changes = 0;
        loop {
            let nodes = self.cluster.nodes()?;
            if let Some(node) = nodes.iter().find(|node| self.pids.get(&node.id).is_some_and(|pid| *pid != node.pid)) {
                bail!("the process of node {} has ended: see its broker.log", node.id);
            }
            let seen = match Box::pin(Census::take(&self.stage.admin, &nodes, &self.groups)).await {
                Ok(census) => {
                    if let Some(risk) = census.zone_risk() {
                        bail!("{risk}");
                    }
                    if is_reached(&census) {
                        return Ok(census);
                    }
                    if members.replace(census.members.clone()).is_some_and(|before| before != census.members) {
                        changes += 1;
                        wait.restart();
                        if self.kill_balancer {
                            self.restart_balancer(&census).await?;
                        }
                    }
                    census.to_string()
                }
                // A group may be between two leaders.
                Err(error) => format!("{error:#}"),
            };
            ensure!(changes <= CHANGES_PER_GROUP_MAX * self.groups.len(), "the moves do not end in {what}: {seen}");
            ensure!(wait.pause().await.is_ok(), "timed out waiting for {what}: {seen}");
        }
    }

    async fn restart_balancer(&mut self, census: &Census) -> Result<()> {
        let node = self.balancer(census).await?;
        let at_ns = watched::signal(&node, Signal::KILL, || self.stage.clock.now_ns())?;
        self.note(at_ns, FaultAction::Kill, &node, census.led_by(node.id)).await?;
        self.pids.insert(node.id, self.cluster.restart(node.id).await?);
        self.note(self.stage.clock.now_ns(), FaultAction::Restart, &self.node(node.id)?, Vec::new()).await
    }

    /// Returns the node that leads the group which orders the catalogue.
    async fn balancer(&self, census: &Census) -> Result<NodeEntry> {
        let group = placement::overview(&self.clients).await?.ordering_group;
        self.node(*census.leaders.get(&group).with_context(|| format!("the drill knows no leader of {group}"))?)
    }

    fn node(&self, id: u64) -> Result<NodeEntry> {
        let node = self.cluster.nodes()?.into_iter().find(|node| node.id == id);
        node.with_context(|| format!("the cluster has no node {id}"))
    }

    async fn note(&self, at_ns: u64, action: FaultAction, node: &NodeEntry, led: Vec<String>) -> Result<()> {
        self.stage.progress.say(format_args!("{}: {}", action.whom(&[node.id], "led", &led), action.words()));
        self.history
            .record(Event::Fault { run: self.stage.run, at_ns, action, node: node.id, pid: node.pid, led })
            .await
    }
}
