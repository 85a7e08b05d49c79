//! Counts and deletes the old messages of a topic.

use std::collections::BTreeMap;

use ledgermq_client::CallError;
use ledgermq_protocol::loss::WithLosses;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, OldMessages};

use super::copies::{self, Search};
use crate::catalogue;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::losses::Loss;

/// Counts a topic's old messages in one Raft group, with what their deletion would lose.
pub(super) async fn count(
    cluster: &Cluster,
    broker: &str,
    topic: &str,
    cutoff: Cutoff,
) -> Result<(OldMessages, Loss), CallError> {
    let WithLosses { counts, losses } = cluster.admin.old_messages_with_losses(broker, topic, cutoff).await?;
    let of_older_release = || {
        let mut loss = Loss::new(topic);
        (loss.messages, loss.unread) = (counts.messages, counts.unread.clone());
        loss
    };
    let loss = losses.and_then(|mut losses| losses.pop()).unwrap_or_else(of_older_release);
    Ok((counts, loss))
}

/// A planned deletion of a topic's old messages. Messages that are stored after the plan stay.
#[derive(Debug, Clone)]
pub struct Purge {
    /// The messages, by broker name.
    pub found: BTreeMap<String, OldMessages>,
    /// The loss that the purge causes on all broker names.
    pub loss: Loss,
    /// The broker names that have not responded, and are not known to have the topic.
    pub silent: Vec<String>,
}

impl Purge {
    /// Counts the messages on `brokers`, or on all of the topic's broker names if that is empty.
    /// Fails unless all of them respond.
    pub async fn plan(cluster: &Cluster, topic: &str, brokers: &[String], cutoff: Cutoff) -> Result<Purge> {
        let survey = catalogue::survey(cluster, &[topic.to_owned()]).await?;
        let Search { copies, silent } = copies::search(cluster, &survey, topic, brokers, &[]).await?;
        if copies.is_empty() {
            return Err(Error::Missing { noun: "topic", names: vec![topic.to_owned()] });
        }
        if let Some(broker) = brokers.iter().find(|broker| !copies.contains_key(*broker) && !silent.contains(broker)) {
            return Err(Error::TopicNotIn { topic: topic.to_owned(), broker_name: broker.clone() });
        }
        let (mut found, mut loss) = (BTreeMap::new(), Loss::new(topic));
        // A silent group that the operator has named is asked again, and may fail the command.
        let (asked, silent) =
            if brokers.is_empty() { (copies.into_keys().collect(), silent) } else { (brokers.to_vec(), Vec::new()) };
        for broker in asked {
            match count(cluster, &broker, topic, cutoff).await {
                Ok((old, lost)) => {
                    found.insert(broker, old);
                    loss.add(lost);
                }
                Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                    return Err(Error::TooOldToPurge(broker));
                }
                Err(error) if is_final(&error) => return Err(error.into()),
                Err(source) => return Err(Error::OldMessagesUnknown { broker_name: broker, source }),
            }
        }
        Ok(Purge { found, loss, silent })
    }

    /// Deletes the counted messages. The Raft groups get their requests in turn.
    pub async fn execute(&self, cluster: &Cluster) -> Result<()> {
        for (broker, old) in self.found.iter().filter(|(_, old)| old.messages > 0) {
            match cluster.admin.purge_topic(broker, &old.purge).await {
                Ok(()) => {}
                Err(error) if is_final(&error) => return Err(error.into()),
                Err(source) => return Err(Error::PurgeStopped { broker_name: broker.clone(), source }),
            }
        }
        Ok(())
    }
}

/// Whether every Raft group would refuse the request, however often it is repeated.
fn is_final(error: &CallError) -> bool {
    matches!(error.code(), Some(ResponseCode::NO_PERMISSION | ResponseCode::INVALID_PARAMETER))
}
