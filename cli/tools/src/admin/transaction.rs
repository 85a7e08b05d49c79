//! `ledgermq admin transaction`: lists half messages that await their producer's decision, and lets
//! an operator decide instead.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand};
use ledgermq_client::Admin;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde_json::{Value, json};

use super::Session;
use super::members::{leader, remark_only};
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
    let (admin, as_json) = (&session.admin, session.json);
    let sure = |what: &str, of: &Ids| {
        let count = of.ids.len();
        confirm(format_args!("{what} {count} message{} permanently", if count == 1 { "" } else { "s" }), session.yes)
    };
    match command {
        TransactionCommand::List(args) => list(admin, &args, as_json).await,
        TransactionCommand::Resume(of) => decide(admin, &of.ids, "resume", "to be asked about again", as_json).await,
        TransactionCommand::Commit(of) => {
            sure("commit", &of)?;
            decide(admin, &of.ids, "commit", "committed", as_json).await
        }
        TransactionCommand::Rollback(of) => {
            sure("roll back", &of)?;
            decide(admin, &of.ids, "rollback", "rolled back", as_json).await
        }
    }
}

/// Returns each Raft group's name and leader address.
async fn leaders(admin: &Admin) -> Result<Vec<(String, String)>> {
    let mut leaders = Vec::new();
    for group in admin.cluster().await?.broker_addr_table.into_keys() {
        let (address, _) = leader(admin, &group).await?;
        leaders.push((group, address));
    }
    ensure!(!leaders.is_empty(), "no name server knows a broker");
    Ok(leaders)
}

async fn list(admin: &Admin, args: &ListArgs, as_json: bool) -> Result<()> {
    let mut messages: Vec<Value> = Vec::new();
    // Fetch one extra message to detect whether the list is cut off.
    let fetched_max = args.max.saturating_add(1);
    for (group, address) in leaders(admin).await? {
        let mut from = json!(0);
        while !from.is_null() && messages.len() < fetched_max {
            let max = fetched_max - messages.len();
            let wanted = json!({
                "from": from, "max": max, "producerGroup": args.producer_group, "parked": args.parked,
            });
            let mut page = admin.half_messages(&address, &wanted).await.map_err(remark_only)?;
            for message in page["messages"].as_array_mut().into_iter().flatten() {
                message["brokerName"] = json!(group);
                messages.push(message.take());
            }
            from = page["next"].take();
        }
    }
    if messages.len() > args.max {
        messages.truncate(args.max);
        note(format!("more half messages wait than the {} listed: raise --max to see them", args.max));
    }
    if as_json {
        say(Value::from(messages));
        return Ok(());
    }
    if messages.is_empty() {
        say("no undecided message matches");
        return Ok(());
    }
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64);
    let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let row = |message: &Value| {
        let next = match message["nextCheckMs"].as_i64() {
            None => "parked".to_owned(),
            Some(next_ms) if next_ms <= now_ms => "waits for a producer".to_owned(),
            Some(next_ms) => format!("asked in {} s", (next_ms - now_ms) / 1_000),
        };
        let age_s = (now_ms - message["bornMs"].as_i64().unwrap_or(now_ms)) / 1_000;
        vec![
            text(&message["id"]),
            text(&message["brokerName"]),
            text(&message["producerGroup"]),
            text(&message["topic"]),
            text(&message["uniqueKey"]),
            age_s.to_string(),
            message["checks"].to_string(),
            next,
        ]
    };
    let heading = ["ID", "BROKER", "PRODUCER GROUP", "TOPIC", "TRANSACTION", "AGE S", "CHECKS", "STATE"];
    let spare = Spare { columns: &["BROKER", "TRANSACTION", "CHECKS", "PRODUCER GROUP", "AGE S"], text: false };
    show_narrow(&heading, &messages.iter().map(row).collect::<Vec<_>>(), spare);
    Ok(())
}

async fn decide(admin: &Admin, ids: &[String], decision: &str, done: &str, as_json: bool) -> Result<()> {
    let leaders = leaders(admin).await?;
    for id in ids {
        let order = json!({ "id": id, "decision": decision });
        let mut of = None;
        for (group, address) in &leaders {
            match admin.decide_half_message(address, &order).await {
                Ok(()) => {
                    of = Some(group);
                    break;
                }
                Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => {}
                Err(error) => return Err(remark_only(error)),
            }
        }
        let Some(group) = of else {
            bail!(
                "no half message {id} waits for a decision: it was already committed or rolled back, or never existed"
            );
        };
        if as_json {
            say(json!({ "id": id, "brokerName": group, "decision": decision }));
        } else {
            say(format_args!("{id} of {group} is {done}"));
        }
    }
    Ok(())
}
