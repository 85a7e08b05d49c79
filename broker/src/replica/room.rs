//! Watches the free space on the disk of a node's data folder, so that no write fails half-way on a
//! full disk.
//!
//! When the free space falls below the reserve (`disk_keep_bytes`), a leader hands over to a member
//! with free space. If there is none, it refuses sends with the reason, but still accepts small
//! commands and those that free space. Sends resume automatically once space is available.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ledgermq_bootstrap::config::reserve_bytes;
use ledgermq_dledger::Faults;
use ledgermq_net::beat;
use ledgermq_state::retention::missing_bytes;
use rustix::fs::statvfs;

/// Interval at which free disk space is measured. At 1 GB/s half a gigabyte is written in between,
/// which is less than the two segments kept in reserve.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The disk space as last measured.
#[derive(Debug)]
pub struct Room {
    dir: PathBuf,
    /// The config's `disk_keep_bytes`.
    configured_bytes: u64,
    /// The reserve that the node's present replicas call for.
    wanted_bytes: AtomicU64,
    /// The reserve in force. It reaches `wanted_bytes` only as far as the disk has room for it.
    keep_bytes: AtomicU64,
    total_bytes: AtomicU64,
    free_bytes: AtomicU64,
    missing_bytes: AtomicU64,
    low: AtomicBool,
    faults: Arc<Faults>,
}

impl Room {
    /// Creates a watcher for groups with these segment sizes. `keep_bytes` is `disk_keep_bytes`; 0
    /// selects the default reserve.
    pub fn new(
        dir: &Path,
        keep_bytes: u64,
        segment_sizes: impl Iterator<Item = u64>,
        faults: Arc<Faults>,
    ) -> Arc<Self> {
        let reserve = reserve_bytes(keep_bytes, segment_sizes);
        let room = Self {
            dir: dir.to_owned(),
            configured_bytes: keep_bytes,
            wanted_bytes: AtomicU64::new(reserve),
            keep_bytes: AtomicU64::new(reserve),
            total_bytes: AtomicU64::new(0),
            free_bytes: AtomicU64::new(u64::MAX),
            missing_bytes: AtomicU64::new(0),
            low: AtomicBool::new(false),
            faults,
        };
        room.look();
        Arc::new(room)
    }

    /// Fits the reserve to the segment sizes of the node's present replicas.
    pub fn set_segments(&self, segment_sizes: impl Iterator<Item = u64>) {
        self.wanted_bytes.store(reserve_bytes(self.configured_bytes, segment_sizes), Ordering::Relaxed);
    }

    /// Moves the reserve towards the wanted one. It rises only as far as twice the reserve stays
    /// free, because a new replica must not make the node delete early or refuse sends.
    fn fit_reserve(&self, free_bytes: u64) {
        let affordable = self.keep_bytes().max(free_bytes / 2);
        self.keep_bytes.store(affordable.min(self.wanted_bytes.load(Ordering::Relaxed)), Ordering::Relaxed);
    }

    /// Measures the free space periodically. Runs until the task is aborted.
    pub async fn watch(self: Arc<Self>) {
        let mut looks = beat::every(LOOK_INTERVAL);
        loop {
            looks.tick().await;
            self.look();
        }
    }

    fn look(&self) {
        // If statvfs fails, the log's next write will fail too, with a more useful error.
        let Ok(disk) = statvfs(&self.dir) else { return };
        self.total_bytes.store(disk.f_blocks.saturating_mul(disk.f_frsize), Ordering::Relaxed);
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        self.fit_reserve(free);
        let missing = missing_bytes(free, self.keep_bytes());
        self.missing_bytes.store(missing, Ordering::Relaxed);
        self.note(if self.faults.has_full_disk() { 0 } else { free });
    }

