//! Records when consumer groups are used, and proposes commands that cover many groups.

use ledgermq_dledger::Outcome;
use ledgermq_protocol::names;
use ledgermq_state::command::{Command, GROUP_USE_LEVEL, GROUPS_PER_COMMAND_MAX};
use ledgermq_state::stamp::Answer;

use super::Replica;

/// Maximum bytes that one consumer group adds to a command that lists many groups: the longest name
/// plus the other fields.
const BYTES_PER_GROUP: usize = names::MAX_GROUP_LEN + 24;

impl Replica {
    /// Records that a consumer of the group has sent a request.
    pub(crate) fn note_use(&self, group: &str) {
        if self.tables().level() >= GROUP_USE_LEVEL {
            self.clients.last_uses.note(self.tables(), group, self.log.time_ms());
        }
    }

    /// Proposes a command for each batch of `groups`, one at a time, and waits until it is applied.
    ///
    /// # Errors
    /// Returns the outcome of the first batch that fails.
    pub async fn call_for_groups(
        &self,
        groups: &[String],
        command: impl Fn(Vec<String>) -> Command,
    ) -> Result<(), Outcome<Answer>> {
        let fitting = self.log.handle.reader().layout().max_payload_len() / BYTES_PER_GROUP;
        for batch in groups.chunks(fitting.clamp(1, GROUPS_PER_COMMAND_MAX)) {
            match self.log.call(command(batch.to_vec())).await {
                Outcome::Answered(Answer::Done { index }) => self.applied.reach(index).await,
                failure => return Err(failure),
            }
        }
        Ok(())
    }
}
