//! Three members on simulated disks, which count their reads and fail on demand.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::group::GroupTuning;
use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::log::{Identity, Member};
use ledgermq_dledger::replica::{self, Supply};
use uuid::Uuid;

use super::rig::{One, elect, exchange, pass, place};
use crate::log_scrub::scrub;
use crate::log_support::meta;

pub(super) const ALL: [u64; 3] = [1, 2, 3];

const ROOT: &str = "/data";

pub(super) fn folder(n: u64) -> PathBuf {
    Path::new(ROOT).join(n.to_string())
}

pub(super) fn fs_of(disk: &SimFs) -> Arc<dyn Fs> {
    Arc::new(disk.clone())
}

/// Creates a disk with a new replica for member `n`.
pub(super) fn disk_of(n: u64, segment_bytes: u64) -> SimFs {
    let (disk, born) = (SimFs::new(), meta(segment_bytes));
    let member = |raft_id| Member { raft_id, replica: Uuid::from_u128(100 + u128::from(raft_id)) };
    let identity = Identity { raft_id: n, replica: member(n).replica, ..born.identity };
    replica::create(&fs_of(&disk), &folder(n), identity, born.format, ALL.map(member).into()).unwrap();
    disk
}

/// A group of three members with an elected leader.
pub(super) struct Trio {
    pub(super) disks: [SimFs; 3],
    pub(super) all: [One; 3],
    pub(super) leader: u64,
    tuning: GroupTuning,
}

fn start(disk: &SimFs, n: u64, tuning: &GroupTuning) -> One {
    One::start_on(&fs_of(disk), Path::new(ROOT), n, tuning, Supply::Inline)
}

impl Trio {
    pub(super) fn new(segment_bytes: u64, tuning: GroupTuning) -> Trio {
        let disks = ALL.map(|n| disk_of(n, segment_bytes));
        let mut all = ALL.map(|n| start(&disks[place(n)], n, &tuning));
        let leader = elect(&mut all, &ALL);
        Trio { disks, all, leader, tuning }
    }

    /// Commits entries on all members, and waits until the meta files record them as durable.
    pub(super) fn commit(&mut self, entries: usize, entry_bytes: usize) {
        static PAYLOAD: [u8; 200_000] = [7; 200_000];
        for ticket in 0..entries {
            self.all[place(self.leader)].propose(ticket, &PAYLOAD[..entry_bytes]);
            exchange(&mut self.all, &ALL);
        }
        self.pass_seconds(2, &ALL);
    }

    pub(super) fn pass_seconds(&mut self, seconds: u32, members: &[u64]) {
        for _ in 0..seconds * 20 {
            for one in &mut self.all {
                one.clock.mono += Duration::from_millis(50);
                one.clock.wall_ms += 50;
            }
            pass(&mut self.all, members, 1, members);
        }
    }

    /// Kills a member and starts it with an empty state. Returns the bytes that the start has read.
    pub(super) fn restart(&mut self, n: u64) -> u64 {
        let (clock, before) = (self.all[place(n)].clock, self.read_bytes(n));
        self.disks[place(n)].crash();
        self.all[place(n)] = start(&self.disks[place(n)], n, &self.tuning);
        self.all[place(n)].clock = clock;
        self.read_bytes(n) - before
    }

    pub(super) fn read_bytes(&self, n: u64) -> u64 {
        self.disks[place(n)].counters().read_bytes
    }

    /// Flips a bit in the header of each of these entries.
    pub(super) fn damage(&self, n: u64, indexes: impl IntoIterator<Item = u64>) {
        let view = &self.all[place(n)].view;
        let places: Vec<_> = indexes.into_iter().map(|index| view.find(index).unwrap().unwrap().pos).collect();
        for pos in places {
            let base = view.layout().base_of(pos);
            self.disks[place(n)].flip_bit(&segment_path(&folder(n), base), pos.0 - base.0, 0);
        }
    }

    /// Asserts that a member has no damage and has applied its whole log.
    pub(super) fn assert_sound(&self, n: u64) {
        let One { core, view, .. } = &self.all[place(n)];
        assert_eq!((core.repairs().0, scrub(view)), (0, 0), "open repairs and damaged runs of member {n}");
        assert_eq!(core.applied_index(), core.last_index());
    }
}
