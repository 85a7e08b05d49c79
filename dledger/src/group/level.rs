//! Raises a group's data format level (docs/upgrading.md). The log entry that does so is called a
//! step.
//!
//! The leader proposes to raise the data format level only while every member is connected and
//! supports the new level. Each replica stores the level in its meta file before it applies that
//! entry. So an older release never opens a state that it would misread.

use std::collections::BTreeMap;

use super::change::StepError;
use super::{ChangeError, GroupCore, GroupError, Outputs};
use crate::entry::{self, Content};
use crate::log::meta::LEVEL;
use crate::plant::{self, Bug};
use crate::program::Program;
use crate::seam::Stamper;
use crate::types::{FrameKind, RaftId};

/// Log space needed for the entry that raises the data format level, and for a filler frame that
/// may end the segment before it.
const STEP_ROOM_BYTES: usize = 256;

impl<S: Stamper> GroupCore<S> {
    /// Records the release and the supported data format level of each connected peer. Call it
    /// before raising the level, changing the membership or reading the status.
    pub fn set_programs(&mut self, programs: BTreeMap<RaftId, Program>) {
        self.programs = programs;
    }

    /// Proposes to raise the group's data format level to `level` and returns the entry's index.
    /// Another leader may still replace the entry.
    ///
    /// # Errors
    /// [`StepError`]: nothing was proposed.
    pub fn raise_level(&mut self, level: u32) -> Result<u64, StepError> {
        // Also accept the data format level that the meta file already stores. With asynchronous
        // flush, a power cut can lose the entry that raised the level while the meta file keeps it.
        let is_valid = level > 1 && (self.stored_level()..=LEVEL).contains(&level);
        let command =
            self.stamper.step_command(level, self.stamp_ms()).filter(|_| is_valid).ok_or(StepError::BadLevel(level))?;
        if let Some(hold) = self.step_holds(level).into_iter().next() {
            return Err(hold);
        }
        let context = entry::context(FrameKind::Command, 0);
        self.raft.propose(context.to_vec(), command.to_vec()).map_err(|_| ChangeError::UnderWay)?;
        self.last_step = (self.raft.raft.term, self.last_index());
        Ok(self.last_index())
    }

    /// Returns every reason why the group's data format level cannot be raised to `level` now.
    /// Learners count like voters.
    pub(super) fn step_holds(&self, level: u32) -> Vec<StepError> {
        if let Err(error) = self.check_no_change() {
            return vec![error.into()];
        }
        // The command that initializes a new group must be proposed before any change of the data
        // format level.
        if self.own_command.is_some() {
            return vec![ChangeError::UnderWay.into()];
        }
        let no_room = (!self.has_room_for(self.queue_bytes + STEP_ROOM_BYTES)).then_some(StepError::NoRoom);
        let hold = |id: RaftId| match self.programs.get(&id).filter(|_| self.is_there(id)).map(|program| program.level)
        {
            None if plant::on(Bug::StepSkipsAbsent) => None,
            None => Some(StepError::Down(id)),
            Some(None) => Some(StepError::Invalid(id)),
            Some(Some(known)) => (known < level).then_some(StepError::Old { id, level: known }),
        };
        self.membership.ids().into_iter().filter(|id| *id != self.raft_id).filter_map(hold).chain(no_room).collect()
    }

    /// Whether this leader has proposed a higher data format level that is not applied yet.
    /// Proposals of earlier terms do not matter: a leader applies them before it serves.
    pub(super) fn is_stepping(&self) -> bool {
        let (term, index) = self.last_step;
        term == self.raft.raft.term && index > self.applied.index
    }

    /// Rejects a new member whose release does not support the group's data format level.
    pub(super) fn check_program(&self, id: RaftId) -> Result<(), ChangeError> {
        let level = self.stored_level();
        match self.programs.get(&id) {
            Some(program) if program.level.unwrap_or(1) < level => Err(ChangeError::OldProgram { id, level }),
            _ => Ok(()),
        }
    }

    /// Whether a committed entry raises the group's data format level and must wait until the meta
    /// file stores that level. Requests the write once.
    pub(super) fn awaits_level(&mut self, content: &Content, out: &mut Outputs<S>) -> Result<bool, GroupError> {
        if content.kind != FrameKind::Command {
            return Ok(false);
        }
        let Some(level) = self.stamper.level_of_step(&content.payload).filter(|level| *level > self.stored_level())
        else {
            return Ok(false);
        };
        if level > LEVEL {
            return Err(GroupError::Level { group: self.group, level });
        }
        // Write the meta file only when no log truncation or snapshot install is waiting, so that
        // the write cannot overtake one.
        if self.meta.format.level < level && self.held.is_empty() {
            tracing::info!(group = %self.group, level, "raising the group's format level: older programs can no \
                longer open this replica");
            self.meta.format.level = level;
            // Pass `both_slots = false`: the log writer stores a new data format level in both
            // copies of the meta file anyway, and `true` would delay heartbeat responses until the
            // write ends.
            self.store_meta(out, false);
        }
        Ok(!plant::on(Bug::StepBeforeMeta))
    }

    fn stored_level(&self) -> u32 {
        self.raft.store().view().level()
    }
}
