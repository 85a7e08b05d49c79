//! Checks the leader's proposals to deliver, drop or copy pending delayed and half messages.
//! Ensures that each message is delivered or dropped only once, and assigns its new offset.
//!
//! A proposer looks up delayed or half messages in applied state and reports the applied index that
//! it saw. The leader's [`Claims`] record which messages later entries have delivered or dropped.
//! If two proposals compete for a message (a delivery and a recall, or a commit and a rollback),
//! the first in log order wins.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ledgermq_dledger::{FrameKind, LogPos, Verdict};
use ledgermq_protocol::message::record;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::item::{Answer, record_size, records_at, write_transition_front};
use super::projection::Projection;
use super::refusal::Refusal;
use crate::command::{Command, MoveTimers, TIMERS_PER_COMMAND_MAX, TimerRef};
use crate::plant::{self, Bug};

/// The leader remembers this many applied deliveries and removals of delayed or half messages. It
/// refuses a proposal that was prepared before the oldest one that it remembers.
const CLAIMS_KEPT: usize = 1 << 16;

/// Maximum encoded size in bytes of one reference to a delayed or half message in a `MoveTimers`
/// command.
const REF_LEN: usize = 24;

/// Fixed overhead in bytes of a log entry that holds both a command and messages: length fields,
/// the command's header and padding.
const FRONT_LEN: usize = 24;

/// What a proposal does with pending delayed or half messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Delivers delayed messages that are due. A message whose topic was deleted is dropped.
    Deliver,
    /// Copies pending delayed or half messages to the end of the log, so that retention can delete
    /// their segment.
    Carry,
    /// Drops delayed messages that their producer has recalled.
    Recall,
    /// Delivers a committed half message to its topic.
    Commit,
    /// Drops a half message that was rolled back.
    Rollback,
}

impl Purpose {
    /// Whether the proposal only drops delayed or half messages, and so writes no new record.
    fn drops(self) -> bool {
        matches!(self, Purpose::Recall | Purpose::Rollback)
    }

    /// Returns the refusal for a request whose message another log entry has already delivered or
    /// dropped. Returns `None` for a delivery or a copy, because no client waits for those.
    fn too_late(self) -> Option<Refusal> {
        match self {
            Purpose::Deliver | Purpose::Carry => None,
            Purpose::Recall => Some(too_late()),
            Purpose::Commit | Purpose::Rollback => Some(already_ended()),
        }
    }
}

/// A proposal to deliver or drop pending delayed or half messages, or to copy them to the log's
/// end.
#[derive(Debug)]
pub struct TimerItem {
    seen: u64,
    purpose: Purpose,
    moves: Vec<TimerMove>,
    /// The encoded `MoveTimers` command, set when the leader accepts the proposal.
    command: Bytes,
    store_ms: u64,
}

/// The delivery, drop or copy of one pending delayed or half message.
#[derive(Debug)]
pub struct TimerMove {
    /// Id of the delayed or half message that is delivered, dropped or copied.
    pub timer: TimerRef,
    /// The topic to which the delayed or half message is delivered or copied.
    pub topic: Arc<str>,
    /// The queue in the receiving topic. The leader replaces it if the topic has no such readable
    /// queue.
    pub queue: u32,
    /// The record that is appended for the delivered or copied message. Its offsets and store time
    /// are still blank. Empty if the message is dropped.
    pub record: BytesMut,
    /// For a delayed message: its real topic, and a Raft index at which that topic existed. Used to
    /// detect that the topic was deleted or recreated.
    sent_to: Option<(Arc<str>, u64)>,
    /// Queue offset of the delivered or copied message, set when the leader accepts the proposal.
    queue_offset: u64,
}

impl TimerMove {
    /// Returns the maximum number of log bytes needed to deliver or copy a delayed or half message
    /// of this size.
    pub fn log_bytes(record_bytes: u32) -> u64 {
        REF_LEN as u64 + u64::from(record_bytes)
    }

    /// Describes the delivery or copy of a delayed or half message, which writes `record` to
    /// `topic` and `queue`.
    pub fn new(timer: TimerRef, topic: Arc<str>, queue: u32, record: BytesMut) -> Self {
        TimerMove { timer, topic, queue, record, sent_to: None, queue_offset: 0 }
    }

    /// Ties the message to `topic`: if that topic is deleted, or was created after the log entry
    /// `index`, the message is dropped instead of being delivered or copied.
    pub fn bound_to_topic(self, topic: Arc<str>, index: u64) -> Self {
        TimerMove { sent_to: Some((topic, index)), ..self }
    }

