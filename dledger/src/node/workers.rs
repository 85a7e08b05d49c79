//! The two threads that each group has for itself. A slow sync or a slow state machine therefore
//! delays only its own group.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::fatal;
use crate::apply::{self, Applier};
use crate::doorbell::Inbox;
use crate::faults::Faults;
use crate::group::PublishedState;
use crate::inbox::{ApplyRequest, ApplyWakeFlag, LoopEvent};
use crate::log::writer::LogWriter;
use crate::log_io::{self, IoRequest};
use crate::queue::{QueueReceiver, QueueSender, queue};
use crate::raft_loop::WorkQueues;
use crate::seam::StateMachine;
use crate::types::Slot;
use crate::worker::Worker;

/// A group's running log-io and apply threads.
pub(super) struct Workers<M> {
    pub(super) log_io: Worker<IoRequest, LogWriter>,
    pub(super) apply: Worker<ApplyRequest, Applier<M>>,
}

/// A group's log and state machine before their threads start.
pub(super) struct IdleWorkers<M> {
    writer: LogWriter,
    applier: Applier<M>,
    published: Arc<PublishedState>,
    log_io: (QueueSender<IoRequest>, QueueReceiver<IoRequest>),
    apply: (QueueSender<ApplyRequest>, QueueReceiver<ApplyRequest>),
    apply_wanted: Arc<ApplyWakeFlag>,
}

impl<M: StateMachine> IdleWorkers<M> {
    pub(super) fn new(writer: LogWriter, applier: Applier<M>, published: Arc<PublishedState>) -> Self {
        IdleWorkers { writer, applier, published, log_io: queue(), apply: queue(), apply_wanted: Arc::default() }
    }

    /// Returns the raft loop's ends of the queues.
    pub(super) fn queues(&self) -> WorkQueues {
        WorkQueues::new(self.log_io.0.clone(), self.apply.0.clone(), Arc::clone(&self.apply_wanted))
    }

    /// Starts both threads. Their reports fail only if the raft loop has ended.
    pub(super) fn start(self, slot: Slot, events: &Inbox<LoopEvent>, faults: &Arc<Faults>) -> io::Result<Workers<M>> {
        let IdleWorkers { mut writer, mut applier, published, log_io, apply, apply_wanted } = self;
        let group = writer.meta().identity.group;

        let (written, faults) = (events.clone(), Arc::clone(faults));
        let log_io = Worker::start("log-io", log_io.0, move || {
            let report = |number, durable| {
                drop(written.try_send(LoopEvent::Written { slot, number, durable, at: Instant::now() }))
            };
            log_io::run(&mut writer, &log_io.1, &faults, report).unwrap_or_else(|error| {
                fatal(&format!("the log of group {group} cannot be written: {error}; check the disk, then start again"))
            });
            writer
        })?;

        let applied = events.clone();
        let apply = Worker::start("apply", apply.0, move || {
            let result = apply::run(&mut applier, &apply.1, |at, keep_from| {
                published.applied.store(at.index, Ordering::Release);
                let _ = applied.put(LoopEvent::Applied { slot, at, keep_from });
                if apply_wanted.is_set() {
                    applied.ring();
                }
            });
            result
                .unwrap_or_else(|error| fatal(&format!("the state machine of group {group} cannot continue: {error}")));
            applier
        })?;
        Ok(Workers { log_io, apply })
    }
}
