//! The account: every message of a topic is in exactly one count, whatever deletes or skips it.

use std::ops::Range;
use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{FrameKind, Stamper, StateMachine};
use ledgermq_protocol::account::{Account, Cause};

use super::super::harness::*;
use super::super::{BrokerMachine, CLOSED_BOOKS_MAX};
use crate::books::{PERIODS_MAX, RECORDS_MAX};
use crate::command::*;
use crate::stamp::{Answer, Item};
use crate::store::{Kv, SimKv};

/// A leader with the consumer groups g and h. Each topic has one queue.
struct World {
    fs: SimFs,
    kv: Arc<dyn Kv>,
    machine: BrokerMachine,
    log: Log,
}

impl World {
    fn at_level(level: u32) -> World {
        let (fs, kv): (SimFs, Arc<dyn Kv>) = (SimFs::new(), Arc::new(SimKv::new(0)));
        let mut machine = open(&fs, &kv);
        let log = Log::born(&mut machine);
        let mut world = World { fs, kv, machine, log };
        world.raise(level, 0);
        world.run(["g", "h"].map(put_group));
        world
    }

    /// Returns a world whose topic A has ten messages.
    fn new() -> World {
        let mut world = World::at_level(ACCOUNT_LEVEL);
        world.send("A", 10);
        world
    }

    fn raise(&mut self, level: u32, at_ms: u64) {
        self.log.append(FrameKind::Command, 0, self.log.stamper.step_command(level, at_ms).unwrap());
        self.log.apply_all(&mut self.machine);
    }

    fn send(&mut self, topic: &str, count: usize) {
        self.log.propose(vec![send(topic, 0, &vec!["x"; count], "", from_template(1))]);
        self.log.apply_all(&mut self.machine);
    }

    /// Applies the commands in one batch.
    fn run(&mut self, commands: impl IntoIterator<Item = Command>) {
        let answers = self.log.propose(commands.into_iter().map(Item::Command).collect());
        assert!(answers.iter().all(|answer| matches!(answer, Answer::Done { .. })), "{answers:?}");
        self.log.apply(&mut self.machine, self.log.last_index(), usize::MAX);
    }

    fn incarnation(&self, topic: &str) -> u64 {
        self.machine.tables().topic(topic).unwrap().incarnation()
    }

    fn offsets(&self, group: &str, topic: &str, offset: u64) -> CommitOffsets {
        let (group, incarnation) = (group.to_owned(), self.incarnation(topic));
        CommitOffsets { offsets: vec![OffsetCommit { group, topic: topic.into(), incarnation, queue: 0, offset }] }
    }

    fn commit(&self, group: &str, offset: u64) -> Command {
        Command::CommitOffsets(self.offsets(group, "A", offset))
    }

    fn reset(&self, offset: u64, skips_popped: bool) -> Command {
        Command::ResetOffsets(self.offsets("g", "A", offset))
            .booked(Booking { skips_popped, ..Booking::of(Cause::Reset) })
    }

    fn trim(&self, topic: &str, first: u64, cause: Cause) -> Command {
        let trim = TrimQueues { topic: topic.into(), incarnation: self.incarnation(topic), first_offsets: vec![first] };
        Command::TrimQueues(trim).booked(Booking::of(cause))
    }

    fn pop(&self, offsets: Range<u64>, fresh: Vec<u64>) -> Command {
        let queues = vec![PoppedQueue { queue: 0, again: Vec::new(), from: offsets.start, to: offsets.end, fresh }];
        let (group, topic, incarnation) = ("g".into(), "A".into(), self.incarnation("A"));
        Command::PopMessages(PopMessages {
            group,
            topic,
            incarnation,
            invisible_ms: 10,
            queues,
            ..PopMessages::default()
        })
    }

