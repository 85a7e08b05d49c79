//! Long polling: pulls and pops that found no message are parked by queue, until a message is
//! applied there or they time out.
//!
//! A woken request is put on a list, from which the task in `handler/woken` takes it and runs it
//! again.
//!
//! The table's keys contain the Raft index that created the topic, so a topic that is deleted and
//! recreated never wakes the pulls of the old topic. The number of parked requests is bounded. So
//! are their bytes, because a header may hold a long filter.
//!
//! The table of waiting requests has an ordered index for each kind of lookup, so only
//! [`ParkedRequests::each`] has to scan all requests.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering, fence};
use std::time::Instant;

use ledgermq_connection::connection::Connection;
use ledgermq_connection::connection::budget::Budget;
use ledgermq_protocol::remoting::frame::DEFAULT_MAX_FRAME_LEN;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Average bytes of memory budgeted for each waiting long-poll request. Most need a few hundred.
const BYTES_PER_PULL: usize = 2 << 10;

/// Base-2 logarithm of the number of counters with which [`ParkedRequests::may_wait`] checks,
/// without a lock, whether a pull waits for a queue.
const COUNTER_BITS: u32 = 12;

/// Maximum number of parked requests that a send passes over in its search for a pop.
const SEARCHED_MAX: usize = 32;

/// The queue that a pull waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueKey {
    /// Raft index of the entry that created the topic.
    pub incarnation: u64,
    /// Queue id within the topic, or -1 for a pop that waits for any queue.
    pub queue_id: i32,
}

/// Waiting pops that compete for each message, because any one of them can get it. Requests
/// without rivals do not compete: a message wakes all of them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rivals {
    /// The consumer group.
    pub group: Arc<str>,
    /// The properties that the pops share.
    pub kind: PopKind,
}

/// The properties of a pop that decide which messages it can get.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PopKind {
    /// Whether the pop gets nothing from a queue that has an invisible message.
    pub is_ordered: bool,
    /// Whether the pop stops at a message that only another member's filter matches.
    pub stops_for_others: bool,
    /// Whether the pop also takes its topic's messages from the consumer group's retry topic.
    pub reads_retries: bool,
    /// Hash of the pop's filter expression.
    pub filter_hash: u64,
}

/// Table of parked long-poll requests. `P` holds the data needed to run a request again.
#[derive(Debug)]
pub struct ParkedRequests<P> {
    parked_max: usize,
    budget: Budget,
    /// Numbers of waiting long-poll requests, indexed by a hash of their queue.
    counters: Box<[AtomicU32]>,
    /// Number of all waiting requests, for a look without the lock.
    len: AtomicUsize,
    /// The waiting long-poll requests of all queues, under one lock. The apply thread never takes
    /// it.
    inner: Mutex<Inner<P>>,
    /// Notified when the list of woken requests has grown.
    has_woken: Notify,
}

/// The waiting long-poll requests and their indexes. Each index key ends with the request's
/// sequence number, so the oldest request sorts first.
#[derive(Debug)]
struct Inner<P> {
    next_ticket: u64,
    entries: HashMap<u64, Entry<P>>,
    by_queue: BTreeSet<(QueueKey, Option<Rivals>, u64)>,
    by_connection: BTreeSet<(u64, u64)>,
    by_deadline: BTreeSet<(Instant, u64)>,
    /// Long-poll requests that were woken and wait to run again. They still count against the
    /// memory budget, which bounds this list.
    woken: Vec<P>,
}

#[derive(Debug)]
struct Entry<P> {
    queue: QueueKey,
    rivals: Option<Rivals>,
    deadline: Instant,
    connection: u64,
    pull: P,
}

/// The result of [`ParkedRequests::park`].
#[derive(Debug, PartialEq, Eq)]
pub enum Parking<P> {
    /// The long-polling request is now parked, under this sequence number.
    Done(u64),
    /// The request was not parked, because the event that should wake it has already happened or
    /// its connection has ended. The caller gets it back.
    Missed(P),
    /// The request was not parked, because the table of waiting requests is full. The caller gets
    /// it back.
    Full(P),
}

