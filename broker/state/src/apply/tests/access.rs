//! A Raft group's copy of the access control table: only a newer one replaces it, and it survives
//! restarts and snapshots.

use ledgermq_dledger::StateMachine;

use super::super::BrokerMachine;
use super::super::harness::*;
use super::levels::step;
use crate::command::{Command, SetAccess};
use crate::stamp::Item;

fn table(epoch: u64, number: u64, ordering_group: &str, table: &'static str) -> SetAccess {
    SetAccess { epoch, number, ordering_group: ordering_group.into(), table: table.into() }
}

pub(super) fn born_at_level_2(machine: &mut BrokerMachine) -> Log {
    let mut log = Log::born(machine);
    step(&mut log);
    log.apply_all(machine);
    log
}

fn propose(log: &mut Log, set: &SetAccess) {
    log.propose(vec![Item::Command(Command::SetAccess(set.clone()))]);
}

/// An outdated access control table must not restore a revoked right. That includes a table from a
/// Raft group that is no longer in charge of access changes.
#[test]
fn only_a_newer_access_table_is_taken() {
    let mut machine = new_machine();
    let mut log = born_at_level_2(&mut machine);
    for (set, is_taken) in [
        (table(1, 5, "b", "first"), true),
        (table(1, 4, "b", "a late copy"), false),
        (table(1, 5, "b", "the same version with other content"), false),
        (table(1, 5, "a", "a tie, lost by name"), false),
        (table(1, 5, "c", "a tie, won by name"), true),
        (table(2, 1, "a", "after a move"), true),
        (table(1, 99, "c", "from the replaced group"), false),
    ] {
        let (before, digest) = (machine.tables().access(), machine.digest().unwrap());
        propose(&mut log, &set);
        log.apply_all(&mut machine);
        let expected = if is_taken { Some(&set) } else { before.as_deref() };
        assert_eq!(machine.tables().access().as_deref(), expected, "{set:?}");
        assert_eq!(machine.digest().unwrap() != digest, is_taken, "{set:?}");
    }
    let mut in_one_round = new_machine();
    log.apply_all(&mut in_one_round);
    assert_eq!(in_one_round.digest().unwrap(), machine.digest().unwrap());
}

/// A replica that receives the access control table in a snapshot must report it to its node, and
/// must still ignore older tables after a restart.
#[test]
fn the_access_table_survives_a_snapshot_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = open_in(&dir.path().join("leader"));
    let mut follower = open_in(&dir.path().join("gen-0"));
    let mut log = born_at_level_2(&mut leader);
    let newest = table(1, 2, "a", "newest");
    propose(&mut log, &newest);
    log.apply_all(&mut leader);
    let generation = dir.path().join("gen-1");
    copy(&mut leader, &generation);

    let mut watch = follower.tables().watch_access();
    follower.restore(&generation).unwrap();
    assert!(watch.has_changed().unwrap());
    assert_eq!(watch.borrow_and_update().as_deref(), Some(&newest));
    drop(follower);

    let mut restarted = open_in(&generation);
    assert_eq!(restarted.tables().access().as_deref(), Some(&newest));
    log.apply_all(&mut restarted);
    propose(&mut log, &table(1, 1, "a", "older"));
    log.apply_all(&mut restarted);
    log.apply_all(&mut leader);
    assert_eq!(restarted.tables().access().as_deref(), Some(&newest));
    assert_eq!(restarted.digest().unwrap(), leader.digest().unwrap());
}
