//! Lists, shows, creates, spreads, purges and deletes topics.
//!
//! Each Raft group of a topic has its own *copy* of the topic's settings.

mod change;
mod copies;
mod key_moves;
mod leave;
mod purge;
mod readers;
mod retention;
mod withdrawal;

use std::collections::BTreeMap;

use ledgermq_protocol::json::object_map::QueueMap;
use ledgermq_protocol::names;
use ledgermq_protocol::route::BrokerData;
use ledgermq_protocol::stats::TopicOffset;
use serde::Serialize;

pub(crate) use self::change::QUEUES;
pub use self::change::{Change, Plan, Saved, Unreached};
pub(crate) use self::copies::deduplicates;
pub use self::key_moves::{KeyMoves, key_moves};
pub use self::leave::Leave;
pub use self::purge::Purge;
pub use self::retention::Retention;
pub use self::withdrawal::Withdrawal;
use crate::catalogue::{self, Order, Outcome};
use crate::cluster::Cluster;
use crate::concurrent;
use crate::error::Result;
use crate::existence::{self, Names};
use crate::losses::{Loss, Preview};

/// The values of the topic attribute `message.type`, in lower case.
pub const MESSAGE_TYPES: [&str; 6] = ["normal", "fifo", "delay", "transaction", "priority", "mixed"];

/// Returns the names of all topics, sorted.
pub async fn list(cluster: &Cluster) -> Result<Vec<String>> {
    let mut topics = cluster.admin.topics().await?;
    topics.sort_unstable();
    Ok(topics)
}

/// Returns the Raft groups that are out of reach together with the ordering group. They may still
/// run beyond a partition.
pub async fn missed_groups(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(catalogue::survey(cluster, &[]).await?.missed())
}

/// Like [`list`], without the topics that brokers and consumer groups have for themselves.
pub async fn list_of_users(cluster: &Cluster) -> Result<Vec<String>> {
    let listed = cluster.brokers().await?;
    let is_own = |name: &str| {
        let names_broker = |it: &BrokerData| {
            [&it.broker_name, &it.cluster, &names::reply_topic(&it.cluster)].iter().any(|own| *own == name)
        };
        names::is_system_topic(name) || names::is_group_topic(name) || listed.values().any(names_broker)
    };
    Ok(list(cluster).await?.into_iter().filter(|name| !is_own(name)).collect())
}

/// The part of a topic on one broker name.
#[derive(Debug, Clone, Serialize)]
pub struct Placement {
    /// The broker name.
    pub broker_name: String,
    /// Number of queues that consumers read.
    pub read_queues: i32,
    /// Number of queues that producers write to.
    pub write_queues: i32,
    /// Permission bits: 4 read, 2 write.
    pub perm: i32,
    /// The address of the serving leader, if there is one.
    pub leader: Option<String>,
    /// The type of the topic's messages, in lower case. `None` if the settings cannot be read.
    pub message_type: Option<String>,
    /// RocketMQ's setting `order`.
    pub order: bool,
    /// The topic's attributes.
    pub attributes: BTreeMap<String, String>,
}

/// Returns the settings and the leader on each broker name that has the topic.
pub async fn placements(cluster: &Cluster, name: &str) -> Result<Vec<Placement>> {
    let route = cluster.admin.route(name).await?;
    let listed = route.data().broker_datas.iter().map(|broker| (broker.broker_name.clone(), broker.clone()));
    let groups = cluster.checkup.groups(listed.collect()).await;
    let mut placements = Vec::new();
    for queues in &route.data().queue_datas {
        let leader = groups.iter().find(|group| group.name == queues.broker_name).and_then(|group| group.leader());
        // A user may have the right to a topic's route, but not to its settings.
        let copy = copies::if_prompt(cluster.admin.topic_config(&queues.broker_name, name)).await.flatten();
        placements.push(Placement {
            broker_name: queues.broker_name.clone(),
            read_queues: queues.read_queue_nums,
            write_queues: queues.write_queue_nums,
            perm: queues.perm,
            leader: leader.map(|leader| leader.address.clone()),
            message_type: copy.as_ref().map(|copy| copies::message_type(copy).to_lowercase()),
            order: copy.as_ref().is_some_and(|copy| copy.order),
            attributes: copy.map(|copy| copy.attributes).unwrap_or_default(),
        });
    }
    Ok(placements)
}

/// The contents of a topic, on all broker names.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// The offsets at both ends of each queue.
    pub queues: QueueMap<TopicOffset>,
    /// Messages stored per second.
    pub rate: f64,
}

impl Status {
    /// Returns the number of retained messages.
    pub fn messages(&self) -> u64 {
        self.queues.values().map(|ends| ends.max_offset - ends.min_offset).sum::<i64>().max(0) as u64
    }
}

/// Asks each broker name that has the topic for its queues.
pub async fn status(cluster: &Cluster, name: &str) -> Result<Status> {
    let route = cluster.admin.route(name).await?;
    let mut status = Status::default();
    for of in &route.data().queue_datas {
        let stats = cluster.admin.topic_stats(&of.broker_name, name).await?;
        status.queues.extend(stats.offset_table);
        status.rate += stats.topic_put_tps;
    }
    Ok(status)
}

/// A planned deletion of topics with all their messages.
#[derive(Debug, Clone)]
pub struct Deletion {
    /// The topics that were named.
    pub topics: Names,
}

impl Deletion {
    /// Looks up which of the topics exist, and changes nothing.
    pub async fn plan(cluster: &Cluster, names: &[String]) -> Result<Deletion> {
        Ok(Deletion { topics: existence::topics(cluster, names).await? })
    }

    /// Returns what the topics would lose.
    pub async fn preview(&self, cluster: &Cluster) -> Preview {
        Preview::of(&self.topics.known, |topic| loss_of(cluster, topic)).await
    }

    /// Deletes the topics that exist, and passes each to `on_deleted`. Then fails if any did not
    /// exist.
    pub async fn execute(&self, cluster: &Cluster, mut on_deleted: impl FnMut(&str, &Unreached)) -> Result<()> {
        let deletion = |name: &String| Order::DeleteTopic { topic: name.clone(), groups: Vec::new() };
        let (deletions, mut deleted) = (Vec::from_iter(self.topics.known.iter().map(deletion)), Vec::new());
        let note = |deletion: &Order, Outcome { down, missed, .. }: &Outcome| {
            if let Order::DeleteTopic { topic, .. } = deletion {
                deleted.push((
                    topic.clone(),
                    Unreached { down: down.clone(), missed: missed.clone(), silent: Vec::new() },
                ));
            }
        };
        let result = catalogue::delete(cluster, &self.topics.survey, &deletions, note).await;
        concurrent::all(deleted.iter().map(|(name, _)| cluster.admin.delete_topic_route(name))).await;
        deleted.iter().for_each(|(name, unreached)| on_deleted(name, unreached));
        result?;
        self.topics.check()
    }
}

async fn loss_of(cluster: &Cluster, topic: &str) -> Result<Vec<Loss>> {
    let brokers = Vec::from_iter(copies::read(cluster, topic, &[]).await?.1.into_keys());
    let mut loss = readers::Readers::ask(cluster, topic, &brokers, true).await.loss(topic, |_| true);
    if names::is_group_topic(topic) {
        // Only the route names the Raft groups with such a topic.
        loss.silent.extend(cluster.unlisted_holders(topic).await.into_iter().filter(|name| !brokers.contains(name)));
    }
    Ok(vec![loss])
}
