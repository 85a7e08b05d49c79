//! Why a function of this crate failed.

use std::error::Error as StdError;
use std::time::Duration;

use ledgermq_bootstrap::config::LIVE_KEYS;
use ledgermq_catalogue::Item;
use ledgermq_client::{CallError, ConfigError, PullError, SendError, UnpackError};
use ledgermq_protocol::acl::Mode;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::problem::Problem;

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed inspection or change. Show its text followed by the texts of its sources.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the text of each variant describes it and its fields")]
pub enum Error {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Pull(#[from] PullError),
    #[error(transparent)]
    Send(#[from] SendError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    /// A node has refused an operator's request. The remark alone says why.
    #[error("{remark}")]
    Refused { code: i32, remark: String },

    #[error("invalid time {text:?}: use {forms}")]
    NotTime { text: String, forms: &'static str },

    // Raft groups and their members.
    #[error("{}", Problem::NoBroker)]
    NoBroker,
    #[error("no name server knows the Raft group {0}")]
    UnknownGroup(String),
    #[error("the node at {address} has no replica of {group}")]
    NoReplica { group: String, address: String },
    #[error("{group} has no serving leader after {} s", waited.as_secs())]
    NoLeader { group: String, waited: Duration },
    #[error("the leadership transfer did not complete: {group} is led by the member with Raft id {leader}")]
    NotHandedOver { group: String, leader: u64 },
    #[error("no member is at {0}: `ledgermq admin raft status` shows the members")]
    NoMemberAt(String),
    #[error("no other member is at {0}: `ledgermq admin raft status` shows whether it has left")]
    NoOtherMemberAt(String),
    #[error("the members {ids:?} are all at {address}: name one by its Raft id")]
    SeveralMembersAt { address: String, ids: Vec<u64> },
    #[error("Raft id {id} is not a member of {group}")]
    NoMemberToMove { group: String, id: u64 },
    #[error("{id} is not a member of {group}")]
    NoMemberToReplace { group: String, id: u64 },
    #[error("Raft id {id} is not a member of {group}: add it with `admin raft add-learner` first")]
    NoMemberToPromote { group: String, id: u64 },
    #[error("Raft id {id} never was a member of {group}")]
    NeverMember { group: String, id: u64 },
    #[error("cannot get the status of the new node at {address}")]
    NewNodeUnknown { address: String, source: Box<Error> },
    #[error("replica {0} has voted: empty its data folder, and join again")]
    HasVoted(u64),
    #[error("another change of the members of {0} is under way")]
    MembersChanging(String),
    #[error("the change may still take effect, so check `ledgermq admin raft status`: {}", .0.with_sources())]
    MembersUnconfirmed(Box<Error>),
    #[error("the new replicas have not caught up after {} s: {why}", waited.as_secs())]
    NotCaughtUp { waited: Duration, why: String },

    // The placement.
    #[error(transparent)]
    Placement(#[from] ledgermq_placement::Refusal),
    #[error("a node's release cannot place replicas: upgrade all nodes, then run `ledgermq admin upgrade finish`")]
    TooOldToPlace,
    #[error("the balancer does not answer: `ledgermq admin health` shows whether the ordering group has a leader")]
    NoBalancer(#[source] CallError),
    #[error("the leader of {0} has not reported what the group holds: check `ledgermq admin health`, and try again")]
    HoldingsUnknown(String),
    #[error("{0}")]
    NotFounded(String),
    #[error("other orders on the same node, group or setting keep coming first: run the command again")]
    OrderOvertaken,
    #[error("another operator has taken back the order for {0}")]
    OrderTakenBack(String),
    #[error(
        "the order stands, but the cluster has waited for {work} for {} s{}",
        waited.as_secs(),
        causes.iter().flat_map(|cause| ["\n  ", cause]).collect::<String>()
    )]
    PlacementStalled { work: String, waited: Duration, causes: Vec<String> },

    // Upgrades.
    #[error("no Raft group reports its format level")]
    LevelUnknown,
    #[error("the upgrade cannot be finished, and nothing was changed:\n  {}", .0.join("\n  "))]
    UpgradeHeld(Vec<String>),
    #[error("{group} has not reached level {level}; run `ledgermq admin upgrade finish` again")]
    LevelNotReached { group: String, level: u32, source: Box<Error> },
    #[error("the leader has not applied the new level of the data format within {} s", .0.as_secs())]
    LevelNotApplied(Duration),
    #[error("the new level may still be committed, so keep the new release on all nodes: {}", .0.with_sources())]
    LevelUnconfirmed(Box<Error>),
    #[error("the format level of all Raft groups was raised, but their status cannot be shown")]
    LevelRaised(#[source] Box<Error>),

    // Orders.
    #[error("{0} was not changed, because somebody else has changed it meanwhile: run the command again")]
    ChangedMeanwhile(Item),
    #[error(
        "{group} refuses the change{}: {remark}",
        if done.is_empty() { String::new() } else { format!(", which stays in {}", done.join(", ")) }
    )]
    RefusedBy { group: String, remark: String, done: Vec<String> },
    #[error(
        "neither {0} nor the ordering group is within reach, so the change cannot reach {0}: see `ledgermq admin \
         health`, and run the command again when one of them is back"
    )]
    Missed(String),
    #[error("the cluster has no catalogue yet: see `ledgermq admin health` and `ledgermq admin upgrade`")]
    NoCatalogue,

