//! Cohorts: the members of a consumer group that have the same subscriptions. A correctly
//! configured group has one cohort.
//!
//! A client skips the messages that do not match its subscription, and commits past them. So
//! members with different subscriptions must not share queues. Three rules ensure that each cohort
//! gets every message that it subscribes to:
//!
//! 1. Each cohort (members with the same subscriptions) divides all queues among its own members,
//!    and reads them with its own filters.
//! 2. Each cohort (members with the same subscriptions) has its own offset in each queue. The log
//!    stores the lowest one, so any cohort can resume from the stored offset.
//! 3. A cohort (members with the same subscriptions) gets no queues while another cohort *covers*
//!    it, that is, subscribes to all of its messages. This rule only avoids duplicates.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::tags::{TagFilter, tags};
use ledgermq_protocol::names;
use ledgermq_state::filter::Filter;
use ledgermq_state::tables::TopicKey;

use super::{SUBSCRIPTIONS_PER_GROUP_MAX, Subscription, TEXT_PER_GROUP_BYTES_MAX};

/// Maximum number of cohorts (different sets of subscriptions) in one consumer group.
pub const COHORTS_MAX: usize = 1_024;

/// How long a consumer group's stored offsets are kept from advancing after the last member with a
/// certain set of subscriptions has left. This gives that member time to restart without missing
/// messages.
pub(crate) const ABSENCE_MAX: Duration = Duration::from_secs(120);

/// The subscriptions of one member, by topic.
pub(super) type Subscriptions = HashMap<String, Subscription>;

/// The effect of a consumer's offset commit on the offset that the log stores for its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Commit {
    /// The consumer's offset commit makes the log store this offset for its consumer group.
    Store(u64),
    /// The commit leaves the consumer group's stored offset unchanged, because members with another
    /// subscription have not committed yet.
    Wait,
    /// The offset commit leaves the consumer group's stored offset unchanged, because the
    /// committing client's subscription is unknown.
    Stranger,
}

#[derive(Debug)]
pub(super) struct Cohort {
    pub(super) id: u64,
    pub(super) subscriptions: Arc<Subscriptions>,
    /// Size in bytes of the topic names and filter expressions in this set of subscriptions.
    pub(super) text_bytes: usize,
    members: usize,
    /// When the last member with these subscriptions left.
    left_at: Option<Instant>,
    /// Ids of the other cohorts (members with the same subscriptions) that subscribe to every
    /// message that this one does.
    covered_by: Vec<u64>,
    /// For each queue, the offset before which the members with these subscriptions need no
    /// message. Only the leader keeps these offsets, and only while the group's members subscribe
    /// differently.
    offsets: HashMap<(TopicKey, u32), u64>,
}

/// The cohorts of one consumer group. A cohort is a set of members with the same subscriptions.
#[derive(Debug)]
pub(super) struct Cohorts {
    /// The cohorts (members with the same subscriptions), sorted by id.
    all: Vec<Cohort>,
    next_id: u64,
    /// The group's retry topic. Some clients subscribe to it automatically and some do not, so it
    /// is ignored when subscriptions are compared.
    retry_topic: String,
}

impl Cohorts {
    pub(super) fn new(group: &str) -> Self {
        Self { all: Vec::new(), next_id: 0, retry_topic: names::retry_topic(group) }
    }

    /// Returns the number of different sets of subscriptions, including those that currently have
    /// no members.
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the cohorts (members with the same subscriptions) that are not empty, oldest first.
    pub(super) fn live(&self) -> impl DoubleEndedIterator<Item = &Cohort> {
        self.all.iter().filter(|cohort| cohort.members > 0)
    }

    /// Returns all cohorts, each with whether it has members. A cohort without members is awaited.
    pub(super) fn live_and_awaited(&self) -> impl Iterator<Item = (&Cohort, bool)> {
        self.all.iter().map(|cohort| (cohort, cohort.members > 0))
    }

    pub(super) fn get(&self, id: u64) -> Option<&Cohort> {
        self.index(id).map(|index| &self.all[index])
    }

    fn index(&self, id: u64) -> Option<usize> {
        self.all.binary_search_by_key(&id, |cohort| cohort.id).ok()
    }