    /// Returns a move that drops the delayed or half message `timer` instead of delivering or
    /// copying it.
    pub fn dropped(timer: TimerRef) -> Self {
        Self::new(timer, Arc::from(""), 0, BytesMut::new())
    }
}

impl TimerItem {
    /// Creates a proposal for delayed or half messages that were found pending at applied index
    /// `seen` or later.
    pub fn new(seen: u64, purpose: Purpose, moves: Vec<TimerMove>) -> Self {
        TimerItem { seen, purpose, moves, command: Bytes::new(), store_ms: 0 }
    }

    /// Returns the entry's approximate size in bytes, as the size hint of the proposal.
    pub fn size(&self) -> usize {
        FRONT_LEN + self.moves.iter().map(|one| REF_LEN + one.record.len()).sum::<usize>()
    }

    /// Returns what this proposal does with each pending message.
    pub fn moves(&self) -> &[TimerMove] {
        &self.moves
    }

    /// Returns the topics that get a committed half message.
    pub(super) fn committed_topics(&self) -> impl Iterator<Item = &str> {
        self.moves.iter().filter(|_| self.purpose == Purpose::Commit).map(|one| &*one.topic)
    }

    pub(super) fn kind(&self) -> FrameKind {
        if self.purpose.drops() { FrameKind::Command } else { FrameKind::Transition }
    }

    /// Appends the payload of this proposal's log entry to `out`. The payload begins at log
    /// position `at`.
    pub(super) fn write(&mut self, at: LogPos, out: &mut BytesMut) {
        if self.kind() == FrameKind::Command {
            return out.extend_from_slice(&self.command);
        }
        let start = out.len();
        write_transition_front(&self.command, out);
        for one in &self.moves {
            let here = out.len();
            let physical_offset = at.0 + (here - start) as u64;
            out.extend_from_slice(&one.record);
            record::patch(&mut out[here..], one.queue_offset as i64, physical_offset as i64, self.store_ms as i64);
        }
    }
}

/// The delayed and half messages whose delivery or removal the leader has already proposed, and
/// which it must not propose a second time.
#[derive(Debug, Default)]
pub(super) struct Claims {
    by_timer: HashMap<TimerRef, u64>,
    in_order: VecDeque<(u64, TimerRef)>,
    /// Raft index up to which the leader has forgotten which messages were delivered or dropped. A
    /// proposal based on older state must be refused.
    forgotten: u64,
}

impl Claims {
    /// Creates an empty list of the delayed and half messages that log entries have delivered or
    /// dropped. The state is applied up to the Raft index `applied`.
    pub(super) fn since(applied: u64) -> Self {
        Claims { forgotten: applied, ..Self::default() }
    }

    pub(super) fn add(&mut self, timer: TimerRef, index: u64) {
        self.by_timer.insert(timer, index);
        self.in_order.push_back((index, timer));
    }

    /// Returns the index of the entry that has delivered or dropped this message.
    fn of(&self, timer: &TimerRef) -> Option<u64> {
        self.by_timer.get(timer).copied().filter(|_| !plant::on(Bug::TimerClaimsIgnored))
    }

    pub(super) fn forget(&mut self, applied: u64) {
        while self.in_order.len() > CLAIMS_KEPT {
            let Some((index, timer)) = self.in_order.front().copied().filter(|(index, _)| *index <= applied) else {
                return;
            };
            self.in_order.pop_front();
            self.by_timer.remove(&timer);
            self.forgotten = index;
        }
    }
}

