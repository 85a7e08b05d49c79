//! Message statistics for each pair of consumer group and topic.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ledgermq_protocol::stats::BrokerStatsData;
use parking_lot::{Mutex, RwLock};

use super::Series;
use crate::tables::TopicKey;

/// Maximum number of group-topic pairs with their own counters. Further pairs count only in the
/// totals.
const PAIRS_MAX: usize = 65_536;

/// Maximum number of pull offsets that the statistics keep for all consumer groups and queues
/// together. That many take 8 MiB. Further queues report no messages in flight.
const PULL_OFFSETS_MAX: usize = 1 << 20;

/// The kinds of counters that are kept for each consumer group and topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupCount {
    /// Counts the messages that a consumer group has pulled or popped from a topic.
    Messages,
    /// Counts the stored bytes of the messages that a consumer group has pulled or popped from a
    /// topic.
    Bytes,
    /// Counts the messages of a topic that a consumer group has sent back for retry.
    SentBack,
}

/// The counters of one consumer group in one topic, since the process started.
#[derive(Debug)]
pub struct DeliveredToGroup {
    /// Name of the consumer group.
    pub group: Arc<str>,
    /// Name of the topic.
    pub topic: Arc<str>,
    /// See [`GroupCount::Messages`].
    pub messages: u64,
    /// See [`GroupCount::Bytes`].
    pub bytes: u64,
    /// See [`GroupCount::SentBack`].
    pub sent_back: u64,
}

/// The counters of all group-topic pairs. A pull takes the read lock; only adding a pair and
/// sampling take the write lock.
#[derive(Debug, Default)]
pub(super) struct Pairs(RwLock<Table>);

#[derive(Debug, Default)]
struct Table {
    /// The consumption counters, by consumer group and then by topic.
    groups: HashMap<Arc<str>, HashMap<TopicKey, Pair>>,
    pairs: usize,
    pull_offsets: usize,
    /// Bytes that were delivered from topics that are deleted by now.
    dropped_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Pair {
    /// The counters, indexed by [`GroupCount`].
    counts: [AtomicU64; 3],
    series: Mutex<[Series; 3]>,
    /// For each queue, the offset after the last pulled message.
    pull_offsets: Box<[AtomicU64]>,
}

impl Pair {
    fn new(now_ms: u64) -> Self {
        let series = std::array::from_fn(|_| Series::new(now_ms, 0));
        Self { counts: Default::default(), series: Mutex::new(series), pull_offsets: Box::default() }
    }

    pub(super) fn add(&self, count: GroupCount, amount: u64) {
        self.counts[count as usize].fetch_add(amount, Ordering::Relaxed);
    }

    fn count(&self, count: GroupCount) -> u64 {
        self.counts[count as usize].load(Ordering::Relaxed)
    }

    pub(super) fn set_pull_offset(&self, queue: u32, offset: u64) {
        if let Some(kept) = self.pull_offsets.get(queue as usize) {
            kept.store(offset, Ordering::Relaxed);
        }
    }
}

impl Pairs {
    /// Calls `update` with the counters of a consumer group and topic, unless they are new and the
    /// table is full. First allocates pull offsets for `queues` queues, if the memory limit allows.
    pub(super) fn update(&self, group: &str, topic: &TopicKey, queues: usize, now_ms: u64, update: impl FnOnce(&Pair)) {
        let lacks_offsets =
            |pair: &Pair, kept: usize| pair.pull_offsets.len() < queues && kept + queues <= PULL_OFFSETS_MAX;
        let table = self.0.read();
        if let Some(pair) = table.get(group, topic).filter(|pair| !lacks_offsets(pair, table.pull_offsets)) {
            return update(pair);
        }
        drop(table);
        let mut table = self.0.write();
        if table.pairs >= PAIRS_MAX && table.get(group, topic).is_none() {
            return;
        }
        let Table { groups, pairs, pull_offsets, .. } = &mut *table;
        let pair = groups.entry(group.into()).or_default().entry(topic.clone()).or_insert_with(|| {
            *pairs += 1;
            Pair::new(now_ms)
        });
        if lacks_offsets(pair, *pull_offsets) {
            let mut offsets = std::mem::take(&mut pair.pull_offsets).into_vec();
            *pull_offsets += queues - offsets.len();
            offsets.resize_with(queues, AtomicU64::default);
            pair.pull_offsets = offsets.into();
        }
        update(pair);
    }

