//! `ledgermq drill switch` and `ledgermq drill lose-site`: rehearse the planned switch and the
//! forced fail-over on a local cluster with two sites.
//!
//! ```text
//! switch      a is active -- switch -- b is active -- switch -- a is active
//! lose-site   b hears nothing -- a is killed -- fail-over on b -- a returns -- a is the standby
//! ```

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_admin::Cluster;
use ledgermq_admin::placement::{self, Goal, Order, Overview, Sites, StandbyRow};
use ledgermq_commands::identity::client_config;
use ledgermq_net::wait::Wait;
use ledgermq_protocol::base64;
use rustix::process::Signal;
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::body;
use super::effect::Effect;
use super::history::{Event, FaultAction, RecorderHandle, read_lines};
use super::session::{Interruption, RunOptions, Stage};
use super::steady::LoadArgs;
use super::strikes::pace;
use super::target::TargetArgs;
use crate::dev::cluster_file::NodeEntry;
use crate::dev::plan::{Plan, config_path};
use crate::dev::watched::{self, LocalCluster, PATIENCE, led_by, wait_for};

/// Time for which the standby site hears nothing before the kill. The sends in that time are lost.
const LOSS_TIME: Duration = Duration::from_secs(1);

/// Time after which the standby site hears again, in case the drill dies.
const DEAF_MAX: Duration = Duration::from_secs(10);

/// Highest bound on the lag for `lose-site`. The fail-over waits for the bound, and the drill's
/// senders give up after a minute.
const BOUND_MAX_MS: u64 = 30_000;

/// Interval between two questions to the balancer.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of the drills for two sites.
#[derive(Debug, Args)]
pub(crate) struct SitesArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
}

/// The way in which the standby site becomes the active one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Switch,
    LoseSite,
}

/// Runs the drill, prints its report and returns the exit status.
pub(crate) async fn run(kind: Kind, SitesArgs { target, load }: SitesArgs) -> Result<ExitCode> {
    load.validate()?;
    let (name, target) = (if kind == Kind::Switch { "switch" } else { "lose-site" }, target.target()?);
    let refusal = format!("cannot run drill {name} on this cluster");
    let plan = target.dir.as_deref().map(Plan::of_cluster).transpose()?.filter(|plan| plan.sites.is_some());
    let (dir, plan) = target.dir.clone().zip(plan).with_context(|| {
        format!("{refusal}: the drill needs a local cluster with two sites, which `ledgermq dev --sites 2` makes")
    })?;
    if let Some(address) = target.survey(kind == Kind::LoseSite).await?.without_faults {
        bail!("{refusal}: the node at {address} lacks `drills = true` in its config");
    }
    let clients = Cluster::new(&client_config([&target.namesrv]))?;
    let layout = placement::overview(&clients).await?.layout;
    ensure!(
        kind == Kind::Switch || layout.lag_max_ms().is_none_or(|bound_ms| bound_ms <= BOUND_MAX_MS),
        "{refusal}: the fail-over would wait too long. Lower the bound with `ledgermq admin site set --lag-max 30s`"
    );
    let sites = layout.sites.with_context(|| format!("{refusal}: no node of the second site has joined"))?;
    let cluster = LocalCluster::new(dir.clone(), &target.namesrv)?;
    let options = RunOptions { loses_site: kind == Kind::LoseSite, ..load.run_options(&target)? };
    let (evidence, rate) = (options.folder.clone(), load.rate);
    let script =
        |stage, history| Script { dir, plan, evidence, cluster, clients, stage, history }.run(kind, sites, rate);
    let report = options.play(&mut Interruption::watch()?, script).await?;
    load.conclude(name.to_owned(), &options.folder, report)
}

/// The fields that the drill needs from a line in a file of lost messages.
#[derive(Deserialize)]
struct SavedLine {
    queue_offset: Option<u64>,
    body: String,
    body_base64: Option<String>,
}

/// The script of both drills.
struct Script {
    dir: PathBuf,
    plan: Plan,
    /// The folder with the drill's records.
    evidence: PathBuf,
    cluster: LocalCluster,
    clients: Cluster,
    stage: Stage,
    history: RecorderHandle<Event>,
}

impl Script {
    async fn run(self, kind: Kind, Sites { active, standby, .. }: Sites, rate: u64) -> Result<()> {
        let _pacing = pace(Arc::clone(&self.stage.load), rate);
        let start = self.settle(&active).await?;
        match kind {
            Kind::Switch => {
                self.switch(&active, &standby).await?;
                self.switch(&standby, &active).await
            }
            Kind::LoseSite => self.lose(&active, &standby, &start).await,
        }
    }

