//! What a node tells a seed that asks, and what the asking seed has after one round of questions.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use super::record::{Promise, Record, Terms};

/// A node's answer. It tells only what is durable on that node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Answer {
    /// Random id of the answering process. A node finds itself among the seeds by this id.
    pub(super) run: Uuid,
    pub(super) standing: Standing,
}

/// How far a node has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Standing {
    /// The node offers to be a founder.
    Willing { promise: Promise, terms: Terms, accepted: Option<Record> },
    /// The node has decided on the record permanently, and has written its mark.
    Decided { id: Uuid, record: Record },
    /// The node's mark names a cluster, but its data folder is empty. Only a founder has `record`.
    Lost { cluster: String, cluster_id: Uuid, record: Option<Record> },
    /// The node is a member of a cluster whose replicas may have voted. A node whose config lists
    /// its groups has no `id` and no `name`. A node that does not serve clients yet has no `client`
    /// address.
    Living {
        id: Option<Uuid>,
        name: Option<String>,
        cluster: String,
        cluster_id: Uuid,
        client: Option<String>,
        #[serde(default)]
        founded_by_seeds: bool,
    },
}

impl Standing {
    /// Returns the id of the node's data folder.
    pub(super) fn id(&self) -> Option<Uuid> {
        match self {
            Standing::Willing { promise, .. } => Some(promise.id),
            Standing::Decided { id, .. } => Some(*id),
            Standing::Lost { .. } => None,
            Standing::Living { id, .. } => *id,
        }
    }

    /// Returns the record on which the node has decided, unless the node is born already.
    pub(super) fn decision(&self) -> Option<&Record> {
        match self {
            Standing::Decided { record, .. } => Some(record),
            Standing::Lost { record, .. } => record.as_ref(),
            Standing::Willing { .. } | Standing::Living { .. } => None,
        }
    }

    /// Whether all parts fit together. Each answer from the network must pass this check.
    pub(super) fn is_valid(&self) -> bool {
        match self {
            Standing::Willing { promise, terms, .. } => terms.are_valid() && promise.fits(terms),
            other => other.decision().is_none_or(Record::is_valid),
        }
    }
}

/// An answer as the asking node has received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Heard {
    pub(super) answer: Answer,
    /// How far the answering node's clock is ahead of the asking node's.
    pub(super) clock_ahead_ms: i64,
}

/// The calls that a node has received, after it has listened long enough for every running member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Calls {
    /// The answers of the members that have called.
    pub(super) members: Vec<Heard>,
    /// A node that has called or has dialled for Raft, and has proved nothing. It may have another
    /// secret, a config that lists its groups, or a release without calls.
    pub(super) stranger: Option<IpAddr>,
}

/// Why a seed gave no usable answer. Each text continues "seed X ...".
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum Silence {
    #[error("was not asked")]
    NotAsked,
    #[error("has a name that does not resolve: add the name to DNS, or correct `seeds`")]
    Unresolved,
    #[error("does not answer ({0}): start it, or open its Raft port to this node")]
    Unreachable(String),
    #[error("has another cluster secret: give all nodes the same `cluster_secret`")]
    OtherSecret,
    #[error("has no cluster secret, but this node has one: give all nodes the same `cluster_secret`")]
    NoSecretThere,
    #[error("has a cluster secret, but this node has none: give all nodes the same `cluster_secret`")]
    NoSecretHere,
    #[error("speaks another version of the birth protocol: run the same release on all seeds")]
    OtherVersion,
    #[error(
        "runs an older release, whose cluster exists already: upgrade that node, or add this node with `ledgermq \
         admin group join`"
    )]
    OldRelease,
    #[error("does not answer like a Raft port of LedgerMQ: correct the port in `seeds`")]
    OtherProgram,
}

/// The result of asking each entry of `seeds` once, in the order of the entries. All questions of
/// a round are sent after the node's last step.
pub(super) type Round = [Result<Heard, Silence>];
