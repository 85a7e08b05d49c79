//! Trims, which delete the first messages of one topic's queues.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{FrameKind, Stamper, StateMachine};
use ledgermq_protocol::names;

use super::super::BrokerMachine;
use super::super::harness::*;
use crate::command::{Command, TRIM_LEVEL, TrimQueues};
use crate::stamp::{Answer, Item};
use crate::store::{Kv, SimKv};

fn trim(topic: &str, incarnation: u64, first_offsets: &[u64]) -> Item {
    let first_offsets = first_offsets.to_vec();
    Item::Command(Command::TrimQueues(TrimQueues { topic: topic.to_owned(), incarnation, first_offsets }))
}

/// Returns a log with three messages in both queues of the topics A and B, and A's incarnation.
fn filled(machine: &mut BrokerMachine) -> (Log, u64) {
    let mut log = Log::born(machine);
    for (topic, queue) in [("A", 0), ("A", 1), ("B", 0), ("B", 1)] {
        log.propose(vec![send(topic, queue, &["1", "2", "3"], "", from_template(2))]);
    }
    log.apply_all(machine);
    (log, machine.tables().topic("A").unwrap().incarnation())
}

fn raise_level(log: &mut Log, machine: &mut BrokerMachine) {
    log.append(FrameKind::Command, 0, log.stamper.step_command(TRIM_LEVEL, 0).unwrap());
    log.apply_all(machine);
}

fn first_offsets(machine: &BrokerMachine, topic: &str) -> [u64; 2] {
    [0, 1].map(|queue| machine.tables().topic(topic).unwrap().min_offset(queue))
}

/// A trim must need its level, spare other topics, count in the digest, and survive a restart.
#[test]
fn a_trim_is_state_like_any_other() {
    let (fs, kv): (SimFs, Arc<dyn Kv>) = (SimFs::new(), Arc::new(SimKv::new(0)));
    let mut machine = open(&fs, &kv);
    let (mut log, incarnation) = filled(&mut machine);
    assert!(matches!(log.propose(vec![trim("A", incarnation, &[2, 3])])[..], [Answer::Refused(_)]));
    raise_level(&mut log, &mut machine);
    let before = machine.digest().unwrap();
    log.propose(vec![trim("A", incarnation, &[2, 3])]);
    log.apply_all(&mut machine);
    assert_ne!(machine.digest().unwrap(), before);
    machine.flush().unwrap();
    drop(machine);
    let machine = open(&fs, &kv);
    assert_eq!([first_offsets(&machine, "A"), first_offsets(&machine, "B")], [[2, 3], [0, 0]]);
    assert_eq!(Vec::from_iter(machine.unpunched.iter().map(|(topic, queue)| (&*topic.name, *queue))), [("A", 1)]);
}

/// A late or wrong trim must neither bring messages back nor delete those that it does not name.
#[test]
fn a_trim_that_does_not_fit_changes_nothing() {
    let mut machine = new_machine();
    let (mut log, incarnation) = filled(&mut machine);
    raise_level(&mut log, &mut machine);
    for (incarnation, offsets) in [(incarnation, [2, 0, 0]), (incarnation, [1, 4, 1]), (incarnation + 1, [3, 3, 0])] {
        log.propose(vec![trim("A", incarnation, &offsets)]);
    }
    log.apply_all(&mut machine);
    assert_eq!(first_offsets(&machine, "A"), [2, 0]);
    for waiting in [names::TIMER_TOPIC, names::HALF_TOPIC] {
        assert!(matches!(log.propose(vec![trim(waiting, 1, &[1])])[..], [Answer::Refused(_)]));
    }
}

/// A topic may be trimmed each second for days before a segment goes, and must not cost memory for
/// each time.
#[test]
fn repeated_trims_take_no_more_memory() {
    let mut machine = new_machine();
    let (mut log, incarnation) = filled(&mut machine);
    raise_level(&mut log, &mut machine);
    for first in 1..=3 {
        log.propose(vec![trim("A", incarnation, &[first])]);
        log.apply_all(&mut machine);
    }
    assert_eq!((first_offsets(&machine, "A"), machine.raised.len(), machine.unpunched.len()), ([3, 0], 0, 1));
}
