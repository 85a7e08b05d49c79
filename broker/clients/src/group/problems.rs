//! Describes configuration mistakes in a consumer group, for its members, the broker's log output
//! and operators.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::cohorts::Cohort;
use super::{ConsumerGroups, Group};

/// Minimum time between two log lines about the same misconfigured consumer group.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// Maximum number of characters of a topic or expression that a warning quotes.
const SHOWN_CHARS_MAX: usize = 128;

/// A warning about a misconfigured group, sent in the response to a member's heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Description of the consumer group's configuration mistakes.
    pub text: String,
    /// Whether this is the member's second, fourth, … heartbeat on its connection. Only these
    /// heartbeats may get the warning as an error response; the odd-numbered ones succeed.
    pub is_even_heartbeat: bool,
    /// Whether the warning should also be logged now.
    pub is_for_log: bool,
}

impl ConsumerGroups {
    /// Returns the warning for a member of a group, or `None` if no problem affects it.
    pub fn warning(&self, name: &str, connection: u64, now: Instant) -> Option<Warning> {
        if !self.has_troubled.load(Ordering::Acquire) {
            return None;
        }
        let mut inner = self.inner.lock();
        let group = inner.groups.get_mut(name)?;
        let own_twins = group.twins().find(|pair| pair.contains(&connection));
        let problems: Vec<String> = group.problems(name, own_twins).collect();
        if problems.is_empty() {
            return None;
        }
        let is_even_heartbeat = group.members.get(&connection)?.heartbeats.is_multiple_of(2);
        let is_for_log = group.logged_at.is_none_or(|at| now.saturating_duration_since(at) >= LOG_PAUSE);
        if is_for_log {
            group.logged_at = Some(now);
        }
        Some(Warning { text: problems.join("; "), is_even_heartbeat, is_for_log })
    }

    /// Returns at most `max` configuration mistakes of consumer groups, one sentence each, sorted
    /// by group name.
    pub fn problems(&self, max: usize) -> Vec<String> {
        let inner = self.inner.lock();
        let troubled = inner.troubled.iter().map(|name| (name, &inner.groups[name]));
        troubled.flat_map(|(name, group)| group.problems(name, group.twins().next())).take(max).collect()
    }

    /// Returns the number of groups whose members have different subscriptions.
    pub fn differing_count(&self) -> usize {
        self.count_troubled(Group::subscribes_differently)
    }

    /// Returns the number of groups in which two clients have the same id.
    pub fn duplicate_id_count(&self) -> usize {
        self.count_troubled(|group| group.twins().next().is_some())
    }

    fn count_troubled(&self, counts: impl Fn(&Group) -> bool) -> usize {
        let inner = self.inner.lock();
        inner.troubled.iter().filter(|name| counts(&inner.groups[*name])).count()
    }
}

impl Group {
    /// Returns the pairs of connections with the same client id. Members of a broadcasting group
    /// share no queues, so their ids do not matter.
    pub(super) fn twins(&self) -> impl Iterator<Item = [u64; 2]> {
        self.twins.iter().copied().filter(|_| !self.consumption.broadcasting)
    }

    fn problems(&self, name: &str, twins: Option<[u64; 2]>) -> impl Iterator<Item = String> + use<> {
        twins.and_then(|pair| self.about_twins(name, pair)).into_iter().chain(self.about_cohorts(name))
    }

    fn about_twins(&self, name: &str, [one, other]: [u64; 2]) -> Option<String> {
        let (one, other) = (self.members.get(&one)?, self.members.get(&other)?);
        Some(format!(
            "two clients of consumer group {name} have the id {:?} (at {} and {}), so both consume the same messages: \
             give each client its own instance name",
            one.client.client_id,
            one.connection.peer(),
            other.connection.peer(),
        ))
    }

    fn about_cohorts(&self, name: &str) -> Option<String> {
        let mut live = self.cohorts.live().filter(|_| self.is_split());
        let (one, other) = (live.next()?, live.next()?);
        let topic = self.cohorts.difference(one, other)?;
        let wish = |cohort: &Cohort| {
            let members = self.members.values().filter(|member| member.cohort == cohort.id);
            let client_id = members.map(|member| &member.client.client_id).min()?;
            Some(match cohort.subscriptions.get(topic) {
                Some(subscription) => format!("client {client_id:?} wants {}", quoted(&subscription.expression)),
                None => format!("client {client_id:?} wants nothing"),
            })
        };
        Some(format!(
            "members of consumer group {name} subscribe differently to topic {} ({}, {}), so some of them may stand by or \
             consume the same messages: give all members the same subscriptions, or use separate groups",
            quoted(topic),
            wish(one)?,
            wish(other)?,
        ))
    }
}

/// Quotes text from a client, truncated and with control characters escaped.
fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(SHOWN_CHARS_MAX).collect::<String>())
}
