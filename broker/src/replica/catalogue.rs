//! How far a Raft group's leader has followed the catalogue. The task that follows it writes this
//! state, and handlers wait for it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ledgermq_catalogue::{Item, JOINED, RetentionNote, Rows, UNREPORTED_MAX, Version};
use ledgermq_protocol::names;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_state::command::{CATALOGUE_LEVEL, CatalogueHead, ItemNote};
use ledgermq_state::system_topics;
use ledgermq_state::tables::Tables;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Replica;

/// Maximum wait for a leader's first pass. It leaves time for a retry within a client's 3 s.
const FIRST_PASS_WAIT_MAX: Duration = Duration::from_secs(1);

/// Maximum number of requests that wait for a leader's first pass.
const HELD_MAX: usize = 4_096;

/// The progress of the task that makes a Raft group follow the catalogue. The task works in passes.
#[derive(Default)]
pub struct CatalogueProgress {
    /// Counts the calls for a pass.
    pub calls: watch::Sender<u64>,
    /// The number of calls that came before the last finished pass.
    pub served_calls: watch::Sender<u64>,
    /// The epoch and the number of the last change that the group has followed.
    pub followed: Mutex<(u64, u64)>,
    /// Why the group cannot follow an item, by the item's key.
    pub refused: Mutex<BTreeMap<String, String>>,
    /// The retired Raft groups whose accounts this group has inherited, as far as they were read.
    pub(crate) retired: Mutex<HashSet<String>>,
    /// What `ledgermq admin health` should report.
    pub problems: Mutex<Vec<String>>,
    /// The end of the permission that [`Self::may_delete`] reads.
    deletes_until: Mutex<Option<Instant>>,
    /// Whether this leader has finished its first pass. Every request reads it.
    has_passed: AtomicBool,
    held: Mutex<HeldRequests>,
}

/// The requests that wait for a leader's first pass, in the order of their arrival.
#[derive(Default)]
struct HeldRequests {
    requests: Vec<Box<dyn FnOnce() + Send>>,
    /// The topics that they name. A later send to one of them must not overtake them.
    topics: HashSet<String>,
}

/// A Raft group's copy of the catalogue.
pub struct StoredRows<'a>(pub &'a Tables);

impl Rows for StoredRows<'_> {
    fn get(&self, key: &str) -> Option<Bytes> {
        self.0.catalogue_row(key).map(|row| row.value)
    }

    fn keys_under(&self, prefix: &str) -> Vec<String> {
        self.0.with_catalogue(|catalogue| catalogue.keys_under(prefix).map(ToString::to_string).collect())
    }

    fn version(&self) -> Version {
        self.0.catalogue_head().as_deref().map(version_of).unwrap_or_default()
    }

    fn number_of(&self, key: &str) -> u64 {
        self.0.with_catalogue(|catalogue| catalogue.number_of(key))
    }
}

/// Returns the version of the copy with this head.
pub fn version_of(head: &CatalogueHead) -> Version {
    Version { epoch: head.epoch, born_ms: head.born_ms, number: head.number }
}

impl CatalogueProgress {
    /// Calls for a pass, and returns the number of this call.
    pub fn call(&self) -> u64 {
        let mut number = 0;
        self.calls.send_modify(|calls| {
            *calls += 1;
            number = *calls;
        });
        number
    }

    /// Records whether this replica leads and has finished its first pass. That serves the requests
    /// which have waited.
    pub fn set_passed(&self, has_passed: bool) {
        let mut held = self.held.lock();
        held.release();
        self.has_passed.store(has_passed, Ordering::Release);
    }

    /// Whether this leader knows the cluster's retentions well enough to delete messages by them.
    pub fn may_delete(&self) -> bool {
        self.deletes_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Lets this leader delete messages by age and size until a time, or not at all.
    pub fn permit_deletion(&self, until: Option<Instant>) {
        *self.deletes_until.lock() = until;
    }

    /// Calls for a pass, and waits for its end. The caller limits the wait.
    pub async fn await_pass(&self) {
        let number = self.call();
        let _ = self.served_calls.subscribe().wait_for(|served| *served >= number).await;
    }
}

impl HeldRequests {
    fn release(&mut self) {
        std::mem::take(self).requests.into_iter().for_each(|serve| serve());
    }
}

impl Replica {
    /// Whether the Raft group was created at a level with a catalogue, and does not have the
    /// cluster's settings and consumer groups yet. It is not listed, and takes no message.
    pub fn is_new(&self) -> bool {
        let born_at = self.tables().genesis().map_or_else(|| self.log.handle.reader().level(), |it| it.log_format);
        born_at >= CATALOGUE_LEVEL && !self.tables().with_notes(|notes| notes.contains_key(JOINED))
    }

