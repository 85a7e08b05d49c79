//! Turns the steps of a plan into commands for the Raft group's log.

use std::collections::BTreeMap;

use ledgermq_broker::handler::admin::items;
use ledgermq_broker::replica::Replica;
use ledgermq_catalogue::{Item, Step};
use ledgermq_state::command::{Command, NotedChange};

use super::deletion::{self, OldMessages};

/// What the leader proposes for one plan.
#[derive(Default)]
pub(super) struct Commands {
    /// The old messages of deleted topics that stay. They go before anything else is proposed.
    pub(super) old_messages: Vec<(Item, OldMessages)>,
    pub(super) changes: Vec<(Item, NotedChange)>,
    /// Why an item cannot be followed, by its key.
    pub(super) refused: BTreeMap<String, String>,
}

impl Commands {
    /// Prepares steps that were planned at the applied index `index`. The call reads from the disk.
    pub(super) fn of(replica: &Replica, steps: Vec<(Item, Step)>, index: u64) -> Self {
        let mut commands = Self::default();
        let planned = |change: NotedChange| NotedChange { planned_index: Some(index), ..change };
        let plain = |command: Command| planned(NotedChange { command: command.encode(), ..NotedChange::default() });
        for (item, step) in steps {
            let changes = match step {
                Step::Put(value) => {
                    items::put(replica, &item, &value).map(|puts| puts.into_iter().map(plain).collect())
                }
                Step::Delete(ordered) => deletion::prepare(replica, &item, ordered).map(|prepared| match prepared {
                    deletion::Prepared::Change(change) => vec![planned(change)],
                    deletion::Prepared::First(old) => {
                        commands.old_messages.push((item.clone(), old));
                        Vec::new()
                    }
                }),
            };
            match changes {
                Ok(changes) => commands.changes.extend(changes.into_iter().map(|change| (item.clone(), change))),
                Err(refusal) => _ = commands.refused.insert(item.key(), refusal.remark),
            }
        }
        commands
    }
}
