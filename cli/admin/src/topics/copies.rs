//! Reads and writes the copies of a topic's settings in the Raft groups.
//!
//! The catalogue comes first, because it also reaches the groups that are down. RocketMQ's requests
//! serve each group that the catalogue does not cover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ledgermq_client::{CallError, RouteProblem};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, RETENTION_MS};
use ledgermq_protocol::topic::{MESSAGE_TYPE, TopicConfig};

use crate::catalogue::{self, Order};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::placement::{self, GroupState};

/// The attribute that makes a topic store each message once.
pub(super) const DEDUP: &str = "dedup";

/// Maximum wait for a response without which a command can go on.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of leaders that are asked for the layout. One of them may have just died.
const LAYOUT_ASKS_MAX: usize = 2;

/// A topic's settings, by broker name.
pub(super) type Copies = BTreeMap<String, TopicConfig>;

/// The Raft groups of the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Groups {
    /// The broker names that may get new queues.
    pub(super) open: BTreeSet<String>,
    /// The broker names that are draining or retired.
    pub(super) closed: BTreeSet<String>,
    /// The broker names that may hold messages: all listed, active and draining ones.
    pub(super) holding: Vec<String>,
    /// The ordering group, if the cluster has one and it is out of reach.
    pub(super) missing_orderer: Option<String>,
    /// The broker names that are not listed while the ordering group is out of reach. Only a longer
    /// retention reaches them later.
    pub(super) missed: Vec<String>,
}

impl Groups {
    pub(super) async fn read(cluster: &Cluster) -> Result<Groups> {
        let listed = cluster.brokers().await?;
        let holding = Vec::from_iter(listed.keys().cloned());
        let mut groups = Groups { open: holding.iter().cloned().collect(), holding, ..Groups::default() };
        for leader in listed.values().filter_map(|broker| broker.leader_addr()).take(LAYOUT_ASKS_MAX) {
            let Some(overview) = placement::glance(&cluster.checkup, leader).await else { continue };
            let ordering = overview.ordering_group;
            if overview.reports.nodes.is_empty() && !catalogue::serves(cluster, listed.get(&ordering)).await {
                groups.missing_orderer = Some(ordering);
            }
            for (name, group) in overview.layout.groups {
                if matches!(group.state, GroupState::Active | GroupState::Draining) && !listed.contains_key(&name) {
                    groups.holding.push(name.clone());
                    groups.missed.extend(groups.missing_orderer.is_some().then(|| name.clone()));
                }
                match group.state {
                    GroupState::Founding(_) => {}
                    GroupState::Active if groups.missed.contains(&name) => {}
                    GroupState::Active => drop(groups.open.insert(name)),
                    GroupState::Draining | GroupState::Retired => {
                        groups.open.remove(&name);
                        groups.closed.insert(name);
                    }
                }
            }
            break;
        }
        Ok(groups)
    }
}

/// Returns the type of a topic's messages, in upper case.
pub(super) fn message_type(copy: &TopicConfig) -> &str {
    copy.attributes.get(MESSAGE_TYPE).map_or("NORMAL", String::as_str)
}

pub(super) fn deduplicates(copy: &TopicConfig) -> bool {
    copy.attributes.get(DEDUP).is_some_and(|value| value == "true")
}

/// Returns the result of a call, or `None` if the call fails or is slow.
pub(super) async fn if_prompt<T, E>(call: impl Future<Output = Result<T, E>>) -> Option<T> {
    tokio::time::timeout(PROMPT_TIMEOUT, call).await.ok()?.ok()
}

/// Returns a topic's copies. Without a catalogue, the Raft groups in `needed` must respond, or all
/// if it is empty. Any other group must respond only if no copy is known without it.
pub(super) async fn read(cluster: &Cluster, name: &str, needed: &[String]) -> Result<Copies> {
    let recorded = catalogue::topic(cluster, name).await?;
    complete(cluster, name, needed, recorded, &routed(cluster, name).await?).await
}

