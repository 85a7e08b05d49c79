//! Finds the seeds of a meeting, if each of them knows only some of the others.
//!
//! Each seed shows its *roll*, the seeds that it has heard of. It adds the rolls of those seeds to
//! its own, and calls each seed whose roll differs. So even a seed that knows nobody gets the roll.
//! A seed closes its roll when all seeds on it show the same one. A closed roll never changes, so
//! two seeds that have closed their rolls have either the same roll, or no seed in common.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Meeting, MeetingError, NO_CLUSTER, Note, PAUSE, waiting_for_answer, waiting_for_stop};
use crate::birth::exchange::{self, Fetched};

/// Most seeds on a roll. No cluster has more nodes.
const SEEDS_MAX: usize = 1_024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roll {
    seeds: BTreeSet<String>,
    is_closed: bool,
}

impl Meeting {
    /// Waits for the call of a seed that has this one on its roll. Returns whether a call has come.
    pub async fn await_call(&self, patience: Duration) -> bool {
        let mut notes = self.own.subscribe();
        let is_called = |note: &Arc<Note>| note.roll.as_ref().is_some_and(|roll| !roll.seeds.is_empty());
        timeout(patience, notes.wait_for(is_called)).await.is_ok()
    }

    /// Returns the sorted seeds, once all of them agree. This seed has the address `own`, and knows
    /// the seeds in `known`. `tell` gets a sentence for each new reason to wait.
    ///
    /// # Errors
    /// [`MeetingError::LeftOut`].
    pub async fn call_roll(
        &mut self,
        own: &str,
        known: BTreeSet<String>,
        tell: impl Fn(String),
    ) -> Result<Vec<String>, MeetingError> {
        add_to_roll(&self.own, known.into_iter().chain([own.to_owned()]));
        let mut told = BTreeSet::new();
        while !self.roll().is_closed {
            let reasons = self.ask_all(own).await?;
            reasons.difference(&told).cloned().for_each(&tell);
            told = reasons;
            if !self.roll().is_closed {
                sleep(PAUSE).await;
            }
        }
        self.seeds = Vec::from_iter(self.roll().seeds);
        Ok(self.seeds.clone())
    }

    fn roll(&self) -> Roll {
        self.own.borrow().roll.clone().expect("a roll call has a meeting without seeds")
    }

    /// Asks each seed on the roll once, and closes the roll if it can. Returns the reasons to wait.
    async fn ask_all(&self, own: &str) -> Result<BTreeSet<String>, MeetingError> {
        let (asked, mut reasons, mut agreeing) = (self.roll(), BTreeSet::new(), 0);
        for seed in &asked.seeds {
            match self.ask(seed).await.map(|note| note.map(|note| note.roll)) {
                Err(silence) => _ = reasons.insert(waiting_for_answer(seed, &silence)),
                Ok(None) => _ = reasons.insert(waiting_for_stop(seed)),
                // That seed was given its list, which the first step of the meeting compares.
                Ok(Some(None)) => agreeing += 1,
                Ok(Some(Some(roll))) if roll == asked => agreeing += 1,
                Ok(Some(Some(roll))) if !roll.is_closed => {
                    add_to_roll(&self.own, roll.seeds);
                    exchange::call(seed, NO_CLUSTER, &self.key, Arc::new(self.roll())).await;
                }
                // A seed that has been heard of since then comes too late.
                Ok(Some(Some(closed))) if closed.seeds.contains(own) => {
                    self.own.send_modify(|note| Arc::make_mut(note).roll = Some(closed));
                    return Ok(BTreeSet::new());
                }
                Ok(Some(Some(closed))) => return Err(MeetingError::LeftOut(Vec::from_iter(closed.seeds))),
            }
        }
        if agreeing == asked.seeds.len() {
            // A call may have added a seed meanwhile.
            change_open_roll(&self.own, |roll| roll.is_closed = roll.seeds == asked.seeds);
        }
        Ok(reasons)
    }
}

/// Adds the roll of a calling seed to this seed's.
pub(super) fn take_call(own: &watch::Sender<Arc<Note>>, answer: Option<Fetched>) {
    if let Some(roll) = answer.and_then(|answer| serde_json::from_slice::<Roll>(&answer.json).ok()) {
        add_to_roll(own, roll.seeds);
    }
}

fn add_to_roll(own: &watch::Sender<Arc<Note>>, seeds: impl IntoIterator<Item = String>) {
    change_open_roll(own, |roll| {
        for seed in seeds {
            if roll.seeds.len() < SEEDS_MAX {
                roll.seeds.insert(seed);
            }
        }
    });
}

fn change_open_roll(own: &watch::Sender<Arc<Note>>, change: impl FnOnce(&mut Roll)) {
    own.send_modify(|note| {
        if let Some(roll) = Arc::make_mut(note).roll.as_mut().filter(|roll| !roll.is_closed) {
            change(roll);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// Returns a meeting without seeds on a free port, with its address.
    async fn open() -> (Meeting, String) {
        let listener = exchange::bind(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (Meeting::on(listener, Vec::new(), None), address)
    }

    async fn call_roll(meeting: &mut Meeting, own: &str, known: &[&String]) -> Result<Vec<String>, MeetingError> {
        let known = known.iter().copied().cloned().collect();
        timeout(PATIENCE, meeting.call_roll(own, known, drop)).await.unwrap()
    }

    #[tokio::test]
    async fn seeds_that_know_each_other_in_part_or_not_at_all_get_one_roll() {
        let ((mut first, a), (mut second, b), (mut third, c)) = (open().await, open().await, open().await);
        let knows_nobody = async {
            assert!(third.await_call(PATIENCE).await);
            call_roll(&mut third, &c, &[]).await
        };
        let known = [&c];
        let rolls = tokio::join!(call_roll(&mut first, &a, &known), call_roll(&mut second, &b, &known), knows_nobody);
        let all = Vec::from_iter(BTreeSet::from([a, b, c]));
        assert_eq!([rolls.0, rolls.1, rolls.2].map(Result::unwrap), [all.clone(), all.clone(), all]);
    }

    #[tokio::test]
    async fn a_closed_roll_takes_no_further_seed() {
        let ((mut first, a), (mut late, b)) = (open().await, open().await);
        assert!(!late.await_call(PAUSE).await);
        assert_eq!(call_roll(&mut first, &a, &[]).await.unwrap(), [a.as_str()]);
        let refusal = call_roll(&mut late, &b, &[&a]).await.unwrap_err();
        assert!(matches!(refusal, MeetingError::LeftOut(seeds) if seeds == [a.as_str()]));
    }
}