    async fn switch(&self, from: &str, to: &str) -> Result<()> {
        self.strike(from, FaultAction::Switch, |_| Ok(())).await?;
        placement::order(&self.clients, Order::SwitchSite(to.to_owned())).await?;
        Box::pin(placement::follow(&self.clients, &Goal::SiteActive(to.to_owned()), |_| {})).await?;
        self.settle(to).await?;
        self.stage.note_effect(Effect::SitesSwapped, true, &self.history).await
    }

    async fn lose(&self, old: &str, new: &str, start: &Overview) -> Result<()> {
        self.play_fault(new, FaultAction::Deaf, json!({ "fault": "deaf", "forMs": DEAF_MAX.as_millis() })).await?;
        tokio::time::sleep(LOSS_TIME).await;
        self.strike(old, FaultAction::Kill, |node| watched::signal(node, Signal::KILL, || ())).await?;
        self.until_no_leader_is_heard(new).await?;
        self.play_fault(new, FaultAction::Heal, json!({ "fault": "none" })).await?;
        self.fail_over(new, start).await?;
        self.stage.load.until_more(1).await?;
        self.stage.note_effect(Effect::TakeOver, true, &self.history).await?;

        for node in self.nodes(old)? {
            let (at_ns, pid) = (self.stage.clock.now_ns(), self.cluster.restart(node.id).await?);
            self.note(at_ns, FaultAction::Restart, &NodeEntry { pid, ..node }, Vec::new()).await?;
        }
        let has_saved = self.collect_files(start).await? > 0;
        self.stage.note_effect(Effect::LossSaved, has_saved, &self.history).await?;
        self.settle(new).await?;
        self.stage.note_effect(Effect::SitesSwapped, true, &self.history).await
    }

    /// Waits until the command `ledgermq fail-over` would not be refused.
    async fn until_no_leader_is_heard(&self, site: &str) -> Result<()> {
        let mut wait = wait_for(format!("site {site} to miss its leaders"));
        for (_, address) in self.holders(site).await? {
            while self.stage.admin.node_status(&address).await?.groups.iter().any(|group| group.hears_leader) {
                wait.pause().await?;
            }
        }
        Ok(())
    }

    /// Runs `ledgermq fail-over` on all nodes of a site at once, as an operator does.
    async fn fail_over(&self, site: &str, Overview { layout, .. }: &Overview) -> Result<()> {
        let program = std::env::current_exe().context("cannot find this program's executable")?;
        let (mut commands, mut nodes) = (JoinSet::new(), self.nodes(site)?);
        nodes.retain(|node| layout.has_node(&node.raft));
        for node in nodes {
            let log_path = self.evidence.join(format!("fail-over-{}.log", node.id));
            let log =
                std::fs::File::create(&log_path).with_context(|| format!("cannot create {}", log_path.display()))?;
            let mut words = Vec::from_iter(self.plan.hosts.under(node.id).into_iter().map(PathBuf::from));
            words.push(program.clone());
            let mut command = Command::new(&words[0]);
            command.args(&words[1..]).args(["fail-over", "-c"]).arg(config_path(&self.dir, node.id));
            command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
            self.note(self.stage.clock.now_ns(), FaultAction::FailOver, &node, Vec::new()).await?;
            commands.spawn(async move {
                let status = command.status().await.context("cannot start `ledgermq fail-over`")?;
                ensure!(status.success(), "the fail-over of node {} has failed: see {}", node.id, log_path.display());
                Ok(())
            });
        }
        commands.join_all().await.into_iter().collect()
    }

    /// Waits until all old voters have returned, and takes the files that `admin site` names.
    /// Returns the number of the drill's messages in them.
    async fn collect_files(&self, start: &Overview) -> Result<usize> {
        let former_ids = BTreeSet::from_iter(start.layout.groups.values().map(|group| group.id));
        let groups = placement::standbys(start).len();
        let mut overview = self
            .until("the old site to report an exact loss", |now| {
                let losses = now.layout.groups.values().flat_map(|group| &group.losses);
                let own = losses.filter(|loss| former_ids.contains(&loss.fork.former_id));
                own.filter(|loss| loss.is_exact() && loss.returned == loss.fork.absent).count() == groups
            })
            .await?;
        for group in overview.layout.groups.values_mut() {
            group.losses.retain(|loss| former_ids.contains(&loss.fork.former_id));
        }
        let mut count = 0;
        for loss in placement::losses(&overview) {
            for (file, kind) in [(loss.file, "lost"), (loss.undecided_file, "undecided")] {
                let Some(file) = file else { continue };
                // `admin health` warns until the file is gone.
                let kept = self.evidence.join(format!("{}-{kind}.jsonl", loss.group));
                let moved = std::fs::copy(&file, &kept).and_then(|_| std::fs::remove_file(&file));
                moved.with_context(|| format!("cannot move {file} to {}", kept.display()))?;
                self.stage.progress.say(format_args!("moved {file} to {}", kept.display()));
                count += self.record_saved(&kept, kind == "undecided").await?;
            }
        }
        Ok(count)
    }

