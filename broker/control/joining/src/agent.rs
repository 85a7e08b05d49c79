//! Makes a running node report to the balancer, and hold the replicas that the layout asks for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ledgermq_bootstrap::config::{
    BrokerConfig, GroupIdentity, HostPort, JoinWord, MemberConfig, NodeIdentity, SeededConfig, canonical,
};
use ledgermq_bootstrap::{Blueprint, DataFolder, FolderError};
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_dledger::log::{GroupFormat, Member};
use ledgermq_node::{Host, StartError};
use ledgermq_placement::{
    Balancing, Duty, Entrance, FreeSlot, Group, GroupState, LAYOUT_LEVEL, Layout, Newcomer, NodeReport, ReplicaReport,
    duties,
};
use ledgermq_security::tls::TlsMode;
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use crate::old_replicas;
use crate::plan::{Joining, learner_blueprint};
use crate::report::Reporter;

/// Interval at which the node looks at its duties, besides each change of the layout.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Time for which a removed replica forwards requests. Clients poll their routes every 30 s.
const FORWARD_TIME: Duration = Duration::from_secs(40);

/// Longest search for the leader of a group to join. Other duties wait meanwhile.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(12);

/// Number of refused replicas that the node keeps reporting.
const REFUSALS_MAX: usize = 16;

/// Pause after lost messages could not be saved. Each attempt reads all lost entries.
const SAVE_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Runs until the future is dropped. `seeded` is `None` for a config that lists its groups.
pub async fn run(host: Host, config: BrokerConfig, seeded: Option<SeededConfig>, joining: Option<Joining>) {
    let (publish, layouts) = watch::channel(None);
    let joined = finish_join(joining, canonical(&config.own_raft_address()), layouts);
    tokio::join!(Box::pin(joined), Box::pin(report_and_follow(host, config, seeded, publish)));
}

/// Ends a join. A node without replicas has joined once no group waits for its vote, because the
/// operator then relies on the cluster's voters.
async fn finish_join(joining: Option<Joining>, address: String, mut layouts: watch::Receiver<Option<Arc<Layout>>>) {
    let Some(joining) = joining else { return };
    let has_joined = |layout: &Layout| {
        let waits = |group: &Group| {
            let voters = Vec::from_iter(group.members.iter().filter(|it| it.votes).map(|it| &it.node));
            group.state == GroupState::Active && voters.len() < layout.settings.voters && !voters.contains(&&address)
        };
        layout.nodes.contains_key(&address) && (layout.balancing != Balancing::On || !layout.groups.values().any(waits))
    };
    if !joining.has_replicas() && layouts.wait_for(|it| it.as_deref().is_some_and(has_joined)).await.is_err() {
        return;
    }
    joining.finish().await;
}