    /// Returns the size as text of all the group's sets of subscriptions, in bytes.
    pub(super) fn text_bytes(&self) -> usize {
        self.all.iter().map(|cohort| cohort.text_bytes).sum()
    }

    /// Finds the cohort, or set of members, with these subscriptions. The cohort with the id
    /// `likely` is tried first.
    pub(super) fn find(&self, subscriptions: &Subscriptions, likely: Option<u64>) -> Option<&Cohort> {
        let is_alike = |cohort: &&Cohort| {
            self.covers(&cohort.subscriptions, subscriptions) && self.covers(subscriptions, &cohort.subscriptions)
        };
        likely.and_then(|id| self.get(id)).into_iter().chain(&self.all).find(is_alike)
    }

    /// Whether the subscriptions `wide` match every message that the subscriptions `narrow` match.
    fn covers(&self, wide: &Subscriptions, narrow: &Subscriptions) -> bool {
        let mut wanted = narrow.iter().filter(|(topic, _)| **topic != self.retry_topic);
        wanted.all(|(topic, narrow)| match wide.get(topic) {
            Some(wide) => covers(wide, narrow),
            None => self.is_pop_retry(topic, narrow),
        })
    }

    /// Whether this is the subscription to the POP retry topic `%RETRY%group_topic`, which a Java
    /// client adds automatically once it is assigned a queue.
    ///
    /// Comparisons of subscriptions ignore this subscription. Otherwise a new member, which does
    /// not have it yet, would look different, get no queue, and so never add it.
    fn is_pop_retry(&self, topic: &str, subscription: &Subscription) -> bool {
        topic.strip_prefix(self.retry_topic.as_str()).is_some_and(|rest| rest.starts_with('_'))
            && subscription.filter.as_deref().is_ok_and(Filter::passes_all)
    }

    /// Returns the alphabetically first topic on which two sets of subscriptions differ.
    pub(super) fn difference<'a>(&self, one: &'a Cohort, other: &'a Cohort) -> Option<&'a String> {
        let differs = |topic: &&String| match (one.subscriptions.get(*topic), other.subscriptions.get(*topic)) {
            (Some(one), Some(other)) => !is_alike(one, other),
            (one, other) => one.or(other).is_some_and(|only| !self.is_pop_retry(topic, only)),
        };
        let topics = one.subscriptions.keys().chain(other.subscriptions.keys());
        topics.filter(|topic| **topic != self.retry_topic).filter(differs).min()
    }

    /// Puts a member into the cohort of members with the same subscriptions, and returns the
    /// cohort's id. `found` is the result of [`Self::find`], and `before` is the member's previous
    /// cohort.
    pub(super) fn enter(&mut self, subscriptions: Subscriptions, found: Option<u64>, before: Option<u64>) -> u64 {
        let index = match found.and_then(|id| self.index(id)) {
            Some(index) => {
                self.all[index].renew(subscriptions);
                index
            }
            None => self.add(subscriptions),
        };
        let cohort = &mut self.all[index];
        let id = cohort.id;
        if before != Some(id) {
            cohort.members += 1;
            cohort.left_at = None;
            match before {
                // The member has changed its subscriptions, so the group's stored offsets need not
                // be held back for a consumer that might return with the old subscriptions.
                Some(before) => self.leave(before, None),
                None => self.drop_unneeded(),
            }
        }
        id
    }

    fn add(&mut self, subscriptions: Subscriptions) -> usize {
        let (id, mut covered_by) = (self.next_id, Vec::new());
        self.next_id += 1;
        for index in 0..self.all.len() {
            if self.covers(&self.all[index].subscriptions, &subscriptions) {
                covered_by.push(self.all[index].id);
            } else if self.covers(&subscriptions, &self.all[index].subscriptions) {
                self.all[index].covered_by.push(id);
            }
        }
        let (text_bytes, subscriptions) = (text_bytes(&subscriptions), Arc::new(subscriptions));
        let offsets = HashMap::new();
        self.all.push(Cohort { id, subscriptions, text_bytes, members: 0, left_at: None, covered_by, offsets });
        self.all.len() - 1
    }

