//! `ledgermq admin dlq`: lists and replays dead letters, the messages that a consumer group failed
//! to consume too often.
//!
//! Replay progress is stored as an offset in the dead-letter topic, under the consumer group that
//! RocketMQ's tools use. An interrupted replay therefore resumes, and a later replay skips what is
//! already done.

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_client::{CallError, FoundMessage, MessageQueue, PullConsumer};
use ledgermq_protocol::names;
use serde_json::{Value, json};

use super::message::{by_id, read, reader};
use super::resend::{Resender, first_topic};
use super::session::Session;
use super::shown::{self, BodyAs};
use super::{existence, moment};
use crate::terminal::{Spare, grouped, say, show_narrow};

/// Number of messages replayed between two commits of the replay offset.
const BATCH: u32 = 32;

/// Subcommands of `admin dlq`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum DlqCommand {
    /// List the dead letters of a consumer group, oldest first
    List(ListArgs),
    /// Redeliver a consumer group's dead letters to it, with the retry count reset. Skips messages
    /// that were replayed before
    Replay(ReplayArgs),
}

impl DlqCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::List(_))
    }
}

/// Arguments of `admin dlq list`.
#[derive(Debug, Clone, Args)]
pub(super) struct ListArgs {
    /// Consumer group whose dead letters are listed
    #[arg(short, long)]
    group: String,
    /// Include dead letters that have already been replayed
    #[arg(long)]
    all: bool,
    /// Maximum number of messages to list
    #[arg(long, default_value_t = 100)]
    max: u32,
    /// Format of message bodies in --json output
    #[arg(long, value_enum, default_value_t = BodyAs::Text)]
    body: BodyAs,
}

/// Arguments of `admin dlq replay`.
#[derive(Debug, Clone, Args)]
pub(super) struct ReplayArgs {
    /// Consumer group whose dead letters are replayed
    #[arg(short, long)]
    group: String,
    /// Replay only the messages with these ids, even if they were replayed before
    ids: Vec<String>,
    /// Maximum number of messages to replay
    #[arg(long)]
    max: Option<u32>,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: DlqCommand) -> Result<()> {
    let (DlqCommand::List(ListArgs { group, .. }) | DlqCommand::Replay(ReplayArgs { group, .. })) = &command;
    existence::consumer_groups(session, std::slice::from_ref(group), true).await?.check()?;
    match command {
        DlqCommand::List(args) => list(session, &args).await,
        DlqCommand::Replay(args) => replay(session, &args).await,
    }
}

/// A queue of a dead-letter topic, with the progress of its replay.
struct DeadLetterQueue {
    queue: MessageQueue,
    /// Offset of the oldest retained message.
    min: i64,
    /// Offset of the first message that has not been replayed.
    next: i64,
    /// Offset after the last message.
    end: i64,
}

/// Returns a group's dead-letter queues, or an empty list if it never had dead letters.
async fn queues(reader: &PullConsumer, group: &str) -> Result<Vec<DeadLetterQueue>> {
    let queues = match reader.queues(&names::dlq_topic(group)).await {
        Ok(queues) => queues,
        Err(CallError::NoRoute(_)) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let mut letters = Vec::new();
    for queue in queues {
        let (min, end) = (reader.min_offset(&queue).await?, reader.max_offset(&queue).await?);
        let next = reader.committed_offset(&queue).await?.unwrap_or(0).max(min);
        letters.push(DeadLetterQueue { queue, min, next, end });
    }
    Ok(letters)
}

async fn list(session: &Session, args: &ListArgs) -> Result<()> {
    let reader = reader(session)?;
    let mut found: Vec<(FoundMessage, bool)> = Vec::new();
    for DeadLetterQueue { queue, min, next, end } in queues(&reader, &args.group).await? {
        let from = if args.all { min } else { next };
        let letters = read(&reader, &queue, from, end, args.max).await?;
        found.extend(letters.into_iter().map(|letter| {
            let replayed = letter.message.queue_offset() < next;
            (letter, replayed)
        }));
    }
    found.sort_by_key(|(letter, _)| letter.message.store_timestamp_ms());
    found.truncate(args.max as usize);
    if session.json {
        let entry = |(letter, replayed): &(FoundMessage, bool)| {
            let mut entry = shown::entry(letter, args.body);
            entry["first_topic"] = json!(first_topic(&letter.message));
            entry["replayed"] = json!(replayed);
            entry
        };
        say(found.iter().map(entry).collect::<Value>());
        return Ok(());
    }
    if found.is_empty() {
        let rest = if args.all { "" } else { " to replay. --all lists the replayed ones too" };
        say(format_args!("{} has no dead letters{rest}", args.group));
        return Ok(());
    }
    let row = |(letter, replayed): &(FoundMessage, bool)| {
        let message = &letter.message;
        vec![
            message.id().into_owned(),
            first_topic(message).to_owned(),
            message.tag().unwrap_or("-").to_owned(),
            message.keys().collect::<Vec<_>>().join(" "),
            message.reconsume_times().to_string(),
            moment::written(message.store_timestamp_ms()),
            if *replayed { "yes" } else { "not yet" }.to_owned(),
        ]
    };
    let heading = ["ID", "TOPIC", "TAG", "KEYS", "TRIES", "GIVEN UP", "REPLAYED"];
    let spare = Spare { columns: &["TRIES", "TAG", "KEYS", "GIVEN UP", "REPLAYED"], text: false };
    show_narrow(&heading, &found.iter().map(row).collect::<Vec<_>>(), spare);
    Ok(())
}

async fn replay(session: &Session, args: &ReplayArgs) -> Result<()> {
    let again = Resender::new(session, Some(args.group.clone()))?;
    let replayed = if args.ids.is_empty() {
        replay_rest(session, &again, args).await?
    } else {
        for id in &args.ids {
            again.send(&by_id(session, &names::dlq_topic(&args.group), id).await?).await?;
        }
        args.ids.len() as u64
    };
    if session.json {
        say(json!({"group": args.group, "replayed": replayed}));
    } else {
        say(format_args!("{} gets {} dead letters again", args.group, grouped(replayed)));
    }
    Ok(())
}

/// Replays the dead letters that exist now and were not replayed before. Returns their number.
async fn replay_rest(session: &Session, again: &Resender, args: &ReplayArgs) -> Result<u64> {
    let reader = reader(session)?;
    let mut left = args.max.unwrap_or(u32::MAX);
    let mut replayed = 0;
    // Stop at the current end. Otherwise messages that fail again would be replayed endlessly.
    for DeadLetterQueue { queue, mut next, end, .. } in queues(&reader, &args.group).await? {
        while left > 0 && next < end {
            let letters = read(&reader, &queue, next, end, left.min(BATCH)).await?;
            let Some(last) = letters.last().map(|letter| letter.message.queue_offset()) else { break };
            for letter in &letters {
                again.send(letter).await?;
            }
            next = last + 1;
            reader.commit_offset(&queue, next).await?;
            left -= letters.len() as u32;
            replayed += letters.len() as u64;
        }
    }
    Ok(replayed)
}
