//! How far a replica has brought its group's backup, for the metrics and `admin health`.
//!
//! A replica keeps its progress when it stops leading, and a new leader starts without any. The
//! group's newest backup is the newest one of all replicas, so an election makes no backup younger.

use parking_lot::Mutex;

/// The results of one replica's backup task since the replica's start.
#[derive(Debug, Default)]
pub struct BackupProgress(Mutex<Progress>);

#[derive(Debug, Default)]
struct Progress {
    reached_ms: Option<u64>,
    failure: Option<String>,
    upkeep_failure: Option<String>,
    continuing_term: Option<u64>,
}

impl BackupProgress {
    /// Notes that a restore reaches everything that was acknowledged before `wall_ms`, and clears
    /// the failure. The leader of an idle group must call this too, or its backup seems to age.
    pub fn reached(&self, wall_ms: u64) {
        let mut progress = self.0.lock();
        (progress.reached_ms, progress.failure) = (Some(wall_ms), None);
    }

    /// Notes why the backup does not advance.
    pub fn failed(&self, reason: String) {
        self.0.lock().failure = Some(reason);
    }

    /// Notes why checkpoints or expiry fail, or that they work. The backup may advance meanwhile.
    pub(crate) fn set_upkeep_failure(&self, reason: Option<String>) {
        self.0.lock().upkeep_failure = reason;
    }

    /// Notes that the log of the leader in `term` continues the log in the store.
    pub(crate) fn note_continuation(&self, term: u64) {
        self.0.lock().continuing_term = Some(term);
    }

    /// Whether the leader in `term` has found that its group has not gone back in time. A group
    /// that has would take the packs of its lost future for orphans, and use their names again.
    pub fn continues_in(&self, term: u64) -> bool {
        self.0.lock().continuing_term == Some(term)
    }

    /// Returns the time of the latest [`Self::reached`], in ms since 1970.
    pub fn reached_ms(&self) -> Option<u64> {
        self.0.lock().reached_ms
    }

    /// Returns why the latest attempt failed, or `None` if it succeeded.
    pub fn failure(&self) -> Option<String> {
        let progress = self.0.lock();
        progress.failure.clone().or_else(|| progress.upkeep_failure.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advancing_backup_hides_no_failed_checkpoint() {
        let progress = BackupProgress::default();
        progress.set_upkeep_failure(Some("no checkpoint".to_owned()));
        progress.reached(1);
        assert_eq!(progress.failure().as_deref(), Some("no checkpoint"));
    }
}
