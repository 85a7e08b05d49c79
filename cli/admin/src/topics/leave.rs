//! Takes a topic out of one Raft group.
//!
//! ```text
//! stop the sends there --> wait for the consumers --> delete
//! ```
//! The sends stop first, or a message could arrive between the last look and the deletion.
//! Below format level 4, old routes must expire too, or a send would create the topic there again.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ledgermq_net::wait::Wait;
use ledgermq_protocol::readers::TopicReaders;
use ledgermq_protocol::retention::topic_retention_ms;
use ledgermq_protocol::route::PERM_WRITE;
use ledgermq_protocol::topic::TopicConfig;
use tokio::time::sleep;

use super::copies::{self, Copies, if_prompt};
use super::key_moves::KeyMoves;
use super::readers::{self, Readers};
use crate::catalogue::{self, Item, Order, Survey};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::losses::{self, Loss, Purpose};
use crate::settings;

/// Time within which official clients fetch a new route, with a margin.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(32);

/// A topic counts as having producers for this time after its last message.
const IN_USE_TIME: Duration = Duration::from_secs(10 * 60);

/// A plan to take a topic out of one Raft group.
#[derive(Debug, Clone)]
pub struct Leave {
    /// The plan's effect on the topic's order, if it has any.
    pub key_moves: Option<KeyMoves>,
    /// The messages that an immediate deletion would lose.
    pub loss: Loss,
    topic: String,
    broker: String,
    copy: TopicConfig,
    others: Vec<String>,
    survey: Survey,
}

impl Leave {
    /// Looks at the topic, and changes nothing.
    pub async fn plan(cluster: &Cluster, topic: &str, broker: &str) -> Result<Leave> {
        let (topic, broker) = (topic.to_owned(), broker.to_owned());
        let (survey, before) = copies::read(cluster, &topic, std::slice::from_ref(&broker)).await?;
        let mut after = before.clone();
        let copy = match after.remove(&broker) {
            None if before.is_empty() => return Err(Error::Missing { noun: "topic", names: vec![topic] }),
            None => return Err(Error::TopicNotInGroup { topic, broker }),
            Some(_) if after.is_empty() => return Err(Error::LastGroupOfTopic { topic, broker }),
            Some(copy) => copy,
        };
        let key_moves = KeyMoves::of(cluster, &topic, &survey, &before, &after).await;
        let others = after.into_keys().collect();
        let leave = Leave { key_moves, loss: Loss::default(), topic, broker, copy, others, survey };
        Ok(Leave { loss: leave.look(cluster).await, ..leave })
    }

    /// Fails if an immediate deletion would lose messages.
    pub fn check(&self) -> Result<()> {
        let (topic, broker, loss) = (self.topic.clone(), self.broker.clone(), obstacles(&self.loss));
        match self.loss.history {
            _ if self.loss.is_harmless() => Ok(()),
            0 => Err(Error::WouldLose { topic, broker, loss }),
            _ => Err(Error::WouldLoseHistory { topic, broker, loss }),
        }
    }

    async fn look(&self, cluster: &Cluster) -> Loss {
        let mut readers = Readers::ask(cluster, &self.topic, &self.others, false).await;
        let Ok(own) = self.own_report(cluster).await else {
            let mut unknown = Loss::new(&self.topic);
            unknown.silent.push(self.broker.clone());
            return unknown;
        };
        // A silent Raft group may know a further consumer group, which matters only with messages.
        if own.messages == 0 {
            readers.silent.clear();
        }
        readers.reports.insert(self.broker.clone(), own);
        readers.loss(&self.topic, |broker| broker == self.broker)
    }

    /// Asks the Raft group that the topic leaves. Release 0.3.0 reports no history, but keeps one
    /// for each topic that outlasts the log.
    async fn own_report(&self, cluster: &Cluster) -> Result<TopicReaders> {
        let mut report = readers::report(cluster, &self.broker, &self.topic, true).await?;
        if let (None, Some(of_topic_ms)) = (&report.loss, topic_retention_ms(&self.copy.attributes)) {
            let settings = settings::of_group(cluster, &self.broker).await?;
            let of_log_ms = settings.get("retention_ms").and_then(|ms| ms.parse::<u64>().ok()).unwrap_or(0);
            let mut loss = readers::of_older_release(&self.topic, &report);
            loss.history = if (1..of_topic_ms).contains(&of_log_ms) { loss.messages } else { 0 };
            report.loss = Some(loss);
        }
        Ok(report)
    }

    /// Takes the topic out. Waits for the consumers for `wait`, or discards the unread messages
    /// and the history if `wait` is `None`. Calls `on_pause` before it waits for the clients'
    /// routes to expire.
    pub async fn execute(
        &self,
        cluster: &Cluster,
        wait: Option<Duration>,
        on_pause: impl FnOnce(Duration),
    ) -> Result<()> {
        let mut wait = wait.map(|timeout| Wait::up_to(timeout, "the consumers of the leaving queues"));
        let closed = TopicConfig { perm: self.copy.perm & !PERM_WRITE, ..self.copy.clone() };
        let (topic, groups) = (self.topic.clone(), Copies::from([(self.broker.clone(), closed.clone())]));
        self.order(cluster, &self.copy, Order::PutTopic { topic, groups, retention_for: None, names_groups: true })
            .await?;
        if !self.survey.checks_orders() && self.may_be_created_again(cluster).await {
            on_pause(ROUTE_AGE_MAX);
            sleep(ROUTE_AGE_MAX).await;
        }
        while let Some(wait) = &mut wait {
            let mut loss = self.look(cluster).await;
            if loss.is_harmless() {
                break;
            }
            let (topic, broker, text) = (self.topic.clone(), self.broker.clone(), obstacles(&loss));
            // No consumer's progress ends a history.
            loss.history = 0;
            if loss.is_harmless() {
                return Err(Error::HistoryStays { topic, broker, loss: text });
            }
            if wait.pause().await.is_err() {
                return Err(Error::NotLeftYet { topic, broker, loss: text });
            }
        }
        let deletion = Order::DeleteTopic { topic: self.topic.clone(), groups: vec![self.broker.clone()] };
        self.order(cluster, &closed, deletion).await
    }

    /// Gives an order, if the leaving copy is still the `expected` one and is not the topic's last.
    /// Somebody may have let the sends return, or taken the topic out of the other groups.
    async fn order(&self, cluster: &Cluster, expected: &TopicConfig, order: Order) -> Result<()> {
        for _ in 0..catalogue::PLANS_MAX {
            let (survey, copies) = copies::read(cluster, &self.topic, std::slice::from_ref(&self.broker)).await?;
            let is_same =
                |copy: &TopicConfig| if order.deletes() { copy.perm == expected.perm } else { copy == expected };
            if survey.checks_orders() && (copies.len() < 2 || !copies.get(&self.broker).is_some_and(is_same)) {
                break;
            }
            let outcome = catalogue::carry_out(cluster, &survey, &order).await?;
            if outcome.outdated.is_empty() {
                return catalogue::check(outcome)?.missed.pop().map_or(Ok(()), |group| Err(Error::Missed(group)));
            }
        }
        Err(Error::ChangedMeanwhile(Item::Topic(self.topic.clone())))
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

fn obstacles(loss: &Loss) -> String {
    losses::text(std::slice::from_ref(loss), Purpose::Obstacle)
}
