//! The data format level of applied state, and which commands it allows into the log.

use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_dledger::{FrameKind, Stamper, StateMachine};
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::super::BrokerMachine;
use super::super::harness::*;
use crate::command::{Command, Genesis, MarkGroups, PruneGroups, RaiseLevel, RenewPops, SetAccess, SetGrpc};
use crate::stamp::{Answer, Item};
use crate::store::Family;

pub(super) fn step(log: &mut Log) {
    log.append(FrameKind::Command, 0, log.stamper.step_command(2, 0).unwrap());
}

fn level_and_row(machine: &BrokerMachine) -> (u32, Option<Vec<u8>>) {
    (machine.tables().level(), machine.kv.get(Family::Meta, b"level").unwrap())
}

/// A command must be refused until the group has reached the data format level that it needs,
/// because a member on an older release would stop at it.
#[test]
fn a_command_is_refused_until_its_level_is_applied() {
    for command in [
        Command::MarkGroups(MarkGroups::default()),
        Command::PruneGroups(PruneGroups::default()),
        Command::RenewPops(RenewPops::default()),
        Command::SetAccess(SetAccess { ordering_group: "broker-a".into(), ..SetAccess::default() }),
        Command::SetGrpc(SetGrpc { key: vec![0; 32], members: Vec::new() }),
    ] {
        let mut machine = new_machine();
        let mut log = Log::born(&mut machine);
        step(&mut log);
        let answers = log.propose(vec![Item::Command(command.clone())]);
        let [Answer::Refused(refusal)] = &answers[..] else { panic!("{answers:?}") };
        assert_eq!(refusal.code, ResponseCode::ILLEGAL_OPERATION);
        assert!(refusal.remark.contains("needs level 2") && refusal.remark.contains("ledgermq admin upgrade"));
        log.apply_all(&mut machine);
        assert!(matches!(log.propose(vec![Item::Command(command)])[..], [Answer::Done { .. }]));
    }
}

/// A request handler must not raise the data format level, because that would bypass the check of
/// the members' releases.
#[test]
fn only_the_log_proposes_a_step() {
    let mut log = Log::born(&mut new_machine());
    let step = Command::RaiseLevel(RaiseLevel { level: 2, at_ms: 0 });
    assert_eq!(log.stamper.level_of_step(&step.encode()), Some(2));
    for other in [&b""[..], b"\x16\0", b"\x09\0\x01\0\x08\x02", b"\x16\0\x02\0\x08\x02"] {
        assert_eq!(log.stamper.level_of_step(other), None);
    }
    assert!(matches!(log.propose(vec![Item::Command(step)])[..], [Answer::Refused(_)]));
}

#[test]
fn the_row_exists_above_level_1_and_a_second_step_changes_nothing() {
    let mut machine = new_machine();
    assert_eq!(level_and_row(&machine), (1, None));
    let mut log = Log::born(&mut machine);
    assert_eq!(level_and_row(&machine), (1, None));
    for is_first in [true, false] {
        let before = machine.digest().unwrap();
        step(&mut log);
        log.apply_all(&mut machine);
        assert_eq!(level_and_row(&machine), (2, Some(vec![0, 0, 0, 2])));
        assert_eq!(machine.digest().unwrap() != before, is_first);
    }

    let mut born = new_machine();
    let mut log = Log::new(born.tables());
    log.append(FrameKind::Command, 0, Command::Genesis(Genesis { log_format: 2, ..genesis() }).encode());
    log.apply_all(&mut born);
    assert_eq!(level_and_row(&born), level_and_row(&machine));
}

#[test]
fn apply_stops_above_the_level_of_state_or_program() {
    for (command, words) in [
        (Command::MarkGroups(MarkGroups::default()), "needs level 2"),
        (Command::RaiseLevel(RaiseLevel { level: LEVEL + 1, at_ms: 0 }), "this program runs level"),
        (Command::Genesis(Genesis { log_format: LEVEL + 1, ..genesis() }), "this program runs level"),
    ] {
        let mut machine = new_machine();
        let mut log = Log::born(&mut machine);
        log.append(FrameKind::Command, 0, command.encode());
        let error = machine.apply(log.frames.last().unwrap()).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}
