//! `ledgermq admin offset`: shows and resets the offsets of consumer groups, with a preview of each
//! change.
//!
//! Before it changes any offset, the tool prints an undo command that restores the old offsets. The
//! undo command needs no saved file and works from any machine.

use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use clap::{ArgGroup, Args, Subcommand};
use ledgermq_client::{ResetEffect, ResetTo};
use serde_json::{Value, json};

use super::message::by_id;
use super::moment;
use super::progress::{self, ShowArgs};
use super::session::Session;
use crate::terminal::{confirm, grouped, note, say, show_table};

/// Subcommands of `admin offset`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum OffsetCommand {
    /// Show the total lag of every consumer group. With --group, show that group's lag in each
    /// queue
    Show(ShowArgs),
    /// Reset a consumer group's offsets in a topic to a time, offset or message. The consumers need
    /// not be stopped
    Reset(ResetArgs),
    /// Set a consumer group's offset in each given queue. To undo a `reset` or `clone`, run the
    /// `set` command that it printed
    Set(SetArgs),
    /// Copy the offsets in a topic from one consumer group (--from) to another (--group)
    Clone(CloneArgs),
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
    #[arg(short, long)]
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
    #[arg(short, long)]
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
    #[arg(short, long)]
    group: String,
    /// Consumer group to copy the offsets from
    #[arg(long)]
    from: String,
    /// Topic whose offsets are copied
    #[arg(short, long)]
    topic: String,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

/// A consumer group's offset in one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
struct QueueOffset {
    broker_name: String,
    queue: u32,
    offset: u64,
}

impl std::fmt::Display for QueueOffset {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}={}", self.broker_name, self.queue, self.offset)
    }
}

impl FromStr for QueueOffset {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = || {
            let (queue, offset) = text.rsplit_once('=')?;
            let (broker_name, queue) = queue.rsplit_once(':')?;
            Some(Self { broker_name: broker_name.to_owned(), queue: queue.parse().ok()?, offset: offset.parse().ok()? })
        };
        parts().with_context(|| format!("{text} is not a queue with an offset: write BROKER:QUEUE=OFFSET"))
    }
}

impl ResetArgs {
    async fn target(&self, session: &Session) -> Result<ResetTo> {
        if let Some(id) = &self.message_id {
            by_id(session, &self.topic, id).await?;
            return Ok(ResetTo::Message(id.clone()));
        }
        if let Some((offset, queue)) = self.offset.zip(self.queue) {
            let broker_name = match &self.broker {
                Some(name) => name.clone(),
                None => {
                    let route = session.cluster.admin.route(&self.topic).await?;
                    match &route.data().queue_datas[..] {
                        [only] => only.broker_name.clone(),
                        several => bail!("{} brokers have topic {}: name one with --broker", several.len(), self.topic),
                    }
                }
            };
            return Ok(ResetTo::Offset { broker_name, queue, offset });
        }
        match self.time.as_deref() {
            Some("now") => Ok(ResetTo::End),
            Some("first") => Ok(ResetTo::Time(0)),
            Some(time) => Ok(ResetTo::Time(moment::parse(time, moment::now_ms())?)),
            None => bail!("give --time, --offset or --message-id"),
        }
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: OffsetCommand) -> Result<()> {
    match command {
        OffsetCommand::Show(args) => progress::show(session, &args).await,
        OffsetCommand::Reset(args) => {
            let to = args.target(session).await?;
            put(session, (&args.group, &args.topic), &[to], args.dry_run).await
        }
        OffsetCommand::Set(args) => {
            let places = kept(session, &args.topic, args.places).await?;
            put(session, (&args.group, &args.topic), &places, args.dry_run).await
        }
        OffsetCommand::Clone(args) => {
            // A dry-run reset reports the source group's current offsets without changing them.
            let of_source =
                session.cluster.admin.reset_offsets_with_effects(&args.from, &args.topic, &ResetTo::End, true).await?;
            let places: Vec<QueueOffset> = of_source.iter().filter_map(before).collect();
            ensure!(
                !places.is_empty(),
                "group {} does not exist or has not consumed anything in {}",
                args.from,
                args.topic
            );
            let places = kept(session, &args.topic, places).await?;
            put(session, (&args.group, &args.topic), &places, args.dry_run).await
        }
    }
}

/// Returns the first message that the group had not consumed before the reset, or `None` if it had
/// no offset in that queue. The offset itself lies behind the unacknowledged popped messages.
fn before(reset: &ResetEffect) -> Option<QueueOffset> {
    let (broker_name, queue) = (reset.offsets.broker_name.clone(), reset.offsets.queue);
    Some(QueueOffset { broker_name, queue, offset: reset.first_unconsumed? })
}

/// Converts queue offsets into the targets of an offset reset. An offset whose message was deleted
/// by retention becomes the queue's minimum offset.
async fn kept(session: &Session, topic: &str, places: Vec<QueueOffset>) -> Result<Vec<ResetTo>> {
    let mut first = std::collections::BTreeMap::new();
    let mut names: Vec<&str> = places.iter().map(|place| place.broker_name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    for name in names {
        let stats = session.cluster.admin.topic_stats(name, topic).await?;
        let queues = stats.offset_table.into_iter();
        first.extend(queues.map(|(queue, ends)| ((queue.broker_name, queue.queue_id), ends.min_offset)));
    }
    let to = places.into_iter().map(|QueueOffset { broker_name, queue, offset }| {
        let min = first.get(&(broker_name.clone(), queue as i32)).copied().unwrap_or(0);
        ResetTo::Offset { broker_name, queue, offset: offset.max(min.max(0) as u64) }
    });
    Ok(to.collect())
}

/// Resets a group's offsets: shows the changes, prints the undo command, asks for confirmation and
/// applies them.
async fn put(session: &Session, (group, topic): (&str, &str), to: &[ResetTo], dry_run: bool) -> Result<()> {
    let resets = async |dry_run| {
        let mut resets = Vec::new();
        for to in to {
            resets.extend(session.cluster.admin.reset_offsets_with_effects(group, topic, to, dry_run).await?);
        }
        anyhow::Ok(resets)
    };
    let planned = resets(true).await?;
    if !session.json {
        show(&planned);
    }
    if dry_run {
        report(session, &planned, true, None);
        return Ok(());
    }
    let undo = undo(&session.cluster.namesrvs, group, topic, &planned);
    if let Some(undo) = &undo {
        // Print the undo command on stderr and before the change, so that it is available even if
        // this command is interrupted.
        note(format_args!("to undo this, run: {undo}"));
    }
    confirm(format_args!("move consumer group {group} to these offsets"), session.yes)?;
    report(session, &resets(false).await?, false, undo);
    Ok(())
}

/// Returns the command that restores the old offsets, or `None` if there is nothing to restore.
/// Queues in which the group had no offset cannot be restored.
fn undo(namesrv: &[String], group: &str, topic: &str, resets: &[ResetEffect]) -> Option<String> {
    let changes = |reset: &&ResetEffect| reset.offsets.from != Some(reset.offsets.to) || reset.dropped > 0;
    let moved = resets.iter().filter(changes).filter_map(before);
    let places: Vec<String> = moved.map(|place| place.to_string()).collect();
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
