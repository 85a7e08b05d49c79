//! The items of a schedule: all that can happen to the cluster and to its applications.

use ledgermq_tests::network::Cut;
use serde::{Deserialize, Serialize};

use crate::workload::{ABSENT_GROUP, APPLIED_TOPIC, CLICKS, Library, SCRATCH};

/// One fault, order or change. No item is the script of one bug: bugs come from their overlaps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "item", rename_all = "kebab-case")]
pub(crate) enum Item {
    /// SIGKILL ends nodes.
    Kill { victims: Victims },
    /// SIGSTOP freezes nodes.
    Freeze { victims: Victims },
    /// Machines lose their power, and no packet tells the others.
    Vanish { victims: Victims },
    /// Machines lose the packets of the other machines. Clients still reach them.
    Partition { victims: Victims, cut: Cut },
    /// Each write to the log takes longer.
    SlowDisk { victims: Victims, delay_ms: u64 },
    /// The disks have no free space.
    FullDisk { victims: Victims },
    /// One node's clock is wrong.
    WrongClock { victims: Victims, ahead_ms: i64 },
    /// SIGKILL ends the name servers of these seeds.
    KillNamesrvs { seeds: Vec<u8> },
    /// The store refuses every request.
    StoreAway,
    /// The store harms its newest object of one kind.
    DamageObject { object: Object, harm: Harm },
    /// The sites lose each other's packets. Clients still reach both.
    CutLink { cut: Cut },

    /// An empty machine joins.
    AddNode,
    /// `node remove` empties a node, which is then switched off.
    RemoveNode { pick: usize },
    /// A removed machine boots once more, and must stay removed.
    BootRemovedNode,
    /// A removed machine boots, and becomes a member again.
    ReturnRemovedNode { way: WayBack },
    /// A node loses its disk, and `join replace` brings it back.
    ReplaceNode { pick: usize },
    /// A node restarts after SIGTERM.
    Restart { pick: usize },
    /// A node restarts with the new program, or returns to the last release.
    SwitchProgram { pick: usize },
    /// All servers get the new program, and `upgrade finish` follows.
    FinishUpgrade,
    /// `group add`.
    AddGroup,
    /// `group retire --drain`.
    RetireGroup { group: String },
    /// `raft transfer`.
    TransferLeader { group: String },
    /// `acl move`.
    MoveOrdering { group: String },
    /// A spare machine restores the backup, and its copy gets these `admin` commands.
    Rehearse { commands: Vec<String> },
    /// A spare machine restores a snapshot of the store, in which one object is damaged.
    RestoreDamaged { object: Object, harm: Harm, pick: usize },
    /// A spare machine restores a snapshot of the store, in which one log has lost its end.
    RestoreShortened { pick: usize },
    /// A test system is made from a node's folders, without `--copy`. A restore then asks which
    /// backup counts.
    CopyFolders { pick: usize, answer: Answer },
    /// `backup extract` of messages that retention has deleted.
    Extract,
    /// `site switch` to the standby site.
    SwitchSite,

    /// `topic create` of the scratch topic.
    CreateTopic { queues: u32 },
    /// `topic delete` of the scratch topic.
    DeleteTopic,
    /// `topic purge`.
    PurgeTopic { topic: String },
    /// `topic spread`.
    SpreadTopic { topic: String },
    /// `topic leave`, which waits for the consumers.
    LeaveGroup { topic: String, group: String },
    /// The topic with the short retention is kept for ever.
    LengthenRetention,
    /// A live setting changes.
    SetSetting { key: String, value: String },
    /// A consumer group gets another number of retries.
    SetTries { tries: u32 },
    /// A user is created, or deleted again.
    ToggleUser,
    /// A user gets a right, or loses it again.
    ToggleRight,
    /// The applications' user gets a quota above its load.
    SetQuota { messages_per_second: u64 },
    /// An idle consumer group gets an offset.
    SetOffset { offset: u64 },
    /// A service's consumer group is reset to a topic's first message.
    ResetOffsets { service: String, topic: String },
    /// The absent consumer group skips to an offset, or takes a skip back.
    SkipMessages { offset: u64 },
    /// `offset note` of the absent consumer group.
    NoteLosses { topic: String },
    /// `offset remove` of the absent consumer group.
    RemoveOffsets { topic: String },
    /// The idle consumer group gets two dead letters, and `dlq discard` closes the second one.
    DiscardLetter,
    /// `apply` of a file with one topic and one consumer group.
    Apply { queues: u32, tries: u32 },
    /// `site set --lag-max`. The value 0 lifts the bound.
    SetLagBound { seconds: u64 },
    /// `site set --standbys`.
    SetStandbys { count: usize },

    /// A consumer stops, and returns.
    StopService { service: String },
    /// A library's producers are replaced by new ones.
    RestartProducers { library: Library },

    /// One zone is cut off. The nodes of the other zones then lose their disks.
    LoseMajority { surviving_zone: u8, recovery: Recovery },
    /// All nodes lose their disks, and `restore --take-over` brings the cluster back.
    LoseCluster,
    /// All replicas of a Raft group are lost, and `restore --group` brings it back.
    LoseGroup { group: String },
    /// The active site is lost, and `fail-over` follows. The old site then returns.
    FailOver { fate: Fate, switches_back: bool },
}

/// The machines that a fault strikes. They are looked up when the fault begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Victims {
    /// One member of the cluster.
    Node(usize),
    /// The leader of a Raft group.
    LeaderOf(String),
    /// Two members of a Raft group.
    MajorityOf(String),
    /// All members of a Raft group.
    AllOf(String),
    /// All members in one of the three zones.
    Zone(u8),
    /// All members of the cluster.
    Everyone,
}