/// Creates the memory budget for `parked_max` waiting requests. It always fits one request of the
/// maximum size.
pub fn budget_for(parked_max: usize) -> Budget {
    Budget::new(DEFAULT_MAX_FRAME_LEN + parked_max * BYTES_PER_PULL)
}

impl<P> ParkedRequests<P> {
    /// Creates a table for at most `parked_max` pulls.
    pub fn new(parked_max: usize) -> Self {
        let inner = Inner {
            next_ticket: 0,
            entries: HashMap::new(),
            by_queue: BTreeSet::new(),
            by_connection: BTreeSet::new(),
            by_deadline: BTreeSet::new(),
            woken: Vec::new(),
        };
        let counters = (0..1 << COUNTER_BITS).map(|_| AtomicU32::new(0)).collect();
        let budget = budget_for(parked_max);
        Self {
            parked_max,
            budget,
            counters,
            len: AtomicUsize::new(0),
            inner: Mutex::new(inner),
            has_woken: Notify::new(),
        }
    }

    /// Returns the budget to which a request's bytes are charged, from just before it is parked
    /// until it is answered.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Parks a long-poll request until `deadline`. If the request has `rivals`, only
    /// [`Self::wake_rivals`] wakes it for a message.
    ///
    /// A message that arrives after the caller checked the queue, but before the request is parked,
    /// would not wake it. So `has_missed` is called to check the queue again once the request is
    /// parked.
    pub fn park(
        &self,
        rivals: Option<Rivals>,
        queue: QueueKey,
        deadline: Instant,
        connection: &Connection,
        request: P,
        has_missed: impl FnOnce() -> bool,
    ) -> Parking<P> {
        connection.has_parked.store(true, Ordering::Relaxed);
        let ticket = match self.insert(rivals, queue, deadline, connection.id(), request) {
            Ok(ticket) => ticket,
            Err(request) => return Parking::Full(request),
        };
        // Check for a closed connection too: its cleanup drops only the requests that were parked
        // before it closed.
        if !has_missed() && !connection.has_ended() {
            return Parking::Done(ticket);
        }
        let mut inner = self.inner.lock();
        match inner.entries.contains_key(&ticket) {
            true => Parking::Missed(self.remove(&mut inner, ticket)),
            false => Parking::Done(ticket),
        }
    }

    fn insert(
        &self,
        rivals: Option<Rivals>,
        queue: QueueKey,
        deadline: Instant,
        connection: u64,
        pull: P,
    ) -> Result<u64, P> {
        let mut inner = self.inner.lock();
        if inner.entries.len() >= self.parked_max {
            return Err(pull);
        }
        let ticket = inner.next_ticket;
        inner.next_ticket += 1;
        inner.by_queue.insert((queue, rivals.clone(), ticket));
        inner.by_connection.insert((connection, ticket));
        inner.by_deadline.insert((deadline, ticket));
        inner.entries.insert(ticket, Entry { queue, rivals, deadline, connection, pull });
        self.len.store(inner.entries.len(), Ordering::Relaxed);
        self.counter(queue).fetch_add(1, Ordering::Relaxed);
        // Pairs with the fence in `may_wait`: either the apply thread sees this parked pull, or the
        // caller sees the new message when it checks the queue again.
        fence(Ordering::SeqCst);
        Ok(ticket)
    }

    /// Whether a pull may be waiting for a queue to which the caller has just appended. Takes no
    /// lock; false positives are possible.
    pub fn may_wait(&self, queue: QueueKey) -> bool {
        fence(Ordering::SeqCst);
        self.counter(queue).load(Ordering::Relaxed) > 0
    }

    /// Wakes the request with the sequence number `ticket`, if it is still parked and `wanted`
    /// holds for it.
    pub fn wake_ticket(&self, ticket: u64, wanted: impl FnOnce(&P) -> bool) {
        let entry = |inner: &Inner<P>| inner.entries.get(&ticket).filter(|entry| wanted(&entry.pull)).map(|_| ticket);
        self.wake_tickets(|inner| entry(inner).into_iter().collect(), |_| {});
    }

    /// Wakes a queue's parked requests for which `wanted` returns true. Skips requests that compete
    /// within a consumer group for each message.
    pub fn wake(&self, queue: QueueKey, wanted: impl FnMut(&P) -> bool) {
        self.wake_tickets(|inner| inner.waiting(queue, None, wanted).collect(), |_| {});
    }

