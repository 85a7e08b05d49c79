//! Applies a step of a link. The copied records that follow it are applied like any others, and
//! the key index also gets their positions at the source.

use std::net::SocketAddr;
use std::sync::Arc;

use ledgermq_dledger::{ApplyError, Frame, FrameKind};
use ledgermq_protocol::message::record::{RecordRef, Records};

use super::machine::BrokerMachine;
use crate::command::{CommitOffsets, QueueStart, SetLink};
use crate::tables::{CommittedOffset, Effect};

/// A record that a link has copied, with its place at the source.
#[derive(Debug, Clone, Copy)]
pub struct CopiedRecord<'a> {
    /// The record in this Raft group's log.
    pub record: RecordRef<'a>,
    /// The broker that has stored the original.
    pub source_host: Option<SocketAddr>,
    /// The original's position in that broker's log.
    pub source_position: u64,
}

/// Returns the records of a log entry whose places at the source the entry has.
pub fn copied_records(frame: &Frame) -> Vec<CopiedRecord<'_>> {
    let parts = frame.split_transition().filter(|_| frame.kind == FrameKind::Transition);
    let Some(set) = parts.and_then(|(command, _)| SetLink::read(&command)) else { return Vec::new() };
    let places = set.sources.iter().flat_map(|run| {
        let host = run.store_host.parse().ok();
        run.positions.iter().map(move |position| (host, *position))
    });
    let records = Records::new(&frame.payload[frame.records_at()..]).map_while(Result::ok);
    let copied = |((source_host, source_position), record)| CopiedRecord { record, source_host, source_position };
    places.zip(records).map(copied).collect()
}

impl BrokerMachine {
    /// Indexes the source's positions in a log entry. Those of deleted topics are indexed too, so
    /// that a replay ends the runs of the key index where the first apply did.
    pub(super) fn index_source_positions(&mut self, frame: &Frame) {
        if !self.index.wants(frame.at.index) {
            return;
        }
        for CopiedRecord { record, source_position, .. } in copied_records(frame) {
            let (store_ms, physical_offset) = (record.store_timestamp_ms() as u64, record.physical_offset() as u64);
            self.index.push_source_position(source_position, store_ms, physical_offset);
        }
    }

    pub(super) fn set_link(&mut self, index: u64, set: SetLink) -> Result<(), ApplyError> {
        let SetLink { link, starts, offsets, dropped, sources: _ } = set;
        // The copied messages keep their store times, which may precede those of deleted topics.
        if link.begins_after(self.live.link_stage) {
            self.live.last_store_ms = 0;
        }
        // The consumers of a mirror bring the source's offsets along, which must stay valid.
        if self.live.link_stage.is_some_and(|stage| !stage.serves_clients()) {
            self.live.forget_former_positions(|_, _| true);
        }
        self.live.link_stage = Some(link.stage());
        self.live.effects.push(Effect::LinkSet(Arc::new(link)));
        starts.iter().try_for_each(|start| self.start_queue(index, start))?;
        offsets.iter().for_each(|commit| self.live.clear_mark(&commit.group));
        // The source's offsets count even where a consumer's commit would be ignored.
        self.live.set_offsets(CommitOffsets { offsets }, &self.tables, |live, key, offset| {
            live.resets.remove(key);
            Some(CommittedOffset { offset, is_reset: false })
        });
        for timer in dropped {
            if self.known(index, timer)?.is_some() {
                self.live.timers.set(timer, None);
            }
        }
        Ok(())
    }

    fn start_queue(&mut self, index: u64, start: &QueueStart) -> Result<(), ApplyError> {
        let queue = start.queue as usize;
        let Some(live) = self.live.topics.get_mut(start.topic.as_str()).filter(|it| it.next.get(queue) == Some(&0))
        else {
            let reason = format!("queue {queue} of topic {} is missing or has started already", start.topic);
            return Err(ApplyError::Malformed { index, reason });
        };
        (live.local[queue], live.next[queue]) = (start.offset, start.offset);
        self.live.effects.extend(live.change_history(|history| history.raise_first(start.queue, start.offset)));
        self.raised.push((live.topic.key().clone(), start.queue));
        Ok(())
    }
}
