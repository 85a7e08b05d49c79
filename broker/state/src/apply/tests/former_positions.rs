//! The positions that consumer groups had in deleted topics.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{FrameKind, Stamper, StateMachine};

use super::super::BrokerMachine;
use super::super::former_positions::{FORMER_POSITIONS_LEVEL as LEVEL, FORMER_POSITIONS_MAX};
use super::super::harness::*;
use crate::command::*;
use crate::stamp::{Answer, Item};
use crate::store::{Kv, SimKv};

/// Constructor of a command that carries offsets.
type Kind = fn(CommitOffsets) -> Command;

/// Commands of group g, each with its offset.
type Steps<'a> = &'a [(Kind, u64)];

const COMMIT: Kind = Command::CommitOffsets;
const RESET: Kind = Command::ResetOffsets;
const TAKE_UP: Kind = Command::TakeUpResets;

fn run(log: &mut Log, machine: &mut BrokerMachine, command: Command) {
    let answers = log.propose(vec![Item::Command(command)]);
    assert!(matches!(answers[..], [Answer::Done { .. }]), "{answers:?}");
    log.apply_all(machine);
}

fn put_group(group: &str) -> Command {
    let settings = GroupSettings::standard();
    Command::PutSubscriptionGroup(PutSubscriptionGroup { group: group.into(), settings, replace: false })
}

fn delete(topic: &str) -> Command {
    Command::DeleteTopic(DeleteTopic { topic: topic.into() })
}

/// Sends `count` messages to queue 0 of topic A, which the send creates.
fn fill(log: &mut Log, machine: &mut BrokerMachine, count: usize) {
    log.propose(vec![send("A", 0, &vec!["m"; count], "", from_template(1))]);
    log.apply_all(machine);
}

fn set_offset(log: &mut Log, machine: &mut BrokerMachine, kind: Kind, offset: u64) {
    let incarnation = machine.tables().topic("A").unwrap().incarnation();
    let commit = OffsetCommit { group: "g".into(), topic: "A".into(), incarnation, queue: 0, offset };
    run(log, machine, kind(CommitOffsets { offsets: vec![commit] }));
}

fn born_at(level: u32, machine: &mut BrokerMachine) -> Log {
    let mut log = Log::born(machine);
    log.append(FrameKind::Command, 0, log.stamper.step_command(level, 0).unwrap());
    log.apply_all(machine);
    log
}

/// Group g has committed offset 3 of 5 in the deleted topic A. The new topic A has 8 messages.
fn with_recreated_topic(level: u32, machine: &mut BrokerMachine) -> Log {
    let mut log = born_at(level, machine);
    run(&mut log, machine, put_group("g"));
    fill(&mut log, machine, 5);
    set_offset(&mut log, machine, COMMIT, 3);
    run(&mut log, machine, delete("A"));
    fill(&mut log, machine, 8);
    log
}

/// Returns the offsets up to 9 that the former position of group g includes.
fn former_offsets(machine: &BrokerMachine) -> Vec<u64> {
    let former = machine.tables().former_position("g", "A", 0);
    Vec::from_iter((0..10).filter(|offset| former.is_some_and(|former| former.includes(*offset))))
}