    /// Among `rivals` that wait for a queue, wakes the oldest `max` for which `wanted` holds. Calls
    /// `mark` on each woken request, and returns their number.
    pub fn wake_rivals(
        &self,
        queue: QueueKey,
        rivals: &Rivals,
        max: usize,
        wanted: impl FnMut(&P) -> bool,
        mark: impl FnMut(&mut P),
    ) -> usize {
        self.wake_tickets(|inner| inner.waiting(queue, Some(rivals.clone()), wanted).take(max).collect(), mark)
    }

    /// Whether one of the first `rivals` that wait for a queue `counts`.
    pub(crate) fn has_in(&self, queue: QueueKey, rivals: &Rivals, counts: impl Fn(&P) -> bool) -> bool {
        self.inner.lock().oldest(queue, rivals, counts).is_some()
    }

    /// Finds the oldest of the `rivals` that waits for a queue and `counts`. Takes it out of the
    /// table if it is `wanted`. The caller must run it.
    pub(crate) fn take_oldest_in(
        &self,
        queue: QueueKey,
        rivals: &Rivals,
        counts: impl Fn(&P) -> bool,
        wanted: impl Fn(&P) -> bool,
    ) -> Option<P> {
        let mut inner = self.inner.lock();
        let ticket = inner.oldest(queue, rivals, counts)?;
        wanted(&inner.entries[&ticket].pull).then(|| self.remove(&mut inner, ticket))
    }

    /// Ends the wait of a connection's requests. They look once more, and are then answered.
    pub fn hurry(&self, connection: &Connection) {
        connection.hurry();
        let own = (connection.id(), 0)..=(connection.id(), u64::MAX);
        self.wake_tickets(|inner| inner.by_connection.range(own).map(|(_, ticket)| *ticket).collect(), |_| {});
    }

    /// Wakes one request of a consumer group whose kind is `wanted`, whatever queue the request
    /// waits for. Returns whether there was one. The search takes a step for each queue with
    /// waiting requests.
    pub(crate) fn wake_one_rival(&self, group: &Arc<str>, wanted: impl Fn(PopKind) -> bool) -> bool {
        let find = |inner: &Inner<P>| {
            let next = |queue: &QueueKey| {
                let after = QueueKey { queue_id: queue.queue_id.checked_add(1)?, ..*queue };
                inner.by_queue.range((after, None, 0)..).next().map(|(queue, ..)| *queue)
            };
            let oldest = |queue| {
                let rivals = inner.rivals(queue, Some(group)).find(|rivals| wanted(rivals.kind))?;
                inner.waiting(queue, Some(rivals), |_| true).next()
            };
            let mut queues = std::iter::successors(inner.by_queue.first().map(|(queue, ..)| *queue), next);
            queues.find_map(oldest).into_iter().collect()
        };
        self.wake_tickets(find, |_| {}) > 0
    }

    /// Returns the sets of rivals that wait for a queue: those of one consumer group, or else all.
    pub fn rivals(&self, queue: QueueKey, group: Option<&Arc<str>>) -> Vec<Rivals> {
        self.inner.lock().rivals(queue, group).collect()
    }

    /// Wakes all requests of a deleted topic.
    pub fn wake_topic(&self, incarnation: u64) {
        let queue = |queue_id| QueueKey { incarnation, queue_id };
        self.wake_tickets(|inner| inner.of_queues(queue(i32::MIN), queue(i32::MAX)).collect(), |_| {});
    }

    /// Visits all waiting long-poll requests while holding the table's lock.
    pub fn each(&self, mut visit: impl FnMut(&P)) {
        self.inner.lock().entries.values().for_each(|entry| visit(&entry.pull));
    }

    /// Wakes all parked long-poll requests, and calls `mark` on each.
    pub fn wake_all(&self, mark: impl FnMut(&mut P)) {
        self.wake_tickets(|inner| inner.by_deadline.iter().map(|(_, ticket)| *ticket).collect(), mark);
    }

    /// Waits until a long-poll request may have been woken, so that [`Self::take_woken`] can return
    /// it.
    pub async fn wait_for_woken(&self) {
        self.has_woken.notified().await;
    }

