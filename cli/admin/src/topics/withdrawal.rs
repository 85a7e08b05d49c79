//! The effects on topics when their Raft group stops taking sends.

use ledgermq_client::{CallError, RouteProblem};
use ledgermq_protocol::route::PERM_WRITE;

use super::key_moves::{KeyMoves, key_moves};
use super::readers;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::losses::{Loss, Preview};

/// The topics whose producers notice that a Raft group takes no more sends.
#[derive(Debug, Clone, Default)]
pub struct Withdrawal {
    /// The topics that no other Raft group takes sends for.
    pub homeless: Vec<String>,
    /// The ordered topics whose keys move to other queues.
    pub key_moves: Vec<KeyMoves>,
    /// The messages that the group's deletion would lose at this moment. A retirement waits until
    /// they are gone.
    pub losses: Vec<Loss>,
}

impl Withdrawal {
    /// Looks at all topics of users, and changes nothing.
    pub async fn plan(cluster: &Cluster, broker: &str) -> Result<Withdrawal> {
        let (mut withdrawal, mut held) = (Withdrawal::default(), Vec::new());
        for topic in super::list_of_users(cluster).await? {
            let route = match cluster.admin.route(&topic).await {
                // The topic was deleted meanwhile.
                Err(CallError::NoRoute(RouteProblem::TopicNotExist(_))) => continue,
                route => route?,
            };
            if route.data().queue_datas.iter().any(|queues| queues.broker_name == broker) {
                held.push(topic.clone());
            }
            let writable =
                route.data().queue_datas.iter().filter(|it| it.write_queue_nums > 0 && it.perm & PERM_WRITE != 0);
            match writable.partition::<Vec<_>, _>(|queues| queues.broker_name == broker) {
                (own, _) if own.is_empty() => {}
                (_, others) if others.is_empty() => withdrawal.homeless.push(topic),
                _ => withdrawal.key_moves.extend(key_moves(cluster, &topic, broker).await?),
            }
        }
        withdrawal.losses = Preview::of(&held, |topic| loss_in(cluster, broker, topic)).await.losses;
        Ok(withdrawal)
    }
}

async fn loss_in(cluster: &Cluster, broker: &str, topic: &str) -> Result<Vec<Loss>> {
    let report = readers::report(cluster, broker, topic, false).await?;
    Ok(vec![report.loss.clone().unwrap_or_else(|| readers::of_older_release(topic, &report))])
}
