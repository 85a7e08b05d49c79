//! Half messages: visibility, decisions in log order, checks, parking, and copying forward in the
//! log.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{ApplyError, FrameKind, StateMachine};
use ledgermq_protocol::names;

use super::super::BrokerMachine;
use super::super::harness::*;
use crate::command::{CheckHalves, Command, DeleteTopic, HalfCheck, MoveTimers, TimerRef, TruncatePrefix};
use crate::stamp::{Answer, AutoCreate, Item, Purpose};
use crate::store::{Kv, SimKv};
use crate::tables::{Half, TimerPlace, WaitingCounts};

fn code(answer: &Answer) -> i32 {
    match answer {
        Answer::Refused(refusal) => refusal.code,
        Answer::Sent(_) | Answer::Done { .. } => 0,
    }
}

/// Returns a leader at time 1000 ms with three half messages for topic A, whose first check is due
/// at 1500 ms.
fn three() -> (BrokerMachine, Log) {
    let mut machine = new_machine();
    let mut log = Log::born(&mut machine);
    let answers = log.propose(vec![
        half("A", 1, "one", from_template(2), 500),
        half("A", 0, "two", AutoCreate::No, 500),
        half("A", 1, "three", AutoCreate::No, 500),
    ]);
    assert!(answers.iter().all(|answer| matches!(answer, Answer::Sent(_))), "{answers:?}");
    log.apply_all(&mut machine);
    (machine, log)
}

fn places(halves: &[(TimerRef, TimerPlace, Half)]) -> Vec<(TimerRef, TimerPlace)> {
    halves.iter().map(|(timer, place, _)| (*timer, *place)).collect()
}

fn checked(found: &(TimerRef, TimerPlace, Half), count: u32, next_ms: u64) -> Item {
    let check = HalfCheck { first_pos: found.0.first_pos, due_ms: found.2.next_check_ms, count, next_ms };
    Item::Command(Command::CheckHalves(CheckHalves { checks: vec![check] }))
}

/// A half message must be invisible until it is committed, and is delivered once. Only the first
/// decision in log order counts.
#[test]
fn the_first_word_counts_and_nothing_is_seen_before() {
    let (mut machine, mut log) = three();
    let first = log.frames.iter().position(|frame| frame.records > 0).unwrap();
    assert_eq!(
        log.frames[first - 1].payload[..2],
        [11, 0],
        "a program without half messages must stop before the first one"
    );
    let topic = machine.tables().topic("A").unwrap();
    assert_eq!((topic.next_offset(0), topic.next_offset(1)), (0, 0));
    assert!(!machine.tables().topic(names::HALF_TOPIC).unwrap().settings().readable());
    let all = places(&halves(&machine));
    let answers = log.propose(vec![
        log.moving(&machine, Purpose::Commit, &all[..1]),
        log.moving(&machine, Purpose::Commit, &all[..1]),
        log.moving(&machine, Purpose::Rollback, &all[1..2]),
        log.moving(&machine, Purpose::Commit, &all[1..2]),
        log.moving(&machine, Purpose::Rollback, &all[..1]),
    ]);
    assert_eq!(answers.iter().map(code).collect::<Vec<_>>(), [0, 1, 0, 1, 1]);
    log.apply_all(&mut machine);
    let topic = machine.tables().topic("A").unwrap();
    assert_eq!((topic.next_offset(0), topic.next_offset(1)), (0, 1));
    let unit = machine.queues().read(&topic, 1, 0, 1).unwrap()[0];
    assert_eq!(log.record_at(unit.physical_offset).body(), b"one");
    assert_eq!(places(&halves(&machine)), all[2..]);
    assert_eq!(machine.tables().waiting(), WaitingCounts { timers: 0, halves: 1, parked: 0 });
}

