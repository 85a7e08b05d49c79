//! The retention settings of a Raft group.

/// The settings that decide when old messages are deleted. They should be the same on all nodes. A
/// leader deletes only what its own values and those of a majority allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Age in ms after which messages are deleted: the key `retention_ms`.
    pub ms: u64,
    /// Size limit of each Raft group's log in bytes: the key `retention_bytes`.
    pub bytes: u64,
    /// Whether a nearly full disk deletes old messages early: the key `retention_forced`.
    pub forced: bool,
}

impl Retention {
    /// The settings that delete nothing.
    pub const OFF: Retention = Retention { ms: 0, bytes: 0, forced: false };

    /// Whether these settings delete a message before it reaches the age `age_ms`.
    pub fn deletes_before(self, age_ms: u64) -> bool {
        self.ms > 0 && self.ms < age_ms
    }

    /// Returns the settings that delete only what both `self` and `other` allow.
    pub fn relaxed_to(self, other: Retention) -> Retention {
        let limit = |a: u64, b: u64| if a == 0 || b == 0 { 0 } else { a.max(b) };
        let forced = self.forced && other.forced;
        Retention { ms: limit(self.ms, other.ms), bytes: limit(self.bytes, other.bytes), forced }
    }
}
