//! The list of all topics and consumer groups, and the course of the groups' lag.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use ledgermq_admin::census::{self, GroupRow, TopicRow};
use ledgermq_admin::moment;
use ledgermq_admin::rights::Standing;

use super::HISTORY;
use super::pulse::Pulse;
use crate::account::Account;
use crate::chart::Point;
use crate::failure::Result;
use crate::widgets::{Counted, Gap, Paged};

/// Maximum number of remembered lags over all times. Each takes 16 bytes.
const LAGS_MAX: usize = 1 << 20;

/// All topics and consumer groups at one time, sorted by name.
#[derive(Debug)]
pub(crate) struct Census {
    /// When the census began, in ms since 1970.
    pub(crate) at_ms: i64,
    pub(crate) topics: Vec<TopicRow>,
    pub(crate) groups: Vec<GroupRow>,
    /// The Raft groups that have added nothing.
    pub(crate) gaps: Vec<Gap>,
    /// Whether no Raft group has added anything.
    pub(crate) is_blind: bool,
}

impl Census {
    pub(crate) fn counted<T>(&self, list: Paged<T>) -> Counted<T> {
        Counted { at_ms: self.at_ms, list, gaps: self.gaps.clone() }
    }

    /// Asks the Raft groups that have a leader. Returns `None` if the user lacks the right.
    pub(super) async fn take(account: &Arc<Account>, pulse: &Pulse) -> Option<Census> {
        let (at_ms, mut led, mut gaps) = (moment::now_ms(), Vec::new(), Vec::new());
        for group in &pulse.groups {
            match group.gap() {
                Some(gap) => gaps.push(gap),
                None => led.push(group.name.clone()),
            }
        }
        // A user who has just lost the right would get only its own names, and no refusal.
        let census = Census::ask(account, led, at_ms, gaps).await.ok()?;
        matches!(account.standing().await, Ok(Standing::Open | Standing::Watcher) | Err(_)).then_some(census)
    }

    /// Counts what a user without a right on the cluster may see. The brokers filter the lists.
    pub(crate) async fn of_team(account: &Account) -> Result<Census> {
        let census = Census::ask(account, account.reader.broker_names().await?, moment::now_ms(), Vec::new()).await?;
        match census.gaps.first() {
            Some(gap) if census.is_blind => Err(gap.failure.clone()),
            _ => Ok(census),
        }
    }

    async fn ask(account: &Account, mut led: Vec<String>, at_ms: i64, mut gaps: Vec<Gap>) -> Result<Census> {
        let mut topics = census::topics(&account.reader, &led).await?;
        led.retain(|name| !topics.silent.contains_key(name));
        let mut groups = census::groups(&account.reader, &led).await?;
        let is_blind = groups.silent.len() == led.len();
        groups.silent.append(&mut topics.silent);
        gaps.extend(account.gaps(groups.silent));
        Ok(Census { at_ms, topics: topics.known, groups: groups.known, gaps, is_blind })
    }
}

/// The lags at each census of the last hour. Most groups have no lag, and take no memory.
#[derive(Default)]
pub(super) struct Trends {
    /// For each time: the hashes of the lagging groups' names with their lags, sorted by hash.
    /// `None` stands for an incomplete census.
    times: VecDeque<(i64, Option<Lags>)>,
    hasher: RandomState,
}

type Lags = Box<[(u64, u64)]>;

impl Trends {
    pub(super) fn add(&mut self, census: &Census) {
        let lagging = census.groups.iter().filter(|group| group.lag.messages > 0);
        let mut lags: Lags = lagging.map(|group| (self.hasher.hash_one(&group.name), group.lag.messages)).collect();
        lags.sort_unstable();
        self.times.push_back((census.at_ms, (census.gaps.is_empty() && !census.is_blind).then_some(lags)));
        self.times.retain(|(at_ms, _)| census.at_ms - at_ms < HISTORY.as_millis() as i64);
        while self.times.iter().flat_map(|(_, lags)| lags).map(|lags| lags.len()).sum::<usize>() > LAGS_MAX {
            self.times.pop_front();
        }
    }

    /// Ends the line, because nobody watches.
    pub(super) fn interrupt(&mut self) {
        if let Some(&(at_ms, Some(_))) = self.times.back() {
            self.times.push_back((at_ms, None));
        }
    }

    pub(super) fn of(&self, group: Option<&str>) -> Vec<Point> {
        let lag = |lags: &Lags| match group.map(|group| self.hasher.hash_one(group)) {
            Some(hash) => lags.binary_search_by_key(&hash, |(hash, _)| *hash).map_or(0.0, |at| lags[at].1 as f64),
            None => lags.iter().map(|(_, lag)| *lag as f64).sum(),
        };
        self.times.iter().map(|(at_ms, lags)| (*at_ms, lags.as_ref().map(lag))).collect()
    }
}
