//! The settings of consumer groups. Each broker name stores its own copy, and a change reaches all.

use std::collections::BTreeMap;

pub use ledgermq_catalogue::ConsumerGroupChange as Change;
use ledgermq_protocol::names;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;

use crate::catalogue::{self, Order, Outcome};
use crate::census;
use crate::cluster::Cluster;
use crate::concurrent;
use crate::error::{Error, Result};
use crate::existence::{self, Names};
use crate::losses::{Loss, Preview};

/// Returns the settings of the group `only`, or of all groups, sorted by group. Each entry has the
/// broker names that store those settings. A group has several entries if its copies differ.
/// The broker names that are down or in `down` are not asked.
pub async fn list(
    cluster: &Cluster,
    only: Option<&str>,
    down: &[String],
) -> Result<Vec<(Vec<String>, SubscriptionGroupConfig)>> {
    let mut groups: BTreeMap<String, Vec<(String, SubscriptionGroupConfig)>> = BTreeMap::new();
    for broker_name in catalogue::survey(cluster, &[]).await?.up.iter().filter(|name| !down.contains(name)) {
        for (group, config) in cluster.admin.subscription_groups(broker_name).await? {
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

/// Creates a group or changes its settings, on all broker names. Returns those that have the
/// change, and those that take it when they return.
pub async fn save(cluster: &Cluster, group: &str, change: &Change) -> Result<Outcome> {
    catalogue::order(cluster, &Order::PutConsumerGroup { group: group.to_owned(), change: change.clone() }).await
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

    /// Returns the Raft groups that keep the consumer groups, because they are down together with
    /// the ordering group.
    pub fn missed(&self) -> Vec<String> {
        self.groups.survey.missed()
    }

    /// Returns the messages that the groups have not consumed.
    pub async fn preview(&self, cluster: &Cluster) -> Preview {
        Preview::of(&self.groups.known, |group| self.losses_of(cluster, group)).await
    }

    async fn losses_of(&self, cluster: &Cluster, group: &str) -> Result<Vec<Loss>> {
        let (details, mut by_topic) = (census::group(cluster, group).await?, BTreeMap::new());
        let mut add = |topic: &str, unread: u64, retries: u64| {
            let mut loss = Loss::new(topic);
            loss.unread.insert(group.to_owned(), unread);
            loss.retries.extend(self.with_messages.then(|| (group.to_owned(), retries)));
            by_topic.entry(topic.to_owned()).or_insert_with(|| Loss::new(topic)).add(loss);
        };
        for known in details.known.values() {
            known.accounts.iter().for_each(|account| add(&account.topic, account.lag(), account.delayed_retries));
            // Release 0.3.0 reports only the lag of each queue.
            if known.accounts.is_empty() {
                known.queues.iter().for_each(|queue| add(&queue.topic, queue.lag.messages, 0));
            }
        }
        by_topic.retain(|topic, _| self.with_messages || names::topic_group(topic) != Some(group));
        let mut unknown = Loss::default();
        unknown.silent = details.unheard(self.groups.survey.groups()).into_iter().collect();
        Ok(by_topic.into_values().chain([unknown]).collect())
    }

    /// Deletes the groups that exist, and passes each to `on_deleted`. Then fails if any did not
    /// exist.
    pub async fn execute(&self, cluster: &Cluster, mut on_deleted: impl FnMut(&str)) -> Result<()> {
        let deletion = |group: &String| Order::DeleteConsumerGroup { group: group.clone() };
        let (deletions, mut deleted) = (Vec::from_iter(self.groups.known.iter().map(deletion)), Vec::new());
        let note = |deletion: &Order, _: &Outcome| {
            if let Order::DeleteConsumerGroup { group } = deletion {
                deleted.push(group.clone());
            }
        };
        let result = catalogue::delete(cluster, &self.groups.survey, &deletions, note).await;
        if self.with_messages && !deleted.is_empty() {
            let topics = Vec::from_iter(deleted.iter().flat_map(|it| [names::retry_topic(it), names::dlq_topic(it)]));
            let deletion = |topic: &String| Order::DeleteTopic { topic: topic.clone(), groups: Vec::new() };
            let (survey, deletions) =
                (catalogue::survey(cluster, &[]).await?, Vec::from_iter(topics.iter().map(deletion)));
            catalogue::delete(cluster, &survey, &deletions, |_, _| {}).await?;
            concurrent::all(topics.iter().map(|topic| cluster.admin.delete_topic_route(topic))).await;
        }
        deleted.iter().for_each(|group| on_deleted(group));
        result?;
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
