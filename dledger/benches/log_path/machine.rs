//! The benchmark's state machine, in which applying a payload does nothing.

use ledgermq_dledger::{AppliedState, ApplyError, Frame, FramePos, LogPos, Membership, StateMachine};

use crate::SEGMENT_SIZE;

/// Number of log bytes to retain. Older segments are released and reused.
pub(crate) const KEPT: u64 = 256 << 20;

/// A state machine that tracks only its applied position.
#[derive(Default)]
pub(crate) struct Nothing(FramePos);

impl StateMachine for Nothing {
    fn applied(&self) -> AppliedState {
        AppliedState { at: self.0, membership: None }
    }
    fn replay_from(&self) -> u64 {
        self.0.index
    }
    fn apply(&mut self, _frame: &Frame) -> Result<(), ApplyError> {
        Ok(())
    }
    fn commit_round(&mut self, applied: FramePos, _membership: Option<&Membership>) -> Result<(), ApplyError> {
        self.0 = applied;
        Ok(())
    }
    fn flush(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
    fn flush_due(&self) -> bool {
        false
    }
    /// Retains the last `KEPT` bytes. In the benchmark no replica restarts or lags further, so
    /// older data is never needed.
    fn keep_from(&self) -> LogPos {
        let kept = self.0.end().0.saturating_sub(KEPT);
        LogPos(kept - kept % SEGMENT_SIZE)
    }
    fn digest(&self) -> Result<u64, ApplyError> {
        Ok(self.0.index)
    }
}
