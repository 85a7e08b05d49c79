//! Judges a move by the clients' histories and by the records of both sides, and measures pauses.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::checker::{self, BROKEN_PROMISE, Expect};
use ledgermq_tests::history::{Event, History, queue_number};
use ledgermq_tests::later::{self, Notes};
use ledgermq_tests::wire::{Connection, Record};
use ledgermq_tests::{payload, transactions};

use super::clients::{Clients, DEAD_LETTERS, LATER, ORDERS, PAYMENTS, POPPERS, TOPICS};
use crate::link::shop::read;

/// The records of one side, by topic and [`queue_number`].
pub(super) struct Stored(BTreeMap<(&'static str, i32), Vec<Record>>);

impl Stored {
    /// Reads all queues. `masters` has an address for each broker name.
    pub(super) fn read(masters: &[(&str, String)]) -> Result<Stored> {
        let mut queues = BTreeMap::new();
        for (name, address) in masters {
            let mut master = Connection::open(address)?;
            for (topic, id) in TOPICS.into_iter().flat_map(|(topic, count)| (0..count).map(move |id| (topic, id))) {
                let records = read(&mut master, topic, id).with_context(|| format!("{topic} at {address}"))?;
                queues.insert((topic, queue_number(name, id)), records);
            }
        }
        Ok(Stored(queues))
    }

    /// Checks that each queue begins with all records of the `source`, and has grown since. At most
    /// `raised_times` store times may be later. Returns the number of compared records.
    pub(super) fn compare(&self, source: &Stored, raised_times: u64) -> Result<usize> {
        let mut raised = 0;
        for (queue, originals) in &source.0 {
            let copies = &self.0[queue];
            ensure!(copies.len() >= originals.len(), "{BROKEN_PROMISE}: the source has more records in {queue:?}");
            ensure!(!originals.is_empty() && copies.len() > originals.len(), "only one side has served {queue:?}");
            for (original, copy) in originals.iter().zip(copies) {
                raised += u64::from(copy.store_ms > original.store_ms);
                let wanted = Record { store_ms: original.store_ms.max(copy.store_ms), ..original.clone() };
                ensure!(*copy == wanted, "{BROKEN_PROMISE}: {original:?} has become {copy:?}");
            }
        }
        ensure!(raised <= raised_times, "{BROKEN_PROMISE}: {raised} store times are later, not {raised_times}");
        Ok(source.0.values().map(Vec::len).sum())
    }

    /// Forgets the messages of these `topics` that the `source` itself has stored again. A slow
    /// source also commits transactions twice, so that is excused before `began_ms`, the start of
    /// the cut-over. Returns the number of forgotten messages.
    pub(super) fn excuse_repeats(&mut self, source: &Stored, topics: &[&str], began_ms: i64) -> usize {
        let (mut seen, mut repeats) = (HashSet::new(), HashSet::new());
        for (queue @ (topic, _), records) in &source.0 {
            let is_excused = |it: &&Record| topics.contains(topic) || *topic == PAYMENTS && it.store_ms < began_ms;
            let again = records.iter().filter(is_excused).filter(|it| !seen.insert(&it.body));
            repeats.extend(again.map(|it| (*queue, it.queue_offset)));
        }
        for (queue, records) in &mut self.0 {
            records.retain(|record| !repeats.contains(&(*queue, record.queue_offset)));
        }
        repeats.len()
    }

    /// Returns the `history` of a topic's clients, followed by the topic's records.
    fn after(&self, mut history: History, topic: &str) -> History {
        for ((_, queue), records) in self.0.iter().filter(|((of, _), _)| *of == topic) {
            history.events.extend(records.iter().map(|record| Event::Final {
                t: 0,
                process: "final".to_owned(),
                topic: topic.to_owned(),
                queue: *queue,
                offset: record.queue_offset,
                id: payload::id(&record.body),
                hash: payload::hash(&record.body),
            }));
        }
        history
    }
}

/// Checks every kind of message, and returns a summary. Also fails while a message still waits.
pub(super) fn judge(clients: &Clients, stored: &Stored) -> Result<String> {
    let mut orders = stored.after(clients.history(ORDERS)?, ORDERS);
    let acked = orders.acked_ids();
    for reader in &clients.readers {
        let delivered = orders.delivered_to(reader);
        let missing = Vec::from_iter(acked.difference(&delivered));
        ensure!(missing.is_empty(), "{reader} has not got {} messages, such as {}", missing.len(), missing[0]);
    }
    // A repeated pop names the queue and the offset of its retry, which the checker cannot follow.
    orders.events.retain(|event| !matches!(event, Event::Deliver { group, .. } if group == POPPERS));
    let report = checker::check(&orders, &Expect::default());
    ensure!(report.clean(), "{ORDERS}: {report}");

    let delayed = stored.after(clients.history(LATER)?, LATER);
    let notes = Notes::of(&delayed)?;
    later::check_stored_in(&delayed)?;
    let late_ms = notes.check_times()?;
    let letters = stored.0.iter().filter(|((topic, _), _)| *topic == DEAD_LETTERS).flat_map(|(_, records)| records);
    let dead = HashSet::<String>::from_iter(letters.map(|record| payload::id(&record.body)));
    if let Some(id) = notes.sent.keys().find(|id| !dead.contains(*id)) {
        anyhow::bail!("{id} is no dead letter; its deliveries as (tries, ms): {:?}", notes.got.get(id));
    }

    let settled = transactions::check_in(&stored.after(clients.history(PAYMENTS)?, PAYMENTS))?;
    Ok(format!(
        "{} acknowledged, 0 lost, 0 reordered, {} delayed and dead (at most {late_ms} ms late), {} of {} transactions \
         committed once",
        report.acked,
        notes.sent.len(),
        settled.visible,
        settled.half
    ))
}

/// Describes the longest pause of a producer, and of each consumer group in one queue. A pause that
/// touches the `period` (ns) counts in full. Its start is given in seconds into that period.
pub(super) fn pauses(orders: &History, period: &Range<u64>) -> String {
    let mut times = BTreeMap::<(&str, String), Vec<u64>>::new();
    for event in &orders.events {
        let (t, who, place) = match event {
            Event::Ok { t, process, .. } => (t, "producers", process.clone()),
            Event::Deliver { t, group, queue, .. } => (t, group.as_str(), format!("queue {queue}")),
            _ => continue,
        };
        times.entry((who, place)).or_default().push(*t);
    }
    let mut longest = BTreeMap::<&str, (u64, String)>::new();
    for ((who, place), mut times) in times {
        times.sort_unstable();
        times.push(period.end.max(times[times.len() - 1]));
        let touching = times.windows(2).filter(|pair| pair[1] > period.start && pair[0] < period.end);
        let (ns, from) = touching.map(|pair| (pair[1] - pair[0], pair[0])).max().unwrap_or_default();
        let pause = (ns / 1_000_000, format!("{place} at {} s", from.saturating_sub(period.start) / 1_000_000_000));
        let known = longest.entry(who).or_default();
        *known = pause.max(known.clone());
    }
    Vec::from_iter(longest.iter().map(|(who, (ms, place))| format!("{who} {ms} ms ({place})"))).join(", ")
}