    /// Returns the bytes that are really free now. A simulated full disk does not count, because it
    /// must not make retention delete real messages.
    pub fn measure(&self) -> u64 {
        statvfs(&self.dir).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn note(&self, free_bytes: u64) {
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        let was_low = self.is_low();
        // Once the disk counts as low on space, it recovers only when the free space is one eighth
        // above the threshold, so that the state does not flap.
        let keep_bytes = self.keep_bytes();
        let mark = if was_low { keep_bytes + keep_bytes / 8 } else { keep_bytes };
        let low = free_bytes < mark;
        self.low.store(low, Ordering::Relaxed);
        if low != was_low {
            let (free, keep) = (free_bytes >> 20, keep_bytes >> 20);
            tracing::warn!(dir = %self.dir.display(), free_mib = free, keep_mib = keep, low, "free disk space has crossed the disk_keep_bytes threshold");
        }
    }

    /// Returns the disk's [`missing_bytes`] as last measured. A simulated full disk does not count.
    pub fn missing_bytes(&self) -> u64 {
        self.missing_bytes.load(Ordering::Relaxed)
    }

    /// Whether the free space is below the reserve.
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Returns the reserve in bytes.
    pub fn keep_bytes(&self) -> u64 {
        self.keep_bytes.load(Ordering::Relaxed)
    }

    /// Returns the bytes that the node can still use without any early deletion: the free bytes
    /// above twice the reserve that its replicas call for.
    pub fn room_bytes(&self) -> u64 {
        self.free_bytes().saturating_sub(2 * self.wanted_bytes.load(Ordering::Relaxed))
    }

    /// Returns the size of the disk in bytes; 0 if it is not known yet.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    /// Returns the free bytes as last measured.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }
}

impl std::fmt::Display for Room {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (free, keep) = (self.free_bytes() >> 20, self.keep_bytes() >> 20);
        write!(
            f,
            "{free} MiB are free at {}, and {keep} MiB are kept: free some, or give it a larger disk",
            self.dir.display()
        )
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_dledger::Fault;

    use super::*;

    /// Sends must be refused before the disk is full, and accepted again when there is space,
    /// without flapping around the threshold.
    #[test]
    fn the_mark_is_above_what_the_next_segments_take() {
        let dir = tempfile::tempdir().unwrap();
        let faults = Arc::<Faults>::default();
        let room = Room::new(dir.path(), 0, [64 << 20, 64 << 20].into_iter(), Arc::clone(&faults));
        assert!(room.free_bytes() < u64::MAX, "the disk is looked at from the start");
        let keep = (4 * 64 + 256) << 20;
        for (free, low) in [(keep, false), (keep - 1, true), (keep + 1, true), (keep + keep / 8, false), (keep, false)]
        {
            room.note(free);
            assert_eq!(room.is_low(), low, "{free}");
            assert_eq!(missing_bytes(free, keep), 2 * keep - free, "retention comes first");
        }
        for (free, missing) in [(keep + keep / 2, 0), (keep + keep / 2 - 1, keep / 2 + 1)] {
            room.note(free);
            assert_eq!((room.is_low(), missing_bytes(free, keep)), (false, missing), "{free}");
        }
        room.note(5 << 20);
        assert!(room.to_string().starts_with("5 MiB are free at /"), "{room}");
        faults.play(Fault::FullDisk, Duration::MAX);
        let room = Room::new(dir.path(), 7, [].into_iter(), Arc::clone(&faults));
        assert!(room.is_low() && room.missing_bytes() == 0 && room.measure() > 0, "a drill costs no messages");
        assert_eq!(Room::new(dir.path(), 7, [64 << 20].into_iter(), faults).keep_bytes(), 7);
    }

    /// A new replica on a nearly full disk must neither start early deletion nor stop sends.
    #[test]
    fn the_reserve_rises_only_as_far_as_the_disk_has_room() {
        let dir = tempfile::tempdir().unwrap();
        let room = Room::new(dir.path(), 0, [64 << 20].into_iter(), Arc::default());
        let (small, large) = (room.keep_bytes(), reserve_bytes(0, [64 << 20; 4].into_iter()));
        room.set_segments([64 << 20; 4].into_iter());
        for (free, keep) in [(small + small / 2, small), (2 * small + 2, small + 1), (2 * large + 5, large)] {
            room.fit_reserve(free);
            room.note(free);
            assert_eq!((room.keep_bytes(), missing_bytes(free, room.keep_bytes()), room.is_low()), (keep, 0, false));
            assert_eq!(room.room_bytes(), if keep == large { 5 } else { 0 });
        }
        room.set_segments([64 << 20].into_iter());
        room.fit_reserve(0);
        assert_eq!(room.keep_bytes(), small);
    }
}