    async fn record_saved(&self, file: &Path, is_undecided: bool) -> Result<usize> {
        let mut count = 0;
        for SavedLine { queue_offset, body, body_base64 } in read_lines(file)? {
            let bytes = body_base64.map_or(Some(body.into_bytes()), |text| base64::decode(base64::STANDARD, &text));
            // The file also has the messages of other clients.
            let Some(id) = bytes.and_then(|it| body::decode(&it)).filter(|id| id.run == self.stage.run) else {
                continue;
            };
            self.stage.awaited.came(id);
            self.history.record(Event::Saved { id, queue_offset, is_undecided }).await?;
            count += 1;
        }
        Ok(count)
    }

    /// Waits until `site` has all voters, the standbys keep up, no move is left and sends succeed.
    async fn settle(&self, site: &str) -> Result<Overview> {
        let nodes = self.nodes(site)?;
        let is_settled = |now: &Overview| {
            let is_here = |name: &String| nodes.iter().any(|node| now.layout.name_of(&node.raft) == name);
            let is_ready = |row: &StandbyRow| {
                row.voters.iter().all(is_here)
                    && !row.standbys.iter().any(is_here)
                    && !row.awaits_standby
                    && row.lag().is_some_and(|lag| lag.is_close())
            };
            now.layout.sites.as_ref().is_some_and(|sites| sites.active == site)
                && placement::standbys(now).iter().all(is_ready)
        };
        self.until(&format!("site {site} to be active with a standby of every group"), is_settled).await?;
        let overview = Box::pin(placement::follow(&self.clients, &Goal::Balanced, |_| {})).await?;
        self.stage.load.until_more(1).await?;
        self.stage.progress.say(format_args!("site {site} is active, and the other site keeps up"));
        Ok(overview)
    }

    async fn until(&self, what: &str, is_reached: impl Fn(&Overview) -> bool) -> Result<Overview> {
        let mut wait = Wait::up_to(PATIENCE, what).every(LOOK_INTERVAL);
        loop {
            // The balancer's group may be between two leaders.
            if let Some(overview) = placement::overview(&self.clients).await.ok().filter(&is_reached) {
                return Ok(overview);
            }
            ensure!(wait.pause().await.is_ok(), "timed out waiting for {what}: see `ledgermq admin site`");
        }
    }

    /// Applies `act` to all nodes of the active site, and records that as one fault.
    async fn strike(&self, site: &str, action: FaultAction, act: impl Fn(&NodeEntry) -> Result<()>) -> Result<()> {
        let names = Vec::from_iter(self.stage.load.parts.iter().map(|part| part.broker_name.as_str()));
        let (leaders, nodes) = (self.cluster.leaders(&names).await?, self.nodes(site)?);
        let at_ns = self.stage.clock.now_ns();
        nodes.iter().try_for_each(act)?;
        for node in &nodes {
            self.note(at_ns, action, node, led_by(&leaders, node.id)).await?;
        }
        Ok(())
    }

    /// Sends a fault request to each node of a site that holds a replica.
    async fn play_fault(&self, site: &str, action: FaultAction, request: serde_json::Value) -> Result<()> {
        let (holders, at_ns) = (self.holders(site).await?, self.stage.clock.now_ns());
        for (node, address) in holders {
            self.stage.admin.play_fault(&address, &request).await?;
            self.note(at_ns, action, &node, Vec::new()).await?;
        }
        Ok(())
    }

    /// Returns each node of a site that holds a replica, with a client address that answers.
    async fn holders(&self, site: &str) -> Result<Vec<(NodeEntry, String)>> {
        let mut holders = Vec::new();
        for node in self.nodes(site)? {
            // `cluster.json` may still list a replica that has just moved away.
            for address in node.groups.values() {
                if self.stage.admin.node_status(address).await.is_ok() {
                    holders.push((node.clone(), address.clone()));
                    break;
                }
            }
        }
        Ok(holders)
    }

    fn nodes(&self, site: &str) -> Result<Vec<NodeEntry>> {
        Ok(self.cluster.nodes()?.into_iter().filter(|node| node.site.as_deref() == Some(site)).collect())
    }

    async fn note(&self, at_ns: u64, action: FaultAction, node: &NodeEntry, led: Vec<String>) -> Result<()> {
        self.stage.progress.say(format_args!("{}: {}", action.whom(&[node.id], "led", &led), action.words()));
        self.history
            .record(Event::Fault { run: self.stage.run, at_ns, action, node: node.id, pid: node.pid, led })
            .await
    }
}
