//! `ledgermq admin message`: finds, shows, traces and resends messages.

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_admin::journey::{self, Leg};
use ledgermq_admin::messages;
use ledgermq_admin::moment::{self, Reading};
use ledgermq_admin::search::{self, Budget, Start, Wanted};
use ledgermq_admin::waiting::{self, Handle};
use ledgermq_client::FoundMessage;
use serde_json::{Value, json};

use super::session::Session;
use super::shown::{self, BodyAs};
use super::{resend, trace};
use crate::terminal::{note, say, show_table};
use crate::times;

/// Subcommands of `admin message`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum MessageCommand {
    /// Show one message, and what each consumer group has done with it
    Show(ShowArgs),
    /// Find messages by key, newest first
    Find(FindArgs),
    /// Print the messages in the queues of a topic, oldest first
    Print(PrintArgs),
    /// Show which clients sent, received and consumed a message. The clients must have message
    /// tracing enabled
    Trace(trace::TraceArgs),
    /// Send copies of stored messages, so that consumers receive them again
    Resend(resend::ResendArgs),
}

impl MessageCommand {
    pub(super) fn is_read_only(&self) -> bool {
        !matches!(self, Self::Resend(_))
    }
}

/// Arguments of `admin message show`.
#[derive(Debug, Clone, Args)]
pub(super) struct ShowArgs {
    /// Message ID: the unique key set by the producer, or the offset ID assigned by the node
    id: String,
    /// Topic of the message
    #[arg(short, long)]
    topic: String,
    /// How to show the body
    #[arg(long, value_enum, default_value_t = BodyAs::Text)]
    body: BodyAs,
}

/// Arguments of `admin message find`.
#[derive(Debug, Clone, Args)]
pub(super) struct FindArgs {
    /// Message key to search for
    key: String,
    /// Topic to search in
    #[arg(short, long)]
    topic: String,
    /// Find only messages stored at or after this time: ms since 1970, a duration before now (90s,
    /// 10m, 2h, 3d), UTC (2026-12-18T16:00:00), or a time with its UTC offset
    /// (2026-12-18T18:00:00+02:00)
    #[arg(long, visible_alias = "since")]
    from: Option<String>,
    /// Find only messages stored up to this time, in the same formats as --from
    #[arg(long, visible_alias = "until")]
    to: Option<String>,
    /// Maximum number of messages to show. A search returns at most 64 messages per broker name,
    /// even if this number is higher
    #[arg(long, default_value_t = 64)]
    max: u32,
    /// How to show the bodies
    #[arg(long, value_enum, default_value_t = BodyAs::Text)]
    body: BodyAs,
}

/// Arguments of `admin message print`.
#[derive(Debug, Clone, Args)]
pub(super) struct PrintArgs {
    /// Topic to read
    #[arg(short, long)]
    topic: String,
    /// Read only the queues of this broker name
    #[arg(long)]
    broker: Option<String>,
    /// Read only the queue with this id
    #[arg(long)]
    queue: Option<i32>,
    /// Start at this queue offset
    #[arg(long, requires = "queue", conflicts_with = "time")]
    offset: Option<i64>,
    /// Start at this store time: ms since 1970, a duration before now (90s, 10m, 2h, 3d), UTC
    /// (2026-12-18T16:00:00), or a time with its UTC offset (2026-12-18T18:00:00+02:00)
    #[arg(long)]
    time: Option<String>,
    /// Maximum number of messages to print
    #[arg(long, default_value_t = 20)]
    max: u32,
    /// How to show the bodies
    #[arg(long, value_enum, default_value_t = BodyAs::Text)]
    body: BodyAs,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: MessageCommand) -> Result<()> {
    match command {
        MessageCommand::Show(args) => show(session, &args).await,
        MessageCommand::Find(args) => find(session, &args).await,
        MessageCommand::Print(args) => print(session, &args).await,
        MessageCommand::Trace(args) => trace::run(session, &args).await,
        MessageCommand::Resend(args) => resend::run(session, &args).await,
    }
}

