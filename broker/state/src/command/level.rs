//! The command that raises a Raft group's data format level, and the level that each command needs.

use prost::Message;

use super::error::{CommandError, well_formed};
use super::{ACCESS_LEVEL, Command, GROUP_USE_LEVEL, GRPC_LEVEL, VERSION};

/// The data format level of the first release.
pub const FIRST_LEVEL: u32 = 1;

pub(super) const RAISE_LEVEL_KIND: u16 = 22;

/// Raises the data format level of the Raft group. Has no effect if the group is already at that
/// level or higher.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RaiseLevel {
    /// The group's new data format level.
    #[prost(uint32, tag = "1")]
    pub level: u32,
    /// The leader's time, in ms since 1970. It is 0 in a step to a level without the account.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

impl RaiseLevel {
    /// Decodes `command` if it is a `RaiseLevel`. For any other command only the header is read.
    pub fn read(command: &[u8]) -> Option<Self> {
        let body = command.strip_prefix(&RAISE_LEVEL_KIND.to_le_bytes())?.strip_prefix(&VERSION.to_le_bytes())?;
        Self::decode(body).ok()
    }

    pub(super) fn check(&self) -> Result<(), CommandError> {
        well_formed("the new format level", self.level > FIRST_LEVEL)
    }
}

impl Command {
    /// Returns the data format level that the group must have reached before this command may enter
    /// the log.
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
            // Raising the format level needs no particular level itself. The log layer decides when
            // it may be proposed, because that layer knows which release each member runs.
            Command::RaiseLevel(_) => FIRST_LEVEL,
            Command::MarkGroups(_) | Command::PruneGroups(_) => GROUP_USE_LEVEL,
            Command::SetStart(_) => super::START_LEVEL,
            Command::SetTimeBack(_) => super::SET_BACK_LEVEL,
            Command::ExtendTrail(_) => super::TRAIL_LEVEL,
            Command::SetMemberFilters(_) => super::MEMBER_FILTERS_LEVEL,
            Command::CloseLetters(_) => super::LETTERS_LEVEL,
            Command::SetCatalogue(_) => super::CATALOGUE_LEVEL,
            Command::NotedChange(noted) => noted.level(),
            Command::SetLink(set) if set.sources.is_empty() => super::LINK_LEVEL,
            Command::SetLink(_) => super::SOURCE_PLACE_LEVEL,
            Command::TrimQueues(_) => super::TRIM_LEVEL,
            Command::ChangeHistory(change) => change.level(),
            Command::Booked(_)
            | Command::NoteLosses(_)
            | Command::RemoveOffsets(_)
            | Command::InheritBooks(_)
            | Command::NoteRestore(_) => super::ACCOUNT_LEVEL,
            Command::SetAccess(_) => ACCESS_LEVEL,
            Command::SetGrpc(_) => GRPC_LEVEL,
            Command::RenewPops(_) => super::pop::RENEWAL_LEVEL,
        }
    }
}
