//! The effect of changed queues on an ordered topic. A key that moves to another queue can overtake
//! its earlier messages, unless they are consumed before the change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::time::Duration;

use ledgermq_net::wait::Wait;
use ledgermq_protocol::route::PERM_WRITE;
use ledgermq_protocol::topic::TopicConfig;
use serde::Serialize;

use super::copies::{self, Copies, message_type};
use super::readers::Readers;
use crate::catalogue::Survey;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::losses::{self, Loss, Purpose};

/// The keys that a change moves, and the consumer groups that may then get them out of order.
#[derive(Debug, Clone, Serialize)]
pub struct KeyMoves {
    /// The ordered topic.
    pub topic: String,
    /// Share of the keys of Remoting producers that go to another queue, in percent.
    pub remoting_percent: u32,
    /// The same share of the message groups of gRPC producers. `None` if the topic takes none.
    pub grpc_percent: Option<u32>,
    /// The consumer groups that depend on the order, with their numbers of unread messages.
    pub lagging: BTreeMap<String, u64>,
    /// The Raft groups whose consumer groups are unknown, because they have not responded.
    pub silent: Vec<String>,
    /// The ordering group, if it is out of reach. The keys of gRPC producers move when it returns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deferred_until: Option<String>,
    /// The ordered consumer groups, each with the added Raft groups that do not confirm its order.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unordered: BTreeMap<String, Vec<String>>,
    /// Whether the topic's settings say that it is ordered. All its consumer groups count then.
    #[serde(skip)]
    is_declared: bool,
    /// Whether the topic is known to be ordered. If not, a silent Raft group may know better.
    #[serde(skip)]
    is_ordered: bool,
    #[serde(skip)]
    brokers: Vec<String>,
}

/// Returns the keys that move when the Raft group `broker` stops taking the sends of a topic.
/// Returns `None` if the topic is not ordered, or no key moves.
pub async fn key_moves(cluster: &Cluster, topic: &str, broker: &str) -> Result<Option<KeyMoves>> {
    let (survey, before) = copies::read(cluster, topic, &[broker.to_owned()]).await?;
    let mut after = before.clone();
    after.remove(broker);
    Ok(KeyMoves::of(cluster, topic, &survey, &before, &after).await)
}

impl KeyMoves {
    /// Returns `None` if no key moves, or the topic is known not to be ordered.
    pub(super) async fn of(
        cluster: &Cluster,
        topic: &str,
        survey: &Survey,
        before: &Copies,
        after: &Copies,
    ) -> Option<KeyMoves> {
        let remoting_percent = Producers::Remoting.moving_percent(before, after, &survey.closed)?;
        let grpc_percent = Producers::Grpc.moving_percent(before, after, &survey.closed);
        let moves_grpc_keys = grpc_percent.is_some_and(|percent| percent > 0);
        if remoting_percent == 0 && !moves_grpc_keys {
            return None;
        }
        let mut moves = KeyMoves {
            topic: topic.to_owned(),
            remoting_percent,
            grpc_percent,
            lagging: BTreeMap::new(),
            silent: Vec::new(),
            unordered: BTreeMap::new(),
            deferred_until: if moves_grpc_keys { survey.missing_orderer.clone() } else { None },
            is_declared: before.values().any(declares_order),
            is_ordered: false,
            brokers: before.keys().cloned().collect(),
        };
        let readers = moves.look(cluster).await;
        moves.is_ordered = !readers.is_empty() || moves.is_declared;
        let added: Vec<_> = after.keys().filter(|broker| !before.contains_key(*broker)).collect();
        if !added.is_empty() {
            moves.find_unordered(cluster, &readers, &added).await;
        }
        // A silent Raft group may have the only consumer group that reads in order.
        let may_be_ordered = moves.is_ordered || !moves.silent.is_empty();
        may_be_ordered.then_some(moves)
    }

    /// Finds the `readers` that lose their order in the `added` Raft groups. A consumer group that
    /// only locks queues needs no setting.
    async fn find_unordered(&mut self, cluster: &Cluster, readers: &BTreeSet<String>, added: &[&String]) {
        let mut ordered = BTreeSet::new();
        for broker in &self.brokers {
            ordered.extend(ordered_in(cluster, broker, readers).await);
        }
        for &broker in added {
            let confirmed = ordered_in(cluster, broker, &ordered).await;
            for group in ordered.difference(&confirmed) {
                self.unordered.entry(group.clone()).or_default().push(broker.clone());
            }
        }
    }

