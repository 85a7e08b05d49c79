//! The consumer groups' accounts as a leader shows them: the counts of [`Statement`], with the age
//! of what waits. All calls block on the disk. No timer makes them.

mod ages;
pub mod connected;
pub mod findings;
mod inherited;
pub mod loss;
pub mod loss_log;

use std::sync::Arc;

use ledgermq_protocol::retention::{FOREVER_MS, topic_retention_ms};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::{Statement, Topic};

pub(crate) use self::ages::age_ms;
use crate::replica::Replica;

/// A consumer group's account in one topic, with its times. All times are in ms.
#[derive(Debug)]
pub struct Standing {
    /// The counts.
    pub statement: Statement,
    /// Age of the oldest message that is neither committed nor popped.
    pub waiting_age_ms: Option<u64>,
    /// Age of the oldest popped, unacknowledged message.
    pub popped_age_ms: Option<u64>,
    /// The age at which the topic's messages are deleted, unless they stay for ever.
    pub retention_ms: Option<u64>,
}

impl Standing {
    /// Returns the age of the oldest unconsumed message.
    pub fn oldest_ms(&self) -> Option<u64> {
        self.waiting_age_ms.max(self.popped_age_ms)
    }

    /// Returns the time until the oldest unconsumed message expires, once half of its time is over.
    pub fn expires_in_ms(&self) -> Option<u64> {
        let (age_ms, retention_ms) = self.oldest_ms().zip(self.retention_ms)?;
        (age_ms >= retention_ms / 2).then(|| retention_ms.saturating_sub(age_ms))
    }
}

/// Returns the accounts of one consumer group.
///
/// # Errors
/// Fails if the log or a queue cannot be read.
pub fn of_group(replica: &Replica, group: &Arc<str>) -> Result<Vec<Standing>, Refusal> {
    let now_ms = replica.log.time_ms();
    let standings = without_times(replica, group, now_ms).into_iter();
    standings.map(|mut standing| add_times(replica, &mut standing, now_ms).map(|()| standing)).collect()
}

/// Returns the accounts of all consumer groups. An account whose messages cannot be read has no
/// times, so that one damaged record hides no loss.
pub fn of_all(replica: &Replica) -> Vec<Standing> {
    let (tables, now_ms) = (replica.tables(), replica.log.time_ms());
    let groups = tables.groups_with_accounts();
    let mut all = Vec::from_iter(groups.iter().flat_map(|group| without_times(replica, group, now_ms)));
    for standing in &mut all {
        if let Err(refusal) = add_times(replica, standing, now_ms) {
            tracing::debug!(%refusal, account = ?standing.statement.key, "the age of a backlog is unknown");
        }
    }
    all
}

fn without_times(replica: &Replica, group: &Arc<str>, now_ms: u64) -> Vec<Standing> {
    let statements = replica.tables().statements(group, now_ms).into_iter();
    let standing = |statement| Standing { statement, waiting_age_ms: None, popped_age_ms: None, retention_ms: None };
    statements.filter(|statement| inherited::counts(replica, statement)).map(standing).collect()
}

fn add_times(replica: &Replica, standing: &mut Standing, now_ms: u64) -> Result<(), Refusal> {
    let Statement { key, backlog, .. } = &standing.statement;
    if backlog.is_empty() {
        return Ok(());
    }
    let Some(topic) = replica.tables().topic(&key.topic.name) else { return Ok(()) };
    let waiting = Vec::from_iter(backlog.iter().filter_map(|it| Some((it.queue, it.first_waiting?))));
    let popped = Vec::from_iter(backlog.iter().filter_map(|it| Some((it.queue, it.first_popped?))));
    let age = |stored_ms: u64| now_ms.saturating_sub(stored_ms);
    standing.waiting_age_ms = ages::oldest_store_ms(replica, &topic, &waiting)?.map(age);
    standing.popped_age_ms = ages::oldest_store_ms(replica, &topic, &popped)?.map(age);
    standing.retention_ms = retention_ms(replica, &topic);
    Ok(())
}

fn retention_ms(replica: &Replica, topic: &Topic) -> Option<u64> {
    let of_topic = topic_retention_ms(&topic.settings().attributes).filter(|ms| *ms != FOREVER_MS);
    let goes_with_log = replica.tables().history(topic.key()).is_none();
    let of_log = Some(replica.config().rules().retention.ms).filter(|ms| *ms > 0 && goes_with_log);
    // A mirror deletes nothing.
    of_topic.into_iter().chain(of_log).min().filter(|_| !replica.tables().is_mirror())
}
