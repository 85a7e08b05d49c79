//! Measures what the users and topics with a quota use at one node.
//!
//! A meter is a token bucket that may go into debt. A request passes if there is no debt, and is
//! then charged in full. So a read can be charged after its size is known, and a message that is
//! larger than a second's quota still passes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ledgermq_protocol::acl::{Quota, QuotaSubject, Rates};
use parking_lot::Mutex;

/// An idle subject saves up the quota of this much time.
const BURST: Duration = Duration::from_secs(1);

/// The way that messages take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From a producer to the cluster.
    Send,
    /// From the cluster to a consumer.
    Read,
}

impl Direction {
    /// Returns "send" or "read".
    pub fn word(self) -> &'static str {
        match self {
            Self::Send => "send",
            Self::Read => "read",
        }
    }
}

/// A number of messages with their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    /// Number of messages.
    pub messages: u64,
    /// The total size of the messages.
    pub bytes: u64,
}

/// A meter's totals since the process got its quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// All that was charged.
    pub passed: Amount,
    /// Number of requests that had to wait for this quota.
    pub slowed: u64,
    /// Number of requests that were refused because of this quota.
    pub refused: u64,
}

/// The account of one subject in one direction.
#[derive(Debug)]
pub struct Meter {
    /// The user or topic.
    pub subject: QuotaSubject,
    /// The direction that is measured.
    pub direction: Direction,
    /// Memory of the subject's requests that are waiting for their turn. The server counts it.
    pub waiting_bytes: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    rates: Rates,
    /// The times at which the charged messages, and the charged bytes, are paid off.
    paid_at: [Option<Instant>; 2],
    /// The turn of the last request that had to wait for this quota. It outlives a forgiven debt,
    /// so that no later send overtakes that request.
    last_turn: Option<Instant>,
    usage: Usage,
}

impl Meter {
    /// Returns the time until the subject is out of debt, and its waiting requests have passed.
    pub fn wait(&self, now: Instant) -> Duration {
        let state = self.state.lock();
        let debts = state.paid_at.iter().flatten().map(|paid_at| paid_at.saturating_duration_since(now + BURST));
        debts.chain(state.last_turn.map(|turn| turn.saturating_duration_since(now))).max().unwrap_or_default()
    }

    /// Charges messages to the subject.
    pub fn charge(&self, amount: Amount, now: Instant) {
        let State { rates, paid_at, usage, .. } = &mut *self.state.lock();
        let costs = [(amount.messages, rates.messages_per_second), (amount.bytes, rates.bytes_per_second)];
        for (paid_at, (count, rate)) in paid_at.iter_mut().zip(costs) {
            if let Some(rate) = rate {
                let cost = Duration::from_secs_f64(count as f64 / rate as f64);
                *paid_at = Some(paid_at.map_or(now, |at| at.max(now)) + cost);
            }
        }
        usage.passed.messages += amount.messages;
        usage.passed.bytes += amount.bytes;
    }

    /// Records a request that has to wait until `turn`.
    pub fn note_slowed(&self, turn: Instant) {
        let mut state = self.state.lock();
        state.usage.slowed += 1;
        state.last_turn = Some(turn);
    }

    /// Counts a refused request.
    pub fn count_refused(&self) {
        self.state.lock().usage.refused += 1;
    }

    /// Returns the counters.
    pub fn usage(&self) -> Usage {
        self.state.lock().usage
    }

    /// Returns the number of messages that the limits allow in a second. A limit on bytes counts by
    /// the average size of the charged messages, so it is `None` before the first one.
    fn messages_per_second(&self) -> Option<u64> {
        let State { rates, usage: Usage { passed, .. }, .. } = *self.state.lock();
        let average_bytes = passed.bytes.checked_div(passed.messages);
        let by_bytes = rates.bytes_per_second.zip(average_bytes).and_then(|(rate, bytes)| rate.checked_div(bytes));
        rates.messages_per_second.into_iter().chain(by_bytes).min()
    }

    /// Sets the limits. A change forgives the debt, so that a raised quota helps at once.
    fn set_rates(&self, rates: Rates) {
        let mut state = self.state.lock();
        if state.rates != rates {
            (state.rates, state.paid_at) = (rates, [None; 2]);
        }
    }
}

/// The meters that one request is charged to: its user's, its topic's, or both.
#[derive(Debug, Clone)]
pub struct Meters([Option<Arc<Meter>>; 2]);

impl Meters {
    /// Returns one or two meters.
    pub fn iter(&self) -> impl Iterator<Item = &Meter> {
        self.0.iter().flatten().map(Arc::as_ref)
    }

    /// Returns how many messages one read may fetch: its share of a second's quota. A consumer
    /// reads all its queues at once, and whole batches from each could run up a debt of minutes.
    pub fn batch_max(&self) -> Option<u64> {
        // The index holds one reference to a meter, and each open request holds another.
        let open_reads = |meter: &Arc<Meter>| (Arc::strong_count(meter) as u64 - 1).max(1);
        let shares = self.0.iter().flatten().filter_map(|meter| Some(meter.messages_per_second()? / open_reads(meter)));
        shares.min().map(|share| share.max(1))
    }