#[test]
fn a_former_position_lasts_until_the_group_has_passed_it() {
    let cases: [(Steps<'_>, &[u64]); 6] = [
        (&[], &[3, 4, 5]),
        (&[(COMMIT, 1), (COMMIT, 4)], &[3, 4, 5]),
        (&[(RESET, 0), (TAKE_UP, 0)], &[3, 4, 5]),
        (&[(COMMIT, 5)], &[]),
        (&[(COMMIT, 6), (COMMIT, 1)], &[]),
        (&[(RESET, 7)], &[]),
    ];
    for (case, (steps, expected)) in cases.into_iter().enumerate() {
        let mut machine = new_machine();
        let mut log = with_recreated_topic(LEVEL, &mut machine);
        assert_eq!(machine.tables().group_offsets("g").len(), 0, "a group that stays away gets no offset");
        steps.iter().for_each(|(kind, offset)| set_offset(&mut log, &mut machine, *kind, *offset));
        assert_eq!(former_offsets(&machine), expected, "case {case}");
    }
}

/// A later consumer of that name must start where it wants to.
#[test]
fn a_former_position_ends_with_a_pop_and_with_the_offsets() {
    let ends: [fn(u64) -> Command; 3] = [
        |_| Command::RemoveOffsets(AccountName { group: "g".into(), topic: "A".into() }),
        |_| Command::DeleteSubscriptionGroup(DeleteSubscriptionGroup { group: "g".into(), clean_offsets: true }),
        |incarnation| {
            let queues = vec![PoppedQueue { queue: 0, from: 0, to: 5, ..PoppedQueue::default() }];
            let (group, topic) = ("g".into(), "A".into());
            Command::PopMessages(PopMessages { group, topic, incarnation, queues, ..PopMessages::default() })
        },
    ];
    for end in ends {
        let mut machine = new_machine();
        let mut log = with_recreated_topic(LEVEL, &mut machine);
        assert_eq!(machine.tables().all_former_positions().len(), 1);
        log.append(FrameKind::Command, 0, end(machine.tables().topic("A").unwrap().incarnation()).encode());
        log.apply_all(&mut machine);
        assert_eq!(machine.tables().all_former_positions(), []);
    }
}

/// A replica of an earlier release must reach the same state.
#[test]
fn an_earlier_level_keeps_no_former_position() {
    let mut machine = new_machine();
    with_recreated_topic(3, &mut machine);
    assert_eq!(machine.tables().all_former_positions(), []);
}

#[test]
fn a_former_position_outlives_a_restart_and_a_second_deletion() {
    let (fs, kv): (SimFs, Arc<dyn Kv>) = (SimFs::new(), Arc::new(SimKv::new(0)));
    let mut machine = open(&fs, &kv);
    let mut log = with_recreated_topic(LEVEL, &mut machine);
    run(&mut log, &mut machine, delete("A"));
    fill(&mut log, &mut machine, 1);
    set_offset(&mut log, &mut machine, RESET, 0);
    run(&mut log, &mut machine, delete("A"));
    fill(&mut log, &mut machine, 8);
    let digest = machine.digest().unwrap();
    machine.flush().unwrap();
    drop(machine);

    let mut machine = open(&fs, &kv);
    assert_eq!(machine.digest().unwrap(), digest);
    log.lead(&mut machine);
    assert_eq!(former_offsets(&machine), [1, 2, 3, 4, 5]);
    set_offset(&mut log, &mut machine, COMMIT, 5);
    machine.flush().unwrap();
    drop(machine);
    assert_eq!(open(&fs, &kv).tables().all_former_positions(), []);
}

#[test]
fn the_positions_of_the_oldest_deletions_make_room() {
    const QUEUES: u32 = 8;
    const GROUPS: usize = 1_024;
    let mut machine = new_machine();
    let mut log = born_at(LEVEL, &mut machine);
    let groups = Vec::from_iter((0..GROUPS).map(|number| format!("g{number}")));
    log.propose(groups.iter().map(|group| Item::Command(put_group(group))).collect());
    // The names run against the order of the deletions.
    let topics = Vec::from_iter((0..=FORMER_POSITIONS_MAX / GROUPS / QUEUES as usize).rev().map(|it| format!("T{it}")));
    for topic in &topics {
        log.propose((0..QUEUES).map(|queue| send(topic, queue as i32, &["m"], "", from_template(QUEUES))).collect());
        log.apply_all(&mut machine);
        let incarnation = machine.tables().topic(topic).unwrap().incarnation();
        let commit = |group: &String| {
            let commit = OffsetCommit { group: group.clone(), topic: topic.clone(), incarnation, queue: 0, offset: 1 };
            Item::Command(COMMIT(CommitOffsets { offsets: vec![commit] }))
        };
        log.propose(groups.iter().map(commit).collect());
        run(&mut log, &mut machine, delete(topic));
    }
    let has_position = |topic: &str| machine.tables().former_position("g0", topic, QUEUES - 1).is_some();
    assert!(!has_position(&topics[0]) && has_position("T0"));
    assert!(machine.tables().all_former_positions().len() <= FORMER_POSITIONS_MAX);
}
