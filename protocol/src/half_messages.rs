//! The bodies of [`LEDGER_HALF_MESSAGES`](crate::extension::code::LEDGER_HALF_MESSAGES) and
//! [`LEDGER_DECIDE_HALF_MESSAGE`](crate::extension::code::LEDGER_DECIDE_HALF_MESSAGE).

use serde::{Deserialize, Serialize};

/// The parameters of a request to list half messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HalfQuery {
    /// Log position at which the listing of half messages starts.
    #[serde(default)]
    pub from: u64,
    /// Maximum number of messages in the page. A node may list fewer.
    pub max: usize,
    /// The only producer group to list, if any.
    #[serde(default)]
    pub producer_group: Option<String>,
    /// Whether to list only parked half messages, which are no longer checked because they reached
    /// the maximum number of transaction checks.
    #[serde(default)]
    pub parked: bool,
}

/// One page of half messages. `M` is the type into which each message is read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HalfList<M = ListedHalf> {
    /// The messages, oldest first.
    pub messages: Vec<M>,
    /// Log position at which the next page starts. Absent on the last page.
    pub next: Option<u64>,
}

/// A half message that waits for a decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListedHalf {
    /// The message id from the send's response. It identifies the half message in all requests.
    pub id: String,
    /// The producer group that the broker asks for a decision.
    pub producer_group: String,
    /// The topic in which a commit stores the message.
    pub topic: Option<String>,
    /// The producer's id of the message, which is also the transaction's id.
    pub unique_key: Option<String>,
    /// Number of transaction checks so far.
    pub checks: u32,
    /// Time of the next transaction check, in ms since 1970. Absent if the half message has reached
    /// the maximum number of checks.
    pub next_check_ms: Option<u64>,
    /// Time at which the producer created the message, in ms since 1970.
    pub born_ms: i64,
}

/// An operator's decision on a half message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DecisionRequest {
    /// The message's [`ListedHalf::id`].
    pub id: String,
    /// What happens to the message.
    pub decision: OperatorDecision,
}

/// What an operator can do with a half message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OperatorDecision {
    /// Consumers receive the message.
    Commit,
    /// No consumer receives the message.
    Rollback,
    /// The broker asks the producer again.
    Resume,
}
