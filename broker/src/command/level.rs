//! The step to a higher level, and the level that each command needs.

use prost::Message;

use super::{Command, CommandError, GROUP_USE_LEVEL, VERSION, well_formed};

/// The level of the first release.
pub const FIRST_LEVEL: u32 = 1;

pub(super) const RAISE_LEVEL_KIND: u16 = 22;

/// Raises the level of the Raft group. A step to the current level, or to a lower one, changes nothing.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RaiseLevel {
    /// The new level.
    #[prost(uint32, tag = "1")]
    pub level: u32,
}

impl RaiseLevel {
    /// The step that an encoded command holds. Any other command costs a look at its header.
    pub fn read(command: &[u8]) -> Option<Self> {
        let body = command.strip_prefix(&RAISE_LEVEL_KIND.to_le_bytes())?.strip_prefix(&VERSION.to_le_bytes())?;
        Self::decode(body).ok()
    }

    pub(super) fn check(&self) -> Result<(), CommandError> {
        well_formed("the level of a step", self.level > FIRST_LEVEL)
    }
}

impl Command {
    /// The level that applied state must have before this command enters the log.
    pub fn level(&self) -> u32 {
        match self {
            Command::Genesis(_)
            | Command::PutTopic(_)
            | Command::DeleteTopic(_)
            | Command::PutSubscriptionGroup(_)
            | Command::DeleteSubscriptionGroup(_)
            | Command::CommitOffsets(_)
            | Command::LockQueues(_)
            | Command::UnlockQueues(_)
            | Command::TruncatePrefix(_)
            | Command::MoveTimers(_)
            | Command::PutHalfTopic(_)
            | Command::CheckHalves(_)
            | Command::ResetOffsets(_)
            | Command::TakeUpResets(_)
            | Command::PopMessages(_)
            | Command::AckMessages(_)
            | Command::ChangeInvisibleTime(_)
            | Command::SetRequestMode(_) => FIRST_LEVEL,
            // The log guards the step: it knows the programs of all members.
            Command::RaiseLevel(_) => FIRST_LEVEL,
            Command::MarkGroups(_) | Command::PruneGroups(_) => GROUP_USE_LEVEL,
        }
    }
}
