//! The metrics of messages: stored and delivered, consumer lag and dead letters.
//!
//! Figures that are equal on all replicas are exported by the leader alone, so that a sum over the
//! nodes is right. Any member serves pulls, so each replica exports its own deliveries.
//!
//! Clients choose the numbers of topics and consumer groups. Each list by topic or consumer group
//! therefore keeps only its `limits.metric_series_max` highest values. The totals cover everything.

use std::collections::HashMap;
use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_net::metrics::Metrics;
use ledgermq_protocol::names;
use ledgermq_state::stats::{Delivered, Stored};
use ledgermq_state::tables::{Tables, TopicKey};

/// The number of messages that a consumer group has not consumed in a topic.
struct Lag {
    group: Arc<str>,
    topic: Arc<str>,
    messages: u64,
}

/// The figures of one replica.
struct Traffic<'a> {
    broker_name: &'a str,
    delivered: Delivered,
    /// Absent unless the replica leads.
    led: Option<Led>,
    /// For each list, its name and the number of its entries that were cut off.
    omitted: Vec<(&'static str, usize)>,
}

/// The figures that only a leader exports.
struct Led {
    stored: Stored,
    lags: Vec<Lag>,
    /// The number of dead letters of each consumer group.
    dead_letters: Vec<(Arc<str>, u64)>,
}

/// Keeps the `max` entries with the highest rank, and returns the number of the others. A rank
/// includes the entry's names, so that equal values give the same choice at every scrape.
fn keep_highest<T, R: Ord>(list: &mut Vec<T>, max: usize, rank: impl Fn(&T) -> R) -> usize {
    let omitted = list.len().saturating_sub(max);
    if omitted > 0 {
        list.select_nth_unstable_by(max, |a, b| rank(b).cmp(&rank(a)));
        list.truncate(max);
    }
    omitted
}

impl<'a> Traffic<'a> {
    fn read(replica: &'a Replica, max: usize) -> Self {
        let mut delivered = replica.stats.delivered(replica.tables());
        let pairs = keep_highest(&mut delivered.pairs, max, |it| (it.messages, it.group.clone(), it.topic.clone()));
        let mut omitted = vec![("deliveries", pairs)];
        let led = replica.serves().then(|| {
            let mut stored = replica.stats.stored_counts(replica.tables(), replica.now());
            let (mut lags, mut dead_letters) = (lags(replica), dead_letters(replica.tables()));
            omitted.extend([
                ("topics", keep_highest(&mut stored.topics, max, |it| (it.messages, it.topic.clone()))),
                ("lags", keep_highest(&mut lags, max, |it| (it.messages, it.group.clone(), it.topic.clone()))),
                ("dead_letters", keep_highest(&mut dead_letters, max, |(group, count)| (*count, group.clone()))),
            ]);
            Led { stored, lags, dead_letters }
        });
        Traffic { broker_name: &replica.identity().broker_name, delivered, led, omitted }
    }
}

/// Returns the lag of each consumer group in each topic in which it has committed an offset. Like
/// GET_CONSUME_STATS, it skips a topic to which the group's members no longer subscribe.
fn lags(replica: &Replica) -> Vec<Lag> {
    let tables = replica.tables();
    let mut popped = HashMap::<(Arc<str>, TopicKey), u64>::new();
    tables.with_pops(|pops| {
        for (key, held) in pops.iter() {
            *popped.entry((key.group.clone(), key.topic.clone())).or_default() += held.len() as u64;
        }
    });
    let mut lags = Vec::new();
    for (group, _) in tables.groups() {
        for offsets in tables.group_offsets(&group).chunk_by(|a, b| a.topic == b.topic) {
            let key = &offsets[0].topic;
            let Some(topic) = tables.topic(&key.name).filter(|topic| topic.key() == key) else { continue };
            if replica.clients.consumers.has_unsubscribed(&group, &key.name) {
                continue;
            }
            let unread = (0..topic.settings().read_queues).map(|queue| {
                let committed = offsets.binary_search_by_key(&queue, |it| it.queue).map_or(0, |at| offsets[at].offset);
                // Messages that retention has deleted can never be consumed, so they are no lag.
                topic.next_offset(queue).saturating_sub(committed.max(topic.min_offset(queue)))
            });
            let messages = unread.sum::<u64>() + popped.get(&(group.clone(), key.clone())).unwrap_or(&0);
            lags.push(Lag { group: group.clone(), topic: key.name.clone(), messages });
        }
    }
    lags
}

/// Returns the dead letters of each consumer group. A group without any is listed too, because
/// Prometheus sees no increase in the first value of a series.
fn dead_letters(tables: &Tables) -> Vec<(Arc<str>, u64)> {
    let count = |group: &str| tables.topic(&names::dlq_topic(group)).map_or(0, |topic| topic.messages());
    tables.groups().into_iter().map(|(group, _)| (group.clone(), count(&group))).collect()
}

