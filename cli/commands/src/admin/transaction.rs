//! `ledgermq admin transaction`: lists half messages that await their producer's decision, and lets
//! an operator decide instead.

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use ledgermq_actions::transactions::{Decide, Halves};
use ledgermq_admin::transactions::{self, KeyedHalf, Undecided, Wanted};
use ledgermq_admin::{Verbatim, moment};
use ledgermq_client::Admin;
use ledgermq_protocol::half_messages::OperatorDecision;
use serde_json::{Value, json};

use super::session::Session;
use crate::terminal::{Spare, note, say, show_narrow};

/// Subcommands of `admin transaction`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum TransactionCommand {
    /// List transactional messages that are neither committed nor rolled back. A message is shown
    /// as "parked" if the node has reached its limit of transaction checks for it and no longer
    /// asks the producer
    List(ListArgs),
    /// Reset the check count of these transactional messages, so that the node asks their producers
    /// again whether to commit or roll back
    Resume(Ids),
    /// Commit undecided transactional messages, so that consumers receive them
    Commit(Ids),
    /// Roll back undecided transactional messages, so that no consumer receives them
    Rollback(Ids),
}

/// Options that narrow the half messages.
#[derive(Debug, Clone, Args)]
#[group(id = "filters")]
struct Filters {
    /// Only parked messages: undecided messages for which the node has stopped asking the producer
    /// for a decision
    #[arg(long)]
    parked: bool,
    /// Only the messages of this producer group
    #[arg(long)]
    producer_group: Option<String>,
    /// Only the messages for this topic
    #[arg(short, long)]
    topic: Option<String>,
    /// Only the messages with this id or key
    #[arg(long)]
    key: Option<String>,
}

impl From<Filters> for Wanted {
    fn from(Filters { parked, producer_group, topic, key }: Filters) -> Wanted {
        Wanted { producer_group, topic, key, parked, max: 0 }
    }
}

/// Arguments of `admin transaction list`.
#[derive(Debug, Clone, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    filters: Filters,
    /// Maximum number of messages to list, oldest first
    #[arg(long, default_value_t = 1_000)]
    max: usize,
}

/// The half messages that a command applies to.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["ids", "all"])))]
pub(super) struct Ids {
    /// Message ids as shown by `transaction list`
    #[arg(conflicts_with = "filters")]
    ids: Vec<String>,
    /// All undecided messages that match the other options
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    filters: Filters,
}

impl TransactionCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::List(_))
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: TransactionCommand) -> Result<()> {
    let (of, decision) = match command {
        TransactionCommand::List(args) => return list(&session.cluster.admin, &args, session.json).await,
        TransactionCommand::Resume(of) => (of, OperatorDecision::Resume),
        TransactionCommand::Commit(of) => (of, OperatorDecision::Commit),
        TransactionCommand::Rollback(of) => (of, OperatorDecision::Rollback),
    };
    let halves = if of.all { Halves::Matching(of.filters.into()) } else { Halves::Named(of.ids) };
    session.perform(&Decide { halves, decision }).await
}

async fn list(admin: &Admin, args: &ListArgs, as_json: bool) -> Result<()> {
    let wanted = Wanted { max: args.max, ..args.filters.clone().into() };
    let Undecided { messages, has_more } = transactions::list(admin, &wanted).await?;
    if has_more {
        note(format!("more half messages wait than the {} listed: raise --max to see them", args.max));
    }
    if as_json {
        let entry = |(group, message): &(String, Verbatim<KeyedHalf>)| {
            let mut entry = message.json().clone();
            entry.insert("brokerName".to_owned(), json!(group));
            entry
        };
        say(messages.iter().map(entry).collect::<Value>());
        return Ok(());
    }
    if messages.is_empty() {
        say("no undecided message matches");
        return Ok(());
    }
    let now_ms = moment::now_ms();
    let text = |text: &Option<String>| text.as_deref().unwrap_or("-").to_owned();
    let row = |(group, keyed): &(String, Verbatim<KeyedHalf>)| {
        let message = &keyed.half;
        let next = match message.next_check_ms.and_then(|ms| i64::try_from(ms).ok()) {
            None => "parked".to_owned(),
            Some(next_ms) if next_ms <= now_ms => "waits for a producer".to_owned(),
            Some(next_ms) => format!("asked in {} s", (next_ms - now_ms) / 1_000),
        };
        vec![
            message.id.clone(),
            group.clone(),
            message.producer_group.clone(),
            text(&message.topic),
            text(&keyed.keys),
            text(&message.unique_key),
            (now_ms.saturating_sub(message.born_ms) / 1_000).to_string(),
            message.checks.to_string(),
            next,
        ]
    };
    let heading = ["ID", "BROKER", "PRODUCER GROUP", "TOPIC", "KEYS", "TRANSACTION", "AGE S", "CHECKS", "STATE"];
    let spare = Spare { columns: &["BROKER", "TRANSACTION", "CHECKS", "PRODUCER GROUP", "AGE S", "KEYS"], text: false };
    show_narrow(&heading, &messages.iter().map(row).collect::<Vec<_>>(), spare);
    Ok(())
}
