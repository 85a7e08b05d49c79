//! What a deletion would lose, and the words in which every command says so.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::json::{self, bounded_map};
use crate::names;
use crate::retention::{Forecast, OldMessages};

/// Maximum number of consumer groups in one list of a response.
const MAX_READERS: usize = 1 << 20;

/// Maximum number of phrases in one text.
const PHRASES_MAX: usize = 20;

/// The messages of one topic that a command deletes, skips or strands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Loss {
    /// Name of the topic.
    pub topic: String,
    /// Number of the deleted messages, consumed or not.
    pub messages: u64,
    /// Number of those that the topic keeps as a history. They count even if they are consumed.
    pub history: u64,
    /// The consumer groups whose accounts still wait for some of the messages, with that number.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_READERS>")]
    pub unread: BTreeMap<String, u64>,
    /// The same for connected groups that store no offsets, by the pulls of their slowest member.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_READERS>")]
    pub unpulled: BTreeMap<String, u64>,
    /// Number of the messages, if the topic has no reader at all.
    pub without_reader: u64,
    /// Maximum number of delayed and half messages that may still enter the deleted queues.
    pub waiting: u64,
    /// The consumer groups with retries of the topic's messages, with their number. A gRPC consumer
    /// gets its retries only from the Raft groups that have the topic.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_READERS>")]
    pub retries: BTreeMap<String, u64>,
    /// The Raft groups that have not responded.
    pub silent: Vec<String>,
}

/// What a text about losses is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The text announces what a command is about to lose.
    Preview,
    /// The text explains a refusal or a wait. It also says how to release an abandoned group.
    Obstacle,
}

impl Loss {
    /// Returns the loss of nothing in a topic.
    pub fn new(topic: &str) -> Loss {
        Loss { topic: topic.to_owned(), ..Loss::default() }
    }

    /// Whether only consumed messages go, and none of a history.
    pub fn is_harmless(&self) -> bool {
        self.phrases(Purpose::Preview).is_empty()
    }

    /// Adds the same topic's loss in another Raft group.
    pub fn add(&mut self, other: Loss) {
        let counts = [
            (&mut self.messages, other.messages),
            (&mut self.history, other.history),
            (&mut self.without_reader, other.without_reader),
            (&mut self.waiting, other.waiting),
        ];
        for (sum, count) in counts {
            *sum = sum.saturating_add(count);
        }
        let by_group = [
            (&mut self.unread, other.unread),
            (&mut self.unpulled, other.unpulled),
            (&mut self.retries, other.retries),
        ];
        for (sums, counts) in by_group {
            for (group, count) in counts {
                let sum = sums.entry(group).or_default();
                *sum = sum.saturating_add(count);
            }
        }
        self.silent.extend(other.silent);
    }

    /// Returns one phrase for each part of the loss, such as "12 unread messages of topic Orders
    /// for group billing".
    pub fn phrases(&self, purpose: Purpose) -> Vec<String> {
        let (topic, mut phrases) = (&self.topic, Vec::new());
        if self.history > 0 {
            phrases.push(format!("{} in the history of topic {topic}", several(self.history, "message")));
        }
        for (group, count) in above_zero(&self.unread) {
            phrases.push(match names::topic_group(topic) {
                Some(owner) if owner == group => self.of_owner(count, owner),
                _ => self.for_group(several(count, "unread message"), group, purpose),
            });
        }
        for (group, count) in above_zero(&self.retries) {
            phrases.push(self.for_group(several(count, "retried message"), group, purpose));
        }
        for (group, count) in above_zero(&self.unpulled) {
            let messages = several(count, "unread message");
            phrases
                .push(format!("{messages} of topic {topic} for the connected group {group}, which stores no offsets"));
        }
        if self.without_reader > 0 {
            phrases.push(match names::topic_group(topic) {
                Some(owner) => self.of_owner(self.without_reader, owner),
                None => format!("{} of topic {topic}, which no group reads", several(self.without_reader, "message")),
            });
        }
        if self.waiting > 0 {
            phrases.push(format!("up to {} of topic {topic}", several(self.waiting, "delayed or undecided message")));
        }
        for broker_name in &self.silent {
            phrases.push(format!("unknown messages, since {broker_name} does not respond"));
        }
        phrases
    }