impl Victims {
    /// Returns how many members of one Raft group these are at most.
    fn per_group(&self) -> usize {
        match self {
            Victims::Node(_) | Victims::LeaderOf(_) | Victims::Zone(_) => 1,
            Victims::MajorityOf(_) => 2,
            Victims::AllOf(_) | Victims::Everyone => 3,
        }
    }
}

/// How a removal is taken back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WayBack {
    /// The operator runs `node keep`.
    Keep,
    /// The node's config has `join = "add"`, as a pod's has.
    JoinKey,
}

/// How the operator says which of two backups counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Answer {
    /// The original runs `backup take-over`.
    TakeOver,
    /// A restore gets `--without`. The original runs `backup take-over` only afterwards.
    Without,
}

/// How the survivors of a lost majority go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Recovery {
    /// Each survivor runs `recover --take-over`.
    Together,
    /// Each Raft group gets `raft unsafe-recover`, and `backup take-over` follows.
    GroupByGroup,
}

/// How the active site is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Fate {
    /// SIGKILL ends all its servers.
    Killed,
    /// Its servers keep running, but reach only each other and the store.
    CutOff,
}

/// A kind of object in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Object {
    /// A piece of a backup's log.
    Piece,
    /// The list of a checkpoint's files.
    Checkpoint,
    /// A file of a checkpoint.
    State,
    /// A pack of a topic's history.
    Pack,
}

/// What happens to a damaged object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Harm {
    FlippedBit,
    Deleted,
}

impl Item {
    /// Returns the item's name in schedules and reports, such as `delete-topic`.
    pub(crate) fn name(&self) -> String {
        let json = serde_json::to_value(self).unwrap_or_default();
        json["item"].as_str().unwrap_or_default().to_owned()
    }

    /// Whether calls of the applications may fail beside this item.
    pub(crate) fn may_fail_calls(&self) -> bool {
        // `FinishUpgrade` stops nodes without the wait for the clients' routes.
        self.victims().is_some()
            || self.is_disaster()
            || matches!(self, Item::KillNamesrvs { .. } | Item::CutLink { .. })
            || matches!(self, Item::ReplaceNode { .. } | Item::FinishUpgrade)
    }

    /// Whether this item takes Raft groups back in time. It begins after all other steps, so it
    /// loses messages, but no order.
    pub(crate) fn is_disaster(&self) -> bool {
        matches!(self, Item::LoseMajority { .. } | Item::LoseCluster | Item::LoseGroup { .. } | Item::FailOver { .. })
    }

    fn victims(&self) -> Option<&Victims> {
        match self {
            Item::Kill { victims }
            | Item::Freeze { victims }
            | Item::Vanish { victims }
            | Item::Partition { victims, .. }
            | Item::SlowDisk { victims, .. }
            | Item::FullDisk { victims }
            | Item::WrongClock { victims, .. } => Some(victims),
            _ => None,
        }
    }

    /// Returns how many members of one Raft group this item stops or hinders at most.
    pub(crate) fn hindered_per_group(&self) -> usize {
        match self {
            Item::ReplaceNode { .. } | Item::Restart { .. } | Item::SwitchProgram { .. } | Item::FinishUpgrade => 1,
            // The voters are in both sites during a switch.
            Item::CutLink { .. } => 1,
            _ => self.victims().map_or(0, Victims::per_group),
        }
    }

    pub(crate) fn rehearses_a_new_group(&self) -> bool {
        matches!(self, Item::Rehearse { commands } if commands.iter().any(|command| command == "group add"))
    }

    /// Whether a node can hold a request during this item, and carry it out much later.
    pub(crate) fn stalls_requests(&self) -> bool {
        matches!(self, Item::Freeze { .. } | Item::Partition { .. } | Item::Vanish { .. } | Item::CutLink { .. })
    }

    /// Returns the thing that this item changes. The operator finishes one item on a subject before
    /// the next one, so the model knows their order.
    pub(crate) fn subject(&self) -> Option<&str> {
        Some(match self {
            Item::StoreAway | Item::DamageObject { .. } => "the store",
            Item::ReplaceNode { .. } | Item::Restart { .. } | Item::SwitchProgram { .. } | Item::FinishUpgrade => {
                "the running nodes"
            }
            Item::RemoveNode { .. } | Item::BootRemovedNode | Item::ReturnRemovedNode { .. } => "the removed nodes",
            Item::AddGroup | Item::RetireGroup { .. } => "the Raft groups",
            Item::SwitchSite => "the active site",
            Item::SetLagBound { .. } => "the bound on the lag",
            Item::SetStandbys { .. } => "the standbys",
            Item::MoveOrdering { .. } => "the ordering group",
            Item::Rehearse { .. }
            | Item::RestoreDamaged { .. }
            | Item::RestoreShortened { .. }
            | Item::CopyFolders { .. } => "the spare machine",
            Item::CreateTopic { .. } | Item::DeleteTopic => SCRATCH,
            Item::PurgeTopic { topic } | Item::SpreadTopic { topic } | Item::LeaveGroup { topic, .. } => topic,
            Item::LengthenRetention => CLICKS,
            Item::Apply { .. } => APPLIED_TOPIC,
            Item::SetSetting { key, .. } => key,
            Item::SetTries { .. } => "the retries",
            Item::ToggleUser => "the user",
            Item::ToggleRight => "the right",
            Item::SetQuota { .. } => "the quota",
            Item::DiscardLetter => "the dead letters",
            Item::SetOffset { .. } => "the offset",
            Item::SkipMessages { .. } | Item::NoteLosses { .. } | Item::RemoveOffsets { .. } => ABSENT_GROUP,
            Item::ResetOffsets { service, .. } | Item::StopService { service } => service,
            Item::RestartProducers { library } => library.name(),
            _ => return None,
        })
    }
}
