//! The progress of consumer groups, as a summary or per queue.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_protocol::json::object_map::QueueMap;
use ledgermq_protocol::names;
use ledgermq_protocol::stats::{ConsumeStatsList, OffsetWrapper};

use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Summary of a consumer group's progress.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sum {
    /// Number of topics in which the group has committed offsets.
    pub topics: usize,
    /// Number of messages not yet consumed.
    pub lag: i64,
    /// Messages consumed per second.
    pub rate: f64,
}

/// The progress of one consumer group.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// The group's offsets in each queue.
    pub queues: QueueMap<OffsetWrapper>,
    /// Messages consumed per second.
    pub rate: f64,
}

impl Progress {
    /// Returns the number of messages not yet consumed.
    pub fn lag(&self) -> i64 {
        self.queues.values().map(of_queue).sum()
    }
}

/// Returns a summary of each consumer group, by name. System groups are omitted.
pub async fn of_all(cluster: &Cluster) -> Result<BTreeMap<String, Sum>> {
    let mut lists = Vec::new();
    for broker_name in cluster.broker_names().await? {
        lists.push(cluster.admin.progress_of_all(&broker_name).await?);
    }
    Ok(sums(&lists))
}

/// Returns a group's progress in `topic`, or in all its topics. Fails if the group has no offset.
pub async fn of_group(cluster: &Cluster, group: &str, topic: Option<&str>) -> Result<Progress> {
    let mut progress = Progress::default();
    for broker_name in cluster.broker_names().await? {
        let stats = cluster.admin.progress(&broker_name, group, topic).await?;
        progress.queues.extend(stats.offset_table);
        progress.rate += stats.consume_tps;
    }
    if progress.queues.is_empty() {
        return Err(Error::NoOffsets { group: group.to_owned(), topic: topic.map(str::to_owned) });
    }
    Ok(progress)
}

/// Sums each group's progress over all broker names. System groups are omitted.
fn sums(lists: &[ConsumeStatsList]) -> BTreeMap<String, Sum> {
    let mut topics: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
    for (group, all) in lists.iter().flat_map(|list| &list.consume_stats_list).flatten() {
        if names::is_system_group(group) {
            continue;
        }
        let sum = sums.entry(group.clone()).or_default();
        for stats in all {
            sum.lag += stats.offset_table.values().map(of_queue).sum::<i64>();
            sum.rate += stats.consume_tps;
            topics
                .entry(group.clone())
                .or_default()
                .extend(stats.offset_table.keys().map(|queue| queue.topic.as_str()));
        }
    }
    for (group, topics) in topics {
        sums.entry(group).or_default().topics = topics.len();
    }
    sums
}

/// Returns the number of messages in a queue that the group has not consumed yet.
pub fn of_queue(place: &OffsetWrapper) -> i64 {
    place.broker_offset - place.consumer_offset
}

#[cfg(test)]
mod tests {
    use super::*;
    use ledgermq_protocol::json::object_map::MessageQueue;
    use ledgermq_protocol::stats::ConsumeStats;

    /// A consumer group's lag and rate must be summed over all broker names. In its number of
    /// topics, a topic on two broker names must count once.
    #[test]
    fn groups_are_summed_over_broker_names() {
        let on = |broker_name: &str, group: &str, behind: i64| {
            let queue = MessageQueue { broker_name: broker_name.into(), queue_id: 0, topic: "T".into() };
            let place = OffsetWrapper { broker_offset: 10 + behind, consumer_offset: 10, ..OffsetWrapper::default() };
            let stats = ConsumeStats { consume_tps: 1.5, offset_table: [(queue, place)].into() };
            let consume_stats_list = vec![[(group.to_owned(), vec![stats])].into()];
            ConsumeStatsList { consume_stats_list, ..ConsumeStatsList::default() }
        };
        let idle = ConsumeStatsList {
            consume_stats_list: vec![[("new".to_owned(), Vec::new())].into()],
            ..ConsumeStatsList::default()
        };
        let lists = [on("a", "g", 3), on("b", "g", 4), on("a", names::TOOLS_CONSUMER_GROUP, 9), idle];
        let expected = [("g", Sum { topics: 1, lag: 7, rate: 3.0 }), ("new", Sum::default())];
        assert_eq!(sums(&lists), expected.map(|(group, sum)| (group.to_owned(), sum)).into());
    }
}
