//! The adapter for Raft groups below format level 4, and for Apache RocketMQ's brokers.
//!
//! Release 0.3.0 has a catalogue, but no survey, and answers only for some Raft groups. RocketMQ's
//! requests reach the other groups one by one.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_catalogue::{ConsumerGroupChange, Order, Outcome, Survey, with_removals};
use ledgermq_client::{CallError, Cause};
use ledgermq_placement::{GroupState, Overview, Request};
use ledgermq_protocol::route::BrokerData;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;

use super::json;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Marks the `broker.toml` keys among the settings that a broker reports. The other reported keys
/// are RocketMQ's names for the same settings.
pub const OWN: &str = "ledgermq.";

/// Maximum number of nodes that are tried. Any node passes a request on to the ordering group.
const NODES_MAX: usize = 3;

/// Maximum number of leaders that are asked for the layout. One of them may have just died.
const LAYOUT_ASKS_MAX: usize = 2;

/// Builds a survey from the name servers' list and the layout. Each listed group counts as up.
pub(super) async fn survey(cluster: &Cluster, topics: &[String]) -> Result<Survey> {
    let listed = cluster.brokers().await?;
    let up = BTreeSet::from_iter(listed.keys().cloned());
    let mut survey = Survey { open: up.clone(), up, topics: recorded(cluster, topics).await?, ..Survey::default() };
    let Some(overview) = overview(cluster, &listed).await else { return Ok(survey) };
    let ordering = overview.ordering_group;
    if overview.reports.nodes.is_empty() && !serves(cluster, listed.get(&ordering)).await {
        survey.missing_orderer = Some(ordering);
    }
    for (name, group) in overview.layout.groups {
        if matches!(group.state, GroupState::Active | GroupState::Draining) && !listed.contains_key(&name) {
            survey.down.insert(name.clone());
        }
        match group.state {
            GroupState::Founding(_) => {}
            GroupState::Active if survey.misses_changes(&name) => {}
            GroupState::Active => drop(survey.open.insert(name)),
            GroupState::Draining | GroupState::Retired => {
                survey.open.remove(&name);
                survey.closed.insert(name);
            }
        }
    }
    Ok(survey)
}

async fn overview(cluster: &Cluster, listed: &BTreeMap<String, BrokerData>) -> Option<Overview> {
    let request = json(&Request { accepts_copy: true, ..Request::default() });
    for leader in listed.values().filter_map(BrokerData::leader_addr).take(LAYOUT_ASKS_MAX) {
        if let Ok(answer) = cluster.checkup.nodes.placement(leader, &request).await {
            return serde_json::from_value(answer).ok();
        }
    }
    None
}

/// Returns the settings of topics by Raft group, or `None` if no catalogue is within reach.
async fn recorded(
    cluster: &Cluster,
    topics: &[String],
) -> Result<Option<BTreeMap<String, BTreeMap<String, TopicConfig>>>> {
    let mut recorded = BTreeMap::new();
    for name in topics {
        let ask = |address: String| async move { cluster.admin.catalogue_topic(&address, name).await };
        let Some(copies) = ask_any(cluster, ask).await? else { return Ok(None) };
        recorded.insert(name.clone(), copies);
    }
    Ok(Some(recorded))
}

/// Gives an order to the catalogue. The outcome is empty if no catalogue takes the order.
pub(super) async fn send(cluster: &Cluster, order: &Order) -> Result<Outcome> {
    let body = &json(order);
    let ask = |address: String| async move { cluster.admin.change_catalogue(&address, body).await };
    let answer = ask_any(cluster, ask).await?;
    let mut outcome: Outcome = answer.and_then(|outcome| serde_json::from_value(outcome).ok()).unwrap_or_default();
    if !outcome.down.is_empty() {
        // This program may still reach a group that the ordering group cannot reach.
        let brokers = cluster.brokers().await?;
        for group in std::mem::take(&mut outcome.down) {
            if !serves(cluster, brokers.get(&group)).await {
                outcome.down.push(group);
            }
        }
    }
    Ok(outcome)
}

/// Whether the listed leader of a group leads. A name server goes on listing the leader of a group
/// that has lost its majority.
async fn serves(cluster: &Cluster, listed: Option<&BrokerData>) -> bool {
    let Some(address) = listed.and_then(BrokerData::leader_addr) else { return false };
    let name = listed.map(|broker| &broker.broker_name);
    match cluster.checkup.nodes.node_status(address).await {
        Ok(node) => node.groups.iter().any(|status| Some(&status.broker_name) == name && status.is_leader()),
        // The user may lack the right to read a status.
        Err(error) => error.code().is_some(),
    }
}

/// Asks listed leaders until one responds. Returns `None` after a refusal. Fails if no leader
/// responds to an order that one of them may still carry out.
async fn ask_any<T, F: Future<Output = Result<T, CallError>>>(
    cluster: &Cluster,
    ask: impl Fn(String) -> F,
) -> Result<Option<T>> {
    let (mut brokers, mut asked, mut unanswered) = (cluster.brokers().await?, Vec::new(), None);
    while asked.len() < NODES_MAX {
        let mut leaders = brokers.values().filter_map(BrokerData::leader_addr).map(str::to_owned);
        let Some(address) = leaders.find(|address| !asked.contains(address)) else { break };
        asked.push(address.clone());
        match ask(address).await {
            Ok(answer) => return Ok(Some(answer)),
            Err(error @ CallError::GaveUp { cause: Cause::Request(_), .. }) => {
                unanswered = unanswered.or(error.outcome_unknown().then_some(error));
            }
            Err(_) => return Ok(None),
        }
        // A silent leader may have a successor by now.
        brokers = cluster.brokers().await.unwrap_or(brokers);
    }
    unanswered.map_or(Ok(None), |error| Err(error.into()))
}