    // Settings and metrics.
    #[error("unknown setting {key}. These settings can be changed: {}", LIVE_KEYS.join(", "))]
    UnknownSetting { key: String, known: Vec<String> },
    #[error("the brokers report no http_listen address, so their metrics cannot be read")]
    NoHttpListen,
    #[error("http_listen of {broker_name} is {listen}, which is not a valid address")]
    BadHttpListen { broker_name: String, listen: String },
    #[error("cannot read the metrics of {broker_name}: its HTTP endpoint at {page} does not answer")]
    NoMetrics { broker_name: String, page: String },

    // Transactions.
    #[error("no name server knows a broker")]
    NoLeaderToAsk,
    #[error("no half message {0} waits for a decision: it was already committed or rolled back, or never existed")]
    NoHalfMessage(String),

    // Topics and messages.
    #[error("{}", missing(noun, names))]
    Missing { noun: &'static str, names: Vec<String> },
    #[error("topic {topic} has no message with the ID {id}")]
    NoMessage { topic: String, id: String },
    #[error("topic {0} has no such queue")]
    NoQueue(String),
    #[error("the position of this search is not valid: start the search again")]
    NotCursor,
    #[error("cannot create a consumer to read the topic's queues")]
    NoReader(#[source] ConfigError),
    #[error("cannot decompress the body")]
    NotDecompressed(#[source] UnpackError),
    #[error(
        "{0} cannot record the states of single dead letters yet, which a discard and a filtered replay need: run \
         `ledgermq admin upgrade finish`"
    )]
    NoLetterStates(String),
    #[error("another replay of the dead letters of {0} is running: try again when it has ended")]
    ReplayRunning(String),
    #[error("the message no longer waits: look for it in its topic")]
    NotWaiting,
    #[error("cannot resend message {id}")]
    NotResent { id: String, source: SendError },
    #[error("{topic} belongs to another consumer group than {group}: copy its messages into a topic or a file")]
    ForeignRetries { topic: String, group: String },
    #[error(
        "topic {topic} was not changed. The keys of gRPC producers would move only when the ordering group {group} \
         returns, so no wait can keep their order: start that group first"
    )]
    KeysMoveLater { topic: String, group: String },
    #[error("topic {0} was not changed, because somebody else has changed it meanwhile: run the command again")]
    TopicChangedMeanwhile(String),
    #[error("{broker_name} does not have topic {topic}: `ledgermq admin topic show {topic}` lists its broker names")]
    TopicNotIn { topic: String, broker_name: String },
    #[error("{0} runs a release that cannot purge a topic; see `ledgermq admin upgrade`")]
    TooOldToPurge(String),
    #[error(
        "nothing was changed, because {broker_name} cannot report its messages (--broker chooses other Raft groups)"
    )]
    OldMessagesUnknown { broker_name: String, source: CallError },
    #[error("the purge stopped at {broker_name}; run it again to delete the remaining messages")]
    PurgeStopped { broker_name: String, source: CallError },
    #[error("{0} is draining or retired, so it gets no new queues")]
    GroupClosed(String),
    #[error("topic {topic} stores each message once, in {home} only, so no other Raft group can get it")]
    DedupStays { topic: String, home: String },
    #[error(
        "topic {topic} cannot use dedup in {}, because such a topic may exist in one Raft group only. Name one \
         group with --broker, and take the topic out of the others with `ledgermq admin topic leave`",
        brokers.join(", ")
    )]
    DedupInSeveralGroups { topic: String, brokers: Vec<String> },
    #[error(
        "topic {topic} was not changed, because its consumers have not caught up within {} s. {lag} Pause the \
         producers, and run the command again",
        waited.as_secs()
    )]
    StillLagging { topic: String, waited: Duration, lag: String },
    #[error("{broker} does not have topic {topic}: `ledgermq admin topic show {topic}` lists its Raft groups")]
    TopicNotInGroup { topic: String, broker: String },
    #[error("only {broker} has topic {topic}: add it to other Raft groups with `topic spread`, or use `topic delete`")]
    LastGroupOfTopic { topic: String, broker: String },
    #[error(
        "nothing was changed, because topic {topic} would lose these messages in {broker}: {loss}. Add --wait to \
         let the consumers read them, or --discard-unread to delete them"
    )]
    WouldLose { topic: String, broker: String, loss: String },
    #[error(
        "nothing was changed, because topic {topic} would lose these messages in {broker}: {loss}. No command moves \
         a history to another Raft group. Add --wait to stop the sends there and keep the history, or \
         --discard-unread to delete it permanently"
    )]
    WouldLoseHistory { topic: String, broker: String, loss: String },
    #[error(
        "topic {topic} takes no more sends in {broker}, but stays there, because it would lose {loss}. Run the \
         command again once they have expired, or with --discard-unread to delete them permanently. `topic spread \
         {topic} --broker {broker}` lets the sends return"
    )]
    HistoryStays { topic: String, broker: String, loss: String },
    #[error(
        "topic {topic} takes no more sends in {broker}, but still has these messages there: {loss}. Run the \
         command again once they are consumed, or undo it with `topic spread {topic} --broker {broker}`"
    )]
    NotLeftYet { topic: String, broker: String, loss: String },

    // Consumer groups.
    #[error(
        "consumer group {group} does not exist or has not consumed anything{}",
        topic.as_ref().map_or(String::new(), |topic| format!(" in {topic}"))
    )]
    NoOffsets { group: String, topic: Option<String> },
    #[error("{} gave no account, so nothing is changed: see `ledgermq admin health`", .0.join(", "))]
    AccountIncomplete(Vec<String>),
    #[error("the name server does not list {}, so nothing is changed: see `ledgermq admin health`", .0.join(", "))]
    Unlisted(Vec<String>),
    #[error("{count} brokers have topic {topic}: name one")]
    SeveralBrokers { topic: String, count: usize },
    #[error("{0} is not a queue with an offset: write BROKER:QUEUE=OFFSET")]
    NotQueueOffset(String),
    #[error(
        "prune needs level 2 of the data format, but {0} runs a release that is too old for that level; see \
         `ledgermq admin upgrade`"
    )]
    TooOldToPrune(String),
    #[error("cannot list the unused consumer groups of {broker_name}")]
    UnusedUnknown { broker_name: String, source: CallError },
    #[error("prune stopped at {broker_name}; run it again to delete the remaining unused consumer groups")]
    PruneStopped { broker_name: String, source: CallError },

    // Users and rights.
    #[error("user {0} does not exist: `ledgermq admin user list` shows the users")]
    NoUser(String),
    #[error("user {user} has no entry for {resource}: `ledgermq admin acl list {user}` shows its entries")]
    NoEntry { user: String, resource: String },
    #[error("{0} has no quota: `ledgermq admin quota list` shows all quotas")]
    NoQuota(String),
    #[error("{0:?} is not Pub, Sub, Create, Update, Delete, Get, List or All")]
    NotAction(String),
    #[error("write Topic:NAME, Group:NAME, Cluster:NAME or '*'")]
    NotResource,
    #[error("a retry topic has the rights of its consumer group: write Group:{0}")]
    RetryTopicResource(String),
    #[error("{group} is not among the Raft groups of this cluster, which are: {}", known.join(", "))]
    NotOrderingGroup { group: String, known: Vec<String> },
    #[error(
        "servers record the requests that they would refuse only in the ACL mode `observe`, but the current mode is \
         {0}"
    )]
    NotObserving(Mode),
}

