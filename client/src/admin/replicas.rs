//! Typed access to the main fields of a node's Raft status. [`Admin::node_status`] returns the full
//! status.

use ledgermq_protocol::raft_status::NodeStatus;
use serde::Deserialize;

use super::Admin;
use super::nodes::typed;
use crate::error::CallError;

/// The role of a replica in its Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReplicaRole {
    /// The replica is the leader and serves clients.
    Leader,
    /// The replica was elected leader, but does not serve clients yet.
    LeaderNotReady,
    /// The replica is a follower: it replicates the leader's log.
    Follower,
    /// The replica is a candidate: it asks for votes.
    Candidate,
    /// The replica follows the leader but does not vote in elections, because it may have lost
    /// entries that it acknowledged.
    Abstaining,
    /// The replica reports a role that a later release has added.
    #[serde(other)]
    Other,
}

/// The state of one replica, and that replica's view of its Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The broker name under which clients know the replica's Raft group.
    pub broker_name: String,
    /// The replica's id in the Raft group.
    pub raft_id: u64,
    /// The address at which clients reach the replica.
    pub client_address: String,
    /// The replica's role.
    pub role: ReplicaRole,
    /// The replica's Raft term.
    pub term: u64,
    /// The Raft id of the leader, if the replica knows one.
    pub leader: Option<u64>,
    /// The address at which clients reach the leader, if the replica knows one.
    pub leader_address: Option<String>,
    /// The index of the last log entry that the replica knows to be committed.
    pub commit: u64,
    /// The index of the last log entry that the replica has applied.
    pub applied: u64,
    /// The Raft ids of the members that vote.
    pub voters: Vec<u64>,
    /// The Raft ids of the members that replicate the log but do not vote.
    pub learners: Vec<u64>,
    /// Why the replica should not lead, if there is a reason.
    pub unfit: Option<String>,
}

impl Admin {
    /// Returns the status of each replica on the node at `addr` (a Remoting address), one per Raft
    /// group. LedgerMQ only.
    ///
    /// # Errors
    /// As [`Self::raft_status`].
    pub async fn replicas(&self, addr: &str) -> Result<Vec<ReplicaStatus>, CallError> {
        Ok(typed::<NodeStatus<ReplicaStatus>>(addr, self.raft_status(addr).await?)?.groups)
    }
}
