//! Counts what the planned topics take in each Raft group, so that a file which cannot fit changes
//! nothing.

use std::collections::BTreeMap;

use ledgermq_catalogue::Capacity;
use ledgermq_protocol::topic::TopicConfig;

use super::state::{Copies, State};
use super::topic;

/// The room that the topics of users take, by broker name. A group's own topics are not counted, so
/// the group may still refuse the last few.
pub(super) struct Room<'a> {
    state: &'a State,
    taken: BTreeMap<String, Capacity>,
}

impl<'a> Room<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        let mut taken = BTreeMap::<String, Capacity>::new();
        for (broker, copy) in state.topics.values().flatten() {
            let sum = taken.entry(broker.clone()).or_default();
            *sum = replaced(*sum, Capacity::default(), size_of(copy));
        }
        Room { state, taken }
    }

    /// Counts a topic's new copies. Fails with the reason if a Raft group has no room for them.
    pub(super) fn take(&mut self, name: &str, copies: &Copies) -> Result<(), String> {
        let Some(most) = self.state.survey.capacity else { return Ok(()) };
        for (broker, copy) in copies {
            let old =
                self.state.topics.get(name).and_then(|copies| copies.get(broker)).map(size_of).unwrap_or_default();
            let sum = self.taken.entry(broker.clone()).or_default();
            *sum = replaced(*sum, old, size_of(copy));
            for (sum, most, unit) in [
                (sum.topics, most.topics, "topics"),
                (sum.queues, most.queues, "queues"),
                (sum.dedup_bytes, most.dedup_bytes, "bytes of deduplication windows"),
            ] {
                if sum > most {
                    return Err(format!("{broker} has no room for topic {name}: a Raft group holds {most} {unit}"));
                }
            }
        }
        Ok(())
    }
}

fn size_of(copy: &TopicConfig) -> Capacity {
    let queues = copy.read_queue_nums.max(copy.write_queue_nums).unsigned_abs().into();
    Capacity { topics: 1, queues, dedup_bytes: topic::dedup_bytes(copy) }
}

fn replaced(sum: Capacity, old: Capacity, new: Capacity) -> Capacity {
    let of = |part: fn(Capacity) -> u64| part(sum).saturating_add(part(new)).saturating_sub(part(old));
    Capacity { topics: of(|it| it.topics), queues: of(|it| it.queues), dedup_bytes: of(|it| it.dedup_bytes) }
}
