//! Deduplication on the leader: decides whether a message is already stored, and builds the
//! response for a duplicate.
//!
//! The leader looks for duplicates in two places: the topic's [`DedupWindow`] has the applied
//! messages, and [`InFlightCopies`] has those that are proposed but not yet applied. A message
//! enters the window before the applied index moves past it, so it is always in at least one of
//! them.

use std::collections::{HashMap, VecDeque};

use ledgermq_dledger::Verdict;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::Records;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::item::{Answer, SendItem, SendReceipt};
use super::projection::{ANY_INCARNATION, Projection};
use super::refusal::Refusal;
use crate::command::{DedupLimits, PutTopic};
use crate::dedup::copy_id;
use crate::plant::{self, Bug};
use crate::tables::{CopyId, DedupWindow, FirstCopy, Tables};

/// Maximum memory for deduplication on each replica of a Raft group: the sum of
/// `dedup.window.bytes` over its topics.
pub const DEDUP_BYTES_MAX: u64 = 1 << 30;

/// The messages of a deduplicating topic that this leader has proposed and that are not applied
/// yet, or were applied only recently.
#[derive(Debug)]
pub(super) struct InFlightCopies {
    limits: DedupLimits,
    taken: HashMap<CopyId, AdmittedCopy>,
    in_order: VecDeque<CopyId>,
}

#[derive(Debug, Clone, Copy)]
struct AdmittedCopy {
    /// Raft index of the log entry that holds the message.
    index: u64,
    copy: FirstCopy,
    /// Whether the message's log entry has been written, so that its physical offset is known.
    is_placed: bool,
}

impl InFlightCopies {
    pub(super) fn new(limits: DedupLimits) -> Self {
        InFlightCopies { limits, taken: HashMap::new(), in_order: VecDeque::new() }
    }

    /// Keeps these in-flight messages but adopts the deduplication limits of `other`.
    pub(super) fn with_limits_of(self, other: &Self) -> Self {
        InFlightCopies { limits: other.limits, ..self }
    }

    /// Decides how to answer a send that duplicates earlier messages; returns `None` if the send is
    /// new. `window` must hold all remembered message ids up to the Raft index `applied`.
    pub(super) fn find(
        &mut self,
        send: &mut SendItem,
        window: Option<&DedupWindow>,
        applied: u64,
        store_ms: u64,
    ) -> Result<Option<Verdict<Answer>>, Refusal> {
        if send.ids.is_empty() {
            send.ids = ids_of(send)?;
        }
        self.forget(applied);
        let known = |id: &CopyId| {
            let in_flight = self.taken.get(id).copied().filter(|_| !plant::on(Bug::DedupForgetsFlight));
            in_flight.or_else(|| {
                let copy = window?.find(id, store_ms, &self.limits)?;
                Some(AdmittedCopy { index: applied, copy, is_placed: true })
            })
        };
        let copies: Vec<AdmittedCopy> = send.ids.iter().filter_map(known).collect();
        let Some(first) = copies.first() else { return Ok(None) };
        if copies.len() < send.ids.len() {
            let (stored, all) = (copies.len(), send.ids.len());
            let remark =
                format!("{stored} of the {all} messages of the batch are stored already: send the others separately");
            return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark));
        }
        if copies.iter().any(|copy| !copy.is_placed) {
            return Ok(Some(Verdict::Settle));
        }
        let index = copies.iter().map(|copy| copy.index).max().unwrap_or(applied);
        let sent = SendReceipt {
            index,
            queue_id: first.copy.queue,
            queue_offset: first.copy.queue_offset,
            physical_offset: first.copy.physical_offset,
            more_physical_offsets: copies[1..].iter().map(|copy| copy.copy.physical_offset).collect(),
            store_timestamp_ms: first.copy.store_ms,
            due_ms: None,
        };
        let answer = Answer::Sent(sent);
        Ok(Some(if index <= applied { Verdict::Refuse(answer) } else { Verdict::Join { index, answer } }))
    }

    /// Remembers the messages of an accepted send, with their queue and offsets, so that duplicates
    /// are detected before the send is applied.
    pub(super) fn take(&mut self, send: &SendItem) {
        let SendReceipt { index, queue_id: queue, queue_offset, store_timestamp_ms: store_ms, .. } = send.sent;
        for (n, id) in send.ids.iter().enumerate() {
            let copy = FirstCopy { queue, queue_offset: queue_offset + n as u64, physical_offset: 0, store_ms };
            self.taken.insert(*id, AdmittedCopy { index, copy, is_placed: false });
            self.in_order.push_back(*id);
        }
    }

    /// Records the physical offsets of a send's messages.
    pub(super) fn place(&mut self, send: &SendItem) {
        let positions =
            std::iter::once(send.sent.physical_offset).chain(send.sent.more_physical_offsets.iter().copied());
        for (id, physical_offset) in send.ids.iter().zip(positions) {
            let taken = self.taken.get_mut(id).expect("a send is admitted before it is written");
            taken.copy.physical_offset = physical_offset;
            taken.is_placed = true;
        }
    }

    /// Drops the in-flight messages up to index `applied`, which are now in the topic's
    /// deduplication window.
    fn forget(&mut self, applied: u64) {
        while let Some(id) = self.in_order.front()
            && self.taken.get(id).is_none_or(|taken| taken.index <= applied)
        {
            self.taken.remove(id);
            self.in_order.pop_front();
        }
    }
}

