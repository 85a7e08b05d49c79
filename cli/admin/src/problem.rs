//! The possible problems of a cluster. Each problem is data, and displays as an English sentence.

use std::fmt;

use ledgermq_client::{CallError, Cause, RequestError, RouteProblem};
use ledgermq_protocol::extension::rival;
use ledgermq_protocol::raft_status::Rival;

/// One finding of a check of the cluster.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the text of each variant describes it and its fields")]
pub enum Problem {
    #[error("{0}")]
    Namesrv(NamesrvFailure),
    #[error("the name server knows no broker: start the brokers, or check --namesrv")]
    NoBroker,
    #[error("a new node registers only after its birth: `admin health HOST:5557` says for whom it waits")]
    MayBeUnborn,

    // A Raft group has no leader.
    #[error("{group} has no leader that answers: check the nodes at {}", addresses.join(", "))]
    NoAnswer { group: String, addresses: Vec<String> },
    #[error(
        "{group} has no majority and accepts no messages: raft ids {} abstain because they may have lost entries, \
         so start ALL voters; bring back raft ids {}",
        listed(abstaining),
        listed(silent)
    )]
    TooManyAbstain { group: String, abstaining: Vec<u64>, silent: Vec<u64> },
    #[error(
        "{group} has no majority and accepts no messages: {answering} of {voters} voters answered, {needed} are \
         needed; bring back raft ids {}",
        listed(silent)
    )]
    NoMajority { group: String, answering: usize, voters: usize, needed: usize, silent: Vec<u64> },
    #[error("{group} has no leader, though {answering} of {voters} voters answer: see `admin raft status`")]
    NoLeader { group: String, answering: usize, voters: usize },

    // Clients may not find a Raft group.
    #[error("no name server lists {group}: start a majority of its members")]
    GroupUnlisted { group: String },
    #[error("the name server {namesrv} does not know {group}")]
    GroupUnknownTo { group: String, namesrv: String },
    #[error(
        "{group}: no name server lists the {} at {address}: {SEE_LOG}",
        if *leads { "leader" } else { "member" }
    )]
    MemberUnlisted { group: String, address: String, leads: bool },
    #[error("{group}: the member at {address} is not listed by {}: {SEE_LOG}", namesrvs.join(" and "))]
    MemberUnknownTo { group: String, address: String, namesrvs: Vec<String> },
    #[error("{group}: the node at {} {}", rival.address, rivalry(&rival.kind))]
    Rival { group: String, rival: Rival },

    // The replicas are not where they should be.
    #[error("{}", .0.text)]
    Placement(ledgermq_placement::Finding),
    #[error(
        "{group} has vanished with its messages, and it orders all changes of users, settings and placement: start its \
         replicas, or give its role to another group with `ledgermq admin acl move`"
    )]
    OrderingGroupVanished { group: String },
    #[error(
        "{pod} would stop, but holds replicas of {}: run `ledgermq admin node remove {pod}` first",
        groups.join(", ")
    )]
    PodNeeded { pod: String, groups: Vec<String> },

    // The store lacks something.
    #[error("{group}: {}: {}", backup_age(*age_seconds), reason.as_deref().unwrap_or(SEE_BACKUP))]
    BackupLags { group: String, age_seconds: Option<u64>, reason: Option<String> },
    #[error("no expired object of {} is deleted from the object store: {reason}", groups.join(", "))]
    StoreKeepsAll { groups: Vec<String>, reason: String },
    #[error("the nodes do not share one object store: {}; check their [store] tables and mounts", nodes.join(", "))]
    StoresDiffer { nodes: Vec<String> },

    // A Raft group has a leader, but is not sound.
    #[error("{group} accepts no messages: {reason}")]
    SendsRefused { group: String, reason: String },
    #[error("{group} is in the middle of a change of its members")]
    ChangingMembers { group: String },
    #[error(
        "{group} has only one voter, so its messages depend on one node: make its learners voters with \
         `admin raft promote`"
    )]
    OneVoterWithLearners { group: String },
    #[error("{group} has only one voter left, so its messages depend on one node: add nodes")]
    OneVoterLeft { group: String },
    #[error(
        "{group} has no voter to spare: {sound} of {voters} are sound, and {needed} are needed; stop no node of this \
         group"
    )]
    NoSpareVoter { group: String, sound: usize, voters: usize, needed: usize },
    #[error("{group}: {} {trouble}", member(*raft_id, address))]
    Member { group: String, raft_id: Option<u64>, address: String, trouble: Trouble },
    /// The leaders of these groups report a problem of their clients, in their own words.
    #[error("{}: {text}", groups.join(", "))]
    Reported { groups: Vec<String>, text: String },
}

