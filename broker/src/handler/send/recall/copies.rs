//! Finds and drops the copies of a recalled message in one Raft group.
//!
//! A client repeats a send whose answer was lost, and gets a handle for the last copy only. But an
//! application may also send one message object several times on purpose, under the same unique
//! key. So a copy must also have the same body, tag, keys and delay, and be sent at about that
//! time. Other properties may differ, because tracing libraries set some anew for each attempt.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use ledgermq_dledger::{LogPos, Outcome};
use ledgermq_protocol::extension::field;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::recall::RecallHandle;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::RecallMessage;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::{Answer, Item, Purpose, Refusal, TimerItem, TimerMove, unreadable};

use crate::connection::ticket::failed;
use crate::handler::answer::confirm_leader;
use crate::handler::lookup::view_message;
use crate::reading::lane::Lane;
use crate::replica::Replica;

/// Maximum time in ms by which a copy is due before the recalled message. Deduplication expects
/// repeats for as long by default.
const EARLIER_MS_MAX: u64 = 600_000;

/// Maximum time in ms by which a copy is due after the recalled message. A slow node may store an
/// abandoned attempt after the repeat.
const LATER_MS_MAX: u64 = 60_000;

/// A handle of RocketMQ names the start of a slot in its timer wheel. A timer that has moved here
/// is due at the end of that slot.
const ROCKETMQ_SLOT_MS_MAX: u64 = 1_000;

/// Maximum number of key index hits, including hash collisions, that one search examines.
const SEARCHED_MAX: usize = 1_024;

/// Maximum number of searches for the copies. A search is repeated until it finds none waiting,
/// because a delivery or retention may have moved a copy meanwhile.
const SEARCHES_MAX: usize = 4;

/// A recalled message, as all Raft groups can recognise its copies.
#[derive(Debug, Clone)]
pub struct Recalled {
    /// The handle that the producer has sent.
    pub handle: RecallHandle,
    /// Hash of the message's body, tag, keys and requested delay.
    fingerprint: u64,
    /// The earliest due time of a copy, in ms since 1970.
    earliest_ms: u64,
    /// Whether `handle` is the client's. Otherwise another Raft group has derived it.
    has_clients_handle: bool,
}

/// What a recall has found in some Raft groups. The highest value describes them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Copies {
    /// No copy was waiting.
    None,
    /// All waiting copies are dropped.
    Dropped,
    /// A copy has already entered its topic. The waiting copies are dropped.
    Delivered,
}

impl Copies {
    pub(super) fn name(self) -> &'static str {
        match self {
            Copies::None => "none",
            Copies::Dropped => "dropped",
            Copies::Delivered => "delivered",
        }
    }

    /// Reads a response to [`Recalled::request_for`]. Returns `None` if the request has failed.
    pub fn of_response(answer: &RemotingCommand) -> Option<Self> {
        let named = answer.ext.get(field::RECALLED_COPIES);
        match answer.code {
            // An older release names no result. It serves the request as a client's recall.
            ResponseCode::SUCCESS => Some(
                [Copies::None, Copies::Delivered]
                    .into_iter()
                    .find(|it| named == Some(it.name()))
                    .unwrap_or(Copies::Dropped),
            ),
            ResponseCode::ILLEGAL_OPERATION | ResponseCode::TOPIC_NOT_EXIST => Some(Copies::None),
            _ => None,
        }
    }
}

impl Recalled {
    /// Describes the message that a handle of this Raft group names, whether or not it still waits.
    /// Returns `None` if the log has no such message.
    pub(super) async fn named_by(replica: &Arc<Replica>, handle: RecallHandle) -> Result<Option<Self>, Refusal> {
        let replica = Arc::clone(replica);
        Lane::LookUp.read("a recall", move || Self::find_named(&replica, handle)).await?
    }

