//! Carries out a seeded node's plan to join a running cluster.
//!
//! ```text
//! 1. the plan is synced               new replica ids, and the members that they replace
//! 2. each leader adds a learner       the group's log hands out the Raft id, so no two are equal
//! 3. the replicas are created, then the identity file; the node starts
//! 4. each learner catches up          one membership change promotes it and removes the lost member
//! 5. the plan is deleted
//! ```
//! After a crash the node repeats the steps from 2 or from 4. A replica is created only before the
//! identity file exists, so it has never voted. A further node of a cluster that balances has a
//! plan without replicas.
//!
//! A replacement never enlarges a group. If the balancer has replaced the lost member first, step 2
//! skips the group, or step 4 removes the learner again.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ledgermq_admin::as_node::NodeClient;
use ledgermq_admin::invitation::Invitation;
use ledgermq_admin::members::{self, Seat};
use ledgermq_admin::nodes::leader;
use ledgermq_bootstrap::Blueprint;
use ledgermq_bootstrap::config::{BrokerConfig, GroupIdentity, History, NodeIdentity, SeededConfig};
use ledgermq_bootstrap::join_order::{JoinFile, note_withdrawn};
use ledgermq_dledger::log::meta::MetaError;
use ledgermq_security::tls::Dialer;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use uuid::Uuid;

/// Time after which the node logs why a learner has not caught up, and goes on waiting.
const CATCH_UP_REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Pause after a failed attempt to make a learner a voter.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A join that the operator has permitted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub(crate) cluster_id: Uuid,
    /// Whether seeds have founded the cluster.
    #[serde(default)]
    pub founded_by_seeds: bool,
    /// The Raft address of this node.
    pub(crate) raft: String,
    /// The number of a node that joins without replicas.
    #[serde(default)]
    pub(crate) node_id: u64,
    /// The Raft address of the node that leaves.
    pub(crate) replaces: Option<String>,
    pub(crate) replicas: Vec<PlannedReplica>,
}

/// One new replica of a joining node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PlannedReplica {
    pub(crate) group: String,
    pub(crate) slot: usize,
    pub(crate) replica: Uuid,
    #[serde(flatten)]
    pub(crate) seat: Seat,
    /// The client addresses of the group's members.
    pub(crate) contacts: Vec<String>,
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<&str> = self.replicas.iter().map(|replica| replica.group.as_str()).collect();
        match &self.replaces {
            _ if groups.is_empty() => f.write_str("without replicas, which the balancer then moves here"),
            Some(node) => write!(f, "{} in the place of the member at {node}", groups.join(", ")),
            None => write!(f, "{} as a further member", groups.join(", ")),
        }
    }
}

impl Plan {
    /// Reads the plan in a data folder, if there is one.
    pub fn read(data_dir: &Path) -> Result<Option<Plan>> {
        let path = JoinFile::Plan.path(data_dir);
        let plan = JoinFile::Plan.read(data_dir)?.map(|text| toml::from_str(&text)).transpose();
        plan.with_context(|| format!("{} is damaged: empty the data folder, and join again", path.display()))
    }

    /// Stores the plan durably in a data folder.
    pub fn write(&self, data_dir: &Path) -> Result<()> {
        let text = toml::to_string(self).context("cannot encode the plan to join")?;
        Ok(JoinFile::Plan.write(data_dir, &text)?)
    }

    /// Makes each planned replica a learner, and creates its folder, unless the group no longer
    /// needs it. May be repeated.
    pub async fn create_replicas(&self, seeded: &SeededConfig, dialer: &Dialer) -> Result<NodeIdentity> {
        let mut groups = Vec::new();
        for planned in &self.replicas {
            let created = self.create_replica(planned, seeded, dialer).await;
            groups.extend(created.with_context(|| format!("cannot become a learner of {}", planned.group))?);
        }
        Ok(NodeIdentity {
            cluster: seeded.shared.cluster.clone(),
            cluster_id: self.cluster_id,
            node_id: groups.first().map_or(self.node_id, |group| group.raft_id),
            name: seeded.name.clone(),
            raft: self.raft.clone(),
            history: History::default(),
            groups,
        })
    }

    async fn create_replica(
        &self,
        planned: &PlannedReplica,
        seeded: &SeededConfig,
        dialer: &Dialer,
    ) -> Result<Option<GroupIdentity>> {
        let PlannedReplica { group: name, slot, replica, seat, .. } = planned;
        let client = NodeClient::new(dialer, planned.contacts.clone());
        let invitation_of = |status| Invitation::of(status).context("the leader is not serving");
        let (_, before) = leader(&client, name).await?;
        ensure!(invitation_of(&before)?.cluster().0 == self.cluster_id, "its address leads to another cluster");
        let is_member = before.members.iter().any(|member| member.replica == replica.to_string());
        // The change may be the balancer's replacement of the lost member.
        ensure!(is_member || !before.joint, "its members are changing");
        if !is_member && seat.is_needless(&before) {
            tracing::info!(group = name, "another node has replaced the lost member, so this node does not");
            return Ok(None);
        }
        let advertised = seeded.client_address(&self.raft, *slot);
        let (raft_id, status) =
            members::add_new_learner(&client, name, &replica.to_string(), &self.raft, &advertised).await?;
        let blueprint = invitation_of(&status)?.blueprint(raft_id, *replica);
        match blueprint.create_or_keep(&seeded.shared.data_dir) {
            Err(MetaError::Exists(path)) => {
                bail!("{} belongs to another replica: empty the data folder, and join again", path.display())
            }
            created => created?,
        }
        Ok(Some(blueprint.entry(*slot)))
    }
}

