//! Knows what the operators were told, and judges each effect by that. Its moments count all events
//! of a run, so no clock takes part.

use std::collections::{BTreeMap, BTreeSet};

use super::raft_group::{Message, RaftGroup};
use crate::entry::Value;
use crate::item::Item;
use crate::order::Order;
use crate::rows::Rows;
use crate::version::Planned;

/// How often each event has happened.
pub(super) type Counts = BTreeMap<&'static str, u64>;

/// A broken invariant, with its details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Violation {
    /// An order has taken effect twice in one place (C2).
    OrderTwice(String),
    /// An order has taken effect after a change that its plan had not seen (C3).
    AfterLaterOrder(String),
    /// The last order has lost although the clocks are right, or has lost in silence (C4).
    LastOrderLost(String),
    /// A deletion has taken a message that was sent after its answer (C5).
    MessageLost(String),
    /// A message from before a deletion and before its border is still there (C5).
    MessageUndeleted(String),
    /// A send has created a topic that the group's copy places elsewhere (C6).
    CreatedElsewhere(String),
    /// A topic that a send has created is missing in some group (C7).
    NotSpread(String),
    /// A message lies in a queue that consumers do not read (C7).
    MessageHidden(String),
    /// A group differs from the catalogue after the faults have ended (C8).
    NotConverged(String),
}

/// One command of an operator.
#[derive(Debug, Clone)]
pub(super) struct Command {
    pub(super) order: Order,
    pub(super) item: Item,
    pub(super) planned: Planned,
    pub(super) planned_at: u64,
    /// The Raft index before which each group's messages are old for certain, when the plan is
    /// made.
    pub(super) old_before: Vec<u64>,
    /// The moment of a successful answer, and the groups that have the order or will get it.
    pub(super) answer: Option<(u64, BTreeSet<usize>)>,
}

/// Where a change has taken effect: in a group's log, or in the catalogue for `None`.
pub(super) type Place = Option<usize>;

/// A change that has taken effect. A request of RocketMQ has no command.
struct Effect {
    command: Option<usize>,
    item: Item,
    place: Place,
    at: u64,
}

#[derive(Default)]
pub(super) struct Checker {
    moment: u64,
    pub(super) commands: Vec<Command>,
    effects: Vec<Effect>,
    /// The command of each deletion in the catalogue, by the item and the deletion's id.
    pub(super) deletions: BTreeMap<(Item, u64), usize>,
    pub(super) counts: Counts,
    pub(super) violation: Option<Violation>,
}

impl Checker {
    pub(super) fn next_moment(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    pub(super) fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    pub(super) fn fail(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    pub(super) fn note_effect(&mut self, command: Option<usize>, item: &Item, place: Place) {
        if let Some(number) = command {
            let planned_at = self.commands[number].planned_at;
            let is_since_plan = |it: &&Effect| it.item == *item && it.place == place && it.at > planned_at;
            let text = format!("command {number} in {place:?}");
            match self.effects.iter().rfind(is_since_plan).map(|earlier| earlier.command == command) {
                Some(true) => self.fail(Violation::OrderTwice(text)),
                Some(false) => self.fail(Violation::AfterLaterOrder(text)),
                None => {}
            }
        }
        let at = self.next_moment();
        self.effects.push(Effect { command, item: item.clone(), place, at });
    }

    /// Judges the messages that a command has deleted in a group. A command without an answer for
    /// that group has promised nothing.
    pub(super) fn note_deleted(&mut self, command: usize, group: usize, messages: &[Message]) {
        let Some((answered_at, covered)) = &self.commands[command].answer else { return };
        if covered.contains(&group) && messages.iter().any(|message| message.sent_at > *answered_at) {
            self.fail(Violation::MessageLost(format!("command {command} in group {group}")));
        }
    }

    /// Judges the end of a run. The first group is the ordering group.
    pub(super) fn finish(&mut self, groups: &[RaftGroup], items: &[Item], has_wrong_clocks: bool) {
        for (number, group) in groups.iter().enumerate() {
            if !group.notes.is_empty() || !group.borders.is_empty() {
                self.fail(Violation::NotConverged(format!("{} has {:?}", group.name, group.notes)));
            }
            for item in items {
                let entry = groups[0].copy.entry(item);
                if group.values.get(item) != entry.value_in(&group.name) || entry.deletion_in(&group.name).is_some() {
                    self.fail(Violation::NotConverged(format!("{item} in {}", group.name)));
                }
                self.check_messages(number, group, item);
            }
        }
        for item in items.iter().filter(|item| matches!(item, Item::Setting(_))) {
            self.check_last_order(groups, item, has_wrong_clocks);
        }
    }

    fn check_messages(&mut self, number: usize, group: &RaftGroup, item: &Item) {
        let (Item::Topic(name), Some(Value::Topic(copy))) = (item, group.values.get(item)) else { return };
        for message in &group.topics[name].messages {
            let deletes_it = |command: &Command| {
                let is_covered = command.answer.as_ref().is_some_and(|(_, covered)| covered.contains(&number));
                let is_deletion = command.item == *item && matches!(command.order, Order::DeleteTopic { .. });
                is_deletion && is_covered && message.index < command.old_before[number]
            };
            if let Some(command) = self.commands.iter().position(deletes_it) {
                self.fail(Violation::MessageUndeleted(format!("command {command} in {}", group.name)));
            }
            if message.queue >= copy.read_queue_nums {
                self.fail(Violation::MessageHidden(format!("{item} in {}", group.name)));
            }
        }
    }

    /// Each group must have the value of the last order for all groups. With wrong clocks an
    /// earlier change may win instead, if the entry names the loser.
    fn check_last_order(&mut self, groups: &[RaftGroup], item: &Item, has_wrong_clocks: bool) {
        let Some(last) = self.commands.iter().rfind(|command| command.item == *item) else { return };
        let has_later_request =
            self.effects.iter().any(|it| it.item == *item && it.command.is_none() && it.at > last.planned_at);
        let (Order::Settings { values, .. }, Some(_), false) = (&last.order, &last.answer, has_later_request) else {
            return;
        };
        let wanted = values.values().next().cloned().map(Value::Setting);
        let is_kept = groups.iter().all(|group| group.values.get(item) == wanted.as_ref());
        let is_reported = !groups[0].copy.entry(item).losers.is_empty();
        self.count("setting checked");
        if !(is_kept || has_wrong_clocks && is_reported) {
            self.fail(Violation::LastOrderLost(format!("{item}, wrong clocks: {has_wrong_clocks}")));
        }
    }
}
