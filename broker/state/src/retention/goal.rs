//! The retention rules, without I/O: they decide where the log should start.

use ledgermq_dledger::log::FirstFrame;
use ledgermq_protocol::account::Cause;

/// The reason for deleting old messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionReason {
    /// Old messages are deleted because the log exceeds `retention_bytes`.
    Bytes,
    /// Messages are deleted because they are older than `retention_ms`.
    Age,
    /// Old messages are deleted because the disk is nearly full and `retention_forced` is set.
    Disk,
}

impl DeletionReason {
    /// Returns the reason in words, for the log.
    pub fn text(self) -> &'static str {
        match self {
            DeletionReason::Bytes => "the log is longer than retention_bytes",
            DeletionReason::Age => "they are older than retention_ms",
            DeletionReason::Disk => "the disk is nearly full",
        }
    }

    pub(super) fn cause(self) -> Cause {
        match self {
            DeletionReason::Bytes => Cause::RetentionBytes,
            DeletionReason::Age => Cause::RetentionMs,
            DeletionReason::Disk => Cause::FullDisk,
        }
    }
}

/// A proposed new start of the log, with its reason.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal {
    pub(super) first: FirstFrame,
    pub(super) why: DeletionReason,
}

/// The state of the log as measured in one retention pass.
pub(super) struct Look {
    /// The current start of the log, followed by each segment start that could become the new one.
    pub(super) starts: Vec<FirstFrame>,
    /// Number of leading segments that are older than `retention_ms`.
    pub(super) old_segments: usize,
    /// Log position after the last applied entry. Retention ignores later bytes, because it cannot
    /// yet tell which of them are pending delayed or half messages.
    pub(super) end: u64,
    /// The log's size limit in bytes, from the setting `retention_bytes`; 0 means no limit.
    pub(super) bytes_max: u64,
    /// Bytes at the log's start that must go to make room on the disks.
    pub(super) missing_bytes: u64,
}

impl Look {
    /// Returns the start of each segment, followed by the log's end. Retention counts the bytes of
    /// pending delayed and half messages before each of these positions.
    pub(super) fn borders(&self) -> Vec<u64> {
        self.starts.iter().map(|start| start.pos.0).chain([self.end]).collect()
    }

    /// Returns the new start of the log according to the age limit alone. Old segments are deleted
    /// no matter how many pending messages must first be copied out of them.
    pub(super) fn by_age(&self) -> Option<Goal> {
        (self.old_segments > 0).then(|| Goal { first: self.starts[self.old_segments], why: DeletionReason::Age })
    }

    /// Returns the new start of the log that retention would choose if no delayed or half messages
    /// were pending. If this returns `None`, nothing is to be deleted, and the costly count of
    /// pending bytes can be skipped.
    pub(super) fn uncounted(&self) -> Option<Goal> {
        self.choose(&vec![0; self.starts.len() + 1])
    }

    /// Chooses the new start of the log. Pending delayed and half messages before it must be
    /// copied, so this is the latest start that is worth the copying. `waiting` has the bytes of
    /// such messages before each of [`Look::borders`].
    ///
    /// A segment that has not reached the age limit is deleted only if at most half of its bytes
    /// are pending delayed or half messages, which must be copied first. So each deletion frees at
    /// least as much as it writes, and the copying terminates.
    pub(super) fn choose(&self, waiting: &[u64]) -> Option<Goal> {
        let young = self.old_segments;
        let is_worth_it = |(at, goal): &(usize, Goal)| {
            waiting[*at] - waiting[young] <= (goal.first.pos.0 - self.starts[young].pos.0) / 2
        };
        let wanted = self.for_room(waiting).filter(is_worth_it).last().map(|(_, goal)| goal);
        // Earlier copying may have left segments that hold mostly pending messages and are not
        // worth deleting alone. If the disk is full, also consider deleting them together with the
        // segments after them.
        let further =
            (young + 1..self.starts.len()).map(|at| (at, Goal { first: self.starts[at], why: DeletionReason::Disk }));
        let past_a_block = || further.take_while(|_| self.missing_bytes > 0).find(is_worth_it).map(|(_, goal)| goal);
        wanted.or(self.by_age()).or_else(past_a_block)
    }

    /// Whether `goal`, a new log start chosen by an earlier retention pass, is still wanted: the
    /// log has not been deleted up to it yet, and the reason for deleting (disk space, age or size)
    /// still holds.
    pub(super) fn still_wants(&self, goal: Goal) -> bool {
        let last = match goal.why {
            DeletionReason::Disk if self.missing_bytes > 0 => self.starts.last().copied(),
            DeletionReason::Disk => None,
            DeletionReason::Age => self.by_age().map(|goal| goal.first),
            DeletionReason::Bytes => self.uncounted().map(|goal| goal.first),
        };
        last.is_some_and(|last| self.starts[0].pos < goal.first.pos && goal.first.pos <= last.pos)
    }

