//! Queries that handlers make about a group whose members may have different subscriptions.
//! [`super::cohorts`] has the rules.
//!
//! While no consumer group on the replica is misconfigured, the lookups of offsets and retry
//! filters in this module cost only one atomic load.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ledgermq_protocol::message::tags::TagFilter;
use ledgermq_protocol::names;
use ledgermq_state::filter::Filter;
use ledgermq_state::tables::TopicKey;

use super::cohorts::{Cohort, Cohorts, Commit, Retries};
use super::{ConsumerGroups, Group, Lookup, Subscription};

/// Maximum bytes of text in one listing of the members' subscriptions. Members beyond the limit are
/// omitted.
const LISTED_TEXT_BYTES_MAX: usize = 1 << 20;

/// The members among which a client divides the queues when it rebalances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sharers {
    /// The client shares the queues with the group members that have the same subscriptions. Holds
    /// their sorted ids, or none if the group has no members on this replica.
    Cohort(Vec<String>),
    /// The client gets no queue, because other members already subscribe to every message that it
    /// subscribes to. Holds the ids of those members.
    StandIns(Vec<String>),
    /// The consumer group's members have different subscriptions, and those of the requesting
    /// client are unknown.
    Unknown,
}

impl ConsumerGroups {
    /// Returns the subscription that filters the pulls of a connection.
    pub fn subscription_of(&self, group: &str, topic: &str, connection: u64) -> Lookup {
        let inner = self.inner.lock();
        let Some(group) = inner.groups.get(group) else { return Lookup::NoGroup };
        let found = match group.cohort_of(connection) {
            Some(cohort) => cohort.subscriptions.get(topic).cloned(),
            None if group.cohorts.count() > 1 => return Lookup::NoGroup,
            None => group.subscription(topic).map(for_unknown_client),
        };
        found.map_or(Lookup::NotSubscribed, Lookup::Found)
    }

    /// Returns the members of a consumer group with which a client shares the queues. Old clients
    /// request the member list on a second connection, so they are identified by `host` instead of
    /// by `connection`.
    pub fn sharers(&self, group: &str, connection: u64, host: IpAddr) -> Sharers {
        let inner = self.inner.lock();
        let Some(group) = inner.groups.get(group) else { return Sharers::Cohort(Vec::new()) };
        if !group.subscribes_differently() {
            return Sharers::Cohort(group.client_ids(|_| true));
        }
        let Some(own) = group.cohort_of(connection).or_else(|| group.cohort_at(host)) else { return Sharers::Unknown };
        let ids = |cohort: &Cohort| group.client_ids(|member| member.cohort == cohort.id);
        group.cohorts.stand_in(own).map_or_else(|| Sharers::Cohort(ids(own)), |other| Sharers::StandIns(ids(other)))
    }

    /// Records an offset commit and returns which offset, if any, the log should store. Called only
    /// on the leader.
    pub fn commit(&self, group: &str, connection: u64, (topic, queue): (&TopicKey, u32), offset: u64) -> Commit {
        let commit = self.if_split(group, |group| {
            let by = group.cohort_of(connection).map(|cohort| cohort.id);
            Some(group.cohorts.commit(by, topic, queue, offset))
        });
        commit.unwrap_or(Commit::Store(offset))
    }

    /// Returns the offset of the connection's cohort (members with the same subscriptions) in a
    /// queue, or `None` if the group's stored offset applies.
    pub fn offset(&self, group: &str, connection: u64, (topic, queue): (&TopicKey, u32)) -> Option<u64> {
        self.if_split(group, |group| group.cohorts.offset(group.cohort_of(connection)?.id, topic, queue))
    }

    /// Discards a queue's offsets kept per set of subscriptions, after the group's offset there was
    /// reset.
    pub fn forget_offset(&self, group: &str, (topic, queue): (&TopicKey, u32)) {
        self.if_split(group, |group| {
            group.cohorts.forget_offset(topic, queue);
            Some(())
        });
    }

    /// Discards the consumer offsets that are tracked separately for each set of subscriptions,
    /// because another replica handles the offset commits from now on.
    pub fn forget_offsets(&self) {
        self.inner.lock().groups.values_mut().for_each(|group| group.cohorts.forget_offsets());
    }

    /// Returns the filter for the retry messages that a connection gets, or `None` if it gets all
    /// messages of the topic.
    pub fn retries(&self, group: &str, topic: &str, connection: u64) -> Option<Retries> {
        // Return early for ordinary topics: every pull calls this function, and they must not all
        // take the lock on the consumer groups.
        if !names::is_retry_topic(topic) {
            return None;
        }
        self.if_split(group, |group| group.cohorts.retries(group.cohort_of(connection)?.id, topic))
    }

