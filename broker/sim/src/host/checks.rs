//! Compares the acknowledgements and a replica's state with the log, at the end of a seed.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_dledger::RaftId;
use ledgermq_dledger::log::LogView;
use ledgermq_dledger_sim::Violation;
use ledgermq_state::apply::BrokerMachine;
use ledgermq_state::tables::GroupQueue;

use super::{Acked, BrokerHost};
use crate::operations::{self, GROUPS, POPPING, REWOUND, TRANSIENT};
use crate::oracle::{Oracle, OracleTopic};

impl BrokerHost {
    /// Checks that every acknowledged message is in the log at its acknowledged position, and that
    /// the log holds no unsent or duplicate message.
    pub(super) fn check_log(&mut self) -> Result<(), Violation> {
        let oracle = &self.oracle;
        for (position, acked) in &self.acked {
            let there = oracle.by_position.get(position);
            let fits = there.is_some_and(|(id, (topic, _, queue, offset))| {
                (*id, topic, *queue, *offset) == (acked.id, &acked.topic, acked.queue, acked.offset)
            });
            if !fits {
                let Acked { topic, id, queue, offset } = acked;
                let detail =
                    format!("message {id}, acknowledged at {position} as {topic}/{queue}#{offset}: there is {there:?}");
                return Err(Violation::new("acknowledged-present", detail));
            }
        }
        let mut seen = BTreeSet::new();
        for (position, (id, place)) in &oracle.by_position {
            // A message in the log must have been sent, and must appear only once. For the topic
            // with deduplication, duplicates are not checked here, because the reference model has
            // already checked them.
            if !self.ids.contains(id) || (!seen.insert(*id) && place.0 != operations::ONCE) {
                let detail = format!("message {id} at {position} ({place:?}) was never accepted, or is stored twice");
                return Err(Violation::new("no-phantom", detail));
            }
        }
        self.counters.insert("topic deletion", oracle.deletions);
        self.counters.insert("old messages given up", oracle.truncations);
        self.counters.insert("queue trimmed", oracle.trims);
        self.counters.insert("lock taken over", oracle.taken_over);
        self.counters.insert("group pruned", oracle.groups.pruned);
        self.counters.insert("older access table skipped", oracle.access.skipped);
        self.counters.insert("later key for handles skipped", oracle.grpc.skipped);
        oracle.timers.count(&mut self.counters);
        oracle.pops.count(&mut self.counters);
        self.counters.extend(&oracle.accounts.events);
        Ok(())
    }

    /// Checks the accounts of a replica that has applied exactly the entries of the model.
    pub(super) fn check_accounts(&self, node: RaftId, machine: &BrokerMachine) -> Result<(), Violation> {
        let checked = self.oracle.accounts.check(&machine.tables());
        checked.map_err(|reason| Violation::new("books-balance", format!("node {node}: {reason}")))
    }
}

/// Compares the state machine's queue locks with the log. A lock may be missing only if its lease
/// has expired.
pub(super) fn check_locks(oracle: &Oracle, machine: &BrokerMachine) -> Result<(), String> {
    let mut seen = BTreeMap::new();
    for (GroupQueue { group, topic, queue }, lock) in machine.tables().locks() {
        let key = (topic.name.to_string(), topic.incarnation, group.to_string(), queue);
        seen.insert(key, (lock.client_id.to_string(), lock.expires_ms));
    }
    for (name, topic) in &oracle.topics {
        for ((group, queue), (client, until)) in &topic.locks {
            let there = seen.remove(&(name.clone(), topic.incarnation, group.clone(), *queue));
            let dropped = there.is_none() && *until <= oracle.locked_at_ms;
            if !dropped && there.as_ref() != Some(&(client.clone(), *until)) {
                return Err(format!(
                    "{name}/{queue} of {group} is locked by {there:?}, but the log says {client} until {until}"
                ));
            }
        }
    }
    match seen.first_key_value() {
        Some(more) => Err(format!("there is a lock that the log does not know: {more:?}")),
        None => Ok(()),
    }
}

/// Compares a topic in the state machine with what the log says about it.
pub(super) fn check_topic(
    name: &str,
    topic: &OracleTopic,
    kept_pos: u64,
    machine: &BrokerMachine,
    view: &LogView,
) -> Result<(), String> {
    let tables = machine.tables();
    let there = tables.topic(name).ok_or("the topic is not there")?;
    if there.incarnation() != topic.incarnation {
        return Err(format!("its incarnation is {}, but the log says {}", there.incarnation(), topic.incarnation));
    }
    for queue in 0..there.queue_count() {
        let expected = topic.messages.get(&queue).map_or(&[][..], Vec::as_slice);
        if there.next_offset(queue) != expected.len() as u64 {
            return Err(format!(
                "queue {queue} ends at {}, but the log says {}",
                there.next_offset(queue),
                expected.len()
            ));
        }
        let from = topic.first_offset(queue, kept_pos);
        if there.min_offset(queue) != from {
            return Err(format!("queue {queue} starts at {}, but the log says {from}", there.min_offset(queue)));
        }
        let mut from = topic.first_local_offset(queue, kept_pos);
        while from < expected.len() as u64 {
            let units = machine.queues().read(&there, queue, from, 64).map_err(|error| error.to_string())?;
            if units.is_empty() {
                return Err(format!("queue {queue} has no unit {from}"));
            }
            for unit in units {
                let stored = expected[from as usize];
                if (unit.physical_offset, unit.size) != (stored.physical_offset, stored.size) {
                    return Err(format!("unit {from} of queue {queue} is {unit:?}, the message {stored:?}"));
                }
                if view.read(ledgermq_dledger::LogPos(unit.physical_offset), unit.size as usize).is_err() {
                    return Err(format!("unit {from} of queue {queue} points to nothing readable in the log"));
                }
                from += 1;
            }
        }
        for group in GROUPS.into_iter().chain([REWOUND, POPPING, TRANSIENT]) {
            let expected = topic.offsets.get(&(group.to_owned(), queue)).copied();
            let seen = tables.offset(group, there.key(), queue);
            let waits = tables.reset(group, there.key(), queue).is_some();
            if waits != topic.resets.contains(&(group.to_owned(), queue)) {
                return Err(format!("{group} in queue {queue}: reset pending is {waits}, but the log says {}", !waits));
            }
            if seen != expected {
                return Err(format!("{group} is at {seen:?} of queue {queue}, but the log says {expected:?}"));
            }
        }
    }
    Ok(())
}