async fn show(session: &Session, args: &ShowArgs) -> Result<()> {
    let found = match messages::by_id(&session.cluster, &args.topic, &args.id).await {
        Ok(found) => found,
        Err(error) => match waiting_with(session, &args.topic, &args.id).await.first() {
            Some(handle) => return show_waiting(session, handle, args.body).await,
            None => return Err(error.into()),
        },
    };
    let legs = journey::of(&session.cluster, &found, None, usize::MAX).await?.legs;
    if session.json {
        let mut entry = shown::entry(&found, args.body);
        entry["groups"] = legs.iter().map(leg_entry).collect();
        say(entry);
        return Ok(());
    }
    shown::details(&found, args.body);
    if !legs.is_empty() {
        let row = |leg: &Leg| {
            let consumed = if leg.is_consumed { "yes" } else { "no" };
            vec![leg.group.clone(), consumed.to_owned(), leg.name().to_owned(), leg.why()]
        };
        say("");
        show_table(&["GROUP", "CONSUMED", "FATE", "WHY"], &Vec::from_iter(legs.iter().map(row)));
    }
    Ok(())
}

/// Returns the half and delayed messages with an id or key, as far as the cluster tells.
async fn waiting_with(session: &Session, topic: &str, key: &str) -> Vec<Handle> {
    const WAITING_MAX: usize = 16;
    Box::pin(waiting::with_key(&session.cluster, topic, key, WAITING_MAX)).await.unwrap_or_default()
}

fn why_waiting(handle: &Handle) -> String {
    match handle.due_ms() {
        Some(due_ms) => format!("is delayed until {} UTC", moment::written(due_ms.cast_signed())),
        None => "waits for the decision of its transaction".to_owned(),
    }
}

async fn show_waiting(session: &Session, handle: &Handle, body: BodyAs) -> Result<()> {
    let found = handle.read(&session.cluster).await?;
    if session.json {
        let mut entry = shown::entry(&found, body);
        (entry["groups"], entry["waits_for"]) = (json!([]), json!(waiting::real_topic(&found.message)));
        entry["due_ms"] = json!(handle.due_ms());
        say(entry);
    } else {
        shown::details(&found, body);
        say(format_args!("\nthis message of {} {}", waiting::real_topic(&found.message), why_waiting(handle)));
    }
    Ok(())
}

fn leg_entry(leg: &Leg) -> Value {
    json!({
        "group": leg.group,
        "consumed": leg.is_consumed,
        "fate": leg.name(),
        "why": leg.why(),
        "tries": leg.tries(),
        "due_ms": leg.due_ms(),
        "newest_copy": leg.copies.last().map(|copy| &copy.offset_id),
    })
}

async fn find(session: &Session, args: &FindArgs) -> Result<()> {
    let from_ms = time_ms(session, "--from", args.from.as_deref())?;
    let to_ms = time_ms(session, "--to", args.to.as_deref())?;
    let stored_ms = from_ms.unwrap_or(0)..=to_ms.unwrap_or(i64::MAX);
    let (found, omissions) = session.cluster.admin.search_key(&args.topic, &args.key, stored_ms, args.max).await?;
    report(session, &found, args.body);
    omissions.iter().for_each(|why| note(format_args!("warning: further messages may have this key: {why}")));
    if found.is_empty() && !session.json {
        for handle in waiting_with(session, &args.topic, &args.key).await {
            let Ok(found) = handle.read(&session.cluster).await else { continue };
            say(format_args!("{} has this key and {}: see `message show`", found.message.id(), why_waiting(&handle)));
        }
    }
    Ok(())
}

async fn print(session: &Session, args: &PrintArgs) -> Result<()> {
    let time_ms = time_ms(session, "--time", args.time.as_deref())?;
    let start = args.offset.map(Start::Offset).or(time_ms.map(Start::TimeMs)).unwrap_or(Start::Oldest);
    let wanted =
        Wanted { broker_name: args.broker.clone(), queue: args.queue, start, max: args.max, ..Wanted::default() };
    let found = search::run(&session.cluster, &args.topic, &wanted, Budget::UNLIMITED).await?.found;
    report(session, &found, args.body);
    Ok(())
}

fn time_ms(session: &Session, option: &str, text: Option<&str>) -> Result<Option<i64>> {
    let Some(text) = text else { return Ok(None) };
    let reading = Reading::of_past(text, moment::now_ms())?;
    times::show_for_look_up(option, &reading, session.json);
    Ok(Some(reading.ms))
}

fn report(session: &Session, found: &[FoundMessage], body: BodyAs) {
    if session.json {
        say(found.iter().map(|it| shown::entry(it, body)).collect::<Value>());
    } else if found.is_empty() {
        say("no message matches");
    } else {
        shown::list(found, body);
    }
}
