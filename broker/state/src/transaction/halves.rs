//! The leader's lookups of half messages: builds the proposal for a decision, and the check request
//! for an undecided message.
//!
//! These functions read applied rows and records, and block on the disk. Just before proposing, the
//! leader verifies that each message is still pending.

use std::cmp::Reverse;
use std::net::SocketAddr;
use std::ops::ControlFlow;

use bytes::BytesMut;
use ledgermq_protocol::message::id::offset_id;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::{self, Message, RecordRef};
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::transaction::CheckTransactionState;
use ledgermq_protocol::remoting::request_code::RequestCode;

use super::sender::Sender;
use crate::command::TimerRef;
use crate::delay::moves::WaitingMessages;
use crate::stamp::{Purpose, TimerItem, TimerMove};
use crate::store::KvError;
use crate::tables::{Half, TimerPlace};

/// Maximum number of half messages in one batch of transaction checks.
const CHECKED_MAX: usize = 512;

/// A batch of transaction checks takes no further message once its records total this many bytes. A
/// single message may be larger.
const CHECKED_BYTES_MAX: usize = 1 << 20;

/// Maximum number of producer groups without a producer that one search finds. Each costs a lookup.
const UNATTENDED_MAX: usize = 1_024;

/// A producer group that has due transaction checks, but no producer to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unattended {
    /// Name of the producer group.
    pub group: String,
    /// Time for which the group's oldest check has been due.
    pub overdue_ms: u64,
}

/// The decision on a half message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The half message is delivered to its topic.
    Commit,
    /// The half message is dropped.
    Rollback,
}

/// A pending half message, as found in applied state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundHalf {
    /// The applied Raft index, read just before this half message was looked up.
    seen: u64,
    /// Log position at which the message was first stored, which identifies it.
    pub first_pos: u64,
    /// Current location of the half message's record.
    pub place: TimerPlace,
    /// The half message's producer group and check state.
    pub half: Half,
}

impl FoundHalf {
    /// Returns the message id that the producer received. `record` supplies the store host.
    pub fn id(&self, record: &RecordRef<'_>) -> String {
        offset_id(record.store_host(), self.first_pos as i64)
    }
}

