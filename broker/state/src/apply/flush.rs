//! Flush: makes applied state durable, so that a restart replays little of the log, and then frees
//! disk space that is no longer needed.
//!
//! ```text
//! apply thread:  begin ------------- rounds continue ------------- done: the log may be deleted up to
//!                  |                                                 ^   the retention point of "begin"
//! any thread:      '--> sync queue files, record that in the store,  |
//!                       flush it; then remove, drop and punch -------'
//! ```
//! A flush frees only what had been deleted when it started, because later deletions are not yet
//! durable when it ends.

use std::sync::Arc;

use ledgermq_dledger::{ApplyError, FlushJob};

use super::consume_queue::ConsumeQueues;
use super::machine::{BrokerMachine, queue_failed, store_failed};
use crate::store::{Family, Kv, KvError, WriteBatch, rows};
use crate::tables::TopicKey;

/// Values that the state machine adopts when the running flush completes.
#[derive(Debug)]
pub(super) struct RunningFlush {
    /// Raft index up to which the flush makes the ConsumeQueue files durable.
    queues_synced: u64,
    /// Log position before which the log may be deleted once the flush has completed.
    released: u64,
}

/// The blocking disk work of a flush, which can run on any thread.
struct Job {
    kv: Arc<dyn Kv>,
    queues: ConsumeQueues,
    /// Raft index of the last entry whose effects this flush makes durable.
    at: u64,
    /// Whether this flush advances the Raft index up to which the ConsumeQueue files are durable,
    /// and so must record the new index in the key-value store.
    is_news: bool,
    /// Deleted topics whose queue files must be removed.
    dropped: Vec<TopicKey>,
    given_up: Option<DeletedData>,
}

/// Disk space to free because retention has deleted old messages.
struct DeletedData {
    /// Queues whose minimum offset has risen, each with the new minimum.
    raised: Vec<(TopicKey, u32, u64)>,
    /// Log position before which the key index is deleted: the start of its first retained run
    /// (sorted batch of keys).
    runs_from: u64,
}

impl BrokerMachine {
    pub(super) fn start_flush(&mut self) -> Result<FlushJob, ApplyError> {
        assert!(self.flushing.is_none(), "one flush at a time");
        let (at, kept) = (self.position, self.live.kept);
        let gives_up = self.can_free_space();
        if gives_up {
            self.index.finish_run(&mut self.batch).map_err(|error| self.store_failed(at, &error))?;
        }
        let runs_from = self.index.forget_before(kept.pos, &mut self.batch);
        self.queues.write_tails().map_err(|error| queue_failed(at, &error))?;
        self.store_applied()?;
        // A checkpoint needs the queue files unchanged until it has hard-linked them. Until then,
        // leave removing files and punching holes to a later flush.
        let is_linking = Arc::get_mut(&mut self.linking).is_none();
        let given_up = gives_up
            .then(|| DeletedData { raised: if is_linking { Vec::new() } else { self.take_unpunched() }, runs_from });
        let queues_synced = at.max(self.queues_synced);
        let needs_nothing = gives_up && self.needs_nothing_before(queues_synced, kept);
        self.flushing =
            Some(RunningFlush { queues_synced, released: if needs_nothing { kept.pos } else { self.released } });
        self.unflushed_bytes = 0;
        let job = Job {
            kv: Arc::clone(&self.kv),
            queues: self.queues.clone(),
            at,
            is_news: at > self.queues_synced,
            dropped: if is_linking { Vec::new() } else { std::mem::take(&mut self.dropped) },
            given_up,
        };
        Ok(Box::new(move || job.run()))
    }

    pub(super) fn end_flush(&mut self) {
        let RunningFlush { queues_synced, released } = self.flushing.take().expect("a flush is under way");
        (self.queues_synced, self.released) = (queues_synced, released);
    }
}

impl Job {
    fn run(self) -> Result<(), ApplyError> {
        let Job { kv, queues, at, is_news, dropped, given_up } = self;
        let kv_failed = |error: KvError| store_failed(&*kv, at, &error);
        queues.sync().map_err(|error| queue_failed(at, &error))?;
        if is_news {
            let mut batch = WriteBatch::default();
            batch.put(Family::Meta, rows::meta::QUEUES_SYNCED, &at.to_be_bytes());
            kv.write(&batch).map_err(kv_failed)?;
        }
        kv.flush().map_err(kv_failed)?;
        for topic in &dropped {
            queues.remove(topic).map_err(|error| queue_failed(at, &error))?;
        }
        let Some(DeletedData { raised, runs_from }) = given_up else { return Ok(()) };
        kv.drop_ingested(Family::Index, &runs_from.to_be_bytes()).map_err(kv_failed)?;
        for (key, queue, min) in &raised {
            queues.punch_before(key, *queue, *min).map_err(|error| queue_failed(at, &error))?;
        }
        Ok(())
    }
}
