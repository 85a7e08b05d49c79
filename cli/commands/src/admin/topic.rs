//! `ledgermq admin topic`: lists, shows, creates, changes, spreads, purges and deletes topics.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_actions::topics::{DeleteTopics, SaveTopic, leftovers, readable_retention};
use ledgermq_admin::losses::{Purpose, text};
use ledgermq_admin::moment;
use ledgermq_admin::topics::{self, Change, KeyMoves, Leave, Placement, Plan, Retention, Saved};
use ledgermq_protocol::retention::RETENTION_MS;
use serde_json::{Value, json};

use super::health::parse_time;
use super::losses;
use super::purge::{self, PurgeArgs};
use super::session::{self, Session};
use crate::terminal::{confirm, grouped, note, say, show_table};

/// Subcommands of `admin topic`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum TopicCommand {
    /// List the names of all topics
    List {
        /// Leave out the system topics, and the retry and dead-letter topics
        #[arg(long)]
        no_system: bool,
    },
    /// For each broker name that has a topic, show the topic's queues, type and attributes, and
    /// which node is the leader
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
    /// Create a topic or change an existing one. Options that you leave out keep their values, and
    /// the topic keeps its Raft groups. Without options, an existing topic is spread. A terminal
    /// asks before an existing topic changes
    Create(CreateArgs),
    /// Change a topic, with the options of `create`. A terminal asks before a missing topic is
    /// created
    Set(CreateArgs),
    /// Add queues of existing topics on the Raft groups that lack them. This moves the keys of an
    /// ordered topic, and then needs a confirmation
    Spread(SpreadArgs),
    /// Take a topic out of one Raft group, once its messages there are consumed
    Leave(LeaveArgs),
    /// Delete a topic's messages, and keep its settings, queues and consumer offsets
    Purge(PurgeArgs),
}

/// Arguments of `admin topic create` and `admin topic set`.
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
    #[arg(long = "type", value_name = "TYPE", ignore_case = true, value_parser = topics::MESSAGE_TYPES)]
    message_type: Option<String>,
    /// The only namespace that may use the topic while the setting one_namespace_per_topic is true
    /// [default: the first namespace that uses the topic]. An existing topic stays on its broker
    /// names
    #[arg(long, value_parser = namespace)]
    namespace: Option<String>,
    /// Keep messages for this time, such as 10m, 3d or `forever`. A time above the setting
    /// retention_ms needs an object store. With `default`, only that setting applies
    #[arg(long, value_name = "TIME")]
    retention: Option<Retention>,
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
    /// Before the queues of an ordered topic change, wait until its consumer groups have caught up,
    /// for at most this time, such as 90s or 5m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    wait: Option<Duration>,
}

/// Arguments of `admin topic spread`.
#[derive(Debug, Clone, Args)]
pub(super) struct SpreadArgs {
    /// Topics to spread
    #[arg(value_name = "NAME", required_unless_present = "all", conflicts_with = "all")]
    names: Vec<String>,
    /// Spread all topics, except those that deduplicate
    #[arg(long)]
    all: bool,
    /// Add queues only on these broker names. This also undoes an unfinished `topic leave`
    #[arg(long, value_delimiter = ',')]
    broker: Vec<String>,
    /// Before an ordered topic is spread, wait until its consumer groups have caught up, for at
    /// most this time, such as 90s or 5m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    wait: Option<Duration>,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `admin topic leave`.
#[derive(Debug, Clone, Args)]
pub(super) struct LeaveArgs {
    /// Name of the topic
    name: String,
    /// The broker name whose queues of the topic are deleted, with their messages
    #[arg(long)]
    broker: String,
    /// Stop the sends to these queues, and wait until their messages are consumed, for at most this
    /// time, such as 90s or 5m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    wait: Option<Duration>,
    /// Delete the queues even if they have unread or delayed messages, retries or a history
    #[arg(long, conflicts_with = "wait")]
    discard_unread: bool,
}

impl TopicCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::List { .. } | Self::Show { .. } | Self::Status { .. } | Self::Purge(PurgeArgs { dry_run: true, .. })
        )
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: TopicCommand) -> Result<()> {
    match command {
        TopicCommand::Status { name } => status(session, &name).await?,
        TopicCommand::Delete { names } => session.perform(&DeleteTopics { names }).await?,
        TopicCommand::List { no_system } => list(session, no_system).await?,
        TopicCommand::Show { name } => show(session, &name).await?,
        TopicCommand::Create(args) => save(session, args, true).await?,
        TopicCommand::Set(args) => save(session, args, false).await?,
        TopicCommand::Spread(args) => spread(session, args).await?,
        TopicCommand::Leave(args) => leave(session, args).await?,
        TopicCommand::Purge(args) => purge::run(session, args).await?,
    }
    Ok(())
}

async fn list(session: &Session, hides_system_topics: bool) -> Result<()> {
    let cluster = &session.cluster;
    let topics =
        if hides_system_topics { topics::list_of_users(cluster).await? } else { topics::list(cluster).await? };
    if session.json {
        say(json!(topics));
    } else {
        show_table(&["TOPIC"], &topics.into_iter().map(|topic| vec![topic]).collect::<Vec<_>>());
    }
    Ok(())
}