/// Brings an order to each Raft group for which the outcome does not answer, and adds that group.
pub(super) async fn complete(
    cluster: &Cluster,
    survey: &super::Survey,
    order: &Order,
    outcome: &mut Outcome,
) -> Result<()> {
    if !survey.checks_orders() && matches!(order, Order::Settings { .. }) {
        // A group that has the values needs the request too, which ends the pause after a restore.
        outcome.done.clear();
    }
    let mut pending = BTreeSet::from_iter(cluster.broker_names().await?);
    match order {
        Order::PutTopic { groups, .. } => pending.extend(groups.keys().cloned()),
        Order::DeleteTopic { groups, .. } => pending.extend(groups.iter().cloned()),
        Order::SettingsIn { group, .. } => pending.extend([group.clone()]),
        _ => {}
    }
    pending.retain(|group| order.concerns(group) && !outcome.covers(group));
    // A name server may still list a retired group, and lists a new one before its first report.
    pending.retain(|group| !survey.checks_orders() || survey.up.contains(group) || survey.down.contains(group));
    for part in order.parts() {
        let groups = Vec::from_iter(pending.iter().filter(|group| part.concerns(group)));
        // RocketMQ's request would end the pause after a restore.
        if let (Order::Settings { values, keeps_pause: true }, Some(group)) = (part, groups.first())
            && values.contains_key("retention_ms")
        {
            return Err(Error::RefusedBy {
                group: (*group).clone(),
                remark: "its upgrade is not finished: run `ledgermq admin upgrade finish`".to_owned(),
                done: outcome.done.clone(),
            });
        }
        request(cluster, part, &groups).await?;
    }
    outcome.done.extend(pending);
    outcome.done.sort();
    let missed = survey.missed().into_iter().filter(|group| order.concerns(group) && !outcome.covers(group));
    outcome.missed.extend(Vec::from_iter(missed));
    outcome.down.retain(|group| order.concerns(group));
    Ok(())
}

/// Carries out a single order with RocketMQ's requests.
async fn request(cluster: &Cluster, order: &Order, groups: &[&String]) -> Result<()> {
    let admin = &cluster.admin;
    match order {
        Order::Settings { values, .. } | Order::SettingsIn { values, .. } => {
            let request = values.iter().map(|(key, value)| (format!("{OWN}{key}"), value.clone())).collect();
            for group in groups {
                admin.change_settings(group, &request).await?;
            }
        }
        Order::PutConsumerGroup { group, change } => put_consumer_group(cluster, group, change, groups).await?,
        Order::DeleteConsumerGroup { group: consumer_group } => {
            for group in groups {
                admin.delete_subscription_group(group, consumer_group).await?;
            }
        }
        Order::PutTopic { groups: copies, retention_for, names_groups, .. } => {
            let mut result = Ok(());
            // A failure does not end the loop, because a later group's copy may have to be taken
            // back too.
            for &group in groups {
                result =
                    result.and(put_topic(cluster, group, &copies[group], !names_groups, retention_for.is_some()).await);
            }
            result?;
        }
        Order::DeleteTopic { topic, .. } => {
            for group in groups {
                admin.delete_topic_on(group, topic).await?;
            }
        }
        Order::WithdrawTopic { .. } | Order::Several(_) => {}
    }
    Ok(())
}

async fn put_consumer_group(
    cluster: &Cluster,
    name: &str,
    change: &ConsumerGroupChange,
    groups: &[&String],
) -> Result<()> {
    let mut known = BTreeMap::new();
    for &group in groups {
        known.insert(group, cluster.admin.subscription_groups(group).await?.remove(name));
    }
    // A broker name that lacks the group starts from the others' settings, such as its order.
    let elsewhere = known.values().flatten().next().cloned().unwrap_or_else(|| SubscriptionGroupConfig::new(name));
    for (group, config) in known {
        let mut config = config.unwrap_or_else(|| elsewhere.clone());
        change.apply(&mut config);
        cluster.admin.put_subscription_group(group, &config).await?;
    }
    Ok(())
}

async fn put_topic(
    cluster: &Cluster,
    group: &str,
    copy: &TopicConfig,
    is_for_all: bool,
    sets_retention: bool,
) -> Result<(), CallError> {
    let own = cluster.admin.topic_config(group, &copy.topic_name).await?;
    let request = with_removals(copy, own.as_ref());
    let put = match own.as_ref() == Some(copy) {
        // Even a group with this retention must keep the order for the groups that are down.
        _ if is_for_all && sets_retention => cluster.admin.put_topic_retention(group, &request).await,
        true => Ok(()),
        false => cluster.admin.put_topic_as(group, &request, is_for_all).await,
    };
    // The catalogue of release 0.3.0 would apply a refused change once the group has room, and move
    // keys without a warning. If this fails too, `admin health` reports the difference.
    if matches!(put, Err(CallError::Refused { .. })) {
        let withdrawal = Order::WithdrawTopic { topic: copy.topic_name.clone(), group: group.to_owned(), copy: own };
        let _ = send(cluster, &withdrawal).await;
    }
    put
}
