//! Reads and changes the cluster's catalogue, through which a change also reaches the Raft groups
//! that are down or are added later.
//!
//! The catalogue may be out of reach, or the cluster may be too old for one. Callers then use
//! RocketMQ's requests to each group, which also report why a change is refused.

use std::collections::BTreeMap;

pub use ledgermq_catalogue::{Order, Outcome};
use ledgermq_client::CallError;
use ledgermq_protocol::route::BrokerData;
use ledgermq_protocol::topic::TopicConfig;

use crate::cluster::Cluster;
use crate::error::Result;

/// Maximum number of nodes that are tried. Any node passes a request on to the ordering group.
const NODES_MAX: usize = 3;

/// Carries out an order. The caller must still change each group that the outcome does not
/// [cover](Outcome::covers).
pub async fn order(cluster: &Cluster, order: &Order) -> Result<Outcome> {
    let body = &serde_json::to_value(order).expect("an order has only text keys");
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
pub(crate) async fn serves(cluster: &Cluster, listed: Option<&BrokerData>) -> bool {
    let Some(address) = listed.and_then(BrokerData::leader_addr) else { return false };
    let name = listed.map(|broker| &broker.broker_name);
    match cluster.checkup.nodes.node_status(address).await {
        Ok(node) => node.groups.iter().any(|status| Some(&status.broker_name) == name && status.is_leader()),
        // The user may lack the right to read a status.
        Err(error) => error.code().is_some(),
    }
}

/// Returns a topic's settings by Raft group, or `None` if no catalogue is within reach.
pub async fn topic(cluster: &Cluster, name: &str) -> Result<Option<BTreeMap<String, TopicConfig>>> {
    ask_any(cluster, |address| async move { cluster.admin.catalogue_topic(&address, name).await }).await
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
            Err(error @ CallError::GaveUp { cause: ledgermq_client::Cause::Request(_), .. }) => {
                unanswered = unanswered.or(error.outcome_unknown().then_some(error));
            }
            Err(_) => return Ok(None),
        }
        // A silent leader may have a successor by now.
        brokers = cluster.brokers().await.unwrap_or(brokers);
    }
    unanswered.map_or(Ok(None), |error| Err(error.into()))
}
