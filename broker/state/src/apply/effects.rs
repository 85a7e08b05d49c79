//! Translates the effects of a batch of applied entries into writes to the key-value store.

use std::sync::Arc;

use prost::Message;

use crate::plant::{self, Bug};
use crate::store::rows::{self, KeepRow, TopicRow};
use crate::store::{Family, WriteBatch};
use crate::tables::{
    AccountEffect, CommittedOffset, DedupWindow, Effect, FirstKeptFrame, GroupQueue, HandedOutMessage, Tables, Topic,
    TopicKey,
};

/// Adds to `batch` the key-value writes that persist `effect`, a change made by an applied entry.
/// `before` holds the earlier changes from the same batch of entries, which the in-memory tables do
/// not show yet.
pub(super) fn put(batch: &mut WriteBatch, effect: &Effect, before: &[Effect], tables: &Tables) {
    match effect {
        Effect::Genesis(genesis) => batch.put(Family::Meta, rows::meta::GENESIS, &genesis.encode_to_vec()),
        Effect::LevelRaised(level) => batch.put(Family::Meta, rows::meta::LEVEL, &level.to_be_bytes()),
        Effect::AccessSet(set) => batch.put(Family::Meta, rows::meta::ACCESS, &set.encode_to_vec()),
        Effect::GrpcSet(set) => batch.put(Family::Meta, rows::meta::GRPC, &set.encode_to_vec()),
        Effect::LinkSet(link) => batch.put(Family::Meta, rows::meta::LINK, &link.encode_to_vec()),
        Effect::CatalogueChanged(change) => {
            batch.put(Family::Meta, rows::meta::CATALOGUE, &change.head.encode_to_vec());
            change.rows.iter().for_each(|(key, row)| put_named(batch, rows::meta::ROW_PREFIX, key, row.as_ref()));
        }
        Effect::Noted(key, note) => put_named(batch, rows::meta::NOTE_PREFIX, key, note.as_ref()),
        Effect::TopicPut(topic) => {
            let row = TopicRow {
                incarnation: topic.incarnation(),
                settings: topic.settings().clone(),
                queue_count: topic.queue_count(),
                dedup_since: topic.dedup().map_or(0, DedupWindow::since),
                lost: topic.lost().ranges().to_vec(),
            };
            batch.put(Family::Topics, topic.name().as_bytes(), &row.encode_to_vec());
        }
        Effect::TopicDropped(topic) => drop_topic(batch, topic, before, tables),
        Effect::HistorySet(topic, history) => {
            put_named(batch, rows::meta::HISTORY_PREFIX, &topic.name, history.as_deref())
        }
        Effect::GroupPut { group, settings } => {
            batch.put(Family::Groups, group.as_bytes(), &settings.encode_to_vec());
        }
        Effect::GroupDropped { group, clean_offsets } => {
            batch.delete(Family::Groups, group.as_bytes());
            if *clean_offsets {
                let kept = tables.group_offsets(group);
                let kept = kept.iter().map(|kept| rows::offset_key(group, &kept.topic, kept.queue));
                let set = offsets_set(before).filter(|(of, _, _)| *of == group);
                let set = set.map(|(_, topic, queue)| rows::offset_key(group, topic, queue));
                kept.chain(set).for_each(|key| batch.delete(Family::Offsets, &key));
            }
        }
        Effect::GroupMarked { group, unused_since_ms: Some(since_ms) } => {
            batch.put(Family::Meta, &rows::unused_key(group), &since_ms.to_be_bytes());
        }
        Effect::GroupMarked { group, unused_since_ms: None } => batch.delete(Family::Meta, &rows::unused_key(group)),
        Effect::OffsetSet { group, topic, queue, committed } => put_offset(batch, (group, topic, *queue), *committed),
        Effect::OffsetsRemoved { key, queues } => {
            for queue in queues {
                batch.delete(Family::Offsets, &rows::offset_key(&key.group, &key.topic, *queue));
            }
        }
        Effect::Account(AccountEffect::Began { at_ms }) => {
            batch.put(Family::Meta, rows::meta::ACCOUNTS_SINCE, &at_ms.to_be_bytes());
        }
        Effect::Account(AccountEffect::Restores(restores)) => {
            batch.put(Family::Meta, rows::meta::RESTORES, &restores.encode_to_vec());
        }
        Effect::Account(AccountEffect::Book(key, Some(book))) => {
            batch.put(Family::Meta, &rows::book_key(key), &book.encode_to_vec());
        }
        Effect::Account(AccountEffect::Book(key, None)) => batch.delete(Family::Meta, &rows::book_key(key)),
        Effect::Account(AccountEffect::Deletions(topic, deletions)) => {
            put_named(batch, rows::meta::DELETIONS_PREFIX, &topic.name, deletions.as_deref());
        }
        Effect::LockSet { key, lock } => batch.put(Family::Locks, &rows::lock_key(key), &rows::lock_value(lock)),
        Effect::LockDropped(key) => batch.delete(Family::Locks, &rows::lock_key(key)),
        Effect::DedupEnded(since) => {
            batch.delete_range(Family::Dedup, &rows::dedup_key(*since, 0), &rows::dedup_key(*since + 1, 0));
        }
        Effect::PopsChanged { key, changes } => {
            changes.iter().for_each(|(offset, now)| put_pop(batch, key, *offset, now.as_ref()));
        }
        Effect::StartSet { key, start_ms: Some(start_ms) } => {
            batch.put(Family::Meta, &rows::start_key(key), &start_ms.to_be_bytes());
        }
        Effect::StartSet { key, start_ms: None } => batch.delete(Family::Meta, &rows::start_key(key)),
        Effect::ModeSet { key, mode: Some(mode) } => {
            batch.put(Family::Modes, &rows::mode_key(key), &rows::mode_value(*mode));
        }
        Effect::ModeSet { key, mode: None } => batch.delete(Family::Modes, &rows::mode_key(key)),
        Effect::MemberFiltersSet { key, set: Some(set) } => {
            batch.put(Family::Meta, &rows::member_filters_key(key), &set.encode_to_vec());
        }
        Effect::MemberFiltersSet { key, set: None } => batch.delete(Family::Meta, &rows::member_filters_key(key)),
        Effect::FormerPositionSet { key, position: Some(position) } => {
            batch.put(Family::Meta, &rows::former_key(key), &position.encode_to_vec());
        }
        Effect::FormerPositionSet { key, position: None } => batch.delete(Family::Meta, &rows::former_key(key)),
        Effect::LettersClosed { key, row: Some(row) } => {
            batch.put(Family::Meta, &rows::closed_letters_key(key), &row.encode_to_vec());
        }
        Effect::LettersClosed { key, row: None } => batch.delete(Family::Meta, &rows::closed_letters_key(key)),
        Effect::Truncated(FirstKeptFrame { index, pos }) => {
            let row = KeepRow { index: *index, pos: *pos };
            batch.put(Family::Meta, rows::meta::KEEP, &row.encode_to_vec());
        }
    }
}

