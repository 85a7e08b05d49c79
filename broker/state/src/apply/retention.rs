//! Applies retention: raises the minimum offsets of queues, drops old parts of the key index, and
//! decides how much of the log this replica can delete.
//!
//! The retention command names a log position. The new minimum offsets are found in the
//! ConsumeQueues, or in the log where their entries are damaged, so all replicas get the same
//! result. Disk space is freed by the next flush, after which no crash can restore the old offsets.
//! A trim names the offsets of one topic itself, and frees no space. A topic with a history loses
//! messages only by a trim: the retention command raises just its first local offsets.
//!
//! ```text
//! command --> minimum offsets (round) --> flush: rows durable --> holes in queue files, runs dropped --> keep_from
//! ```

use std::collections::HashMap;
use std::sync::Arc;

use ledgermq_dledger::log::{LogView, ViewError};
use ledgermq_dledger::{ApplyError, LogPos};
use ledgermq_protocol::message::record::{Records, SYS_FLAG_AT};

use super::consume_queue::{QueueError, UNIT_LEN, Unit};
use super::live::UNTOUCHED;
use super::machine::{BrokerMachine, queue_failed};
use crate::books::DeletedRange;
use crate::command::TrimQueues;
use crate::tables::{Effect, FirstKeptFrame, TopicKey, lowest_mark};

/// Maximum number of queues per retention command whose new minimum offset is verified by reading
/// the log. These reads are mostly uncached and delay new messages. For further queues, only the
/// order of the ConsumeQueue entries is checked.
const VERIFIED_QUEUES_MAX: usize = 64;

impl BrokerMachine {
    /// Applies the retention command of entry `index`, which deletes all messages before the frame
    /// `kept`.
    pub(super) fn truncate(&mut self, index: u64, kept: FirstKeptFrame) -> Result<(), ApplyError> {
        if kept.pos <= self.live.kept.pos {
            return Ok(());
        }
        if let Some(timer) = self.first_waiting_before(index, kept.pos)? {
            // The command would delete a pending delayed or half message, which the leader should
            // have ruled out. All replicas find the same message and skip the command.
            tracing::error!(
                index,
                pos = kept.pos,
                ?timer,
                "log truncation skipped: a pending delayed or half message would be deleted"
            );
            return Ok(());
        }
        let mark = lowest_mark(self.live.topics.values().filter_map(|live| live.history.as_ref()));
        if mark < kept.index {
            tracing::error!(index, mark, "log truncation skipped: the history lacks messages that would be deleted");
            return Ok(());
        }
        // If the log starts later than this state expects, it belongs to a snapshot that is about
        // to be installed, and cannot be used to verify the queue files.
        let log = self.log.clone().filter(|log| log.first().1.0 <= self.live.kept.pos);
        self.live.kept = kept;
        self.live.effects.push(Effect::Truncated(kept));
        let keys: Vec<TopicKey> = self.live.topics.values().map(|live| live.topic.key().clone()).collect();
        let (mut checked, mut by_log) = (0, None);
        for key in keys {
            let mut deleted = Vec::new();
            for queue in 0..self.live.topics[&key.name].local.len() as u32 {
                let at = queue as usize;
                let live = &self.live.topics[&key.name];
                if live.local[at] == live.next[at] || live.local_pos[at] >= kept.pos {
                    continue;
                }
                let goes_whole = live.last_pos[at] < kept.pos;
                let found = if goes_whole { Ok((live.next[at], 0)) } else { self.first_from(&key, queue, kept.pos) };
                let (mut first, mut pos) = found.map_err(|error| queue_failed(index, &error))?;
                if let Some(log) = &log
                    && !goes_whole
                {
                    checked += 1;
                    let whole = self.units_intact_around(log, &key, queue, first, checked <= VERIFIED_QUEUES_MAX);
                    if !whole.map_err(|error| queue_failed(index, &error))? {
                        tracing::error!(topic = %key.name, queue, "damaged ConsumeQueue units: reading the log to \
                            find the queue's minimum offset");
                        let ends = by_log.get_or_insert_with(|| self.ends_before(log, kept));
                        first = ends.get(&(Arc::clone(&key.name), queue)).copied().unwrap_or(0);
                        first = self.pass_lost_before(&key, queue, first, kept.pos);
                        pos = 0;
                    }
                }
                let live = self.live.topics.get_mut(&key.name).expect("the topic was looked up above");
                live.local_pos[at] = pos;
                if first > live.local[at] {
                    deleted.push(DeletedRange { queue, offsets: live.local[at]..first });
                }
            }
            // The history keeps the messages that leave the log.
            if self.live.topics[&key.name].history.is_none() {
                self.live.book_deletion(&key, &deleted, &self.tables);
            }
            self.raise_local_offsets(&key, &deleted);
        }
        self.live.forget_deleted_pops(|_| true, &self.tables);
        Ok(())
    }

