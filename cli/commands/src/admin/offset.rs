//! `ledgermq admin offset`: shows and resets the offsets of consumer groups, with a preview of each
//! change.
//!
//! Before it changes any offset, the tool prints an undo command that restores the old offsets. The
//! undo command needs no saved file and works from any machine.

use anyhow::{Result, bail};
use clap::{ArgGroup, Args, Subcommand};
use ledgermq_actions::offsets::ResetOffsets;
use ledgermq_admin::reset::{QueueOffset, Target};
use ledgermq_client::ResetEffect;

use super::account::{self, NoteArgs, RemoveArgs};
use super::progress::{self, ShowArgs};
use super::session::Session;
use crate::terminal::show_table;
use crate::times;

/// Subcommands of `admin offset`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum OffsetCommand {
    /// Show the total lag of every consumer group. With --group, show that group's lag in each
    /// queue, its account in each topic, and the messages that it has missed
    Show(ShowArgs),
    /// Reset a consumer group's offsets in a topic to a time, offset or message. The consumers need
    /// not be stopped
    Reset(ResetArgs),
    /// Set a consumer group's offset in each given queue. To undo a `reset` or `clone`, run the
    /// `set` command that it printed
    Set(SetArgs),
    /// Copy the offsets in a topic from one consumer group (--from) to another (--group)
    Clone(CloneArgs),
    /// Note that a consumer group has missed messages. This ends the warning and the alert, and
    /// keeps the records
    Note(NoteArgs),
    /// Remove a consumer group's offsets in a topic that it no longer reads. The group is then owed
    /// nothing there
    Remove(RemoveArgs),
}

impl OffsetCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::Show(_))
    }
}

/// Arguments of `admin offset reset`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("to").required(true).args(["time", "offset", "message_id"])))]
pub(super) struct ResetArgs {
    /// Consumer group whose offsets are reset
    #[arg(short, long, visible_alias = "consumer-group")]
    group: String,
    /// Topic in which the offsets are reset
    #[arg(short, long)]
    topic: String,
    /// Reset to the first message stored at or after this time. Give ms since 1970, a time ago
    /// (90s, 10m, 2h, 3d), UTC (2026-12-18T16:00:00), a time with its UTC offset
    /// (2026-12-18T18:00:00+02:00), "first" for the oldest message, or "now" to skip all stored
    /// messages
    #[arg(long)]
    time: Option<String>,
    /// Offset to reset to. Only the queue selected by --queue and --broker is reset
    #[arg(long, requires = "queue")]
    offset: Option<u64>,
    /// Id of the queue that --offset applies to
    #[arg(long, requires = "offset")]
    queue: Option<u32>,
    /// Broker name of the queue given with --queue. May be omitted if only one broker name has the
    /// topic
    #[arg(long, requires = "queue")]
    broker: Option<String>,
    /// Reset to this message, given by its unique key or offset ID. The topic's other queues are
    /// reset to the time at which this message was stored
    #[arg(long)]
    message_id: Option<String>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `admin offset set`.
#[derive(Debug, Clone, Args)]
pub(super) struct SetArgs {
    /// Consumer group whose offsets are set
    #[arg(short, long, visible_alias = "consumer-group")]
    group: String,
    /// Topic in which the offsets are set
    #[arg(short, long)]
    topic: String,
    /// For each queue to change, the offset of the next message to consume. Queues that are not
    /// listed stay unchanged
    #[arg(required = true, value_name = "BROKER:QUEUE=OFFSET")]
    places: Vec<QueueOffset>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `admin offset clone`.
#[derive(Debug, Clone, Args)]
pub(super) struct CloneArgs {
    /// Consumer group whose offsets are overwritten. `admin subscription set` creates a new one
    #[arg(short, long, visible_alias = "consumer-group")]
    group: String,
    /// Consumer group to copy the offsets from
    #[arg(long, visible_alias = "from-group")]
    from: String,
    /// Topic whose offsets are copied
    #[arg(short, long)]
    topic: String,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

impl ResetArgs {
    fn target(&self) -> Result<Target> {
        if let Some(id) = &self.message_id {
            return Ok(Target::Message(id.clone()));
        }
        if let Some((offset, queue)) = self.offset.zip(self.queue) {
            return Ok(Target::Queue { broker_name: self.broker.clone(), queue, offset });
        }
        match self.time.as_deref() {
            Some("now") => Ok(Target::End),
            Some("first") => Ok(Target::TimeMs(0)),
            Some(time) => Ok(Target::TimeMs(times::read("--time", time)?.ms)),
            None => bail!("give --time, --offset or --message-id"),
        }
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: OffsetCommand) -> Result<()> {
    match command {
        OffsetCommand::Show(args) => progress::show(session, &args).await,
        OffsetCommand::Note(args) => account::note_losses(session, &args).await,
        OffsetCommand::Remove(args) => account::remove(session, &args).await,
        OffsetCommand::Reset(args) => put(session, (&args.group, &args.topic), args.target()?, args.dry_run).await,
        OffsetCommand::Set(args) => {
            put(session, (&args.group, &args.topic), Target::Offsets(args.places), args.dry_run).await
        }
        OffsetCommand::Clone(args) => {
            put(session, (&args.group, &args.topic), Target::Group(args.from), args.dry_run).await
        }
    }
}

/// Resets a group's offsets: shows the changes, prints the undo command, asks for confirmation and
/// applies them.
async fn put(session: &Session, (group, topic): (&str, &str), to: Target, dry_run: bool) -> Result<()> {
    let action = ResetOffsets { group: group.to_owned(), topic: topic.to_owned(), target: to, is_dry_run: dry_run };
    let reset = session.plan(&action).await?;
    if !session.json {
        show(&reset.preview);
    }
    session.confirm(&action, &reset).await?;
    session.print(session.run(&action, reset).await?.1);
    Ok(())
}

fn show(resets: &[ResetEffect]) {
    let rows = resets.iter().map(|reset| {
        let offsets = &reset.offsets;
        vec![
            offsets.broker_name.clone(),
            offsets.queue.to_string(),
            offsets.from.map_or_else(|| "-".to_owned(), |from| from.to_string()),
            offsets.to.to_string(),
            offsets.end.to_string(),
            offsets.again().to_string(),
            reset.skipped().to_string(),
        ]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    show_table(&["BROKER", "QUEUE", "FROM", "TO", "END", "AGAIN", "SKIPPED"], &rows);
}