    /// Removes a member from its cohort (members with the same subscriptions). If the cohort
    /// becomes empty and `awaited_from` is set, the group's stored offsets do not pass the cohort's
    /// offsets for a while after that time, so that a member can return.
    pub(super) fn leave(&mut self, id: u64, awaited_from: Option<Instant>) {
        let Some(index) = self.index(id) else { return };
        let cohort = &mut self.all[index];
        cohort.members -= 1;
        if cohort.members == 0 {
            cohort.left_at = awaited_from;
        }
        self.drop_unneeded();
    }

    /// Removes the sets of subscriptions that have had no members for [`ABSENCE_MAX`].
    pub(super) fn expire(&mut self, now: Instant) {
        for cohort in &mut self.all {
            cohort.left_at.take_if(|left_at| now.saturating_duration_since(*left_at) > ABSENCE_MAX);
        }
        self.drop_unneeded();
    }

    /// Removes each set of subscriptions that has no members, if no member is expected to return or
    /// if other members consume all messages that the set matches.
    fn drop_unneeded(&mut self) {
        let is_needless =
            |cohort: &&Cohort| cohort.members == 0 && (cohort.left_at.is_none() || self.stand_in(cohort).is_some());
        let needless: HashSet<u64> = self.all.iter().filter(is_needless).map(|cohort| cohort.id).collect();
        if needless.is_empty() {
            return;
        }
        self.all.retain(|cohort| !needless.contains(&cohort.id));
        for cohort in &mut self.all {
            cohort.covered_by.retain(|id| !needless.contains(id));
        }
        if self.all.len() == 1 {
            self.forget_offsets();
        }
    }

    /// Returns a non-empty cohort (members with the same subscriptions) that subscribes to all
    /// messages of `cohort`.
    pub(super) fn stand_in(&self, cohort: &Cohort) -> Option<&Cohort> {
        cohort.covered_by.iter().filter_map(|id| self.get(*id)).find(|other| other.members > 0)
    }

    /// Records an offset commit and decides what the log stores. `by` is the committing client's
    /// cohort (members with the same subscriptions), if known.
    pub(super) fn commit(&mut self, by: Option<u64>, topic: &TopicKey, queue: u32, offset: u64) -> Commit {
        let (name, is_retry) = (&*topic.name, *topic.name == *self.retry_topic);
        let reads = |cohort: &&Cohort| cohort.subscriptions.contains_key(name);
        let mut readers = self.all.iter().filter(reads);
        let Some(first) = readers.next() else { return Commit::Store(offset) };
        let committer = match by.and_then(|id| self.get(id)).filter(reads) {
            Some(own) => own,
            // The committing client's subscription is unknown. That does not matter if all members
            // have the same subscription to this topic.
            None if readers
                .all(|other| !is_retry && is_alike(&first.subscriptions[name], &other.subscriptions[name])) =>
            {
                first
            }
            None => return Commit::Stranger,
        };
        let (by, wanted) = (committer.id, committer.subscriptions[name].clone());
        let key = (topic.clone(), queue);
        let mut lowest = Some(offset);
        for cohort in &mut self.all {
            let Some(own) = cohort.subscriptions.get(name) else { continue };
            let is_covered = if is_retry { cohort.covered_by.contains(&by) } else { covers(&wanted, own) };
            if cohort.id == by {
                cohort.offsets.insert(key.clone(), offset);
            } else if is_covered {
                // This set of subscriptions matches only messages that the committing client
                // consumes too, so the commit advances its offset as well.
                let known = cohort.offsets.entry(key.clone()).or_insert(offset);
                *known = offset.max(*known);
            }
            // Find the lowest offset over all sets of subscriptions. `None` sorts first, so a set
            // without an offset keeps the commit from being stored.
            lowest = lowest.min(cohort.offsets.get(&key).copied());
        }
        lowest.map_or(Commit::Wait, Commit::Store)
    }

    /// Returns the offset that a cohort (members with the same subscriptions) has in a queue, or
    /// `None` if the group's stored offset applies.
    pub(super) fn offset(&self, id: u64, topic: &TopicKey, queue: u32) -> Option<u64> {
        self.get(id)?.offsets.get(&(topic.clone(), queue)).copied()
    }

    /// Clears each cohort's own offset in one queue, so that all members resume from the stored
    /// offset. A cohort is a set of members with the same subscriptions.
    pub(super) fn forget_offset(&mut self, topic: &TopicKey, queue: u32) {
        let key = (topic.clone(), queue);
        for cohort in &mut self.all {
            cohort.offsets.remove(&key);
        }
    }

