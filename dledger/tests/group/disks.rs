//! Three members on simulated disks, which count their reads and fail on demand.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::log::{Identity, Member};
use ledgermq_dledger::replica;
use ledgermq_dledger::sim::disk::SimFs;
use uuid::Uuid;

use crate::log_support::meta;

pub(super) const ALL: [u64; 3] = [1, 2, 3];

const ROOT: &str = "/data";

pub(super) fn folder(n: u64) -> PathBuf {
    Path::new(ROOT).join(n.to_string())
}

pub(super) fn fs_of(disk: &SimFs) -> Arc<dyn Fs> {
    Arc::new(disk.clone())
}

/// A disk with the newborn replica of member `n`.
pub(super) fn disk_of(n: u64, segment_bytes: u64) -> SimFs {
    let (disk, born) = (SimFs::new(), meta(segment_bytes));
    let member = |raft_id| Member { raft_id, replica: Uuid::from_u128(100 + u128::from(raft_id)) };
    let identity = Identity { raft_id: n, replica: member(n).replica, ..born.identity };
    replica::create(&fs_of(&disk), &folder(n), identity, born.constants, ALL.map(member).into()).unwrap();
    disk
}