/// Prints a topic's settings and leader on each broker name.
async fn show(session: &Session, name: &str) -> Result<()> {
    let placements = topics::placements(&session.cluster, name).await?;
    if session.json {
        say(json!({"topic": name, "brokers": placements}));
        return Ok(());
    }
    let row = |it: &Placement| {
        let numbers = [it.read_queues, it.write_queues, it.perm].map(|number| number.to_string());
        let texts = [&it.leader, &it.message_type].map(|text| text.clone().unwrap_or_else(|| "-".to_owned()));
        [it.broker_name.clone()].into_iter().chain(numbers).chain(texts).collect()
    };
    let rows: Vec<_> = placements.iter().map(row).collect();
    show_table(&["BROKER", "READ QUEUES", "WRITE QUEUES", "PERM", "LEADER", "TYPE"], &rows);
    for it in &placements {
        let others = it.attributes.iter().filter(|(name, _)| *name != "message.type");
        let mut settings: Vec<_> = others.map(|(name, value)| attribute(name, value)).collect();
        settings.extend(it.order.then(|| "order=true".to_owned()));
        if !settings.is_empty() {
            say(format_args!("on {}: {}", it.broker_name, settings.join(", ")));
        }
    }
    Ok(())
}

fn attribute(name: &str, value: &str) -> String {
    match readable_retention(value).filter(|_| name == RETENTION_MS) {
        Some(readable) => format!("{name}={value} ({readable})"),
        None => format!("{name}={value}"),
    }
}

/// Checks the value of `--namespace`. A request separates its attributes by commas.
fn namespace(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=255).contains(&text.len()) && text.trim() == text && !text.contains(',');
    is_valid.then(|| text.to_owned()).ok_or("expected 1 to 255 bytes without a comma, as the clients spell it")
}

async fn save(session: &Session, args: CreateArgs, expects_new: bool) -> Result<()> {
    let (name, wait) = (args.name, args.wait);
    let change = Change {
        queues: args.queues,
        brokers: args.broker,
        message_type: args.message_type,
        namespace: args.namespace,
        dedup: args.dedup,
        dedup_window_ms: args.dedup_window_ms,
        dedup_window_bytes: args.dedup_window_bytes,
        retention: args.retention,
        reopens: false,
    };
    let action = SaveTopic { name, change, expects_new };
    let mut saving = session.plan(&action).await?;
    session.confirm(&action, &saving).await?;
    await_readers(session, saving.plan.key_moves.as_mut(), wait).await?;
    session.print(session.run(&action, saving).await?.1);
    Ok(())
}

async fn spread(session: &Session, args: SpreadArgs) -> Result<()> {
    let mut plans = match args.all {
        true => Plan::spread_all(&session.cluster, &args.broker).await?,
        false => Plan::spread(&session.cluster, &args.names, &args.broker).await?,
    };
    let moves: Vec<&KeyMoves> = plans.iter().filter_map(|plan| plan.key_moves.as_ref()).collect();
    moves.iter().for_each(|moves| note(format_args!("warning: {moves}")));
    // An operator may have kept a topic in some groups on purpose, so `--all` always asks.
    let doubtful = plans.iter().filter(|plan| args.all || plan.key_moves.is_some());
    let doubtful: Vec<&str> = doubtful.map(|plan| plan.topic.as_str()).collect();
    if !doubtful.is_empty() && !args.dry_run {
        confirm(format_args!("spread {}", doubtful.join(", ")), session.yes)?;
    }
    if plans.is_empty() && !session.json {
        say("no topic needs to be spread");
    }
    for plan in &mut plans {
        let down = if args.dry_run { Vec::new() } else { execute(session, plan, args.wait).await?.unreached.down };
        let Plan { topic, added, key_moves, .. } = plan;
        if session.json {
            say(json!({"topic": topic, "added": added, "down": down, "key_moves": key_moves, "dry_run": args.dry_run}));
        } else if added.is_empty() {
            say(format_args!("{topic} is spread already"));
        } else {
            let verb = if args.dry_run { "would get" } else { "has got" };
            say(format_args!("{topic} {verb} queues on {}", added.join(", ")));
        }
    }
    Ok(())
}

/// Carries out a confirmed plan, and says what is left to do.
async fn execute(session: &Session, plan: &mut Plan, wait: Option<Duration>) -> Result<Saved> {
    await_readers(session, plan.key_moves.as_mut(), wait).await?;
    let (saved, topic) = (plan.execute(&session.cluster).await?, &plan.topic);
    session::warn(&leftovers(&saved, topic));
    Ok(saved)
}

async fn await_readers(session: &Session, moves: Option<&mut KeyMoves>, wait: Option<Duration>) -> Result<()> {
    let (Some(moves), Some(wait)) = (moves, wait) else { return Ok(()) };
    note(format_args!("waiting for the consumer groups of {}", moves.topic));
    Ok(moves.await_readers(&session.cluster, wait).await?)
}

async fn leave(session: &Session, args: LeaveArgs) -> Result<()> {
    let LeaveArgs { name, broker, wait, discard_unread } = args;
    let mut leave = Leave::plan(&session.cluster, &name, &broker).await?;
    if wait.is_none() && !discard_unread {
        leave.check()?;
    }
    if let Some(moves) = &leave.key_moves {
        note(format_args!("warning: {moves}"));
    }
    let loss = std::slice::from_ref(&leave.loss);
    if discard_unread {
        losses::warn(loss);
    } else if !leave.loss.is_harmless() {
        note(format_args!("the deletion waits for {}", text(loss, Purpose::Obstacle)));
    }
    confirm(format_args!("delete the queues of {name} in {broker}"), session.yes)?;
    await_readers(session, leave.key_moves.as_mut(), wait).await?;
    let on_pause = |pause: Duration| {
        note(format_args!("waiting {} s, until producers know that {broker} takes no sends", pause.as_secs()));
    };
    leave.execute(&session.cluster, (!discard_unread).then(|| wait.unwrap_or_default()), on_pause).await?;
    if session.json {
        say(json!({"topic": name, "left": broker}));
    } else {
        say(format_args!("{name} has left {broker}"));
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