    /// Takes the woken requests, in the order in which they were woken.
    pub fn take_woken(&self) -> Vec<P> {
        std::mem::take(&mut self.inner.lock().woken)
    }

    /// Counts the pulls of a queue for which `wanted` is true.
    pub fn count(&self, queue: QueueKey, mut wanted: impl FnMut(&P) -> bool) -> usize {
        let inner = self.inner.lock();
        inner.of_queues(queue, queue).filter(|ticket| wanted(&inner.entries[ticket].pull)).count()
    }

    /// Wakes the parked requests whose deadline has passed.
    pub fn expire(&self, now: Instant) {
        let over = |inner: &Inner<P>| inner.by_deadline.range(..=(now, u64::MAX)).map(|(_, ticket)| *ticket).collect();
        self.wake_tickets(over, |_| {});
    }

    /// Drops the pulls of a closed connection.
    pub fn drop_connection(&self, connection: u64) {
        let own = (connection, 0)..=(connection, u64::MAX);
        let mut inner = self.inner.lock();
        let tickets: Vec<u64> = inner.by_connection.range(own).map(|(_, ticket)| *ticket).collect();
        let dropped: Vec<P> = tickets.into_iter().map(|ticket| self.remove(&mut inner, ticket)).collect();
        // Unlock first: dropping a request releases its memory reservation, and that work must not
        // hold the lock.
        drop(inner);
        drop(dropped);
    }

    /// Number of parked pulls.
    pub fn len(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }

    /// Returns how often a request has been parked since the table was created.
    pub fn park_count(&self) -> u64 {
        self.inner.lock().next_ticket
    }

    /// Whether no pull is parked.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn counter(&self, queue: QueueKey) -> &AtomicU32 {
        // Fibonacci hashing spreads the topics. The queues of one topic get neighbouring counters.
        let topic = queue.incarnation.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - COUNTER_BITS);
        &self.counters[topic.wrapping_add_signed(queue.queue_id.into()) as usize % (1 << COUNTER_BITS)]
    }

    /// Moves requests to the list of woken requests, and returns their number.
    fn wake_tickets(&self, tickets: impl FnOnce(&Inner<P>) -> Vec<u64>, mut mark: impl FnMut(&mut P)) -> usize {
        let mut inner = self.inner.lock();
        let tickets = tickets(&inner);
        inner.woken.reserve(tickets.len());
        for ticket in &tickets {
            let mut request = self.remove(&mut inner, *ticket);
            mark(&mut request);
            inner.woken.push(request);
        }
        drop(inner);
        if !tickets.is_empty() {
            self.has_woken.notify_one();
        }
        tickets.len()
    }

    fn remove(&self, inner: &mut Inner<P>, ticket: u64) -> P {
        let entry = inner.entries.remove(&ticket).expect("every ticket in an index belongs to a parked pull");
        inner.by_queue.remove(&(entry.queue, entry.rivals, ticket));
        inner.by_connection.remove(&(entry.connection, ticket));
        inner.by_deadline.remove(&(entry.deadline, ticket));
        self.len.store(inner.entries.len(), Ordering::Relaxed);
        self.counter(entry.queue).fetch_sub(1, Ordering::Relaxed);
        entry.pull
    }
}

impl<P> Inner<P> {
    fn waiting(
        &self,
        queue: QueueKey,
        rivals: Option<Rivals>,
        mut wanted: impl FnMut(&P) -> bool,
    ) -> impl Iterator<Item = u64> {
        let all = self.by_queue.range((queue, rivals.clone(), 0)..=(queue, rivals, u64::MAX));
        all.map(|(.., ticket)| *ticket).filter(move |ticket| wanted(&self.entries[ticket].pull))
    }

    /// Returns the oldest of the `rivals` that `counts`, among the first [`SEARCHED_MAX`].
    fn oldest(&self, queue: QueueKey, rivals: &Rivals, counts: impl Fn(&P) -> bool) -> Option<u64> {
        let mut first = self.waiting(queue, Some(rivals.clone()), |_| true).take(SEARCHED_MAX);
        first.find(|ticket| counts(&self.entries[ticket].pull))
    }

