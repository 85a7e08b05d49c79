//! Finds the retries and dead letters of a message through the key index. All calls block on the
//! disk.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use ledgermq_protocol::fate::{Fate, Station, StationKind, Trail};
use ledgermq_protocol::message::id::offset_id;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_state::stamp::{Refusal, unreadable};
use ledgermq_state::tables::Topic;

use super::reader::{Message, Reader};
use crate::handler::lookup::delayed::each_with_key;
use crate::handler::lookup::query_message::record_at;
use crate::replica::Replica;

/// Maximum number of records that are read for one key in one retry or dead-letter topic.
const COPIES_MAX: usize = 64;

/// Maximum number of delayed messages that are read for one key. Each consumer group has at most
/// one retry of a message among them.
const DELAYED_MAX: usize = 1_000;

/// A record without its body.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    /// The record's topic. A delayed record has the topic in which it becomes due.
    topic: String,
    position: u64,
    offset_id: String,
    pub(super) trail: Trail,
    message: Message,
}

impl Stored {
    pub(super) fn of(bytes: &[u8]) -> Result<Stored, Refusal> {
        let record = RecordRef::decode(bytes).map_err(|error| unreadable(&error))?;
        let property = |name: &str| properties::get(record.properties(), name);
        let due_in = property(name::REAL_TOPIC).filter(|_| record.topic() == names::TIMER_TOPIC);
        let (topic, offset_id) =
            (due_in.unwrap_or(record.topic()), offset_id(record.store_host(), record.physical_offset()));
        let message = Message {
            queue: record.queue_id().unsigned_abs(),
            offset: record.queue_offset().unsigned_abs(),
            stored_ms: record.store_timestamp_ms().unsigned_abs(),
            tries: record.reconsume_times().max(0).unsigned_abs(),
            properties: record.properties().to_owned(),
        };
        let mut trail = Trail::of(topic, offset_id.clone(), property);
        trail.from_ms = message.stored_ms;
        Ok(Stored {
            topic: topic.to_owned(),
            position: record.physical_offset().unsigned_abs(),
            offset_id,
            trail,
            message,
        })
    }

    fn kind(&self, group: &str) -> StationKind {
        match self.message.tries {
            _ if names::topic_group(&self.topic) != Some(group) => StationKind::Original,
            _ if names::is_dlq_topic(&self.topic) => StationKind::DeadLetter,
            0 => StationKind::Replay,
            _ => StationKind::Retry,
        }
    }

    fn station(&self, group: &str, kind: StationKind, fate: Fate, is_held: bool) -> Station {
        let mut station = Station::default();
        (station.group, station.kind, station.fate, station.is_held) = (group.to_owned(), kind, fate, is_held);
        station.offset_id.clone_from(&self.offset_id);
        (station.stored_ms, station.tries) = (self.message.stored_ms, self.message.tries);
        station
    }
}

/// A search for the stations of one message.
pub(super) struct Search<'a> {
    replica: &'a Replica,
    trail: &'a Trail,
    /// The message that the query names, if this Raft group stores it.
    named: Option<&'a Stored>,
    /// The delayed retries of all consumer groups, each with its due time in ms since 1970.
    delayed: Vec<(Stored, u64)>,
    /// Whether `delayed` lacks no retry.
    is_complete: bool,
}

