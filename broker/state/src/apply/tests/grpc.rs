//! Tests of a Raft group's stored gRPC data: the members' addresses may change, but the key that
//! signs receipt handles never does.

use ledgermq_dledger::StateMachine;

use super::super::harness::*;
use super::access::born_at_level_2;
use crate::command::{Command, GRPC_KEY_BYTES, GrpcMember, SetGrpc};
use crate::stamp::Item;

fn row(key: u8, address: &str) -> SetGrpc {
    SetGrpc { key: vec![key; GRPC_KEY_BYTES], members: vec![GrpcMember { raft_id: 1, address: address.into() }] }
}

/// A Raft group's signing key must never change. A replica with another key would refuse the
/// receipt handles that clients hold.
#[test]
fn the_first_key_survives_later_commands_a_snapshot_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = open_in(&dir.path().join("leader"));
    let mut follower = open_in(&dir.path().join("gen-0"));
    let mut log = born_at_level_2(&mut leader);
    for set in [row(1, "a:1"), row(2, "b:1")] {
        let digest = leader.digest().unwrap();
        log.propose(vec![Item::Command(Command::SetGrpc(set))]);
        log.apply_all(&mut leader);
        assert_ne!(leader.digest().unwrap(), digest);
    }
    let generation = dir.path().join("gen-1");
    copy(&mut leader, &generation);
    follower.restore(&generation).unwrap();
    assert_eq!(follower.tables().grpc().as_deref(), Some(&row(1, "b:1")));
    drop(follower);

    let mut restarted = open_in(&generation);
    log.propose(vec![Item::Command(Command::SetGrpc(row(3, "c:1")))]);
    log.apply_all(&mut restarted);
    log.apply_all(&mut leader);
    assert_eq!(restarted.tables().grpc().as_deref(), Some(&row(1, "c:1")));
    assert_eq!(restarted.digest().unwrap(), leader.digest().unwrap());
}