    /// Clears the offsets kept per set of subscriptions in all queues, so that all members resume
    /// from the stored offsets.
    pub(super) fn forget_offsets(&mut self) {
        for cohort in &mut self.all {
            cohort.offsets = HashMap::new();
        }
    }

    /// Returns the filter that selects, in the group's retry topic, the messages for one cohort
    /// (members with the same subscriptions). Returns `None` for any other topic.
    pub(super) fn retries(&self, id: u64, topic: &str) -> Option<Retries> {
        let own = self.get(id).filter(|_| topic == self.retry_topic)?;
        let others = self.all.iter().filter(|other| other.id != id && other.subscriptions.contains_key(topic));
        let others = others.map(|other| Arc::clone(&other.subscriptions)).collect();
        Some(Retries { own: Arc::clone(&own.subscriptions), others })
    }
}

impl Cohort {
    /// Updates the subscription versions from a heartbeat, and adds retry topics that this set of
    /// subscriptions does not have yet.
    ///
    /// Retry topics are never removed from a set of subscriptions. So the size limits for one
    /// heartbeat's subscriptions are also applied to the accumulated set.
    fn renew(&mut self, subscriptions: Subscriptions) {
        let known = Arc::make_mut(&mut self.subscriptions);
        for (topic, subscription) in subscriptions {
            let text_bytes = self.text_bytes + topic.len() + subscription.text_bytes();
            if let Some(known) = known.get_mut(&topic) {
                known.version = known.version.max(subscription.version);
            } else if known.len() < SUBSCRIPTIONS_PER_GROUP_MAX && text_bytes <= TEXT_PER_GROUP_BYTES_MAX {
                self.text_bytes = text_bytes;
                known.insert(topic, subscription);
            }
        }
    }
}

/// Returns the size of the subscriptions as text, in bytes, including the topic names.
pub(super) fn text_bytes(subscriptions: &Subscriptions) -> usize {
    subscriptions.iter().map(|(topic, subscription)| topic.len() + subscription.text_bytes()).sum()
}

/// Whether `wide` is certain to match every message that `narrow` matches. Two SQL92 expressions
/// must have the same text.
fn covers(wide: &Subscription, narrow: &Subscription) -> bool {
    #[cfg(test)]
    tests::COMPARISONS.set(tests::COMPARISONS.get() + 1);
    match (wide.filter.as_deref(), narrow.filter.as_deref()) {
        (Ok(Filter::Tags(TagFilter::All)), _) => true,
        // Compare the tags as text, as clients do: two tags may have the same hash.
        (Ok(Filter::Tags(_)), Ok(Filter::Tags(TagFilter::Codes(_)))) => {
            wide.expression == narrow.expression || {
                let wide: HashSet<&str> = tags(&wide.expression).collect();
                tags(&narrow.expression).all(|tag| wide.contains(tag))
            }
        }
        _ => wide.expression == narrow.expression && wide.expression_type == narrow.expression_type,
    }
}

fn is_alike(one: &Subscription, other: &Subscription) -> bool {
    covers(one, other) && covers(other, one)
}

/// Selects the messages of a group's retry topic that belong to one cohort (members with the same
/// subscriptions). Clients do not filter that topic.
#[derive(Debug)]
pub struct Retries {
    own: Arc<Subscriptions>,
    others: Vec<Arc<Subscriptions>>,
}

