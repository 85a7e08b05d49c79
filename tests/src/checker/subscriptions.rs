//! The checks of consumers that know a message only by its id.

use std::collections::{HashMap, HashSet};

use super::deletions::Excuse;
use super::{Anomaly, Outcome, Place, Positions, Report, Send};
use crate::history::{Event, History};

/// One consumed message.
#[derive(Clone, Copy)]
struct Receipt<'a> {
    t: u64,
    group: &'a str,
    id: &'a str,
}

/// Returns all consumed messages, the earliest first.
fn receipts(history: &History) -> Vec<Receipt<'_>> {
    let mut receipts = Vec::new();
    for event in &history.events {
        if let Event::Receive { t, group, id, .. } = event {
            receipts.push(Receipt { t: *t, group, id });
        }
    }
    receipts.sort_by_key(|receipt| receipt.t);
    receipts
}

/// Checks that each subscriber has received each acknowledged message, and again after a rewind.
/// A subscriber is not owed a message that its account has recorded as missed.
pub(super) fn check_owed(history: &History, sends: &[Send<'_>], report: &mut Report) {
    let last_times: HashMap<(&str, &str), u64> = receipts(history).iter().map(|it| ((it.group, it.id), it.t)).collect();
    let acked_in = |topic: &str| Vec::from_iter(sends.iter().filter(|it| it.topic == topic && it.acked_at().is_some()));
    let mut missed = HashSet::new();
    for event in &history.events {
        if let Event::Missed { group, id } = event {
            missed.insert((group.as_str(), id.as_str()));
        }
    }
    for event in &history.events {
        match event {
            Event::Subscription { group, topic, .. } => {
                for send in acked_in(topic).into_iter().filter(|send| !missed.contains(&(group, send.id))) {
                    if send.excuse != Excuse::Gone && !last_times.contains_key(&(group, send.id)) {
                        report.add(Anomaly::Undelivered, || format!("{} of {topic} to group {group}", send.id));
                    }
                }
            }
            Event::Rewind { t, group, topic } => {
                for send in acked_in(topic).into_iter().filter(|send| !missed.contains(&(group, send.id))) {
                    let is_owed = send.excuse == Excuse::None && send.acked_at() < Some(*t);
                    if is_owed && last_times.get(&(group, send.id)) < Some(t) {
                        report
                            .add(Anomaly::Undelivered, || format!("{} of {topic} to the reset group {group}", send.id));
                    }
                }
            }
            _ => {}
        }
    }
}

/// Checks that each consumed message has stayed, was due, and came in order.
pub(super) fn check_received(history: &History, sends: &[Send<'_>], positions: &Positions<'_>, report: &mut Report) {
    let receipts = receipts(history);
    let excused: HashSet<&str> = sends.iter().filter(|it| it.excuse != Excuse::None).map(|it| it.id).collect();
    let only_copies = only_copies(sends, positions);
    let mut due_times = HashMap::new();
    for event in &history.events {
        match event {
            Event::Due { t, id } => _ = due_times.insert(id.as_str(), *t),
            Event::Subscription { group, ordered: true, .. } => check_order(group, &receipts, &only_copies, report),
            _ => {}
        }
    }
    for Receipt { t, group, id } in receipts {
        if !positions.by_id.contains_key(id) && !excused.contains(id) {
            report.add(Anomaly::Vanished, || format!("{id}, which {group} has received, is not in the final reading"));
        }
        if let Some(due) = due_times.get(id).filter(|due| t < **due) {
            report.add(Anomaly::Early, || format!("{id} reached {group} {} ms too early", (due - t) / 1_000_000));
        }
    }
}

/// The queue and the offset of each message, by its id.
type Copies<'a> = HashMap<&'a str, (Place<'a>, u64)>;

/// Returns the messages that never had a second copy. A receipt does not tell which copy of a
/// repeated send it stands for.
fn only_copies<'a>(sends: &[Send<'_>], positions: &Positions<'a>) -> Copies<'a> {
    let mut copies = Copies::new();
    for (id, places) in positions.by_id.iter().filter(|(_, places)| places.len() == 1) {
        copies.extend(places.first().map(|place| (*id, *place)));
    }
    // A send counts as unanswered if a disaster has taken its time back. Consumers may have got the
    // copy of one attempt, while the survivor has kept that of another.
    for send in sends.iter().filter(|send| send.outcome == Outcome::Unknown && send.attempts > 1) {
        copies.remove(send.id);
    }
    copies
}

/// Checks that a group has first seen the messages of each queue in their stored order.
fn check_order(group: &str, receipts: &[Receipt<'_>], only_copies: &Copies<'_>, report: &mut Report) {
    let mut seen = HashSet::new();
    let mut highest: HashMap<Place<'_>, u64> = HashMap::new();
    for receipt in receipts.iter().filter(|it| it.group == group && seen.insert(it.id)) {
        let Some(&(place, offset)) = only_copies.get(receipt.id) else { continue };
        let highest = highest.entry(place).or_insert(offset);
        if offset < *highest {
            report.add(Anomaly::DeliveryOrder, || {
                format!("{} at {place:?} offset {offset} reached {group} after offset {highest}", receipt.id)
            });
        }
        *highest = offset.max(*highest);
    }
}
