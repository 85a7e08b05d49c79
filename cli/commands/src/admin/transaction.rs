//! `ledgermq admin transaction`: lists half messages that await their producer's decision, and lets
//! an operator decide instead.

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_admin::Verbatim;
use ledgermq_admin::moment;
use ledgermq_admin::transactions::{self, Undecided, Wanted};
use ledgermq_client::Admin;
use ledgermq_protocol::half_messages::{ListedHalf, OperatorDecision};
use serde_json::{Value, json};

use super::session::Session;
use crate::terminal::{Spare, confirm, note, say, show_narrow};

/// Subcommands of `admin transaction`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum TransactionCommand {
    /// List transactional messages that are neither committed nor rolled back. A message is shown
    /// as "parked" if the broker has reached its limit of transaction checks for it and no longer
    /// asks the producer
    List(ListArgs),
    /// Reset the check count of these transactional messages, so that the broker asks their
    /// producers again whether to commit or roll back
    Resume(Ids),
    /// Commit undecided transactional messages, so that consumers receive them
    Commit(Ids),
    /// Roll back undecided transactional messages, so that no consumer receives them
    Rollback(Ids),
}

/// Arguments of `admin transaction list`.
#[derive(Debug, Clone, Args)]
pub(super) struct ListArgs {
    /// List only parked messages: undecided messages for which the broker has stopped asking the
    /// producer for a decision
    #[arg(long)]
    parked: bool,
    /// List only the messages of this producer group
    #[arg(long)]
    producer_group: Option<String>,
    /// Maximum number of messages to list, oldest first
    #[arg(long, default_value_t = 1_000)]
    max: usize,
}

/// The half messages that a command applies to.
#[derive(Debug, Clone, Args)]
pub(super) struct Ids {
    /// Message ids as shown by `transaction list`
    #[arg(required = true)]
    ids: Vec<String>,
}

impl TransactionCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::List(_))
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: TransactionCommand) -> Result<()> {
    let (admin, as_json) = (&session.cluster.admin, session.json);
    let sure = |what: &str, of: &Ids| {
        let count = of.ids.len();
        confirm(format_args!("{what} {count} message{} permanently", if count == 1 { "" } else { "s" }), session.yes)
    };
    match command {
        TransactionCommand::List(args) => list(admin, &args, as_json).await,
        TransactionCommand::Resume(of) => decide(admin, &of.ids, OperatorDecision::Resume, as_json).await,
        TransactionCommand::Commit(of) => {
            sure("commit", &of)?;
            decide(admin, &of.ids, OperatorDecision::Commit, as_json).await
        }
        TransactionCommand::Rollback(of) => {
            sure("roll back", &of)?;
            decide(admin, &of.ids, OperatorDecision::Rollback, as_json).await
        }
    }
}

async fn list(admin: &Admin, args: &ListArgs, as_json: bool) -> Result<()> {
    let wanted = Wanted { producer_group: args.producer_group.clone(), parked: args.parked, max: args.max };
    let Undecided { messages, has_more } = transactions::list(admin, &wanted).await?;
    if has_more {
        note(format!("more half messages wait than the {} listed: raise --max to see them", args.max));
    }
    if as_json {
        let entry = |(group, message): &(String, Verbatim<ListedHalf>)| {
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
    let row = |(group, message): &(String, Verbatim<ListedHalf>)| {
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
            text(&message.unique_key),
            (now_ms.saturating_sub(message.born_ms) / 1_000).to_string(),
            message.checks.to_string(),
            next,
        ]
    };
    let heading = ["ID", "BROKER", "PRODUCER GROUP", "TOPIC", "TRANSACTION", "AGE S", "CHECKS", "STATE"];
    let spare = Spare { columns: &["BROKER", "TRANSACTION", "CHECKS", "PRODUCER GROUP", "AGE S"], text: false };
    show_narrow(&heading, &messages.iter().map(row).collect::<Vec<_>>(), spare);
    Ok(())
}

async fn decide(admin: &Admin, ids: &[String], decision: OperatorDecision, as_json: bool) -> Result<()> {
    let done = match decision {
        OperatorDecision::Commit => "committed",
        OperatorDecision::Rollback => "rolled back",
        OperatorDecision::Resume => "to be asked about again",
    };
    let report = |id: &str, group: &str| {
        if as_json {
            say(json!({ "id": id, "brokerName": group, "decision": decision }));
        } else {
            say(format_args!("{id} of {group} is {done}"));
        }
    };
    Ok(transactions::decide(admin, ids, decision, report).await?)
}