/// Adds the metrics of messages. `max` is `limits.metric_series_max`.
pub(super) fn add(replicas: &[Arc<Replica>], max: usize, metrics: &mut Metrics) {
    let all: Vec<Traffic<'_>> = replicas.iter().map(|replica| Traffic::read(replica, max)).collect();
    let led: Vec<(&str, &Led)> = all.iter().filter_map(|it| Some((it.broker_name, it.led.as_ref()?))).collect();
    add_stored(&led, metrics);
    add_consumers(&led, metrics);
    add_delivered(&all, metrics);

    let help = "Number of entries that limits.metric_series_max has cut off a list: topics, lags, dead_letters or \
        deliveries. A list keeps its highest values.";
    let family = metrics.add("ledgermq_omitted_series", help);
    for traffic in &all {
        for (list, omitted) in &traffic.omitted {
            family.put(&[("broker_name", traffic.broker_name), ("list", list)], *omitted);
        }
    }
}

fn add_stored(led: &[(&str, &Led)], metrics: &mut Metrics) {
    let help = "Number of messages that the group has stored in all topics since this node started. Exported by the \
        leader.";
    let family = metrics.add("ledgermq_stored_messages_total", help);
    led.iter().for_each(|(name, led)| family.put(&[("broker_name", name)], led.stored.messages));

    let help = "Bytes of the messages that the group has stored in all topics since this node started. Exported by \
        the leader.";
    let family = metrics.add("ledgermq_stored_bytes_total", help);
    led.iter().for_each(|(name, led)| family.put(&[("broker_name", name)], led.stored.bytes));

    let topics = || led.iter().flat_map(|(name, led)| led.stored.topics.iter().map(move |topic| (*name, topic)));
    let help = "Number of messages that the group has stored in the topic since its creation. Exported by the leader.";
    let family = metrics.add("ledgermq_topic_stored_messages_total", help);
    topics().for_each(|(name, it)| family.put(&[("broker_name", name), ("topic", &it.topic)], it.messages));

    let help = "Bytes of the messages that the group has stored in the topic since this node started. Exported by the \
        leader.";
    let family = metrics.add("ledgermq_topic_stored_bytes_total", help);
    topics().for_each(|(name, it)| family.put(&[("broker_name", name), ("topic", &it.topic)], it.bytes));
}

fn add_consumers(led: &[(&str, &Led)], metrics: &mut Metrics) {
    let help = "Number of messages in the topic that the consumer group has not committed or acknowledged yet. A \
        group appears with its first committed offset. Exported by the leader.";
    let family = metrics.add("ledgermq_consumer_lag_messages", help);
    for (name, led) in led {
        for lag in &led.lags {
            family.put(&[("broker_name", name), ("consumer_group", &lag.group), ("topic", &lag.topic)], lag.messages);
        }
    }

    let help = "Number of messages that the consumer group's dead-letter topic has stored since its creation. \
        Exported by the leader.";
    let family = metrics.add("ledgermq_consumer_dead_letters_total", help);
    for (name, led) in led {
        for (group, count) in &led.dead_letters {
            family.put(&[("broker_name", name), ("consumer_group", group)], *count);
        }
    }
}

fn add_delivered(all: &[Traffic<'_>], metrics: &mut Metrics) {
    let help = "Number of messages that this replica has delivered to all consumers since startup.";
    let family = metrics.add("ledgermq_delivered_messages_total", help);
    all.iter().for_each(|it| family.put(&[("broker_name", it.broker_name)], it.delivered.messages));

    let help = "Bytes of the messages that this replica has delivered to all consumers since startup.";
    let family = metrics.add("ledgermq_delivered_bytes_total", help);
    all.iter().for_each(|it| family.put(&[("broker_name", it.broker_name)], it.delivered.bytes));

    let of_pairs = [
        (
            "ledgermq_consumer_delivered_messages_total",
            "Number of the topic's messages that this replica has delivered to the consumer group since startup.",
        ),
        (
            "ledgermq_consumer_delivered_bytes_total",
            "Bytes of the topic's messages that this replica has delivered to the consumer group since startup.",
        ),
        (
            "ledgermq_consumer_sent_back_messages_total",
            "Number of the topic's messages that the consumer group has sent back to this replica for a retry since \
             startup.",
        ),
    ];
    for (at, (metric, help)) in of_pairs.into_iter().enumerate() {
        let family = metrics.add(metric, help);
        for traffic in all {
            for pair in &traffic.delivered.pairs {
                let labels =
                    [("broker_name", traffic.broker_name), ("consumer_group", &pair.group), ("topic", &pair.topic)];
                family.put(&labels, [pair.messages, pair.bytes, pair.sent_back][at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full list must keep its highest values, so that an alert on the worst lag never misses it.
    #[test]
    fn a_list_keeps_its_highest_values() {
        for (max, kept, omitted) in [(0, vec![], 4), (2, vec![7, 9], 2), (4, vec![1, 3, 7, 9], 0)] {
            let mut list = vec![3, 9, 1, 7];
            assert_eq!(keep_highest(&mut list, max, |it| *it), omitted);
            list.sort_unstable();
            assert_eq!(list, kept);
        }
    }
}
