//! Checks a history (the record of what each client sent and read) for violations of the delivery
//! guarantees, and reports each anomaly by name. Acknowledgements carry (queue, offset), so the
//! order is known and no search is needed: the check takes O(n log n).
//!
//! ```text
//! History --> Sends, Positions --> one function per property --> Report
//! ```
//! The checker sees only the clients' records and [`Expect`], never what the test did. It
//! deliberately shares no code with the verifier of `ledgermq drill`, so that the two are
//! independent.

mod deletions;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;

use self::deletions::Excuse;
use crate::history::{Event, History};

/// Maximum number of examples that a report keeps per kind of anomaly. Further ones are only
/// counted.
const EXAMPLES_MAX: usize = 5;

/// Text that marks a test failure which a slow machine cannot explain. The whole test run then
/// fails even if the test passes on retry (`scripts/results.awk`).
pub const BROKEN_PROMISE: &str = "BROKEN PROMISE";

/// Kinds of violation that the checker reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Anomaly {
    /// A client's record of its calls contradicts itself: an outcome without a call, two outcomes,
    /// a call number used twice.
    Malformed,
    /// A message was acknowledged, but is not at the acknowledged offset when the queues are read
    /// at the end of the test.
    Lost,
    /// A message was read, but never sent.
    Phantom,
    /// A message was read, although every send of it definitely failed.
    FailedAppeared,
    /// A message was read with different bytes than were sent.
    Altered,
    /// A message is stored more often than it was sent.
    Duplicate,
    /// Two different messages were seen at the same queue offset, in acknowledgements, deliveries
    /// or replicas.
    Divergent,
    /// The offsets of a queue, as read at the end, are not 0, 1, 2, …
    Gap,
    /// A message was sent after another one had been acknowledged, yet is stored before it in the
    /// same queue.
    RealTimeOrder,
    /// Two sequential sends of one process to one queue got offsets that do not increase.
    ProducerOrder,
    /// An orderly consumer received a new offset below an earlier one.
    DeliveryOrder,
    /// A message was delivered, but is missing when the queues are read at the end of the test.
    Vanished,
    /// A message is stored, but was never delivered to a consumer group that must receive every
    /// message.
    Undelivered,
    /// A message was delivered again to a consumer group, outside the time window of every fault
    /// that the test declared.
    Redelivered,
    /// A client saw a value decrease that must never do so, such as a queue's maximum offset.
    WentBack,
    /// A message is still stored, although a successful command has deleted it.
    Undeleted,
    /// A delayed message reached a consumer before its time.
    Early,
}

impl Anomaly {
    /// Returns the anomaly's name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Anomaly::Malformed => "malformed",
            Anomaly::Lost => "lost",
            Anomaly::Phantom => "phantom",
            Anomaly::FailedAppeared => "failed-appeared",
            Anomaly::Altered => "altered",
            Anomaly::Duplicate => "duplicate",
            Anomaly::Divergent => "divergent",
            Anomaly::Gap => "gap",
            Anomaly::RealTimeOrder => "real-time-order",
            Anomaly::ProducerOrder => "producer-order",
            Anomaly::DeliveryOrder => "delivery-order",
            Anomaly::Vanished => "vanished",
            Anomaly::Undelivered => "undelivered",
            Anomaly::Redelivered => "redelivered",
            Anomaly::WentBack => "went-back",
            Anomaly::Undeleted => "undeleted",
            Anomaly::Early => "early",
        }
    }
}

/// What the test expects beyond the guarantees that the checker always verifies.
#[derive(Debug, Clone, Default)]
pub struct Expect {
    /// Groups that must have received every stored message, as (group, topic).
    pub complete_groups: Vec<(String, String)>,
    /// Whether redelivery is allowed only during a declared fault.
    pub redelivery_only_in_faults: bool,
    /// The offset at which each queue begins. Retention deleted the earlier messages before the
    /// clients started.
    pub first_offset: u64,
}

/// Result of checking the clients' records of what they sent and read: counts and anomalies.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Number of send calls.
    pub sends: usize,
    /// Number of send calls that were acknowledged.
    pub acked: usize,
    /// Number of send calls whose outcome is unknown or was never recorded.
    pub unknown: usize,
    /// Number of distinct (queue, offset) pairs read from the queues at the end of the test.
    pub stored: usize,
    /// Number of messages delivered to consumers' listeners.
    pub delivered: usize,
    /// For each kind of anomaly, its count and descriptions of the first few.
    pub anomalies: BTreeMap<Anomaly, (usize, Vec<String>)>,
}

