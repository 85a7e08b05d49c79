//! The metrics of messages: stored and delivered, consumer lag and dead letters.
//!
//! Figures that are equal on all replicas are exported by the leader alone, so that a sum over the
//! nodes is right. Any member serves pulls, so each replica exports its own deliveries.
//!
//! Clients choose the numbers of topics and consumer groups. Each list by topic or consumer group
//! therefore keeps only its `limits.metric_series_max` highest values. The totals cover everything.

use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_net::metrics::Metrics;
use ledgermq_protocol::names;
use ledgermq_state::stats::{Delivered, Stored};
use ledgermq_state::tables::Tables;

use super::accounts::AccountSeries;
use super::highest::keep_highest;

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
    accounts: AccountSeries,
    /// The number of dead letters of each consumer group.
    dead_letters: Vec<(Arc<str>, u64)>,
}

impl<'a> Traffic<'a> {
    fn read(replica: &'a Replica, max: usize) -> Self {
        let mut delivered = replica.stats.delivered(replica.tables());
        let pairs = keep_highest(&mut delivered.pairs, max, |it| (it.messages, it.group.clone(), it.topic.clone()));
        let mut omitted = vec![("deliveries", pairs)];
        let led = replica.serves().then(|| {
            let mut stored = replica.stats.stored_counts(replica.tables(), replica.now());
            let (accounts, mut dead_letters) =
                (AccountSeries::read(replica, max, &mut omitted), dead_letters(replica.tables()));
            omitted.extend([
                ("topics", keep_highest(&mut stored.topics, max, |it| (it.messages, it.topic.clone()))),
                ("dead_letters", keep_highest(&mut dead_letters, max, |(group, count)| (*count, group.clone()))),
            ]);
            Led { stored, accounts, dead_letters }
        });
        Traffic { broker_name: &replica.identity().broker_name, delivered, led, omitted }
    }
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
    AccountSeries::add(&Vec::from_iter(led.iter().map(|(name, led)| (*name, &led.accounts))), metrics);
    add_dead_letters(&led, metrics);
    add_delivered(&all, metrics);

    let help = "Number of entries that limits.metric_series_max has cut off a list: topics, lags, dead_letters, \
        deliveries, or one of the accounts' lists. A list keeps its highest values.";
    let family = metrics.add("ledgermq_omitted_series", help);
    for traffic in &all {
        for (list, omitted) in &traffic.omitted {
            family.put(&[("broker_name", traffic.broker_name), ("list", list)], *omitted);
        }
    }
}

fn add_stored(led: &[(&str, &Led)], metrics: &mut Metrics) {
    let help = "Number of messages that the Raft group has stored in all topics since this node started. Exported by \
        the leader.";
    let family = metrics.add("ledgermq_stored_messages_total", help);
    led.iter().for_each(|(name, led)| family.put(&[("broker_name", name)], led.stored.messages));

    let help = "Bytes of the messages that the Raft group has stored in all topics since this node started. Exported \
        by the leader.";
    let family = metrics.add("ledgermq_stored_bytes_total", help);
    led.iter().for_each(|(name, led)| family.put(&[("broker_name", name)], led.stored.bytes));

    let topics = || led.iter().flat_map(|(name, led)| led.stored.topics.iter().map(move |topic| (*name, topic)));
    let help =
        "Number of messages that the Raft group has stored in the topic since its creation. Exported by the leader.";
    let family = metrics.add("ledgermq_topic_stored_messages_total", help);
    topics().for_each(|(name, it)| family.put(&[("broker_name", name), ("topic", &it.topic)], it.messages));

    let help = "Bytes of the messages that the Raft group has stored in the topic since this node started. Exported by \
        the leader.";
    let family = metrics.add("ledgermq_topic_stored_bytes_total", help);
    topics().for_each(|(name, it)| family.put(&[("broker_name", name), ("topic", &it.topic)], it.bytes));
}

fn add_dead_letters(led: &[(&str, &Led)], metrics: &mut Metrics) {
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