/// Stores a consumer group's offset in a queue.
pub(super) fn put_offset(batch: &mut WriteBatch, (group, topic, queue): (&str, &TopicKey, u32), now: CommittedOffset) {
    batch.put(Family::Offsets, &rows::offset_key(group, topic, queue), &now.bits().to_be_bytes());
}

/// Stores or deletes the row of a popped message.
pub(super) fn put_pop(batch: &mut WriteBatch, key: &GroupQueue, offset: u64, now: Option<&HandedOutMessage>) {
    match now {
        Some(now) => batch.put(Family::Pops, &rows::pop_key(key, offset), &rows::pop_value(now)),
        None => batch.delete(Family::Pops, &rows::pop_key(key, offset)),
    }
}

/// Stores or deletes the row of the family `meta` whose key is `prefix` and `name`.
fn put_named(batch: &mut WriteBatch, prefix: &[u8], name: &str, value: Option<&impl Message>) {
    let key = [prefix, name.as_bytes()].concat();
    match value {
        Some(value) => batch.put(Family::Meta, &key, &value.encode_to_vec()),
        None => batch.delete(Family::Meta, &key),
    }
}

fn drop_topic(batch: &mut WriteBatch, topic: &Topic, before: &[Effect], tables: &Tables) {
    batch.delete(Family::Topics, topic.name().as_bytes());
    let key = topic.key();
    for queue in 0..topic.queue_count() {
        batch.delete(Family::Queues, &rows::queue_key(key, queue));
    }
    if plant::on(Bug::IncarnationIgnored) {
        return;
    }
    tables.with_offsets(|offsets| {
        for (group, queue) in offsets.of_topic(key) {
            batch.delete(Family::Offsets, &rows::offset_key(group, key, queue));
        }
    });
    for (group, _, queue) in offsets_set(before).filter(|(_, of, _)| *of == key) {
        batch.delete(Family::Offsets, &rows::offset_key(group, key, queue));
    }
}

fn offsets_set(effects: &[Effect]) -> impl Iterator<Item = (&Arc<str>, &TopicKey, u32)> {
    effects.iter().filter_map(|effect| match effect {
        Effect::OffsetSet { group, topic, queue, .. } => Some((group, topic, *queue)),
        _ => None,
    })
}
