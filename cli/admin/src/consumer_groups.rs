//! The settings of consumer groups. Each broker name stores its own copy, and a change reaches all.

use std::collections::BTreeMap;

use ledgermq_protocol::names;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::existence::{self, Names};

/// Returns the settings of the group `only`, or of all groups, sorted by group. Each entry has the
/// broker names that store those settings. A group has several entries if its copies differ.
pub async fn list(cluster: &Cluster, only: Option<&str>) -> Result<Vec<(Vec<String>, SubscriptionGroupConfig)>> {
    let mut groups: BTreeMap<String, Vec<(String, SubscriptionGroupConfig)>> = BTreeMap::new();
    for broker_name in cluster.broker_names().await? {
        for (group, config) in cluster.admin.subscription_groups(&broker_name).await? {
            if only.is_none_or(|only| only == group) {
                groups.entry(group).or_default().push((broker_name.clone(), config));
            }
        }
    }
    match only {
        Some(only) if groups.is_empty() => Err(Error::Missing { noun: "consumer group", names: vec![only.to_owned()] }),
        _ => Ok(groups.into_values().flat_map(group_by_settings).collect()),
    }
}

/// Changes to the settings of a group. What is not set stays as it is.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// Number of retries before a message becomes a dead letter.
    pub tries: Option<i32>,
    /// Number of queues that the group's retry topic has on each broker name.
    pub retry_queues: Option<i32>,
    /// Whether the group may consume messages.
    pub consume: Option<bool>,
    /// Whether the group may use broadcast mode.
    pub broadcast: Option<bool>,
    /// Whether the group consumes each queue in order.
    pub ordered: Option<bool>,
}

impl Change {
    fn apply(&self, config: &mut SubscriptionGroupConfig) {
        config.retry_max_times = self.tries.unwrap_or(config.retry_max_times);
        config.retry_queue_nums = self.retry_queues.unwrap_or(config.retry_queue_nums);
        config.consume_enable = self.consume.unwrap_or(config.consume_enable);
        config.consume_broadcast_enable = self.broadcast.unwrap_or(config.consume_broadcast_enable);
        config.consume_message_orderly = self.ordered.unwrap_or(config.consume_message_orderly);
    }
}

/// Creates a group or changes its settings, on all broker names. Returns those names.
pub async fn save(cluster: &Cluster, group: &str, change: &Change) -> Result<Vec<String>> {
    let broker_names = cluster.broker_names().await?;
    for broker_name in &broker_names {
        let known = cluster.admin.subscription_groups(broker_name).await?.remove(group);
        let mut config = known.unwrap_or_else(|| SubscriptionGroupConfig::new(group));
        change.apply(&mut config);
        cluster.admin.put_subscription_group(broker_name, &config).await?;
    }
    Ok(broker_names)
}

/// A planned deletion of consumer groups with their offsets.
#[derive(Debug, Clone)]
pub struct Deletion {
    /// The groups that were named.
    pub groups: Names,
    with_messages: bool,
}

impl Deletion {
    /// Looks up which of the groups exist, and changes nothing. `with_messages` includes the
    /// groups' pending retries and dead letters.
    pub async fn plan(cluster: &Cluster, groups: &[String], with_messages: bool) -> Result<Deletion> {
        Ok(Deletion { groups: existence::consumer_groups(cluster, groups, with_messages).await?, with_messages })
    }

    /// Deletes the groups that exist, and passes each to `on_deleted`. Then fails if any did not
    /// exist.
    pub async fn execute(&self, cluster: &Cluster, mut on_deleted: impl FnMut(&str)) -> Result<()> {
        for group in &self.groups.known {
            for broker_name in cluster.broker_names().await? {
                cluster.admin.delete_subscription_group(&broker_name, group).await?;
            }
            if self.with_messages {
                cluster.admin.delete_topic(&names::retry_topic(group)).await?;
                cluster.admin.delete_topic(&names::dlq_topic(group)).await?;
            }
            on_deleted(group);
        }
        self.groups.check()
    }
}

/// Groups the broker names by their settings for one consumer group. A single entry means that all
/// agree.
fn group_by_settings(configs: Vec<(String, SubscriptionGroupConfig)>) -> Vec<(Vec<String>, SubscriptionGroupConfig)> {
    let mut different: Vec<(Vec<String>, SubscriptionGroupConfig)> = Vec::new();
    for (broker_name, config) in configs {
        match different.iter_mut().find(|(_, known)| *known == config) {
            Some((brokers, _)) => brokers.push(broker_name),
            None => different.push((vec![broker_name], config)),
        }
    }
    different
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing one setting of a consumer group must keep its other settings. If its settings
    /// differ between brokers, the list must show that.
    #[test]
    fn only_what_is_named_changes_and_differences_are_seen() {
        let mut config = SubscriptionGroupConfig { retry_queue_nums: 3, ..SubscriptionGroupConfig::new("g") };
        let before = config.clone();
        Change::default().apply(&mut config);
        assert_eq!(config, before);
        Change { tries: Some(2), consume: Some(false), ..Change::default() }.apply(&mut config);
        assert_eq!(config, SubscriptionGroupConfig { retry_max_times: 2, consume_enable: false, ..before.clone() });

        let on = |name: &str, config: &SubscriptionGroupConfig| (name.to_owned(), config.clone());
        let found = group_by_settings(vec![on("a", &before), on("b", &config), on("c", &before)]);
        assert_eq!(found, [(vec!["a".to_owned(), "c".to_owned()], before), (vec!["b".to_owned()], config)]);
    }
}