impl Report {
    /// Whether no anomaly was found.
    pub fn clean(&self) -> bool {
        self.anomalies.is_empty()
    }

    /// Returns how often this anomaly was found.
    pub fn count(&self, anomaly: Anomaly) -> usize {
        self.anomalies.get(&anomaly).map_or(0, |(count, _)| *count)
    }

    fn add(&mut self, anomaly: Anomaly, what: impl FnOnce() -> String) {
        let (count, examples) = self.anomalies.entry(anomaly).or_default();
        *count += 1;
        if examples.len() < EXAMPLES_MAX {
            examples.push(what());
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { sends, acked, unknown, stored, delivered, .. } = self;
        write!(f, "sends {sends}, acked {acked}, unknown {unknown}, stored {stored}, delivered {delivered}")?;
        // List all kinds in the first line, because long output may be truncated.
        for (anomaly, (count, _)) in &self.anomalies {
            write!(f, ", {} {count}", anomaly.name())?;
        }
        // A report with only missing or repeated deliveries does not get the `BROKEN_PROMISE`
        // marker, because those anomalies depend on time windows that a slow client can miss. The
        // marker fails the test run even if a retry passes.
        if self.anomalies.keys().any(|anomaly| !matches!(anomaly, Anomaly::Redelivered | Anomaly::Undelivered)) {
            write!(f, ": {BROKEN_PROMISE}")?;
        }
        for (anomaly, (_, examples)) in &self.anomalies {
            for example in examples {
                write!(f, "\n{}: {example}", anomaly.name())?;
            }
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Acked {
        t: u64,
        queue: i32,
        offset: u64,
    },
    /// Acknowledged, at an unknown position.
    Accepted {
        t: u64,
    },
    Failed,
    Unknown,
}

#[derive(Debug)]
struct Send<'a> {
    t: u64,
    process: &'a str,
    id: &'a str,
    topic: &'a str,
    attempts: u32,
    outcome: Outcome,
    /// Whether the sending process had no other call in flight when this send started.
    sequential: bool,
    excuse: Excuse,
}

impl Send<'_> {
    /// Returns the time of the acknowledgement, if the send got one.
    fn acked_at(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Acked { t, .. } | Outcome::Accepted { t } => Some(t),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }
}

type Place<'a> = (&'a str, i32);

/// The messages read from the queues at the end, indexed by position and by id.
#[derive(Default)]
struct Positions<'a> {
    stored: BTreeMap<Place<'a>, BTreeMap<u64, &'a str>>,
    by_id: HashMap<&'a str, BTreeSet<(Place<'a>, u64)>>,
}

/// Checks `history`, the record of what each client sent and read, and reports all anomalies.
pub fn check(history: &History, expect: &Expect) -> Report {
    let mut report = Report::default();
    let sends = collect_sends(history, &mut report);
    let positions = collect_positions(history, &sends, &mut report);
    check_content(history, &sends, &mut report);
    check_lost(&sends, &positions, &mut report);
    check_multiplicity(&sends, &positions, &mut report);
    check_density(history, &positions, expect.first_offset, &mut report);
    check_real_time(&sends, &positions, &mut report);
    check_producer_order(&sends, &mut report);
    check_deliveries(history, expect, &positions, &mut report);
    check_observations(history, &mut report);
    deletions::check_undeleted(history, &sends, &positions, &mut report);
    subscriptions::check_owed(history, &sends, &mut report);
    subscriptions::check_received(history, &sends, &positions, &mut report);
    report
}

/// Counts the deliveries that the subscriptions of `history` still lack. It needs no final reading,
/// so a test can wait for its consumers with it.
pub fn count_owed(history: &History) -> usize {
    let mut report = Report::default();
    let sends = collect_sends(history, &mut report);
    subscriptions::check_owed(history, &sends, &mut report);
    report.count(Anomaly::Undelivered)
}

