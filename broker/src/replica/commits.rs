//! Offset commits that wait in the buffer, or are proposed and not yet applied.
//!
//! A read barrier (Raft's ReadIndex) covers committed entries only. An offset query or pop of a
//! consumer group therefore first waits for the group's proposed offset commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledgermq_dledger::{Outcome, Role};
use ledgermq_state::command::Command;
use ledgermq_state::stamp::Answer;
use ledgermq_state::tables::TopicKey;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Replica;
use super::log::{CALL_TIMEOUT, outcome};

/// The offset proposals in flight on one replica. A proposal is removed when it is applied, fails
/// or times out.
#[derive(Debug, Default)]
pub(crate) struct CommitsInFlight(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    proposals: u64,
    /// The proposed offset commits and resets, keyed by consumer group and proposal number.
    by_group: BTreeMap<(String, u64), Flight>,
}

/// One proposed offset commit or reset. Any number of tasks can wait for it.
#[derive(Debug, Clone)]
pub(crate) struct Flight(watch::Receiver<Option<Outcome<Answer>>>);

impl Flight {
    /// Waits until the proposal is committed or has failed.
    pub(crate) async fn outcome(mut self) -> Outcome<Answer> {
        self.0.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone()).unwrap_or(Outcome::Unknown)
    }
}

/// Proposes a commit or reset of consumer offsets. The caller must hold the lock of
/// [`super::log::Log::offsets`], so that [`settle`] cannot miss a commit that has left the buffer
/// but is not yet recorded as proposed.
pub(crate) fn propose(replica: &Replica, command: Command) -> Flight {
    let (Command::CommitOffsets(commit) | Command::ResetOffsets(commit)) = &command else {
        unreachable!("only CommitOffsets and ResetOffsets are proposed here");
    };
    let groups: BTreeSet<&String> = commit.offsets.iter().map(|offset| &offset.group).collect();
    let (tell, ended) = watch::channel(None);
    let flight = Flight(ended);
    let mut inner = replica.log.commits.0.lock();
    inner.proposals += 1;
    let keys: Vec<_> = groups.into_iter().map(|group| (group.clone(), inner.proposals)).collect();
    inner.by_group.extend(keys.iter().map(|key| (key.clone(), flight.clone())));
    drop(inner);
    let (waiting, inner, mut applied) =
        (replica.log.propose(command), Arc::clone(&replica.log.commits.0), replica.applied.index.clone());
    tokio::spawn(async move {
        let ended = outcome(waiting).await;
        tell.send_replace(Some(ended.clone()));
        if let Outcome::Answered(Answer::Done { index }) = ended {
            let _ = tokio::time::timeout(CALL_TIMEOUT, applied.wait_for(|applied| *applied >= index)).await;
        }
        let mut inner = inner.lock();
        for key in &keys {
            inner.by_group.remove(key);
        }
    });
    flight
}

/// Waits until all offset commits that a consumer group has sent so far are applied.
///
/// # Errors
/// Returns the outcome of the first proposal that failed.
pub(crate) async fn settle(replica: &Replica, group: &str) -> Result<(), Outcome<Answer>> {
    let flights: Vec<Flight> = {
        let mut buffered = replica.log.offsets.lock();
        for command in buffered.take_group(group) {
            propose(replica, command);
        }
        let of_group = (group.to_owned(), 0)..=(group.to_owned(), u64::MAX);
        replica.log.commits.0.lock().by_group.range(of_group).map(|(_, flight)| flight.clone()).collect()
    };
    for flight in flights {
        match flight.outcome().await {
            Outcome::Answered(Answer::Done { index }) => replica.applied.reach(index).await,
            // The offset commit was applied or refused. A refusal means that its topic has since
            // been deleted, so it is no failure.
            Outcome::Answered(_) => {}
            failure => return Err(failure),
        }
    }
    Ok(())
}

impl Replica {
    /// Buffers a one-way offset commit. A replica that is not the leader drops it.
    pub fn buffer_offset(&self, group: &Arc<str>, topic: &TopicKey, queue: u32, offset: u64) {
        if !self.serves() {
            return;
        }
        let mut offsets = self.log.offsets.lock();
        if !offsets.put(self.now_ms(), group, topic, queue, offset) {
            for command in offsets.take_all() {
                propose(self, command);
            }
            offsets.put(self.now_ms(), group, topic, queue, offset);
        }
    }

    /// Proposes the buffered one-way commits that are due. Drops all of them if this replica is no
    /// longer the leader.
    pub fn flush_due_offsets(&self) {
        let mut offsets = self.log.offsets.lock();
        if !matches!(self.role().role, Role::Leader { .. }) {
            offsets.clear();
            return;
        }
        for command in offsets.take_due(self.now_ms()) {
            // Ignore the outcome: the consumer commits again within seconds.
            propose(self, command);
        }
    }

    /// Proposes all buffered one-way commits and waits for their outcomes. Called before a planned
    /// hand-over or shutdown.
    pub async fn flush_all_offsets(&self) {
        let proposed: Vec<_> = {
            let mut offsets = self.log.offsets.lock();
            offsets.take_all().into_iter().map(|command| propose(self, command)).collect()
        };
        for flight in proposed {
            flight.outcome().await;
        }
    }
}