impl Retries {
    /// Whether the members with this set of subscriptions get the retry message with these
    /// properties. They do if they subscribe to the message, or if no member of the consumer group
    /// does.
    pub fn includes(&self, properties: &str) -> bool {
        let topic = properties::get(properties, name::RETRY_TOPIC).unwrap_or_default();
        let wants = |subscriptions: &Arc<Subscriptions>| {
            let filter = subscriptions.get(topic).and_then(|subscription| subscription.filter.as_deref().ok());
            filter.is_some_and(|filter| filter.matches(properties))
        };
        wants(&self.own) || !self.others.iter().any(wants)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    thread_local! {
        /// How often this thread has compared two subscriptions.
        pub(super) static COMPARISONS: Cell<usize> = const { Cell::new(0) };
    }

    fn subscriptions(topics: &[(&str, &str)]) -> Subscriptions {
        let subscription = |expression: &str| {
            let kind = if expression.contains('>') { "SQL92" } else { "TAG" };
            let filter = Filter::parse(kind, expression).map(Arc::new);
            Subscription { expression: expression.to_owned(), expression_type: kind.to_owned(), filter, version: 1 }
        };
        topics.iter().map(|(topic, expression)| ((*topic).to_owned(), subscription(expression))).collect()
    }

    fn enter(cohorts: &mut Cohorts, topics: &[(&str, &str)]) -> u64 {
        let subscriptions = subscriptions(topics);
        let found = cohorts.find(&subscriptions, None).map(|cohort| cohort.id);
        cohorts.enter(subscriptions, found, None)
    }

    fn topic(name: &str) -> TopicKey {
        TopicKey { name: name.into(), incarnation: 1 }
    }

    /// Members with equivalent subscriptions must share queues, and members with different ones
    /// must not. Otherwise the group gets duplicates or loses messages.
    #[test]
    fn the_meaning_of_subscriptions_makes_a_cohort() {
        let mut cohorts = Cohorts::new("g");
        let first = enter(&mut cohorts, &[("T", "Aa || C")]);
        assert_eq!(enter(&mut cohorts, &[("T", "C||Aa||C"), ("%RETRY%g", "*")]), first);
        assert!(cohorts.get(first).unwrap().subscriptions.contains_key("%RETRY%g"));
        let mut stands_by = |topics| {
            let id = enter(&mut cohorts, topics);
            assert_ne!(id, first);
            cohorts.stand_in(cohorts.get(id).unwrap()).is_some()
        };
        assert!(stands_by(&[("T", "C")]));
        assert!(!stands_by(&[("T", "BB || C")]), "Aa and BB have the same hash");
        assert!(!stands_by(&[("T", "n > 1")]));
        assert!(!stands_by(&[("T", "C"), ("U", "*")]));
        assert!(!stands_by(&[("T", "*")]));
        assert!(stands_by(&[("T", "n > 2")]));
    }

    /// Automatically added POP retry topics must not count as a different subscription, appear in a
    /// warning, or accumulate without limit.
    #[test]
    fn pop_retry_topics_make_no_cohort_and_are_bounded() {
        let mut cohorts = Cohorts::new("g");
        let first = enter(&mut cohorts, &[("T", "A"), ("%RETRY%g_T", "*")]);
        assert_eq!(enter(&mut cohorts, &[("T", "A")]), first);
        let other = enter(&mut cohorts, &[("T", "B")]);
        assert_eq!(cohorts.difference(cohorts.get(first).unwrap(), cohorts.get(other).unwrap()).unwrap(), "T");
        for chosen in [("%RETRY%g2", "*"), ("%RETRY%g_U", "A")] {
            assert_ne!(enter(&mut cohorts, &[("T", "A"), chosen]), first);
        }

        for name_len in [4, 2_000] {
            let mut cohorts = Cohorts::new("g");
            for heartbeat in 0..3 {
                let names: Vec<_> = (0..TEXT_PER_GROUP_BYTES_MAX / (name_len + 500))
                    .map(|n| format!("%RETRY%g_{heartbeat}{n:0name_len$}"))
                    .collect();
                enter(&mut cohorts, &names.iter().map(|name| (name.as_str(), "*")).collect::<Vec<_>>());
            }
            let [cohort] = &cohorts.all[..] else { panic!("expected exactly one cohort") };
            assert!(cohort.subscriptions.len() <= SUBSCRIPTIONS_PER_GROUP_MAX);
            assert!(text_bytes(&cohort.subscriptions) <= TEXT_PER_GROUP_BYTES_MAX);
        }
    }

    /// A heartbeat must compare each subscription only a few times, because all pulls wait for the
    /// lock on the consumer groups meanwhile.
    #[test]
    fn a_heartbeat_compares_each_topic_a_few_times() {
        let names: Vec<_> = (0..SUBSCRIPTIONS_PER_GROUP_MAX).map(|n| format!("T{n}")).collect();
        let topics = |tag| names.iter().map(|name| (name.as_str(), tag)).collect::<Vec<_>>();
        let mut cohorts = Cohorts::new("g");
        for members in 0..4 {
            COMPARISONS.set(0);
            enter(&mut cohorts, &topics("*"));
            assert_eq!(COMPARISONS.get(), if members == 0 { 0 } else { 2 * names.len() });
        }
        let own = enter(&mut cohorts, &topics("A"));
        COMPARISONS.set(0);
        assert_eq!(cohorts.find(&subscriptions(&topics("A")), Some(own)).unwrap().id, own);
        assert_eq!(COMPARISONS.get(), 2 * names.len(), "a known member is compared with its own cohort only");
    }

    /// When the last member with certain subscriptions leaves, the group's stored offsets must not
    /// pass that member's offsets, so that it loses no messages if it restarts. They are held back
    /// only for a limited time.
    #[test]
    fn offsets_wait_for_an_absent_cohort_for_a_while() {
        let (mut cohorts, now) = (Cohorts::new("g"), Instant::now());
        let (a, b) = (enter(&mut cohorts, &[("T", "A")]), enter(&mut cohorts, &[("T", "B")]));
        assert_eq!(cohorts.commit(Some(a), &topic("T"), 0, 9), Commit::Wait);
        assert_eq!(cohorts.commit(Some(b), &topic("T"), 0, 4), Commit::Store(4));
        assert_eq!(cohorts.commit(None, &topic("T"), 0, 20), Commit::Stranger);
        assert_eq!(cohorts.commit(None, &topic("U"), 0, 20), Commit::Store(20));
        cohorts.leave(b, Some(now));
        cohorts.expire(now + ABSENCE_MAX);
        assert_eq!(cohorts.commit(Some(a), &topic("T"), 0, 10), Commit::Store(4));
        cohorts.expire(now + ABSENCE_MAX + Duration::from_millis(1));
        assert_eq!((cohorts.count(), cohorts.offset(a, &topic("T"), 0)), (1, None));

        enter(&mut cohorts, &[("T", "A || B")]);
        cohorts.leave(a, Some(now));
        assert_eq!(cohorts.count(), 1, "an empty cohort is dropped when another cohort consumes its messages");
    }

    /// Consumers join, read, commit and restart in random order, and leaders change. The group's
    /// stored offset must never pass an unread message that a member subscribes to, except for
    /// messages from before that member joined.
    #[test]
    fn the_stored_offset_passes_no_wanted_message() {
        const EXPRESSIONS: [&str; 5] = ["A", "B", "A || B", "B || C", "*"];
        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let queue: Vec<&str> = (0..200).map(|_| ["A", "B", "C", "D"][rng.random_range(0..4)]).collect();
            let wants = |expression: &str, tag: &str| expression == "*" || expression.contains(tag);
            let (mut cohorts, mut stored, mut is_read) = (Cohorts::new("g"), 0, vec![false; queue.len()]);
            // For each member: its expression, the id of its set of subscriptions, the stored
            // offset when it joined, and its read position.
            let mut members: Vec<(&str, u64, usize, usize)> = Vec::new();
            for _ in 0..100 {
                let chosen = rng.random_range(0..EXPRESSIONS.len());
                let expression = EXPRESSIONS[chosen];
                let Some(member) = members.iter_mut().find(|member| member.0 == expression) else {
                    if rng.random_ratio(1, 8) {
                        members.push((expression, enter(&mut cohorts, &[("T", expression)]), stored, stored));
                    }
                    continue;
                };
                let (_, id, _, place) = member;
                match rng.random_range(0..8) {
                    0 => cohorts.forget_offsets(),
                    1 => *place = cohorts.offset(*id, &topic("T"), 0).map_or(stored, |offset| offset as usize),
                    _ => {
                        let end = queue.len().min(*place + rng.random_range(0..12));
                        (*place..end).for_each(|at| is_read[at] |= wants(expression, queue[at]));
                        *place = end;
                        if let Commit::Store(offset) = cohorts.commit(Some(*id), &topic("T"), 0, end as u64) {
                            stored = offset as usize;
                        }
                    }
                }
                // Check for lost messages only from the offset at which the newest member joined: a
                // member need not receive earlier messages.
                let latest_start = members.iter().map(|member| member.2).max().unwrap();
                for (expression, ..) in &members {
                    let lost = (latest_start..stored).find(|at| wants(expression, queue[*at]) && !is_read[*at]);
                    assert_eq!(lost, None, "seed {seed}, {expression}");
                }
            }
        }
    }
}
