//! Lists, shows, creates and deletes topics.

use std::collections::BTreeMap;

use ledgermq_client::NewTopic;
use ledgermq_protocol::json::object_map::QueueMap;
use ledgermq_protocol::route::QueueData;
use ledgermq_protocol::stats::TopicOffset;
use ledgermq_protocol::topic::TopicConfig;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::error::Result;
use crate::existence::{self, Names};

/// Default number of queues per broker name for a new topic.
const QUEUES: i32 = 8;

/// Returns the names of all topics, sorted.
pub async fn list(cluster: &Cluster) -> Result<Vec<String>> {
    let mut topics = cluster.admin.topics().await?;
    topics.sort_unstable();
    Ok(topics)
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
}

/// Returns the queue counts and the leader on each broker name that has the topic.
pub async fn placements(cluster: &Cluster, name: &str) -> Result<Vec<Placement>> {
    let route = cluster.admin.route(name).await?;
    let listed = route.data().broker_datas.iter().map(|broker| (broker.broker_name.clone(), broker.clone()));
    let groups = cluster.checkup.groups(listed.collect()).await;
    let placement = |queues: &QueueData| {
        let group = groups.iter().find(|group| group.name == queues.broker_name);
        Placement {
            broker_name: queues.broker_name.clone(),
            read_queues: queues.read_queue_nums,
            write_queues: queues.write_queue_nums,
            perm: queues.perm,
            leader: group.and_then(|group| group.leader()).map(|leader| leader.address.clone()),
        }
    };
    Ok(route.data().queue_datas.iter().map(placement).collect())
}

/// What a topic holds, on all broker names.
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

    /// Deletes the topics that exist, and passes each to `on_deleted`. Then fails if any did not
    /// exist.
    pub async fn execute(&self, cluster: &Cluster, mut on_deleted: impl FnMut(&str)) -> Result<()> {
        for name in &self.topics.known {
            cluster.admin.delete_topic(name).await?;
            on_deleted(name);
        }
        self.topics.check()
    }
}

/// The settings of a new topic, or the changes to an existing one. What is not set stays as it is.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// Number of queues per broker name.
    pub queues: Option<i32>,
    /// The broker names to change. An empty list means all.
    pub brokers: Vec<String>,
    /// The value of the attribute `message.type`, in any case.
    pub message_type: Option<String>,
    /// The namespace that owns the topic.
    pub namespace: Option<String>,
    /// Whether each message is stored only once. Such a topic exists on a single broker name.
    pub dedup: bool,
    /// The time for which a message is remembered for duplicate detection, in ms.
    pub dedup_window_ms: Option<u64>,
    /// The memory limit for duplicate detection on each replica, in bytes.
    pub dedup_window_bytes: Option<u64>,
}

/// The result of [`save`].
#[derive(Debug, Clone)]
pub struct Saved {
    /// Number of queues per broker name.
    pub queues: i32,
    /// The broker names that have the change. An empty list means all.
    pub brokers: Vec<String>,
    /// The attributes that were set.
    pub attributes: BTreeMap<String, String>,
}

/// Creates a topic on each broker name that lacks it, and changes it on the others.
pub async fn save(cluster: &Cluster, name: &str, change: Change) -> Result<Saved> {
    let admin = &cluster.admin;
    let Change { queues, mut brokers, message_type, namespace, dedup, dedup_window_ms, dedup_window_bytes } = change;
    if dedup && brokers.is_empty() {
        brokers.extend(cluster.broker_names().await?.into_iter().next());
    }
    let names_owner = namespace.is_some();
    let attributes = [
        ("message.type", message_type.map(|name| name.to_uppercase())),
        ("namespace", namespace),
        ("dedup", dedup.then(|| "true".to_owned())),
        ("dedup.window.ms", dedup_window_ms.map(|ms| ms.to_string())),
        ("dedup.window.bytes", dedup_window_bytes.map(|bytes| bytes.to_string())),
    ];
    let attributes = attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let attributes: BTreeMap<String, String> = attributes.collect();
    let wanted = if brokers.is_empty() { cluster.broker_names().await? } else { brokers.clone() };
    let (mut most, mut having, mut lacking) = (None::<i32>, Vec::new(), Vec::new());
    for broker in wanted {
        let Some(now) = admin.topic_config(&broker, name).await? else {
            lacking.push(broker);
            continue;
        };
        let then = changed(&now, queues, &attributes);
        if then != now {
            admin.put_topic(&broker, &then).await?;
        }
        most = most.max(Some(then.write_queue_nums));
        having.push(broker);
    }
    // A new owner must not spread the topic: that would move the keys of its ordered messages.
    if names_owner && brokers.is_empty() && !having.is_empty() && !lacking.is_empty() {
        (brokers, lacking) = (having, Vec::new());
    }
    let queues = queues.or(most).unwrap_or(QUEUES);
    if !lacking.is_empty() {
        let mut topic = NewTopic::new(name, queues).with_broker_names(lacking);
        topic.attributes = attributes.clone();
        admin.create_topic(&topic).await?;
    }
    Ok(Saved { queues, brokers, attributes })
}

/// Returns the topic's settings with the requested changes applied.
fn changed(now: &TopicConfig, queues: Option<i32>, attributes: &BTreeMap<String, String>) -> TopicConfig {
    let mut then = now.clone();
    if let Some(queues) = queues {
        then.write_queue_nums = queues;
        // Never lower the number of read queues: the surplus queues may hold unread messages.
        then.read_queue_nums = now.read_queue_nums.max(queues);
    }
    then.attributes.extend(attributes.clone());
    then
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Running `create` on an existing topic must keep its other settings and leave all its queues
    /// readable.
    #[test]
    fn a_topic_keeps_what_is_not_named() {
        let now = TopicConfig { order: true, ..TopicConfig::new("orders", 16, 4) };
        assert_eq!(changed(&now, None, &BTreeMap::new()), now);
        let attributes = BTreeMap::from([("dedup".to_owned(), "true".to_owned())]);
        let with_one = TopicConfig { attributes: attributes.clone(), ..now.clone() };
        assert_eq!(changed(&now, None, &attributes), with_one);
        for (queues, read) in [(4, 16), (32, 32)] {
            let wanted = TopicConfig { write_queue_nums: queues, read_queue_nums: read, ..now.clone() };
            assert_eq!(changed(&now, Some(queues), &BTreeMap::new()), wanted);
        }
    }
}
