//! Offset resets: how a pending reset blocks commits, and how it ends.

use std::sync::Arc;

use ledgermq_dledger::StateMachine;
use ledgermq_dledger::fs::sim::SimFs;

use super::super::BrokerMachine;
use super::super::harness::*;
use crate::command::*;
use crate::stamp::{Answer, Item};
use crate::store::{Kv, SimKv};
use crate::tables::TopicKey;

/// Constructor of a command that carries offsets.
type Kind = fn(CommitOffsets) -> Command;

const COMMIT: Kind = Command::CommitOffsets;
const RESET: Kind = Command::ResetOffsets;
const TAKE_UP: Kind = Command::TakeUpResets;

fn offset(kind: Kind, topic: &TopicKey, queue: u32, offset: u64) -> Item {
    let (topic, incarnation) = (topic.name.to_string(), topic.incarnation);
    let commit = OffsetCommit { group: "g".into(), topic, incarnation, queue, offset };
    Item::Command(kind(CommitOffsets { offsets: vec![commit] }))
}

/// Sets up a leader with group g and three messages in queue 0 of topic A.
fn with_messages(machine: &mut BrokerMachine) -> (Log, TopicKey) {
    let mut log = Log::born(machine);
    let group = PutSubscriptionGroup { group: "g".into(), settings: GroupSettings::standard(), replace: false };
    log.propose(vec![
        send("A", 0, &["1", "2", "3"], "", from_template(4)),
        Item::Command(Command::PutSubscriptionGroup(group)),
    ]);
    log.apply_all(machine);
    let topic = machine.tables().topic("A").unwrap().key().clone();
    (log, topic)
}

/// Returns the group's offset in queue 0, and the pending reset there.
fn at(machine: &BrokerMachine, topic: &TopicKey) -> (Option<u64>, Option<u64>) {
    let tables = machine.tables();
    (tables.offset("g", topic, 0), tables.reset("g", topic, 0))
}

/// Late offset commits must not undo a pending offset reset. Commits count again once a consumer
/// has confirmed that it resumed at exactly the reset offset.
#[test]
fn commits_wait_for_the_reset_to_be_taken_up() {
    let mut machine = new_machine();
    let (mut log, a) = with_messages(&mut machine);
    let mut step = |machine: &mut BrokerMachine, items: Vec<Item>| {
        let answers = log.propose(items);
        assert!(answers.iter().all(|answer| matches!(answer, Answer::Done { .. })), "{answers:?}");
        log.apply_all(machine);
        at(machine, &a)
    };
    assert_eq!(step(&mut machine, vec![offset(COMMIT, &a, 0, 3)]), (Some(3), None));
    assert_eq!(step(&mut machine, vec![offset(TAKE_UP, &a, 0, 3)]), (Some(3), None), "nothing waits");
    // An offset commit that follows a reset is ignored even if both are applied in the same batch
    // of entries.
    let reset = vec![offset(RESET, &a, 0, 1), offset(COMMIT, &a, 0, 3), offset(COMMIT, &a, 1, 0)];
    assert_eq!(step(&mut machine, reset), (Some(1), Some(1)));
    assert_eq!(machine.tables().offset("g", &a, 1), Some(0), "another queue is not held back");
    assert_eq!(step(&mut machine, vec![offset(COMMIT, &a, 0, 1)]), (Some(1), Some(1)), "by chance the same place");
    assert_eq!(step(&mut machine, vec![offset(TAKE_UP, &a, 0, 3)]), (Some(1), Some(1)));
    assert_eq!(step(&mut machine, vec![offset(RESET, &a, 0, 0)]), (Some(0), Some(0)), "another one replaces it");
    assert_eq!(step(&mut machine, vec![offset(TAKE_UP, &a, 0, 1)]), (Some(0), Some(0)));
    assert_eq!(step(&mut machine, vec![offset(TAKE_UP, &a, 0, 0), offset(COMMIT, &a, 0, 2)]), (Some(2), None));
}