    fn accounts(&self, group: &str) -> Vec<Account> {
        let with_records = |statement: crate::tables::Statement| {
            let mut account = statement.account;
            account.records = statement.book.records("");
            let sum = account.passed + account.lag() + account.skipped + account.deleted_total() + account.uncounted;
            assert_eq!(sum, account.stored, "{account:?}");
            account
        };
        self.machine.tables().statements(&group.into(), 0).into_iter().map(with_records).collect()
    }

    fn account(&self, group: &str) -> Account {
        let [account] = self.accounts(group).try_into().unwrap();
        account
    }

    fn records(&self, group: &str) -> Vec<(Range<u64>, Cause)> {
        self.account(group).records.iter().map(|it| (it.first..it.end, it.cause)).collect()
    }

    fn restart(self) -> World {
        let World { fs, kv, mut machine, mut log } = self;
        let digest = machine.digest().unwrap();
        machine.flush().unwrap();
        drop(machine);
        let mut machine = open(&fs, &kv);
        log.lead(&mut machine);
        assert_eq!(machine.tables().with_accounts(|it| it.books.len()), machine.live.accounts.books.len());
        assert!(machine.digest().unwrap() == digest);
        World { fs, kv, machine, log }
    }
}

fn put_group(group: &str) -> Command {
    let (group, settings) = (group.to_owned(), GroupSettings::standard());
    Command::PutSubscriptionGroup(PutSubscriptionGroup { group, settings, replace: false })
}

fn name(topic: &str) -> AccountName {
    AccountName { group: "g".into(), topic: topic.into() }
}

fn delete(topic: &str) -> Command {
    Command::DeleteTopic(DeleteTopic { topic: topic.into() })
}

/// A returning consumer's commit must not make its loss vanish.
#[test]
fn a_loss_outlives_the_next_commit_and_a_restart() {
    let mut world = World::new();
    world.run([world.commit("g", 2), world.commit("h", 10)]);
    world.run([world.trim("A", 5, Cause::TopicRetention), world.trim("A", 7, Cause::Purge)]);
    let lost = [(2..5, Cause::TopicRetention), (5..7, Cause::Purge)];
    assert_eq!((world.records("g"), world.records("h")), (lost.to_vec(), Vec::new()));
    assert!(world.machine.live.accounts.books.is_empty(), "a deletion writes no book");

    let mut world = world.restart();
    world.run([world.commit("g", 9)]);
    let world = world.restart();
    let account = world.account("g");
    assert_eq!((account.passed, account.waiting, account.unnoted), (4, 1, 5));
    assert_eq!(world.records("g"), lost);
}

#[test]
fn neither_a_late_commit_nor_a_late_group_invents_a_loss() {
    let mut world = World::new();
    world.run([world.commit("g", 8), world.trim("A", 6, Cause::Purge), world.commit("g", 3), world.commit("h", 0)]);
    let (g, h) = (world.account("g"), world.account("h"));
    assert_eq!((g.passed, g.waiting, g.deleted_total()), (6, 4, 0));
    assert_eq!((h.uncounted, h.waiting, h.deleted_total()), (6, 4, 0));
    world.run([world.trim("A", 7, Cause::Purge)]);
    assert_eq!([world.records("g"), world.records("h")], [[(6..7, Cause::Purge)], [(6..7, Cause::Purge)]]);
}

#[test]
fn a_note_covers_only_the_losses_so_far() {
    let mut world = World::new();
    world.run([world.commit("g", 0), world.trim("A", 3, Cause::Purge), Command::NoteLosses(name("A"))]);
    assert_eq!((world.account("g").unnoted, world.account("g").deleted_total()), (0, 3));
    world.run([world.trim("A", 5, Cause::Purge)]);
    let noted = Vec::from_iter(world.account("g").records.iter().map(|it| (it.end, it.is_noted)));
    assert_eq!((world.account("g").unnoted, noted), (2, vec![(3, true), (5, false)]));
}

