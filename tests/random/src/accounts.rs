//! Reads a consumer group's accounts, as `admin offset show` gives them to an operator.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::history::queue_number;
use serde::Deserialize;

use crate::scene::{Scene, must_ask};

/// The accounts of one consumer group.
#[derive(Debug, Deserialize)]
pub(crate) struct Accounts {
    accounts: Vec<Account>,
    /// The queues of the open accounts.
    queues: Vec<Queue>,
    /// The Raft groups that have not responded.
    silent: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Queue {
    topic: String,
    broker_name: String,
}

/// One topic's account, summed over the Raft groups.
#[derive(Debug, Deserialize)]
pub(crate) struct Account {
    topic: String,
    pub(crate) is_closed: bool,
    pub(crate) stored: u64,
    pub(crate) passed: u64,
    pub(crate) waiting: u64,
    pub(crate) skipped: u64,
    deleted_unread: BTreeMap<String, u64>,
    pub(crate) uncounted: u64,
    pub(crate) unnoted: u64,
    /// The recorded ranges, sorted by queue and offset.
    pub(crate) missed: Vec<Missed>,
}

/// A recorded range.
#[derive(Debug, Deserialize)]
pub(crate) struct Missed {
    pub(crate) broker_name: String,
    pub(crate) queue: i32,
    pub(crate) first_offset: u64,
    pub(crate) end_offset: u64,
    pub(crate) cause: String,
}

impl Accounts {
    pub(crate) fn read(scene: &Scene, group: &str) -> Result<Accounts> {
        let shown = must_ask(&scene.site, &format!("offset show -g {group}"))?;
        let accounts = Accounts::deserialize(&shown).with_context(|| format!("{group} has no accounts: {shown}"))?;
        ensure!(accounts.silent.is_empty(), "{:?} gave no account of {group}", accounts.silent);
        Ok(accounts)
    }

    /// Whether this Raft group keeps an open account in a topic.
    pub(crate) fn is_open_in(&self, topic: &str, group: &str) -> bool {
        self.queues.iter().any(|queue| queue.topic == topic && queue.broker_name == group)
    }

    pub(crate) fn of(&self, topic: &str) -> Option<&Account> {
        self.accounts.iter().find(|account| account.topic == topic)
    }
}

impl Account {
    /// Returns the number of messages that were deleted unread.
    pub(crate) fn deleted(&self) -> u64 {
        self.deleted_unread.values().sum()
    }

    /// Whether a recorded range has this offset of the queue with this [`queue_number`].
    pub(crate) fn has_missed(&self, queue: i32, offset: u64) -> bool {
        let mut ranges = self.missed.iter().filter(|range| queue_number(&range.broker_name, range.queue) == queue);
        ranges.any(|range| (range.first_offset..range.end_offset).contains(&offset))
    }
}