fn collect_sends<'a>(history: &'a History, report: &mut Report) -> Vec<Send<'a>> {
    let mut sends: Vec<Send<'a>> = Vec::new();
    let mut calls: HashMap<(&str, u64), usize> = HashMap::new();
    let mut settled: HashSet<usize> = HashSet::new();
    let mut open: HashMap<&str, u32> = HashMap::new();
    for event in &history.events {
        let (process, op, outcome) = match event {
            Event::Invoke { t, process, op, id, topic, attempts, .. } => {
                if calls.insert((process, *op), sends.len()).is_some() {
                    report.add(Anomaly::Malformed, || format!("{process} uses call number {op} twice"));
                }
                let under_way = open.entry(process).or_default();
                let sequential = *under_way == 0;
                *under_way += 1;
                sends.push(Send {
                    t: *t,
                    process,
                    id,
                    topic,
                    attempts: *attempts,
                    outcome: Outcome::Unknown,
                    sequential,
                    excuse: Excuse::None,
                });
                continue;
            }
            Event::Ok { t, process, op, queue, offset } => {
                (process, op, Outcome::Acked { t: *t, queue: *queue, offset: *offset })
            }
            Event::Accepted { t, process, op } => (process, op, Outcome::Accepted { t: *t }),
            Event::Fail { process, op, .. } => (process, op, Outcome::Failed),
            Event::Info { process, op, .. } => (process, op, Outcome::Unknown),
            _ => continue,
        };
        let Some(&at) = calls.get(&(process.as_str(), *op)) else {
            report.add(Anomaly::Malformed, || format!("{process} has an outcome for call {op}, which never began"));
            continue;
        };
        if settled.insert(at) {
            sends[at].outcome = outcome;
            let under_way = open.entry(process).or_default();
            *under_way = under_way.saturating_sub(1);
        } else {
            report.add(Anomaly::Malformed, || format!("{process} has two outcomes for call {op}"));
        }
    }
    deletions::excuse(history, &mut sends);
    report.sends = sends.len();
    report.acked = sends.iter().filter(|send| send.acked_at().is_some()).count();
    report.unknown = sends.iter().filter(|s| s.outcome == Outcome::Unknown).count();
    sends
}

