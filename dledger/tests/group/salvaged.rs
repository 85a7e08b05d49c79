//! Unsafe recovery, in which one survivor becomes the whole group, interrupted by kills.

use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::log::Lineage;
use ledgermq_dledger::log::meta::{GroupFormat, Identity, Member};
use ledgermq_dledger::{GroupId, replica, salvage};
use uuid::Uuid;

use super::rig::{Nothing, Plain};

/// An unsafe recovery, which makes one surviving replica the whole group, must be repeatable after
/// it is killed at any point. There may be no other survivor to use.
#[test]
fn a_recovery_that_was_killed_can_be_repeated() {
    let dir = Path::new("/data/group");
    let member = |raft_id| Member { raft_id, replica: Uuid::from_u128(u128::from(raft_id)) };
    let (old, new) = (GroupId(Uuid::from_u128(7)), GroupId(Uuid::from_u128(8)));
    let identity = Identity { cluster_id: Uuid::nil(), group: old, replica: member(1).replica, raft_id: 1 };
    let recover = |fs: &Arc<dyn Fs>| {
        let successor = salvage::Successor { group: new, now_ms: 1, is_copy: false };
        salvage::unsafe_recover(fs, dir, successor, |_: &_, _: &_| Ok((Plain::default(), Nothing::default())))
    };
    let (mut with_old, mut with_new) = (0, 0);
    for changes in 0.. {
        let disk = SimFs::new();
        let fs: Arc<dyn Fs> = Arc::new(disk.clone());
        let format = GroupFormat { segment_size: 16 << 10, level: 1 };
        replica::create(&fs, dir, identity, format, (1..=3).map(member).collect()).unwrap();
        disk.power_off_after(changes);
        let done = recover(&fs).is_ok();
        disk.crash();
        let left = salvage::look(&fs, dir).unwrap();
        let origin = Lineage::open(&fs, dir, left.group).unwrap().origin().cloned();
        assert_eq!(origin.is_some_and(|it| it.ends(old)), left.group == new, "killed after {changes} changes");
        if left.group == new {
            with_new += 1;
        } else {
            // If the recovery was killed before it changed the group's ID, the replica must be
            // unchanged, because the lost members may come back.
            assert_eq!((left.term, left.last.index, left.commit_index), (0, 0, 0), "killed after {changes} changes");
            with_old += 1;
        }
        recover(&fs).unwrap_or_else(|error| panic!("killed after {changes} changes: {error}"));
        let survivor = salvage::look(&fs, dir).unwrap();
        assert_eq!((survivor.group, survivor.commit_index), (new, survivor.last.index));
        if done {
            break;
        }
    }
    assert!(with_old > 5 && with_new > 5, "{with_old} times the old group, {with_new} times the new one");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_recovery_that_keeps_its_identity_is_found() {
    use ledgermq_dledger::plant::{self, Bug};
    let run = || std::panic::catch_unwind(a_recovery_that_was_killed_can_be_repeated);
    assert!(plant::with(Bug::RecoveryKeepsIdentity, run).is_err());
}
