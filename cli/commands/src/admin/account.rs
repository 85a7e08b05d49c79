//! A consumer group's accounts on the command line: their tables in `admin offset show`, and the
//! commands `admin offset note` and `admin offset remove`.

use anyhow::Result;
use clap::Args;
use ledgermq_actions::offsets::{NoteLosses, RemoveOffsets};
use ledgermq_admin::account::{Account, Books, Missed};
use ledgermq_admin::{Error, moment};
use ledgermq_protocol::loss::quoted;
use serde_json::{Value, json};

use super::session::Session;
use crate::terminal::{Spare, grouped, note, say, show_narrow};

/// Arguments of `admin offset note`.
#[derive(Debug, Clone, Args)]
pub(super) struct NoteArgs {
    /// Consumer group that has missed messages
    #[arg(short, long, visible_alias = "consumer-group")]
    group: String,
    /// Note only the losses in this topic
    #[arg(short, long)]
    topic: Option<String>,
}

/// Arguments of `admin offset remove`.
#[derive(Debug, Clone, Args)]
pub(super) struct RemoveArgs {
    /// Consumer group whose offsets are removed
    #[arg(short, long, visible_alias = "consumer-group")]
    group: String,
    /// Topic that the consumer group has given up
    #[arg(short, long)]
    topic: String,
    /// Only show what the consumer group has not consumed
    #[arg(long)]
    dry_run: bool,
}

/// Runs `admin offset note`.
pub(super) async fn note_losses(session: &Session, NoteArgs { group, topic }: &NoteArgs) -> Result<()> {
    let action = NoteLosses { group: group.clone(), topic: topic.clone() };
    let books = session.plan(&action).await?;
    if topic.is_some() && books.accounts.is_empty() {
        return Err(Error::NoOffsets { group: group.clone(), topic: topic.clone() }.into());
    }
    session.confirm(&action, &books).await?;
    session.print(session.run(&action, books).await?.1);
    Ok(())
}

/// Runs `admin offset remove`.
pub(super) async fn remove(session: &Session, RemoveArgs { group, topic, dry_run }: &RemoveArgs) -> Result<()> {
    let action = RemoveOffsets { group: group.clone(), topic: topic.clone() };
    let plan = session.plan(&action).await?;
    let account = plan.1.clone();
    if !session.json {
        show(group, &plan.0);
    }
    if !dry_run {
        session.confirm(&action, &plan).await?;
        session.print(session.run(&action, plan).await?.1);
    }
    if session.json {
        say(json!({"group": group, "dry_run": dry_run, "account": to_json(&account)}));
    } else if *dry_run {
        say(format_args!("nothing is changed: {group} would no longer be owed {} messages", grouped(account.lag())));
    }
    Ok(())
}

/// Prints the accounts and their records.
pub(super) fn show(group: &str, books: &Books) {
    let row = |account: &Account| {
        let counts = [
            account.stored,
            account.passed,
            account.waiting,
            account.in_flight,
            account.in_retry + account.delayed_retries,
            account.dead_letters,
            account.skipped,
            account.deleted_total(),
        ];
        [topic_of(account)].into_iter().chain(counts.map(grouped)).collect()
    };
    let heading =
        ["TOPIC", "STORED", "PASSED", "WAITING", "IN FLIGHT", "IN RETRY", "DEAD", "SKIPPED", "DELETED UNREAD"];
    let spare = Spare { columns: &["STORED", "IN FLIGHT"], text: false };
    show_narrow(&heading, &Vec::from_iter(books.accounts.iter().map(row)), spare);
    books.accounts.iter().for_each(|account| show_records(group, account));
    for account in books.accounts.iter().filter(|account| account.uncounted > 0) {
        let (count, topic) = (grouped(account.uncounted), topic_of(account));
        say(format_args!("{count} messages of {topic} were deleted before this account began"));
    }
    for it in &books.interruptions {
        let (name, until, at) = (&it.broker_name, time(it.complete_until_ms), time(it.at_ms));
        say(format_args!("{name} was restored or recovered at {at}: it has lost what it acknowledged after {until}"));
        if let Some(lost) = &it.lost {
            let (least, messages, undecided) =
                (if lost.is_exact { "" } else { "at least " }, lost.messages, lost.undecided);
            let place = if messages > 0 { format!(": see {} on node {}", lost.file, lost.node) } else { String::new() };
            say(format_args!(
                "that is {least}{messages} messages of all topics, and {undecided} undecided transactions{place}"
            ));
        }
        if it.gaps_to_ms > 0 {
            let from = if it.gaps_from_ms > 0 { format!(" from {}", time(it.gaps_from_ms)) } else { String::new() };
            let to = time(it.gaps_to_ms);
            say(format_args!("the backup of {name} had gaps: messages stored{from} until {to} may be lost uncounted"));
        }
    }
    if let Some(since_ms) = books.since_ms {
        say(format_args!("losses are counted since the upgrade at {}", time(since_ms)));
    }
    if !books.uncounting.is_empty() {
        let names = books.uncounting.join(", ");
        note(format_args!("{names} will count losses after `ledgermq admin upgrade finish`"));
    }
    if !books.silent.is_empty() {
        note(format_args!("the accounts lack the messages of {}, which gave no account", books.silent.join(", ")));
    }
}

