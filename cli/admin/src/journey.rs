//! Asks the brokers what each consumer group has done with one message.
//!
//! Each Raft group tells the fate of the original or of the copies that it stores. This module
//! only joins those reports. The command line and the console show the result.

mod leg;

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_client::{CallError, FoundMessage, ReceivedMessage, RouteProblem};
pub use ledgermq_protocol::fate::{Fate, Station, StationKind};
use ledgermq_protocol::fate::{FateQuery, FateReport, GROUPS_MAX, Place, Trail};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;

pub use self::leg::Leg;
use crate::census::{Partial, ask_each};
use crate::cluster::Cluster;
use crate::error::Result;
use crate::resend::{first_topic, original_of};

/// Maximum number of copies that are read from one retry topic.
const COPIES_MAX: u32 = 64;

/// A copy in another Raft group is found if that group's clock is at most this far behind.
const CLOCK_SKEW_MAX_MS: u64 = 3_600_000;

/// The fate of a message in the consumer groups of its topic.
#[derive(Debug, Clone)]
pub struct Journey {
    /// The topic of the original.
    pub topic: String,
    /// Store time of the original, in ms since 1970. Absent if only a copy is retained.
    pub stored_ms: Option<i64>,
    /// The groups that were looked at, sorted by name.
    pub legs: Vec<Leg>,
    /// Number of further consumer groups of the topic.
    pub omitted: usize,
}

/// Looks at the consumer group `only`, or at the first `groups_max` groups of the message's topic.
/// For its own group, a retry or a dead letter gets the journey of its original.
pub async fn of(cluster: &Cluster, found: &FoundMessage, only: Option<&str>, groups_max: usize) -> Result<Journey> {
    let (topic, owner) = (first_topic(&found.message), names::topic_group(found.message.topic()));
    let is_original = topic == found.message.topic();
    let original = if is_original { Some(found.clone()) } else { original_of(cluster, &found.message).await };
    // Any other group reads a retry or a dead letter as an ordinary message.
    let mut plain = trail_of(&found.message);
    plain.topic = found.message.topic().to_owned();
    let mut inquiry = Inquiry::new(cluster, found).await?;
    let mut groups = inquiry.readers(&plain).await?;
    groups.extend(owner.map(str::to_owned));
    groups.retain(|group| !names::is_system_group(group) && only.is_none_or(|only| only == group));
    let omitted = groups.len().saturating_sub(groups_max);
    let (own, others): (Vec<_>, Vec<_>) = groups.into_iter().take(groups_max).partition(|it| Some(&**it) == owner);
    let whole = match &original {
        Some(original) => trail_of(&original.message),
        None => {
            let mut trail = trail_of(&found.message);
            trail.from_ms = 0;
            trail
        }
    };
    let mut legs = inquiry.legs(&whole, &own).await?;
    legs.extend(inquiry.legs(&plain, &others).await?);
    legs.sort_by(|a, b| a.group.cmp(&b.group));
    let stored_ms = original.map(|original| original.message.store_timestamp_ms());
    Ok(Journey { topic: topic.to_owned(), stored_ms, legs, omitted })
}

/// The questions about one message.
struct Inquiry<'a> {
    cluster: &'a Cluster,
    found: &'a FoundMessage,
    /// The Raft groups that have answered every question so far.
    broker_names: Vec<String>,
    /// Why a copy may be missing from the reports.
    doubt: Option<String>,
    /// The verdicts of the message's own Raft group, if its leader is too old to tell a fate.
    old_verdicts: BTreeMap<String, bool>,
}

impl<'a> Inquiry<'a> {
    async fn new(cluster: &'a Cluster, found: &'a FoundMessage) -> Result<Self> {
        let mut broker_names = cluster.broker_names().await?;
        if !broker_names.contains(&found.broker_name) {
            broker_names.push(found.broker_name.clone());
        }
        Ok(Inquiry { cluster, found, broker_names, doubt: None, old_verdicts: BTreeMap::new() })
    }

    /// Returns the topic's consumer groups. A group may so far have read only in other Raft groups.
    async fn readers(&mut self, trail: &Trail) -> Result<BTreeSet<String>> {
        let reports = self.ask(trail, &[]).await?;
        Ok(reports.into_iter().flat_map(|report| report.readers).chain(self.old_verdicts.keys().cloned()).collect())
    }

    async fn legs(&mut self, trail: &Trail, groups: &[String]) -> Result<Vec<Leg>> {
        let mut legs = Vec::new();
        for some in groups.chunks(GROUPS_MAX) {
            let reports = self.ask(trail, some).await?;
            let leg =
                |group: &String| Leg::of(group, &reports, self.old_verdicts.get(group).copied(), self.doubt.as_deref());
            legs.extend(some.iter().map(leg));
        }
        Ok(legs)
    }

    /// Asks all Raft groups. Only the message's own Raft group must answer.
    async fn ask(&mut self, trail: &Trail, groups: &[String]) -> Result<Vec<FateReport>> {
        let (admin, FoundMessage { broker_name: home, message }) = (&self.cluster.admin, self.found);
        let (queue, offset) = (message.queue_id().unsigned_abs(), message.queue_offset().unsigned_abs());
        let elsewhere = FateQuery { trail: trail.clone(), place: None, groups: groups.to_vec() };
        let place = Some(Place { topic: message.topic().to_owned(), queue, offset });
        let at_home = FateQuery { place, ..elsewhere.clone() };
        let ask = |name| admin.message_fate(name, if name == home { &at_home } else { &elsewhere });
        let Partial { known, silent } = ask_each(&self.broker_names, ask).await?;
        for (name, error) in silent {
            let is_old = error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED);
            if name == *home && !is_old {
                return Err(error.into());
            }
            if name == *home {
                self.old_verdicts = admin.consumed_by(self.found).await?;
            }
            self.doubt = Some(if is_old {
                format!("the leader of {name} runs a release before 0.4.0, which tells no failures")
            } else {
                format!("{name} may hold a retry, and does not answer: {error}")
            });
        }
        self.broker_names = known.keys().cloned().collect();
        Ok(known.into_values().collect())
    }
}

/// Whether a group has got a message again since it became this dead letter. The search needs no
/// right on the cluster.
pub async fn is_replayed(cluster: &Cluster, group: &str, letter: &FoundMessage) -> Result<bool> {
    let (trail, topic) = (trail_of(&letter.message), names::retry_topic(group));
    let later_ms = letter.message.store_timestamp_ms().saturating_add(1)..=i64::MAX;
    for key in trail.keys() {
        let copies = match cluster.admin.messages_with_key(&topic, key, later_ms.clone(), COPIES_MAX).await {
            Err(CallError::NoRoute(RouteProblem::TopicNotExist(_))) => break,
            copies => copies?,
        };
        if copies.iter().any(|copy| trail.meets(&trail_of(&copy.message))) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn trail_of(message: &ReceivedMessage) -> Trail {
    let mut trail = Trail::of(message.topic(), message.offset_id(), |name| message.property(name));
    trail.from_ms = message.store_timestamp_ms().unsigned_abs().saturating_sub(CLOCK_SKEW_MAX_MS);
    trail
}
