//! The consumer groups of a topic, over all its Raft groups.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_protocol::readers::{Reader, TopicReaders};
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::copies::if_prompt;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::lag;
use crate::losses::Loss;

/// The reports of a topic's Raft groups about the topic's consumer groups.
#[derive(Debug, Clone, Default)]
pub(super) struct Readers {
    /// The reports, by broker name.
    pub(super) reports: BTreeMap<String, TopicReaders>,
    /// The Raft groups that have not reported.
    pub(super) silent: Vec<String>,
}

impl Readers {
    /// Asks the Raft groups `brokers`. `with_waiting` includes retries, delayed and half messages.
    pub(super) async fn ask(cluster: &Cluster, topic: &str, brokers: &[String], with_waiting: bool) -> Readers {
        let mut all = Readers::default();
        for broker in brokers {
            match if_prompt(report(cluster, broker, topic, with_waiting)).await {
                Some(report) => drop(all.reports.insert(broker.clone(), report)),
                None => all.silent.push(broker.clone()),
            }
        }
        all
    }

    /// Returns the consumer groups that read in order.
    pub(super) fn ordered(&self) -> BTreeSet<String> {
        let readers = self.reports.values().flat_map(|report| &report.readers);
        readers.filter(|(_, reader)| reader.is_ordered).map(|(group, _)| group.clone()).collect()
    }

    /// Returns what would be lost with the topic's queues in the Raft groups that `counts` selects.
    pub(super) fn loss(&self, topic: &str, counts: impl Fn(&str) -> bool) -> Loss {
        let groups = BTreeSet::from_iter(self.reports.values().flat_map(|report| report.readers.keys()));
        let mut sum = Loss::new(topic);
        for (_, report) in self.reports.iter().filter(|(broker, _)| counts(broker)) {
            let mut loss = report.loss.clone().unwrap_or_else(|| of_older_release(topic, report));
            // A consumer group without offsets in a Raft group has read nothing there.
            for group in groups.iter().filter(|group| !report.readers.contains_key(**group)) {
                loss.unread.insert((*group).clone(), report.messages);
                loss.without_reader = 0;
            }
            sum.add(loss);
        }
        sum.unread.retain(|_, count| *count > 0);
        sum.silent.clone_from(&self.silent);
        sum
    }
}

/// Converts the report of a release that counts no losses.
pub(super) fn of_older_release(topic: &str, report: &TopicReaders) -> Loss {
    let mut loss = Loss::new(topic);
    (loss.messages, loss.waiting) = (report.messages, report.waiting);
    loss.unread = report.readers.iter().map(|(group, reader)| (group.clone(), reader.unread)).collect();
    loss.without_reader = if report.readers.is_empty() { report.messages } else { 0 };
    loss
}

/// Asks one Raft group for the consumer groups of a topic.
pub(super) async fn report(cluster: &Cluster, broker: &str, topic: &str, with_waiting: bool) -> Result<TopicReaders> {
    match cluster.admin.topic_readers(broker, topic, with_waiting).await {
        Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
            from_statistics(cluster, broker, topic).await
        }
        report => Ok(report?),
    }
}

/// Builds the report of an older release, which tells neither queue locks nor waiting messages.
async fn from_statistics(cluster: &Cluster, broker: &str, topic: &str) -> Result<TopicReaders> {
    let (admin, mut report) = (&cluster.admin, TopicReaders::default());
    let queues = admin.topic_stats(broker, topic).await?.offset_table;
    report.messages = super::Status { queues, rate: 0.0 }.messages();
    let settings = admin.subscription_groups(broker).await?;
    for (group, all) in admin.progress_of_all(broker).await?.consume_stats_list.iter().flatten() {
        let is_ordered = settings.get(group).is_some_and(|it| it.consume_message_orderly);
        for (_, place) in all.iter().flat_map(|stats| &stats.offset_table).filter(|(queue, _)| queue.topic == topic) {
            let reader = report.readers.entry(group.clone()).or_insert(Reader::new(0, is_ordered));
            reader.unread += lag::of_queue(place).max(0).unsigned_abs();
        }
    }
    Ok(report)
}
