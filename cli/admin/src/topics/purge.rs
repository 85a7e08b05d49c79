//! Counts and deletes the old messages of a topic.

use std::collections::BTreeMap;
use std::fmt;

use ledgermq_client::CallError;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, OldMessages};

use super::copies::{self, Groups, Search};
use super::readers;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// The messages that a command deletes.
#[derive(Debug, Clone, Default)]
pub struct Loss {
    /// Number of the messages.
    pub messages: u64,
    /// The consumer groups that have not consumed some of the messages, each with that number.
    pub unread: BTreeMap<String, u64>,
}

impl Loss {
    /// Adds up the reports of a topic's Raft groups.
    pub(super) fn of<'a>(reports: impl IntoIterator<Item = &'a OldMessages>) -> Loss {
        let mut loss = Loss::default();
        for report in reports {
            loss.messages += report.messages;
            report.unread.iter().for_each(|(group, count)| *loss.unread.entry(group.clone()).or_default() += count);
        }
        loss
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.messages, if self.messages == 1 { "message" } else { "messages" })?;
        if self.unread.is_empty() { Ok(()) } else { write!(f, ", unread by {}", readers::listed(&self.unread)) }
    }
}

/// A planned deletion of a topic's old messages. Messages that are stored after the plan stay.
#[derive(Debug, Clone)]
pub struct Purge {
    /// The messages, by broker name.
    pub found: BTreeMap<String, OldMessages>,
    /// The broker names that have not responded, and are not known to have the topic.
    pub silent: Vec<String>,
}

impl Purge {
    /// Counts the messages on `brokers`, or on all of the topic's broker names if that is empty.
    /// Fails unless all of them respond.
    pub async fn plan(cluster: &Cluster, topic: &str, brokers: &[String], cutoff: Cutoff) -> Result<Purge> {
        let Search { copies, silent } = copies::search(cluster, topic, brokers, &Groups::read(cluster).await?).await?;
        if copies.is_empty() {
            return Err(Error::Missing { noun: "topic", names: vec![topic.to_owned()] });
        }
        if let Some(broker) = brokers.iter().find(|broker| !copies.contains_key(*broker) && !silent.contains(broker)) {
            return Err(Error::TopicNotIn { topic: topic.to_owned(), broker_name: broker.clone() });
        }
        let mut found = BTreeMap::new();
        // A silent group that the operator has named is asked again, and may fail the command.
        let (asked, silent) =
            if brokers.is_empty() { (copies.into_keys().collect(), silent) } else { (brokers.to_vec(), Vec::new()) };
        for broker in asked {
            match cluster.admin.old_messages(&broker, topic, cutoff).await {
                Ok(old) => drop(found.insert(broker, old)),
                Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                    return Err(Error::TooOldToPurge(broker));
                }
                Err(error) if is_final(&error) => return Err(error.into()),
                Err(source) => return Err(Error::OldMessagesUnknown { broker_name: broker, source }),
            }
        }
        Ok(Purge { found, silent })
    }

    /// Returns the messages on all broker names.
    pub fn loss(&self) -> Loss {
        Loss::of(self.found.values())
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
