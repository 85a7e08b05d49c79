//! Why a function of this crate failed.

use std::error::Error as StdError;
use std::time::Duration;

use ledgermq_client::{CallError, ConfigError, PullError, SendError};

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
    Config(#[from] ConfigError),
    /// A node has refused an operator's request. The remark alone says why.
    #[error("{remark}")]
    Refused { code: i32, remark: String },

    // Raft groups and their members.
    #[error("{}", Problem::NoBroker)]
    NoBroker,
    #[error("no name server knows group {0}")]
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
    #[error("the new replicas have not caught up after {} s: {why}", waited.as_secs())]
    NotCaughtUp { waited: Duration, why: String },

    // Upgrades.
    #[error("no group reports its format level")]
    LevelUnknown,
    #[error("the upgrade cannot be finished, and nothing was changed:\n  {}", .0.join("\n  "))]
    UpgradeHeld(Vec<String>),
    #[error("{group} has not reached level {level}; run `ledgermq admin upgrade finish` again")]
    LevelNotReached { group: String, level: u32, source: Box<Error> },
    #[error("the leader has not applied the new level of the data format within {} s", .0.as_secs())]
    LevelNotApplied(Duration),
    #[error("the new level may still be committed, so keep the new release on all nodes: {}", .0.with_sources())]
    LevelUnconfirmed(Box<Error>),
    #[error("the format level of all groups was raised, but their status cannot be shown")]
    LevelRaised(#[source] Box<Error>),

    // Transactions.
    #[error("no name server knows a broker")]
    NoLeaderToAsk,
    #[error("no half message {0} waits for a decision: it was already committed or rolled back, or never existed")]
    NoHalfMessage(String),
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
        self.causes().any(is_in_doubt)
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
        || matches!(cause.downcast_ref(), Some(Error::LevelUnconfirmed(_)))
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
        let unconfirmed = wrapped(Error::LevelUnconfirmed(Box::new(call(false))));
        assert!(unconfirmed.outcome_unknown() && unconfirmed.with_sources().ends_with(": no"));
    }
}
