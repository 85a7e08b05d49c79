//! The nodes' side of the simulation: the network, the way of an order, and the leaders' passes.
//! The first group is the ordering group.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_protocol::topic::TopicConfig;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checker::{Checker, Violation};
use super::copy::Copy;
use super::raft_group::{RaftGroup, State};
use crate::admission::{Verdict, admit_in_group};
use crate::draft::Draft;
use crate::entry::Value;
use crate::generation::{LEASE, LEASE_WAIT, Window};
use crate::home::{Home, home};
use crate::item::Item;
use crate::order::Order;
use crate::report::Report;
use crate::rows::Rows;
use crate::version::Planned;

pub(super) const NAMES: [&str; 3] = ["a", "b", "c"];

/// The number of queues that a producer is offered in each group.
pub(super) const OFFERED_QUEUES: i32 = 4;

type Windows = BTreeMap<String, Window>;

#[derive(Debug, Clone)]
enum Packet {
    /// A tool's command, at the node that carries it out.
    Command(usize, Windows),
    /// The same command at the ordering leader.
    Forwarded(usize),
    /// The same command in one group, without the ordering group.
    Step(usize, Windows),
    /// The ordering leader's answer to a question from this time.
    Answer(Copy, u64),
    Report(Box<Report>),
}

/// A command whose node waits for the groups.
struct Waiting {
    command: usize,
    node: usize,
    until_ms: u64,
    /// The number of the catalogue that has the order, or `None` without the ordering group.
    number: Option<u64>,
    done: BTreeSet<usize>,
    is_outdated: bool,
}

pub(super) struct World {
    pub(super) random: StdRng,
    pub(super) now_ms: u64,
    pub(super) groups: Vec<RaftGroup>,
    pub(super) checker: Checker,
    /// Whether the network loses, delays and repeats packets.
    pub(super) is_stormy: bool,
    /// Each packet with its time of arrival and its group.
    packets: Vec<(u64, usize, Packet)>,
    waiting: Vec<Waiting>,
    prints: bool,
}

impl World {
    pub(super) fn new(seed: u64, prints: bool) -> Self {
        let group = |name: &str| RaftGroup { name: name.to_owned(), ..RaftGroup::default() };
        let mut world = Self {
            random: StdRng::seed_from_u64(seed),
            now_ms: 1_000_000_000,
            groups: NAMES.map(group).into(),
            checker: Checker::default(),
            is_stormy: false,
            packets: Vec::new(),
            waiting: Vec::new(),
            prints,
        };
        world.flush_reports();
        world
    }

    #[allow(clippy::print_stdout, reason = "a replay tells its story")]
    pub(super) fn say(&self, event: std::fmt::Arguments<'_>) {
        if self.prints {
            println!("{:6} {event}", self.now_ms % 1_000_000);
        }
    }