/// Adds the copies that the Raft groups report to those that the catalogue has `recorded`.
async fn complete(
    cluster: &Cluster,
    name: &str,
    needed: &[String],
    recorded: Option<Copies>,
    routed: &[String],
) -> Result<Copies> {
    let admin = &cluster.admin;
    let (mut copies, asked) = match recorded {
        Some(recorded) => (recorded, Vec::new()),
        None if needed.is_empty() => (Copies::new(), cluster.broker_names().await?),
        None => (Copies::new(), needed.to_vec()),
    };
    for broker in &asked {
        copies.extend(admin.topic_config(broker, name).await?.map(|copy| (broker.clone(), copy)));
    }
    // The catalogue lacks retry topics, and the copies of groups below its format level.
    let mut others = routed.to_vec();
    others.retain(|broker| !asked.contains(broker) && !copies.contains_key(broker));
    for (at, broker) in others.iter().enumerate() {
        let asking = admin.topic_config(broker, name);
        let is_last_hope = copies.is_empty() && at + 1 == others.len();
        let copy = if is_last_hope { asking.await? } else { if_prompt(asking).await.flatten() };
        copies.extend(copy.map(|copy| (broker.clone(), copy)));
    }
    Ok(copies)
}

/// Returns the Raft groups in a topic's route.
async fn routed(cluster: &Cluster, name: &str) -> Result<Vec<String>> {
    match cluster.admin.route(name).await {
        Err(CallError::NoRoute(RouteProblem::TopicNotExist(_))) => Ok(Vec::new()),
        route => Ok(route?.data().queue_datas.iter().map(|queues| queues.broker_name.clone()).collect()),
    }
}

/// The result of a search for all copies of a topic.
pub(super) struct Search {
    pub(super) copies: Copies,
    /// The Raft groups that have not responded, and have no copy in the catalogue or the route.
    /// A silent group may have got the topic, and died before its report to the catalogue.
    pub(super) silent: Vec<String>,
}

impl From<Copies> for Search {
    fn from(copies: Copies) -> Self {
        Search { copies, silent: Vec::new() }
    }
}

/// Like [`read`], but asks each Raft group without a known copy: those in `needed`, or all if that
/// is empty. A group must respond if the route has it, or if no catalogue speaks for it.
pub(super) async fn search(cluster: &Cluster, name: &str, needed: &[String], groups: &Groups) -> Result<Search> {
    let recorded = catalogue::topic(cluster, name).await?;
    // Only this answer counts. A catalogue that returns a moment later has not been read.
    let is_catalogued = recorded.is_some() && !names::is_group_topic(name);
    let routed = routed(cluster, name).await?;
    let mut copies = complete(cluster, name, needed, recorded, &routed).await?;
    let mut unknown = BTreeSet::from_iter(needed.iter().cloned());
    if needed.is_empty() {
        unknown.extend(groups.holding.iter().chain(&routed).cloned());
    }
    unknown.retain(|broker| !copies.contains_key(broker));
    let (unlikely, likely): (Vec<_>, Vec<_>) =
        unknown.into_iter().partition(|broker| is_catalogued && !routed.contains(broker));
    for broker in likely {
        match current_copy(cluster, &broker, name).await {
            Ok(copy) => copies.extend(copy.map(|copy| (broker, copy))),
            Err(source) => return Err(Error::OldMessagesUnknown { broker_name: broker, source }),
        }
    }
    let answers = join_all(unlikely.iter().map(|broker| if_prompt(current_copy(cluster, broker, name)))).await;
    let mut silent = Vec::new();
    for (broker, answer) in unlikely.into_iter().zip(answers) {
        match answer {
            Some(copy) => copies.extend(copy.map(|copy| (broker, copy))),
            None => silent.push(broker),
        }
    }
    Ok(Search { copies, silent })
}

/// Returns a Raft group's copy. Fails if the group has no leader, because any member answers for
/// the settings, and a stale one may not know the topic yet.
async fn current_copy(cluster: &Cluster, broker: &str, name: &str) -> Result<Option<TopicConfig>, CallError> {
    // Only a leader counts messages. Its refusal, such as for an unknown topic, is an answer too.
    if let Err(error) = cluster.admin.old_messages(broker, name, Cutoff::All).await
        && matches!(error.code(), None | Some(ResponseCode::SERVICE_NOT_AVAILABLE | ResponseCode::SYSTEM_BUSY))
    {
        return Err(error);
    }
    cluster.admin.topic_config(broker, name).await
}

/// The Raft groups that have not stored their copy of a topic.
pub(super) struct Unwritten {
    /// The groups that are down, and get their copy when they return.
    down: Vec<String>,
    /// The groups that have failed, each with its error.
    failed: BTreeMap<String, CallError>,
}

