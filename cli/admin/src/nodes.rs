//! Asks single nodes for their status, and finds the leader of a Raft group by asking its members.

use std::time::Duration;

use ledgermq_client::{Admin, CallError};
use ledgermq_net::wait::Wait;
use ledgermq_protocol::membership::{MembershipChange, NewMembership};
use ledgermq_protocol::raft_status::{NodeStatus, RaftStatus};

use crate::error::{Error, Result};

/// Timeout for finding a serving leader, and for completing a change.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// A way to ask the nodes of a cluster: as a user, or with the keys of a node.
#[allow(async_fn_in_trait, reason = "every caller knows the implementing type")]
pub trait Asker {
    /// Returns client addresses at which members of `group` may be found.
    async fn members_of(&self, group: &str) -> Result<Vec<String>, CallError>;

    /// As [`Admin::node_status`].
    async fn node_status(&self, address: &str) -> Result<NodeStatus, CallError>;

    /// As [`Admin::change_membership`].
    async fn change_membership(&self, address: &str, change: &MembershipChange) -> Result<NewMembership, CallError>;
}

impl Asker for Admin {
    async fn members_of(&self, group: &str) -> Result<Vec<String>, CallError> {
        let broker = self.cluster().await?.broker_addr_table.remove(group);
        Ok(broker.into_iter().flat_map(|broker| broker.broker_addrs.into_values()).collect())
    }

    async fn node_status(&self, address: &str) -> Result<NodeStatus, CallError> {
        Admin::node_status(self, address).await
    }

    async fn change_membership(&self, address: &str, change: &MembershipChange) -> Result<NewMembership, CallError> {
        Admin::change_membership(self, address, change).await
    }
}

/// Returns the status of the replica of `group` on the node at `address`.
pub async fn status_at(admin: &impl Asker, group: &str, address: &str) -> Result<RaftStatus> {
    let own = admin.node_status(address).await?.groups.into_iter().find(|it| it.broker_name == group);
    own.ok_or_else(|| Error::NoReplica { group: group.to_owned(), address: address.to_owned() })
}

/// Waits until `group` has a serving leader, and returns its address and status.
pub async fn leader(admin: &impl Asker, group: &str) -> Result<(String, RaftStatus)> {
    let mut wait = Wait::up_to(LEADER_TIMEOUT, format!("a leader of {group}"));
    loop {
        let mut asked = admin.members_of(group).await?;
        let mut n = 0;
        while let Some(address) = asked.get(n).cloned() {
            n += 1;
            let status = match status_at(admin, group, &address).await {
                Ok(status) => status,
                Err(Error::Call(error)) if error.is_denied() => return Err(error.into()),
                Err(_) => continue,
            };
            if status.is_leader() {
                return Ok((address, status));
            }
            if let Some(told) = status.leader_address.filter(|it| !asked.contains(it)) {
                asked.push(told);
            }
        }
        if wait.pause().await.is_err() {
            return Err(Error::NoLeader { group: group.to_owned(), waited: LEADER_TIMEOUT });
        }
    }
}