fn show_records(group: &str, account: &Account) {
    if account.records.is_empty() && account.unlisted() == 0 {
        return;
    }
    say(format_args!("\nmessages of {} that {group} has missed (times in UTC):", topic_of(account)));
    let row = |missed: &Missed| {
        vec![
            missed.broker_name.clone(),
            missed.queue.to_string(),
            format!("{}-{}", missed.first, missed.end - 1),
            grouped(missed.messages()),
            time(missed.stored_from_ms),
            time(missed.stored_to_ms),
            missed.cause.name().to_owned(),
            time(missed.at_ms),
        ]
    };
    let heading = ["BROKER", "QUEUE", "OFFSETS", "MESSAGES", "STORED FROM", "STORED TO", "CAUSE", "MISSED AT"];
    let rows = Vec::from_iter(account.records.iter().filter(|missed| missed.messages() > 0).map(row));
    if !rows.is_empty() {
        show_narrow(&heading, &rows, Spare { columns: &["MISSED AT", "MESSAGES"], text: false });
    }
    if account.unlisted() > 0 {
        let count = grouped(account.unlisted());
        say(format_args!("{count} are counted without their offsets: earlier ones, or retries that a backup has lost"));
    }
    if !account.extract_commands.is_empty() {
        say("the backup still holds missed messages. To get them back, run:");
        account.extract_commands.iter().for_each(|command| say(format_args!("  {command}")));
    }
    if account.unnoted > 0 {
        let count = grouped(account.unnoted);
        let command = format!("ledgermq admin offset note -g {}", quoted(group));
        say(format_args!("`admin health` warns of {count} of them until you run `{command}`"));
    }
}

fn topic_of(account: &Account) -> String {
    match (account.topic.as_str(), account.is_closed) {
        ("", _) => "(other deleted topics)".to_owned(),
        (topic, true) => format!("{topic} (deleted)"),
        (topic, false) => topic.to_owned(),
    }
}

fn time(ms: u64) -> String {
    moment::written(ms.cast_signed())
}

pub(super) fn to_json(account: &Account) -> Value {
    let record = |missed: &Missed| {
        json!({
            "broker_name": missed.broker_name,
            "queue": missed.queue,
            "first_offset": missed.first,
            "end_offset": missed.end,
            "cause": missed.cause,
            "at_ms": missed.at_ms,
            "stored_from_ms": missed.stored_from_ms,
            "stored_to_ms": missed.stored_to_ms,
            "is_noted": missed.is_noted,
        })
    };
    json!({
        "topic": account.topic,
        "is_closed": account.is_closed,
        "stored": account.stored,
        "passed": account.passed,
        "waiting": account.waiting,
        "in_flight": account.in_flight,
        "in_retry": account.in_retry,
        "skipped": account.skipped,
        "deleted_unread": account.deleted,
        "uncounted": account.uncounted,
        "delayed_retries": account.delayed_retries,
        "dead_letters": account.dead_letters,
        "unnoted": account.unnoted,
        "oldest_ms": account.oldest_ms,
        "missed": Value::from_iter(account.records.iter().map(record)),
        "unlisted": account.unlisted(),
        "extract_commands": account.extract_commands,
    })
}
