//! The reference model of waiting (delayed and half) messages. A delayed message is delivered once
//! and not early. A half message reaches its topic once, and only if committed. Retention must not
//! delete a waiting message.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use ledgermq_dledger::LogPos;
use ledgermq_dledger::log::LogView;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::names;
use ledgermq_state::apply::BrokerMachine;
use ledgermq_state::command::{HalfCheck, TimerRef};
use ledgermq_state::tables::{Half, TimerPlace};

/// A delayed or half message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WaitingMessage {
    pub(super) id: u64,
    pub(super) topic: String,
    /// Whether the topic of this delayed or half message has been deleted.
    pub(super) is_orphan: bool,
    place: TimerPlace,
    half: Option<Half>,
}

/// The state of pending delayed and half messages, derived from the log.
#[derive(Debug, Clone, Default)]
pub(super) struct OracleTimers {
    waiting: BTreeMap<TimerRef, WaitingMessage>,
    delivered: u64,
    carried: u64,
    recalled: u64,
    committed: u64,
    rolled_back: u64,
    parked: u64,
    resumed: u64,
    halves_carried: u64,
    /// Number of messages dropped because their topic was deleted.
    pub(super) orphans_dropped: u64,
}

impl OracleTimers {
    /// Records a new delayed or half message.
    pub(super) fn waits(&mut self, id: u64, record: &RecordRef<'_>, pos: u64) -> Result<(), String> {
        let property = |name| properties::get(record.properties(), name);
        let due_ms = property(name::TIMER_OUT_MS).and_then(|due| due.parse().ok());
        let due_ms = due_ms.ok_or_else(|| format!("waiting message {id} has no due time"))?;
        let topic =
            property(name::REAL_TOPIC).ok_or_else(|| format!("waiting message {id} has no target topic"))?.to_owned();
        let is_half = record.topic() == names::HALF_TOPIC;
        let half = is_half.then(|| Half {
            queue_offset: record.queue_offset() as u64,
            checks: 0,
            next_check_ms: due_ms,
            group: property(name::PGROUP).unwrap_or_default().into(),
        });
        let timer = if is_half { TimerRef::half(pos) } else { TimerRef { due_ms, first_pos: pos } };
        let place = TimerPlace { pos, size: record.len() as u32 };
        self.waiting.insert(timer, WaitingMessage { id, topic, is_orphan: false, place, half });
        Ok(())
    }

    /// Marks each pending delayed or half message of `topic` as belonging to a deleted topic.
    pub(super) fn delete(&mut self, topic: &str) {
        self.waiting.values_mut().for_each(|message| message.is_orphan |= message.topic == topic);
    }

    /// Removes and returns these delayed or half messages. Fails if one of them is not pending.
    pub(super) fn end(&mut self, timers: &[TimerRef]) -> Result<Vec<WaitingMessage>, String> {
        let end = |timer| self.waiting.remove(timer).ok_or_else(|| format!("{timer:?} ends, but does not wait"));
        timers.iter().map(end).collect()
    }

    /// Counts a message that its producer recalled or rolled back.
    pub(super) fn taken_back(&mut self, message: &WaitingMessage) {
        *if message.half.is_some() { &mut self.rolled_back } else { &mut self.recalled } += 1;
    }

    /// Processes a transaction check of a half message. Has no effect unless the check's due time
    /// equals the time of the message's next check.
    pub(super) fn checked(&mut self, check: &HalfCheck) {
        let message = self.waiting.get_mut(&TimerRef::half(check.first_pos));
        let Some(half) = message.and_then(|message| message.half.as_mut()) else { return };
        if half.next_check_ms != check.due_ms {
            return;
        }
        self.parked += u64::from(check.next_ms == 0);
        self.resumed += u64::from(check.due_ms == 0);
        (half.checks, half.next_check_ms) = (check.count, check.next_ms);
    }

    pub(super) fn delivered(&mut self, timer: &TimerRef, id: u64, record: &RecordRef<'_>) -> Result<(), String> {
        let message = self.end(std::slice::from_ref(timer))?.remove(0);
        if (message.id, message.topic.as_str()) != (id, record.topic()) {
            return Err(format!("message {id} of topic {} is delivered for {message:?}", record.topic()));
        }
        if message.half.is_some() {
            let (flag, prepared) = (record.sys_flag(), record.prepared_transaction_offset() as u64);
            if (flag & sys_flag::TRANSACTION_MASK, prepared) != (sys_flag::TRANSACTION_COMMIT, timer.first_pos) {
                return Err(format!("message {id} is committed with flag {flag} for the half message at {prepared}"));
            }
            self.committed += 1;
            return Ok(());
        }
        if (record.store_timestamp_ms() as u64) < timer.due_ms {
            let then = record.store_timestamp_ms();
            return Err(format!("message {id} is delivered at {then}, before its time, {}", timer.due_ms));
        }
        if message.is_orphan {
            return Err(format!("message {id} is delivered to a recreated topic {}", message.topic));
        }
        self.delivered += 1;
        Ok(())
    }

