//! `ledgermq admin dlq`: lists and replays dead letters, the messages that a consumer group failed
//! to consume too often.

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_admin::dead_letters::{self, DeadLetter};
use ledgermq_admin::losses::several;
use ledgermq_admin::moment;
use ledgermq_admin::resend::first_topic;
use serde_json::{Value, json};

use super::session::Session;
use super::shown::{self, BodyAs};
use crate::terminal::{Spare, grouped, say, show_narrow};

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
    #[arg(short, long, visible_alias = "consumer-group")]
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
    #[arg(short, long, visible_alias = "consumer-group")]
    group: String,
    /// Replay only the messages with these ids, even if they were replayed before
    ids: Vec<String>,
    /// Maximum number of messages to replay
    #[arg(long)]
    max: Option<u32>,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: DlqCommand) -> Result<()> {
    match command {
        DlqCommand::List(args) => list(session, &args).await,
        DlqCommand::Replay(args) => replay(session, &args).await,
    }
}

async fn list(session: &Session, args: &ListArgs) -> Result<()> {
    let found = dead_letters::list(&session.cluster, &args.group, args.all, args.max).await?;
    if session.json {
        let entry = |DeadLetter { letter, replayed }: &DeadLetter| {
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
    let row = |DeadLetter { letter, replayed }: &DeadLetter| {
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
    let which = match (args.ids.len(), args.max) {
        (0, None) => "all waiting dead letters".to_owned(),
        (0, Some(max)) => format!("up to {}", several(max.into(), "dead letter")),
        (named, _) => several(named as u64, "dead letter"),
    };
    session.ask_person(format_args!("deliver {which} to {} again", args.group))?;
    let replayed = if args.ids.is_empty() {
        dead_letters::replay_rest(&session.cluster, &args.group, args.max).await?
    } else {
        dead_letters::replay(&session.cluster, &args.group, &args.ids).await?;
        args.ids.len() as u64
    };
    if session.json {
        say(json!({"group": args.group, "replayed": replayed}));
    } else {
        say(format_args!("{} gets {} dead letters again", args.group, grouped(replayed)));
    }
    Ok(())
}