    pub(super) fn clock_ms(&self, group: usize) -> u64 {
        self.now_ms.saturating_add_signed(self.groups[group].skew_ms)
    }

    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        let is_up = |group: usize| self.groups[group].state == State::Up;
        (from == to && self.groups[from].serves_clients()) || (is_up(from) && is_up(to))
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.packets.iter().all(|(at_ms, ..)| *at_ms <= self.now_ms)
    }

    fn send(&mut self, to: usize, packet: Packet) {
        let copies = match self.random.random_range(0..20) {
            0 if self.is_stormy => 0,
            1 | 2 if self.is_stormy => 2,
            _ => 1,
        };
        for _ in 0..copies {
            let is_late = self.is_stormy && self.random.random_ratio(1, 8);
            let delay_ms = if is_late { self.random.random_range(300..12_000) } else { 0 };
            self.packets.push((self.now_ms + delay_ms, to, packet.clone()));
        }
    }

    fn window(&self, group: usize) -> Window {
        Window { term: self.groups[group].term, uptime_ms: self.now_ms }
    }

    /// Sends a command to a node, with the windows of the groups that the node reaches.
    pub(super) fn send_command(&mut self, node: usize, command: usize) {
        let reached = (0..NAMES.len()).filter(|group| self.reaches(node, *group));
        let windows = reached.map(|group| (NAMES[group].to_owned(), self.window(group))).collect();
        self.send(node, Packet::Command(command, windows));
    }

    /// Delivers the packets that are due, and answers the commands that have waited long enough.
    pub(super) fn tick(&mut self) {
        let is_due = |(at_ms, to, _): &mut (u64, usize, Packet)| {
            *at_ms <= self.now_ms && self.groups[*to].state != State::Frozen
        };
        for (_, to, packet) in self.packets.extract_if(.., is_due).collect::<Vec<_>>() {
            let is_from_client = matches!(packet, Packet::Command(..));
            if self.groups[to].state == State::Up || (is_from_client && self.groups[to].serves_clients()) {
                self.deliver(to, packet);
            }
        }
        let is_over = |it: &mut Waiting| {
            let has_followed = |number| self.groups.iter().all(|group| group.followed >= number);
            self.now_ms >= it.until_ms || it.number.is_some_and(has_followed)
        };
        for waiting in self.waiting.extract_if(.., is_over).collect::<Vec<_>>() {
            self.answer(waiting);
        }
    }

    fn deliver(&mut self, to: usize, packet: Packet) {
        match packet {
            Packet::Command(command, windows) => self.carry(to, command, &windows),
            Packet::Forwarded(command) => self.order(command),
            Packet::Step(command, windows) => self.step(to, command, windows),
            Packet::Answer(copy, asked_ms) => {
                if let Some(report) = self.follow(to, Some((copy, asked_ms))) {
                    self.send(0, Packet::Report(Box::new(report)));
                }
            }
            Packet::Report(report) => self.take_report(&report),
        }
    }

    /// Begins the pass of a leader.
    pub(super) fn pass(&mut self, group: usize) {
        if group == 0 && self.groups[0].serves_clients() {
            self.pass_at_once(0);
        } else if self.reaches(group, 0) {
            self.send(group, Packet::Answer(self.groups[0].copy.clone(), self.now_ms));
        } else if self.groups[group].serves_clients() {
            // Any other group is a source too, but grants no lease.
            let other = NAMES.len() - group;
            if self.reaches(group, other) && self.groups[other].copy.number > self.groups[group].copy.number {
                self.groups[group].copy = self.groups[other].copy.clone();
            }
            self.follow(group, None);
        }
    }

    fn pass_at_once(&mut self, group: usize) {
        while let Some(report) = self.follow(group, Some((self.groups[0].copy.clone(), self.now_ms))) {
            let before = self.groups[0].copy.number;
            self.take_report(&report);
            assert!(self.groups[0].copy.number > before, "a fresh report is not taken: {report:?}");
        }
    }

    /// Lets the groups that the ordering leader reaches report and follow, and returns them.
    pub(super) fn flush_reports(&mut self) -> BTreeSet<usize> {
        let mut heard = BTreeSet::new();
        for group in (0..NAMES.len()).chain(0..NAMES.len()) {
            if self.reaches(group, 0) && !(self.is_stormy && self.random.random_ratio(1, 5)) {
                self.pass_at_once(group);
                heard.insert(group);
            }
        }
        heard
    }

    fn follow(&mut self, number: usize, answer: Option<(Copy, u64)>) -> Option<Report> {
        let group = &mut self.groups[number];
        let asked_ms = answer.as_ref().map(|(_, asked_ms)| *asked_ms);
        if let Some((copy, _)) = answer.filter(|(copy, _)| copy.number > group.copy.number) {
            group.copy = copy;
        }
        let mut taken = Vec::new();
        let plan = group.follow(&mut taken);
        if let Some(asked_ms) = asked_ms.filter(|_| !plan.owes_deletion) {
            group.renew(asked_ms + LEASE.as_millis() as u64, self.now_ms);
        }
        if plan.owes_deletion {
            group.followed = 0;
        }
        for taken in taken {
            self.say(format_args!("{} deletes {:?} of {}", NAMES[number], taken.messages, taken.item));
            if taken.spares_some {
                self.checker.count("late deletion spares messages");
            }
            let command = self.checker.deletions[&(taken.item, taken.deletion)];
            self.checker.note_deleted(command, number, &taken.messages);
        }
        plan.report
    }

    fn edit<T>(&mut self, edit: impl FnOnce(&mut Draft<'_>) -> T) -> T {
        let mut draft = Draft::new(&self.groups[0].copy, NAMES.map(String::from).into(), self.clock_ms(0));
        let result = edit(&mut draft);
        let changes = draft.into_changes();
        for (key, row) in changes.iter().filter(|(key, _)| Item::of_key(key).is_some()) {
            self.say(format_args!("  row {key}: {}", String::from_utf8_lossy(row.as_deref().unwrap_or_default())));
        }
        self.groups[0].copy.commit(changes);
        result
    }

    fn take_report(&mut self, report: &Report) {
        self.say(format_args!("{} reports {:?}", report.group, report.changes));
        let homes = |world: &World, item: &Item| world.groups[0].copy.entry(item).topics().len();
        let new = Vec::from_iter(report.created.iter().filter(|item| homes(self, item) == 0));
        self.edit(|draft| draft.report(report, 0));
        if let Some(item) = new.into_iter().find(|item| (1..NAMES.len()).contains(&homes(self, item))) {
            self.checker.fail(Violation::NotSpread(item.to_string()));
        }
        if report.changes.iter().any(|(item, _)| !self.groups[0].copy.entry(item).losers.is_empty()) {
            self.checker.count("loser named");
        }
    }

    fn carry(&mut self, node: usize, command: usize, windows: &Windows) {
        if self.reaches(node, 0) {
            return self.send(0, Packet::Forwarded(command));
        }
        self.checker.count("order without the ordering group");
        let until_ms = self.now_ms + LEASE_WAIT.as_millis() as u64;
        self.waiting.push(Waiting { command, node, until_ms, number: None, done: BTreeSet::new(), is_outdated: false });
        for (group, name) in NAMES.iter().enumerate() {
            if !self.checker.commands[command].order.concerns(name) {
                continue;
            }
            if group == node {
                self.step(group, command, windows.clone());
            } else if self.groups[node].state == State::Up {
                self.send(group, Packet::Step(command, windows.clone()));
            }
        }
    }

    fn order(&mut self, number: usize) {
        let heard = self.flush_reports();
        let command = self.checker.commands[number].clone();
        let pending = self.groups[0].copy.entry(&command.item).deletions;
        let verdict = self.edit(|draft| {
            let verdict = draft.admit(&command.order, &command.planned);
            if verdict == Verdict::Fresh {
                draft.order(&command.order, &command.planned);
            }
            verdict
        });
        self.say(format_args!("command {number} is {verdict:?} in the catalogue"));
        let entry = self.groups[0].copy.entry(&command.item);
        match verdict {
            Verdict::Outdated => return self.checker.count("order outdated"),
            Verdict::Repeated => self.checker.count("order repeated"),
            Verdict::Fresh => {
                self.checker.note_effect(Some(number), &command.item, None);
                // A clock that has gone back can give this deletion the time of a finished one.
                for deletion in entry.deletions.values().filter(|it| pending.values().all(|earlier| earlier != *it)) {
                    self.checker.deletions.insert((command.item.clone(), *deletion), number);
                }
            }
        }
        let is_bound = |group: &usize| entry.is_bound_for(&command.order, NAMES[*group], heard.contains(group));
        let done = (0..NAMES.len()).filter(is_bound).collect();
        let (until_ms, copy) = (self.now_ms + LEASE_WAIT.as_millis() as u64, Some(self.groups[0].copy.number));
        self.waiting.push(Waiting { command: number, node: 0, until_ms, number: copy, done, is_outdated: false });
    }

    fn step(&mut self, number: usize, command: usize, windows: Windows) {
        let (ordered, now) = (self.checker.commands[command].clone(), self.window(number));
        let (group, item) = (&mut self.groups[number], &ordered.item);
        let note_of = |item: &Item| group.notes.get(&item.key()).copied();
        let planned = Planned { windows, ..ordered.planned.clone() };
        let verdict = admit_in_group(&group.copy, &group.name, note_of, &ordered.order, &planned, now);
        if verdict == Verdict::Fresh {
            let (value, is_for_all) = match &ordered.order {
                Order::Settings { values, .. } => (values.values().next().cloned().map(Value::Setting), true),
                Order::SettingsIn { values, .. } => (values.values().next().cloned().map(Value::Setting), false),
                Order::PutTopic { groups, names_groups, .. } => {
                    (Some(Value::Topic(group.readable(&groups[&group.name]))), !names_groups)
                }
                _ => (None, false),
            };
            let messages = group.ask(item, value, &ordered.planned, is_for_all);
            self.checker.note_effect(Some(command), item, Some(number));
            self.checker.note_deleted(command, number, &messages);
        } else if verdict == Verdict::Outdated {
            self.checker.count("order outdated in a group");
        }
        self.say(format_args!("command {command} is {verdict:?} in {}", NAMES[number]));
        for waiting in self.waiting.iter_mut().filter(|it| it.command == command && it.number.is_none()) {
            waiting.is_outdated |= verdict == Verdict::Outdated;
            waiting.done.extend((verdict != Verdict::Outdated).then_some(number));
        }
    }

    fn answer(&mut self, Waiting { command, node, done, is_outdated, .. }: Waiting) {
        if !is_outdated && !done.is_empty() && self.groups[node].serves_clients() {
            self.say(format_args!("command {command} is answered for {done:?}"));
            let moment = self.checker.next_moment();
            self.checker.commands[command].answer.get_or_insert((moment, done));
        }
    }

    /// Lets a producer send one message to a group, as by the route of the template topic.
    pub(super) fn produce(&mut self, number: usize, topic: &str, creates_topics: bool) {
        let (group, item) = (&mut self.groups[number], Item::Topic(topic.to_owned()));
        if !group.serves_clients() || !(creates_topics || group.values.contains_key(&item)) {
            return;
        }
        if !group.values.contains_key(&item) {
            match home(&group.copy, &group.name, topic, group.notes.get(&item.key())) {
                Home::Elsewhere { .. } => return self.checker.count("send refused elsewhere"),
                Home::Here(copy) => drop(group.set(&item, Some(Value::Topic(copy)))),
                Home::Nowhere => {
                    if group.copy.entry(&item).topics().keys().any(|name| *name != group.name) {
                        self.checker.fail(Violation::CreatedElsewhere(format!("{item} in {}", group.name)));
                    }
                    group.create(&item, Value::Topic(TopicConfig::new(topic, OFFERED_QUEUES, 6)));
                    self.checker.count("send creates a topic");
                }
            }
        }
        let Value::Topic(copy) = &group.values[&item] else { unreachable!("a topic has a topic's value") };
        let (queue, sent_at) = (self.random.random_range(0..copy.write_queue_nums), self.checker.next_moment());
        if group.store(topic, queue, sent_at, self.now_ms) {
            self.checker.count("border");
        }
        self.say(format_args!("{} stores {sent_at} in {topic}/{queue}", NAMES[number]));
    }
}
