//! Builds the leader's proposals for pending messages: delivering delayed messages that are due,
//! and copying delayed and half messages out of segments that retention will delete.
//!
//! These functions read the key-value store and the log, and block on the disk. Just before
//! proposing, the leader verifies that each delayed or half message is still pending.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ledgermq_dledger::LogPos;
use ledgermq_dledger::log::LogView;
use ledgermq_dledger::log::view::ViewError;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::{self, Message, RecordRef};
use ledgermq_protocol::names;

use crate::apply::TimerRows;
use crate::command::TimerRef;
use crate::plant::{self, Bug};
use crate::stamp::{Purpose, TimerItem, TimerMove};
use crate::store::KvError;
use crate::store_host::StoreHost;
use crate::tables::{Tables, TimerPlace};
use crate::wait::{TIMER_QUEUE, sent_ms};

/// Maximum number of delayed or half messages that one log entry delivers, or copies to the log's
/// end.
const MOVED_MAX: usize = 1_024;

/// A log entry that delivers or copies pending messages is full once their records total this many
/// bytes. A single message may be larger.
const MOVED_BYTES_MAX: usize = 1 << 20;

/// Maximum number of completely unreadable batches of messages that one search for due messages
/// skips.
const PAGES_MAX: usize = 16;

/// Maximum bytes of records that [`WaitingMessages::count_for`] reads, so that it ends within a
/// client's timeout.
const COUNTED_BYTES_MAX: u64 = 8 << 20;

/// Time in ms by which delayed messages are delivered too early when a test enables
/// [`Bug::TimersEarly`].
const EARLY_MS: u64 = 1_000;

/// Looks up pending delayed and half messages and their records.
#[derive(Clone)]
pub struct WaitingMessages {
    /// The key-value store's rows for the pending delayed and half messages.
    pub rows: TimerRows,
    /// The log that holds the records of the pending messages.
    pub log: LogView,
    /// The replica's applied in-memory state, used to look up topics.
    pub tables: Arc<Tables>,
    /// Address written as the store host of delivered messages.
    pub store_host: StoreHost,
}

/// The result of a search for delayed messages that are due.
#[derive(Debug, Default)]
pub struct DueMessages {
    /// The proposal that delivers the due messages found, if there are any.
    pub item: Option<TimerItem>,
    /// The first pending message at or after the start of the search, whether or not it is due.
    pub first: Option<TimerRef>,
    /// Due time of the first message that is not due yet, ms since 1970. `None` if there is no such
    /// message, or the search ended before reaching it.
    pub next_ms: Option<u64>,
    /// Number of due messages whose records cannot be read at the moment.
    pub unreadable: usize,
}

/// The result of a search for pending delayed and half messages before a log position.
#[derive(Debug)]
pub enum EarlierMessages {
    /// No delayed or half message is pending before the log position searched, and none can appear
    /// there later.
    Nothing,
    /// Pending delayed and half messages that must be copied to the log's end before retention can
    /// delete their segments.
    Messages(TimerItem),
    /// The log is not yet applied up to the position searched, or the records cannot be read at the
    /// moment.
    Unknown,
}

/// The pending messages of one topic, divided at a log position.
#[derive(Debug, Default)]
pub struct SplitWaiting {
    /// The delayed messages that were sent before the position. A full list ends the search.
    pub earlier: Vec<TimerRef>,
    /// Whether a delayed or half message was sent later. An unreadable one counts.
    pub has_later: bool,
}

impl SplitWaiting {
    /// Maximum length of [`Self::earlier`].
    const EARLIER_MAX: usize = 1 << 16;

    /// Whether the search has seen all pending messages.
    pub fn is_complete(&self) -> bool {
        self.earlier.len() < Self::EARLIER_MAX
    }
}

