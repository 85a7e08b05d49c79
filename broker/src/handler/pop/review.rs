//! Wakes waiting pops for popped messages: those that become visible again, and those whose end
//! unblocks a queue.
//!
//! ```text
//! apply has changed a queue's popped messages --+
//! the queue's alarm is due ---------------------+--> review: set the next alarm, wake pops
//! ```
//! Three rules keep a message from waiting beside a pop that could get it:
//!
//! 1. A pop looks for messages once more after it is parked.
//! 2. Each change of a queue's popped messages, and each end of an invisible time, causes a review.
//! 3. A review that wakes a pop is repeated, because that pop may leave without the message.
//!
//! A queue in which nothing happens costs no time, even if it is blocked or abandoned.

use std::sync::Arc;

use ledgermq_broker_clients::long_poll::{PopKind, QueueKey};
use ledgermq_protocol::remoting::headers::pop::{ANY_QUEUE, MESSAGES_MAX};
use ledgermq_state::tables::{GroupQueue, HandedOutMessage, QueuePops, Topic};

use super::retries::{is_indexed, is_own_retry_queue};
use crate::replica::Replica;

/// Maximum number of reviews in one tick of the timer. A new leader reviews every queue with popped
/// messages, and must not hold up the timer's other work meanwhile.
const REVIEWS_PER_TICK_MAX: usize = 4_096;

/// Time in ms after which a pop looks again at a message that it has left to another member. No
/// event tells when the consumer group stops waiting for that member.
pub(crate) const HELD_UP_MS: u64 = 1_000;

/// Largest step back of the log's clock, in ms, that does not cause a review of all queues. A queue
/// is reviewed once more this long after a message has become visible, which covers such a step.
const SMALL_STEP_MS: u64 = 50;

/// Reviews the queues whose alarm is due. Called at each tick of the replica's timer.
pub fn review_due(replica: &Replica) {
    let alarms = &replica.clients.alarms;
    if !replica.serves() {
        replica.clients.retries.clear();
        return alarms.clear();
    }
    // A clock that was set back makes messages invisible again, and these have no alarm. The
    // clock is read second, so that a concurrent review cannot look like such a step.
    let (reviewed_ms, now_ms) = (alarms.reviewed_ms(), replica.log.clock_ms());
    if now_ms + SMALL_STEP_MS < reviewed_ms {
        alarms.clear();
        replica.clients.stuck.clear();
    }
    if alarms.begin_completion() {
        let all: Vec<GroupQueue> = replica.tables().with_pops(|pops| pops.iter().map(|(key, _)| key.clone()).collect());
        all.iter().for_each(|key| alarms.ring_by(key, now_ms));
        // A pop that is held up by another member's message sets its alarm when it parks.
        replica.clients.pops.wake_all(|_| {});
    }
    alarms.take_due(now_ms, REVIEWS_PER_TICK_MAX).iter().for_each(|key| review(replica, key));
}

/// Runs the pops again that a consumer group's new settings may have unblocked.
pub(crate) fn review_group(replica: &Replica, group: &Arc<str>) {
    if replica.serves() && replica.tables().group(group).is_some() {
        for key in replica.tables().with_pops(|pops| pops.of_group(group)) {
            replica.clients.pops.wake_group(&key, usize::MAX);
        }
    }
}

/// Makes unordered pops skip a consumer group's popped messages that only the store has, for a
/// while. A failing store then holds up no message of the log.
pub(crate) fn postpone_remote(replica: &Replica, group: &Arc<str>, topic: &Topic) {
    let held: Vec<(GroupQueue, Vec<u64>)> = replica.tables().with_pops(|pops| {
        let offsets = |(key, held): (&GroupQueue, &QueuePops)| (key.clone(), held.iter().map(|it| it.0).collect());
        pops.in_topic(group, topic.key()).map(offsets).collect()
    });
    for (key, mut offsets) in held {
        let remote = topic.remote_offsets(key.queue);
        offsets.retain(|offset| remote.contains(offset));
        if !offsets.is_empty() {
            replica.clients.stuck.put(&key, offsets, replica.log.clock_ms());
            review(replica, &key);
        }
    }
}

/// Sets a queue's next alarm, and wakes the pops that can get a message of the queue now.
pub(crate) fn review(replica: &Replica, key: &GroupQueue) {
    let alarms = &replica.clients.alarms;
    if !replica.serves() {
        // This change is not reviewed, so the replica must review all queues if it leads again.
        return alarms.clear();
    }
    let now_ms = replica.log.clock_ms();
    let review = Review::begin(replica, key, now_ms);
    if review.visible > 0 {
        alarms.note_maybe_pulled(key);
    }
    // A woken pop would create a deleted consumer group again.
    let Some(topic) = review.readable_topic().filter(|_| replica.tables().group(&key.group).is_some()) else { return };
    let first_unread =
        replica.tables().offset(&key.group, &key.topic, key.queue).max(Some(topic.min_offset(key.queue)));
    let has_unread = first_unread < Some(topic.next_offset(key.queue));
    let mut woken = Vec::new();
    if review.visible > 0 || has_unread {
        woken = replica.clients.pops.wake_kinds(key, |kind| review.pops_to_wake(kind, review.visible, has_unread));
    }
    if is_own_retry_queue(key) {
        woken.extend(review.wake_retry_readers());
    }
    if let Some(pause_ms) = woken.iter().map(|kind| if kind.stops_for_others { HELD_UP_MS } else { 0 }).min() {
        alarms.ring_by(key, now_ms + pause_ms);
    }
}

