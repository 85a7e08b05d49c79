//! Why an operator's order is refused. Each text gives the reason and the way out.

use std::collections::BTreeMap;

/// Maximum number of voters that an operator can set. A move needs room for one more member, and
/// eight voters survive no more failures than seven.
pub(crate) const VOTERS_MAX: usize = 7;

/// Minimum rate of copies, as in the replicated log.
pub(crate) const COPY_BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// An order that was refused before any change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each variant's text explains the variant and its fields")]
pub enum Refusal {
    #[error("the balancer has not heard all nodes and leaders yet: try again in a few seconds")]
    StillListening,
    #[error("the cluster has no node {0}: `ledgermq admin node list` shows the names")]
    UnknownNode(String),
    #[error("several nodes are named {name}: give one of the addresses {}", addresses.join(", "))]
    AmbiguousNode { name: String, addresses: Vec<String> },
    #[error("the cluster has no Raft group {0}: `ledgermq admin group list` shows the names")]
    UnknownGroup(String),
    #[error(
        "{voters} voters per group need as many nodes, but the cluster would have {nodes}: add a node first, or \
         choose fewer voters with `ledgermq admin balance set --voters`"
    )]
    TooFewNodes { voters: usize, nodes: usize },
    #[error(
        "without {node}, another zone would hold more voters of {group}, and its loss would weigh more: first add a \
         node in the zone of {node}, or in a new zone"
    )]
    TooFewZones { node: String, group: String },
    #[error(
        "{group} has no working majority, so its replica cannot leave {node}: start the group's other nodes first; \
         `ledgermq admin health` names them"
    )]
    NoMajority { node: String, group: String },
    #[error("no node can take a replica of {group} ({obstacles}): remove one of these obstacles, or add a node")]
    NoTarget { group: String, obstacles: String },
    #[error(
        "{node} holds a learner of {group} that an operator has added: remove the learner first, with `ledgermq admin \
         raft remove`"
    )]
    HoldsLearner { node: String, group: String },
    #[error("{0} is still being founded: try again when `ledgermq admin group list` shows it as active")]
    Founding(String),
    #[error("a group cannot have {0} voters: choose 1 to {VOTERS_MAX}, usually 3 or 5")]
    BadVoters(usize),
    #[error("a copy at {0} bytes per second would never end: choose at least {COPY_BYTES_PER_SECOND_MIN}")]
    BadCopyRate(u64),
    #[error("{0:?} is no broker name: use 1 to 127 letters, digits, '_', '-' and '@'")]
    BadName(String),
    #[error("the name {0} is taken, and stays so after its group is retired: choose another name")]
    NameTaken(String),
    #[error("{0} orders the cluster's catalogue: first hand that to another group, with `ledgermq admin acl move`")]
    OrderingGroup(String),
    #[error(
        "{group} still holds {}: add --drain to stop new sends, and to delete the group once it is empty",
        holds.join(", ")
    )]
    NotEmpty { group: String, holds: Vec<String> },
    #[error(
        "{group} has queues of ordered or deduplicating topics ({}), and their keys would lose their place: first \
         run `ledgermq admin topic leave TOPIC --broker {group}` for each",
        topics.join(", ")
    )]
    BoundTopics { group: String, topics: Vec<String> },
    #[error(
        "{group} cannot be retired without losing the history of {}, and no command moves a history to another \
         group. You have three choices:\n  \
         Keep the group. `ledgermq admin node remove` frees its machines, and loses nothing.\n  \
         Stop the sends, and wait until the topic's retention has deleted the history: add --drain. For an ordered \
         or deduplicating topic, use `ledgermq admin topic leave TOPIC --broker {group} --wait 10m`, which deletes \
         no history.\n  \
         Give the history up permanently, with `ledgermq admin topic purge TOPIC --broker {group}`",
        Vec::from_iter(histories.iter().map(|(topic, count)| format!("{topic} ({count} messages)"))).join(", ")
    )]
    History { group: String, histories: BTreeMap<String, u64> },
    #[error(
        "{0} has no leader that could say what the group holds: start its nodes, or remove them with `ledgermq admin \
         node remove` if they are lost"
    )]
    NoLeader(String),
    #[error("{0} is retired, and its replicas are deleted: `ledgermq admin group add` founds a new group")]
    Retired(String),
    #[error("these stable addresses cannot be used: {0}")]
    BadStableAddress(String),
    #[error(
        "no stable address is left for {0}: give `ledgermq admin stable-address set` a longer range of IP addresses, \
         or a lower port"
    )]
    NoStableAddress(String),
    #[error(
        "the members of {group} must listen on port {port} for its stable address, but the nodes use that port \
         otherwise: choose another first port, such as 13911"
    )]
    StablePortTaken { group: String, port: u16 },
    #[error("the cluster has one site: let nodes with another `site` in their configs join first")]
    OneSite,
    #[error("the cluster has no site {name}: its sites are {}", sites.join(" and "))]
    UnknownSite { name: String, sites: [String; 2] },
    #[error("a second site needs format level 4: run `ledgermq admin upgrade finish` first")]
    TooOldForSites,
    #[error("a switch needs the balancer: run `ledgermq admin balance resume` first")]
    NotBalancing,
    #[error(
        "a group with {0} voters has no room for the standbys of a switch: choose at most 5 voters, with `ledgermq \
         admin balance set --voters`"
    )]
    TooManyToSwitch(usize),
    #[error(
        "site {site} needs {needed} running nodes for the voters, but has {nodes}: start its nodes, or add one with \
         site = \"{site}\""
    )]
    SmallSite { site: String, nodes: usize, needed: usize },
    #[error(
        "{0} has no leader: start its nodes. If the active site is lost, run `ledgermq fail-over` on the other \
         site's nodes"
    )]
    LeaderlessSwitch(String),
    #[error(
        "in {group}, site {site} {state}: check the link and that site's nodes, and wait until `ledgermq admin site` \
         shows that it has caught up"
    )]
    SiteLags { site: String, group: String, state: String },
    #[error(
        "site {site} cannot take all voters of {group} ({obstacles}): remove one of these obstacles, or add a node there"
    )]
    NoStandbyTarget { site: String, group: String, obstacles: String },
    #[error("a group cannot have {count} standbys: choose 1 to {max}")]
    BadStandbys { count: usize, max: usize },
    #[error("the lag cannot be bound at {0} ms: choose 1 s to 1 h, or 0 for no bound")]
    BadLagBound(u64),
    #[error(
        "{0} is the last node of the standby site, and the leaders would refuse all sends without it: first lift the \
         bound, with `ledgermq admin site set --lag-max 0`"
    )]
    LastStandbyNode(String),
}