    /// Whether this replica leads, but has not yet looked for changes that its group has missed.
    pub fn awaits_catalogue(&self) -> bool {
        !self.catalogue.has_passed.load(Ordering::Acquire)
            && self.log.handle.reader().level() >= CATALOGUE_LEVEL
            && self.serves()
    }

    /// Waits briefly while [`Self::awaits_catalogue`].
    pub(crate) async fn await_catalogue(&self) {
        let mut passes = self.catalogue.served_calls.subscribe();
        let _ = tokio::time::timeout(FIRST_PASS_WAIT_MAX, passes.wait_for(|_| !self.awaits_catalogue())).await;
    }

    /// Runs `serve` now, or after a brief wait for the leader's first pass. A request waits only if
    /// it could create its topic or consumer group with default settings, or if the group is new.
    pub fn serve_in_time(
        self: &Arc<Self>,
        topic: Option<String>,
        group: Option<&str>,
        serve: Box<dyn FnOnce() + Send>,
    ) {
        let (tables, mut held) = (self.tables(), self.catalogue.held.lock());
        let is_early = self.is_new()
            || topic.as_ref().is_some_and(|topic| held.topics.contains(topic) || tables.topic(topic).is_none())
            || group.is_some_and(|group| tables.group(group).is_none());
        if !is_early || !self.awaits_catalogue() || held.requests.len() >= HELD_MAX {
            drop(held);
            return serve();
        }
        if held.requests.is_empty() {
            let replica = Arc::clone(self);
            tokio::spawn(async move {
                tokio::time::sleep(FIRST_PASS_WAIT_MAX).await;
                replica.catalogue.held.lock().release();
            });
        }
        held.requests.push(serve);
        held.topics.extend(topic);
    }

    /// Whether a topic is one that the broker itself creates in every Raft group.
    pub fn is_system_topic(&self, topic: &str) -> bool {
        let identity = self.identity();
        (names::is_system_topic(topic) && !system_topics::is_open(topic))
            || [identity.cluster.as_str(), &identity.broker_name, &names::reply_topic(&identity.cluster)]
                .contains(&topic)
    }

    /// Whether the catalogue keeps the settings of a topic.
    pub fn is_catalogued(&self, topic: &str) -> bool {
        !self.is_system_topic(topic) && !names::is_group_topic(topic)
    }

    /// Returns the retentions for all groups that the catalogue may still lack, by their items'
    /// keys. An empty value stands for the default.
    pub fn unreported_retentions(&self) -> BTreeMap<String, String> {
        let is_for_all = |(_, note): &(&Arc<str>, &ItemNote)| note.for_all_ms > 0;
        let mut notes: Vec<_> = self.tables().with_notes(|notes| {
            notes.iter().filter(is_for_all).map(|(key, note)| (note.asked_index, Arc::clone(key))).collect()
        });
        // The notes sort by Raft index, so the map keeps each topic's last retention.
        notes.sort();
        let mut retentions = BTreeMap::new();
        for (_, key) in notes {
            if let Some(RetentionNote::ForAll { topic, value }) = RetentionNote::of_key(&key) {
                retentions.insert(Item::Topic(topic.to_owned()).key(), value.unwrap_or_default().to_owned());
            } else if let Some(item) = Item::of_key(&key).filter(Item::is_retention_setting) {
                retentions.extend(self.retention_of(&item).map(|value| (item.key(), value)));
            }
        }
        // The settings sort before the topics, and so always stay.
        retentions.into_iter().take(UNREPORTED_MAX).collect()
    }

    /// Returns the value of a setting, or the `retention.ms` of a topic that this group has.
    pub fn retention_of(&self, item: &Item) -> Option<String> {
        let value = match item {
            Item::Setting(key) => self.config().stored(key),
            Item::Topic(topic) => self.tables().topic(topic)?.settings().attributes.get(RETENTION_MS).cloned(),
            Item::ConsumerGroup(_) | Item::Mode { .. } => return None,
        };
        Some(value.unwrap_or_default())
    }
}
