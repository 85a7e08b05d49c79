//! The layout: the catalogue's record of the nodes, the Raft groups and the moves under way.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::address::{Entrance, StableAddresses};
use crate::site::{DEFAULT_SITE, Loss, Sites, Switch};

/// The Raft address of a node, as `host:port` in its canonical form. It names the node in all
/// groups.
pub type NodeAddress = String;

/// The data format level from which a cluster has a layout.
pub const LAYOUT_LEVEL: u32 = 3;

/// The key of the layout's row in the catalogue.
pub const LAYOUT_KEY: &str = "layout";

/// Maximum number of members of one group, as in the replicated log.
pub(crate) const MEMBERS_MAX: usize = 9;

/// Whether the balancer has ordered the replica with this UUID. Only such UUIDs have version 8.
pub fn is_ordered(replica: Uuid) -> bool {
    replica.get_version_num() == 8
}

/// Returns an id for a group that a restore makes. Only such ids have version 8.
pub fn restored_id(random: Uuid) -> Uuid {
    uuid::Builder::from_custom_bytes(random.into_bytes()).into_uuid()
}

/// The UUID version of a [`rejoined_id`]. Other group ids have version 4 or 8.
const REJOINED_VERSION: uuid::Version = uuid::Version::Sha1;

/// Returns an id for a group that returns into its living cluster, by `ledgermq recover` or by the
/// restore of this one group. Only such ids have version 5.
pub fn rejoined_id(random: Uuid) -> Uuid {
    uuid::Builder::from_bytes(random.into_bytes()).with_version(REJOINED_VERSION).into_uuid()
}

/// Whether a group with this id may be an operator's own work, as after `unsafe-recover`. No other
/// new group pauses balancing.
pub fn is_made_by_hand(id: Uuid) -> bool {
    restored_id(id) != id && rejoined_id(id) != id
}

/// Where the replicas of a cluster are, and where they are going.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Layout {
    /// Whether the cluster moves replicas by itself.
    pub balancing: Balancing,
    /// The operator's settings.
    pub settings: Settings,
    /// All nodes, including those without a replica.
    pub nodes: BTreeMap<NodeAddress, Node>,
    /// All Raft groups, by broker name. A retired group stays, so that its name is not used again.
    pub groups: BTreeMap<String, Group>,
    /// The groups' stable addresses, if an operator has turned them on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stable: Option<StableAddresses>,
    /// Each group's place among the stable addresses, while those are off.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_positions: BTreeMap<String, u16>,
    /// The removed nodes that have fallen silent, the oldest first. Such a node gets no replica
    /// when it starts again. Release 0.3.0 drops the list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<RemovedNode>,
    /// Whether the cluster is a rehearsal's copy. A group that is born in a copy is a copy too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
    /// The two sites, if the nodes name more than one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sites: Option<Sites>,
}

impl Layout {
    /// Returns the names of the groups that have a member on the node, or are about to get one.
    pub fn groups_on<'a>(&'a self, address: &'a str) -> impl Iterator<Item = &'a str> {
        let is_there = move |group: &Group| {
            group.members.iter().any(|it| it.node == address) || group.orders().any(|it| it.node == address)
        };
        self.groups.iter().filter(move |(_, group)| is_there(group)).map(|(name, _)| name.as_str())
    }

    /// Whether the node belongs to the cluster. A leaving node does so until it has no replica.
    pub fn has_node(&self, address: &str) -> bool {
        self.nodes.get(address).is_some_and(|node| !node.is_leaving || self.groups_on(address).next().is_some())
    }

    /// Returns the name of the node at `address`, or else the address.
    pub fn name_of<'a>(&'a self, address: &'a str) -> &'a str {
        self.nodes.get(address).map_or(address, |node| &node.name)
    }

    /// Returns the site of the node at `address`, if that is known.
    pub fn site_of(&self, address: &str) -> Option<&str> {
        self.nodes.get(address)?.site()
    }

    /// Whether the node is known to be outside the active site. Such a node gets no voter.
    pub fn is_far(&self, address: &str) -> bool {
        self.sites.as_ref().zip(self.site_of(address)).is_some_and(|(sites, site)| site != sites.active)
    }

    /// Whether the node is known to be at the standby site.
    pub fn is_at_standby_site(&self, address: &str) -> bool {
        self.sites.as_ref().zip(self.site_of(address)).is_some_and(|(sites, site)| site == sites.standby)
    }

    /// Returns the nodes that may hold voters: they stay, and are at the active site.
    pub(crate) fn voting_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|(address, node)| !node.is_leaving && !self.is_far(address)).map(|(_, node)| node)
    }

    /// Returns the number of standbys that each group should have now.
    pub fn standbys_wanted(&self) -> usize {
        let Some(sites) = &self.sites else { return 0 };
        let for_switch = if sites.is_switch_asked { self.settings.heirs() } else { 0 };
        sites.standbys.max(for_switch).min(self.settings.standbys_max())
    }

    /// Returns the bound on the standby site's lag, if an operator has set one.
    pub fn lag_max_ms(&self) -> Option<u64> {
        self.sites.as_ref().map(|sites| sites.lag_max_ms).filter(|ms| *ms > 0)
    }
}