    /// Whether the log is too long, or the disk too full, even after the old segments are deleted.
    pub(super) fn needs_room(&self, waiting: &[u64]) -> bool {
        self.for_room(waiting).next().is_some()
    }

    /// Returns the candidates for the log's new start that go beyond deletion by age, because of
    /// the size limit or a lack of disk space. Each comes with its index in `starts`.
    fn for_room(&self, waiting: &[u64]) -> impl Iterator<Item = (usize, Goal)> {
        (self.old_segments + 1..self.starts.len()).map_while(move |next| {
            let base = self.starts[next - 1].pos.0;
            // Pending delayed and half messages do not count towards the size limit. Otherwise
            // their copies at the end of the log would push out recent messages.
            let counted = (self.end - base).saturating_sub(waiting[self.starts.len()] - waiting[next - 1]);
            let why = if self.bytes_max > 0 && counted > self.bytes_max {
                DeletionReason::Bytes
            } else if base - self.starts[0].pos.0 < self.missing_bytes {
                DeletionReason::Disk
            } else {
                return None;
            };
            Some((next, Goal { first: self.starts[next], why }))
        })
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_dledger::LogPos;
    use proptest::prelude::*;

    use super::*;

    const SEGMENT: u64 = 100;

    /// Returns how many segments retention deletes, and why. `waiting` has, for each full segment,
    /// the bytes of its pending delayed and half messages.
    fn going(
        waiting: &[u64],
        old_segments: usize,
        bytes_max: u64,
        missing_bytes: u64,
    ) -> Option<(u64, DeletionReason)> {
        let start = |n| FirstFrame { index: n, pos: LogPos((7 + n) * SEGMENT), ..FirstFrame::ORIGIN };
        let count = waiting.len() as u64;
        let (starts, end) = ((0..count).map(start).collect(), start(count).pos.0);
        let look = Look { starts, old_segments, end, bytes_max, missing_bytes };
        let before: Vec<u64> = (0..=waiting.len()).map(|n| waiting[..n].iter().sum()).collect();
        let goal = look.choose(&before)?;
        assert!(look.uncounted().is_some() && look.still_wants(goal));
        Some((goal.first.index, goal.why))
    }

    #[test]
    fn each_reason_takes_what_it_needs_and_never_the_last_segment() {
        assert_eq!(going(&[0; 6], 0, 0, 0), None);
        assert_eq!(going(&[0; 6], 0, 600, 0), None);
        assert_eq!(going(&[0; 6], 0, 400, 0), Some((2, DeletionReason::Bytes)));
        assert_eq!(going(&[0; 6], 3, 400, 0), Some((3, DeletionReason::Age)));
        assert_eq!(going(&[0; 6], 1, 400, 300), Some((3, DeletionReason::Disk)));
        assert_eq!(going(&[0; 6], 0, 1, 0), Some((5, DeletionReason::Bytes)));
    }

    #[test]
    fn waiting_bytes_do_not_push_other_messages_out() {
        assert_eq!(going(&[0, 0, 100, 100, 100, 100], 0, 200, 0), None);
        assert_eq!(going(&[0, 0, 100, 100, 100, 0], 0, 200, 0), Some((1, DeletionReason::Bytes)));
    }

    #[test]
    fn old_segments_go_although_young_ones_are_not_worth_it() {
        assert_eq!(going(&[60; 6], 0, 100, 0), None);
        assert_eq!(going(&[60; 6], 2, 100, 0), Some((2, DeletionReason::Age)));
        assert_eq!(going(&[60; 6], 2, 0, 500), Some((2, DeletionReason::Age)));
        assert_eq!(going(&[100, 100, 50, 100, 0, 0], 2, 0, 400), Some((3, DeletionReason::Disk)));
    }

    #[test]
    fn a_full_disk_gets_past_a_block_of_waiting_messages() {
        assert_eq!(going(&[100, 100, 100, 0, 0, 0, 0, 0, 0], 0, 0, 200), Some((6, DeletionReason::Disk)));
        assert_eq!(going(&[100, 100, 100, 0, 0, 0], 0, 0, 200), None);
    }

    proptest! {
        /// If no clients write, retention must eventually stop copying pending delayed and half
        /// messages, even if the disk never has enough space.
        #[test]
        fn carrying_ends_and_writes_no_more_than_the_log_had(
            mut log in prop::collection::vec(0..=SEGMENT, 1..40),
            bytes_max in 0..2_000_u64,
            missing_bytes in 0..2_000_u64,
        ) {
            let (had, mut written, mut unplaced) = (log.len() as u64 * SEGMENT, 0, 0);
            while let Some((segments, _)) = going(&log, 0, bytes_max, missing_bytes) {
                let carried: u64 = log.drain(..segments as usize).sum();
                written += carried;
                prop_assert!(written <= had);
                unplaced += carried;
                log.extend((0..unplaced / SEGMENT).map(|_| SEGMENT));
                unplaced %= SEGMENT;
            }
        }
    }
}