    /// Visits the subscription to a topic of each cohort of a consumer group, with whether the
    /// cohort has members. The cohorts whose members may soon return are included.
    pub fn each_subscription(&self, group: &str, topic: &str, mut visit: impl FnMut(&Subscription, bool)) {
        let inner = self.inner.lock();
        let cohorts = match inner.groups.get(group) {
            Some(group) => (!group.consumption.broadcasting).then_some(&group.cohorts),
            None => inner.vacant.get(group),
        };
        for (cohort, is_live) in cohorts.into_iter().flat_map(Cohorts::live_and_awaited) {
            if let Some(subscription) = cohort.subscriptions.get(topic) {
                visit(subscription, is_live);
            }
        }
    }

    /// Returns the pairs of consumer group and topic in which the cohorts have different filter
    /// expressions.
    pub fn differently_filtered(&self) -> BTreeSet<(String, String)> {
        let troubled = self.inner.lock().troubled.clone();
        let mut pairs = BTreeSet::new();
        // The lock is taken for each group anew, so that pulls need not wait for the whole search.
        for name in troubled {
            self.if_split(&name, |group| {
                let mut first = HashMap::new();
                let cohorts = group.cohorts.live_and_awaited();
                for (topic, wanted) in cohorts.flat_map(|(cohort, _)| cohort.subscriptions.iter()) {
                    if **first.entry(topic).or_insert(&wanted.expression) != wanted.expression {
                        pairs.insert((name.clone(), topic.clone()));
                    }
                }
                Some(())
            });
        }
        pairs
    }

    /// Returns each member's topics and expressions, by member address. Returns `None` if all
    /// members have the same subscriptions.
    pub fn member_subscriptions(&self, group: &str) -> Option<BTreeMap<String, BTreeMap<String, String>>> {
        let inner = self.inner.lock();
        let group = inner.groups.get(group).filter(|group| group.cohorts.live().nth(1).is_some())?;
        let (mut listed, mut text_bytes) = (BTreeMap::new(), 0);
        for member in group.members.values() {
            let Some(cohort) = group.cohorts.get(member.cohort) else { continue };
            text_bytes += cohort.text_bytes;
            if text_bytes > LISTED_TEXT_BYTES_MAX {
                break;
            }
            let own = cohort.subscriptions.iter().map(|(topic, wanted)| (topic.clone(), wanted.expression.clone()));
            listed.insert(member.connection.peer().to_string(), own.collect::<BTreeMap<_, _>>());
        }
        Some(listed)
    }

    fn if_split<T>(&self, group: &str, ask: impl FnOnce(&mut Group) -> Option<T>) -> Option<T> {
        if !self.has_troubled.load(Ordering::Acquire) {
            return None;
        }
        self.inner.lock().groups.get_mut(group).filter(|group| group.is_split()).and_then(ask)
    }
}

impl Group {
    /// Whether several sets of subscriptions share the group's offsets. Sets that currently have no
    /// members count too.
    pub(super) fn is_split(&self) -> bool {
        !self.consumption.broadcasting && self.cohorts.count() > 1
    }

    /// Whether current members share the group's offsets but have different subscriptions.
    pub(super) fn subscribes_differently(&self) -> bool {
        self.is_split() && self.cohorts.live().nth(1).is_some()
    }

    fn cohort_of(&self, connection: u64) -> Option<&Cohort> {
        self.cohorts.get(self.members.get(&connection)?.cohort)
    }

    /// Returns the cohort (members with the same subscriptions) of the members on a host, if they
    /// all belong to the same one.
    fn cohort_at(&self, host: IpAddr) -> Option<&Cohort> {
        let mut there = self.members.values().filter(|member| member.connection.peer().ip() == host);
        let id = there.next()?.cohort;
        self.cohorts.get(id).filter(|_| there.all(|member| member.cohort == id))
    }
}

/// Returns the subscription for a client that has sent no heartbeat yet. It may want other tags
/// than the known members, so it gets all messages and filters them itself.
fn for_unknown_client(known: &Subscription) -> Subscription {
    match known.filter.as_deref() {
        Ok(Filter::Tags(TagFilter::Codes(_))) => {
            Subscription { filter: Ok(Arc::new(Filter::Tags(TagFilter::All))), ..known.clone() }
        }
        _ => known.clone(),
    }
}
