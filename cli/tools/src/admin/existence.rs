//! Checks whether topics and consumer groups exist. Brokers do not report typos: they confirm the
//! deletion of any name and return empty lists for unknown names.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use ledgermq_client::CallError;
use ledgermq_protocol::names;

use super::session::Session;

/// The topic or consumer group names given to a command, split into existing and unknown ones.
pub(super) struct Names {
    pub(super) known: Vec<String>,
    unknown: Vec<String>,
    /// What the names stand for, as shown in error messages: "topic" or "consumer group".
    noun: &'static str,
}

impl Names {
    /// Splits `names` into existing and unknown ones. If a leader did not respond, all names count
    /// as existing, and the command itself reports the outcome.
    fn new(noun: &'static str, names: &[String], unknown: Result<BTreeSet<&String>, CallError>) -> Result<Names> {
        let unknown = match unknown {
            Err(CallError::GaveUp { .. }) => BTreeSet::new(),
            other => other?,
        };
        let (unknown, known) = names.iter().cloned().partition(|name| unknown.contains(name));
        Ok(Names { known, unknown, noun })
    }

    /// Fails unless all names exist.
    pub(super) fn check(&self) -> Result<()> {
        let (noun, names) = (self.noun, self.unknown.join(", "));
        ensure!(self.unknown.len() < 2, "{noun}s {names} do not exist");
        ensure!(self.unknown.is_empty(), "{noun} {names} does not exist");
        Ok(())
    }
}

pub(super) async fn topics(session: &Session, topics: &[String]) -> Result<Names> {
    let broker_names = session.cluster.broker_names().await?;
    let unknown = async {
        let mut unknown = BTreeSet::new();
        for topic in topics {
            if !has_topic(session, &broker_names, topic).await? {
                unknown.insert(topic);
            }
        }
        Ok(unknown)
    };
    Names::new("topic", topics, unknown.await)
}

/// Looks up which of the consumer groups exist. A group exists while it has settings or offsets.
/// With `with_messages`, it also counts as existing if only its retry or dead-letter topic is left.
pub(super) async fn consumer_groups(session: &Session, groups: &[String], with_messages: bool) -> Result<Names> {
    let broker_names = session.cluster.broker_names().await?;
    let unknown = async {
        let mut unknown: BTreeSet<&String> = groups.iter().collect();
        for broker_name in &broker_names {
            let listed = session.cluster.admin.subscription_groups(broker_name).await?;
            unknown.retain(|group| !listed.contains_key(*group));
        }
        for group in unknown.clone() {
            if has_remains(session, &broker_names, group, with_messages).await? {
                unknown.remove(group);
            }
        }
        Ok(unknown)
    };
    Names::new("consumer group", groups, unknown.await)
}

async fn has_remains(
    session: &Session,
    broker_names: &[String],
    group: &str,
    with_messages: bool,
) -> Result<bool, CallError> {
    for broker_name in broker_names {
        if !session.cluster.admin.progress(broker_name, group, None).await?.offset_table.is_empty() {
            return Ok(true);
        }
    }
    Ok(with_messages
        && (has_topic(session, broker_names, &names::retry_topic(group)).await?
            || has_topic(session, broker_names, &names::dlq_topic(group)).await?))
}

async fn has_topic(session: &Session, broker_names: &[String], topic: &str) -> Result<bool, CallError> {
    for broker_name in broker_names {
        if session.cluster.admin.topic_config(broker_name, topic).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
