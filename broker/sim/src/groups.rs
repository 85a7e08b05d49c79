//! The reference model of consumer groups, derived from the log: which groups exist, and since when
//! no consumer has used each.

use std::collections::BTreeMap;

use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_state::command::Command;
use ledgermq_state::tables::Tables;

/// The part of the reference model (oracle) that covers consumer groups.
#[derive(Debug, Clone, Default)]
pub(super) struct OracleGroups {
    /// All consumer groups, each with the time since which it is marked as unused, if it is.
    marks: BTreeMap<String, Option<u64>>,
    pub(super) pruned: u64,
}

impl OracleGroups {
    pub(super) fn take(&mut self, command: &Command) -> Result<(), String> {
        match command {
            Command::Genesis(genesis) => self.marks.extend(genesis.groups.iter().map(|put| (put.group.clone(), None))),
            Command::PutSubscriptionGroup(put) => {
                self.marks.insert(put.group.clone(), None);
            }
            Command::MarkGroups(mark) => mark.groups.iter().for_each(|group| self.mark(group, mark.unused_since_ms)),
            Command::CommitOffsets(commit) | Command::ResetOffsets(commit) | Command::TakeUpResets(commit) => {
                commit.offsets.iter().for_each(|commit| self.mark(&commit.group, None));
            }
            Command::RemoveOffsets(name) => self.mark(&name.group, None),
            Command::LockQueues(lock) => self.mark(&lock.group, None),
            Command::UnlockQueues(unlock) => self.mark(&unlock.group, None),
            Command::PopMessages(pop) => self.mark(&pop.group, None),
            Command::AckMessages(ack) => ack.acks.iter().for_each(|ack| self.mark(&ack.group, None)),
            Command::ChangeInvisibleTime(change) => self.mark(&change.hand_out.group, None),
            Command::RenewPops(renewal) => renewal.hand_outs.iter().for_each(|held| self.mark(&held.group, None)),
            Command::PruneGroups(prune) => {
                for group in &prune.groups {
                    let mark = self.marks.remove(group).flatten();
                    if mark.is_none_or(|since_ms| since_ms > prune.cutoff_ms) {
                        return Err(format!("{group} is pruned with mark {mark:?} and cutoff {}", prune.cutoff_ms));
                    }
                    self.pruned += 1;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Clears a consumer group's "unused" mark when a waiting message for its retry or dead-letter
    /// topic is stored, or is copied forward to the log's end.
    pub(super) fn stored(&mut self, record: &RecordRef<'_>) {
        if names::is_waiting_topic(record.topic())
            && let Some(group) = properties::get(record.properties(), name::REAL_TOPIC).and_then(names::topic_group)
        {
            self.mark(group, None);
        }
    }

    pub(super) fn exists(&self, group: &str) -> bool {
        self.marks.contains_key(group)
    }

    fn mark(&mut self, group: &str, since_ms: Option<u64>) {
        if let Some(mark) = self.marks.get_mut(group) {
            *mark = since_ms;
        }
    }

    /// Compares the groups in a state machine's tables with those derived from the log.
    pub(super) fn check(&self, tables: &Tables) -> Result<(), String> {
        let marks: BTreeMap<_, _> =
            tables.groups().iter().map(|(group, _)| (group.to_string(), tables.unused_since_ms(group))).collect();
        if marks == self.marks {
            Ok(())
        } else {
            Err(format!("the groups are {marks:?}, but the log says {:?}", self.marks))
        }
    }
}
