//! Chooses the node for each gRPC call, from the route of one topic.
//!
//! The calls for a broker name go to the first member in the route. After a failed call they go to
//! the next member, as the calls of the official Java client do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use ledgermq_grpc::pb;
use ledgermq_net::wait::Wait;
use parking_lot::Mutex;
use rand::seq::IteratorRandom;

use super::AccessPoints;
use super::node::Node;
use crate::failure::{Failure, Outcome};

/// Timeout of a route query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Longest wait for a topic's first route. A node may need a moment to learn of a new topic.
const FIRST_ROUTE_TIMEOUT: Duration = Duration::from_secs(15);

/// Shortest interval between two route queries after failed calls.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// The members of the Raft groups that hold a topic.
pub(super) struct Routes {
    pub(super) topic: pb::Resource,
    client_id: String,
    state: Mutex<State>,
}

struct State {
    /// Every node seen so far, by address. All Raft groups share the connection to a node.
    nodes: BTreeMap<String, Arc<Node>>,
    /// The members of each broker name. The first member gets the calls.
    members: BTreeMap<String, Vec<Arc<Node>>>,
    queried_at: Instant,
}

impl Routes {
    /// Asks the access points for a route of `topic` that has all of `broker_names`.
    pub(super) async fn fetch(access_points: &AccessPoints, topic: &str, broker_names: &[&str]) -> Result<Routes> {
        let mut wait = Wait::up_to(FIRST_ROUTE_TIMEOUT, format!("the gRPC route of {topic}"));
        let routes = Routes {
            topic: pb::Resource::named(topic),
            client_id: format!("ledgermq@{}@{:08x}", std::process::id(), rand::random::<u32>()),
            state: Mutex::new(State { nodes: BTreeMap::new(), members: BTreeMap::new(), queried_at: Instant::now() }),
        };
        let nodes = access_points.addresses.iter().map(|address| routes.node_at(&mut routes.state.lock(), address));
        let nodes: Vec<Arc<Node>> = nodes.collect::<Result<_>>()?;
        loop {
            let mut last = anyhow!(
                "the gRPC route has no address for at least one of the broker names {}",
                broker_names.join(", ")
            );
            for node in &nodes {
                match routes.query(node).await {
                    Ok(()) if broker_names.iter().all(|name| routes.member(name).is_ok()) => {
                        if access_points.via_follower {
                            routes.skip_first_members()?;
                        }
                        return Ok(routes);
                    }
                    Ok(()) => {}
                    Err(failure) if failure.outcome == Outcome::Denied => return Err(failure.error),
                    Err(failure) => last = failure.error,
                }
            }
            if wait.pause().await.is_err() {
                return Err(last).with_context(|| format!("cannot get the gRPC route of topic {topic}"));
            }
        }
    }

    fn skip_first_members(&self) -> Result<()> {
        for (name, members) in &mut self.state.lock().members {
            ensure!(
                members.len() > 1,
                "--via-follower: the route of {name} names one member. It names several only if they advertise IP addresses"
            );
            members.rotate_left(1);
        }
        Ok(())
    }

    /// Returns the member that gets the calls for a broker name.
    pub(super) fn member(&self, broker_name: &str) -> Result<Arc<Node>, Failure> {
        let first = self.state.lock().members.get(broker_name).and_then(|members| members.first().cloned());
        first.ok_or_else(|| Failure::new(Outcome::Refused, anyhow!("the gRPC route has no address of {broker_name}")))
    }

    /// Moves the calls for a broker name from a failed member to the next member. Also refreshes
    /// the route, because the failed member may have been replaced.
    pub(super) async fn avoid(&self, broker_name: &str, failed: &Arc<Node>) {
        let asked = {
            let mut state = self.state.lock();
            // Many calls to a dead member fail together. Only the first failure switches to the
            // next member, or the switches could lead back to the dead one.
            if let Some(members) = state.members.get_mut(broker_name)
                && members.first().is_some_and(|first| Arc::ptr_eq(first, failed))
            {
                members.rotate_left(1);
            }
            if state.queried_at.elapsed() < REFRESH_INTERVAL {
                return;
            }
            state.queried_at = Instant::now();
            // Ask some node other than the failed one for the route. Choose among all known nodes,
            // because the current route may name only the failed one.
            let others = state.nodes.values().filter(|node| !Arc::ptr_eq(node, failed));
            Arc::clone(others.choose(&mut rand::rng()).unwrap_or(failed))
        };
        if let Err(failure) = self.query(&asked).await {
            tracing::debug!(%failure, "cannot refresh the gRPC route");
        }
    }

    async fn query(&self, node: &Node) -> Result<(), Failure> {
        let request = pb::QueryRouteRequest { topic: Some(self.topic.clone()), endpoints: endpoints_of(&node.address) };
        let queues = node.call(request, QUERY_TIMEOUT, |mut stub, request| async move {
            let response = stub.query_route(request).await?.into_inner();
            Ok((response.status, response.message_queues))
        });
        let brokers = queues.await?.into_iter().filter_map(|queue| queue.broker);
        let brokers: BTreeMap<String, pb::Endpoints> =
            brokers.filter_map(|broker| Some((broker.name, broker.endpoints?))).collect();
        let mut state = self.state.lock();
        for (name, endpoints) in brokers {
            let listed = endpoints.addresses.iter().map(|address| self.node_at(&mut state, &written(address)));
            let mut listed =
                listed.collect::<Result<Vec<_>>>().map_err(|error| Failure::new(Outcome::Refused, error))?;
            // Keep the member in use first in the list. Otherwise each route refresh could switch
            // back to a dead member.
            let present = state.members.get(&name).and_then(|members| members.first());
            if let Some(index) = listed.iter().position(|node| present.is_some_and(|it| Arc::ptr_eq(it, node))) {
                listed.rotate_left(index);
            }
            state.members.insert(name, listed);
        }
        Ok(())
    }

    fn node_at(&self, state: &mut State, address: &str) -> Result<Arc<Node>> {
        if let Some(node) = state.nodes.get(address) {
            return Ok(Arc::clone(node));
        }
        let node = Arc::new(Node::new(address, &self.client_id)?);
        state.nodes.insert(address.to_owned(), Arc::clone(&node));
        Ok(node)
    }
}

/// Returns an address of a route as `host:port`.
fn written(pb::Address { host, port }: &pb::Address) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Converts a node's address to the access point that is sent in a route query. A node's external
/// listener returns this same address as the route.
fn endpoints_of(address: &str) -> Option<pb::Endpoints> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let scheme = match host.parse::<std::net::IpAddr>() {
        Ok(ip) if ip.is_ipv4() => pb::AddressScheme::IPv4,
        Ok(_) => pb::AddressScheme::IPv6,
        Err(_) => pb::AddressScheme::DomainName,
    };
    let address = pb::Address { host: host.to_owned(), port: port.parse().ok()? };
    Some(pb::Endpoints { scheme: scheme.into(), addresses: vec![address] })
}