async fn report_and_follow(
    host: Host,
    config: BrokerConfig,
    seeded: Option<SeededConfig>,
    publish: watch::Sender<Option<Arc<Layout>>>,
) {
    let ((own, reports), layouts) = (watch::channel(describe(&config, seeded.as_ref())), publish.subscribe());
    let reporter = Reporter::new(host.clone());
    let Some(seeded) = seeded.filter(|seeded| !seeded.fixed_replicas) else {
        return reporter.run(reports, publish).await;
    };
    let folder = Arc::new(DataFolder(seeded));
    let mut agent =
        Agent { host, folder, own, removed: BTreeMap::new(), examines_at: Instant::now(), logged: String::new() };
    // The first report must name the folder, or the balancer takes the node for a fixed one.
    while let Err(error) = agent.read_identity().await {
        agent.log(Err(error));
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    tokio::join!(reporter.run(reports, publish), agent.follow(layouts));
}

/// Returns the parts of a node's first report that come from its config.
fn describe(config: &BrokerConfig, seeded: Option<&SeededConfig>) -> NodeReport {
    let address = config.own_raft_address();
    let host_of = |address: &String| HostPort::parse(address).map(|address| address.host);
    let client = match seeded {
        Some(seeded) => Some(seeded.client_address(&address, 0)),
        None => config.groups.first().map(|group| group.advertised()),
    };
    let entrance = client.as_ref().and_then(host_of).map(|host| Entrance {
        host,
        probe_ip: Some(config.http_listen.ip()).filter(|ip| !ip.is_unspecified()),
        probe_port: config.http_listen.port(),
        needs_tls: config.tls.as_ref().is_some_and(|tls| tls.mode() == TlsMode::Required),
    });
    NodeReport {
        entrance,
        program_level: Some(LEVEL),
        address: canonical(&address),
        name: seeded.map_or_else(|| format!("node-{}", config.node_id), |seeded| seeded.name.clone()),
        zone: seeded.and_then(|seeded| seeded.zone.clone()),
        site: seeded.and_then(|seeded| seeded.site.clone()),
        is_seed: seeded.is_some_and(|seeded| seeded.seeds.contains(&canonical(&address))),
        asks_to_join: seeded.is_some_and(|seeded| seeded.join == Some(JoinWord::Add)),
        runs_namesrv: config.namesrv.iter().any(|namesrv| host_of(namesrv) == host_of(&address)),
        ..NodeReport::default()
    }
}

struct Agent {
    host: Host,
    folder: Arc<DataFolder>,
    own: watch::Sender<NodeReport>,
    /// Since when the layout has asked to close each replica.
    removed: BTreeMap<Uuid, Instant>,
    /// The earliest time of the next look at the replaced replicas.
    examines_at: Instant,
    logged: String,
}

impl Agent {
    async fn follow(mut self, mut layouts: watch::Receiver<Option<Arc<Layout>>>) {
        let swept = self.on_disk(|folder| folder.sweep(&folder.identity()?)).await;
        self.log(swept);
        loop {
            let _ = timeout(LOOK_INTERVAL, layouts.changed()).await;
            let Some(layout) = layouts.borrow_and_update().clone() else { continue };
            let looked = Box::pin(self.look(&layout)).await;
            self.log(looked);
        }
    }

    fn log(&mut self, result: Result<()>) {
        let reason = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
        if !reason.is_empty() && reason != self.logged {
            tracing::warn!(reason, "this node cannot follow the layout yet");
        }
        self.logged = reason;
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DataFolder) -> Result<T, FolderError> + Send + 'static,
    ) -> Result<T> {
        let folder = Arc::clone(&self.folder);
        Ok(tokio::task::spawn_blocking(move || work(&folder)).await??)
    }

    /// Reads the identity file, which an admin command may have changed, and updates the report.
    async fn read_identity(&self) -> Result<NodeIdentity> {
        let read = |folder: &DataFolder| folder.identity().map(|identity| (folder.free_slots(&identity), identity));
        let ((slots, resting), identity) = self.on_disk(read).await?;
        self.own.send_modify(|own| {
            own.folder = identity.history.folder;
            own.resting_slots = resting as u8;
            own.free_slots = slots.into_iter().map(|(slot, client)| FreeSlot { slot, client }).collect();
        });
        Ok(identity)
    }

    async fn look(&mut self, layout: &Arc<Layout>) -> Result<()> {
        let made_room = self.set_replaced_aside(layout).await.and(self.examine_old_replicas(layout).await);
        let identity = self.read_identity().await?;
        let folder = identity.history.folder.context("the data folder has no id")?;
        // The config's key asks once for each start. A removed node that has only been cut off for
        // a while would otherwise take its removal back.
        if layout.nodes.values().any(|node| node.folder == Some(folder)) {
            self.own.send_modify(|own| own.asks_to_join = false);
        }
        let held = Vec::from_iter(identity.groups.iter().filter_map(held));
        let deleted = identity.history.deleted();
        // A restart forgets the refusals, and the balancer would wait for such a replica for ever.
        for newcomer in layout.groups.values().flat_map(Group::orders) {
            if deleted.contains(&newcomer.replica) && !self.has_refused(newcomer) {
                self.refuse(newcomer.replica, "it failed before the node's restart; see the node's log".to_owned());
            }
        }
        let duties = duties(layout, &canonical(&identity.raft), folder, &held, &deleted);
        let (mut removed, mut result) = (std::mem::take(&mut self.removed), made_room);
        for duty in duties {
            let done = match duty {
                Duty::Join { newcomer, .. } | Duty::Found { newcomer, .. } if self.has_refused(&newcomer) => Ok(()),
                Duty::Join { group, newcomer, .. } => {
                    let joined = self.join(identity.cluster_id, &group, &layout.groups[&group], &newcomer).await;
                    joined.with_context(|| format!("cannot join {group}"))
                }
                Duty::Found { group, raft_id, newcomer } => {
                    let blueprint = founder(identity.cluster_id, &group, &layout.groups[&group], raft_id, &newcomer);
                    self.create(blueprint, newcomer.slot).await
                }
                Duty::Close { group } => {
                    let replica = held.iter().find(|it| it.group == group).expect("only a held replica closes").replica;
                    let since = removed.remove(&replica).unwrap_or_else(Instant::now);
                    self.removed.insert(replica, since);
                    // A retired group has long taken no sends.
                    let is_retired = layout.groups[&group].state == GroupState::Retired;
                    let is_due = is_retired || (since.elapsed() >= FORWARD_TIME && !self.is_still_member(&group).await);
                    if is_due { self.delete(&group, replica).await } else { Ok(()) }
                }
            };
            result = result.and(done);
        }
        result
    }

    /// Gives up the stopped replicas whose groups have rejoined the cluster under a new id, so that
    /// this node can take new ones. Their files stay, because they may hold lost messages.
    async fn set_replaced_aside(&self, layout: &Layout) -> Result<()> {
        let is_replaced = |replica: &Arc<Replica>| {
            let (handle, group) = (&replica.log.handle, layout.groups.get(&replica.identity().broker_name));
            // A namesake has no successor that could stop it.
            let loss = group.and_then(|group| group.loss_of(handle.group().0));
            if loss.is_some_and(|loss| loss.fork.term_ends.is_empty()) {
                return true;
            }
            let Some(group) = group.filter(|group| group.has_rejoined()) else { return false };
            let is_former = group.former_ids.contains(&handle.group().0);
            match handle.lineage().replaced_by() {
                // A group that was lost before the first layout has no former id there.
                Some(successor) => is_former || group.id == successor.0,
                // A retired successor has no member that could tell the replica.
                None => is_former && group.state == GroupState::Retired,
            }
        };
        let replaced = self.host.replicas().into_iter().filter(is_replaced);
        for group in Vec::from_iter(replaced.map(|replica| replica.identity().broker_name.clone())) {
            let closed = self.host.close(&group).await;
            if !matches!(closed, Err(StartError::Stopping)) {
                let name = group.clone();
                let folder = self.on_disk(move |folder| folder.set_aside(&name)).await?.unwrap_or_default();
                tracing::warn!(group, folder = %folder.display(),
                    "this node has set a replaced replica aside: keep the folder until the node has a new replica, \
                     and you have handled the lost messages");
            }
            closed.with_context(|| format!("cannot close the replica of {group}"))?;
        }
        Ok(())
    }

    /// Saves the lost messages of the replicas that were set aside, and updates the report.
    async fn examine_old_replicas(&mut self, layout: &Arc<Layout>) -> Result<()> {
        if layout.groups.values().all(|group| group.losses.is_empty()) || Instant::now() < self.examines_at {
            return Ok(());
        }
        let (layout, room_bytes) = (Arc::clone(layout), self.host.room().room_bytes());
        let found = self.on_disk(move |folder| Ok(old_replicas::examine(folder, &layout, room_bytes))).await??;
        if found.iter().any(|old| old.failure.is_some()) {
            self.examines_at = Instant::now() + SAVE_RETRY_PAUSE;
        }
        self.own.send_modify(|own| own.old_replicas = found);
        Ok(())
    }

    /// Whether a leader treats this node's replica of `group` as a member. A deletion cannot be
    /// undone, so the group's own word counts more than the layout.
    async fn is_still_member(&self, group: &str) -> bool {
        let replicas = self.host.replicas();
        let Some(replica) = replicas.iter().find(|it| it.identity().broker_name == group) else { return false };
        !replica.is_removed() && replica.log.handle.status().await.is_some_and(|status| status.hears_leader)
    }

    fn has_refused(&self, newcomer: &Newcomer) -> bool {
        self.own.borrow().refused.contains_key(&newcomer.replica)
    }

    fn refuse(&self, replica: Uuid, reason: String) {
        self.own.send_modify(|own| {
            if own.refused.len() == REFUSALS_MAX {
                own.refused.pop_first();
            }
            own.refused.insert(replica, reason);
        });
    }

    async fn join(&self, cluster_id: Uuid, name: &str, group: &Group, newcomer: &Newcomer) -> Result<()> {
        // Each silent member costs a timeout, so the search starts at a random one.
        let mut contacts = Vec::from_iter(group.members.iter().filter(|it| it.votes).map(|it| it.client.clone()));
        contacts.sort_by_cached_key(|_| Uuid::new_v4());
        let asked =
            timeout(LEADER_WAIT_MAX, learner_blueprint(self.host.dialer(), name, contacts, newcomer.replica)).await;
        let blueprint = asked.context("no member answers as its leader")??;
        anyhow::ensure!((blueprint.cluster_id, blueprint.id) == (cluster_id, group.id), "its address leads elsewhere");
        self.create(blueprint, newcomer.slot).await
    }

    /// Creates and opens a replica. A failure is final, so that the balancer chooses another place.
    async fn create(&self, blueprint: Blueprint, slot: usize) -> Result<()> {
        let (group, replica) = (blueprint.name.clone(), blueprint.own.replica);
        let opened = async {
            let add = move |folder: &DataFolder| {
                let config = folder.add(&blueprint, slot)?;
                if let Err(error) = old_replicas::hand_down(folder, &blueprint.name) {
                    tracing::warn!(reason = format!("{error:#}"), "a new replica cannot take the old one's log over");
                }
                Ok(config)
            };
            let config = self.on_disk(add).await?;
            self.read_identity().await?;
            anyhow::Ok(self.host.open(config).await?)
        };
        let Err(error) = opened.await else {
            tracing::info!(group, %replica, slot, "this node has created a replica");
            return Ok(());
        };
        self.refuse(replica, format!("{error:#}"));
        // An entry that cannot be opened would stop the node's next start.
        self.on_disk(move |folder| folder.remove(replica)).await?;
        Err(error.context(format!("cannot create a replica of {group}")))
    }

    async fn delete(&self, group: &str, replica: Uuid) -> Result<()> {
        match self.host.close(group).await {
            Ok(()) | Err(StartError::NotOpen { .. }) => {}
            Err(error) => return Err(error).with_context(|| format!("cannot close the replica of {group}")),
        }
        self.on_disk(move |folder| folder.remove(replica)).await?;
        tracing::info!(group, %replica, "this node has deleted a replica that the layout no longer has");
        Ok(())
    }
}