    /// Updates the lagging consumer groups. Returns the consumer groups that read in order.
    async fn look(&mut self, cluster: &Cluster) -> BTreeSet<String> {
        let readers = Readers::ask(cluster, &self.topic, &self.brokers, false).await;
        let (ordered, mut lagging) = (readers.ordered(), readers.loss(&self.topic, |_| true).unread);
        lagging.retain(|group, _| self.is_declared || ordered.contains(group));
        (self.lagging, self.silent) = (lagging, readers.silent);
        ordered
    }

    /// Waits until no consumer group lags. Fails if that has not happened within `time`.
    pub async fn await_readers(&mut self, cluster: &Cluster, time: Duration) -> Result<()> {
        if let Some(group) = self.deferred_until.clone() {
            return Err(Error::KeysMoveLater { topic: self.topic.clone(), group });
        }
        let mut wait = Wait::up_to(time, format!("the consumers of {}", self.topic));
        loop {
            self.look(cluster).await;
            if self.lagging.is_empty() && self.silent.is_empty() {
                return Ok(());
            }
            if wait.pause().await.is_err() {
                return Err(Error::StillLagging { topic: self.topic.clone(), waited: time, lag: self.lag() });
            }
        }
    }

    fn lag(&self) -> String {
        let mut unread = Loss::new(&self.topic);
        unread.unread.clone_from(&self.lagging);
        let lagging = format!("The consumers lag: {}.", losses::text(&[unread], Purpose::Obstacle));
        let silent = format!("The consumer groups in {} are unknown.", self.silent.join(", "));
        match (self.lagging.is_empty(), self.silent.is_empty()) {
            (true, true) => "No consumer group has unread messages at the moment.".to_owned(),
            (false, true) => lagging,
            (true, false) => silent,
            (false, false) => format!("{lagging} {silent}"),
        }
    }
}

impl fmt::Display for KeyMoves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_ordered { "is" } else { "may be" };
        write!(f, "{} {verb} ordered, and the change moves {} % of its keys", self.topic, self.remoting_percent)?;
        if let Some(percent) = self.grpc_percent {
            write!(f, " ({percent} % for gRPC producers)")?;
        }
        write!(f, " to other queues. A new message can overtake the unread ones of its key. {}", self.lag())?;
        for (group, brokers) in &self.unordered {
            write!(
                f,
                " Consumer group {group} is not known as ordered in {}, so its order can break permanently: run \
                 `ledgermq admin subscription set {group} --ordered true`.",
                brokers.join(", ")
            )?;
        }
        match &self.deferred_until {
            Some(group) => write!(f, " The keys of gRPC producers move only when the ordering group {group} returns."),
            None => Ok(()),
        }
    }
}

/// Returns those consumer `groups` that a Raft group's settings order, or none if it is silent.
async fn ordered_in(cluster: &Cluster, broker: &str, groups: &BTreeSet<String>) -> BTreeSet<String> {
    if groups.is_empty() {
        return BTreeSet::new();
    }
    let settings = copies::if_prompt(cluster.admin.subscription_groups(broker)).await.unwrap_or_default();
    groups.iter().filter(|group| settings.get(*group).is_some_and(|it| it.consume_message_orderly)).cloned().collect()
}

/// A broker name and a queue id.
type Queue<'a> = (&'a str, i32);

/// Whether a topic's settings say that it is ordered, in the words of either protocol.
fn declares_order(copy: &TopicConfig) -> bool {
    copy.order || message_type(copy) == "FIFO"
}

/// The two kinds of producers. They spread their keys over different queues, by different hashes.
#[derive(Debug, Clone, Copy)]
enum Producers {
    Remoting,
    Grpc,
}

impl Producers {
    /// Returns the share of keys that go to another queue, or `None` if these producers had none.
    fn moving_percent(self, before: &Copies, after: &Copies, closed: &BTreeSet<String>) -> Option<u32> {
        let before = self.queues(before, closed);
        let after = self.queues(after, closed);
        if before.is_empty() {
            return None;
        }
        // A topic that is left without queues takes no message that could overtake another.
        if before == after || after.is_empty() {
            return Some(0);
        }
        let moving = match self {
            Producers::Remoting => 1.0 - staying_by_remainder(&before, &after),
            Producers::Grpc => 1.0 - staying_by_jumps(&before, &after),
        };
        // A tiny share counts as 1 %, because 0 % promises that no key moves.
        Some(if moving > 0.0 { (moving * 100.0).round().max(1.0) as u32 } else { 0 })
    }

