//! The part of a replica that knows whether the disks have space for more messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use ledgermq_state::retention::{DiskWish, Retention, RoomReport};
use parking_lot::Mutex;

use super::early_deletions::EarlyDeletions;
use super::majority_room::MajorityRoom;
use super::room::Room;
use crate::identity::Identity;

/// The free space on the members' disks, as one replica knows it.
pub struct Disk {
    /// Free space on the node's disk.
    pub room: Arc<Room>,
    /// Whether sends are rejected because this disk is full and no other member has free space.
    pub refuses_sends: AtomicBool,
    /// Whether a majority of members has free disk space. Tracked while this replica is the leader.
    pub majority_room: MajorityRoom,
    /// What the plan for this node's disk asks of this group.
    pub wish: Mutex<DiskWish>,
    /// When this group's leader last called for room.
    pub called_at: Mutex<Option<Instant>>,
    /// Whether the leader's latest poll carried a call for room.
    pub is_calling: AtomicBool,
    /// Whether the replica may come from a backup whose pause of retention is not in the log yet. A
    /// full disk refuses that entry, so no segment may count as expired meanwhile.
    pub awaits_pause: AtomicBool,
    /// What this replica, as leader, has deleted for lack of space.
    pub early_deletions: EarlyDeletions,
    /// This replica's broker name and Raft id, for the error text when a send is rejected for lack
    /// of disk space.
    identity: Arc<Identity>,
}

impl Disk {
    /// Creates the view of one replica on the node's disk.
    pub fn new(room: Arc<Room>, identity: Arc<Identity>) -> Self {
        Self {
            room,
            refuses_sends: AtomicBool::new(false),
            majority_room: MajorityRoom::default(),
            wish: Mutex::default(),
            called_at: Mutex::default(),
            is_calling: AtomicBool::new(false),
            awaits_pause: AtomicBool::new(true),
            early_deletions: EarlyDeletions::default(),
            identity,
        }
    }

    /// Returns the reason to reject sends for lack of disk space, if any. Either this disk is full
    /// and no other member has space, or a majority is full.
    pub fn refusal(&self) -> Option<String> {
        let refuses = self.refuses_sends.load(Ordering::Relaxed);
        refuses.then(|| self.full_disk()).or_else(|| self.majority_room.refusal())
    }

    fn full_disk(&self) -> String {
        let identity = &self.identity;
        format!("replica {} of {} has no room: {}", identity.raft_id, identity.broker_name, self.room)
    }

    /// Answers the leader's poll. `retention` has this replica's settings.
    pub fn report(&self, calls_for_room: bool, retention: Retention) -> RoomReport {
        if calls_for_room {
            *self.called_at.lock() = Some(Instant::now());
        }
        self.is_calling.store(calls_for_room, Ordering::Relaxed);
        let (wish, refusal) = (*self.wish.lock(), self.room.is_low().then(|| self.full_disk()));
        RoomReport { missing_bytes: self.room.missing_bytes(), wish, refusal, retention: Some(retention) }
    }
}
