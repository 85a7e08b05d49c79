//! Checks whether topics and consumer groups exist. Brokers do not report typos: they confirm the
//! deletion of any name and return empty lists for unknown names.

use std::collections::BTreeSet;

use ledgermq_client::CallError;
use ledgermq_protocol::names;

use crate::catalogue::{self, Survey};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// The topic or consumer group names given to a command, split into existing and unknown ones.
#[derive(Debug, Clone)]
pub struct Names {
    /// The names that exist.
    pub known: Vec<String>,
    unknown: Vec<String>,
    /// The kind of the named things, as shown in error messages: "topic" or "consumer group".
    noun: &'static str,
    /// The cluster at the moment of the lookup.
    pub(crate) survey: Survey,
}

impl Names {
    /// Splits `names` into existing and unknown ones. If a leader did not respond, all names count
    /// as existing, and the command itself reports the outcome.
    fn new(
        noun: &'static str,
        survey: Survey,
        names: &[String],
        unknown: Result<BTreeSet<&String>, CallError>,
    ) -> Result<Names> {
        let unknown = match unknown {
            Err(CallError::GaveUp { .. }) => BTreeSet::new(),
            other => other?,
        };
        let (unknown, known) = names.iter().cloned().partition(|name| unknown.contains(name));
        Ok(Names { known, unknown, noun, survey })
    }

    /// Fails unless all names exist.
    pub fn check(&self) -> Result<()> {
        if self.unknown.is_empty() {
            Ok(())
        } else {
            Err(Error::Missing { noun: self.noun, names: self.unknown.clone() })
        }
    }
}

/// Looks up which of the topics exist.
pub async fn topics(cluster: &Cluster, topics: &[String]) -> Result<Names> {
    let survey = catalogue::survey(cluster, topics).await?;
    let broker_names = Vec::from_iter(survey.up.iter().cloned());
    let unknown = async {
        let mut unknown = BTreeSet::new();
        for topic in topics {
            // The catalogue also knows the topics of a Raft group that is down.
            let is_recorded = survey.copies_of(topic).is_some_and(|copies| !copies.is_empty());
            if !is_recorded && !has_topic(cluster, &broker_names, topic).await? {
                unknown.insert(topic);
            }
        }
        Ok(unknown)
    };
    let unknown = unknown.await;
    Names::new("topic", survey, topics, unknown)
}

/// Looks up which of the consumer groups exist. A group exists while it has settings or offsets.
/// With `with_messages`, it also counts as existing if only its retry or dead-letter topic is left.
pub async fn consumer_groups(cluster: &Cluster, groups: &[String], with_messages: bool) -> Result<Names> {
    let survey = catalogue::survey(cluster, &[]).await?;
    let broker_names = Vec::from_iter(survey.up.iter().cloned());
    let unknown = async {
        let mut unknown: BTreeSet<&String> = groups.iter().collect();
        for broker_name in &broker_names {
            let listed = cluster.admin.subscription_groups(broker_name).await?;
            unknown.retain(|group| !listed.contains_key(*group));
        }
        for group in unknown.clone() {
            if has_remains(cluster, &broker_names, group, with_messages).await? {
                unknown.remove(group);
            }
        }
        Ok(unknown)
    };
    Names::new("consumer group", survey, groups, unknown.await)
}

async fn has_remains(
    cluster: &Cluster,
    broker_names: &[String],
    group: &str,
    with_messages: bool,
) -> Result<bool, CallError> {
    for broker_name in broker_names {
        if !cluster.admin.progress(broker_name, group, None).await?.offset_table.is_empty() {
            return Ok(true);
        }
    }
    Ok(with_messages
        && (has_topic(cluster, broker_names, &names::retry_topic(group)).await?
            || has_topic(cluster, broker_names, &names::dlq_topic(group)).await?))
}

async fn has_topic(cluster: &Cluster, broker_names: &[String], topic: &str) -> Result<bool, CallError> {
    for broker_name in broker_names {
        if cluster.admin.topic_config(broker_name, topic).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