    /// Returns the queues over which these producers hash their keys, in the producers' order.
    fn queues<'a>(self, copies: &'a Copies, closed: &BTreeSet<String>) -> Vec<Queue<'a>> {
        let mut queues = Vec::new();
        for (broker, copy) in copies {
            let is_open = !closed.contains(broker) && copy.perm & PERM_WRITE != 0;
            if is_open && self.send_keys_to(copy) {
                queues.extend((0..copy.write_queue_nums).map(|id| (broker.as_str(), id)));
            }
        }
        queues
    }

    fn send_keys_to(self, copy: &TopicConfig) -> bool {
        match self {
            // The key is the application's own affair, so any topic may get one.
            Producers::Remoting => true,
            // Only these types of topic take a message that has a message group.
            Producers::Grpc => matches!(message_type(copy), "FIFO" | "MIXED"),
        }
    }
}

/// Returns both positions of each queue that is in both lists.
fn positions(one: &[Queue<'_>], other: &[Queue<'_>]) -> Vec<(usize, usize)> {
    let in_other: HashMap<&Queue<'_>, usize> = other.iter().zip(0..).collect();
    one.iter().enumerate().filter_map(|(at, queue)| Some((at, *in_other.get(queue)?))).collect()
}

/// Returns the share of keys that keep their queue, if the position is the remainder of a hash.
/// Two positions come from the same hash only if they are congruent modulo the lengths' greatest
/// common divisor, and all such pairs are equally likely.
fn staying_by_remainder(before: &[Queue<'_>], after: &[Queue<'_>]) -> f64 {
    let (mut divisor, mut rest) = (before.len(), after.len());
    while rest > 0 {
        (divisor, rest) = (rest, divisor % rest);
    }
    let kept = positions(before, after).into_iter().filter(|(old, new)| old % divisor == new % divisor).count();
    (kept * divisor) as f64 / (before.len() * after.len()) as f64
}

/// Returns the same share for the jump consistent hash. In a longer list, a key keeps its position
/// or jumps to one of the added positions.
fn staying_by_jumps(before: &[Queue<'_>], after: &[Queue<'_>]) -> f64 {
    let (short, long) = if before.len() <= after.len() { (before, after) } else { (after, before) };
    let chance = |(in_short, in_long): (usize, usize)| match in_long {
        _ if in_long == in_short => 1.0,
        _ if in_long >= short.len() => 1.0 / short.len() as f64,
        _ => 0.0,
    };
    positions(short, long).into_iter().map(chance).sum::<f64>() / long.len() as f64
}

#[cfg(test)]
mod tests {
    use ledgermq_grpc::message_group::queue_index;
    use ledgermq_protocol::message::tags::java_string_hash;

    use super::*;

    /// The computed shares must be those that the producers' hashes give for real keys.
    #[test]
    fn the_shares_are_those_of_real_keys() {
        let list = |counts: [i32; 3]| -> Vec<Queue<'_>> {
            ["a", "b", "c"].into_iter().zip(counts).flat_map(|(name, n)| (0..n).map(move |id| (name, id))).collect()
        };
        let by_remainder = |key: &str, count: usize| java_string_hash(key).unsigned_abs() as usize % count;
        let changes =
            [([8; 3], [9; 3]), ([8, 8, 0], [8; 3]), ([0, 2, 2], [2; 3]), ([4; 3], [4, 0, 4]), ([1, 0, 0], [1; 3])];
        for (before, after) in changes.map(|(before, after)| (list(before), list(after))) {
            let counted = |position: fn(&str, usize) -> usize| {
                let stays = |key: &String| before[position(key, before.len())] == after[position(key, after.len())];
                (0..20_000).map(|n| format!("order-{n}")).filter(stays).count() as f64 / 20_000.0
            };
            assert!((staying_by_remainder(&before, &after) - counted(by_remainder)).abs() < 0.015, "{after:?}");
            assert!((staying_by_jumps(&before, &after) - counted(queue_index)).abs() < 0.015, "{after:?}");
        }
    }
}
