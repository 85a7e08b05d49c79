//! `ledgermq admin topic`: lists, shows, creates and deletes topics.

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_admin::topics::{self, Change, Deletion, Placement, Saved};
use serde_json::{Value, json};

use super::moment;
use super::session::Session;
use crate::terminal::{confirm, grouped, say, show_table};

/// The values of the topic attribute `message.type`, in lower case.
const MESSAGE_TYPES: [&str; 6] = ["normal", "fifo", "delay", "transaction", "priority", "mixed"];

/// Subcommands of `admin topic`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum TopicCommand {
    /// List the names of all topics
    List,
    /// For each broker name that has a topic, show the topic's number of queues and which broker is
    /// the leader
    Show {
        /// Name of the topic
        name: String,
    },
    /// Show each queue's oldest offset, the offset that its next message will get, and when its
    /// last message was stored
    Status {
        /// Name of the topic
        name: String,
    },
    /// Delete a topic with all its messages, on every broker name
    Delete {
        /// Topics to delete
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Create a topic or change an existing one. Options that you leave out keep their values
    Create(CreateArgs),
}

/// Arguments of `admin topic create`.
#[derive(Debug, Clone, Args)]
pub(super) struct CreateArgs {
    /// Name of the topic
    name: String,
    /// Number of queues per broker name; a new topic gets 8 by default. If you lower the number,
    /// the surplus queues get no new messages but can still be read
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    queues: Option<i32>,
    /// Create or change the topic only on these broker names
    #[arg(long, value_delimiter = ',')]
    broker: Vec<String>,
    /// Type of the topic's messages; a new topic has the type `normal` by default. gRPC producers
    /// can send only messages of the topic's type. The type `mixed` allows all types except
    /// `priority`
    #[arg(long = "type", value_name = "TYPE", ignore_case = true, value_parser = MESSAGE_TYPES)]
    message_type: Option<String>,
    /// The only namespace that may use the topic while the setting one_namespace_per_topic is true
    /// [default: the first namespace that uses the topic]. An existing topic stays on its broker
    /// names
    #[arg(long, value_parser = namespace)]
    namespace: Option<String>,
    /// Store each message only once, even if the producer sends it repeatedly. Such a topic exists
    /// on a single broker name: the one given with --broker, or else the first that the cluster
    /// lists
    #[arg(long)]
    dedup: bool,
    /// With --dedup: how many milliseconds a message is remembered for duplicate detection
    /// [default: 600000]
    #[arg(long, requires = "dedup")]
    dedup_window_ms: Option<u64>,
    /// With --dedup: memory limit for duplicate detection on each replica, in bytes. Each
    /// remembered message takes 128 bytes [default: 67108864]
    #[arg(long, requires = "dedup")]
    dedup_window_bytes: Option<u64>,
}

impl TopicCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::List | Self::Show { .. } | Self::Status { .. })
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: TopicCommand) -> Result<()> {
    match command {
        TopicCommand::Status { name } => status(session, &name).await?,
        TopicCommand::Delete { names } => delete(session, &names).await?,
        TopicCommand::List => {
            let topics = topics::list(&session.cluster).await?;
            if session.json {
                say(json!(topics));
            } else {
                show_table(&["TOPIC"], &topics.into_iter().map(|topic| vec![topic]).collect::<Vec<_>>());
            }
        }
        TopicCommand::Show { name } => show(session, &name).await?,
        TopicCommand::Create(args) => create(session, args).await?,
    }
    Ok(())
}

/// Deletes the named topics that exist, then fails if any did not exist.
async fn delete(session: &Session, names: &[String]) -> Result<()> {
    let deletion = Deletion::plan(&session.cluster, names).await?;
    if !deletion.topics.known.is_empty() {
        confirm(format_args!("delete topic {} and all its messages", deletion.topics.known.join(", ")), session.yes)?;
    }
    let report = |name: &str| {
        if session.json {
            say(json!({"topic": name, "deleted": true}));
        } else {
            say(format_args!("{name} is deleted"));
        }
    };
    Ok(deletion.execute(&session.cluster, report).await?)
}

/// Prints a topic's queue counts and leader on each broker name.
async fn show(session: &Session, name: &str) -> Result<()> {
    let placements = topics::placements(&session.cluster, name).await?;
    if session.json {
        say(json!({"topic": name, "brokers": placements}));
        return Ok(());
    }
    let row = |Placement { broker_name, read_queues, write_queues, perm, leader }| {
        let leader = leader.unwrap_or_else(|| "-".to_owned());
        vec![broker_name, read_queues.to_string(), write_queues.to_string(), perm.to_string(), leader]
    };
    let rows: Vec<_> = placements.into_iter().map(row).collect();
    show_table(&["BROKER", "READ QUEUES", "WRITE QUEUES", "PERM", "LEADER"], &rows);
    Ok(())
}

/// Checks the value of `--namespace`. A request separates its attributes by commas.
fn namespace(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=255).contains(&text.len()) && text.trim() == text && !text.contains(',');
    is_valid.then(|| text.to_owned()).ok_or("expected 1 to 255 bytes without a comma, as the clients spell it")
}

async fn create(session: &Session, args: CreateArgs) -> Result<()> {
    let CreateArgs { name, queues, broker, message_type, namespace, dedup, dedup_window_ms, dedup_window_bytes } = args;
    let change =
        Change { queues, brokers: broker, message_type, namespace, dedup, dedup_window_ms, dedup_window_bytes };
    let Saved { queues, brokers, attributes } = topics::save(&session.cluster, &name, change).await?;
    if session.json {
        say(json!({"topic": name, "queues": queues, "brokers": brokers, "attributes": attributes}));
    } else {
        // Report the broker names that were requested, not those in the topic's route: a name
        // server may not know the new topic yet.
        let on = if brokers.is_empty() { "every broker name".to_owned() } else { brokers.join(", ") };
        say(format_args!("{name} has {queues} queues on {on}"));
    }
    Ok(())
}

async fn status(session: &Session, name: &str) -> Result<()> {
    let status = topics::status(&session.cluster, name).await?;
    let (queues, rate) = (&status.queues, status.rate);
    if session.json {
        let entry = |(queue, ends): (&ledgermq_client::MessageQueue, &ledgermq_protocol::stats::TopicOffset)| {
            json!({
                "broker_name": queue.broker_name,
                "queue": queue.queue_id,
                "min_offset": ends.min_offset,
                "max_offset": ends.max_offset,
                "last_stored_ms": ends.last_update_timestamp,
            })
        };
        let queues: Value = queues.iter().map(entry).collect();
        say(json!({"topic": name, "messages_per_second": rate, "queues": queues}));
        return Ok(());
    }
    let rows = queues.iter().map(|(queue, ends)| {
        vec![
            queue.broker_name.clone(),
            queue.queue_id.to_string(),
            ends.min_offset.to_string(),
            ends.max_offset.to_string(),
            moment::written(ends.last_update_timestamp),
        ]
    });
    show_table(&["BROKER", "QUEUE", "FIRST", "NEXT", "LAST STORED"], &rows.collect::<Vec<_>>());
    say(format_args!("{} messages, {rate:.1} new per second", grouped(status.messages())));
    Ok(())
}