    /// Takes one step for each set of rivals, however many requests the set has.
    fn rivals(&self, queue: QueueKey, group: Option<&Arc<str>>) -> impl Iterator<Item = Rivals> {
        let first_from = move |rivals: Option<Rivals>, ticket: u64| {
            let (of, rivals, _) = self.by_queue.range((queue, rivals, ticket)..).next()?;
            rivals.clone().filter(|rivals| *of == queue && group.is_none_or(|group| rivals.group == *group))
        };
        let first = match group {
            Some(group) => first_from(Some(Rivals { group: Arc::clone(group), kind: PopKind::default() }), 0),
            None => first_from(None, u64::MAX),
        };
        std::iter::successors(first, move |rivals| first_from(Some(rivals.clone()), u64::MAX))
    }

    fn of_queues(&self, first: QueueKey, last: QueueKey) -> impl Iterator<Item = u64> {
        let from_first = self.by_queue.range((first, None, 0)..);
        from_first.take_while(move |(queue, ..)| *queue <= last).map(|(.., ticket)| *ticket)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const QUEUE: QueueKey = QueueKey { incarnation: 7, queue_id: 1 };

    /// A message must wake only the matching pulls of its own queue, each once.
    #[test]
    fn wakes_only_who_waits_there() {
        let pulls = ParkedRequests::new(10);
        let later = Instant::now() + Duration::from_secs(10);
        let former_self = QueueKey { incarnation: 3, ..QUEUE };
        let other_queue = QueueKey { queue_id: 2, ..QUEUE };
        for (queue, name) in [(QUEUE, "a"), (QUEUE, "b"), (other_queue, "c"), (former_self, "d")] {
            pulls.insert(None, queue, later, 1, name).unwrap();
        }
        assert_eq!(pulls.count(QUEUE, |name| *name != "a"), 1);
        pulls.wake(QUEUE, |name| *name == "b");
        assert_eq!(pulls.take_woken(), ["b"]);
        pulls.wake(QUEUE, |_| true);
        assert_eq!(pulls.take_woken(), ["a"]);
        pulls.wake(QUEUE, |_| true);
        assert_eq!(pulls.take_woken(), [""; 0]);
        assert_eq!(pulls.len(), 2);
        pulls.wake_all(|_| {});
        assert_eq!((pulls.take_woken().len(), pulls.is_empty()), (2, true));
    }

    /// Closing a connection must not scan all parked pulls, because many clients may disconnect at
    /// once.
    #[test]
    fn the_end_of_a_connection_looks_at_its_own_pulls_only() {
        let pulls = ParkedRequests::new(10);
        pulls.insert(None, QUEUE, Instant::now(), 1, "own").unwrap();
        let bait = pulls.insert(None, QUEUE, Instant::now(), 2, "bait").unwrap();
        // Relabel a pull of connection 2 as one of connection 1, without updating the index by
        // connection. Closing connection 1 then drops it only if the code scans all parked pulls.
        pulls.inner.lock().entries.get_mut(&bait).unwrap().connection = 1;
        pulls.drop_connection(1);
        pulls.wake_all(|_| {});
        assert_eq!(pulls.take_woken(), ["bait"]);
    }

    /// Waking a pull must not scan the other pulls of its queue, or a broadcast would take
    /// quadratic time.
    #[test]
    fn pulls_of_one_queue_wake_as_fast_as_pulls_of_many() {
        const PULLS: usize = 20_000;
        let waking_time = |queues: usize| {
            let queue = |n: usize| QueueKey { queue_id: (n % queues) as i32, ..QUEUE };
            let pulls = ParkedRequests::new(PULLS);
            for n in 0..PULLS {
                pulls.insert(None, queue(n), Instant::now(), n as u64, n).unwrap();
            }
            let began = Instant::now();
            (0..queues).for_each(|n| pulls.wake(queue(n), |_| true));
            assert_eq!(pulls.take_woken().len(), PULLS);
            began.elapsed()
        };
        // Waking pulls that share one queue must take about as long as waking them across 1,000
        // queues. Try five times: a busy machine may fail some attempts, but a quadratic cost fails
        // all.
        assert!((0..5).any(|_| waking_time(1) < 4 * waking_time(1_000)));
    }

    /// Pulls must expire in the order of their deadlines, and leave the table empty.
    #[test]
    fn expires_in_order_and_leaves_nothing_behind() {
        let pulls = ParkedRequests::new(10);
        let now = Instant::now();
        for ms in [30, 10, 20] {
            pulls.insert(None, QUEUE, now + Duration::from_millis(ms), 1, ms).unwrap();
        }
        pulls.expire(now + Duration::from_millis(20));
        assert_eq!(pulls.take_woken(), [10, 20]);
        pulls.expire(now + Duration::from_millis(29));
        assert_eq!(pulls.take_woken(), [0; 0]);
        pulls.expire(now + Duration::from_millis(30));
        assert_eq!(pulls.take_woken(), [30]);
        let inner = pulls.inner.lock();
        assert!(inner.by_queue.is_empty() && inner.by_deadline.is_empty() && inner.entries.is_empty());
        assert!(inner.by_connection.is_empty() && !pulls.may_wait(QUEUE));
    }

    /// Pulls of closed connections must be removed, and a full table must reject further pulls.
    #[test]
    fn is_bounded_and_forgets_ended_connections() {
        let pulls = ParkedRequests::new(2);
        let later = Instant::now() + Duration::from_secs(10);
        let mine = pulls.insert(None, QUEUE, later, 1, "mine").unwrap();
        pulls.insert(None, QUEUE, later, 2, "yours").unwrap();
        assert_eq!(pulls.insert(None, QUEUE, later, 3, "too many"), Err("too many"));
        pulls.drop_connection(2);
        assert_eq!(pulls.len(), 1);
        pulls.wake_ticket(mine, |_| true);
        pulls.wake_ticket(mine, |_| true);
        assert_eq!(pulls.take_woken(), ["mine"]);
        assert!(pulls.is_empty());
    }

    /// A new message must check only one waiting pop per consumer group, however many members are
    /// waiting.
    #[test]
    fn a_message_looks_at_one_pop_of_each_group() {
        let pops = ParkedRequests::new(10_000);
        for n in 0..10_000 {
            let rivals = Rivals { group: format!("g{:02}", n % 20).into(), kind: PopKind::default() };
            pops.insert(Some(rivals), QUEUE, Instant::now(), n, n).unwrap();
        }
        let other_queue = QueueKey { queue_id: 0, ..QUEUE };
        assert!(pops.may_wait(QUEUE) && !pops.may_wait(other_queue) && pops.rivals(other_queue, None).is_empty());
        let mut looks = 0;
        let mut wanted = |_: &u64| {
            looks += 1;
            true
        };
        pops.wake(QUEUE, &mut wanted);
        assert_eq!(["g", "g07"].map(|group| pops.rivals(QUEUE, Some(&group.into())).len()), [0, 1]);
        for rivals in pops.rivals(QUEUE, None) {
            pops.wake_rivals(QUEUE, &rivals, 1, &mut wanted, |_| {});
        }
        assert_eq!((looks, pops.take_woken()), (20, (0..20).collect()));
        for (incarnation, count) in [(6, 0), (7, 9_980)] {
            pops.wake_topic(incarnation);
            assert_eq!(pops.take_woken().len(), count);
        }
    }

    /// If a message arrives just before a request is parked, the request must run exactly once:
    /// either its caller or the task for woken requests runs it.
    #[test]
    fn a_missed_wake_up_gives_the_request_back_once() {
        let pulls = ParkedRequests::new(10);
        let connection = Connection::new(1, "127.0.0.1:1".parse().unwrap(), 1 << 20);
        let park = |name: &'static str, has_missed: &dyn Fn() -> bool| {
            pulls.park(None, QUEUE, Instant::now(), &connection, name, has_missed)
        };
        assert_eq!(park("missed", &|| pulls.may_wait(QUEUE)), Parking::Missed("missed"));
        let woken_meanwhile = || {
            pulls.wake(QUEUE, |_| true);
            true
        };
        assert!(matches!(park("woken", &woken_meanwhile), Parking::Done(_)));
        assert!(matches!(park("waits", &|| false), Parking::Done(_)));
        connection.end();
        assert_eq!(park("ended", &|| false), Parking::Missed("ended"));
        assert_eq!((pulls.take_woken(), pulls.len()), (vec!["woken"], 1));
    }
}
