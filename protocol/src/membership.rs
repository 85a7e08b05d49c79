//! The bodies of [`LEDGER_CHANGE_MEMBERS`](crate::extension::code::LEDGER_CHANGE_MEMBERS) and
//! [`LEDGER_TRANSFER`](crate::extension::code::LEDGER_TRANSFER).
//!
//! A node refuses a request with an unknown field, because it would do only a part of the request.
//! A field is therefore sent only if it asks for something.

use serde::{Deserialize, Serialize};

/// A membership change that an operator requests. All its parts are applied together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct MembershipChange {
    /// The replicas that become members without a vote.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<Newcomer>,
    /// The Raft ids of the learners that get a vote.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub promote: Vec<u64>,
    /// The Raft ids of the members that leave.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<u64>,
    /// New addresses for existing members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Newcomer>,
    /// Whether the operator accepts a resulting group of exactly two voters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub two_voters: bool,
}

/// A member as a change records it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Newcomer {
    /// The member's id in the Raft group.
    pub raft_id: u64,
    /// UUID of the member's replica.
    pub replica: String,
    /// `host:port` at which other nodes reach the member.
    pub peer: String,
    /// `host:port` at which clients reach the member.
    pub client: String,
}

/// A request to hand the leadership over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Transfer {
    /// The member that should become leader. If absent, the most suitable voter is chosen.
    pub to: Option<u64>,
}

/// The response to both requests: the Raft group's membership afterwards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewMembership {
    /// The Raft ids of the members that vote.
    pub voters: Vec<u64>,
    /// The Raft ids of the members without a vote.
    pub learners: Vec<u64>,
}