/// Returns the definition of the learner `replica`, which the balancer has added to a group.
/// `contacts` are the client addresses of the group's members.
pub(crate) async fn learner_blueprint(
    dialer: &Dialer,
    name: &str,
    contacts: Vec<String>,
    replica: Uuid,
) -> Result<Blueprint> {
    let (_, status) = leader(&NodeClient::new(dialer, contacts), name).await?;
    let invitation = Invitation::of(&status).context("the leader is not serving")?;
    // A voter has stored a vote and entries, so its folder must not be created again.
    let mut learners = invitation.members.iter().filter(|member| invitation.learners.contains(&member.raft_id));
    let own = learners.find(|member| member.replica == replica).context("the group has no such learner")?;
    Ok(invitation.blueprint(own.raft_id, replica))
}

/// The part of a join that needs the running node.
pub struct Joining {
    data_dir: PathBuf,
    /// The node's name server, if it has only one.
    only_namesrv: Option<String>,
    /// Each planned replica that the node still has, with its Raft id and a client for its group.
    learners: Vec<(PlannedReplica, u64, NodeClient)>,
}

impl Joining {
    /// Prepares the rest of the join for a running node.
    pub fn new(plan: Plan, dialer: &Dialer, config: &BrokerConfig) -> Joining {
        let learners = plan.replicas.into_iter().filter_map(|planned| {
            let group = config.groups.iter().find(|group| group.name == planned.group)?;
            let client =
                NodeClient::new(dialer, planned.contacts.iter().cloned().chain([group.advertised()]).collect());
            (group.member(group.raft_id)?.replica == planned.replica).then_some((planned, group.raft_id, client))
        });
        let only_namesrv = config.namesrv.first().filter(|_| config.namesrv.len() == 1).cloned();
        Joining { data_dir: config.data_dir.clone(), only_namesrv, learners: learners.collect() }
    }

    /// Whether the plan has given the node any replica.
    pub fn has_replicas(&self) -> bool {
        !self.learners.is_empty()
    }

    /// Makes each learner a voter or withdraws it, however long that takes. Then deletes the plan.
    pub async fn finish(self) {
        let seats = self.learners.into_iter().map(|(planned, raft_id, client)| seat(planned, raft_id, client));
        let outcomes = JoinSet::from_iter(seats).join_all().await;
        let withdrawn = Vec::from_iter(outcomes.iter().filter_map(Seated::withdrawn_replica));
        if let Err(error) = note_withdrawn(&self.data_dir, &withdrawn).map_err(anyhow::Error::from) {
            tracing::warn!("`admin join` may name a group that this node has left: {error:#}");
        }
        if let Some(namesrv) = self.only_namesrv {
            tracing::warn!(
                "new clients find this cluster only while the name server {namesrv} runs: run a name server on three \
                 machines, as \"Grow from one seed\" in docs/growing.md says"
            );
        }
        match JoinFile::Plan.remove(&self.data_dir).map_err(anyhow::Error::from) {
            Ok(()) if outcomes.contains(&Seated::Voter) => {
                tracing::info!("this node has joined, and votes in all its groups")
            }
            Ok(()) => tracing::info!("this node has joined, and gets its replicas from the balancer"),
            Err(error) => tracing::warn!("this node has joined, but {error:#}"),
        }
    }
}

/// How the join of one replica has ended.
#[derive(Debug, PartialEq, Eq)]
enum Seated {
    Voter,
    /// The replica has left its group, because another one has taken its seat.
    Withdrawn(Uuid),
}

impl Seated {
    fn withdrawn_replica(&self) -> Option<Uuid> {
        match self {
            Seated::Voter => None,
            Seated::Withdrawn(replica) => Some(*replica),
        }
    }
}

async fn seat(planned: PlannedReplica, raft_id: u64, client: NodeClient) -> Seated {
    let (group, mut logged) = (&planned.group, String::new());
    loop {
        let seated = planned.seat.take(&client, group, raft_id, CATCH_UP_REPORT_INTERVAL).await;
        match seated.map_err(|error| error.with_sources()) {
            Ok(status) if !status.voters.contains(&raft_id) => {
                tracing::info!(group, "another node has replaced the lost member, so this node leaves the group");
                return Seated::Withdrawn(planned.replica);
            }
            Ok(status) if status.voters.len() == 2 => {
                tracing::warn!(group, "the group has two voters, and stops if either fails: add a third node");
                return Seated::Voter;
            }
            Ok(_) => return Seated::Voter,
            Err(reason) if reason != logged => {
                tracing::warn!(group, raft_id, reason, "this node's replica does not vote yet");
                logged = reason;
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
