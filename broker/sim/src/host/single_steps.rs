//! A state machine that applies the log one entry at a time. A replica shows its state only after
//! a batch of entries, so a later entry of that batch could hide a miscount.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{ApplyError, Frame, FrameKind, StateMachine};
use ledgermq_state::apply::{BrokerMachine, MachineConfig};
use ledgermq_state::store::SimKv;
use ledgermq_state::tables::Tables;

/// The state machine, on a disk without faults.
pub(super) struct SingleSteps(BrokerMachine);

impl SingleSteps {
    pub(super) fn new() -> SingleSteps {
        let config = MachineConfig { index_in_background: false, ..MachineConfig::new("/cq".into()) };
        let machine = BrokerMachine::open(Arc::new(SimFs::new()), Arc::new(SimKv::new(0)), &config);
        SingleSteps(machine.expect("an empty state opens"))
    }

    /// Applies the next entry, and returns the state after it.
    pub(super) fn apply(&mut self, frame: &Frame) -> Result<Arc<Tables>, ApplyError> {
        if matches!(frame.kind, FrameKind::Messages | FrameKind::Command | FrameKind::Transition) {
            self.0.apply(frame)?;
        }
        self.0.commit_round(frame.at, None)?;
        Ok(self.0.tables())
    }
}
