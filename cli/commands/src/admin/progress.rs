//! `ledgermq admin offset show`: shows the progress of consumer groups, as a summary or per queue.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use ledgermq_admin::account::Books;
use ledgermq_admin::lag::{self, Progress, Sum};
use ledgermq_admin::{Error, census, moment};
use serde_json::{Value, json};

use super::account;
use super::session::Session;
use crate::terminal::{Spare, grouped, say, show_narrow, show_table};

/// Arguments of `admin offset show`.
#[derive(Debug, Clone, Args)]
pub(super) struct ShowArgs {
    /// Show this consumer group's lag in each queue, and its accounts. Without this option, a
    /// summary of all groups is shown
    #[arg(short, long, visible_alias = "consumer-group")]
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
    let mut sums = lag::of_all(&session.cluster).await?;
    let mut deleted = BTreeMap::new();
    for row in census::groups(&session.cluster, &session.cluster.broker_names().await?).await?.known {
        // A deleted group is owed its messages for as long as it has offsets.
        sums.entry(row.name.clone()).or_insert(Sum { lag: row.lag.messages.cast_signed(), ..Sum::default() });
        deleted.insert(row.name, row.deleted);
    }
    let deleted = |group: &String| deleted.get(group).copied().unwrap_or(0);
    if session.json {
        let entry = |(group, sum): (&String, &Sum)| {
            json!({
                "group": group,
                "topics": sum.topics,
                "lag": sum.lag,
                "messages_per_second": sum.rate,
                "deleted_unread": deleted(group),
            })
        };
        say(sums.iter().map(entry).collect::<Value>());
        return Ok(());
    }
    if sums.is_empty() {
        say("there are no consumer groups");
        return Ok(());
    }
    let row = |(group, sum): (&String, &Sum)| {
        vec![
            group.clone(),
            sum.topics.to_string(),
            grouped(sum.lag.max(0) as u64),
            format!("{:.1}", sum.rate),
            grouped(deleted(group)),
        ]
    };
    show_table(
        &["GROUP", "TOPICS", "LAG", "MESSAGES / S", "DELETED UNREAD"],
        &sums.iter().map(row).collect::<Vec<_>>(),
    );
    Ok(())
}

async fn show_one(session: &Session, group: &str, topic: Option<&str>) -> Result<()> {
    // Without the accounts, which an older release lacks, the lag is still worth showing.
    let books = Books::read(&session.cluster, group, topic).await.unwrap_or_default();
    let progress = match lag::of_group(&session.cluster, group, topic).await {
        Err(Error::NoOffsets { .. }) if !books.accounts.is_empty() => Progress::default(),
        progress => progress?,
    };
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
        say(json!({
            "group": group,
            "lag": total,
            "messages_per_second": rate,
            "queues": queues,
            "accounts": Value::from_iter(books.accounts.iter().map(account::to_json)),
            "counts_since_ms": books.since_ms,
            "interruptions": Value::from_iter(books.interruptions.iter().map(|it| {
                json!({
                    "broker": it.broker_name,
                    "complete_until_ms": it.complete_until_ms,
                    "at_ms": it.at_ms,
                    "gaps_from_ms": it.gaps_from_ms,
                    "gaps_to_ms": it.gaps_to_ms,
                    "lost": it.lost.as_ref().map(|lost| json!({
                        "messages": lost.messages,
                        "undecided": lost.undecided,
                        "node": lost.node,
                        "file": lost.file,
                        "is_exact": lost.is_exact,
                    })),
                })
            })),
            "not_counting": books.uncounting,
            "silent": books.silent,
        }));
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
    let noun = if total == 1 { "message" } else { "messages" };
    say(format_args!("{} {noun} behind, {rate:.1} consumed per second", grouped(total.max(0) as u64)));
    if !books.accounts.is_empty() {
        say("");
        account::show(group, &books);
    }
    Ok(())
}