/// The group's offset lies behind its popped messages, so only their rows show the loss.
#[test]
fn unacknowledged_messages_are_lost_too() {
    let mut world = World::new();
    world.run([world.pop(0..6, vec![0, 1, 3, 5])]);
    assert_eq!((world.account("g").in_flight, world.account("g").passed), (4, 2));
    world.run([world.trim("A", 4, Cause::TopicRetention)]);
    assert_eq!(world.records("g"), [(0..2, Cause::TopicRetention), (3..4, Cause::TopicRetention)]);
    assert_eq!((world.account("g").in_flight, world.account("g").passed), (1, 2));
}

#[test]
fn a_skip_counts_until_it_is_undone() {
    let mut world = World::new();
    world.run([world.pop(0..4, vec![1, 2, 3]), world.reset(2, false)]);
    assert_eq!((world.account("g").skipped, world.account("g").in_flight), (0, 1), "a replay keeps offset 1");
    world.run([world.reset(2, true), world.reset(8, false)]);
    assert_eq!((world.records("g"), world.account("g").unnoted), (vec![(1..8, Cause::Reset)], 0));
    world.run([world.reset(5, false)]);
    assert_eq!((world.account("g").skipped, world.account("g").waiting), (4, 5));
}

#[test]
fn the_totals_stay_exact_beyond_the_bounds() {
    let mut world = World::new();
    let count = 2 * (RECORDS_MAX + PERIODS_MAX) as u64;
    world.send("A", count as usize);
    world.run([world.commit("g", 0)]);
    for first in 1..=count {
        world.run([world.trim("A", first, [Cause::Purge, Cause::TopicRetention][first as usize % 2])]);
    }
    let account = world.account("g");
    assert_eq!(account.deleted, [(Cause::Purge, count / 2), (Cause::TopicRetention, count / 2)].into());
    assert_eq!((account.records.len(), account.unlisted()), (RECORDS_MAX, count - RECORDS_MAX as u64));
}

/// A message must not count both as skipped and as waiting.
#[test]
fn a_replay_takes_back_skips_that_have_left_the_records() {
    let mut world = World::new();
    let count = RECORDS_MAX as u64 + 3;
    world.send("A", 2 * count as usize);
    for offset in (0..count).map(|n| 2 * n) {
        world.run([world.pop(offset..offset + 2, vec![offset])]);
    }
    world.run([world.reset(2 * count, true)]);
    assert_eq!((world.account("g").skipped, world.account("g").unlisted()), (count, 3));
    let mut world = world.restart();
    world.run([world.reset(0, false)]);
    assert_eq!((world.account("g").skipped, world.account("g").waiting), (0, 2 * count + 10));
}

#[test]
fn a_deleted_topic_leaves_its_losses_until_they_are_removed() {
    let mut world = World::new();
    world.run([world.commit("g", 4), world.commit("h", 10), delete("A")]);
    let mut world = world.restart();
    assert_eq!((world.records("g"), world.account("g").is_closed), (vec![(4..10, Cause::TopicDeletion)], true));
    assert_eq!(world.accounts("h"), []);
    world.run([Command::RemoveOffsets(name("A"))]);
    assert_eq!(world.accounts("g"), []);

    for topic in (0..CLOSED_BOOKS_MAX + 3).map(|n| format!("T{n}")) {
        world.send(&topic, 2);
        world.run([Command::CommitOffsets(world.offsets("g", &topic, 1)), delete(&topic)]);
    }
    let accounts = world.restart().accounts("g");
    assert_eq!((accounts.len(), &*accounts[0].topic, accounts[0].unnoted), (CLOSED_BOOKS_MAX + 1, "", 3));
    assert!(accounts.iter().any(|account| account.topic == format!("T{}", CLOSED_BOOKS_MAX + 2)));
}

