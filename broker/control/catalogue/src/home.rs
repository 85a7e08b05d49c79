//! Says where a topic lives, for a Raft group that gets a send and lacks the topic (C6).

use ledgermq_protocol::topic::TopicConfig;

use crate::entry::deduplicates;
use crate::item::Item;
use crate::note::Note;
use crate::plant::{self, Bug};
use crate::rows::Rows;

/// Where a topic lives, as one Raft group sees it.
#[derive(Debug, Clone, PartialEq)]
pub enum Home {
    /// No group has the topic, so a send may create it.
    Nowhere,
    /// This group is about to get the topic, with these settings.
    Here(TopicConfig),
    /// Only other groups have the topic.
    Elsewhere {
        /// Their broker names.
        groups: Vec<String>,
        /// Whether the topic stores each message once.
        deduplicates: bool,
        /// Whether sends have made all copies. Level 3 lets each group make its own.
        is_automatic: bool,
    },
}

/// Returns the home of `topic` for `group`, which has these `rows` and this `note` about the topic.
pub fn home(rows: &dyn Rows, group: &str, topic: &str, note: Option<&Note>) -> Home {
    let entry = rows.entry(&Item::Topic(topic.to_owned()));
    let mut copies = entry.topics();
    // An operator's change of a topic that the group lacks was a deletion, which the row may miss.
    let is_deleted_here = note.is_some_and(|note| note.asked_index > 0);
    match copies.remove(group) {
        Some(own) if !is_deleted_here => Home::Here(own),
        _ if copies.is_empty() || plant::on(Bug::HomeIgnored) => Home::Nowhere,
        _ => Home::Elsewhere {
            deduplicates: copies.values().any(deduplicates),
            is_automatic: copies.iter().all(|(name, copy)| copy.attributes.is_empty() && !entry.is_asked_in(name)),
            groups: copies.into_keys().collect(),
        },
    }
}
