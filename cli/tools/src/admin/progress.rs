//! `ledgermq admin offset show`: shows the progress of consumer groups, as a summary or per queue.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use clap::Args;
use ledgermq_protocol::json::object_map::QueueMap;
use ledgermq_protocol::names;
use ledgermq_protocol::stats::{ConsumeStatsList, OffsetWrapper};
use serde_json::{Value, json};

use super::moment;
use super::session::Session;
use crate::terminal::{Spare, grouped, say, show_narrow, show_table};

/// Arguments of `admin offset show`.
#[derive(Debug, Clone, Args)]
pub(super) struct ShowArgs {
    /// Show this consumer group's lag in each queue. Without this option, a summary of all groups
    /// is shown
    #[arg(short, long)]
    group: Option<String>,
    /// Show only this topic
    #[arg(short, long, requires = "group")]
    topic: Option<String>,
}

/// Summary of a consumer group's progress.
#[derive(Debug, Clone, Default, PartialEq)]
struct Sum {
    /// Number of topics in which the group has committed offsets.
    topics: usize,
    /// Number of messages not yet consumed.
    lag: i64,
    /// Messages consumed per second.
    rate: f64,
}

/// Runs `admin offset show`.
pub(super) async fn show(session: &Session, args: &ShowArgs) -> Result<()> {
    match &args.group {
        Some(group) => show_one(session, group, args.topic.as_deref()).await,
        None => show_all(session).await,
    }
}

async fn show_all(session: &Session) -> Result<()> {
    let mut lists = Vec::new();
    for broker_name in session.cluster.broker_names().await? {
        lists.push(session.cluster.admin.progress_of_all(&broker_name).await?);
    }
    let sums = sums(&lists);
    if session.json {
        let entry = |(group, sum): (&String, &Sum)| json!({"group": group, "topics": sum.topics, "lag": sum.lag, "messages_per_second": sum.rate});
        say(sums.iter().map(entry).collect::<Value>());
        return Ok(());
    }
    if sums.is_empty() {
        say("there are no consumer groups");
        return Ok(());
    }
    let row = |(group, sum): (&String, &Sum)| {
        vec![group.clone(), sum.topics.to_string(), grouped(sum.lag.max(0) as u64), format!("{:.1}", sum.rate)]
    };
    show_table(&["GROUP", "TOPICS", "LAG", "MESSAGES / S"], &sums.iter().map(row).collect::<Vec<_>>());
    Ok(())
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
            sum.lag += stats.offset_table.values().map(lag).sum::<i64>();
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
fn lag(place: &OffsetWrapper) -> i64 {
    place.broker_offset - place.consumer_offset
}

async fn show_one(session: &Session, group: &str, topic: Option<&str>) -> Result<()> {
    let (mut places, mut rate) = (QueueMap::new(), 0.0);
    for broker_name in session.cluster.broker_names().await? {
        let stats = session.cluster.admin.progress(&broker_name, group, topic).await?;
        places.extend(stats.offset_table);
        rate += stats.consume_tps;
    }
    ensure!(
        !places.is_empty(),
        "group {group} does not exist or has not consumed anything{}",
        topic.map_or(String::new(), |it| format!(" in {it}"))
    );
    let total: i64 = places.values().map(lag).sum();
    if session.json {
        let queues = places.iter().map(|(queue, place)| {
            json!({
                "topic": queue.topic,
                "broker_name": queue.broker_name,
                "queue": queue.queue_id,
                "broker_offset": place.broker_offset,
                "consumer_offset": place.consumer_offset,
                "in_hand": place.pull_offset - place.consumer_offset,
                "lag": lag(place),
                "last_consumed_ms": place.last_timestamp,
            })
        });
        let queues: Value = queues.collect();
        say(json!({"group": group, "lag": total, "messages_per_second": rate, "queues": queues}));
        return Ok(());
    }
    let mut rows: Vec<_> = places.iter().collect();
    // The sort is stable, and the rows are already ordered by broker name and queue.
    rows.sort_by(|(a, _), (b, _)| a.topic.cmp(&b.topic));
    let rows = rows.into_iter().map(|(queue, place)| {
        vec![
            queue.topic.clone(),
            queue.broker_name.clone(),
            queue.queue_id.to_string(),
            place.broker_offset.to_string(),
            place.consumer_offset.to_string(),
            lag(place).to_string(),
            moment::written(place.last_timestamp),
        ]
    });
    let heading = ["TOPIC", "BROKER", "QUEUE", "BROKER OFFSET", "CONSUMER OFFSET", "LAG", "LAST CONSUMED WAS STORED"];
    let spare = Spare { columns: &["LAST CONSUMED WAS STORED", "BROKER OFFSET", "CONSUMER OFFSET"], text: false };
    show_narrow(&heading, &rows.collect::<Vec<_>>(), spare);
    say(format_args!("{} messages behind, {rate:.1} consumed per second", grouped(total.max(0) as u64)));
    Ok(())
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