impl WaitingMessages {
    /// Finds the messages that are due at `now_ms` (ms since 1970), in order of due time, starting
    /// at `from`.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn due(&self, from: TimerRef, now_ms: u64) -> Result<DueMessages, KvError> {
        let now_ms = if plant::on(Bug::TimersEarly) { now_ms + EARLY_MS } else { now_ms };
        let seen = self.tables.applied_index();
        let (mut due, mut from) = (DueMessages::default(), from);
        for _ in 0..PAGES_MAX {
            let mut found = Page::default();
            self.rows.each_due(from, &mut |timer, place| {
                due.first.get_or_insert(timer);
                if timer.due_ms > now_ms {
                    due.next_ms = Some(timer.due_ms);
                    return ControlFlow::Break(());
                }
                found.add(timer, place)
            })?;
            let moves = found.moves(|timer, place, entries| self.delivered(timer, place, entries));
            due.unreadable += found.timers.len() - moves.len();
            if !moves.is_empty() {
                due.item = Some(TimerItem::new(seen, Purpose::Deliver, moves));
                break;
            }
            // If a full batch of messages is unreadable, skip it so that it does not block the
            // messages after it.
            let Some((last, _)) = found.timers.last().filter(|_| found.is_full()) else { break };
            from = TimerRef { first_pos: last.first_pos + 1, ..*last };
        }
        Ok(due)
    }

    /// Finds the pending delayed and half messages before log position `pos`, which is where the
    /// entry with Raft index `index` starts.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn before(&self, index: u64, pos: u64) -> Result<EarlierMessages, KvError> {
        if plant::on(Bug::TimersNotCarried) {
            return Ok(EarlierMessages::Nothing);
        }
        let seen = self.tables.applied_index();
        // Unapplied entries before `pos` may still add pending messages, so the search must wait
        // for them.
        if seen + 1 < index {
            return Ok(EarlierMessages::Unknown);
        }
        let mut found = Page::default();
        self.each_before(pos, |timer, place| found.add(timer, place))?;
        if found.timers.is_empty() {
            return Ok(EarlierMessages::Nothing);
        }
        let moves = found.moves(|timer, place, entries| self.carried(timer, place, entries));
        if moves.is_empty() {
            return Ok(EarlierMessages::Unknown);
        }
        Ok(EarlierMessages::Messages(TimerItem::new(seen, Purpose::Carry, moves)))
    }

    /// Returns the log position of the first pending delayed or half message, or `pos` if none lies
    /// before `pos`.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn first_pending_pos(&self, pos: u64) -> Result<u64, KvError> {
        let mut clear = pos;
        self.each_before(pos, |_, place| {
            clear = place.pos;
            ControlFlow::Break(())
        })?;
        Ok(clear)
    }

    /// Returns, for each of the ascending log positions in `borders`, the bytes needed to copy all
    /// pending messages before it to the log's end.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn bytes_before(&self, borders: &[u64]) -> Result<Vec<u64>, KvError> {
        let mut before = vec![0; borders.len()];
        let Some(last) = borders.last() else { return Ok(before) };
        let mut border = 0;
        self.each_before(*last, |_, place| {
            while borders[border] <= place.pos {
                border += 1;
                before[border] = before[border - 1];
            }
            before[border] += TimerMove::log_bytes(place.size);
            ControlFlow::Continue(())
        })?;
        // All positions in `borders` that lie after the last pending message get the same total.
        let all = before[border];
        before[border..].fill(all);
        Ok(before)
    }

    /// Returns the number of pending delayed and half messages that may be meant for `topic`. A
    /// message counts if its record is unreadable, or lies beyond a limit on the bytes read.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn count_for(&self, topic: &str) -> Result<u64, KvError> {
        let (pending, mut for_others, mut bytes) = (self.tables.waiting(), 0, 0);
        self.each_before(u64::MAX, |timer, place| {
            let is_for_other = |it: RecordRef<'_>| properties::get(it.properties(), name::REAL_TOPIC) != Some(topic);
            for_others += u64::from(self.inspect(timer, place, is_for_other).unwrap_or(false));
            bytes += u64::from(place.size);
            if bytes < COUNTED_BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok((pending.timers + pending.halves).saturating_sub(for_others))
    }

    /// Returns the pending messages for `topic` on both sides of the log position `pos`.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn split_at(&self, topic: &str, pos: u64) -> Result<SplitWaiting, KvError> {
        let mut split = SplitWaiting::default();
        self.each_before(u64::MAX, |timer, place| {
            let is_meant = |it: RecordRef<'_>| properties::get(it.properties(), name::REAL_TOPIC) == Some(topic);
            if timer.first_pos >= pos {
                split.has_later = split.has_later || self.inspect(timer, place, is_meant).unwrap_or(true);
            } else if !timer.is_half() && self.inspect(timer, place, is_meant).unwrap_or(false) {
                split.earlier.push(timer);
            }
            if split.is_complete() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(split)
    }

    /// Whether a delayed message for `topic` is pending that was sent after `time_ms`. A message
    /// counts if its record is unreadable, or the time of its send is unknown.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn has_delayed_since(&self, topic: &str, time_ms: u64) -> Result<bool, KvError> {
        let (from, mut is_found) = (self.first_pos_after(time_ms)?, false);
        self.rows.each_place(from, &mut |place, timer| {
            // A copy at the log's end has a new store time, but keeps its first position. A
            // position that retention has deleted tells no age.
            let is_meant = |it: RecordRef<'_>| {
                properties::get(it.properties(), name::REAL_TOPIC) == Some(topic)
                    && (timer.first_pos >= from || sent_ms(topic, it.properties()).is_none_or(|ms| ms > time_ms))
            };
            is_found = !timer.is_half() && self.inspect(timer, place, is_meant).unwrap_or(true);
            if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(is_found)
    }

    /// Bisects the log for a position before which no pending message was stored after `time_ms`.
    fn first_pos_after(&self, time_ms: u64) -> Result<u64, KvError> {
        let is_old = |it: RecordRef<'_>| it.store_timestamp_ms().unsigned_abs() <= time_ms;
        let (mut low, mut high) = (self.tables.kept().pos, self.log.published().0);
        while low < high {
            let (middle, mut old_pos) = (low.midpoint(high), None);
            self.rows.each_place(middle, &mut |place, timer| {
                old_pos = self.inspect(timer, place, is_old).unwrap_or(false).then_some(place.pos);
                ControlFlow::Break(())
            })?;
            match old_pos {
                Some(pos) => low = pos + 1,
                None => high = middle,
            }
        }
        Ok(low)
    }

    /// Applies `look` to the record of a pending message, or returns `None` if it is unreadable.
    fn inspect<T>(&self, timer: TimerRef, place: TimerPlace, look: impl FnOnce(RecordRef<'_>) -> T) -> Option<T> {
        let bytes = self.record(if timer.is_half() { names::HALF_TOPIC } else { names::TIMER_TOPIC }, place)?;
        RecordRef::decode(&bytes).ok().map(look)
    }

    fn each_before(
        &self,
        pos: u64,
        mut visit: impl FnMut(TimerRef, TimerPlace) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.rows.each_place(self.tables.kept().pos, &mut |place, timer| match place.pos < pos {
            true => visit(timer, place),
            false => ControlFlow::Break(()),
        })
    }

    /// Builds the part of a proposal that delivers a delayed message to its real topic.
    fn delivered(&self, timer: TimerRef, place: TimerPlace, entries: &mut Entries) -> Option<TimerMove> {
        let bytes = self.record(names::TIMER_TOPIC, place)?;
        let waiting = RecordRef::decode(&bytes).ok()?;
        let topic = properties::get(waiting.properties(), name::REAL_TOPIC)?;
        let queue: u32 = properties::get(waiting.properties(), name::REAL_QID)?.parse().ok()?;
        let message = Message {
            topic,
            queue_id: i32::try_from(queue).ok()?,
            store_host: self.store_host.get(),
            prepared_transaction_offset: 0,
            ..waiting.message()
        };
        let mut record = BytesMut::new();
        record::encode_with_crc(&message, waiting.stored_body_crc(), &mut record).ok()?;
        let (topic, index) = self.sent_to(topic, place, entries)?;
        Some(TimerMove::new(timer, Arc::clone(&topic), queue, record).bound_to_topic(topic, index))
    }

    /// Returns the name of a delayed message's target topic, and a Raft index at which that topic
    /// existed. The index distinguishes the topic from a later one of the same name.
    ///
    /// The index of the log entry that holds the message always qualifies, because a message is
    /// stored or copied only while its topic exists. But finding it costs log reads. So an already
    /// known earlier index is used if the current topic existed by then.
    fn sent_to(&self, topic: &str, place: TimerPlace, entries: &mut Entries) -> Option<(Arc<str>, u64)> {
        let pos = LogPos(place.pos);
        // The in-memory tables lag behind the key-value store. Until they have applied `pos`, they
        // may still hold a deleted topic of the same name.
        if pos < self.tables.applied().end()
            && let Some(topic) = self.tables.topic(topic)
        {
            let of_segment = self.log.segment_start(self.log.layout().base_of(pos)).map(|first| first.index);
            let earlier = entries.range(..=pos).next_back().map(|(_, index)| *index).max(of_segment);
            if let Some(index) = earlier.filter(|index| topic.incarnation() <= *index) {
                return Some((Arc::clone(topic.name()), index));
            }
        }
        let entry = self.log.frame_around(pos).ok()??;
        entries.insert(entry.pos, entry.index);
        Some((self.shared_name(topic), entry.index))
    }

    /// Returns a topic's name as an `Arc`. Allocates only if the topic does not exist.
    pub(crate) fn shared_name(&self, topic: &str) -> Arc<str> {
        self.tables.topic(topic).map_or_else(|| Arc::from(topic), |topic| Arc::clone(topic.name()))
    }

    /// Builds the part of a proposal that copies a pending message to the end of the log.
    fn carried(&self, timer: TimerRef, place: TimerPlace, entries: &mut Entries) -> Option<TimerMove> {
        let topic = if timer.is_half() { names::HALF_TOPIC } else { names::TIMER_TOPIC };
        let bytes = self.record(topic, place)?;
        let carried = TimerMove::new(timer, topic.into(), TIMER_QUEUE, BytesMut::from(&bytes[..]));
        if timer.is_half() {
            return Some(carried);
        }
        let waiting = RecordRef::decode(&bytes).ok()?;
        let (topic, index) = self.sent_to(properties::get(waiting.properties(), name::REAL_TOPIC)?, place, entries)?;
        Some(carried.bound_to_topic(topic, index))
    }

    /// Reads the record of a pending message of the system topic `topic`.
    pub fn record(&self, topic: &str, place: TimerPlace) -> Option<Bytes> {
        // Verify the checksum: local damage copied into a new entry would be replicated as valid
        // data.
        let bytes = match self.log.read_verified(LogPos(place.pos), place.size as usize) {
            Ok(bytes) => bytes,
            Err(error @ ViewError::Gone { .. }) => {
                tracing::debug!(pos = place.pos, %error, "a pending message was copied forward after its row was read");
                return None;
            }
            Err(error) => {
                tracing::warn!(pos = place.pos, %error, "a delayed or half message cannot be read; it stays pending \
                    until the log is repaired");
                return None;
            }
        };
        let record = RecordRef::decode(&bytes).ok();
        let is_it =
            record.is_some_and(|record| record.physical_offset() as u64 == place.pos && record.topic() == topic);
        if !is_it {
            tracing::error!(pos = place.pos, "found a different record at the position of a delayed or half message");
            return None;
        }
        Some(bytes)
    }
}

/// Cache of the Raft indexes of log entries by log position, used while building one batch of
/// delayed or half messages.
type Entries = BTreeMap<LogPos, u64>;

/// A batch of pending delayed or half messages that fits one log entry.
#[derive(Default)]
struct Page {
    timers: Vec<(TimerRef, TimerPlace)>,
    bytes: usize,
}

impl Page {
    fn add(&mut self, timer: TimerRef, place: TimerPlace) -> ControlFlow<()> {
        self.timers.push((timer, place));
        self.bytes += place.size as usize;
        if self.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn is_full(&self) -> bool {
        self.timers.len() == MOVED_MAX || self.bytes >= MOVED_BYTES_MAX
    }

    fn moves(&self, of: impl Fn(TimerRef, TimerPlace, &mut Entries) -> Option<TimerMove>) -> Vec<TimerMove> {
        let mut entries = Entries::new();
        self.timers.iter().filter_map(|(timer, place)| of(*timer, *place, &mut entries)).collect()
    }
}