/// A commit for a deleted topic must not lose the half message, because the topic may be recreated.
#[test]
fn a_commit_without_its_topic_changes_nothing() {
    let (mut machine, mut log) = three();
    let all = places(&halves(&machine));
    let delete = Item::Command(Command::DeleteTopic(DeleteTopic { topic: "A".into() }));
    let answers = log.propose(vec![delete, log.moving(&machine, Purpose::Commit, &all[..1])]);
    assert_eq!(answers.iter().map(code).collect::<Vec<_>>(), [0, 17]);
    log.propose(vec![send("A", 0, &["x"], "", from_template(1))]);
    log.apply_all(&mut machine);
    let again = log.moving(&machine, Purpose::Commit, &all[..1]);
    assert_eq!(code(&log.propose(vec![again])[0]), 0);
    log.apply_all(&mut machine);
    assert_eq!(machine.tables().topic("A").unwrap().next_offset(0), 2, "delivered to a queue that exists");
}

/// Each transaction check is counted once, even if it is proposed twice (by two leaders, or by a
/// leader and an operator). After too many checks a half message is parked: kept, but no longer
/// checked.
#[test]
fn checks_are_counted_and_end_in_parking() {
    let (mut machine, mut log) = three();
    let all = halves(&machine);
    assert!(all.iter().all(|(_, _, half)| (half.checks, half.next_check_ms, &*half.group) == (0, 1_500, "payers")));
    assert_eq!(all.iter().map(|(_, _, half)| half.queue_offset).collect::<Vec<_>>(), [0, 1, 2]);
    log.now_ms = 1_499;
    assert_ne!(code(&log.propose(vec![checked(&all[0], 1, 9_000)])[0]), 0, "not yet due by the stamper's clock");
    log.now_ms = 1_500;
    log.propose(vec![checked(&all[0], 1, 9_000), checked(&all[0], 7, 7_000), checked(&all[1], 0, 0)]);
    log.apply_all(&mut machine);
    let now = halves(&machine);
    assert_eq!((now[0].2.checks, now[0].2.next_check_ms, now[1].2.is_parked()), (1, 9_000, true));
    assert_eq!(machine.tables().waiting(), WaitingCounts { timers: 0, halves: 3, parked: 1 });
    let due = |machine: &BrokerMachine, now_ms, behind: &str| {
        let mut due = Vec::new();
        let visit = &mut |group: &str, due_ms, _| {
            due.push((group.to_owned(), due_ms));
            std::ops::ControlFlow::Continue(())
        };
        machine.timers().each_check(now_ms, behind, &|group| group != "nobody", visit).unwrap();
        due
    };
    assert_eq!(
        due(&machine, 8_999, ""),
        [("payers".to_owned(), 1_500)],
        "neither the parked one nor the one that was asked"
    );
    assert_eq!((due(&machine, 9_000, "").len(), due(&machine, 9_000, "payers").len()), (2, 0));
    // A half message that is parked (no longer checked) can be resumed and then committed like any
    // other. A transaction check after the commit has no effect.
    log.propose(vec![checked(&now[1], 0, 2_000)]);
    log.apply_all(&mut machine);
    assert_eq!(machine.tables().waiting().parked, 0);
    log.now_ms = 2_000;
    let parked = log.moving(&machine, Purpose::Commit, &places(&now)[1..2]);
    log.propose(vec![parked, checked(&halves(&machine)[1], 1, 3_000)]);
    log.apply_all(&mut machine);
    assert_eq!((halves(&machine).len(), due(&machine, u64::MAX, "").len()), (2, 2));
}

