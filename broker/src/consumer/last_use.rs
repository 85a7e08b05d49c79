//! When this replica last saw each consumer group in use, and the marks that a leader makes of it.
//!
//! The log records changes only: a group falls silent, or comes back. A mark bears the time of its own entry, so a restart or a
//! step never backdates one. Followers note uses too: a new leader clears the marks that its predecessor did not get to.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_dledger::Outcome;
use ledgermq_protocol::names;
use parking_lot::Mutex;

use crate::command::{Command, GROUP_USE_LEVEL, GROUPS_PER_COMMAND_MAX, MarkGroups};
use crate::replica::Replica;
use crate::stamp::Answer;
use crate::tables::Tables;

/// How often the marks are compared with the uses.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A look walks all groups in use. This further pause for each keeps its share of a processor near one percent.
const PAUSE_PER_GROUP: Duration = Duration::from_micros(100);

/// Silence after which a group is marked.
const QUIET_MS: u64 = 1_500;

/// Bytes of a command for each group, at most: the longest name, and the other fields.
const BYTES_PER_GROUP: usize = names::MAX_GROUP_LEN + 24;

/// The uses that no later mark covers, ms since 1970. Only existing groups have an entry.
#[derive(Debug, Default)]
pub(crate) struct LastUses(Mutex<HashMap<Arc<str>, u64>>);

impl LastUses {
    pub(crate) fn note(&self, tables: &Tables, group: &str, now_ms: u64) {
        let mut uses = self.0.lock();
        if let Some(used_ms) = uses.get_mut(group) {
            *used_ms = now_ms;
        } else if tables.group(group).is_some() {
            uses.insert(group.into(), now_ms);
        }
    }

    /// Whether a group was used at `since_ms` or later.
    pub(crate) fn is_used_since(&self, group: &str, since_ms: u64) -> bool {
        self.0.lock().get(group).is_some_and(|used_ms| *used_ms >= since_ms)
    }

    /// The groups that were used after their mark. Forgets the uses before a mark, and those of deleted groups.
    pub(crate) fn returned(&self, tables: &Tables) -> Vec<String> {
        // Pulls take this lock, so the look-ups happen without it.
        let uses = self.0.lock().clone();
        let mut returned = Vec::new();
        for (group, used_ms) in uses {
            match tables.unused_since_ms(&group) {
                Some(since_ms) if used_ms >= since_ms => returned.push(group.to_string()),
                None if tables.group(&group).is_some() => {}
                _ => {
                    let mut uses = self.0.lock();
                    if uses.get(&group) == Some(&used_ms) {
                        uses.remove(&group);
                    }
                }
            }
        }
        returned
    }

    /// The unmarked groups that have been silent for [`QUIET_MS`]. The silence of an unknown group begins now.
    pub(crate) fn quiet(&self, tables: &Tables, now_ms: u64) -> Vec<String> {
        // The clock may have been set back.
        let is_quiet =
            |group: &Arc<str>| self.0.lock().entry(Arc::clone(group)).or_insert(now_ms).abs_diff(now_ms) >= QUIET_MS;
        let groups = tables.unmarked_groups().into_iter().filter(|group| !names::is_system_group(group));
        groups.filter(is_quiet).map(|group| group.to_string()).collect()
    }
}

impl Replica {
    /// Notes a request of a consumer.
    pub(crate) fn note_use(&self, group: &str) {
        if self.tables().level() >= GROUP_USE_LEVEL {
            self.last_uses.note(self.tables(), group, self.time_ms());
        }
    }

    /// The groups with a parked pull or pop. Their consumers need not be members.
    pub(crate) fn polling_groups(&self) -> HashSet<String> {
        let mut groups = HashSet::new();
        let mut add = |group: &str| {
            if !groups.contains(group) {
                groups.insert(group.to_owned());
            }
        };
        self.pulls.each(|pull| add(pull.group()));
        self.pops.each(|pop| add(pop.group()));
        groups
    }

    /// Proposes a command for each batch of `groups`, one at a time, and waits until it is applied.
    ///
    /// # Errors
    /// The outcome of the first batch that fails.
    pub(crate) async fn call_for_groups(
        &self,
        groups: &[String],
        command: impl Fn(Vec<String>) -> Command,
    ) -> Result<(), Outcome<Answer>> {
        let fitting = self.handle.reader().layout().max_payload_len() / BYTES_PER_GROUP;
        for batch in groups.chunks(fitting.clamp(1, GROUPS_PER_COMMAND_MAX)) {
            match self.call(command(batch.to_vec())).await {
                Outcome::Answered(Answer::Done { index }) => self.applied(index).await,
                failure => return Err(failure),
            }
        }
        Ok(())
    }
}

/// Keeps the marks up to date. Runs until the task is aborted.
pub(crate) async fn record_uses(replica: Arc<Replica>) {
    loop {
        let in_use = replica.last_uses.0.lock().len() as u32;
        tokio::time::sleep(LOOK_INTERVAL + PAUSE_PER_GROUP * in_use).await;
        if replica.tables().level() >= GROUP_USE_LEVEL
            && let Err(failure) = look(&replica).await
        {
            tracing::debug!(?failure, "consumer groups not marked; the next look tries again");
        }
    }
}

async fn look(replica: &Replica) -> Result<(), Outcome<Answer>> {
    let (uses, tables, now_ms) = (&replica.last_uses, replica.tables(), replica.time_ms());
    replica.consumers.names().iter().for_each(|group| uses.note(tables, group, now_ms));
    let returned = uses.returned(tables);
    if !replica.takes_requests() {
        return Ok(());
    }
    let mut quiet = uses.quiet(tables, now_ms);
    if !quiet.is_empty() {
        let polling = replica.polling_groups();
        polling.iter().for_each(|group| uses.note(tables, group, now_ms));
        quiet.retain(|group| !polling.contains(group));
    }
    for (groups, unused_since_ms) in [(returned, None), (quiet, Some(now_ms))] {
        replica.call_for_groups(&groups, |groups| Command::MarkGroups(MarkGroups { groups, unused_since_ms })).await?;
    }
    Ok(())
}
