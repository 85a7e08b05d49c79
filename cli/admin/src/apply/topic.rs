//! Compares a topic of a file with that of a cluster.

use std::collections::BTreeMap;

use ledgermq_catalogue::Order;
use ledgermq_protocol::retention::{FOREVER_MS, RETENTION_MS, parse_retention_ms, topic_retention_ms};
use ledgermq_protocol::route::{PERM_READ, PERM_WRITE};
use ledgermq_protocol::topic::{MESSAGE_TYPE, TopicConfig};
use toml::Value;

use super::description::Topic;
use super::error::Mistake;
use super::keys::{self, Values, set_of, small};
use super::state::{Copies, State};
use super::step::{Action, KeyChange, Kind, Step, Work};
use crate::error::Error;
use crate::topics::{QUEUES, Retention, deduplicates};

/// The defaults of `admin topic create`.
const DEDUP_WINDOW_MS: i64 = 600_000;
const DEDUP_WINDOW_BYTES: i64 = 64 << 20;

/// Returns the settings of a topic for which the file has no key.
pub(super) fn standard(name: &str) -> TopicConfig {
    TopicConfig::new(name, QUEUES, PERM_READ | PERM_WRITE)
}

/// Returns all keys of a topic in one Raft group.
pub(super) fn values_of(copy: &TopicConfig) -> Values {
    let attribute = |name: &str| copy.attributes.get(name).map(String::as_str);
    let number = |name, default: i64| attribute(name).and_then(|text| text.parse().ok()).unwrap_or(default).into();
    let message_type = attribute(MESSAGE_TYPE).filter(|word| *word != "UNSPECIFIED").unwrap_or("normal");
    Values::from([
        ("queues", copy.write_queue_nums.into()),
        ("type", message_type.to_lowercase().into()),
        ("perm", copy.perm.into()),
        ("order", copy.order.into()),
        ("namespace", attribute("namespace").unwrap_or_default().into()),
        ("retention", keys::retention_value(retention_of(copy))),
        ("dedup", deduplicates(copy).into()),
        ("dedup_window_ms", number("dedup.window.ms", DEDUP_WINDOW_MS)),
        ("dedup_window_bytes", number("dedup.window.bytes", DEDUP_WINDOW_BYTES)),
    ])
}

pub(super) fn retention_of(copy: &TopicConfig) -> Retention {
    match copy.attributes.get(RETENTION_MS).and_then(|text| parse_retention_ms(text)) {
        None => Retention::OfGroup,
        Some(FOREVER_MS) => Retention::Forever,
        Some(ms) => Retention::Ms(ms),
    }
}

/// Returns the memory that a copy's deduplication may take.
pub(super) fn dedup_bytes(copy: &TopicConfig) -> u64 {
    let window = copy.attributes.get("dedup.window.bytes").and_then(|text| text.parse().ok());
    if deduplicates(copy) { window.unwrap_or(DEDUP_WINDOW_BYTES.unsigned_abs()) } else { 0 }
}

/// The reverse of [`values_of`], for one key.
fn set(copy: &mut TopicConfig, key: &str, value: &Value) {
    let mut set_attribute = |name: &str, text: Option<String>| match text {
        Some(text) => _ = copy.attributes.insert(name.to_owned(), text),
        None => _ = copy.attributes.remove(name),
    };
    match key {
        "queues" => copy.write_queue_nums = small(value).unwrap_or(copy.write_queue_nums),
        "perm" => copy.perm = small(value).unwrap_or(copy.perm),
        "order" => copy.order = value.as_bool() == Some(true),
        "type" => set_attribute(MESSAGE_TYPE, value.as_str().map(str::to_uppercase)),
        "namespace" => set_attribute(key, value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)),
        "retention" => match keys::retention(value) {
            Ok(Retention::Ms(ms)) => set_attribute(RETENTION_MS, Some(ms.to_string())),
            Ok(Retention::Forever) => set_attribute(RETENTION_MS, Some("-1".to_owned())),
            Ok(Retention::OfGroup) | Err(_) => set_attribute(RETENTION_MS, None),
        },
        "dedup" | "dedup_window_ms" | "dedup_window_bytes" => {
            set_attribute(&key.replace('_', "."), Some(value.to_string()));
        }
        _ => unreachable!("the reader lets no other key of a topic pass"),
    }
}

pub(super) fn step(name: &str, topic: &Topic, state: &State) -> Result<Option<Step>, Mistake> {
    let no_copies = Copies::new();
    let before = state.topics.get(name).unwrap_or(&no_copies);
    let brokers = brokers(name, topic, before, state)?;
    // A further Raft group starts from the fullest copy, because a send sets no attributes.
    let model = before.values().max_by_key(|copy| copy.attributes.len()).cloned().unwrap_or_else(|| standard(name));
    let (mut after, mut changes) = (Copies::new(), BTreeMap::new());
    // The copies are mostly alike, so a comparison is repeated only where they are not.
    let mut last: Option<(&TopicConfig, Vec<KeyChange>)> = None;
    for broker in &brokers {
        let old = before.get(broker).unwrap_or(&model);
        let keys = match (topic.on.get(broker), &last) {
            (Some(own), _) => {
                let wanted = topic.table.values.clone().into_iter().chain(own.values.clone()).collect();
                KeyChange::between(&values_of(old), &wanted)
            }
            (None, Some((compared, keys))) if *compared == old => keys.clone(),
            (None, _) => last.insert((old, KeyChange::between(&values_of(old), &topic.table.values))).1.clone(),
        };
        after.insert(broker.clone(), changed(old, &keys, before.contains_key(broker)));
        changes.insert(broker.as_str(), keys);
    }
    if after == *before {
        return Ok(None);
    }
    if after.len() > 1 && after.values().any(deduplicates) {
        let text = format!("topic {name} cannot use dedup in {}: it may have one Raft group only", brokers.join(", "));
        return Err(topic.table.mistake("dedup", text));
    }
    check_retentions(name, topic, before, &after, state)?;
    let mut keys = merged(changes);
    if brokers.len() > before.len() && topic.brokers.is_some() {
        keys.push(KeyChange::new("brokers", Some(set_of(before.keys())), Some(set_of(&brokers))));
    }
    let sets_all_retentions = keys.iter().any(|key| key.key == "retention" && key.broker.is_none());
    after.retain(|broker, copy| before.get(broker) != Some(copy));
    let order = Order::PutTopic {
        topic: name.to_owned(),
        groups: after,
        retention_for: sets_all_retentions.then(Vec::new),
        names_groups: topic.brokers.is_some() || !topic.on.is_empty(),
    };
    let action = if before.is_empty() { Action::Created } else { Action::Changed };
    Ok(Some(Step::new(Kind::Topic, name, action, keys, Work::Order(order))))
}

