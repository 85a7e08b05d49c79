//! What would be lost with a Raft group, in words for the operator who retires it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_broker::account::loss::{self, OtherReaders};
use ledgermq_broker::replica::Replica;
use ledgermq_protocol::loss::{Purpose, several};
use ledgermq_protocol::names;
use ledgermq_state::command::MESSAGE_TYPE;
use ledgermq_state::plant::{self, Bug};
use ledgermq_state::system_topics::is_open;
use ledgermq_state::tables::{Tables, Topic};

/// Maximum number of lines. The search ends there, so a group with many topics costs little.
const LINES_MAX: usize = 20;

/// Returns what would be lost with the replica's group, such as "12 unread messages of topic Orders
/// for group billing". The list is empty only if nothing would. Call it off the async threads,
/// because it may visit every topic and offset.
///
/// The topics of the system, such as the one for traces, do not count. Nobody can delete them, so
/// their messages would keep every group alive.
pub fn holds(replica: &Replica, others: &OtherReaders) -> Vec<String> {
    if plant::on(Bug::HoldingsIgnored) {
        return Vec::new();
    }
    let tables = replica.tables();
    // A message that becomes due or is given up moves between the tables. One that moves during
    // the search could be missed in both, so a search with such a move proves nothing.
    let progress = || (tables.waiting(), tables.handed_out_count(), stored(tables));
    let before @ (waiting, _, _) = progress();
    let counts = [(waiting.timers, "delayed message"), (waiting.halves, "undecided transaction")];
    let topics = own_topics(replica);
    let counted = counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| several(count, what));
    let lost = |topic| loss::of_all(replica, topic, others).phrases(Purpose::Obstacle);
    let of_topics = topics.iter().flat_map(|topic| binding(topic).into_iter().chain(lost(topic)));
    let link = if tables.is_mirror() {
        Some("a link to RocketMQ".to_owned())
    } else {
        // All groups would leave RocketMQ's name servers together with this one.
        replica.own_inheritance().map(|_| "the cluster's place at RocketMQ's name servers (until `link finish`)".into())
    };
    let mut lines: Vec<_> =
        link.into_iter().chain(stranded(replica)).chain(counted).chain(of_topics).take(LINES_MAX + 1).collect();
    if let Some(last) = lines.get_mut(LINES_MAX) {
        "more that is not listed".clone_into(last);
    }
    if lines.is_empty() && progress() != before {
        lines.push("messages that are just being stored".to_owned());
    }
    lines
}

/// Returns the first few topics whose keys map to queues of the replica's group.
pub(crate) fn bound_topics(replica: &Replica) -> Vec<String> {
    let bound = own_topics(replica).into_iter().filter(|topic| binding(topic).is_some());
    bound.take(LINES_MAX).map(|topic| topic.name().to_string()).collect()
}

/// Returns the first few topics with a history in the replica's group, each with its number of
/// messages. The bound topics come first, because they decide whether the group may drain.
pub(crate) fn histories(replica: &Replica) -> BTreeMap<String, u64> {
    let mut topics = own_topics(replica);
    topics.retain(|topic| loss::has_history(replica, topic));
    topics.sort_by_key(|topic| binding(topic).is_none());
    let losses = topics.iter().map(|topic| loss::of_all(replica, topic, &OtherReaders::default()));
    losses.filter(|loss| loss.history > 0).take(LINES_MAX).map(|loss| (loss.topic, loss.history)).collect()
}

/// Returns the topics that count for [`holds`], sorted by name.
pub(crate) fn own_topics(replica: &Replica) -> Vec<Arc<Topic>> {
    let (mut topics, reply_topic) =
        (replica.tables().topics_unsorted(), names::reply_topic(&replica.identity().cluster));
    topics.retain(|topic| !is_of_system(topic.name(), &reply_topic));
    topics.sort_unstable_by(|a, b| a.name().cmp(b.name()));
    topics
}

/// Describes the messages that a restore has left in the store. Only this group can extract them.
fn stranded(replica: &Replica) -> Option<String> {
    match replica.history.rows.kept() {
        Ok(packs) if packs.is_empty() => None,
        Ok(_) => Some(format!(
            "stranded messages in the store (extract them as the restore has said, and then run `ledgermq admin \
             backup drop-stranded --broker {}`)",
            replica.identity().broker_name
        )),
        Err(error) => Some(format!("a history that cannot be read ({error})")),
    }
}

/// Returns the number of messages that the group's topics have ever stored.
fn stored(tables: &Tables) -> u64 {
    tables.topics_unsorted().iter().map(|topic| topic.messages()).sum()
}

fn is_of_system(topic: &str, reply_topic: &str) -> bool {
    (names::is_system_topic(topic) && !is_open(topic)) || names::is_waiting_topic(topic) || topic == reply_topic
}

/// Says why a topic cannot simply lose its queues in this group, if that is so.
fn binding(topic: &Topic) -> Option<String> {
    let (name, settings) = (topic.name(), topic.settings());
    if topic.dedup().is_some() {
        Some(format!("the deduplicating topic {name}"))
    } else if settings.order || settings.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "FIFO") {
        Some(format!("queues of the ordered topic {name}"))
    } else {
        None
    }
}
