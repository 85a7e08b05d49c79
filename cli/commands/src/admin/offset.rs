//! `ledgermq admin offset`: shows and resets the offsets of consumer groups, with a preview of each
//! change.
//!
//! Before it changes any offset, the tool prints an undo command that restores the old offsets. The
//! undo command needs no saved file and works from any machine.

use anyhow::{Result, bail};
use clap::{ArgGroup, Args, Subcommand};
use ledgermq_admin::reset::{QueueOffset, Reset, Target, way_back};
use ledgermq_client::ResetEffect;
use serde_json::{Value, json};

use super::account::{self, NoteArgs, RemoveArgs};
use super::losses;
use super::progress::{self, ShowArgs};
use super::session::Session;
use crate::terminal::{confirm, grouped, note, say, show_table};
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
    /// Consumer group whose offsets are overwritten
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
    let reset = Reset::plan(&session.cluster, group, topic, to).await?;
    if !session.json {
        show(&reset.preview);
    }
    losses::warn(&[reset.loss()]);
    if dry_run {
        report(session, &reset.preview, true, None);
        return Ok(());
    }
    let undo = undo(&session.cluster.namesrvs, group, topic, &reset.preview);
    if let Some(undo) = &undo {
        // Print the undo command on stderr and before the change, so that it is available even if
        // this command is interrupted.
        note(format_args!("to undo this, run: {undo}"));
    }
    confirm(format_args!("move consumer group {group} to these offsets"), session.yes)?;
    report(session, &reset.execute(&session.cluster).await?, false, undo);
    Ok(())
}

/// Returns the command that restores the old offsets, or `None` if there is nothing to restore.
fn undo(namesrv: &[String], group: &str, topic: &str, resets: &[ResetEffect]) -> Option<String> {
    let places: Vec<String> = way_back(resets).iter().map(QueueOffset::to_string).collect();
    // Quote the undo command's arguments for the shell. `|` and `;` are the only shell
    // metacharacters that they can contain.
    let quoted = |text: &str| if text.contains(['|', ';']) { format!("'{text}'") } else { text.to_owned() };
    (!places.is_empty()).then(|| {
        let (namesrv, group, topic) = (quoted(&namesrv.join(",")), quoted(group), quoted(topic));
        let places = places.join(" ");
        format!("ledgermq admin offset set --namesrv {namesrv} --group {group} --topic {topic} {places}")
    })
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

fn report(session: &Session, resets: &[ResetEffect], dry_run: bool, undo: Option<String>) {
    let (again, skipped) = (sum(resets, |reset| reset.offsets.again()), sum(resets, ResetEffect::skipped));
    let (dropped, kept) = (sum(resets, |reset| reset.dropped), sum(resets, |reset| reset.kept));
    if session.json {
        let queues = resets.iter().map(|reset| {
            json!({
                "broker_name": reset.offsets.broker_name,
                "queue": reset.offsets.queue,
                "from": reset.offsets.from,
                "to": reset.offsets.to,
                "end": reset.offsets.end,
                "again": reset.offsets.again(),
                "skipped": reset.skipped(),
            })
        });
        let queues: Value = queues.collect();
        say(json!({
            "dry_run": dry_run,
            "again": again,
            "skipped": skipped,
            "unacknowledged_skipped": dropped,
            "unacknowledged_kept": kept,
            "queues": queues,
            "undo": undo,
        }));
        return;
    }
    let (again, skipped) = (grouped(again), grouped(skipped));
    if dry_run {
        say(format_args!("nothing is changed: {again} messages would be consumed again, {skipped} skipped"));
    } else {
        say(format_args!("{again} messages are consumed again, {skipped} are skipped"));
    }
    if dropped > 0 {
        say(format_args!("{} of the skipped messages were delivered, but not acknowledged", grouped(dropped)));
    }
    if kept > 0 {
        say(format_args!("{} unacknowledged messages before the new offsets keep waiting for a retry", grouped(kept)));
    }
}

fn sum(resets: &[ResetEffect], of: impl Fn(&ResetEffect) -> u64) -> u64 {
    resets.iter().map(of).sum()
}

#[cfg(test)]
mod tests {
    use ledgermq_client::QueueReset;

    use super::*;

    /// The printed undo command must hold the old offsets, in the format that `offset set` parses.
    #[test]
    fn the_way_back_is_told_so_that_it_can_be_gone() {
        let reset = |queue, from, to| QueueReset { broker_name: "broker-a".into(), queue, from, to, end: 9 };
        let resets = [reset(0, Some(7), 2), reset(1, None, 3), reset(2, Some(4), 4), reset(3, Some(5), 9)];
        let mut resets = resets.map(ResetEffect::from);
        let namesrv = ["a:1".to_owned(), "b:2".to_owned()];
        assert_eq!(
            undo(&namesrv, "billing", "a|b", &resets).unwrap(),
            "ledgermq admin offset set --namesrv a:1,b:2 --group billing --topic 'a|b' broker-a:0=7 broker-a:3=5"
        );
        assert_eq!(undo(&namesrv, "billing", "T", &resets[1..3]), None);
        (resets[2].first_unconsumed, resets[2].dropped) = (Some(1), 2);
        let for_dropped = undo(&namesrv, "billing", "T", &resets[1..3]).unwrap();
        assert!(for_dropped.ends_with(" T broker-a:2=1"), "{for_dropped}");
        let place = QueueOffset { broker_name: "broker-a".into(), queue: 3, offset: 5 };
        assert_eq!(place.to_string().parse::<QueueOffset>().unwrap(), place);
        for bad in ["", "broker-a", "broker-a:3", "broker-a=5", "broker-a:x=5", "broker-a:3=-5"] {
            assert!(bad.parse::<QueueOffset>().is_err(), "{bad}");
        }
    }
}
