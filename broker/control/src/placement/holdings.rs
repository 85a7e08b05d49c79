//! What would be lost with a Raft group, in words for the operator who retires it.

use std::sync::Arc;

use ledgermq_broker::replica::Replica;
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
pub fn holds(replica: &Replica) -> Vec<String> {
    if plant::on(Bug::HoldingsIgnored) {
        return Vec::new();
    }
    let tables = replica.tables();
    // A message that becomes due or is given up moves between the tables. One that moves during
    // the search could be missed in both, so a search with such a move proves nothing.
    let progress = || (tables.waiting(), tables.handed_out_count(), stored(tables));
    let before @ (waiting, popped, _) = progress();
    let counts = [
        (waiting.timers, "delayed message"),
        (waiting.halves, "undecided transaction"),
        (popped as u64, "unacknowledged popped message"),
    ];
    let topics = own_topics(replica);
    let counted = counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| several(count, what));
    let of_topics = topics
        .iter()
        .flat_map(|topic| binding(topic).into_iter().chain(history(tables, topic)).chain(unread(tables, topic)));
    let link = tables.is_mirror().then(|| "a link to RocketMQ".to_owned());
    let mut lines: Vec<_> = link.into_iter().chain(counted).chain(of_topics).take(LINES_MAX + 1).collect();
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

/// Returns the topics that count for [`holds`], sorted by name.
pub(crate) fn own_topics(replica: &Replica) -> Vec<Arc<Topic>> {
    let (mut topics, reply_topic) =
        (replica.tables().topics_unsorted(), names::reply_topic(&replica.identity().cluster));
    topics.retain(|topic| !is_of_system(topic.name(), &reply_topic));
    topics.sort_unstable_by(|a, b| a.name().cmp(b.name()));
    topics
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

/// Counts the messages of a topic with a history. They are kept although consumers have read them.
fn history(tables: &Tables, topic: &Topic) -> Option<String> {
    tables.history(topic.key())?;
    let kept =
        (0..topic.queue_count()).map(|queue| topic.next_offset(queue).saturating_sub(topic.min_offset(queue))).sum();
    (kept > 0).then(|| format!("{} in the history of topic {}", several(kept, "message"), topic.name()))
}

/// Counts a topic's messages that each of its consumer groups has not read.
fn unread(tables: &Tables, topic: &Topic) -> Vec<String> {
    let after = |offset_of: &dyn Fn(u32) -> Option<u64>| -> u64 {
        let first = |queue| offset_of(queue).unwrap_or(0).max(topic.min_offset(queue));
        (0..topic.queue_count()).map(|queue| topic.next_offset(queue).saturating_sub(first(queue))).sum()
    };
    let (name, kept) = (topic.name(), after(&|_| None));
    if kept == 0 {
        return Vec::new();
    }
    let line = |count, reader: Option<&str>| match (names::retry_topic_group(name), names::dlq_topic_group(name)) {
        (Some(group), _) => format!("{} of group {group}", several(count, "retried message")),
        (_, Some(group)) => format!("{} of group {group}", several(count, "dead letter")),
        _ => match reader {
            Some(group) => format!("{} of topic {name} for group {group}", several(count, "unread message")),
            None => format!("{} of topic {name}, which no group reads", several(count, "message")),
        },
    };
    let groups = tables.groups_of_topic(topic.key());
    if groups.is_empty() {
        return vec![line(kept, None)];
    }
    let lags = groups.iter().map(|group| (after(&|queue| tables.offset(group, topic.key(), queue)), &**group));
    lags.filter(|(lag, _)| *lag > 0).map(|(lag, group)| line(lag, Some(group))).take(LINES_MAX + 1).collect()
}

fn several(count: u64, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}