/// Returns the deduplication ids of a send's messages.
fn ids_of(send: &SendItem) -> Result<Vec<CopyId>, Refusal> {
    let illegal = |what: &str| {
        let remark = format!("topic {} stores each message once, by its UNIQ_KEY: {what}", send.topic);
        Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark)
    };
    if !send.is_named {
        return Err(illegal("this message has none"));
    }
    let mut ids = Vec::with_capacity(send.count);
    for record in Records::new(&send.records) {
        let record = record.expect("records are encoded here");
        let unique_key = properties::get(record.properties(), name::UNIQ_KEY);
        ids.push(copy_id(unique_key.ok_or_else(|| illegal("a message of the batch has none"))?, &record));
    }
    if ids.len() > 1 {
        let mut sorted = ids.clone();
        sorted.sort_unstable();
        if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(illegal("two messages of the batch have the same one"));
        }
    }
    Ok(ids)
}

/// Returns the applied message ids that a topic remembers for deduplication. `incarnation` is the
/// Raft index that created the topic, which distinguishes it from a recreated one.
pub(super) fn window_of(tables: &Tables, topic: &str, incarnation: u64) -> Option<DedupWindow> {
    let topic = tables.topic(topic).filter(|topic| [ANY_INCARNATION, topic.incarnation()].contains(&incarnation))?;
    topic.dedup().cloned()
}

/// Validates a topic's deduplication attributes, and checks them against the Raft group's memory
/// limit for deduplication.
pub(super) fn check_put(projection: &Projection, put: &PutTopic) -> Result<(), Refusal> {
    let refused = |remark: String| Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    let limits = match put.settings.dedup() {
        Ok(None) => return Ok(()),
        Ok(Some(limits)) => limits,
        Err(error) => return refused(error.to_string()),
    };
    if names::is_retry_topic(&put.topic) || names::is_dlq_topic(&put.topic) {
        return refused(format!(
            "topic {} cannot store each message once (dedup): a retry or dead-letter topic must accept the same \
             message repeatedly",
            put.topic
        ));
    }
    let others = projection.topics.iter().filter(|(name, _)| ***name != *put.topic);
    let others: u64 = others.filter_map(|(_, topic)| Some(topic.dedup.as_ref()?.limits.window_bytes)).sum();
    if others + limits.window_bytes > DEDUP_BYTES_MAX {
        return refused(format!(
            "the dedup windows of this Raft group may use {DEDUP_BYTES_MAX} bytes in total, and other topics \
             already use {others} bytes: lower dedup.window.bytes"
        ));
    }
    Ok(())
}