    pub(super) fn carried(
        &mut self,
        timer: &TimerRef,
        id: u64,
        record: &RecordRef<'_>,
        pos: u64,
    ) -> Result<(), String> {
        let message = self.waiting.get_mut(timer).ok_or_else(|| format!("{timer:?} is carried, but does not wait"))?;
        if message.id != id || message.place.size as usize != record.len() {
            return Err(format!("message {id} is carried for {message:?}"));
        }
        message.place.pos = pos;
        *if message.half.is_some() { &mut self.halves_carried } else { &mut self.carried } += 1;
        Ok(())
    }

    /// Adds the counts of the model's events for delayed and half messages to the simulation's
    /// `counters`.
    pub(super) fn count(&self, counters: &mut BTreeMap<&'static str, u64>) {
        counters.insert("delayed message delivered", self.delivered);
        counters.insert("delayed message carried", self.carried);
        counters.insert("delayed message recalled", self.recalled);
        counters.insert("delayed message without its topic", self.orphans_dropped);
        let halves = self.waiting.values().filter(|message| message.half.is_some()).count();
        counters.insert("delayed message still waiting", (self.waiting.len() - halves) as u64);
        counters.insert("half message committed", self.committed);
        counters.insert("half message rolled back", self.rolled_back);
        counters.insert("half message carried", self.halves_carried);
        counters.insert("half message parked", self.parked);
        counters.insert("half message asked about again", self.resumed);
        counters.insert("half message still waiting", halves as u64);
    }
}

/// Checks that the state machine's pending delayed and half messages match this model's, and that
/// the log still holds them.
pub(super) fn check(
    oracle: &OracleTimers,
    kept_pos: u64,
    machine: &BrokerMachine,
    view: &LogView,
) -> Result<(), String> {
    let (rows, mut by_name, mut by_place) = (machine.timers(), Vec::new(), Vec::new());
    let read = rows.each_half(0, &mut |first_pos, place, half| {
        by_name.push((TimerRef::half(first_pos), place, Some(half)));
        ControlFlow::Continue(())
    });
    read.map_err(|error| error.to_string())?;
    let read = rows.each_due(TimerRef::default(), &mut |timer, place| {
        by_name.push((timer, place, None));
        ControlFlow::Continue(())
    });
    read.map_err(|error| error.to_string())?;
    let read = rows.each_place(0, &mut |place, timer| {
        by_place.push((timer, place));
        ControlFlow::Continue(())
    });
    read.map_err(|error| error.to_string())?;
    by_place.sort_unstable_by_key(|(timer, _)| *timer);
    let expected: Vec<_> =
        oracle.waiting.iter().map(|(timer, message)| (*timer, message.place, message.half.clone())).collect();
    let same_places = by_place.iter().copied().eq(expected.iter().map(|(timer, place, _)| (*timer, *place)));
    if by_name != expected || !same_places {
        return Err(format!("waiting by name: {by_name:?}, by position: {by_place:?}, but the log says {expected:?}"));
    }
    let mut checks = Vec::new();
    let read = rows.each_check(u64::MAX, "", &|_| true, &mut |_, due_ms, first_pos| {
        checks.push((due_ms, first_pos));
        ControlFlow::Continue(())
    });
    read.map_err(|error| error.to_string())?;
    let halves = expected.iter().filter_map(|(timer, _, half)| Some((timer.first_pos, half.as_ref()?)));
    let asked = halves.clone().filter(|(_, half)| !half.is_parked());
    let mut due: Vec<_> = asked.map(|(first_pos, half)| (half.next_check_ms, first_pos)).collect();
    due.sort_unstable();
    if checks != due {
        return Err(format!("checks are due {checks:?}, but the log says {due:?}"));
    }
    let counts = machine.tables().waiting();
    let (halves, parked) = (halves.clone().count(), halves.clone().filter(|(_, half)| half.is_parked()).count());
    let counted = [counts.timers, counts.halves, counts.parked].map(|count| count as usize);
    if counted != [expected.len() - halves, halves, parked] {
        return Err(format!(
            "the counts are {counts:?}, but the log says that {} wait, {halves} of them half messages",
            expected.len()
        ));
    }
    for (timer, place, _) in expected {
        if place.pos < kept_pos || view.read(LogPos(place.pos), place.size as usize).is_err() {
            return Err(format!("{timer:?} waits at {place:?}, which is deleted; the log starts at {kept_pos}"));
        }
    }
    Ok(())
}
