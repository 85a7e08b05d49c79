//! Moves the offsets of a consumer group, with a preview and a way back.

use std::str::FromStr;

use ledgermq_client::{ResetEffect, ResetTo};

use crate::cluster::Cluster;
use crate::concurrent;
use crate::error::{Error, Result};
use crate::losses::Loss;
use crate::messages::by_id;

/// A consumer group's offset in one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueOffset {
    /// The broker name of the queue.
    pub broker_name: String,
    /// The id of the queue.
    pub queue: u32,
    /// The offset of the next message to consume.
    pub offset: u64,
}

impl std::fmt::Display for QueueOffset {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}={}", self.broker_name, self.queue, self.offset)
    }
}

impl FromStr for QueueOffset {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = || {
            let (queue, offset) = text.rsplit_once('=')?;
            let (broker_name, queue) = queue.rsplit_once(':')?;
            Some(Self { broker_name: broker_name.to_owned(), queue: queue.parse().ok()?, offset: offset.parse().ok()? })
        };
        parts().ok_or_else(|| Error::NotQueueOffset(text.to_owned()))
    }
}

/// Where a reset moves a group in a topic.
#[derive(Debug, Clone)]
pub enum Target {
    /// Behind all stored messages.
    End,
    /// To the first message stored at or after this time, in ms since 1970.
    TimeMs(i64),
    /// To the message with this id. The other queues move to the time at which it was stored.
    Message(String),
    /// To an offset in one queue.
    Queue {
        /// The queue's broker name. It may be left out if only one broker name has the topic.
        broker_name: Option<String>,
        /// The id of the queue.
        queue: u32,
        /// The offset of the next message to consume.
        offset: u64,
    },
    /// To these offsets, such as those of [`way_back`]. Other queues stay unchanged.
    Offsets(Vec<QueueOffset>),
    /// To the offsets of this other consumer group.
    Group(String),
}

/// A planned reset of a group's offsets in one topic.
#[derive(Debug, Clone)]
pub struct Reset {
    group: String,
    topic: String,
    to: Vec<ResetTo>,
    /// The reset's effect on each queue, at the time of the plan.
    pub preview: Vec<ResetEffect>,
}

impl Reset {
    /// Asks the brokers what the reset would do, and changes nothing.
    pub async fn plan(cluster: &Cluster, group: &str, topic: &str, target: Target) -> Result<Reset> {
        if !matches!(target, Target::Queue { .. } | Target::Offsets(_)) {
            // A reset reaches only the queues in the route.
            let unlisted = cluster.unlisted_holders(topic).await;
            if !unlisted.is_empty() {
                return Err(Error::Unlisted(unlisted));
            }
        }
        let to = resolved(cluster, topic, target).await?;
        let mut reset = Reset { group: group.to_owned(), topic: topic.to_owned(), to, preview: Vec::new() };
        reset.preview = reset.send(cluster, true).await?;
        Ok(reset)
    }

    /// Returns the messages that the reset would skip.
    pub fn loss(&self) -> Loss {
        let mut loss = Loss::new(&self.topic);
        loss.unread.insert(self.group.clone(), self.preview.iter().map(ResetEffect::skipped).sum());
        loss
    }

    /// Moves the offsets, and returns what has changed in each queue.
    pub async fn execute(&self, cluster: &Cluster) -> Result<Vec<ResetEffect>> {
        self.send(cluster, false).await
    }

    async fn send(&self, cluster: &Cluster, dry_run: bool) -> Result<Vec<ResetEffect>> {
        let send = |to| cluster.admin.reset_offsets_with_effects(&self.group, &self.topic, to, dry_run);
        let effects = concurrent::all(self.to.iter().map(send)).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(effects.into_iter().flatten().collect())
    }
}

/// Returns the offsets that undo a reset. Queues in which the group had no offset cannot be
/// restored.
pub fn way_back(effects: &[ResetEffect]) -> Vec<QueueOffset> {
    let changes = |reset: &&ResetEffect| reset.offsets.from != Some(reset.offsets.to) || reset.dropped > 0;
    effects.iter().filter(changes).filter_map(before).collect()
}

/// Converts a target into the resets that brokers understand.
async fn resolved(cluster: &Cluster, topic: &str, target: Target) -> Result<Vec<ResetTo>> {
    match target {
        Target::End => Ok(vec![ResetTo::End]),
        Target::TimeMs(time_ms) => Ok(vec![ResetTo::Time(time_ms)]),
        Target::Message(id) => {
            by_id(cluster, topic, &id).await?;
            Ok(vec![ResetTo::Message(id)])
        }
        Target::Queue { broker_name, queue, offset } => {
            let broker_name = match broker_name {
                Some(name) => name,
                None => match &cluster.admin.route(topic).await?.data().queue_datas[..] {
                    [only] => only.broker_name.clone(),
                    several => return Err(Error::SeveralBrokers { topic: topic.to_owned(), count: several.len() }),
                },
            };
            Ok(vec![ResetTo::Offset { broker_name, queue, offset }])
        }
        Target::Offsets(places) => kept(cluster, topic, places).await,
        Target::Group(group) => {
            // A dry-run reset reports the source group's current offsets without changing them.
            let of_source = cluster.admin.reset_offsets_with_effects(&group, topic, &ResetTo::End, true).await?;
            let places: Vec<QueueOffset> = of_source.iter().filter_map(before).collect();
            if places.is_empty() {
                return Err(Error::NoOffsets { group, topic: Some(topic.to_owned()) });
            }
            kept(cluster, topic, places).await
        }
    }
}

/// Returns the first message that the group had not consumed before the reset, or `None` if it had
/// no offset in that queue. The offset itself lies behind the unacknowledged popped messages.
fn before(reset: &ResetEffect) -> Option<QueueOffset> {
    let (broker_name, queue) = (reset.offsets.broker_name.clone(), reset.offsets.queue);
    Some(QueueOffset { broker_name, queue, offset: reset.first_unconsumed? })
}

/// Converts queue offsets into the targets of an offset reset. An offset whose message was deleted
/// by retention becomes the queue's minimum offset.
async fn kept(cluster: &Cluster, topic: &str, places: Vec<QueueOffset>) -> Result<Vec<ResetTo>> {
    let mut first = std::collections::BTreeMap::new();
    let mut names: Vec<&str> = places.iter().map(|place| place.broker_name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    for name in names {
        let stats = cluster.admin.topic_stats(name, topic).await?;
        let queues = stats.offset_table.into_iter();
        first.extend(queues.map(|(queue, ends)| ((queue.broker_name, queue.queue_id), ends.min_offset)));
    }
    let to = places.into_iter().map(|QueueOffset { broker_name, queue, offset }| {
        let min = first.get(&(broker_name.clone(), queue as i32)).copied().unwrap_or(0);
        ResetTo::Offset { broker_name, queue, offset: offset.max(min.max(0) as u64) }
    });
    Ok(to.collect())
}