    /// Applies a trim of one topic.
    pub(super) fn trim(&mut self, trim: &TrimQueues) {
        let live = self.live.topics.get(trim.topic.as_str());
        let Some(live) = live.filter(|live| live.topic.incarnation() == trim.incarnation) else { return };
        let key = live.topic.key().clone();
        let firsts = (0..).zip(trim.first_offsets.iter().copied()).take(live.next.len());
        let deleted: Vec<DeletedRange> = firsts
            .map(|(queue, first)| DeletedRange { queue, offsets: live.first(queue)..first })
            .filter(|it| !it.offsets.is_empty() && it.offsets.end <= live.next[it.queue as usize])
            .collect();
        self.live.book_deletion(&key, &deleted, &self.tables);
        self.raise_local_offsets(&key, &deleted);
        let live = self.live.topics.get_mut(&key.name).expect("the topic was looked up above");
        self.live.effects.extend(live.change_history(|history| {
            deleted.iter().for_each(|it| history.raise_first(it.queue, it.offsets.end));
        }));
        self.live.forget_deleted_pops(|topic| *topic == key, &self.tables);
    }

    fn raise_local_offsets(&mut self, key: &TopicKey, deleted: &[DeletedRange]) {
        let live = self.live.topics.get_mut(&key.name).expect("the caller has looked the topic up");
        for DeletedRange { queue, offsets } in deleted {
            let local = &mut live.local[*queue as usize];
            *local = offsets.end.max(*local);
            self.raised.push((key.clone(), *queue));
        }
    }

    /// Searches a ConsumeQueue for the first message at or after log position `pos`, and returns
    /// its offset and position. Returns the queue's next offset and 0 if there is none.
    fn first_from(&self, key: &TopicKey, queue: u32, pos: u64) -> Result<(u64, u64), QueueError> {
        let live = &self.live.topics[&key.name];
        let (mut low, mut high) = (live.local[queue as usize], live.next[queue as usize]);
        // Probe the queue's first entry first: usually no message of the queue precedes `pos`, and
        // one read shows that.
        let (mut middle, mut first_pos) = (low, 0);
        while low < high {
            let found = self.unit_of(key, queue, middle)?.physical_offset;
            if found < pos {
                low = middle + 1;
            } else {
                (high, first_pos) = (middle, found);
            }
            middle = low + (high - low) / 2;
        }
        Ok((low, first_pos))
    }

    /// Returns the first local offset from `offset` on that is not lost before the position `pos`.
    fn pass_lost_before(&self, key: &TopicKey, queue: u32, offset: u64, pos: u64) -> u64 {
        let live = &self.live.topics[&key.name];
        let mut offset = offset.max(live.local[queue as usize]);
        while let Some(lost) = live.topic.lost().at(queue, offset).filter(|lost| lost.pos < pos) {
            offset = lost.end;
        }
        offset
    }