impl<'a> Search<'a> {
    /// Looks up the delayed retries. They come first, or a retry that becomes due is found nowhere.
    pub(super) fn new(replica: &'a Replica, trail: &'a Trail, named: Option<&'a Stored>) -> Result<Self, Refusal> {
        let mut search = Search { replica, trail, named, delayed: Vec::new(), is_complete: trail.is_indexed() };
        for key in trail.keys() {
            let mut rows = Vec::new();
            let listed = each_with_key(replica, key, &mut |timer, place| {
                rows.push((timer.due_ms, place));
                if rows.len() < DELAYED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            listed.map_err(|error| unreadable(&error))?;
            search.is_complete &= rows.len() < DELAYED_MAX;
            for (due_ms, place) in rows {
                let Some(record) = replica.applied.waiting.record(names::TIMER_TOPIC, place) else {
                    search.is_complete = false;
                    continue;
                };
                let retry = Stored::of(&record)?;
                search.delayed.extend(trail.meets(&retry.trail).then_some((retry, due_ms)));
            }
        }
        Ok(search)
    }

    /// Returns the stations for one consumer group, oldest first.
    pub(super) fn stations(&self, group: &Arc<str>) -> Result<Vec<Station>, Refusal> {
        let (tables, retry_topic) = (self.replica.tables(), names::retry_topic(group));
        let (mut found, mut is_complete) = (Vec::new(), self.is_complete && !self.has_lost_copies(group));
        if let Some(original) = self.named.filter(|named| named.kind(group) == StationKind::Original) {
            let topic = tables.topic(&original.topic);
            found.extend(topic.iter().flat_map(|topic| self.judged(group, topic, std::slice::from_ref(original))));
        }
        for topic in [&retry_topic, &names::dlq_topic(group)].into_iter().filter_map(|name| tables.topic(name)) {
            let (copies, are_all) = self.copies_in(&topic)?;
            found.extend(self.judged(group, &topic, &copies));
            is_complete &= are_all;
        }
        for (retry, due_ms) in self.delayed.iter().filter(|(retry, _)| retry.topic == retry_topic) {
            let fate = Fate::Retrying { tries: retry.message.tries, due_ms: *due_ms };
            found.push((retry.position, retry.station(group, StationKind::Delayed, fate, true)));
        }
        found.sort_by_key(|(position, _)| *position);
        let mut stations = Vec::from_iter(found.into_iter().map(|(_, station)| station));
        // A search reads the newest copies, so it can miss only the failure of an original.
        if let [only] = &mut stations[..]
            && only.kind == StationKind::Original
            && only.fate.is_consumed()
            && !is_complete
        {
            only.fate = Fate::Untraceable;
        }
        Ok(stations)
    }

    /// Whether a retry or dead-letter topic was deleted with unread copies, since the message came.
    /// The key index of such a topic is gone.
    fn has_lost_copies(&self, group: &str) -> bool {
        let since_ms = self.named.map_or(self.trail.from_ms, |named| named.message.stored_ms);
        self.replica.tables().with_accounts(|accounts| {
            let own = accounts.books_of(group).filter(|(key, _)| names::topic_group(&key.topic.name) == Some(group));
            let closed = own.filter(|(_, book)| book.closed_with.is_some());
            closed.flat_map(|(_, book)| book.records("")).any(|record| record.at_ms >= since_ms)
        })
    }

    /// Returns the stations of some records in one topic, each with its log position.
    fn judged(&self, group: &Arc<str>, topic: &Topic, records: &[Stored]) -> Vec<(u64, Station)> {
        if records.is_empty() {
            return Vec::new();
        }
        let reader = Reader::new(self.replica, group, topic, &self.trail.topic);
        let judge = |stored: &Stored| {
            let (kind, popped) = (stored.kind(group), reader.popped(&stored.message));
            let is_held = popped.is_some();
            let fate = popped.unwrap_or_else(|| reader.unpopped(&stored.message, kind));
            (stored.position, stored.station(group, kind, fate, is_held))
        };
        records.iter().map(judge).collect()
    }

    /// Returns the newest copies in a retry or dead-letter topic, and whether those are all.
    fn copies_in(&self, topic: &Topic) -> Result<(Vec<Stored>, bool), Refusal> {
        let (mut positions, mut are_all) = (BTreeSet::new(), true);
        // Most groups have never failed, and a topic can have thousands of groups.
        for key in self.trail.keys().into_iter().filter(|_| topic.messages() > 0) {
            let (stored_ms, mut count) = (self.trail.from_ms..=u64::MAX, 0);
            let searched = self.replica.applied.keys.search(topic.key(), key, &stored_ms, &mut |position| {
                positions.insert(position);
                count += 1;
                if count < COPIES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            searched.map_err(|error| unreadable(&error))?;
            are_all &= count < COPIES_MAX;
        }
        // The named message may have no key under which the index lists it.
        let named = self.named.filter(|named| named.topic == **topic.name());
        let mut copies = Vec::from_iter(named.cloned());
        for position in positions.into_iter().filter(|position| named.is_none_or(|it| it.position != *position)) {
            let copy = record_at(self.replica, position)?.map(|record| Stored::of(&record)).transpose()?;
            copies.extend(copy.filter(|copy| copy.topic == **topic.name() && self.trail.meets(&copy.trail)));
        }
        Ok((copies, are_all))
    }
}