fn collect_positions<'a>(history: &'a History, sends: &[Send<'a>], report: &mut Report) -> Positions<'a> {
    let mut positions = Positions::default();
    let mut seen: HashMap<(Place<'a>, u64), (&'a str, &'static str)> = HashMap::new();
    let mut note = |place: Place<'a>, offset: u64, id: &'a str, source: &'static str, report: &mut Report| {
        let (first, by) = *seen.entry((place, offset)).or_insert((id, source));
        if first != id {
            let (topic, queue) = place;
            report.add(Anomaly::Divergent, || {
                format!("{topic} queue {queue} offset {offset} is {first} by {by} and {id} by {source}")
            });
        }
    };
    for event in &history.events {
        match event {
            Event::Final { topic, queue, offset, id, .. } => {
                note((topic, *queue), *offset, id, "the final reading", report);
                positions.stored.entry((topic, *queue)).or_default().entry(*offset).or_insert(id);
                positions.by_id.entry(id).or_default().insert(((topic, *queue), *offset));
                report.stored = positions.stored.values().map(BTreeMap::len).sum();
            }
            Event::Deliver { topic, queue, offset, id, .. } => {
                note((topic, *queue), *offset, id, "a delivery", report);
                report.delivered += 1;
            }
            Event::Receive { .. } => report.delivered += 1,
            _ => {}
        }
    }
    for send in sends {
        if let Outcome::Acked { queue, offset, .. } = send.outcome {
            note((send.topic, queue), offset, send.id, "an acknowledgement", report);
        }
    }
    positions
}

/// Checks that every message that was read or delivered was really sent, by a send that did not
/// definitely fail, and is unaltered.
fn check_content(history: &History, sends: &[Send<'_>], report: &mut Report) {
    let mut hashes: HashMap<&str, &str> = HashMap::new();
    for event in &history.events {
        if let Event::Invoke { id, hash, .. } = event {
            hashes.insert(id, hash);
        }
    }
    let mut possible: HashMap<&str, bool> = HashMap::new();
    for send in sends {
        *possible.entry(send.id).or_default() |= send.outcome != Outcome::Failed;
    }
    for event in &history.events {
        let (Event::Final { id, hash, .. } | Event::Deliver { id, hash, .. } | Event::Receive { id, hash, .. }) = event
        else {
            continue;
        };
        let at = || match event {
            Event::Final { topic, queue, offset, .. } | Event::Deliver { topic, queue, offset, .. } => {
                format!("{id} at {topic} queue {queue} offset {offset}")
            }
            _ => format!("the received message {id}"),
        };
        match hashes.get(id.as_str()) {
            None => report.add(Anomaly::Phantom, || format!("{} was never sent", at())),
            Some(sent) if sent != hash => {
                report.add(Anomaly::Altered, || format!("{} has the hash {hash}, but was sent with {sent}", at()));
            }
            Some(_) if !possible[id.as_str()] => {
                report.add(Anomaly::FailedAppeared, || format!("{} was refused each time", at()));
            }
            Some(_) => {}
        }
    }
}

fn check_lost(sends: &[Send<'_>], positions: &Positions<'_>, report: &mut Report) {
    for send in sends.iter().filter(|send| send.excuse == Excuse::None) {
        if matches!(send.outcome, Outcome::Accepted { .. }) && !positions.by_id.contains_key(send.id) {
            report.add(Anomaly::Lost, || format!("{} of {} is nowhere in {}", send.id, send.process, send.topic));
        }
        let Outcome::Acked { queue, offset, .. } = send.outcome else { continue };
        let found = positions.stored.get(&(send.topic, queue)).and_then(|queue| queue.get(&offset));
        if found != Some(&send.id) {
            report.add(Anomaly::Lost, || {
                let place = format!("{} of {} at {} queue {queue} offset {offset}", send.id, send.process, send.topic);
                match found {
                    Some(other) => format!("{place}: there is {other}"),
                    None => format!("{place}: nothing is there"),
                }
            });
        }
    }
}

fn check_multiplicity(sends: &[Send<'_>], positions: &Positions<'_>, report: &mut Report) {
    let mut attempts: HashMap<&str, usize> = HashMap::new();
    for send in sends {
        let surely_none = send.outcome == Outcome::Failed;
        *attempts.entry(send.id).or_default() += if surely_none { 0 } else { send.attempts as usize };
    }
    for (id, places) in &positions.by_id {
        // Report only messages that are stored more often than they were sent. `check_content`
        // reports those that were never sent, or whose sends all failed.
        match attempts.get(id) {
            Some(&allowed) if allowed > 0 && places.len() > allowed => {
                report.add(Anomaly::Duplicate, || {
                    format!("{id} is stored {} times after at most {allowed} attempts: {places:?}", places.len())
                });
            }
            _ => {}
        }
    }
}

fn check_density(history: &History, positions: &Positions<'_>, first_offset: u64, report: &mut Report) {
    for ((topic, queue), offsets) in &positions.stored {
        // A deletion moves a queue's start. `check_lost` tells whether it has moved too far.
        let may_start_later = deletions::of(history).any(|deletion| deletion.topic == *topic);
        let mut next = offsets.keys().next().copied().filter(|_| may_start_later).unwrap_or(first_offset);
        for &offset in offsets.keys() {
            if offset != next {
                report.add(Anomaly::Gap, || format!("{topic} queue {queue}: expected offset {next}, got {offset}"));
            }
            next = offset + 1;
        }
    }
}

/// Checks per queue that a send started after the acknowledgement of offset `o` is stored above
/// `o`.
fn check_real_time(sends: &[Send<'_>], positions: &Positions<'_>, report: &mut Report) {
    let mut begins: HashMap<Place<'_>, Vec<(u64, u64, &str)>> = HashMap::new();
    let mut returns: HashMap<Place<'_>, Vec<(u64, u64, &str)>> = HashMap::new();
    let mut earliest: HashMap<&str, u64> = HashMap::new();
    for send in sends {
        let first = earliest.entry(send.id).or_insert(send.t);
        *first = (*first).min(send.t);
        if let Outcome::Acked { t, queue, offset } = send.outcome {
            returns.entry((send.topic, queue)).or_default().push((t, offset, send.id));
            begins.entry((send.topic, queue)).or_default().push((send.t, offset, send.id));
        }
    }
    for (place, offsets) in &positions.stored {
        for (offset, id) in offsets {
            if let Some(t) = earliest.get(id) {
                begins.entry(*place).or_default().push((*t, *offset, id));
            }
        }
    }
    for (place, mut begun) in begins {
        let mut returned = returns.remove(&place).unwrap_or_default();
        begun.sort_unstable();
        begun.dedup();
        returned.sort_unstable();
        let mut returned = returned.into_iter().peekable();
        let mut highest: Option<(u64, &str)> = None;
        for (t, offset, id) in begun {
            while let Some((_, offset, id)) = returned.next_if(|(done, _, _)| *done < t) {
                if highest.is_none_or(|(highest, _)| offset > highest) {
                    highest = Some((offset, id));
                }
            }
            if let Some((before, other)) = highest.filter(|(before, _)| *before >= offset) {
                report.add(Anomaly::RealTimeOrder, || {
                    let (topic, queue) = place;
                    format!("{topic} queue {queue}: {id} at {offset} began after {other} at {before} was acknowledged")
                });
            }
        }
    }
}

/// Checks that sequential sends of one process to one queue get increasing offsets. Uses the order
/// of events, not the clock.
fn check_producer_order(sends: &[Send<'_>], report: &mut Report) {
    let mut last: HashMap<(&str, Place<'_>), (u64, &str)> = HashMap::new();
    for send in sends {
        let Outcome::Acked { queue, offset, .. } = send.outcome else { continue };
        let entry = last.entry((send.process, (send.topic, queue)));
        let previous = *entry.and_modify(|_| {}).or_insert((offset, send.id));
        if send.sequential && previous.1 != send.id && offset <= previous.0 {
            report.add(Anomaly::ProducerOrder, || {
                format!("{}: {} at {offset} was sent after {} at {}", send.process, send.id, previous.1, previous.0)
            });
        }
        if offset >= previous.0 {
            last.insert((send.process, (send.topic, queue)), (offset, send.id));
        }
    }
}

fn check_deliveries(history: &History, expect: &Expect, positions: &Positions<'_>, report: &mut Report) {
    let faults: Vec<(u64, u64)> = history
        .events
        .iter()
        .filter_map(|e| if let Event::Fault { t, until, .. } = e { Some((*t, *until)) } else { None })
        .collect();
    let mut delivered: HashMap<&str, HashSet<(Place<'_>, u64)>> = HashMap::new();
    let mut highest: HashMap<(&str, Place<'_>), u64> = HashMap::new();
    // Sort by time: the later of two deliveries is the redelivery, whichever client recorded it.
    let mut deliveries: Vec<&Event> = history.events.iter().filter(|e| matches!(e, Event::Deliver { .. })).collect();
    deliveries.sort_by_key(|e| if let Event::Deliver { t, .. } = e { *t } else { 0 });
    for event in deliveries {
        let Event::Deliver { t, process, group, topic, queue, offset, id, ordered, .. } = event else { continue };
        let place: Place<'_> = (topic, *queue);
        let at = || format!("{id} at {topic} queue {queue} offset {offset} to {process}");
        if positions.stored.get(&place).is_none_or(|queue| !queue.contains_key(offset)) {
            report.add(Anomaly::Vanished, || format!("{} is not in the final reading", at()));
        }
        let again = !delivered.entry(group).or_default().insert((place, *offset));
        let excused = faults.iter().any(|(from, until)| (*from..=*until).contains(t));
        if again && expect.redelivery_only_in_faults && !excused {
            report.add(Anomaly::Redelivered, || format!("{} was delivered again outside any declared fault", at()));
        }
        if *ordered && !again {
            let highest = highest.entry((process, place)).or_insert(*offset);
            if *offset < *highest {
                report.add(Anomaly::DeliveryOrder, || format!("{} came after offset {highest}", at()));
            }
            *highest = (*highest).max(*offset);
        }
    }
    for (group, topic) in &expect.complete_groups {
        let seen = delivered.remove(group.as_str()).unwrap_or_default();
        for ((stored_topic, queue), offsets) in &positions.stored {
            for (offset, id) in offsets.iter().filter(|_| stored_topic == topic) {
                if !seen.contains(&((*stored_topic, *queue), *offset)) {
                    report.add(Anomaly::Undelivered, || {
                        format!("{id} at {topic} queue {queue} offset {offset} to group {group}")
                    });
                }
            }
        }
        // Put the set of delivered messages back: a group may have to receive all messages of
        // several topics.
        delivered.insert(group, seen);
    }
}

fn check_observations(history: &History, report: &mut Report) {
    let mut highest: HashMap<(&str, &str), u64> = HashMap::new();
    for event in &history.events {
        let Event::Observe { process, what, value, .. } = event else { continue };
        let highest = highest.entry((process, what)).or_insert(*value);
        if value < highest {
            report.add(Anomaly::WentBack, || format!("{process} saw {what} fall from {highest} to {value}"));
        }
        *highest = (*highest).max(*value);
    }
}

#[cfg(test)]
mod tests;