/// A problem of one member of a Raft group.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the text of each variant describes it and its fields")]
pub enum Trouble {
    #[error("does not answer")]
    Silent,
    #[error("denies access: {0}")]
    Denied(CallError),
    #[error("abstains from elections until it has caught up, because it may have lost entries")]
    Abstains,
    #[error("is unfit to lead: {0}")]
    Unfit(String),
    #[error("has less free disk space than its reserve, so sends need the other members")]
    BelowReserve,
    #[error("is catching up from a snapshot")]
    InSnapshot,
    #[error("does not hear the leader")]
    HearsNoLeader,
    #[error("runs, but the leader does not hear it: check the network between their Raft ports")]
    Unheard,
    #[error("lags {} MiB behind the leader", bytes >> 20)]
    Lags { bytes: u64 },
    #[error("has {entries} entries left to apply")]
    Unapplied { entries: u64 },
    #[error("lacks disk space: {0}")]
    LowDisk(String),
    #[error(
        "has deleted messages early, because the disks were full: {0}. Free some space, or set retention_forced = \
         false to refuse sends instead"
    )]
    DeletedEarly(String),
    #[error("has a clock that differs from the others: run NTP")]
    WrongClock,
}

const SEE_LOG: &str = "that node's log says why it cannot register";
const SEE_BACKUP: &str = "see \"The backup lags\" in docs/store.md";

fn backup_age(seconds: Option<u64>) -> String {
    seconds.map_or("no running member has made a backup".to_owned(), |it| format!("the newest backup is {it} s old"))
}

fn listed(ids: &[u64]) -> String {
    ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn member(raft_id: Option<u64>, address: &str) -> String {
    let id = raft_id.map_or("the member".to_owned(), |id| format!("member {id}"));
    // A Raft group learns the addresses of its initial members only after its first election.
    if address.is_empty() { id } else { format!("{id} at {address}") }
}

fn rivalry(kind: &str) -> String {
    let mend = "see \"Old machines return\" in docs/recovery.md";
    match kind {
        rival::STOPPED => format!("keeps a stopped replica of the group that a recovery has replaced: {mend}"),
        rival::REPLACED => format!("still runs the group that a recovery has replaced: stop it, and {mend}"),
        rival::COPY => "runs a copy of this group: stop it, or give it name servers of its own".to_owned(),
        _ => format!("runs another group that a recovery has made under this name: stop it, and {mend}"),
    }
}

/// A failed request to a name server.
#[derive(Debug, Clone)]
pub struct NamesrvFailure {
    /// The name server's address.
    pub address: String,
    /// Why the request failed.
    pub error: CallError,
}

impl NamesrvFailure {
    /// Returns the name server's remark, if the name server was reached and has refused.
    pub fn refusal(&self) -> Option<&str> {
        match &self.error {
            CallError::GaveUp { cause: Cause::Refused { remark, .. }, .. } | CallError::Refused { remark, .. } => {
                Some(remark)
            }
            _ => None,
        }
    }
}

impl fmt::Display for NamesrvFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.address;
        if let Some(remark) = self.refusal() {
            return write!(f, "the name server {address} refuses: {remark}");
        }
        let why = match &self.error {
            CallError::GaveUp {
                cause: Cause::Request(request) | Cause::NoRoute(RouteProblem::Unreachable(request)),
                ..
            } => match request {
                RequestError::Connect { why, .. } if is_about_tls(why) => why.to_string(),
                RequestError::Connect { why, .. } => why.split(" (os error").next().unwrap_or_default().to_lowercase(),
                _ => "no answer".to_owned(),
            },
            other => other.to_string(),
        };
        write!(f, "cannot reach the name server {address} ({why})")
    }
}

/// Whether the error text `why` describes a failed TLS handshake, which means that the server is
/// running.
pub fn is_about_tls(why: &str) -> bool {
    why.contains("TLS")
}
