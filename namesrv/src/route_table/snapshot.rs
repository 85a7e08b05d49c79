//! Responses built from the route table: a topic's encoded route, and the cluster info.
//!
//! A route snapshot is built under the route table's lock and then shared, immutable. Official
//! clients rebalance on any change of the response body, so the body holds only stable data. Header
//! fields carry the Raft terms and say which leaders have lost their connection. These two affect
//! only the route's version.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use ledgermq_protocol::extension::TOPIC_IN_ONE_GROUP;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::route::{BrokerData, ClusterInfo, LEADER_ID, PERM_WRITE, QueueData, TopicRouteData};

use super::{Broker, LeaderAddress, ListenerId, Member, RouteTable, Topic};
use crate::liveness::MemberKey;

/// A topic's encoded route, cached for responses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteSnapshot {
    /// The JSON body of the response.
    pub body: Bytes,
    /// Version of the route: a hash of the response body, the leaders' terms and which leaders have
    /// lost their connection. Equal routes have the same version on every name server. Never 0.
    pub version: u64,
    /// The Raft term of each broker name's leader, in the form "broker-a:7,broker-b:9". Brokers
    /// without a Raft group are left out.
    pub terms: String,
    /// The broker names whose leader's connection is lost, joined by commas.
    pub suspects: String,
}

impl RouteTable {
    pub(super) fn snapshot(&self, topic: &Topic, at: ListenerId, leaders: LeaderAddress) -> RouteSnapshot {
        let listener = self.listener_name(at);
        let mut route = TopicRouteData::default();
        let (mut terms, mut suspects) = (Vec::new(), Vec::new());
        let home = topic.queues.iter().find(|(_, queues)| queues.topic_sys_flag & TOPIC_IN_ONE_GROUP != 0);
        for (name, queues) in &topic.queues {
            let Some(broker) = self.brokers.get(name) else { continue };
            route.queue_datas.push(QueueData {
                broker_name: name.clone(),
                // Clear the write permission if an operator has removed it, or if the topic
                // deduplicates and so may be written only in another Raft group.
                perm: if self.read_only.contains(name) || home.is_some_and(|(home, _)| home != name) {
                    queues.perm & !PERM_WRITE
                } else {
                    queues.perm
                },
                read_queue_nums: queues.read,
                topic_sys_flag: queues.topic_sys_flag,
                write_queue_nums: queues.write,
            });
            let mut data = broker.data(name, listener);
            if let Some(stable) = broker.stable.address_at(listener).filter(|_| leaders == LeaderAddress::Stable) {
                data.broker_addrs.insert(LEADER_ID, stable.to_owned());
            }
            route.broker_datas.push(data);
            if let Some(holder) = broker.leader.holder() {
                if holder.epoch.group.is_some() {
                    terms.push(format!("{name}:{}", holder.epoch.term));
                }
                let key = MemberKey { broker_name: name.clone(), addr: holder.addr.clone() };
                if broker.retiring || !self.live.is_connected(&key) {
                    suspects.push(name.as_str());
                }
            }
        }
        let body = route.to_json();
        let (terms, suspects) = (terms.join(","), suspects.join(","));
        let version = version_of(&[&body, terms.as_bytes(), suspects.as_bytes()]);
        RouteSnapshot { body, version, terms, suspects }
    }

    /// Returns the name of a listener, or `None` for the default listener.
    fn listener_name(&self, at: ListenerId) -> Option<&str> {
        at.0.checked_sub(1).map(|n| self.listeners[n].as_str())
    }

    /// Returns every broker name with its members, and each cluster's broker names, with the
    /// addresses for listener `at`.
    pub fn cluster_info(&self, at: ListenerId) -> ClusterInfo {
        let listener = self.listener_name(at);
        let mut clusters: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut brokers = BTreeMap::new();
        for (name, broker) in &self.brokers {
            clusters.entry(broker.cluster.clone()).or_default().push(name.clone());
            brokers.insert(name.clone(), broker.data(name, listener));
        }
        ClusterInfo { broker_addr_table: brokers, cluster_addr_table: clusters }
    }

    /// Checks that the tables are consistent with each other. Scans everything, so it is meant for
    /// tests.
    ///
    /// # Panics
    /// If the tables are inconsistent.
    pub fn assert_consistent(&self) {
        let mut by_topic: HashMap<&str, usize> = HashMap::new();
        for (name, broker) in &self.brokers {
            assert!(!broker.members.is_empty(), "{name} has no member");
            for (addr, member) in &broker.members {
                let key = MemberKey { broker_name: name.clone(), addr: addr.clone() };
                assert!(self.live.contains(&key), "{key:?} is missing from the live table");
                assert_eq!(
                    member.broker_id == LEADER_ID,
                    broker.leader.is_held_by(addr),
                    "the id of {key:?} disagrees with the leader slot"
                );
            }
            if let Some(holder) = broker.leader.holder() {
                assert!(broker.members.contains_key(&holder.addr), "the leader of {name} is not a member");
            }
            for topic in &broker.topics {
                assert!(self.topics[topic].queues.contains_key(name), "{topic} misses {name}");
                *by_topic.entry(topic).or_default() += 1;
            }
        }
        let members: usize = self.brokers.values().map(|broker| broker.members.len()).sum();
        assert_eq!(members, self.live.len(), "the live table and the brokers have different numbers of members");
        for (name, topic) in &self.topics {
            assert_eq!(
                by_topic.get(name.as_str()),
                Some(&topic.queues.len()),
                "topic {name} lists a broker name that does not have it"
            );
            for (at, cached) in topic.snapshots.iter().enumerate() {
                for leaders in [LeaderAddress::Own, LeaderAddress::Stable] {
                    if let Some(cached) = cached[leaders as usize].get() {
                        assert_eq!(
                            **cached,
                            self.snapshot(topic, ListenerId(at), leaders),
                            "{name} shows a stale route"
                        );
                    }
                }
            }
        }
    }
}

impl Broker {
    fn data(&self, name: &str, listener: Option<&str>) -> BrokerData {
        let addrs =
            self.members.iter().map(|(addr, member)| (member.broker_id, member.addr_at(listener, addr).to_owned()));
        BrokerData {
            broker_addrs: addrs.collect(),
            broker_name: name.to_owned(),
            cluster: self.cluster.clone(),
            enable_acting_master: false,
            zone_name: None,
        }
    }
}

impl Member {
    /// Returns the member's address for a listener, or its registered address if it has none there.
    /// That address often works, and a failed connection is easier to diagnose than a missing
    /// broker.
    fn addr_at<'a>(&'a self, listener: Option<&str>, usual: &'a str) -> &'a str {
        listener.and_then(|name| self.listeners.0.get(name)).map_or(usual, String::as_str)
    }
}

/// Hashes length-delimited parts with 64-bit FNV-1a. The version must be the same on every name
/// server and build, which the standard hasher does not guarantee.
fn version_of(parts: &[&[u8]]) -> u64 {
    const OFFSET_BASIS: u64 = 0xCBF2_9CE4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01B3;
    let mut hash = OFFSET_BASIS;
    let mut feed = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
        }
    };
    for part in parts {
        feed(&(part.len() as u64).to_be_bytes());
        feed(part);
    }
    // Never return 0 as a route's version: clients send 0 to say that they have no route.
    hash.max(1)
}