impl Unwritten {
    pub(super) fn contains(&self, broker: &String) -> bool {
        self.down.contains(broker) || self.failed.contains_key(broker)
    }

    /// Returns the groups that are down, or the error of the first group that has failed.
    pub(super) fn check(self) -> Result<Vec<String>> {
        self.failed.into_values().next().map_or(Ok(self.down), |error| Err(error.into()))
    }
}

/// The Raft groups for which the operator means a change.
#[derive(Debug, Clone, Default)]
pub(super) struct Intent {
    /// Whether the command names no Raft group.
    pub(super) is_for_all: bool,
    /// The broker names that the command names, if it sets the retention.
    pub(super) retention_for: Option<Vec<String>>,
}

/// Stores copies of a topic.
pub(super) async fn write(cluster: &Cluster, name: &str, copies: &Copies, intent: &Intent) -> Result<Unwritten> {
    let Intent { is_for_all, retention_for } = intent.clone();
    let sets_all_retentions = is_for_all && retention_for.is_some();
    let order = Order::PutTopic { topic: name.to_owned(), groups: copies.clone(), retention_for };
    let outcome = catalogue::order(cluster, &order).await?;
    let mut failed = BTreeMap::new();
    // A failure does not end the loop, because a later group's copy may have to be taken back too.
    for (broker, copy) in copies.iter().filter(|(broker, _)| !outcome.covers(broker)) {
        let put = match cluster.admin.topic_config(broker, name).await {
            // Even a group with this retention must keep the order for the groups that are down.
            Ok(own) if sets_all_retentions => {
                cluster.admin.put_topic_retention(broker, &with_removals(copy, own.as_ref())).await
            }
            Ok(own) if own.as_ref() != Some(copy) => {
                cluster.admin.put_topic_as(broker, &with_removals(copy, own.as_ref()), is_for_all).await
            }
            read => read.map(drop),
        };
        // After any other error, the group may still carry out the catalogue's order.
        if matches!(put, Err(CallError::Refused { .. })) {
            // If this fails too, `admin health` reports that the group has not converged.
            let _ = take_back(cluster, name, broker).await;
        }
        failed.extend(put.err().map(|error| (broker.clone(), error)));
    }
    Ok(Unwritten { down: outcome.down.into_iter().filter(|broker| copies.contains_key(broker)).collect(), failed })
}

/// Returns the settings that turn a Raft group's `own` copy into `wanted`. RocketMQ's request keeps
/// an attribute unless it names the removal.
fn with_removals(wanted: &TopicConfig, own: Option<&TopicConfig>) -> TopicConfig {
    let (mut request, has_retention) =
        (wanted.clone(), |copy: &TopicConfig| copy.attributes.contains_key(RETENTION_MS));
    if own.is_some_and(has_retention) && !has_retention(wanted) {
        request.attributes.insert(format!("-{RETENTION_MS}"), String::new());
    }
    request
}

/// Resets the catalogue to the copy that a Raft group has. A refused change would otherwise take
/// effect once the group has room, and move keys without a warning.
async fn take_back(cluster: &Cluster, name: &str, broker: &str) -> Result<()> {
    let copy = cluster.admin.topic_config(broker, name).await?;
    let order = Order::WithdrawTopic { topic: name.to_owned(), group: broker.to_owned(), copy };
    catalogue::order(cluster, &order).await.map(drop)
}

/// Deletes a topic in one Raft group.
pub(super) async fn delete(cluster: &Cluster, name: &str, broker: &str) -> Result<()> {
    let order = Order::DeleteTopic { topic: name.to_owned(), groups: vec![broker.to_owned()] };
    if !catalogue::order(cluster, &order).await?.covers(broker) {
        cluster.admin.delete_topic_on(broker, name).await?;
    }
    Ok(())
}

/// Deletes a topic in all Raft groups, and returns the groups that are down. Such a group deletes
/// the topic when it runs again.
pub(super) async fn delete_all(cluster: &Cluster, name: &str) -> Result<Vec<String>> {
    let outcome = catalogue::order(cluster, &Order::DeleteTopic { topic: name.to_owned(), groups: Vec::new() }).await?;
    for broker in cluster.broker_names().await?.iter().filter(|broker| !outcome.covers(broker)) {
        cluster.admin.delete_topic_on(broker, name).await?;
    }
    cluster.admin.delete_topic_route(name).await;
    Ok(outcome.down)
}