/// Whether the cluster moves replicas by itself. An operator's removal of a node goes on in each
/// of these states.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Balancing {
    /// Balancing was never turned on, as in an upgraded cluster. A joining node gets every group.
    #[default]
    Off,
    /// The cluster moves replicas and leaders until they are spread evenly.
    On,
    /// No move starts until an operator resumes. The text says why.
    Paused(String),
}

/// The settings of the placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    /// Number of voters that each group should have.
    pub voters: usize,
    /// Time after which the replicas of a silent node are replaced. 0 means never.
    pub replace_after_ms: u64,
    /// Rate at which one node sends copies to new replicas.
    pub copy_bytes_per_second: u64,
}

impl Settings {
    /// Returns the most standbys that leave a group room for the learner of a move.
    pub(crate) fn standbys_max(&self) -> usize {
        MEMBERS_MAX.saturating_sub(self.voters + 1)
    }

    /// Returns the number of standbys that a switch of the sites makes voters.
    pub fn heirs(&self) -> usize {
        self.voters.min(self.standbys_max())
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self { voters: 3, replace_after_ms: 15 * 60 * 1_000, copy_bytes_per_second: 50 << 20 }
    }
}

/// A node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Node {
    /// The name in the node's config. A node that has never reported has its address as name.
    pub name: String,
    /// The zone in the node's config.
    pub zone: Option<String>,
    /// The site in the node's config.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The id of the node's data folder, as last reported. A node without one takes no replica.
    pub folder: Option<Uuid>,
    /// Whether an operator has ordered the node's removal.
    pub is_leaving: bool,
    /// How a load balancer reaches the node, as last reported.
    pub entrance: Option<Entrance>,
}

impl Node {
    /// Returns the node's site. That of a node which has never reported is not known.
    pub fn site(&self) -> Option<&str> {
        self.site.as_deref().or(self.folder.map(|_| DEFAULT_SITE))
    }
}

/// A node that an operator has removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemovedNode {
    /// The id of the node's data folder. An emptied folder makes a new node.
    pub folder: Uuid,
    /// The name in the node's config.
    pub name: String,
    /// The node's last Raft address.
    pub address: NodeAddress,
}

/// A Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Group {
    /// UUID of the group.
    pub id: Uuid,
    /// The stage of the group's life.
    pub state: GroupState,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// The data format level at which the founders create the group. `None` means
    /// [`LAYOUT_LEVEL`], because release 0.3.0 does not know this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub founding_level: Option<u32>,
    /// The members, as the group's leader has last reported them.
    pub members: Vec<Member>,
    /// The Raft index at which the leader reported `members`. An older report is ignored.
    pub members_index: u64,
    /// The node that should lead while it is healthy.
    pub preferred_leader: Option<NodeAddress>,
    /// The change of members that is under way. A group has at most one.
    pub moving: Option<Move>,
    /// The highest Raft id that `members` has ever had.
    pub highest_raft_id: u64,
    /// The ids that the group had before a recovery. Their leaders are ignored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former_ids: Vec<Uuid>,
    /// The group's latest losses of acknowledged messages, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub setbacks: Vec<Setback>,
    /// The voters that cancelled moves were to remove. A leader with an older layout may still
    /// remove one, which must not look like an operator's change.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub cancelled_leavers: BTreeSet<u64>,
    /// The nodes that could not create a replica, each with its reason. The group avoids them
    /// until an operator resumes, or else the same move would fail forever.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub refusals: BTreeMap<NodeAddress, String>,
    /// The replicas that are standbys whenever they have no vote, by their UUIDs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub standbys: BTreeMap<Uuid, Standby>,
    /// The switch of the sites, while the group still has voters at the standby site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switch: Option<Switch>,
    /// Whether no standby has caught up since the group's recovery. The bound on the lag rests
    /// until then, or a fail-over would leave a site that refuses all sends.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_standby: bool,
    /// What the group's latest recoveries have lost, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
}

impl Group {
    /// Returns the replicas that nodes are asked to create, and that will vote.
    pub fn newcomers(&self) -> &[Newcomer] {
        match (&self.state, &self.moving) {
            (GroupState::Founding(founders), _) => founders,
            (_, Some(moving)) => moving.joins.as_slice(),
            (_, None) => &[],
        }
    }

    /// Returns the standbys that nodes are asked to create.
    pub fn standby_orders(&self) -> impl Iterator<Item = &Newcomer> {
        self.standbys.values().filter_map(|standby| match standby {
            Standby::Ordered(order) => Some(order),
            Standby::Kept | Standby::Dropped => None,
        })
    }

    /// Returns all replicas that nodes are asked to create, the [`Self::newcomers`] first.
    pub fn orders(&self) -> impl Iterator<Item = &Newcomer> {
        self.newcomers().iter().chain(self.standby_orders())
    }

