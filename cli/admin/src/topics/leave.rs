//! Takes a topic out of one Raft group.
//!
//! ```text
//! stop the sends there --> let old routes expire --> wait for the consumers --> delete
//! ```
//! The sends stop first, or a message could arrive between the last look and the deletion.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ledgermq_net::wait::Wait;
use ledgermq_protocol::route::PERM_WRITE;
use ledgermq_protocol::topic::TopicConfig;
use serde::Serialize;
use tokio::time::sleep;

use super::copies::{self, Copies, Groups, if_prompt};
use super::key_moves::KeyMoves;
use super::readers::{self, Readers, listed};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Time within which official clients fetch a new route, with a margin.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(32);

/// A topic counts as having producers for this time after its last message.
const IN_USE_TIME: Duration = Duration::from_secs(10 * 60);

/// The messages that would be lost with a topic's queues in one Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Unread {
    /// The consumer groups that have unread messages there, with the numbers of those.
    pub by_group: BTreeMap<String, u64>,
    /// Number of retained messages, if the topic has no consumer group.
    pub without_reader: u64,
    /// Number of delayed and half messages that may still enter the queues.
    pub waiting: u64,
    /// The Raft groups that have not responded.
    pub silent: Vec<String>,
}

impl Unread {
    /// Whether no message would be lost.
    pub fn is_empty(&self) -> bool {
        *self == Unread::default()
    }
}

impl fmt::Display for Unread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Unread { by_group, without_reader, waiting, silent } = self;
        let parts = [
            (!by_group.is_empty()).then(|| format!("unread messages of {}", listed(by_group))),
            (*without_reader > 0).then(|| format!("{without_reader} messages that no consumer group has read")),
            (*waiting > 0).then(|| format!("up to {waiting} delayed or undecided messages")),
            (!silent.is_empty()).then(|| format!("unknown messages, since {} does not respond", silent.join(", "))),
        ];
        f.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join("; "))
    }
}

/// A plan to take a topic out of one Raft group.
#[derive(Debug, Clone)]
pub struct Leave {
    /// What the plan does to the topic's order, if it does anything.
    pub key_moves: Option<KeyMoves>,
    /// The messages that an immediate deletion would lose.
    pub unread: Unread,
    topic: String,
    broker: String,
    copy: TopicConfig,
    others: Vec<String>,
}

impl Leave {
    /// Looks at the topic, and changes nothing.
    pub async fn plan(cluster: &Cluster, topic: &str, broker: &str) -> Result<Leave> {
        let (topic, broker) = (topic.to_owned(), broker.to_owned());
        let before = copies::read(cluster, &topic, std::slice::from_ref(&broker)).await?;
        let mut after = before.clone();
        let copy = match after.remove(&broker) {
            None if before.is_empty() => return Err(Error::Missing { noun: "topic", names: vec![topic] }),
            None => return Err(Error::TopicNotInGroup { topic, broker }),
            Some(_) if after.is_empty() => return Err(Error::LastGroupOfTopic { topic, broker }),
            Some(copy) => copy,
        };
        let key_moves = KeyMoves::of(cluster, &topic, &Groups::read(cluster).await?, &before, &after).await;
        let others = after.into_keys().collect();
        let leave = Leave { key_moves, unread: Unread::default(), topic, broker, copy, others };
        Ok(Leave { unread: leave.look(cluster).await, ..leave })
    }

    /// Fails if an immediate deletion would lose messages.
    pub fn check(&self) -> Result<()> {
        if self.unread.is_empty() {
            return Ok(());
        }
        Err(Error::WouldLose {
            topic: self.topic.clone(),
            broker: self.broker.clone(),
            unread: self.unread.to_string(),
        })
    }

    async fn look(&self, cluster: &Cluster) -> Unread {
        let mut readers = Readers::ask(cluster, &self.topic, &self.others).await;
        let Ok(own) = readers::report(cluster, &self.broker, &self.topic, true).await else {
            return Unread { silent: vec![self.broker.clone()], ..Unread::default() };
        };
        let (messages, waiting) = (own.messages, own.waiting);
        readers.reports.insert(self.broker.clone(), own);
        let sums = readers.summed(|broker| broker == self.broker);
        let without_reader = if sums.is_empty() { messages } else { 0 };
        let by_group = sums.into_iter().map(|(group, it)| (group, it.unread)).filter(|(_, unread)| *unread > 0);
        // Another Raft group may know a consumer group that has never reached this one.
        let silent = if messages > 0 { readers.silent } else { Vec::new() };
        Unread { by_group: by_group.collect(), without_reader, waiting, silent }
    }

    /// Takes the topic out. Waits for the consumers for `wait`, or discards the unread messages if
    /// `wait` is `None`. Calls `on_pause` before it waits for the clients' routes to expire.
    pub async fn execute(
        &self,
        cluster: &Cluster,
        wait: Option<Duration>,
        on_pause: impl FnOnce(Duration),
    ) -> Result<()> {
        let mut wait = wait.map(|timeout| Wait::up_to(timeout, "the consumers of the leaving queues"));
        let closed = TopicConfig { perm: self.copy.perm & !PERM_WRITE, ..self.copy.clone() };
        copies::write(cluster, &self.topic, &Copies::from([(self.broker.clone(), closed)]), &copies::Intent::default())
            .await?
            .check()?;
        if self.may_be_created_again(cluster).await {
            on_pause(ROUTE_AGE_MAX);
            sleep(ROUTE_AGE_MAX).await;
        }
        while let Some(wait) = &mut wait {
            let unread = self.look(cluster).await;
            if unread.is_empty() {
                break;
            }
            if wait.pause().await.is_err() {
                let (topic, broker) = (self.topic.clone(), self.broker.clone());
                return Err(Error::NotLeftYet { topic, broker, unread: unread.to_string() });
            }
        }
        copies::delete(cluster, &self.topic, &self.broker).await
    }

    /// Whether a producer with an old route is likely to send to the Raft group, which would then
    /// create the topic automatically.
    async fn may_be_created_again(&self, cluster: &Cluster) -> bool {
        let Some(stats) = if_prompt(cluster.admin.topic_stats(&self.broker, &self.topic)).await else { return false };
        let last_ms = stats.offset_table.values().map(|ends| ends.last_update_timestamp).max().unwrap_or(0);
        let last = UNIX_EPOCH + Duration::from_millis(last_ms.max(0).unsigned_abs());
        let settings = if_prompt(cluster.admin.settings(&self.broker)).await.unwrap_or_default();
        last + IN_USE_TIME > SystemTime::now() && settings.get("autoCreateTopicEnable").is_none_or(|it| it != "false")
    }
}
