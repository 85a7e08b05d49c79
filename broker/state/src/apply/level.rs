//! Applies and checks the data format level of the Raft group's state.

use ledgermq_dledger::ApplyError;
use ledgermq_dledger::log::meta::LEVEL;

use super::live::LiveState;
use crate::command::{ACCOUNT_LEVEL, Command, FIRST_LEVEL, Genesis, RaiseLevel};
use crate::plant::{self, Bug};
use crate::tables::{AccountEffect, Effect};

impl LiveState {
    pub(super) fn level(&self) -> u32 {
        self.raised_level.unwrap_or(FIRST_LEVEL)
    }

    /// Raises the level at the time `at_ms`, which is 0 for a group's genesis.
    pub(super) fn raise_level(&mut self, level: u32, at_ms: u64) {
        if level >= ACCOUNT_LEVEL && self.level() < ACCOUNT_LEVEL && at_ms > 0 {
            self.effects.push(Effect::Account(AccountEffect::Began { at_ms }));
        }
        if level > self.level() {
            self.raised_level = Some(level);
            self.effects.push(Effect::LevelRaised(level));
        }
    }

    /// Fails if `command` needs a higher data format level than the state has, or starts a level
    /// that this program does not support.
    pub(super) fn check_level(&self, index: u64, command: &Command) -> Result<(), ApplyError> {
        let reason = match command {
            Command::RaiseLevel(RaiseLevel { level, .. }) | Command::Genesis(Genesis { log_format: level, .. })
                if *level > LEVEL =>
            {
                format!("it begins level {level}, and this program runs level {LEVEL}: install the leader's release")
            }
            _ if command.level() > self.level() && !plant::on(Bug::LevelIgnored) => {
                let (kind, needed, level) = (command.kind(), command.level(), self.level());
                format!("its command of kind {kind} needs level {needed}, but the group is at level {level}")
            }
            _ => return Ok(()),
        };
        Err(ApplyError::Malformed { index, reason })
    }
}
