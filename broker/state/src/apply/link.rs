//! Applies a step of a link. The copied records that follow it are applied like any others.

use std::sync::Arc;

use ledgermq_dledger::ApplyError;

use super::machine::BrokerMachine;
use crate::command::{CommitOffsets, QueueStart, SetLink};
use crate::tables::{CommittedOffset, Effect};

impl BrokerMachine {
    pub(super) fn set_link(&mut self, index: u64, set: SetLink) -> Result<(), ApplyError> {
        let SetLink { link, starts, offsets, dropped } = set;
        // The copied messages keep their store times, which may precede those of deleted topics.
        if link.begins_after(self.live.link_stage) {
            self.live.last_store_ms = 0;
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
