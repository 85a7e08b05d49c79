//! A plan's effects on messages and on the order of keys. The single commands' previews count them.

use std::collections::BTreeMap;

use ledgermq_catalogue::Order;
use ledgermq_protocol::retention::{FOREVER_MS, topic_retention_ms};
use ledgermq_protocol::route::PERM_WRITE;
use ledgermq_protocol::topic::TopicConfig;

use super::error::ApplyError;
use super::plan::{Options, Plan};
use super::state::Copies;
use super::step::{Kind, Work};
use super::topic::retention_of;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::losses::{self, Loss, Preview, Purpose, several};
use crate::topics::{self, KeyMoves};
use crate::{concurrent, consumer_groups, settings};

/// The effects that an operator must know before a plan is carried out.
#[derive(Debug, Clone, Default)]
pub struct Effects {
    /// The ordered topics whose keys move to other queues.
    pub key_moves: Vec<KeyMoves>,
    /// One sentence for each shorter retention that deletes messages, or may do so.
    pub expiries: Vec<String>,
    /// The messages that those retentions lose.
    pub expired: Vec<Loss>,
    /// The messages that the deletions lose.
    pub pruned: Preview,
    /// The deletions that were previewed. One that is planned later may mean another generation.
    pub(super) topic_deletion: Option<topics::Deletion>,
    pub(super) group_deletion: Option<consumer_groups::Deletion>,
}

impl Effects {
    /// Asks the cluster about each change that can lose messages or move keys.
    pub async fn of(cluster: &Cluster, plan: &Plan) -> Result<Effects, ApplyError> {
        let (mut effects, mut changed_topics) = (Effects::default(), Vec::new());
        for step in &plan.steps {
            match &step.work {
                Work::Order(Order::Settings { values, .. }) => effects.add_settings(cluster, values).await?,
                Work::Order(Order::PutTopic { topic, groups, .. }) => {
                    let before = plan.state.topics.get(topic);
                    changed_topics.extend(before.map(|before| of_topic(cluster, topic, before, groups)));
                }
                _ => {}
            }
        }
        for of_topic in concurrent::all(changed_topics).await {
            let Effects { key_moves, expiries, expired, .. } = of_topic?;
            effects.key_moves.extend(key_moves);
            effects.expiries.extend(expiries);
            effects.expired.extend(expired);
        }
        let (groups, topics) = (plan.deleted(Kind::ConsumerGroup), plan.deleted(Kind::Topic));
        if !groups.is_empty() {
            let deletion = consumer_groups::Deletion::plan(cluster, &groups, false).await?;
            effects.pruned = effects.group_deletion.insert(deletion).preview(cluster).await;
        }
        if !topics.is_empty() {
            let deletion = topics::Deletion::plan(cluster, &topics).await?;
            let Preview { losses, uncounted } = effects.topic_deletion.insert(deletion).preview(cluster).await;
            // A deleted topic's loss includes what its deleted consumer groups have not read.
            effects.pruned.losses.retain(|loss| topics.binary_search(&loss.topic).is_err());
            effects.pruned.losses.extend(losses);
            effects.pruned.uncounted.extend(uncounted);
        }
        Ok(effects)
    }

    /// Fails unless the options allow these effects.
    pub fn check(&self, options: Options<'_>) -> Result<(), ApplyError> {
        if !self.expiries.is_empty() && !options.prunes {
            return Err(ApplyError::NeedsPrune(self.expiries.clone()));
        }
        let Preview { losses, uncounted } = &self.pruned;
        if options.discards_unread {
            Ok(())
        } else if !losses.iter().all(Loss::is_harmless) {
            Err(ApplyError::WouldLose(losses::text(losses, Purpose::Preview)))
        } else if !uncounted.is_empty() {
            Err(ApplyError::WouldLose("messages that could not be counted".to_owned()))
        } else {
            Ok(())
        }
    }

    async fn add_settings(&mut self, cluster: &Cluster, values: &BTreeMap<String, String>) -> Result<()> {
        let change = settings::Change::plan(cluster, None, values.clone()).await?;
        if !change.changes_retention() {
            return Ok(());
        }
        for (group, forecast) in change.forecasts(cluster).await {
            let Some(forecast) = forecast else {
                self.expiries.push(format!("{group} cannot tell how many messages the new settings delete"));
                continue;
            };
            let messages = forecast.counts.messages;
            if messages > 0 {
                self.expiries
                    .push(format!("the new settings delete up to {} in {group}", several(messages, "message")));
            }
            self.expired.extend(forecast.losses.unwrap_or_default());
        }
        Ok(())
    }
}

/// Returns the effects of giving an existing topic the `written` copies.
async fn of_topic(cluster: &Cluster, name: &str, before: &Copies, written: &Copies) -> Result<Effects> {
    let mut effects = Effects::default();
    for change in risky_changes(before, written) {
        let plan = topics::Plan::save(cluster, name, &change).await?;
        effects.key_moves.extend(plan.key_moves);
        if let Some(loss) = plan.expiry {
            let least = if loss.silent.is_empty() { "" } else { "at least " };
            let messages = several(loss.messages, "message");
            effects.expiries.push(format!("the new retention of {name} deletes {least}{messages}"));
            effects.expired.push(loss);
        }
    }
    let closed =
        written.iter().filter(|(broker, new)| !takes_sends(new) && before.get(*broker).is_some_and(takes_sends));
    for (broker, _) in closed {
        effects.key_moves.extend(topics::key_moves(cluster, name, broker).await?);
    }
    Ok(effects)
}

/// Returns the changes of queues and the shorter retentions, as `topic create` would get them.
fn risky_changes(before: &Copies, written: &Copies) -> Vec<topics::Change> {
    let kept_ms = |copy: &TopicConfig| topic_retention_ms(&copy.attributes).unwrap_or(FOREVER_MS);
    let mut changes: Vec<topics::Change> = Vec::new();
    for (broker, new) in written {
        let old = before.get(broker);
        let retention = old.filter(|old| kept_ms(new) < kept_ms(old)).map(|_| retention_of(new));
        let reopens = takes_sends(new) && old.is_some_and(|old| !takes_sends(old));
        if retention.is_none() && !reopens && old.is_some_and(|old| old.write_queue_nums == new.write_queue_nums) {
            continue;
        }
        let (queues, brokers) = (Some(new.write_queue_nums), vec![broker.clone()]);
        match changes.iter_mut().find(|it| (it.queues, it.retention, it.reopens) == (queues, retention, reopens)) {
            Some(alike) => alike.brokers.extend(brokers),
            None => changes.push(topics::Change { queues, brokers, retention, reopens, ..topics::Change::default() }),
        }
    }
    // A Raft group that is named must respond. One that is only implied may be down.
    for change in changes.iter_mut().filter(|change| change.brokers.iter().eq(before.keys())) {
        change.brokers.clear();
    }
    changes
}

fn takes_sends(copy: &TopicConfig) -> bool {
    copy.perm & PERM_WRITE != 0
}
