//! Chooses the topics that have a history: those whose own retention outlasts the log.

use ledgermq_protocol::retention::topic_retention_ms;
use ledgermq_state::command::HistoryStep;
use ledgermq_state::tables::{Tables, Topic};

/// Returns the steps that give each such topic its history. `log_ms` is the Raft group's
/// `retention_ms`. With 0, only space limits the log, so any retention may outlast it.
pub fn beginnings(tables: &Tables, log_ms: u64) -> Vec<HistoryStep> {
    let topics = tables.topics_with_retention().into_iter().map(|(topic, _)| topic);
    let lacking = topics.filter(|topic| outlasts(topic, log_ms) && tables.history(topic.key()).is_none());
    lacking.map(|topic| HistoryStep::Begin(topic.name().to_string())).collect()
}

/// Returns the steps that end the histories of other topics. A history stays until the log has all
/// of the topic's messages, so its end deletes nothing.
pub fn endings(tables: &Tables, log_ms: u64) -> Vec<HistoryStep> {
    let topics = tables.histories().into_iter().filter_map(|(key, _)| tables.topic(&key.name));
    let needless = topics.filter(|topic| !outlasts(topic, log_ms) && topic.remote_messages() == 0);
    needless.map(|topic| HistoryStep::End(topic.name().to_string())).collect()
}

fn outlasts(topic: &Topic, log_ms: u64) -> bool {
    topic_retention_ms(&topic.settings().attributes).is_some_and(|own_ms| own_ms > log_ms)
}
