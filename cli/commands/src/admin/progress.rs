//! `ledgermq admin offset show`: shows the progress of consumer groups, as a summary or per queue.

use anyhow::Result;
use clap::Args;
use ledgermq_admin::lag::{self, Sum};
use ledgermq_admin::moment;
use serde_json::{Value, json};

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

/// Runs `admin offset show`.
pub(super) async fn show(session: &Session, args: &ShowArgs) -> Result<()> {
    match &args.group {
        Some(group) => show_one(session, group, args.topic.as_deref()).await,
        None => show_all(session).await,
    }
}

async fn show_all(session: &Session) -> Result<()> {
    let sums = lag::of_all(&session.cluster).await?;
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

async fn show_one(session: &Session, group: &str, topic: Option<&str>) -> Result<()> {
    let progress = lag::of_group(&session.cluster, group, topic).await?;
    let (places, rate, total) = (&progress.queues, progress.rate, progress.lag());
    if session.json {
        let queues = places.iter().map(|(queue, place)| {
            json!({
                "topic": queue.topic,
                "broker_name": queue.broker_name,
                "queue": queue.queue_id,
                "broker_offset": place.broker_offset,
                "consumer_offset": place.consumer_offset,
                "in_hand": place.pull_offset - place.consumer_offset,
                "lag": lag::of_queue(place),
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
            lag::of_queue(place).to_string(),
            moment::written(place.last_timestamp),
        ]
    });
    let heading = ["TOPIC", "BROKER", "QUEUE", "BROKER OFFSET", "CONSUMER OFFSET", "LAG", "LAST CONSUMED WAS STORED"];
    let spare = Spare { columns: &["LAST CONSUMED WAS STORED", "BROKER OFFSET", "CONSUMER OFFSET"], text: false };
    show_narrow(&heading, &rows.collect::<Vec<_>>(), spare);
    say(format_args!("{} messages behind, {rate:.1} consumed per second", grouped(total.max(0) as u64)));
    Ok(())
}
