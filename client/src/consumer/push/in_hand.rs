//! Tracks the messages of one queue that a listener or a send-back is working on. Reports slow
//! listeners in the log and the metrics.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;
use tokio::task::Id;
use tokio::time::Instant;
use tracing::warn;

use crate::consumer::delivery::Delivery;
use crate::core::Core;

/// Interval between checks of the listeners' running times. Most listeners finish between two
/// checks, and so never take the metrics lock.
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Running time after which a listener call is reported as slow.
const SLOW_AFTER: Duration = Duration::from_secs(60);

/// The messages of one queue that a listener is processing or that are being sent back to the
/// broker, by task.
pub(super) struct InProgress {
    core: Arc<Core>,
    by_task: HashMap<Id, Work>,
    listeners: usize,
    look_at: Instant,
}

struct Work {
    delivery: Delivery,
    /// The number of seeks in the queue when this task started. After a further seek, the task's
    /// result is ignored.
    seeks: u64,
    /// How long the listener call has been running; `None` if the task is sending the message back
    /// to the broker.
    listener: Option<Age>,
}

struct Age {
    since: Instant,
    in_metrics: bool,
    in_log: bool,
}

impl InProgress {
    pub(super) fn new(core: Arc<Core>) -> Self {
        Self { core, by_task: HashMap::new(), listeners: 0, look_at: Instant::now() }
    }

    pub(super) fn listeners(&self) -> usize {
        self.listeners
    }

    pub(super) fn give_backs(&self) -> usize {
        self.by_task.len() - self.listeners
    }

    pub(super) fn add_listener(&mut self, task: Id, delivery: Delivery, seeks: u64, since: Instant) {
        let listener = Some(Age { since, in_metrics: false, in_log: false });
        self.by_task.insert(task, Work { delivery, seeks, listener });
        self.listeners += 1;
        self.core.counters.listener_began();
    }

    pub(super) fn add_give_back(&mut self, task: Id, delivery: Delivery, seeks: u64) {
        self.by_task.insert(task, Work { delivery, seeks, listener: None });
    }

    /// Removes a finished task. Returns its message, and the number of seeks in the queue when the
    /// task started.
    pub(super) fn remove(&mut self, task: Id) -> (Delivery, u64) {
        let work = self.by_task.remove(&task).expect("each task has a message");
        if let Some(age) = &work.listener {
            self.listeners -= 1;
            age.end(&self.core);
        }
        (work.delivery, work.seeks)
    }

    /// Reports slow listeners if a check is due. Returns the time of the next check, or `None` if
    /// no listener is running.
    pub(super) fn look(&mut self, now: Instant) -> Option<Instant> {
        if self.listeners == 0 {
            return None;
        }
        if self.look_at <= now {
            self.look_at = now + AGE_CHECK_INTERVAL;
            for Work { delivery, listener, .. } in self.by_task.values_mut() {
                let Some(age) = listener else { continue };
                if !std::mem::replace(&mut age.in_metrics, true) {
                    self.core.counters.listener_runs_since(age.since);
                }
                if now - age.since >= SLOW_AFTER && !std::mem::replace(&mut age.in_log, true) {
                    self.core.counters.listener_slow();
                    warn_of(
                        delivery,
                        "a listener has run for a minute, and its queue's offset cannot advance until it finishes",
                    );
                }
            }
        }
        Some(self.look_at)
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.by_task.values().filter_map(|work| work.listener.as_ref()).for_each(|age| age.end(&self.core));
    }
}

impl Age {
    fn end(&self, core: &Core) {
        core.counters.listener_ended(self.in_metrics.then_some(self.since));
    }
}

/// Logs a warning with the message's queue, offset and id.
pub(super) fn warn_of(delivery: &Delivery, what: impl std::fmt::Display) {
    let MessageQueue { topic, broker_name, queue_id } = delivery.message_queue();
    warn!(topic, broker_name, queue = queue_id, offset = delivery.queue_offset(), id = &*delivery.id(), "{what}");
}
