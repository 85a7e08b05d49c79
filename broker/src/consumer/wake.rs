//! From apply to the pulls and pops that wait, and to the timer's bell.
//!
//! ```text
//! apply thread: Waker --> Mailbox (which queues have grown) --> run_woken: takes pulls and pops out and runs them
//! ```
//! The work of the apply thread depends on the round alone, never on the number of waiting clients.

use std::sync::Arc;

use ledgermq_protocol::remoting::headers::pop::ANY_QUEUE;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::coop::consume_budget;

use super::long_poll::{ParkedPulls, QueueKey};
use crate::apply::{ApplyObserver, QueueAdvance, Round, UNIT_LEN};
use crate::delay::bell::TimerBell;
use crate::handler::pop::ParkedPop;
use crate::handler::pop_wake;
use crate::handler::pull::{ParkedPull, run_again};
use crate::replica::Replica;

/// Most bytes of news in a mailbox: some 200,000 messages. Beyond that all parked requests are run again.
const NEWS_BYTES_MAX: usize = 4 << 20;

/// Told of every applied round, on the apply thread.
#[derive(Clone)]
pub struct Waker {
    pulls: Arc<ParkedPulls<ParkedPull>>,
    pops: Arc<ParkedPulls<ParkedPop>>,
    mailbox: Arc<Mailbox>,
    /// Raft index of the last round.
    applied: watch::Sender<u64>,
    /// Raft index of the last round that changed topics.
    topics_changed: watch::Sender<u64>,
    timer_bell: Arc<TimerBell>,
}

/// The receiving ends of a [`Waker`].
pub struct Woken {
    /// For [`run_woken`].
    pub mailbox: Arc<Mailbox>,
    /// Raft index of the last round.
    pub applied: watch::Receiver<u64>,
    /// Raft index of the last round that changed topics.
    pub topics_changed: watch::Receiver<u64>,
    /// Rung for delayed messages that have come.
    pub(crate) timer_bell: Arc<TimerBell>,
}

/// Changes that apply has made and that parked requests have not seen yet.
#[derive(Default)]
pub struct Mailbox {
    /// The receiver holds the lock for one swap.
    news: Mutex<News>,
    filled: Notify,
}

#[derive(Default)]
struct News {
    queues: Vec<QueueAdvance>,
    /// Incarnations of deleted topics.
    dropped: Vec<u64>,
    /// Bytes of both lists.
    bytes: usize,
    /// Any queue may have changed.
    wakes_all: bool,
}

impl Mailbox {
    fn post(&self, round: Round) {
        let bytes = |advance: &QueueAdvance| size_of::<QueueAdvance>() + advance.messages() * UNIT_LEN;
        let mut news = self.news.lock();
        news.bytes += round.queues.iter().map(bytes).sum::<usize>() + round.dropped.len() * size_of::<u64>();
        news.wakes_all |= round.is_snapshot || news.bytes > NEWS_BYTES_MAX;
        if !news.wakes_all {
            news.queues.extend(round.queues);
            news.dropped.extend(round.dropped.iter().map(|topic| topic.incarnation));
        }
        drop(news);
        self.filled.notify_one();
    }
}

impl Waker {
    /// A waker for one table of each.
    pub fn new(pulls: Arc<ParkedPulls<ParkedPull>>, pops: Arc<ParkedPulls<ParkedPop>>) -> (Self, Woken) {
        let (topics_changed, changed) = watch::channel(0);
        let (applied, last_applied) = watch::channel(0);
        let (mailbox, timer_bell) = (Arc::<Mailbox>::default(), Arc::<TimerBell>::default());
        let woken = Woken {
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
        // A round that no client waits for wakes no thread.
        round.queues.retain(|advance| self.pulls.may_wait(key_of(advance)) || pops_may_wait(&self.pops, advance));
        if !round.queues.is_empty() || !round.dropped.is_empty() || round.is_snapshot {
            self.mailbox.post(round);
        }
    }
}

fn key_of(advance: &QueueAdvance) -> QueueKey {
    QueueKey { incarnation: advance.topic.incarnation(), queue_id: advance.queue as i32 }
}

fn pops_may_wait(pops: &ParkedPulls<ParkedPop>, advance: &QueueAdvance) -> bool {
    pops.may_wait(key_of(advance)) || pops.may_wait(QueueKey { queue_id: ANY_QUEUE, ..key_of(advance) })
}

/// Runs the pulls and pops that the news in the mailbox concern, until the task is aborted.
pub async fn run_woken(replica: Arc<Replica>, mailbox: Arc<Mailbox>) {
    let mut news = News::default();
    loop {
        mailbox.filled.notified().await;
        // The emptied lists go back, so apply seldom allocates.
        std::mem::swap(&mut news, &mut *mailbox.news.lock());
        news.bytes = 0;
        for advance in news.queues.drain(..) {
            if pops_may_wait(&replica.pops, &advance) {
                pop_wake::wake_for_new(&replica, &advance);
            }
            let pulls = replica.pulls.wake(key_of(&advance), |pull| pull.wants(advance.first, advance.units()));
            rerun_all(&replica, pulls, Vec::new()).await;
        }
        for incarnation in news.dropped.drain(..) {
            rerun_all(&replica, replica.pulls.wake_topic(incarnation), replica.pops.wake_topic(incarnation)).await;
        }
        if std::mem::take(&mut news.wakes_all) {
            rerun_all(&replica, replica.pulls.take_all(), replica.pops.take_all()).await;
        }
    }
}

/// Lets other tasks run in between: one message may wake thousands of pulls.
async fn rerun_all(replica: &Arc<Replica>, pulls: Vec<ParkedPull>, pops: Vec<ParkedPop>) {
    pops.into_iter().for_each(|parked| pop_wake::run_again(replica, parked));
    for pull in pulls {
        rerun(replica, pull);
        consume_budget().await;
    }
    consume_budget().await;
}

/// Runs a pull again, at once when its client keeps up with reading, else as soon as it does.
pub(crate) fn rerun(replica: &Arc<Replica>, pull: ParkedPull) {
    let connection = Arc::clone(pull.responder().connection());
    if connection.has_room() {
        return run_again(replica, pull);
    }
    let replica = Arc::clone(replica);
    tokio::spawn(async move {
        let _turn = connection.turn().await;
        if !connection.is_closed() {
            run_again(&replica, pull);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::TopicKey;

    /// A receiver that stands still must neither fill the memory nor miss a change.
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
