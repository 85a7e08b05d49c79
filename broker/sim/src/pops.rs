//! The reference model of popped messages: which are in flight, and until when. Written from the
//! rules, independently of the broker's apply code.

use std::collections::BTreeMap;

use ledgermq_state::apply::BrokerMachine;
use ledgermq_state::command::{AckMessages, ChangeInvisibleTime, HandOut, PopMessages, RenewPops};
use ledgermq_state::tables::GroupQueue;

use super::oracle::OracleTopic;

/// A message as one consumer group sees it: topic, incarnation (which tells a recreated topic from
/// its predecessor), group, queue, queue offset.
type Place = (String, u64, String, u32, u64);

/// The latest delivery of a popped message that is not yet acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct InFlight {
    entry: u64,
    from_ms: u64,
    until_ms: u64,
    times: u32,
}

/// The state of popped messages, derived from the log.
#[derive(Debug, Clone, Default)]
pub(super) struct OraclePops {
    in_flight: BTreeMap<Place, InFlight>,
    /// Whether the model of popped messages has changed since it was last compared with the state
    /// machine.
    changed: bool,
    handed_out: u64,
    again: u64,
    acknowledged: u64,
    /// Number of acknowledgements with a stale receipt.
    late: u64,
    last_ms: u64,
}

impl OraclePops {
    /// Updates the model with a pop command. `topic` must be the very topic that the command names,
    /// not a recreated one of the same name.
    pub(super) fn pop(
        &mut self,
        index: u64,
        pop: &PopMessages,
        topic: &mut OracleTopic,
        kept_pos: u64,
    ) -> Result<(), String> {
        if pop.at_ms < self.last_ms {
            return Err(format!("a pop at {}, after one at {}", pop.at_ms, self.last_ms));
        }
        self.last_ms = pop.at_ms;
        self.changed = true;
        for of in &pop.queues {
            let at = (pop.group.clone(), of.queue);
            let messages = topic.messages.get(&of.queue).map_or(&[][..], Vec::as_slice);
            let is_new =
                topic.offsets.get(&at).is_none_or(|offset| *offset == of.from) && of.to <= messages.len() as u64;
            let wanted = of.again.iter().chain(of.fresh.iter().filter(|_| is_new));
            for offset in wanted {
                if !(topic.first_offset(of.queue, kept_pos)..messages.len() as u64).contains(offset) {
                    continue;
                }
                let place = (pop.topic.clone(), pop.incarnation, pop.group.clone(), of.queue, *offset);
                let before = self.in_flight.get(&place);
                let times = match before {
                    Some(hand) if hand.until_ms > pop.at_ms => continue,
                    Some(hand) => hand.times + 1,
                    None if is_new && of.fresh.contains(offset) => 1,
                    None => continue,
                };
                self.again += u64::from(before.is_some());
                self.handed_out += 1;
                let until_ms = pop.at_ms + pop.invisible_ms.max(1);
                self.in_flight.insert(place, InFlight { entry: index, from_ms: pop.at_ms, until_ms, times });
            }
            if is_new {
                topic.resets.remove(&at);
                topic.offsets.insert(at, of.to);
            }
        }
        Ok(())
    }

    pub(super) fn ack(&mut self, ack: &AckMessages) {
        self.changed = true;
        for hand_out in &ack.acks {
            let place = place_of(hand_out);
            match self.in_flight.get(&place) {
                Some(hand) if hand.from_ms == hand_out.popped_ms => {
                    self.in_flight.remove(&place);
                    self.acknowledged += 1;
                }
                _ => self.late += 1,
            }
        }
    }

    pub(super) fn change(&mut self, index: u64, change: &ChangeInvisibleTime) {
        self.changed = true;
        self.last_ms = self.last_ms.max(change.at_ms);
        if let Some(hand) = self.in_flight.get_mut(&place_of(&change.hand_out))
            && hand.from_ms == change.hand_out.popped_ms
        {
            let until_ms = change.at_ms + change.invisible_ms.max(1);
            *hand = InFlight { entry: index, from_ms: change.at_ms, until_ms, times: hand.times };
        }
    }

