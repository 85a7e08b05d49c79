//! Sums up topics and consumer groups over all Raft groups.
//!
//! A Raft group that is down does not fail a census. The result names it instead, so that nobody
//! takes a partial sum for the whole.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_client::CallError;
pub use ledgermq_protocol::census::{GroupDetails, GroupRow, Lag, TopicDetails, TopicRow};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::cluster::Cluster;
use crate::concurrent;
use crate::error::{Error, Result};

/// A result to which some Raft groups may have added nothing.
#[derive(Debug, Clone, Default)]
pub struct Partial<T> {
    /// The answers of the other Raft groups.
    pub known: T,
    /// The Raft groups that have not answered, each with the reason.
    pub silent: BTreeMap<String, CallError>,
}

impl<T> Partial<BTreeMap<String, T>> {
    /// Returns the silent Raft groups, and those of `groups` that were not asked.
    pub(crate) fn unheard<'a>(&'a self, groups: impl Iterator<Item = &'a String>) -> Vec<String> {
        let all = BTreeSet::from_iter(groups.chain(self.silent.keys()));
        all.into_iter().filter(|name| !self.known.contains_key(*name)).cloned().collect()
    }
}

/// Puts a question to each of the Raft groups. Fails if one of them denies access.
pub(crate) async fn ask_each<'a, T, F: Future<Output = Result<T, CallError>>>(
    broker_names: &'a [String],
    ask: impl Fn(&'a str) -> F,
) -> Result<Partial<BTreeMap<String, T>>> {
    let mut all = Partial { known: BTreeMap::new(), silent: BTreeMap::new() };
    let answers = concurrent::all(broker_names.iter().map(String::as_str).map(ask)).await;
    for (name, answer) in broker_names.iter().zip(answers) {
        match answer {
            Ok(answer) => drop(all.known.insert(name.clone(), answer)),
            Err(error) if error.is_denied() => return Err(error.into()),
            Err(error) => drop(all.silent.insert(name.clone(), error)),
        }
    }
    Ok(all)
}

/// Returns the users' topics in the Raft groups `broker_names`, sorted by name.
pub async fn topics(cluster: &Cluster, broker_names: &[String]) -> Result<Partial<Vec<TopicRow>>> {
    let Partial { known, silent } = ask_each(broker_names, |name| cluster.admin.topic_census(name)).await?;
    Ok(Partial { known: merged(known.into_values().flatten().collect(), |row| &row.name, add_topic), silent })
}

/// Returns the users' consumer groups in the Raft groups `broker_names`, sorted by name.
pub async fn groups(cluster: &Cluster, broker_names: &[String]) -> Result<Partial<Vec<GroupRow>>> {
    let Partial { known, silent } = ask_each(broker_names, |name| cluster.admin.group_census(name)).await?;
    Ok(Partial { known: merged(known.into_values().flatten().collect(), |row| &row.name, add_group), silent })
}

/// Returns a topic's queues and consumer groups, by broker name.
pub async fn topic(cluster: &Cluster, topic: &str) -> Result<Partial<BTreeMap<String, TopicDetails>>> {
    let broker_names = holders(cluster, topic).await?;
    let mut details = ask_each(&broker_names, |name| cluster.admin.topic_details(name, topic)).await?;
    // A route may list a Raft group for a moment after the topic's deletion there.
    details.silent.retain(|_, error| error.code() != Some(ResponseCode::TOPIC_NOT_EXIST));
    Ok(details)
}

/// Returns a consumer group's progress, by broker name. Fails if no Raft group knows the group.
pub async fn group(cluster: &Cluster, group: &str) -> Result<Partial<BTreeMap<String, GroupDetails>>> {
    let broker_names = match cluster.broker_names().await {
        // A name server before release 0.4.0 shows a user without a right on the cluster only the
        // route of its group's retries.
        Err(error) if error.is_denied() => match holders(cluster, &names::retry_topic(group)).await {
            Err(other) if !other.is_denied() => return Err(error),
            holders => holders?,
        },
        listed => listed?,
    };
    let details = ask_each(&broker_names, |name| cluster.admin.group_details(name, group)).await?;
    if details.silent.is_empty() && !details.known.values().any(|it| it.exists) {
        return Err(Error::Missing { noun: "consumer group", names: vec![group.to_owned()] });
    }
    Ok(details)
}

/// Returns the broker names that have a topic.
pub(crate) async fn holders(cluster: &Cluster, topic: &str) -> Result<Vec<String>> {
    Ok(cluster.admin.route(topic).await?.data().queue_datas.iter().map(|it| it.broker_name.clone()).collect())
}

/// Adds a topic's figures in another Raft group to `sum`.
pub fn add_topic(sum: &mut TopicRow, other: &TopicRow) {
    sum.queues = sum.queues.saturating_add(other.queues);
    sum.messages = sum.messages.saturating_add(other.messages);
    sum.per_second += other.per_second;
}

/// Adds a consumer group's figures in another Raft group to `sum`.
pub fn add_group(sum: &mut GroupRow, other: &GroupRow) {
    sum.lag.add(other.lag);
    sum.per_second += other.per_second;
    // A member connects to each Raft group of its topics.
    sum.members = sum.members.max(other.members);
    sum.dead_letters = sum.dead_letters.saturating_add(other.dead_letters);
    sum.deleted = sum.deleted.saturating_add(other.deleted);
    sum.unnoted = sum.unnoted.saturating_add(other.unnoted);
}

fn merged<T>(mut rows: Vec<T>, name: fn(&T) -> &String, add: fn(&mut T, &T)) -> Vec<T> {
    rows.sort_by(|a, b| name(a).cmp(name(b)));
    rows.dedup_by(|later, first| (name(later) == name(first)).then(|| add(first, later)).is_some());
    rows.shrink_to_fit();
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member that is connected to three Raft groups must count once, and the oldest lag wins.
    #[test]
    fn a_consumer_groups_rows_become_one() {
        let row = |name: &str, messages, behind_ms| {
            let mut row = GroupRow::default();
            (row.name, row.lag, row.members) = (name.to_owned(), Lag { messages, behind_ms }, 2);
            (row.deleted, row.unnoted) = (messages, messages);
            row
        };
        let rows = vec![row("b", 1, 900), row("a", 5, 10), row("b", 2, 30), row("b", 4, 0)];
        assert_eq!(merged(rows, |row| &row.name, add_group), [row("a", 5, 10), row("b", 7, 900)]);
    }
}