    /// Charges messages to each meter.
    pub fn charge(&self, amount: Amount, now: Instant) {
        self.iter().for_each(|meter| meter.charge(amount, now));
    }
}

/// All meters of a process, for each direction by name.
#[derive(Debug, Default)]
pub(crate) struct MeterIndex {
    users: [HashMap<String, Arc<Meter>>; 2],
    topics: [HashMap<String, Arc<Meter>>; 2],
}

impl MeterIndex {
    /// Returns the meters for `quotas`. They continue those of `self`, because otherwise any change
    /// of a user would forgive all debts and reset the metrics.
    pub(crate) fn successor<'a>(&self, quotas: impl Iterator<Item = &'a Quota>) -> Self {
        let mut next = Self::default();
        for Quota { subject, send, read } in quotas {
            let (name, old, new) = match subject {
                QuotaSubject::User(name) => (name, &self.users, &mut next.users),
                QuotaSubject::Topic(name) => (name, &self.topics, &mut next.topics),
            };
            let limited = [(Direction::Send, *send), (Direction::Read, *read)];
            for (direction, rates) in limited.into_iter().filter(|(_, rates)| *rates != Rates::default()) {
                let meter = old[direction as usize].get(name).cloned().unwrap_or_else(|| {
                    let (waiting_bytes, state) = Default::default();
                    Arc::new(Meter { subject: subject.clone(), direction, waiting_bytes, state })
                });
                meter.set_rates(rates);
                new[direction as usize].insert(name.clone(), meter);
            }
        }
        next.keep_waiting_senders(self);
        next
    }

    /// Takes over the meters of removed quotas whose sends still wait. Such a meter has no limits,
    /// and only keeps later sends in line.
    fn keep_waiting_senders(&mut self, old: &Self) {
        const SEND: usize = Direction::Send as usize;
        for (old, new) in [(&old.users[SEND], &mut self.users[SEND]), (&old.topics[SEND], &mut self.topics[SEND])] {
            for (name, meter) in old {
                if meter.waiting_bytes.load(Ordering::Relaxed) > 0 && !new.contains_key(name) {
                    meter.set_rates(Rates::default());
                    new.insert(name.clone(), Arc::clone(meter));
                }
            }
        }
    }

    pub(crate) fn of(&self, user: Option<&str>, topic: &str, direction: Direction) -> Option<Meters> {
        let of_user = user.and_then(|user| self.users[direction as usize].get(user));
        let of_topic = self.topics[direction as usize].get(topic);
        of_user.or(of_topic).is_some().then(|| Meters([of_user.cloned(), of_topic.cloned()]))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Meter>> {
        self.users.iter().chain(&self.topics).flat_map(HashMap::values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(subject: &str, messages_per_second: Option<u64>, bytes_per_second: Option<u64>) -> Quota {
        let send = Rates { messages_per_second, bytes_per_second };
        Quota { subject: subject.parse().unwrap(), send, read: Rates::default() }
    }

    /// Sends messages of `bytes` as early as allowed for a minute, and returns their number.
    fn passed_in_a_minute(quota: &Quota, bytes: u64) -> u64 {
        let index = MeterIndex::default().successor([quota].into_iter());
        let (meter, start) = (index.all().next().unwrap(), Instant::now());
        let mut now = start;
        while now - start < Duration::from_secs(60) {
            meter.charge(Amount { messages: 1, bytes }, now);
            now += meter.wait(now);
        }
        meter.usage().passed.messages
    }

    #[test]
    fn the_tighter_limit_holds_after_a_burst_of_one_second() {
        assert_eq!(passed_in_a_minute(&quota("User:a", Some(100), None), 1 << 20), 6_100);
        assert_eq!(passed_in_a_minute(&quota("User:a", Some(100), Some(1_000_000)), 10), 6_100);
        assert_eq!(passed_in_a_minute(&quota("Topic:T", Some(100), Some(1_000)), 100), 610);
        assert_eq!(passed_in_a_minute(&quota("Topic:T", None, Some(1_000)), 10_000), 7, "larger than the burst");
    }

    #[test]
    fn a_debt_outlives_other_changes_and_ends_with_its_own() {
        let (own, other, now) = (quota("User:a", Some(1), None), quota("Topic:a", Some(1), None), Instant::now());
        let wait =
            |index: &MeterIndex| index.of(Some("a"), "T", Direction::Send).unwrap().iter().next().unwrap().wait(now);
        let index = MeterIndex::default().successor([&own].into_iter());
        index.of(Some("a"), "T", Direction::Send).unwrap().charge(Amount { messages: 6, bytes: 0 }, now);
        let index = index.successor([&own, &other].into_iter());
        assert_eq!(wait(&index), Duration::from_secs(5));
        assert!(index.of(Some("a"), "T", Direction::Read).is_none() && index.of(None, "T", Direction::Send).is_none());
        assert_eq!(wait(&index.successor([&quota("User:a", Some(2), None)].into_iter())), Duration::ZERO);
    }
}