fn missing(noun: &str, names: &[String]) -> String {
    match names {
        [name] => format!("{noun} {name} does not exist"),
        _ => format!("{noun}s {} do not exist", names.join(", ")),
    }
}

impl Error {
    /// Reduces a refusal to the node's remark.
    pub(crate) fn of_order(error: CallError) -> Error {
        match error {
            CallError::Refused { code, remark, .. } => Error::Refused { code, remark },
            other => Error::Call(other),
        }
    }

    /// Whether the failed change may have taken effect.
    pub fn outcome_unknown(&self) -> bool {
        // A leader answers with this code when it loses track of an entry that it has proposed.
        matches!(self, Error::Refused { code: ResponseCode::SYSTEM_ERROR, .. }) || self.causes().any(is_in_doubt)
    }

    /// Whether a server has denied the user's request.
    pub fn is_denied(&self) -> bool {
        let is_denial = |cause: &(dyn StdError + 'static)| {
            cause.downcast_ref().is_some_and(CallError::is_denied)
                || cause.downcast_ref().is_some_and(PullError::is_denied)
                || cause.downcast_ref().is_some_and(SendError::is_denied)
        };
        matches!(self, Error::Refused { code: ResponseCode::NO_PERMISSION, .. })
            || self.causes().map(unwrapped).any(is_denial)
    }

