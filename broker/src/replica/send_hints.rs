//! Lookups in applied state that help to prepare a send, such as choosing a queue. Their results
//! are only hints: the final checks happen later, in log order.

use ledgermq_catalogue::{Home, Item, home};

use super::catalogue::StoredRows;
use super::{Replica, wall_clock_ms};

impl Replica {
    /// Picks a random write queue of the topic, or queue 0 if the topic is not known here.
    pub(crate) fn any_queue(&self, topic: &str) -> u32 {
        let queues = self.tables().topic(topic).map_or(1, |topic| topic.settings().write_queues);
        rand::random_range(0..queues.max(1))
    }

    /// Whether any replica on this node knows the consumer group as an orderly consumer. All
    /// replicas are asked, because its queue locks may be held in another broker group.
    pub(crate) fn consumes_in_order(&self, group: &str) -> bool {
        let now_ms = self.log.time_ms();
        let knows = |replica: &Replica| replica.is_in_service() && replica.tables().consumes_in_order(group, now_ms);
        self.neighbours.find(knows).is_some()
    }

    /// Returns where a topic lives that this group lacks.
    pub(crate) fn home_of(&self, topic: &str) -> Home {
        let note = self.note_on(&Item::Topic(topic.to_owned()));
        let recorded = home(&StoredRows(self.tables()), &self.identity().broker_name, topic, note.as_ref());
        // No catalogue knows a topic below level 3, or one that was made without the ordering
        // group. A second copy would break its deduplication, so the node's other replicas count
        // too.
        match self.neighbours_having(topic).into_iter().find(|(_, is_alone)| *is_alone) {
            Some((group, _)) if recorded == Home::Nowhere => {
                Home::Elsewhere { groups: vec![group], deduplicates: true, is_automatic: false }
            }
            _ => recorded,
        }
    }

    /// Returns the broker groups on this node that have the topic. Each comes with whether the
    /// topic uses deduplication there, which restricts the topic to that one group.
    pub(crate) fn neighbours_having(&self, topic: &str) -> Vec<(String, bool)> {
        let has = |replica: &Replica| {
            let topic = replica.tables().topic(topic).filter(|_| replica.is_in_service())?;
            Some((replica.identity().broker_name.clone(), topic.dedup().is_some()))
        };
        self.neighbours.read(|all| all.iter().filter_map(|replica| has(replica)).collect())
    }

    pub(crate) fn next_unique_key(&self) -> String {
        self.unique_keys.lock().next_key(wall_clock_ms())
    }
}
