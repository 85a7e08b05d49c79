//! The queues over which a topic's message groups are hashed.
//!
//! All nodes must use one list, or a message group reaches two queues and loses its order. So the
//! list comes from the catalogue, which neither an outage nor a name server changes. A Raft group
//! that the catalogue does not name yet counts as this node knows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ledgermq_catalogue::{Entry, Item};
use ledgermq_placement::{GroupState, LAYOUT_KEY, Layout};
use ledgermq_protocol::topic::TopicConfig;
use ledgermq_state::command::{CatalogueHead, MESSAGE_TYPE, TopicSettings};
use ledgermq_state::tables::{RowVersion, Tables};
use parking_lot::Mutex;
use prost::Message;

/// What one copy of the catalogue says about a topic that takes message groups.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Excerpt {
    /// How far the copy had got.
    #[prost(message, required, tag = "1")]
    head: CatalogueHead,
    /// The topic's row.
    #[prost(bytes = "bytes", tag = "2")]
    row: Bytes,
    /// The broker names of the Raft groups that are draining or retired.
    #[prost(string, repeated, tag = "3")]
    closed: Vec<String>,
}

/// Makes excerpts. It keeps the closed Raft groups, because the layout is slow to decode.
#[derive(Default)]
pub(super) struct Excerpts {
    closed: Mutex<(RowVersion, Arc<[String]>)>,
}

/// The settings of a topic in the Raft groups that take its message groups.
pub(super) struct KeyQueues {
    /// The settings, by broker name.
    pub(super) groups: BTreeMap<String, TopicSettings>,
    /// Whether the catalogue names all these Raft groups.
    pub(super) is_recorded: bool,
}

impl Excerpts {
    /// Returns `None` unless the catalogue in `tables` says that the topic takes message groups.
    pub(super) fn of(&self, tables: &Tables, topic: &str) -> Option<Excerpt> {
        // Read the head first, so that the excerpt is never older than it says.
        let head = CatalogueHead::clone(&*tables.catalogue_head()?);
        let row = tables.catalogue_row(&Item::Topic(topic.to_owned()).key())?.value;
        let is_keyed = Entry::decode(&row).topics().values().any(|copy| takes_keys(&copy.attributes));
        is_keyed.then(|| Excerpt { head, row, closed: self.closed(tables).to_vec() })
    }

    fn closed(&self, tables: &Tables) -> Arc<[String]> {
        let Some(row) = tables.catalogue_row(LAYOUT_KEY) else { return Arc::default() };
        let mut known = self.closed.lock();
        if known.0 != row.version {
            let groups = serde_json::from_slice::<Layout>(&row.value).unwrap_or_default().groups.into_iter();
            let closed = groups.filter(|(_, group)| matches!(group.state, GroupState::Draining | GroupState::Retired));
            *known = (row.version, closed.map(|(name, _)| name).collect());
        }
        Arc::clone(&known.1)
    }
}

impl KeyQueues {
    /// Builds the list from the newest excerpt. `known` has the Raft groups that this node knows to
    /// have the topic, each with its settings if those are known too.
    ///
    /// Returns `None` if the catalogue does not help: without an excerpt, or if a Raft group's
    /// settings are unknown to both.
    pub(super) fn of<'a>(
        excerpts: impl Iterator<Item = &'a Excerpt>,
        known: impl Iterator<Item = (&'a str, Option<&'a TopicSettings>)>,
    ) -> Option<Self> {
        let newest = excerpts.max_by(|a, b| a.head.cmp_history(&b.head).then(a.head.number.cmp(&b.head.number)))?;
        let entry = Entry::decode(&newest.row);
        let groups = entry.topics().into_iter().map(|(name, copy)| (name, settings_of(copy))).collect();
        let mut list = Self { groups, is_recorded: true };
        let is_closed = |name: &str| newest.closed.iter().any(|closed| closed == name);
        // An upgrade fills the catalogue group by group, and a topic in use must keep its queues.
        for (name, settings) in known.filter(|(name, _)| entry.deletion_in(name).is_none() && !is_closed(name)) {
            if !list.groups.contains_key(name) {
                list.groups.insert(name.to_owned(), settings?.clone());
                list.is_recorded = false;
            }
        }
        // A Remoting send can create the topic in a further group, without a type.
        list.groups.retain(|name, settings| takes_keys(&settings.attributes) && !is_closed(name));
        Some(list)
    }
}

fn takes_keys(attributes: &BTreeMap<String, String>) -> bool {
    attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "FIFO" || kind == "MIXED")
}

fn settings_of(copy: TopicConfig) -> TopicSettings {
    let (write_queues, perm) = (copy.write_queue_nums.max(0).unsigned_abs(), copy.perm.unsigned_abs());
    TopicSettings { write_queues, perm, attributes: copy.attributes, ..TopicSettings::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn copy(kind: &str, queues: i32) -> TopicConfig {
        TopicConfig {
            attributes: [(MESSAGE_TYPE.to_owned(), kind.to_owned())].into(),
            ..TopicConfig::new("T", queues, 6)
        }
    }

    /// Returns an excerpt in which the groups a and b have the topic, and d is deleting it.
    fn excerpt(number: u64, queues: i32, closed: &[&str]) -> Excerpt {
        let variants = [json!({"groups": ["a", "b"], "value": {"topic": copy("FIFO", queues)}})];
        let row = json!({"variants": variants, "deletions": {"d": 1}}).to_string().into();
        let closed = closed.iter().map(|name| (*name).to_owned()).collect();
        Excerpt { head: CatalogueHead { number, ..CatalogueHead::default() }, row, closed }
    }

    fn listed(excerpts: &[Excerpt], known: &[(&str, Option<&TopicSettings>)]) -> Option<String> {
        let groups = KeyQueues::of(excerpts.iter(), known.iter().copied())?.groups;
        Some(groups.iter().map(|(name, it)| format!("{name}{}", it.write_queues)).collect())
    }

    /// The newest excerpt must decide, and the node's own knowledge must only fill its gaps.
    #[test]
    fn the_catalogue_decides_where_it_names_a_group() {
        let (fifo, normal) = (settings_of(copy("FIFO", 9)), settings_of(copy("NORMAL", 9)));
        let all = [excerpt(7, 4, &[]), excerpt(5, 2, &[])];
        assert_eq!(listed(&all, &[("a", Some(&fifo)), ("b", None)]).unwrap(), "a4b4");
        assert_eq!(listed(&all, &[("c", Some(&fifo)), ("d", Some(&fifo)), ("e", Some(&normal))]).unwrap(), "a4b4c9");
        assert_eq!(listed(&[excerpt(8, 4, &["a", "c"])], &[("c", None)]).unwrap(), "b4");
        assert_eq!(listed(&all, &[("c", None)]), None);
        assert_eq!(listed(&[], &[("a", Some(&fifo))]), None);
    }
}