    /// Returns the error's text, followed by the texts of its sources.
    pub fn with_sources(&self) -> String {
        self.causes().map(ToString::to_string).collect::<Vec<_>>().join(": ")
    }

    fn causes(&self) -> impl Iterator<Item = &(dyn StdError + 'static)> {
        std::iter::successors(Some(self as &(dyn StdError + 'static)), |cause| (*cause).source())
    }
}

/// Returns the error that one link in a chain of sources stands for. A box and a transparent
/// variant of [`Error`] would hide that error from a downcast.
pub fn unwrapped<'a>(cause: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    match cause.downcast_ref::<Box<Error>>().map(Box::as_ref).or_else(|| cause.downcast_ref()) {
        Some(Error::Call(error)) => error,
        Some(Error::Pull(error)) => error,
        Some(Error::Send(error)) => error,
        Some(Error::Config(error)) => error,
        Some(error) => error,
        None => cause,
    }
}

/// Whether one link in a chain of sources says that the failed change may have taken effect.
pub fn is_in_doubt(cause: &(dyn StdError + 'static)) -> bool {
    let cause = unwrapped(cause);
    cause.downcast_ref().is_some_and(CallError::outcome_unknown)
        || cause.downcast_ref().is_some_and(SendError::outcome_unknown)
        || matches!(cause.downcast_ref(), Some(Error::LevelUnconfirmed(_) | Error::MembersUnconfirmed(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change that may have taken effect must never read as one that has not.
    #[test]
    fn an_unknown_outcome_shows_through_every_wrapper() {
        let call = |outcome_unknown| {
            Error::Call(CallError::Refused { addr: "a:1".into(), code: 1, remark: "no".into(), outcome_unknown })
        };
        let wrapped = |source| Error::LevelNotReached { group: "a".into(), level: 2, source: Box::new(source) };
        assert!(call(true).outcome_unknown() && wrapped(call(true)).outcome_unknown());
        assert!(!call(false).outcome_unknown() && !wrapped(call(false)).outcome_unknown());
        let refused = |code| Error::Refused { code, remark: "no".into() }.outcome_unknown();
        assert!(refused(ResponseCode::SYSTEM_ERROR) && !refused(ResponseCode::INVALID_PARAMETER));
        let unconfirmed = wrapped(Error::LevelUnconfirmed(Box::new(call(false))));
        assert!(unconfirmed.outcome_unknown() && unconfirmed.with_sources().ends_with(": no"));
    }
}
