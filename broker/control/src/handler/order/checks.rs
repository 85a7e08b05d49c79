//! Validates an order as RocketMQ's request would be, before any Raft group sees it.

use std::collections::BTreeMap;

use ledgermq_broker::handler::admin::items::illegal;
use ledgermq_broker::handler::admin::{items, subscription_group, topic};
use ledgermq_broker::namesrv::topics::config_of;
use ledgermq_broker::replica::Replica;
use ledgermq_catalogue::{Draft, Item, Order, Rows};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::headers::topic::CreateTopic;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;
use ledgermq_state::command::DEDUP;
use ledgermq_state::retention::Retention;
use ledgermq_state::stamp::Refusal;

/// Returns a single order with the values that a group would store.
pub(super) fn checked(replica: &Replica, draft: &Draft<'_>, order: &Order) -> Result<Order, Refusal> {
    let check_group = |name: &String| {
        draft.has_group(name).then_some(()).ok_or_else(|| illegal(format!("the cluster has no Raft group {name:.127}")))
    };
    let mut order = order.clone();
    match &mut order {
        Order::Settings { values, .. } => check_settings(replica, values)?,
        Order::SettingsIn { group, values } => {
            check_group(group)?;
            // The group's other settings may differ from this group's, so it checks the rest
            // itself.
            items::live(values)?;
        }
        Order::PutConsumerGroup { group, change } => {
            let mut config = SubscriptionGroupConfig::new(group.as_str());
            change.apply(&mut config);
            subscription_group::prepare(config)?;
        }
        Order::DeleteConsumerGroup { group } => drop(subscription_group::prepare_delete(group.clone(), true)?),
        Order::DeleteTopic { topic, groups } => {
            groups.iter().try_for_each(check_group)?;
            check_not_group_name(draft, topic)?;
            topic::prepare_delete(replica, topic)?;
        }
        Order::WithdrawTopic { topic, group, copy } => {
            check_group(group)?;
            names::check_topic(topic).map_err(|error| illegal(error.to_string()))?;
            let copies = copy.iter().map(|copy| (group.clone(), copy.clone())).collect();
            *copy = checked_topic(replica, draft, topic, &copies)?.remove(group);
        }
        Order::PutTopic { topic, groups, retention_for, .. } => {
            groups.keys().chain(retention_for.iter().flatten()).try_for_each(check_group)?;
            *groups = checked_topic(replica, draft, topic, groups)?;
            check_retentions(replica, draft, topic, groups)?;
            check_one_home(draft, topic, groups)?;
        }
        Order::Several(_) => return Err(illegal("a list of orders must not hold another list".to_owned())),
    }
    Ok(order)
}

fn check_settings(replica: &Replica, values: &BTreeMap<String, String>) -> Result<(), Refusal> {
    if values.is_empty() {
        return Err(illegal("the order names no setting".to_owned()));
    }
    items::put_settings(replica, values).map(drop)
}

/// Refuses copies after which a topic that deduplicates would live in several Raft groups.
fn check_one_home(draft: &Draft<'_>, name: &str, groups: &BTreeMap<String, TopicConfig>) -> Result<(), Refusal> {
    let mut after = draft.entry(&Item::Topic(name.to_owned())).topics();
    after.extend(groups.clone());
    if after.len() > 1 && after.values().any(|copy| copy.attributes.get(DEDUP).is_some_and(|on| on == "true")) {
        return Err(illegal(format!("topic {name} uses dedup, so it may exist in one Raft group only")));
    }
    Ok(())
}

/// Each Raft group has a system topic with its own name.
fn check_not_group_name(draft: &Draft<'_>, topic: &str) -> Result<(), Refusal> {
    if draft.has_group(topic) { Err(illegal(format!("topic {topic} belongs to the system"))) } else { Ok(()) }
}

fn checked_topic(
    replica: &Replica,
    draft: &Draft<'_>,
    name: &str,
    groups: &BTreeMap<String, TopicConfig>,
) -> Result<BTreeMap<String, TopicConfig>, Refusal> {
    check_not_group_name(draft, name)?;
    if names::is_group_topic(name) {
        return Err(illegal(format!(
            "the catalogue keeps no retry or dead-letter topics: change {name:.255} with updateTopic"
        )));
    }
    let mut known = draft.entry(&Item::Topic(name.to_owned())).topics();
    let check = |(group, config): (&String, &TopicConfig)| {
        let mut kept = known.remove(group).map(|known| known.attributes).unwrap_or_default();
        kept.retain(|key, _| config.attributes.contains_key(key));
        let wanted = CreateTopic { topic: name.to_owned(), ..CreateTopic::from(config) };
        Ok((group.clone(), config_of(name, &topic::prepare_from(replica, wanted, kept)?.settings)))
    };
    groups.iter().map(check).collect()
}

/// Refuses a retention that a Raft group cannot keep. A group that gets the topic may take the
/// value that the topic already has.
fn check_retentions(
    replica: &Replica,
    draft: &Draft<'_>,
    name: &str,
    groups: &BTreeMap<String, TopicConfig>,
) -> Result<(), Refusal> {
    let known = draft.entry(&Item::Topic(name.to_owned())).topics();
    groups.iter().try_for_each(|(group, config)| {
        let Some(value) = config.attributes.get(RETENTION_MS) else { return Ok(()) };
        let has_value = |copy: &TopicConfig| copy.attributes.get(RETENTION_MS) == Some(value);
        let is_old = known.get(group).map_or_else(|| known.values().any(has_value), has_value);
        if is_old { Ok(()) } else { topic::check_retention(replica, name, value, retention_in(replica, draft, group)) }
    })
}

/// Returns retention settings with the limit of age that the catalogue has for a Raft group.
fn retention_in(replica: &Replica, draft: &Draft<'_>, group: &str) -> Retention {
    Retention { ms: draft.retention_ms_in(group, replica.config().file_retention().ms), ..Retention::OFF }
}