    pub(super) fn renew(&mut self, renewal: &RenewPops) {
        self.changed = true;
        self.last_ms = self.last_ms.max(renewal.at_ms);
        for hand_out in &renewal.hand_outs {
            if let Some(hand) = self.in_flight.get_mut(&place_of(hand_out))
                && hand.from_ms == hand_out.popped_ms
            {
                hand.until_ms = renewal.at_ms + renewal.invisible_ms.max(1);
            }
        }
    }

    /// Forgets a consumer group's popped, unacknowledged messages in one queue, from the offset
    /// `first` on.
    pub(super) fn reset(&mut self, topic: &str, group: &str, queue: u32, first: u64) {
        self.changed = true;
        let stays = |(of, _, by, at, offset): &Place| {
            (of.as_str(), by.as_str(), *at) != (topic, group, queue) || *offset < first
        };
        self.in_flight.retain(|place, _| stays(place));
    }

    /// Returns the number of deliveries of a group's unacknowledged messages in one queue.
    pub(super) fn deliveries(&self, topic: &str, incarnation: u64, group: &str, queue: u32) -> BTreeMap<u64, u32> {
        let place = |offset| (topic.to_owned(), incarnation, group.to_owned(), queue, offset);
        self.in_flight.range(place(0)..place(u64::MAX)).map(|((.., offset), hand)| (*offset, hand.times)).collect()
    }

    pub(super) fn delete(&mut self, topic: &str) {
        self.in_flight.retain(|(of, ..), _| of != topic);
    }

    /// Forgets the messages that are trimmed, or lie before `kept_pos`.
    pub(super) fn truncate(&mut self, topics: &BTreeMap<String, OracleTopic>, kept_pos: u64) {
        self.changed = true;
        self.in_flight.retain(|(topic, _, _, queue, offset), _| {
            topics.get(topic).is_some_and(|topic| *offset >= topic.first_offset(*queue, kept_pos))
        });
    }

    /// Adds the counts of the POP events that the model has seen to the simulation's `counters`.
    pub(super) fn count(&self, counters: &mut BTreeMap<&'static str, u64>) {
        counters.insert("message popped", self.handed_out);
        counters.insert("message popped again", self.again);
        counters.insert("popped message acknowledged", self.acknowledged);
        counters.insert("late acknowledgement", self.late);
    }

    /// Compares the model's popped, unacknowledged messages with those of a state machine that has
    /// applied exactly the same entries. A difference would deliver a message to two consumers, or
    /// to none.
    pub(super) fn check(&mut self, machine: &BrokerMachine) -> Result<(), String> {
        if !std::mem::take(&mut self.changed) {
            return Ok(());
        }
        let all = machine.tables().all_handed_out();
        let there: BTreeMap<Place, InFlight> = all
            .into_iter()
            .map(|(GroupQueue { group, topic, queue }, offset, held)| {
                let place = (topic.name.to_string(), topic.incarnation, group.to_string(), queue, offset);
                let (entry, from_ms, until_ms, times) = (held.by, held.popped_ms, held.visible_ms, held.times);
                (place, InFlight { entry, from_ms, until_ms, times })
            })
            .collect();
        if there == self.in_flight {
            return Ok(());
        }
        let differs = |place: &&Place| there.get(*place) != self.in_flight.get(*place);
        let place = there.keys().chain(self.in_flight.keys()).find(differs).expect("they differ");
        Err(format!(
            "{place:?} is in flight as {:?}, but the log says {:?}",
            there.get(place),
            self.in_flight.get(place)
        ))
    }
}

fn place_of(hand_out: &HandOut) -> Place {
    let HandOut { group, topic, incarnation, queue, offset, .. } = hand_out.clone();
    (topic, incarnation, group, queue, offset)
}