/// The group has no offset in the second queue, so only the topic's settings make it owed.
#[test]
fn a_change_of_the_read_queues_neither_hides_nor_invents_a_loss() {
    let mut world = World::new();
    let put = |queues| {
        Command::PutTopic(PutTopic { topic: "A".into(), settings: TopicSettings::plain(queues), replace: true })
    };
    let incarnation = world.incarnation("A");
    let trim =
        |first| Command::TrimQueues(TrimQueues { topic: "A".into(), incarnation, first_offsets: vec![0, first] });
    world.run([put(2), world.commit("g", 10)]);
    world.log.propose(vec![send("A", 1, &["x"; 5], "", from_template(1))]);
    world.run([trim(2), put(1)]);
    let account = world.account("g");
    assert_eq!((account.stored, account.deleted_total(), account.waiting), (15, 2, 0));
    world.run([trim(4), put(2)]);
    assert_eq!((world.records("g"), world.account("g").waiting), (vec![(0..2, Cause::TopicRetention)], 1));
}

/// All commands are in one batch, in which the tables still show the old offsets.
#[test]
fn removed_offsets_are_owed_nothing() {
    let remove_group =
        Command::DeleteSubscriptionGroup(DeleteSubscriptionGroup { group: "g".into(), clean_offsets: true });
    for removal in [vec![Command::RemoveOffsets(name("A"))], vec![remove_group, put_group("g")]] {
        let mut world = World::new();
        world.run([world.commit("g", 1), world.commit("h", 10), world.trim("A", 3, Cause::Purge)]);
        let later = [world.trim("A", 5, Cause::Purge), world.commit("g", 6)];
        world.run(removal.clone().into_iter().chain(later));
        assert_eq!((world.account("g").deleted_total(), world.account("g").uncounted), (0, 5));
        world.run(removal);
        assert_eq!(world.restart().accounts("g"), []);
    }
}

/// The result must equal that of a replica which applies the removal in an earlier batch.
#[test]
fn a_deletion_after_the_last_removal_leaves_no_row() {
    let mut world = World::new();
    world.run([world.commit("g", 1)]);
    world.run([Command::RemoveOffsets(name("A")), world.trim("A", 3, Cause::Purge)]);
    assert!(world.machine.tables().with_accounts(|accounts| accounts.deletions.is_empty()));
}

/// No consumer has an offset in these topics, yet the group is owed their messages.
#[test]
fn retries_and_dead_letters_are_owed_to_their_group() {
    let mut world = World::new();
    for topic in ["%RETRY%g", "%DLQ%g"] {
        let put = PutTopic { topic: topic.into(), settings: TopicSettings::plain(1), replace: false };
        world.run([Command::PutTopic(put)]);
        world.log.propose(vec![send(topic, 0, &["x"; 5], "RETRY_TOPIC\u{1}A\u{2}", from_template(1))]);
    }
    world.run([world.commit("g", 10), Command::CommitOffsets(world.offsets("h", "%DLQ%g", 2))]);
    world.run([world.trim("%RETRY%g", 4, Cause::RetentionMs), world.trim("%DLQ%g", 3, Cause::RetentionMs)]);
    let counts = Vec::from_iter(world.accounts("g").iter().map(|it| (it.deleted_total(), it.lag(), it.dead_letters)));
    assert_eq!(counts, [(1, 2, 0), (4, 1, 0), (0, 0, 5)]);
}

/// Returns a world in which the group g has five dead letters.
fn with_letters() -> World {
    let mut world = World::new();
    let put = PutTopic { topic: "%DLQ%g".into(), settings: TopicSettings::plain(1), replace: false };
    world.run([Command::PutTopic(put)]);
    world.send("%DLQ%g", 5);
    world
}

/// A reader that looks at the dead letters and then leaves has not handled them.
#[test]
fn dead_letters_wait_again_when_their_reader_goes_back() {
    let mut world = with_letters();
    let read_to = |world: &World, offset| Command::CommitOffsets(world.offsets("h", "%DLQ%g", offset));
    world.run([read_to(&world, 5), world.trim("%DLQ%g", 2, Cause::Purge), read_to(&world, 4)]);
    assert_eq!(world.account("g").waiting, 1);
    world.run([Command::RemoveOffsets(AccountName { group: "h".into(), topic: "%DLQ%g".into() })]);
    let account = world.account("g");
    assert_eq!((account.passed, account.waiting, account.deleted_total()), (2, 3, 0));
}