/// An offset reset with one invalid part must be refused as a whole, because the caller expects all
/// of it to happen.
#[test]
fn what_cannot_be_reset_is_refused() {
    let mut machine = new_machine();
    let (mut log, a) = with_messages(&mut machine);
    let entry = |queue, offset| OffsetCommit {
        group: "g".into(),
        topic: "A".into(),
        incarnation: a.incarnation,
        queue,
        offset,
    };
    for (second, code) in [
        (entry(0, 4), 29),
        (entry(9, 0), 29),
        (OffsetCommit { group: "nobody".into(), ..entry(0, 0) }, 26),
        (OffsetCommit { topic: "Nope".into(), ..entry(0, 0) }, 17),
        (OffsetCommit { incarnation: a.incarnation + 1, ..entry(0, 0) }, 17),
    ] {
        let reset = Command::ResetOffsets(CommitOffsets { offsets: vec![entry(0, 1), second] });
        let answers = log.propose(vec![Item::Command(reset)]);
        assert!(matches!(&answers[0], Answer::Refused(refusal) if refusal.code == code), "{answers:?}");
    }
    log.apply_all(&mut machine);
    assert_eq!(machine.tables().group_offsets("g"), []);
}

/// A pending offset reset must survive a restart and a leader change, be covered by the state
/// digest, and be deleted with its topic or consumer group.
#[test]
fn a_reset_is_state_like_any_other() {
    let (fs, kv): (SimFs, Arc<dyn Kv>) = (SimFs::new(), Arc::new(SimKv::new(0)));
    let mut machine = open(&fs, &kv);
    let (mut log, a) = with_messages(&mut machine);
    log.propose(vec![offset(COMMIT, &a, 0, 1)]);
    log.apply_all(&mut machine);
    let digest = machine.digest().unwrap();
    log.propose(vec![offset(RESET, &a, 0, 1)]);
    log.apply_all(&mut machine);
    let with_reset = machine.digest().unwrap();
    assert_ne!(with_reset, digest);
    machine.flush().unwrap();
    drop(machine);

    let mut machine = open(&fs, &kv);
    assert_eq!(at(&machine, &a), (Some(1), Some(1)));
    assert_eq!(machine.digest().unwrap(), with_reset);
    let mut again = Log::new(machine.tables());
    std::mem::swap(&mut again.frames, &mut log.frames);
    let mut log = again;
    let applied = machine.applied().at.index;
    log.apply(&mut machine, applied, usize::MAX);
    log.lead(&mut machine);
    log.propose(vec![offset(COMMIT, &a, 0, 3)]);
    log.apply_all(&mut machine);
    assert_eq!(at(&machine, &a), (Some(1), Some(1)), "the machine that was opened again knows it");

    // Deleting the consumer group removes its pending offset reset only if its offsets are deleted
    // too.
    let group = |clean_offsets| {
        let delete = DeleteSubscriptionGroup { group: "g".into(), clean_offsets };
        let put = PutSubscriptionGroup { group: "g".into(), settings: GroupSettings::standard(), replace: false };
        vec![Item::Command(Command::DeleteSubscriptionGroup(delete)), Item::Command(Command::PutSubscriptionGroup(put))]
    };
    log.propose(group(false));
    log.propose(vec![offset(COMMIT, &a, 0, 3)]);
    log.apply_all(&mut machine);
    assert_eq!(at(&machine, &a), (Some(1), Some(1)), "its offsets have stayed, as they were");
    log.propose(group(true));
    log.propose(vec![offset(COMMIT, &a, 0, 3)]);
    log.apply_all(&mut machine);
    assert_eq!(at(&machine, &a), (Some(3), None));

    // Deleting the topic also removes its pending offset reset.
    log.propose(vec![
        offset(RESET, &a, 0, 0),
        Item::Command(Command::DeleteTopic(DeleteTopic { topic: "A".into() })),
        send("A", 0, &["new"], "", from_template(4)),
    ]);
    log.apply_all(&mut machine);
    let second = machine.tables().topic("A").unwrap().key().clone();
    log.propose(vec![offset(COMMIT, &second, 0, 1)]);
    log.apply_all(&mut machine);
    assert_eq!((at(&machine, &a), at(&machine, &second)), ((None, None), (Some(1), None)));
}