    /// Words the messages of a retry or dead-letter topic.
    fn of_owner(&self, count: u64, owner: &str) -> String {
        let noun = if names::is_dlq_topic(&self.topic) { "dead letter" } else { "retried message" };
        format!("{} of group {owner}", several(count, noun))
    }

    fn for_group(&self, messages: String, group: &str, purpose: Purpose) -> String {
        let phrase = format!("{messages} of topic {} for group {group}", self.topic);
        let (group, topic) = (quoted(group), quoted(&self.topic));
        match purpose {
            Purpose::Preview => phrase,
            Purpose::Obstacle => {
                format!("{phrase} (if abandoned: `ledgermq admin offset remove -g {group} -t {topic}`)")
            }
        }
    }
}

/// Lists the parts of all `losses`. The text is empty if they are harmless.
pub fn text(losses: &[Loss], purpose: Purpose) -> String {
    let mut phrases = Vec::from_iter(losses.iter().flat_map(|loss| loss.phrases(purpose)));
    phrases.dedup();
    if phrases.len() > PHRASES_MAX {
        let rest = phrases.split_off(PHRASES_MAX);
        phrases.push(format!("and {} more", rest.len()));
    }
    phrases.join("; ")
}

/// Writes a count with its noun, such as "1 message" or "2 messages".
pub fn several(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn above_zero(counts: &BTreeMap<String, u64>) -> impl Iterator<Item = (&str, u64)> {
    counts.iter().filter(|(_, count)| **count > 0).map(|(group, count)| (group.as_str(), *count))
}

/// Quotes a name for the shell. `|` is the only special character that a name can have.
pub fn quoted(name: &str) -> String {
    if name.contains('|') { format!("'{name}'") } else { name.to_owned() }
}

/// A response of release 0.3.0, with the losses that later releases add to the same JSON object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithLosses<T> {
    /// The fields of release 0.3.0.
    #[serde(flatten)]
    pub counts: T,
    /// The losses by topic. `None` if the node runs release 0.3.0.
    pub losses: Option<Vec<Loss>>,
}

json::body!(WithLosses<OldMessages>, WithLosses<Forecast>);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::Body;

    /// A wait for an abandoned group never ends, so its text must name a command that works.
    #[test]
    fn an_obstacle_names_the_way_out() {
        let loss =
            [Loss { messages: 9, unread: [("a|b".to_owned(), 2), ("done".to_owned(), 0)].into(), ..Loss::new("T") }];
        assert_eq!(text(&loss, Purpose::Preview), "2 unread messages of topic T for group a|b");
        assert!(text(&loss, Purpose::Obstacle).contains("`ledgermq admin offset remove -g 'a|b' -t T`"));
        assert!(Loss { messages: 9, ..Loss::new("T") }.is_harmless());
        assert!(!Loss { messages: 9, history: 9, ..Loss::new("T") }.is_harmless());
    }

    /// Tools and nodes of release 0.3.0 know the same responses without losses.
    #[test]
    fn both_releases_read_each_other() {
        let counts = OldMessages { messages: 3, unread: [("g".to_owned(), 2)].into(), ..OldMessages::default() };
        let older = WithLosses::<OldMessages>::from_json(&counts.to_json()).unwrap();
        assert_eq!((&older.counts, older.losses), (&counts, None));
        let newer = WithLosses { counts: counts.clone(), losses: Some(vec![Loss::new("T")]) };
        assert_eq!(OldMessages::from_json(&newer.to_json()).unwrap(), counts);
        assert_eq!(WithLosses::<OldMessages>::from_json(&newer.to_json()).unwrap(), newer);
    }
}