/// `mqadmin` deletes a group without its offsets, and the next consumer creates it again.
#[test]
fn a_group_that_returns_with_its_offsets_has_its_losses() {
    let mut world = with_letters();
    let delete = Command::DeleteSubscriptionGroup(DeleteSubscriptionGroup { group: "g".into(), clean_offsets: false });
    world.run([world.trim("%DLQ%g", 2, Cause::Purge), delete, put_group("g")]);
    assert_eq!((world.account("g").unnoted, world.account("g").uncounted), (2, 0));
}

/// The topic has got a queue while the service was down. The record must also outlive the queues.
#[test]
fn a_reset_skips_in_a_queue_without_an_offset() {
    let mut world = World::new();
    let put = PutTopic { topic: "A".into(), settings: TopicSettings::plain(2), replace: true };
    world.run([world.commit("g", 10), Command::PutTopic(put)]);
    world.log.propose(vec![send("A", 1, &["x"; 5], "", from_template(1))]);
    let mut reset = world.offsets("g", "A", 5);
    reset.offsets[0].queue = 1;
    world.run([Command::ResetOffsets(reset), delete("A")]);
    assert_eq!(world.records("g"), [(0..5, Cause::Reset)]);
}

/// The heir has a topic of the same name and incarnation, and may get the books twice.
#[test]
fn a_retired_groups_account_lives_on_in_its_heir() {
    let (mut retiring, mut heir) = (World::new(), World::new());
    retiring.run([retiring.commit("g", 2), retiring.trim("A", 5, Cause::Purge), retiring.commit("g", 10)]);
    let [statement] = retiring.machine.tables().statements(&"g".into(), 0).try_into().unwrap();
    let inherit =
        Command::InheritBooks(InheritBooks { from: "broker-d".into(), books: vec![statement.handed_over("broker-d")] });
    heir.run([heir.commit("g", 10), inherit.clone(), inherit, Command::NoteLosses(name("A"))]);
    let [own, inherited] = heir.restart().accounts("g").try_into().unwrap();
    assert_eq!((own.passed, inherited.passed, inherited.deleted_total(), inherited.unnoted), (10, 7, 3, 0));
    assert_eq!(inherited.records[0].broker_name, "broker-d");
}

/// The removal must not begin an account for a group that does not exist yet.
#[test]
fn a_later_group_has_lost_no_earlier_retry() {
    let mut world = World::new();
    let put = PutTopic { topic: "%RETRY%late".into(), settings: TopicSettings::plain(1), replace: false };
    world.run([Command::PutTopic(put)]);
    world.send("%RETRY%late", 5);
    let remove = Command::RemoveOffsets(AccountName { group: "late".into(), topic: "%RETRY%late".into() });
    let trim = |first| world.trim("%RETRY%late", first, Cause::Purge);
    world.run([trim(1), remove, trim(3), put_group("late")]);
    assert_eq!((world.account("late").deleted_total(), world.account("late").uncounted), (0, 3));
}

/// An earlier release applies the same log, and must reach the same state.
#[test]
fn the_account_begins_with_its_level() {
    let mut world = World::at_level(ACCOUNT_LEVEL - 1);
    world.send("A", 10);
    world.run([world.commit("g", 1), world.trim("A", 4, Cause::Purge)]);
    let last = world.log.frames.last().unwrap();
    assert!(matches!(Command::decode(1, last.payload.clone()), Ok(Command::TrimQueues(_))));
    assert!(world.machine.tables().with_accounts(|it| it.books.is_empty() && it.deletions.is_empty()));

    world.raise(ACCOUNT_LEVEL, 77);
    world.run([world.trim("A", 6, Cause::Purge)]);
    let world = world.restart();
    assert_eq!((world.records("g"), world.account("g").uncounted), (vec![(4..6, Cause::Purge)], 3));
    assert_eq!(world.machine.tables().with_accounts(|it| it.since_ms), 77);
}
