//! Wakes parked pulls and pops, and the timer for delayed messages, when entries are applied.
//!
//! ```text
//! apply thread: Waker --> Mailbox (which queues have grown) --> run_woken: takes pulls and pops out and runs them
//! ```
//! The apply thread's work depends only on the applied entries, never on the number of waiting
//! clients.

use std::sync::Arc;

use ledgermq_protocol::names;
use ledgermq_protocol::remoting::headers::pop::ANY_QUEUE;
use ledgermq_state::apply::{ApplyObserver, QueueAdvance, Round, UNIT_LEN};
use ledgermq_state::delay::bell::TimerBell;
use ledgermq_state::tables::GroupQueue;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::long_poll::{ParkedRequests, QueueKey};
use super::parked::{ParkedPop, ParkedPull};

/// Maximum bytes of applied changes that wait to be matched against long-poll requests, about
/// 200,000 messages. Beyond that, all waiting requests are run again instead.
const NEWS_BYTES_MAX: usize = 4 << 20;

/// Wakes the tasks and requests that wait for new state. The apply thread calls it after each batch
/// of applied entries.
#[derive(Clone)]
pub struct Waker {
    pulls: Arc<ParkedRequests<ParkedPull>>,
    pops: Arc<ParkedRequests<ParkedPop>>,
    mailbox: Arc<Mailbox>,
    /// Raft index of the last applied entry.
    applied: watch::Sender<u64>,
    /// Raft index at the end of the last batch of applied entries that changed topics.
    topics_changed: watch::Sender<u64>,
    timer_bell: Arc<TimerBell>,
}

/// The channels on which tasks receive a [`Waker`]'s notifications about applied entries.
pub struct WakeReceivers {
    /// Applied changes for `handler/woken`, the task that runs parked requests again.
    pub mailbox: Arc<Mailbox>,
    /// Raft index of the last applied entry.
    pub applied: watch::Receiver<u64>,
    /// Raft index at the end of the last batch of applied entries that changed topics.
    pub topics_changed: watch::Receiver<u64>,
    /// Signal that wakes the timer when a delayed message has been applied.
    pub timer_bell: Arc<TimerBell>,
}

/// Passes applied changes, such as new messages, from the apply thread to the task that wakes
/// long-poll requests.
#[derive(Default)]
pub struct Mailbox {
    /// Applied changes that the task which wakes long polls has not taken yet. That task holds the
    /// lock only to swap them out.
    news: Mutex<News>,
    filled: Notify,
}

/// The changes by applied entries that concern the parked requests.
#[derive(Default)]
pub struct News {
    /// The queues that have grown.
    pub queues: Vec<QueueAdvance>,
    /// The deleted topics, each identified by the Raft index that created it.
    pub dropped: Vec<u64>,
    /// Queues in which a group's offset was reset.
    pub resets: Vec<GroupQueue>,
    /// Queues in which a group's popped, unacknowledged messages have changed.
    pub pops: Vec<GroupQueue>,
    /// Consumer groups that were created, changed or deleted.
    pub groups: Vec<Arc<str>>,
    /// Memory in bytes that the lists of applied changes use.
    bytes: usize,
    /// Whether all parked requests must run again, because any queue may have changed.
    pub wakes_all: bool,
}

impl Mailbox {
    /// Waits for applied changes, and swaps them with `news`, which the caller has emptied since
    /// the last call.
    pub async fn receive(&self, news: &mut News) {
        self.filled.notified().await;
        // Swapping hands the emptied lists back to the apply thread, so it rarely allocates.
        std::mem::swap(news, &mut *self.news.lock());
        news.bytes = 0;
    }

    fn post(&self, round: Round) {
        let bytes = |advance: &QueueAdvance| size_of::<QueueAdvance>() + advance.messages() * UNIT_LEN;
        let mut news = self.news.lock();
        news.bytes += round.queues.iter().map(bytes).sum::<usize>() + round.dropped.len() * size_of::<u64>();
        news.bytes += (round.resets.len() + round.pops.len()) * size_of::<GroupQueue>();
        news.bytes += round.groups.len() * size_of::<Arc<str>>();
        news.wakes_all |= round.is_snapshot || news.bytes > NEWS_BYTES_MAX;
        if !news.wakes_all {
            news.queues.extend(round.queues);
            news.dropped.extend(round.dropped.iter().map(|topic| topic.incarnation));
            news.resets.extend(round.resets);
            news.pops.extend(round.pops);
            news.groups.extend(round.groups);
        }
        drop(news);
        self.filled.notify_one();
    }
}

impl Waker {
    /// Creates a waker for these tables of parked pulls and pops.
    pub fn new(pulls: Arc<ParkedRequests<ParkedPull>>, pops: Arc<ParkedRequests<ParkedPop>>) -> (Self, WakeReceivers) {
        let (topics_changed, changed) = watch::channel(0);
        let (applied, last_applied) = watch::channel(0);
        let (mailbox, timer_bell) = (Arc::<Mailbox>::default(), Arc::<TimerBell>::default());
        let woken = WakeReceivers {
            mailbox: Arc::clone(&mailbox),
            applied: last_applied,
            topics_changed: changed,
            timer_bell: Arc::clone(&timer_bell),
        };
        (Self { pulls, pops, mailbox, applied, topics_changed, timer_bell }, woken)
    }
}

impl ApplyObserver for Waker {
    fn applied(&mut self, mut round: Round) {
        if let Some(due_ms) = round.timer_due_ms {
            self.timer_bell.ring(due_ms);
        }
        self.applied.send_replace(round.applied.index);
        if !round.topics.is_empty() {
            self.topics_changed.send_replace(round.applied.index);
        }
        // Report new messages only for queues on which a pull or pop may be waiting, to avoid
        // waking a thread needlessly. A pop of any topic may be waiting for a retry message.
        round.queues.retain(|advance| {
            self.pulls.may_wait(key_of(advance))
                || pops_may_wait(&self.pops, advance)
                || names::is_retry_topic(advance.topic.name())
        });
        let counts =
            [round.queues.len(), round.dropped.len(), round.resets.len(), round.pops.len(), round.groups.len()];
        if counts != [0; 5] || round.is_snapshot {
            self.mailbox.post(round);
        }
    }
}

/// Returns the key under which requests wait for the queue that has grown.
pub fn key_of(advance: &QueueAdvance) -> QueueKey {
    QueueKey { incarnation: advance.topic.incarnation(), queue_id: advance.queue as i32 }
}

/// Whether a pop may wait for the queue that has grown, or for any queue of its topic.
pub fn pops_may_wait(pops: &ParkedRequests<ParkedPop>, advance: &QueueAdvance) -> bool {
    pops.may_wait(key_of(advance)) || pops.may_wait(QueueKey { queue_id: ANY_QUEUE, ..key_of(advance) })
}

#[cfg(test)]
mod tests {
    use ledgermq_state::tables::TopicKey;

    use super::*;

    /// If the task that wakes parked requests is blocked, the pending changes must neither grow
    /// without limit nor be missed.
    #[test]
    fn a_full_mailbox_wakes_everybody() {
        let mailbox = Mailbox::default();
        let most = NEWS_BYTES_MAX / size_of::<u64>();
        for (topics, wakes_all) in [(most, false), (1, true)] {
            let dropped = vec![TopicKey { name: "T".into(), incarnation: 1 }; topics];
            mailbox.post(Round { dropped, ..Round::default() });
            let news = mailbox.news.lock();
            assert_eq!((news.dropped.len(), news.wakes_all), (most, wakes_all));
        }
    }
}