    fn find_named(replica: &Replica, handle: RecallHandle) -> Result<Option<Self>, Refusal> {
        let slack_ms = if replica.tables().link().is_some() { ROCKETMQ_SLOT_MS_MAX } else { 0 };
        let named_ms = handle.due_ms as u64..=(handle.due_ms as u64).saturating_add(slack_ms);
        for pos in positions(replica, names::TIMER_TOPIC, &handle, 0..=u64::MAX)? {
            let Some(bytes) = record_at(replica, pos)? else { continue };
            let record = RecordRef::decode(&bytes).map_err(|error| unreadable(&error))?;
            if let Some(due_ms) = due_of(&record, &handle).filter(|due_ms| named_ms.contains(due_ms)) {
                // A message that was due before this send is no copy. An application has received
                // that message, and has sent it again.
                let sent_ms = record.store_timestamp_ms().unsigned_abs();
                let earliest_ms = due_ms.saturating_sub(EARLIER_MS_MAX).max(sent_ms + 1).min(*named_ms.start());
                return Ok(Some(Self {
                    fingerprint: fingerprint(&record),
                    earliest_ms,
                    handle,
                    has_clients_handle: true,
                }));
            }
        }
        Ok(None)
    }

    /// Returns the request that makes another Raft group drop its copies.
    pub fn request_for(&self, broker_name: &str) -> RemotingCommand {
        let handle = RecallHandle { broker_name: broker_name.to_owned(), ..self.handle.clone() };
        let header =
            RecallMessage { topic: handle.topic.clone(), recall_handle: handle.encode(), producer_group: None };
        let request = RemotingCommand::request(RequestCode::RECALL_MESSAGE, 0).with_header(&header);
        request.with_ext(field::RECALLED_COPIES, &format!("{}:{}", self.fingerprint, self.earliest_ms))
    }

    /// Reads the field that [`Self::request_for`] adds.
    pub(super) fn parse(handle: RecallHandle, text: &str) -> Option<Self> {
        let (fingerprint, earliest_ms) = text.split_once(':')?;
        let (fingerprint, earliest_ms) = (fingerprint.parse().ok()?, earliest_ms.parse().ok()?);
        Some(Self { handle, fingerprint, earliest_ms, has_clients_handle: false })
    }

    fn due_times(&self) -> RangeInclusive<u64> {
        self.earliest_ms..=(self.handle.due_ms as u64).saturating_add(LATER_MS_MAX)
    }

    fn has_copy_in(&self, bytes: &[u8]) -> bool {
        RecordRef::decode(bytes).is_ok_and(|record| {
            due_of(&record, &self.handle).is_some_and(|due_ms| self.due_times().contains(&due_ms))
                && fingerprint(&record) == self.fingerprint
        })
    }

    /// Whether the client's handle names a record of `replica`. Different messages have one handle
    /// if their unique keys and due times are equal, and the client may mean any of them.
    fn names(&self, replica: &Replica, bytes: &[u8]) -> bool {
        let due_ms = Some(self.handle.due_ms as u64);
        self.has_clients_handle
            && self.handle.broker_name == replica.identity().broker_name
            && RecordRef::decode(bytes).is_ok_and(|record| due_of(&record, &self.handle) == due_ms)
    }

    /// Returns the recall handle of a copy in `replica`.
    fn handle_of(&self, replica: &Replica, bytes: &[u8]) -> Option<RecallHandle> {
        let due_ms = due_of(&RecordRef::decode(bytes).ok()?, &self.handle)? as i64;
        Some(RecallHandle { broker_name: replica.identity().broker_name.clone(), due_ms, ..self.handle.clone() })
    }