    /// Returns the standbys that exist, and that stay.
    pub fn kept_standbys(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|it| !it.votes && self.standbys.get(&it.replica) == Some(&Standby::Kept))
    }

    /// Whether the member is the learner of a move, or one that its leader is about to remove.
    pub fn is_passing_learner(&self, member: &Member) -> bool {
        let standby = self.standbys.get(&member.replica);
        !member.votes && standby.map_or(member.is_ordered(), |standby| *standby == Standby::Dropped)
    }

    /// Whether the member is a learner that an operator has added.
    pub fn is_operators_learner(&self, member: &Member) -> bool {
        !member.votes && !member.is_ordered() && !self.standbys.contains_key(&member.replica)
    }

    /// Returns the member with this Raft id.
    pub fn member(&self, raft_id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.raft_id == raft_id)
    }

    /// Returns what was lost with the Raft group `former_id`, which has had this group's name.
    pub fn loss_of(&self, former_id: Uuid) -> Option<&Loss> {
        self.losses.iter().find(|loss| loss.fork.former_id == former_id)
    }

    /// Whether `ledgermq recover`, or the restore of this one group, has made the group.
    pub fn has_rejoined(&self) -> bool {
        rejoined_id(self.id) == self.id
    }

    /// Whether a move or a switch is under way, or a learner waits for its removal.
    pub(crate) fn is_copying(&self) -> bool {
        self.moving.is_some() || self.switch.is_some() || self.members.iter().any(|it| self.is_passing_learner(it))
    }

    /// Drops the move under way.
    pub(crate) fn cancel_move(&mut self) {
        self.cancelled_leavers.extend(self.moving.take().and_then(|moving| moving.leaves));
    }
}

/// The stage of a standby's life.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Standby {
    /// The group adds this replica as a learner, and its node creates it.
    Ordered(Newcomer),
    /// The replica exists, and stays a member.
    Kept,
    /// The group removes the replica.
    Dropped,
}

/// Says that a group has gone back in time while other groups have not. Those take their consumers
/// back as well. Times are in ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Setback {
    /// Time of the recovery or the restore.
    pub at_ms: u64,
    /// The group has all messages from before this time.
    pub to_ms: u64,
}

/// Returns the sorted Raft ids of the voters among `members`.
pub(crate) fn voter_ids(members: &[Member]) -> Vec<u64> {
    let mut ids: Vec<u64> = members.iter().filter(|member| member.votes).map(|member| member.raft_id).collect();
    ids.sort_unstable();
    ids
}

/// The stage of a group's life.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GroupState {
    /// The nodes create these first replicas. Their Raft ids count from 1, in this order.
    Founding(Vec<Newcomer>),
    /// The group serves.
    #[default]
    Active,
    /// The group takes no new sends, and is retired once it holds nothing.
    Draining,
    /// The nodes delete their replicas of the group.
    Retired,
}

/// A member of a Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    /// The member's id in its group.
    pub raft_id: u64,
    /// UUID of the member's replica.
    pub replica: Uuid,
    /// The node that holds the replica.
    pub node: NodeAddress,
    /// `host:port` at which clients reach the member.
    pub client: String,
    /// Whether the member is a voter. Otherwise it is a learner.
    pub votes: bool,
}

impl Member {
    /// Whether the balancer has ordered this replica. Only such replicas have version-8 UUIDs.
    pub fn is_ordered(&self) -> bool {
        is_ordered(self.replica)
    }
}

/// One change of a group's voters. It adds a voter, removes one, or does both at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    /// The sorted Raft ids of the voters for which the move was planned. A group with other voters
    /// ignores the move.
    pub voters: Vec<u64>,
    /// The replica that becomes a voter.
    pub joins: Option<Newcomer>,
    /// The Raft id of the member that leaves.
    pub leaves: Option<u64>,
    /// Why the move is made.
    pub reason: Reason,
    /// Size of one replica when the move was planned.
    #[serde(default)]
    pub bytes: u64,
}

/// A replica that a node is to create.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Newcomer {
    /// The node that creates the replica.
    pub node: NodeAddress,
    /// The id of that node's data folder. A node with another folder may have lost this replica,
    /// and must not create it again.
    pub folder: Uuid,
    /// UUID of the new replica.
    pub replica: Uuid,
    /// The slot that gives the replica its ports.
    pub slot: usize,
    /// `host:port` at which clients will reach the replica.
    pub client: String,
}

/// Why a move is made, the most urgent reason first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reason {
    /// The group has fewer voters than the setting asks for.
    TooFewVoters,
    /// A voter's node has been silent for too long, or has lost the replica.
    SilentNode,
    /// An operator removes a voter's node.
    LeavingNode,
    /// One zone has more of the group's voters than it must.
    Zones,
    /// The group has more voters than the setting asks for.
    TooManyVoters,
    /// A voter's disk is filling up, and another disk has room.
    DiskSpace,
    /// One node holds more replicas than another.
    Balance,
}

impl Reason {
    /// Returns the reason in a few words, for operators.
    pub fn text(self) -> &'static str {
        match self {
            Self::TooFewVoters => "too few voters",
            Self::SilentNode => "lost voter",
            Self::LeavingNode => "leaving node",
            Self::Zones => "zones",
            Self::TooManyVoters => "too many voters",
            Self::DiskSpace => "disk space",
            Self::Balance => "balance",
        }
    }
}
