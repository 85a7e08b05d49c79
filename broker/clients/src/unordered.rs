//! Remembers the consumer groups that receive a FIFO topic without being ordered, for the log and
//! `ledgermq admin health`. The order of gRPC consumers needs both settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_state::tables::{Tables, Topic};
use parking_lot::Mutex;

/// Maximum number of remembered subscriptions. Further ones are noted once these are mended.
const SUBSCRIPTIONS_MAX: usize = 16;

/// Time after its last receive at which a subscription is forgotten. It exceeds the longest poll.
const EXPIRY: Duration = Duration::from_secs(120);

/// The names of a consumer group and of a topic.
type Subscription = (Arc<str>, Arc<str>);

/// The time of the last unordered receive of each such subscription.
#[derive(Debug, Default)]
pub struct UnorderedGroups(Mutex<BTreeMap<Subscription, Instant>>);

impl UnorderedGroups {
    /// Records that a consumer group has received a FIFO topic without order. Returns the sentence
    /// for the log, unless the subscription is already known.
    pub fn note(&self, tables: &Tables, group: &Arc<str>, topic: &Topic, now: Instant) -> Option<String> {
        let (mut known, key) = (self.0.lock(), (Arc::clone(group), Arc::clone(topic.name())));
        if let Some(last) = known.get_mut(&key) {
            *last = now;
            return None;
        }
        known.retain(|key, last| is_current(tables, key, *last, now));
        (known.len() < SUBSCRIPTIONS_MAX).then(|| {
            known.insert(key.clone(), now);
            sentence(&key)
        })
    }

    /// Returns one sentence for each subscription that still lacks its order.
    pub fn problems(&self, tables: &Tables, now: Instant) -> Vec<String> {
        let mut known = self.0.lock();
        known.retain(|key, last| is_current(tables, key, *last, now));
        known.keys().map(sentence).collect()
    }
}

fn is_current(tables: &Tables, (group, topic): &Subscription, last: Instant, now: Instant) -> bool {
    now.saturating_duration_since(last) < EXPIRY
        && tables.topic(topic).is_some_and(|topic| topic.settings().is_fifo())
        && tables.group(group).is_none_or(|group| !group.consume_message_orderly)
}

fn sentence((group, topic): &Subscription) -> String {
    format!(
        "consumer group {group} gets the messages of the FIFO topic {topic} in any order: run `ledgermq admin \
         subscription set {group} --ordered true`, and restart the group's push consumers"
    )
}
