//! The state that all gRPC calls of a node share. A call finds its Raft group here: on this node,
//! or on other nodes.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use ledgermq_broker::server::dispatch::Dispatch;
use ledgermq_security::{Guard, Need};

use super::call::Call;
use super::failure::Failure;
use super::local_group::LocalGroup;
use super::remote_groups::RemoteGroups;
use super::renewal::Renewals;
use super::sessions::Sessions;
use super::topics::{TopicRoute, Topics};
use super::watch::Watches;

/// Gives a node's gRPC calls access to all Raft groups of the cluster.
pub struct Gateway {
    /// The node's replicas, in the order of its config. A node has at least one replica.
    groups: Vec<LocalGroup>,
    /// `host:port` at which gRPC clients reach this node, or an empty string if the node has no
    /// gRPC port. Unset while a Raft group's data format level is too low for the port to be
    /// opened.
    advertised: OnceLock<String>,
    pub(super) remote: Arc<RemoteGroups>,
    pub(super) topics: Arc<Topics>,
    /// The clients that are connected to this node.
    pub(crate) sessions: Sessions,
    /// The receipts whose invisible time this node extends for push consumers.
    pub(super) renewals: Renewals,
    /// The subscriptions for which simple consumers wait in several Raft groups.
    pub(super) watches: Watches,
}

impl Gateway {
    /// Creates the gateway of a node from the dispatchers of all its replicas.
    pub fn new(dispatches: Vec<Arc<Dispatch>>) -> Arc<Self> {
        let groups: Vec<_> = dispatches.into_iter().map(LocalGroup::new).collect();
        let remote = Arc::new(RemoteGroups::new(Arc::clone(groups[0].replica())));
        let replicas = groups.iter().map(|group| Arc::clone(group.replica())).collect();
        let topics = Arc::new(Topics::new(replicas, Arc::clone(&remote)));
        let (sessions, renewals, watches) = Default::default();
        Arc::new(Self { groups, advertised: OnceLock::new(), remote, topics, sessions, renewals, watches })
    }

    /// Records the address of the node's open gRPC port, or that the node has no such port.
    pub fn advertise(&self, address: Option<String>) {
        self.advertised.get_or_init(|| address.unwrap_or_default());
    }

    /// Returns the node's gRPC address, which is empty if the node has no gRPC port. Returns `None`
    /// while the port stays closed because a Raft group's data format level is too low.
    ///
    /// A wildcard host gives way to the first group's current IP address. Clients accept a route
    /// with several addresses only if all are IP addresses.
    pub fn advertised(&self) -> Option<String> {
        let advertised = self.advertised.get()?;
        Some(match advertised.parse::<SocketAddr>() {
            Ok(bound) if bound.ip().is_unspecified() => {
                let own = self.groups[0].replica().identity().store_host.get();
                SocketAddr::new(own.ip(), bound.port()).to_string()
            }
            _ => advertised.clone(),
        })
    }

    /// Returns the Raft group with this broker name, if this node has a replica of it. A call for
    /// any other group goes to [`Self::pass_on`].
    pub(crate) fn group(&self, name: &str) -> Option<&LocalGroup> {
        self.groups.iter().find(|group| group.name() == name)
    }

    /// Returns the Raft groups of which this node has a replica.
    pub fn local_groups(&self) -> std::slice::Iter<'_, LocalGroup> {
        self.groups.iter()
    }

    /// Returns the node's guard, which identifies callers and checks their rights.
    pub(crate) fn guard(&self) -> &Arc<Guard> {
        &self.groups[0].replica().guard
    }

    /// Checks that the caller has the right `need`, for cases in which no Remoting handler checks
    /// it. The audit trail names the call by `request_code`, the code of the Remoting request with
    /// the same purpose.
    pub(crate) fn authorize(&self, call: &Call, need: Need<'_>, request_code: i32) -> Result<(), Failure> {
        Ok(self.guard().authorize(&call.caller, need, call.client.ip(), request_code)?)
    }

    /// Returns a topic's queues in all Raft groups. Only the first use of a topic waits for a name
    /// server. Changes in Raft groups on other nodes appear here a few seconds late.
    ///
    /// # Errors
    /// Fails with TOPIC_NOT_FOUND, or with HA_NOT_AVAILABLE if the name servers or other nodes do
    /// not respond.
    pub(crate) async fn topic(&self, name: &str) -> Result<Arc<TopicRoute>, Failure> {
        self.topics.route(name).await
    }
}