/// Whether a step gives an existing topic a retention of its own, or a longer one.
pub(super) fn may_keep_longer(step: &Step, state: &State) -> bool {
    let Work::Order(Order::PutTopic { topic, groups, .. }) = &step.work else { return false };
    let grows = |(broker, old): (&String, &TopicConfig)| {
        groups.get(broker).is_some_and(|new| topic_retention_ms(&new.attributes) > topic_retention_ms(&old.attributes))
    };
    state.topics.get(topic).is_some_and(|before| before.iter().any(grows))
}

/// Refuses a new retention that outlasts the log of its Raft group, as that group would.
fn check_retentions(name: &str, topic: &Topic, before: &Copies, after: &Copies, state: &State) -> Result<(), Mistake> {
    for (broker, copy) in after {
        let Some(text) = copy.attributes.get(RETENTION_MS) else { continue };
        let is_old = before.values().any(|old| old.attributes.get(RETENTION_MS) == Some(text));
        let log_ms = state.log_retentions_ms.get(broker).copied().unwrap_or(0);
        if !is_old && log_ms > 0 && parse_retention_ms(text).is_some_and(|ms| ms > log_ms) {
            let table = topic.on.get(broker).filter(|own| own.values.contains_key("retention")).unwrap_or(&topic.table);
            let text = format!(
                "topic {name} cannot keep its messages that long, because {broker} deletes all messages after {log_ms} \
                 ms: raise retention_ms in [settings], or give the nodes a [store]"
            );
            return Err(table.mistake("retention", text));
        }
    }
    Ok(())
}

/// Returns the Raft groups that have the topic afterwards.
fn brokers(name: &str, topic: &Topic, before: &Copies, state: &State) -> Result<Vec<String>, Mistake> {
    let (open, mistake) = (&state.survey.open, |text: String| topic.table.mistake("brokers", text));
    let homes = state.survey.default_homes().into_iter().cloned();
    let brokers: Vec<String> = match &topic.brokers {
        Some(named) => named.clone(),
        None if !before.is_empty() => before.keys().cloned().collect(),
        None if topic.table.values.get("dedup") == Some(&true.into()) => homes.take(1).collect(),
        None => homes.collect(),
    };
    if brokers.is_empty() {
        return Err(mistake(format!("no Raft group is open for topic {name}")));
    }
    if open.contains(name) || state.system_topics.contains(name) {
        return Err(Mistake { line: topic.table.line, text: format!("topic {name} belongs to the system") });
    }
    if let Some(added) = brokers.iter().find(|broker| !before.contains_key(*broker) && !open.contains(*broker)) {
        return Err(mistake(match state.survey.closed.contains(added) {
            true => Error::GroupClosed(added.clone()).to_string(),
            false => format!("the cluster has no Raft group {added}"),
        }));
    }
    if let Some(left) = before.keys().find(|broker| !brokers.contains(broker)) {
        return Err(mistake(format!(
            "{left} has topic {name} too: list it, or run `ledgermq admin topic leave {name} --broker {left}`"
        )));
    }
    match topic.on.iter().find(|(broker, _)| !brokers.contains(broker)) {
        Some((broker, own)) => {
            Err(Mistake { line: own.line, text: format!("{broker} is not among the brokers of topic {name}") })
        }
        None => Ok(brokers),
    }
}

fn changed(old: &TopicConfig, keys: &[KeyChange], exists: bool) -> TopicConfig {
    let mut copy = old.clone();
    for key in keys {
        key.new.iter().for_each(|value| set(&mut copy, key.key, value));
    }
    if !exists {
        copy.read_queue_nums = copy.write_queue_nums;
    } else if copy.write_queue_nums != old.write_queue_nums {
        // Surplus queues stay readable, because they may hold unread messages.
        copy.read_queue_nums = copy.read_queue_nums.max(copy.write_queue_nums);
    }
    copy
}

/// Lists a change that all Raft groups share once, and each other one with its broker name.
fn merged(changes: BTreeMap<&str, Vec<KeyChange>>) -> Vec<KeyChange> {
    let mut shared = changes.values().next().cloned().unwrap_or_default();
    shared.retain(|key| changes.values().all(|keys| keys.contains(key)));
    let all = changes.into_iter().flat_map(|(broker, keys)| keys.into_iter().map(move |key| (broker, key)));
    let own: Vec<_> = all.filter(|(_, key)| !shared.contains(key)).map(|(broker, key)| key.on(Some(broker))).collect();
    [shared, own].concat()
}
