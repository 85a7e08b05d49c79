//! Finds the copies of a topic's settings in the Raft groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ledgermq_client::{CallError, RouteProblem};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::Cutoff;
use ledgermq_protocol::topic::{MESSAGE_TYPE, TopicConfig};

use crate::catalogue::{self, Survey};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// The attribute that makes a topic store each message once.
pub(super) const DEDUP: &str = "dedup";

/// Maximum wait for a response without which a command can go on.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic's settings, by broker name.
pub(super) type Copies = BTreeMap<String, TopicConfig>;

/// Returns the type of a topic's messages, in upper case.
pub(super) fn message_type(copy: &TopicConfig) -> &str {
    copy.attributes.get(MESSAGE_TYPE).map_or("NORMAL", String::as_str)
}

pub(crate) fn deduplicates(copy: &TopicConfig) -> bool {
    copy.attributes.get(DEDUP).is_some_and(|value| value == "true")
}

/// Returns the result of a call, or `None` if the call fails or is slow.
pub(super) async fn if_prompt<T, E>(call: impl Future<Output = Result<T, E>>) -> Option<T> {
    tokio::time::timeout(PROMPT_TIMEOUT, call).await.ok()?.ok()
}

/// Returns a topic's copies. Without a catalogue, the Raft groups in `needed` must respond, or all
/// if it is empty. Any other group must respond only if no copy is known without it.
pub(super) async fn read(cluster: &Cluster, name: &str, needed: &[String]) -> Result<(Survey, Copies)> {
    let survey = catalogue::survey(cluster, &[name.to_owned()]).await?;
    let copies = complete(cluster, &survey, name, needed, &routed(cluster, name).await?).await?;
    Ok((survey, copies))
}

/// Adds the copies that the Raft groups report to those that the survey has.
async fn complete(
    cluster: &Cluster,
    survey: &Survey,
    name: &str,
    needed: &[String],
    routed: &[String],
) -> Result<Copies> {
    let admin = &cluster.admin;
    let (mut copies, asked) = match survey.copies_of(name) {
        Some(recorded) => (recorded, Vec::new()),
        None if needed.is_empty() => (Copies::new(), cluster.broker_names().await?),
        None => (Copies::new(), needed.to_vec()),
    };
    for broker in &asked {
        copies.extend(admin.topic_config(broker, name).await?.map(|copy| (broker.clone(), copy)));
    }
    // The catalogue lacks retry topics, and the copies of groups below its format level.
    let mut others = routed.to_vec();
    others.retain(|broker| !asked.contains(broker) && !copies.contains_key(broker));
    others.retain(|broker| !survey.down.contains(broker) || copies.is_empty());
    for (at, broker) in others.iter().enumerate() {
        let asking = admin.topic_config(broker, name);
        let is_last_hope = copies.is_empty() && at + 1 == others.len();
        let copy = if is_last_hope { asking.await? } else { if_prompt(asking).await.flatten() };
        copies.extend(copy.map(|copy| (broker.clone(), copy)));
    }
    Ok(copies)
}

/// Returns the Raft groups in a topic's route.
async fn routed(cluster: &Cluster, name: &str) -> Result<Vec<String>> {
    match cluster.admin.route(name).await {
        Err(CallError::NoRoute(RouteProblem::TopicNotExist(_))) => Ok(Vec::new()),
        route => Ok(route?.data().queue_datas.iter().map(|queues| queues.broker_name.clone()).collect()),
    }
}

/// The result of a search for all copies of a topic.
pub(super) struct Search {
    pub(super) copies: Copies,
    /// The Raft groups that have not responded, and have no copy in the catalogue or the route.
    /// A silent group may have got the topic, and died before its report to the catalogue.
    pub(super) silent: Vec<String>,
}

impl From<Copies> for Search {
    fn from(copies: Copies) -> Self {
        Search { copies, silent: Vec::new() }
    }
}

/// Like [`read`], but asks each Raft group without a known copy: those in `needed`, or all if that
/// is empty, except the `spared` ones. A group must respond if the route has it, or if no
/// catalogue speaks for it.
pub(super) async fn search(
    cluster: &Cluster,
    survey: &Survey,
    name: &str,
    needed: &[String],
    spared: &[String],
) -> Result<Search> {
    let is_catalogued = survey.topics.is_some() && !names::is_group_topic(name);
    let routed = routed(cluster, name).await?;
    let mut copies = complete(cluster, survey, name, needed, &routed).await?;
    let mut unknown = BTreeSet::from_iter(needed.iter().cloned());
    if needed.is_empty() {
        unknown.extend(survey.up.union(&survey.down).filter(|broker| !spared.contains(broker)).chain(&routed).cloned());
    }
    unknown.retain(|broker| !copies.contains_key(broker));
    let (unlikely, likely): (Vec<_>, Vec<_>) =
        unknown.into_iter().partition(|broker| is_catalogued && !routed.contains(broker));
    for broker in likely {
        match current_copy(cluster, &broker, name).await {
            Ok(copy) => copies.extend(copy.map(|copy| (broker, copy))),
            Err(source) => return Err(Error::OldMessagesUnknown { broker_name: broker, source }),
        }
    }
    let (mut silent, unlikely): (Vec<_>, Vec<_>) =
        unlikely.into_iter().partition(|broker| survey.down.contains(broker));
    let answers = join_all(unlikely.iter().map(|broker| if_prompt(current_copy(cluster, broker, name)))).await;
    for (broker, answer) in unlikely.into_iter().zip(answers) {
        match answer {
            Some(copy) => copies.extend(copy.map(|copy| (broker, copy))),
            None => silent.push(broker),
        }
    }
    Ok(Search { copies, silent })
}

/// Returns a Raft group's copy. Fails if the group has no leader, because any member answers for
/// the settings, and a stale one may not know the topic yet.
async fn current_copy(cluster: &Cluster, broker: &str, name: &str) -> Result<Option<TopicConfig>, CallError> {
    // Only a leader counts messages. Its refusal, such as for an unknown topic, is an answer too.
    if let Err(error) = cluster.admin.old_messages(broker, name, Cutoff::All).await
        && matches!(error.code(), None | Some(ResponseCode::SERVICE_NOT_AVAILABLE | ResponseCode::SYSTEM_BUSY))
    {
        return Err(error);
    }
    cluster.admin.topic_config(broker, name).await
}