    /// Drops the copies that wait in the Raft group that `replica` leads.
    pub(super) async fn drop_copies(self: &Arc<Self>, replica: &Arc<Replica>) -> Result<Copies, Refusal> {
        let mut found = Copies::None;
        for _ in 0..SEARCHES_MAX {
            // The barrier also waits until the entry that has dropped or taken a copy is applied.
            confirm_leader(replica).await?;
            let (recalled, reader) = (Arc::clone(self), Arc::clone(replica));
            let search = Lane::LookUp.read("a recall", move || recalled.search(&reader)).await?;
            let (item, handles) = match search? {
                Search::Waiting(item, handles) => (item, handles),
                Search::Delivered => return Ok(Copies::Delivered),
                Search::Nothing => return Ok(found),
                Search::Unreadable => continue,
            };
            match replica.log.call_item(Item::Timers(item)).await {
                Outcome::Answered(Answer::Done { .. }) => {
                    found = Copies::Dropped;
                    // An application may hold a copy's handle too, and must not be told that its
                    // recall comes too late.
                    let others = handles.into_iter().filter(|it| !self.has_clients_handle || *it != self.handle);
                    others.for_each(|handle| replica.clients.unfinished_recalls.add(handle));
                }
                // Another entry has taken one of the copies. The next search finds the rest.
                Outcome::Answered(Answer::Refused(refusal)) if refusal.code == ResponseCode::ILLEGAL_OPERATION => {}
                failure => return Err(failed(failure, replica.identity())),
            }
        }
        let remark = "recall failed: a copy of the message cannot be read or dropped now, try again";
        Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark))
    }

    /// Searches for waiting copies and, if there are none, for delivered ones. Blocks on the disk.
    fn search(&self, replica: &Replica) -> Result<Search, Refusal> {
        let (waiting, seen) = (&replica.applied.waiting, replica.tables().applied_index());
        let (mut moves, mut handles) = (Vec::new(), Vec::new());
        for pos in positions(replica, names::TIMER_TOPIC, &self.handle, 0..=u64::MAX)? {
            let row = waiting.rows.at(pos).map_err(|error| unreadable(&error))?;
            let Some((place, timer)) = row.filter(|(_, timer)| self.due_times().contains(&timer.due_ms)) else {
                continue;
            };
            let Some(bytes) = waiting.record(names::TIMER_TOPIC, place) else { return Ok(Search::Unreadable) };
            if self.has_copy_in(&bytes) || self.names(replica, &bytes) {
                moves.push(TimerMove::dropped(timer));
                handles.extend(self.handle_of(replica, &bytes));
            }
        }
        if !moves.is_empty() {
            return Ok(Search::Waiting(TimerItem::new(seen, Purpose::Recall, moves), handles));
        }
        for pos in positions(replica, &self.handle.topic, &self.handle, self.earliest_ms..=u64::MAX)? {
            if record_at(replica, pos)?.is_some_and(|bytes| self.has_copy_in(&bytes)) {
                return Ok(Search::Delivered);
            }
        }
        Ok(Search::Nothing)
    }
}

/// The result of one search for copies.
enum Search {
    /// Copies are waiting. The proposal drops them.
    Waiting(TimerItem, Vec<RecallHandle>),
    /// No copy waits, and one has entered its topic.
    Delivered,
    Nothing,
    /// A waiting message that may be a copy cannot be read.
    Unreadable,
}

/// Returns the log positions of a topic's records that may have the handle's unique key.
fn positions(
    replica: &Replica,
    topic: &str,
    handle: &RecallHandle,
    stored_ms: RangeInclusive<u64>,
) -> Result<Vec<u64>, Refusal> {
    let Some(topic) = replica.tables().topic(topic) else { return Ok(Vec::new()) };
    let mut positions = Vec::new();
    let searched = replica.applied.keys.search(topic.key(), &handle.unique_key, &stored_ms, &mut |pos| {
        positions.push(pos);
        if positions.len() == SEARCHED_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    searched.map(|()| positions).map_err(|error| unreadable(&error))
}

fn record_at(replica: &Replica, pos: u64) -> Result<Option<Bytes>, Refusal> {
    view_message::record(replica, LogPos(pos)).map_err(|error| unreadable(&error))
}

/// Returns the due time of a waiting or delivered record with the handle's topic and unique key.
fn due_of(record: &RecordRef<'_>, handle: &RecallHandle) -> Option<u64> {
    let property = |name| properties::get(record.properties(), name);
    let is_named = property(name::REAL_TOPIC)? == handle.topic && property(name::UNIQ_KEY)? == handle.unique_key;
    property(name::TIMER_OUT_MS).filter(|_| is_named)?.parse().ok()
}

fn fingerprint(record: &RecordRef<'_>) -> u64 {
    let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
    digest.update(&record.stored_body_crc().to_be_bytes());
    for property in
        [name::TAGS, name::KEYS, name::DELAY, name::TIMER_DELAY_SEC, name::TIMER_DELAY_MS, name::TIMER_DELIVER_MS]
    {
        digest.update(properties::get(record.properties(), property).unwrap_or_default().as_bytes());
        digest.update(&[0]);
    }
    digest.finalize()
}
