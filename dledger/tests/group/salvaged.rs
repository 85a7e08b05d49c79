//! One survivor becomes the whole group, and is killed on the way.

use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::log::meta::{GroupConstants, Identity, Member};
use ledgermq_dledger::sim::disk::SimFs;
use ledgermq_dledger::{GroupId, replica, salvage};
use uuid::Uuid;

use super::rig::{Nothing, Plain};

/// There is no other survivor: whenever this one is killed, the recovery must be possible once more.
#[test]
fn a_recovery_that_was_killed_can_be_repeated() {
    let dir = Path::new("/data/group");
    let member = |raft_id| Member { raft_id, replica: Uuid::from_u128(u128::from(raft_id)) };
    let (old, new) = (GroupId(Uuid::from_u128(7)), GroupId(Uuid::from_u128(8)));
    let identity = Identity { cluster_id: Uuid::nil(), group: old, replica: member(1).replica, raft_id: 1 };
    let recover = |fs: &Arc<dyn Fs>| {
        salvage::unsafe_recover(fs, dir, new, |_: &_, _: &_| Ok((Plain::default(), Nothing::default())))
    };
    let (mut with_old, mut with_new) = (0, 0);
    for changes in 0.. {
        let disk = SimFs::new();
        let fs: Arc<dyn Fs> = Arc::new(disk.clone());
        let constants = GroupConstants { segment_size: 16 << 10, format: 1 };
        replica::create(&fs, dir, identity, constants, (1..=3).map(member).collect()).unwrap();
        disk.power_off_after(changes);
        let done = recover(&fs).is_ok();
        disk.crash();
        if salvage::look(&fs, dir).unwrap().group == new {
            with_new += 1;
        } else {
            with_old += 1;
        }
        recover(&fs).unwrap_or_else(|error| panic!("killed after {changes} changes: {error}"));
        let survivor = salvage::look(&fs, dir).unwrap();
        assert_eq!((survivor.group, survivor.commit_index), (new, survivor.last.index));
        if done {
            break;
        }
    }
    assert!(with_old > 10 && with_new > 0, "{with_old} times the old group, {with_new} times the new one");
}