impl WaitingMessages {
    /// Finds the half message that was first stored at `pos`, or whose record is there now. Tools
    /// may use either position.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn half_at(&self, pos: u64) -> Result<Option<FoundHalf>, KvError> {
        let seen = self.tables.applied_index();
        let found = |first_pos| {
            let row = self.rows.half(first_pos)?;
            Ok(row.map(|(place, half)| FoundHalf { seen, first_pos, place, half }))
        };
        if let Some(found) = found(pos)? {
            return Ok(Some(found));
        }
        match self.rows.at(pos)? {
            Some((_, timer)) if timer.is_half() => found(timer.first_pos),
            _ => Ok(None),
        }
    }

    /// Visits half messages in the order of their first log position, starting at `from`, until the
    /// visitor breaks.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn each_half(&self, from: u64, visit: &mut dyn FnMut(FoundHalf) -> ControlFlow<()>) -> Result<(), KvError> {
        let seen = self.tables.applied_index();
        self.rows.each_half(from, &mut |first_pos, place, half| visit(FoundHalf { seen, first_pos, place, half }))
    }

    /// Builds the proposal that commits or rolls back a half message; `None` if its record cannot
    /// be read.
    pub fn decided(&self, found: &FoundHalf, decision: Decision) -> Option<TimerItem> {
        let timer = TimerRef::half(found.first_pos);
        let (purpose, moved) = match decision {
            Decision::Rollback => (Purpose::Rollback, TimerMove::dropped(timer)),
            Decision::Commit => {
                let bytes = self.record(names::HALF_TOPIC, found.place)?;
                let waits = RecordRef::decode(&bytes).ok()?;
                let HalfMessage { topic, queue, record, .. } =
                    own(&waits, found, sys_flag::TRANSACTION_COMMIT, self.store_host.get())?;
                (Purpose::Commit, TimerMove::new(timer, self.shared_name(topic), queue, record))
            }
        };
        Some(TimerItem::new(found.seen, purpose, vec![moved]))
    }

    /// Returns up to one batch of half messages whose transaction check is due at `now_ms` (ms
    /// since 1970) and whose producer group has a connected producer. The search starts after the
    /// producer group `behind`.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn unasked(
        &self,
        now_ms: u64,
        behind: &str,
        is_live: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<FoundHalf>, KvError> {
        let mut dues = Vec::new();
        self.rows.each_check(now_ms, behind, is_live, &mut |_, due_ms, first_pos| {
            dues.push((due_ms, first_pos));
            if dues.len() < CHECKED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let (mut unasked, mut bytes) = (Vec::new(), 0);
        for (due_ms, first_pos) in dues {
            let Some(found) = self.half_at(first_pos)?.filter(|found| found.half.next_check_ms == due_ms) else {
                continue;
            };
            bytes += found.place.size as usize;
            unasked.push(found);
            if bytes >= CHECKED_BYTES_MAX {
                break;
            }
        }
        Ok(unasked)
    }

    /// Returns the producer groups that have due checks and no connected producer, with the longest
    /// wait first. The search reads one row for each producer group.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn unattended(&self, now_ms: u64, is_live: &dyn Fn(&str) -> bool) -> Result<Vec<Unattended>, KvError> {
        let mut all: Vec<Unattended> = Vec::new();
        while all.len() < UNATTENDED_MAX {
            let (behind, mut next) = (all.last().map_or("", |last| &last.group), None);
            self.rows.each_check(now_ms, behind, &|group| !is_live(group), &mut |group, due_ms, _| {
                next = Some(Unattended { group: group.to_owned(), overdue_ms: now_ms - due_ms });
                ControlFlow::Break(())
            })?;
            let Some(next) = next else { break };
            all.push(next);
        }
        all.sort_by_key(|it| Reverse(it.overdue_ms));
        Ok(all)
    }

    /// Returns the producer that sent a half message, and the message's real topic; `None` if its
    /// record cannot be read.
    pub fn sender_and_topic(&self, found: &FoundHalf) -> Option<(Sender, String)> {
        let bytes = self.record(names::HALF_TOPIC, found.place)?;
        let waits = RecordRef::decode(&bytes).ok()?;
        Some((Sender::of(&waits), properties::get(waits.properties(), name::REAL_TOPIC)?.to_owned()))
    }

    /// Builds the CHECK_TRANSACTION_STATE request for a half message; `None` if its record cannot
    /// be read.
    pub fn question(&self, found: &FoundHalf, broker_name: &str) -> Option<RemotingCommand> {
        let bytes = self.record(names::HALF_TOPIC, found.place)?;
        let waits = RecordRef::decode(&bytes).ok()?;
        let HalfMessage { topic, mut record, unique_key, .. } = own(&waits, found, 0, waits.store_host())?;
        let (queue_offset, physical_offset) = (found.half.queue_offset as i64, found.first_pos as i64);
        record::patch(&mut record, queue_offset, physical_offset, waits.store_timestamp_ms());
        let header = CheckTransactionState {
            queue_offset,
            physical_offset,
            msg_id: unique_key.map(str::to_owned),
            transaction_id: unique_key.map(str::to_owned),
            offset_msg_id: Some(found.id(&waits)),
            topic: Some(topic.to_owned()),
            broker_name: Some(broker_name.to_owned()),
        };
        let question = RemotingCommand::oneway(RequestCode::CHECK_TRANSACTION_STATE, 0).with_header(&header);
        Some(question.with_body(record.freeze()))
    }
}

/// A half message re-encoded for its real topic.
struct HalfMessage<'a> {
    topic: &'a str,
    queue: u32,
    unique_key: Option<&'a str>,
    /// The record, with blank offsets and store time.
    record: BytesMut,
}

/// Re-encodes a half message for its real topic. Removes the broker's internal properties, and adds
/// the check count as RocketMQ does.
fn own<'a>(
    waits: &RecordRef<'a>,
    found: &FoundHalf,
    transaction: i32,
    store_host: SocketAddr,
) -> Option<HalfMessage<'a>> {
    let given = waits.properties();
    let topic = properties::get(given, name::REAL_TOPIC)?;
    let queue: u32 = properties::get(given, name::REAL_QID)?.parse().ok()?;
    let mut properties = given.to_owned();
    for own in [name::REAL_TOPIC, name::REAL_QID, name::TIMER_OUT_MS] {
        properties::remove(&mut properties, own);
    }
    if found.half.checks > 0 {
        // The check count property is shorter than the properties just removed, so it always fits.
        properties::set(&mut properties, name::TRANSACTION_CHECK_TIMES, &found.half.checks.to_string()).ok()?;
    }
    let is_committed = transaction == sys_flag::TRANSACTION_COMMIT;
    if is_committed {
        properties::remove(&mut properties, name::SENDER_ID);
    }
    let message = Message {
        topic,
        queue_id: i32::try_from(queue).ok()?,
        sys_flag: waits.sys_flag() & !sys_flag::TRANSACTION_MASK | transaction,
        store_host,
        prepared_transaction_offset: if is_committed { found.first_pos as i64 } else { 0 },
        properties: &properties,
        ..waits.message()
    };
    let mut record = BytesMut::new();
    record::encode_with_crc(&message, waits.stored_body_crc(), &mut record).ok()?;
    Some(HalfMessage { topic, queue, unique_key: properties::get(given, name::UNIQ_KEY), record })
}