    pub(super) fn pull_offset(&self, group: &str, topic: &TopicKey, queue: u32) -> Option<u64> {
        Some(self.0.read().get(group, topic)?.pull_offsets.get(queue as usize)?.load(Ordering::Relaxed))
    }

    pub(super) fn figures(
        &self,
        count: GroupCount,
        group: &str,
        topic: &TopicKey,
        now_ms: u64,
    ) -> Option<BrokerStatsData> {
        let table = self.0.read();
        let pair = table.get(group, topic)?;
        let series = pair.series.lock();
        Some(series[count as usize].figures(now_ms, pair.count(count)))
    }

    /// Returns the bytes delivered to all pairs, and the counters of the pairs whose topic exists.
    pub(super) fn counts(&self, exists: impl Fn(&TopicKey) -> bool) -> (u64, Vec<DeliveredToGroup>) {
        let table = self.0.read();
        let (mut all_bytes, mut counts) = (table.dropped_bytes, Vec::with_capacity(table.pairs));
        for (group, topics) in &table.groups {
            for (topic, pair) in topics {
                let [messages, bytes, sent_back] =
                    [GroupCount::Messages, GroupCount::Bytes, GroupCount::SentBack].map(|count| pair.count(count));
                all_bytes += bytes;
                if exists(topic) {
                    let (group, topic) = (group.clone(), topic.name.clone());
                    counts.push(DeliveredToGroup { group, topic, messages, bytes, sent_back });
                }
            }
        }
        (all_bytes, counts)
    }

    /// Samples the counters of each consumer group and topic, and drops those of deleted topics.
    pub(super) fn sample(&self, now_ms: u64, exists: impl Fn(&TopicKey) -> bool) {
        let Table { groups, pairs, pull_offsets, dropped_bytes } = &mut *self.0.write();
        groups.retain(|_, topics| {
            for (_, pair) in topics.extract_if(|topic, _| !exists(topic)) {
                *dropped_bytes += pair.count(GroupCount::Bytes);
            }
            !topics.is_empty()
        });
        (*pairs, *pull_offsets) = (0, 0);
        for pair in groups.values_mut().flat_map(HashMap::values_mut) {
            *pairs += 1;
            *pull_offsets += pair.pull_offsets.len();
            for (series, count) in pair.series.get_mut().iter_mut().zip(&pair.counts) {
                series.sample(now_ms, count.load(Ordering::Relaxed));
            }
        }
    }
}

impl Table {
    fn get(&self, group: &str, topic: &TopicKey) -> Option<&Pair> {
        self.groups.get(group)?.get(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_offsets_grow_with_the_topic_and_are_bounded() {
        let (pairs, topic) = (Pairs::default(), TopicKey { name: "T".into(), incarnation: 1 });
        let pull = |group: &str, queues: usize, queue: u32| {
            pairs.update(group, &topic, queues, 0, |pair| pair.set_pull_offset(queue, 7));
            pairs.pull_offset(group, &topic, queue)
        };
        assert_eq!((pull("g", 1, 0), pull("g", 4, 3), pairs.pull_offset("g", &topic, 0)), (Some(7), Some(7), Some(7)));
        assert_eq!(pull("h", PULL_OFFSETS_MAX, 0), None);
        pairs.sample(0, |_| false);
        assert_eq!((pull("h", PULL_OFFSETS_MAX, 0), pairs.0.read().pairs), (Some(7), 1));
    }
}