/// The popped messages of one consumer group and queue at one time.
struct Review<'a> {
    replica: &'a Replica,
    key: &'a GroupQueue,
    now_ms: u64,
    /// Number of messages that can be delivered again, up to one full pop.
    visible: usize,
    /// Whether an invisible message keeps ordered pops from the queue.
    is_blocked: bool,
}

impl<'a> Review<'a> {
    /// Reads a queue's popped messages, and replaces its alarm.
    fn begin(replica: &'a Replica, key: &'a GroupQueue, now_ms: u64) -> Self {
        let mut review = Self { replica, key, now_ms, visible: 0, is_blocked: false };
        // The alarm is set under the lock of the popped messages. Otherwise a slow review of an
        // older state could replace the alarm of a newer state.
        replica.tables().with_pops(|pops| {
            let Some(held) = pops.queue(key) else {
                replica.clients.retries.remove(key);
                return replica.clients.alarms.reviewed(key, now_ms, None);
            };
            let visible_ms = held.next_visible_ms(now_ms);
            let is_recent = held.next_visible_ms(now_ms.saturating_sub(SMALL_STEP_MS)).is_some_and(|ms| ms <= now_ms);
            let stuck_ms = replica.clients.stuck.next_end_ms(key, now_ms);
            let due_ms =
                [visible_ms, stuck_ms, is_recent.then_some(now_ms + SMALL_STEP_MS)].into_iter().flatten().min();
            replica.clients.alarms.reviewed(key, now_ms, due_ms);
            (review.visible, review.is_blocked) = (review.deliverable(held.visible(now_ms)), visible_ms.is_some());
        });
        review
    }

    /// Counts the messages that can be delivered again, up to one full pop.
    fn deliverable<'b>(&self, messages: impl Iterator<Item = (u64, &'b HandedOutMessage)>) -> usize {
        let stuck = self.replica.clients.stuck.of(self.key, self.now_ms);
        let due = messages.filter(|(offset, held)| held.visible_ms <= self.now_ms && !stuck.contains(offset));
        due.take(MESSAGES_MAX as usize).count()
    }

    /// Returns the queue's topic, unless pops cannot read the queue.
    fn readable_topic(&self) -> Option<Arc<Topic>> {
        let topic = self.replica.tables().topic(&self.key.topic.name)?;
        let settings = topic.settings();
        (*topic.key() == self.key.topic && settings.readable() && self.key.queue < settings.read_queues)
            .then_some(topic)
    }

    /// Returns how many pops of one kind to wake for `visible` popped messages. Unread messages
    /// concern only the kinds that a popped message can hold up.
    fn pops_to_wake(&self, kind: PopKind, visible: usize, has_unread: bool) -> usize {
        if kind.is_ordered && self.is_blocked {
            0
        } else if kind.is_ordered || kind.stops_for_others {
            usize::from(visible > 0 || has_unread)
        } else {
            visible
        }
    }

    /// Wakes the gRPC consumers that can get a message from this retry queue, and returns their
    /// kinds.
    fn wake_retry_readers(&self) -> Vec<PopKind> {
        let (Self { replica, key, .. }, pops, mut woken) = (self, &self.replica.clients.pops, Vec::new());
        if !is_indexed(replica, key) && pops.wake_retry_reader(&key.group) {
            woken.push(PopKind::default());
        }
        let names = if self.visible > 0 { replica.clients.retries.topics(key) } else { Vec::new() };
        for topic in names.iter().filter_map(|name| replica.tables().topic(name)) {
            let queue = QueueKey { incarnation: topic.incarnation(), queue_id: ANY_QUEUE };
            for rivals in pops.rivals(queue, Some(&key.group)).iter().filter(|rivals| rivals.kind.reads_retries) {
                let count = |held: &QueuePops| {
                    replica.clients.retries.search((key, topic.name()), held, |of_topic| self.deliverable(of_topic))
                };
                let visible = replica.tables().with_pops(|all| all.queue(key).map_or(0, count));
                if pops.wake_rivals(queue, rivals, self.pops_to_wake(rivals.kind, visible, false), |_| true, |_| {}) > 0
                {
                    woken.push(rivals.kind);
                }
            }
        }
        woken
    }
}