fn held(group: &GroupIdentity) -> Option<ReplicaReport> {
    let (group_id, raft_id, replica) = (group.id, group.raft_id, group.replica()?);
    Some(ReplicaReport { group: group.name.clone(), group_id, raft_id, replica, ..ReplicaReport::default() })
}

/// Returns the definition of the replica `own`, with which a new group begins.
fn founder(cluster_id: Uuid, name: &str, group: &Group, raft_id: u64, own: &Newcomer) -> Blueprint {
    let member = |(raft_id, founder): (u64, &Newcomer)| MemberConfig {
        raft_id,
        replica: founder.replica,
        raft: founder.node.clone(),
        broker: founder.client.clone(),
    };
    let members = Vec::from_iter((1..).zip(group.newcomers()).map(member));
    let preferred = members.iter().find(|member| Some(&member.raft) == group.preferred_leader.as_ref());
    Blueprint {
        cluster_id,
        name: name.to_owned(),
        id: group.id,
        format: GroupFormat { segment_size: group.segment_bytes, level: group.founding_level.unwrap_or(LAYOUT_LEVEL) },
        founders: Blueprint::founders_of(&members),
        own: Member { raft_id, replica: own.replica },
        preferred_leader: preferred.map(|member| member.raft_id),
        members,
    }
}