    /// Whether the ConsumeQueue entries on both sides of `first`, a new minimum offset found by
    /// binary search, are intact. That is enough to trust `first`: a search misled by a damaged
    /// entry ends next to a damaged entry.
    fn units_intact_around(
        &self,
        log: &LogView,
        key: &TopicKey,
        queue: u32,
        first: u64,
        with_records: bool,
    ) -> Result<bool, QueueError> {
        let live = &self.live.topics[&key.name];
        let (min, next) = (live.local[queue as usize], live.next[queue as usize]);
        // Log position at which the previous record ends.
        let mut end = log.first().1.0;
        for offset in first.saturating_sub(2).max(min)..(first + 2).min(next) {
            if live.topic.lost().contains(queue, offset) {
                continue;
            }
            let unit = self.unit_of(key, queue, offset)?;
            let is_in_order = unit.size > 0 && unit.physical_offset >= end;
            end = unit.physical_offset.saturating_add(u64::from(unit.size));
            if !is_in_order || end > log.published().0 {
                return Ok(false);
            }
            let is_beside = offset == first || offset + 1 == first;
            if with_records && is_beside && !unit_matches_record(log, &unit, queue, offset) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Scans the log before `kept`, and returns for each topic and queue the offset after its last
    /// message there. That part of the log still exists until the new minimum offsets are durable.
    fn ends_before(&self, log: &LogView, kept: FirstKeptFrame) -> HashMap<(Arc<str>, u32), u64> {
        let mut ends = HashMap::new();
        for frame in log.iter(log.first().0) {
            let frame = match frame {
                Ok(frame) if frame.at.index < kept.index => frame,
                Ok(_) => break,
                Err(error) => {
                    // The log scan failed, so use its partial result. That can only make a queue's
                    // minimum offset too low, which loses no messages and is corrected by the next
                    // retention command.
                    tracing::error!(%error, "cannot read the log: damaged queues may keep too low a minimum offset \
                        for now");
                    break;
                }
            };
            for record in Records::new(&frame.payload[frame.records_at()..]).flatten() {
                let live = self.live.topics.get(record.topic());
                // A record from before the topic's creation belongs to a deleted topic of the same
                // name.
                if let Some(live) = live.filter(|live| live.topic.incarnation() <= frame.at.index) {
                    let queue = (Arc::clone(live.topic.name()), record.queue_id() as u32);
                    ends.insert(queue, record.queue_offset() as u64 + 1);
                }
            }
        }
        ends
    }

    /// Returns the ConsumeQueue entry of a message. Those from the current batch of applied entries
    /// come from memory, since they are not yet in the file.
    pub(super) fn unit_of(&self, key: &TopicKey, queue: u32, offset: u64) -> Result<Unit, QueueError> {
        let live = &self.live.topics[&key.name];
        // No record could prove the file's unit of a lost offset.
        if let Some(lost) = live.topic.lost().at(queue, offset) {
            return Ok(Unit::placeholder(&lost));
        }
        let touched = live.touched[queue as usize];
        let fresh = (touched != UNTOUCHED).then(|| &self.touched[touched]).filter(|fresh| offset >= fresh.first);
        if let Some(fresh) = fresh {
            return Ok(fresh
                .units()
                .nth((offset - fresh.first) as usize)
                .expect("the offsets of a round are contiguous"));
        }
        let mut bytes = [0; UNIT_LEN];
        self.queues.read_bytes(key, queue, offset, &mut bytes)?;
        Ok(Unit::decode(&bytes))
    }

    /// Whether a flush now would free disk space. False while a flush or a write of the key index
    /// is running: waiting for those would block the apply thread.
    pub(super) fn can_free_space(&self) -> bool {
        self.live.kept.pos > self.released && self.flushing.is_none() && !self.index.is_writing()
    }

    /// Returns the queues whose minimum offset has risen since the last call, each with the new
    /// minimum.
    pub(super) fn take_unpunched(&mut self) -> Vec<(TopicKey, u32, u64)> {
        let raised = std::mem::take(&mut self.unpunched);
        let start = |(key, queue): (TopicKey, u32)| {
            let live = self.live.topics.get(&key.name).filter(|live| *live.topic.key() == key)?;
            Some((key, queue, live.local[queue as usize]))
        };
        raised.into_iter().filter_map(start).collect()
    }

    /// Whether a restart would replay no frame before `kept`, assuming that the store and the queue
    /// files are durable up to `queues_synced`.
    pub(super) fn needs_nothing_before(&self, queues_synced: u64, kept: FirstKeptFrame) -> bool {
        queues_synced.min(self.index.recorded()) + 1 >= kept.index
    }

    /// Returns the log position before which the log may be deleted. Valid right after the state
    /// has been opened, when everything in the store is durable. This is the initial value of
    /// [`ledgermq_dledger::StateMachine::keep_from`].
    pub(super) fn released_at_start(&self) -> LogPos {
        LogPos(if self.needs_nothing_before(self.queues_synced, self.live.kept) { self.live.kept.pos } else { 0 })
    }
}

/// Whether a ConsumeQueue entry points to the right message. If the log itself is unreadable there,
/// the entry is assumed to be right.
fn unit_matches_record(log: &LogView, unit: &Unit, queue: u32, offset: u64) -> bool {
    match log.read_verified(LogPos(unit.physical_offset), SYS_FLAG_AT) {
        Ok(record) => unit.leads_to(&record, queue, offset),
        Err(ViewError::Gone { .. } | ViewError::OutOfRange { .. }) => false,
        Err(ViewError::Corrupt { .. } | ViewError::Io { .. }) => true,
    }
}