/// Validates a proposal for delayed or half messages. Keeps those that no other entry has delivered
/// or dropped, and omits the rest.
pub(super) fn admit_timers(
    projection: &mut Projection,
    applied: u64,
    item: &mut TimerItem,
    payload_max: usize,
    index: u64,
    now_ms: u64,
) -> Result<Verdict<Answer>, Refusal> {
    projection.claims.forget(applied);
    if item.seen < projection.claims.forgotten {
        let remark = "the delayed or half messages have changed since they were looked up: try again";
        return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
    }
    if let Some(too_late) = item.purpose.too_late() {
        let claimed = item.moves.iter().find_map(|one| projection.claims.of(&one.timer));
        if let Some(index) = claimed {
            // Refuse only once the entry that delivered or dropped the message is committed,
            // because that entry could still be lost.
            return Ok(Verdict::Join { index, answer: Answer::Refused(too_late) });
        }
    }
    let mut command = MoveTimers::default();
    match item.purpose {
        Purpose::Recall | Purpose::Rollback => command.dropped.extend(item.moves.iter().map(|one| one.timer)),
        Purpose::Commit => {
            // If a half message's topic is missing, refuse the commit. The message stays pending,
            // because the topic may be recreated.
            if let Some(homeless) = item.moves.iter().find(|one| !projection.topics.contains_key(&one.topic)) {
                let remark = format!("topic {} does not exist: create it, or roll the message back", homeless.topic);
                return Err(Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark));
            }
            retain_movable(projection, item, &mut command, payload_max, index, now_ms);
        }
        Purpose::Deliver | Purpose::Carry => {
            retain_movable(projection, item, &mut command, payload_max, index, now_ms);
            if !command.dropped.is_empty() {
                tracing::warn!(
                    count = command.dropped.len(),
                    index,
                    "delayed messages are dropped: their topics were deleted"
                );
            }
        }
    }
    if command.all().next().is_none() {
        return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, "none of these messages can be moved now"));
    }
    for timer in command.delivered.iter().chain(&command.dropped) {
        projection.claims.add(*timer, index);
    }
    let records = (command.delivered.len() + command.carried.len()) as u16;
    if records > 0 {
        projection.last_store_ms = now_ms.max(projection.last_store_ms);
        item.store_ms = projection.last_store_ms;
    }
    item.command = Command::MoveTimers(command).encode();
    let records_len = item.moves.iter().map(|one| one.record.len()).sum::<usize>();
    let len = match item.kind() {
        FrameKind::Command => item.command.len(),
        _ => records_at(item.command.len()) + records_len,
    };
    Ok(Verdict::Take { len, records })
}

/// Returns the refusal for a recall of a message that is no longer pending.
pub fn too_late() -> Refusal {
    Refusal::new(ResponseCode::ILLEGAL_OPERATION, "recall failed: the message is delivered or recalled already")
}

/// Returns the refusal for a decision on a half message that is no longer pending.
pub fn already_ended() -> Refusal {
    let remark = "find prepared transaction message failed: it is committed or rolled back already, or was never here";
    Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
}

/// Keeps in the proposal `item` only the delayed or half messages that can be written in this log
/// entry. Lists them in `command` in the same order, and assigns their queue offsets.
fn retain_movable(
    projection: &mut Projection,
    item: &mut TimerItem,
    command: &mut MoveTimers,
    payload_max: usize,
    index: u64,
    now_ms: u64,
) {
    let carries = item.purpose == Purpose::Carry;
    let mut len = FRONT_LEN;
    let mut taken = 0;
    item.moves.retain_mut(|one| {
        let is_early = !carries && one.timer.due_ms > now_ms && !plant::on(Bug::TimersEarly);
        let is_taken = projection.claims.of(&one.timer).is_some();
        let fits = len + REF_LEN + one.record.len() <= payload_max && taken < TIMERS_PER_COMMAND_MAX;
        if is_early || is_taken || !fits {
            return false;
        }
        taken += 1;
        len += REF_LEN;
        if let Some((topic, sent_index)) = &one.sent_to
            && projection.topics.get(topic).is_none_or(|topic| topic.incarnation > *sent_index)
        {
            command.dropped.push(one.timer);
            return false;
        }
        let Some(topic) = projection.topics.get_mut(&one.topic) else {
            if !carries {
                command.dropped.push(one.timer);
            }
            return false;
        };
        // A delivered message must go to a readable queue, even if its topic has shrunk. A message
        // that is only copied to the log's end keeps its queue.
        if !carries && one.queue >= topic.settings.read_queues {
            one.queue = topic.choose_queue();
            one.set_queue();
        }
        // If the topic has no such queue, the message stays pending.
        let Some(next) = topic.next.get_mut(one.queue as usize) else { return false };
        one.queue_offset = *next;
        *next += 1;
        topic.last_message_index = index;
        len += one.record.len();
        if carries {
            command.carried.push(one.timer)
        } else {
            command.delivered.push(one.timer)
        }
        true
    });
}

impl TimerMove {
    fn set_queue(&mut self) {
        assert_eq!(record_size(&self.record), self.record.len(), "one record");
        self.record[record::QUEUE_ID_AT..][..4].copy_from_slice(&self.queue.to_be_bytes());
    }
}
