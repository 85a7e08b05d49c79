//! Carries out the catalogue's deletion of an item. The messages before the item's border go, and
//! the later ones stay (docs/internals/catalogue.md#generations).

mod level_3;

use std::sync::Arc;

use ledgermq_broker::handler::admin::{items, old_messages};
use ledgermq_broker::replica::Replica;
use ledgermq_catalogue::{Deletion, Doomed, Item, SideNote};
use ledgermq_protocol::account::Cause;
use ledgermq_state::command::{
    Command, GroupSettings, ItemNote, NotedChange, PutSubscriptionGroup, TIMERS_PER_COMMAND_MAX, TimerRef,
};
use ledgermq_state::stamp::{self, Purpose, Refusal, TimerItem, TimerMove, unreadable};
use ledgermq_state::tables::Topic;

/// The next thing to do for a deletion.
pub(super) enum Prepared {
    /// These messages go first, and the next plan ends the deletion.
    First(OldMessages),
    /// This command ends the deletion.
    Change(NotedChange),
}

/// The messages of a topic's old generation.
pub(super) struct OldMessages {
    topic: Arc<Topic>,
    /// The offset of each queue's first message after the border.
    first_offsets: Vec<u64>,
    delayed: Vec<TimerRef>,
    /// The applied index before the delayed messages were read.
    seen_index: u64,
}

/// What becomes of a deleted item.
enum Fate {
    Goes,
    /// The item goes, unless a message arrives before the command. The leader then plans again.
    GoesIfUnused,
    LosesFirst(OldMessages),
    /// The item stays, and holds only what it has got after its border.
    StaysNew,
    /// The item stays, and may hold something from before the deletion.
    StaysWhole,
}

/// Decides on a deletion. The call reads from the disk.
///
/// # Errors
/// A queue or the pending messages cannot be read.
pub(super) fn prepare(replica: &Replica, item: &Item, deletion: Deletion) -> Result<Prepared, Refusal> {
    let fate = fate(replica, item, deletion)?;
    let mut keys = vec![item.key(), SideNote::Deleted.key(item)];
    let spares_messages = matches!(fate, Fate::GoesIfUnused);
    let command = match fate {
        Fate::LosesFirst(old) => return Ok(Prepared::First(old)),
        _ if deletion.is_import => None,
        Fate::Goes | Fate::GoesIfUnused => items::delete(replica, item),
        Fate::StaysNew if deletion.is_recreated => None,
        Fate::StaysNew | Fate::StaysWhole => {
            let group = &replica.identity().broker_name;
            tracing::warn!(group, "{item} is not deleted here, because it may have been used since that was ordered");
            keys.push(SideNote::Kept.key(item));
            without_old_settings(item).filter(|_| !deletion.is_recreated)
        }
    };
    Ok(Prepared::Change(NotedChange {
        command: command.map(|command| command.encode()).unwrap_or_default(),
        items: keys,
        note: Some(ItemNote { deletion: deletion.id, ..ItemNote::default() }),
        planned_index: None,
        spares_messages,
    }))
}

fn fate(replica: &Replica, item: &Item, deletion: Deletion) -> Result<Fate, Refusal> {
    let border = match deletion.doomed {
        _ if deletion.is_import => return Ok(Fate::StaysWhole),
        Doomed::All => return Ok(Fate::Goes),
        Doomed::UnlessUsedSince => return Ok(level_3::fate(replica, item, deletion)),
        Doomed::Before(index) => Some(index),
        Doomed::Nothing => None,
    };
    match item {
        Item::Topic(name) => match replica.tables().topic(name) {
            // Its window confirms a repeat of an old message without storing it. So any old message
            // may stand for a send after the border, and for each send to come.
            Some(topic) if topic.dedup().is_some() => Ok(Fate::StaysWhole),
            Some(topic) => fate_of_topic(replica, topic, border),
            None => Ok(Fate::GoesIfUnused),
        },
        // An offset does not tell its generation. A group that loses a new one would skip messages.
        Item::ConsumerGroup(group) if replica.tables().group(group).is_some() => Ok(Fate::StaysWhole),
        _ => Ok(Fate::Goes),
    }
}

/// `border` is a Raft index, or `None` if any message may be new.
fn fate_of_topic(replica: &Replica, topic: Arc<Topic>, border: Option<u64>) -> Result<Fate, Refusal> {
    let seen_index = replica.tables().applied_index();
    // Retention may have deleted the border's entry. The history can then hold new messages.
    let entry = border.and_then(|index| replica.log.handle.reader().find(index).ok().flatten());
    let pos = entry.map(|entry| entry.pos.0);
    let first_of =
        |queue| pos.map_or(Ok(topic.min_offset(queue)), |pos| first_offset_from(replica, &topic, queue, pos));
    let first_offsets: Vec<u64> = (0..topic.queue_count()).map(first_of).collect::<Result<_, _>>()?;
    let waiting =
        replica.applied.waiting.split_at(topic.name(), pos.unwrap_or(0)).map_err(|error| unreadable(&error))?;

    let has_new = (0..).zip(&first_offsets).any(|(queue, first)| *first < topic.next_offset(queue));
    let has_old = (0..).zip(&first_offsets).any(|(queue, first)| *first > topic.min_offset(queue));
    Ok(if !has_new && !waiting.has_later && waiting.is_complete() {
        Fate::GoesIfUnused
    } else if has_old || !waiting.earlier.is_empty() {
        Fate::LosesFirst(OldMessages { topic, first_offsets, delayed: waiting.earlier, seen_index })
    } else if pos.is_some() {
        Fate::StaysNew
    } else {
        Fate::StaysWhole
    })
}

/// Returns the offset of a queue's first message at or after the log position `pos`.
fn first_offset_from(replica: &Replica, topic: &Topic, queue: u32, pos: u64) -> Result<u64, Refusal> {
    let mut candidates = topic.local_offsets(queue);
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end);
        let units = replica.applied.queues.read(topic, queue, middle, 1).map_err(|error| unreadable(&error))?;
        if units.first().is_some_and(|unit| unit.physical_offset < pos) {
            candidates.start = middle + 1;
        } else {
            candidates.end = middle;
        }
    }
    Ok(candidates.start)
}

/// Returns the command that leaves a deleted consumer group as its next consumer would create it.
fn without_old_settings(item: &Item) -> Option<Command> {
    let Item::ConsumerGroup(group) = item else { return None };
    let put = PutSubscriptionGroup { group: group.clone(), settings: GroupSettings::standard(), replace: true };
    Some(Command::PutSubscriptionGroup(put))
}

impl OldMessages {
    /// Deletes the messages. The next plan finds whatever is left.
    pub(super) async fn delete(self, replica: &Arc<Replica>) -> Result<(), Refusal> {
        for delayed in self.delayed.chunks(TIMERS_PER_COMMAND_MAX / 4) {
            let drops = delayed.iter().copied().map(TimerMove::dropped).collect();
            replica.log.call_item(stamp::Item::Timers(TimerItem::new(self.seen_index, Purpose::Recall, drops))).await;
        }
        replica.catch_up().await;
        let booking = old_messages::booking_for(replica, &self.topic, &self.first_offsets, Cause::TopicDeletion).await;
        let messages = old_messages::trim(replica, &self.topic, self.first_offsets, booking).await?;
        let (group, topic) = (&replica.identity().broker_name, &**self.topic.name());
        tracing::info!(
            group,
            topic,
            messages,
            "a late deletion has taken a topic's old messages, and spared the new ones"
        );
        Ok(())
    }
}