/// A producer identifies a half message by its first log position. That id and the check count must
/// survive when retention copies the message to the log's end.
#[test]
fn a_half_message_keeps_its_name_and_checks_where_it_is_carried() {
    let (mut machine, mut log) = three();
    log.now_ms = 1_500;
    log.propose(vec![checked(&halves(&machine)[0], 3, 9_000), send("A", 0, &["x"], "", AutoCreate::No)]);
    log.apply_all(&mut machine);
    let before = halves(&machine);
    let at = log.frames.last().unwrap().at;
    let give_up = Command::TruncatePrefix(TruncatePrefix { index: at.index, pos: at.pos.0 }).encode();
    log.append(FrameKind::Command, 0, give_up.clone());
    log.apply_all(&mut machine);
    assert_eq!(machine.tables().kept().pos, 0, "it would lose three messages");
    let carry = log.moving(&machine, Purpose::Carry, &places(&before));
    assert_eq!(code(&log.propose(vec![carry])[0]), 0);
    log.append(FrameKind::Command, 0, give_up);
    log.apply_all(&mut machine);
    assert_eq!(machine.tables().kept().pos, at.pos.0);
    let after = halves(&machine);
    let without_place = |all: &[(TimerRef, TimerPlace, Half)]| {
        all.iter().map(|(timer, _, half)| (*timer, half.clone())).collect::<Vec<_>>()
    };
    assert_eq!(without_place(&after), without_place(&before));
    assert!(after.iter().all(|(_, place, _)| place.pos > at.pos.0));
    let commit = log.moving(&machine, Purpose::Commit, &places(&after)[..1]);
    assert_eq!(code(&log.propose(vec![commit])[0]), 0);
    log.apply_all(&mut machine);
    assert_eq!(halves(&machine).len(), 2);
}

/// A restarted replica and one that applies frame by frame must store the same rows for half
/// messages. The state digest must cover those rows.
#[test]
fn halves_survive_crashes_and_are_part_of_the_state() {
    let fs = SimFs::new();
    let sim_kv = SimKv::new(7);
    let kv: Arc<dyn Kv> = Arc::new(sim_kv.clone());
    let mut machine = open(&fs, &kv);
    let mut log = Log::born(&mut machine);
    for n in 0..60usize {
        log.now_ms += 10;
        log.propose(vec![half("A", 0, &format!("{n}"), from_template(1), 0)]);
        log.apply_all(&mut machine);
        let all = halves(&machine);
        let one = &all[n * 7 % all.len()];
        let item = match n % 5 {
            0 => log.moving(&machine, Purpose::Carry, &places(&all)),
            1 => log.moving(&machine, Purpose::Commit, &[(one.0, one.1)]),
            2 => log.moving(&machine, Purpose::Rollback, &[(one.0, one.1)]),
            3 => checked(one, one.2.checks, 0),
            _ => checked(one, one.2.checks + 1, log.now_ms),
        };
        assert_eq!(code(&log.propose(vec![item])[0]), 0);
        if n % 9 == 0 {
            machine.flush().unwrap();
        }
        if n % 13 == 12 {
            sim_kv.crash();
            machine = open(&fs, &kv);
        }
        log.apply_all(&mut machine);
    }
    let mut one_by_one = new_machine();
    log.apply(&mut one_by_one, log.last_index(), 1);
    assert!(machine.tables().waiting().halves > 20 && machine.tables().waiting().parked > 3);
    assert_eq!(halves(&machine), halves(&one_by_one));
    assert_eq!(machine.digest().unwrap(), one_by_one.digest().unwrap());
    log.propose(vec![checked(&halves(&machine)[0], 99, 9_999)]);
    log.apply_all(&mut machine);
    assert_ne!(machine.digest().unwrap(), one_by_one.digest().unwrap());
}

/// Apply must reject an entry that commits or rolls back a half message which is not pending.
/// Otherwise the replica would deliver it twice or diverge from the others.
#[test]
fn what_does_not_wait_cannot_be_committed() {
    let (machine, mut log) = three();
    let known = halves(&machine)[0].0;
    let dropped = |timer| Command::MoveTimers(MoveTimers { dropped: vec![timer], ..MoveTimers::default() }).encode();
    let mut refused = |kind, payload| {
        let (mut machine, _) = three();
        log.append(kind, 0, payload);
        let frame = log.frames.pop().unwrap();
        assert!(matches!(machine.apply(&frame), Err(ApplyError::Malformed { .. })), "{kind:?}");
    };
    refused(FrameKind::Command, dropped(TimerRef::half(known.first_pos + 8)));
    refused(FrameKind::Command, dropped(TimerRef { due_ms: 1_500, ..known }));
}
