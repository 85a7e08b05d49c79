//! Parses and checks what test clients that send delayed messages have recorded (their notes). No
//! message may arrive early or be lost, and a message sent once must be stored once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::checker::BROKEN_PROMISE;
use crate::cluster::{Cluster, POLL};
use crate::history::{Event, History};
use crate::load;
use crate::peer::Peer;
use crate::stage::Stage;

/// The times of an acknowledged send of a delayed message, all in wall-clock ms.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// Wall-clock time in ms just before the delayed message was sent.
    pub before: u64,
    /// Wall-clock time in ms just after the send was acknowledged.
    pub after: u64,
    /// Requested delay of the message in ms.
    pub delay: u64,
}

/// The sends, deliveries and recalls that a test client has recorded for its delayed messages.
#[derive(Debug, Default)]
pub struct Notes {
    /// Acknowledged sends, by message id.
    pub sent: BTreeMap<String, Sent>,
    /// Ids of messages that had a send with unknown outcome. They may be stored more than once.
    pub failed: BTreeSet<String>,
    /// Deliveries by message id, as (number of earlier failed attempts, time in ms).
    pub got: BTreeMap<String, Vec<(u32, u64)>>,
    /// Deliveries from the dead-letter topic by message id, as (number of earlier failed attempts,
    /// time in ms).
    pub dead: BTreeMap<String, Vec<(u32, u64)>>,
    /// Deliveries to an orderly consumer group by message id, as (number of earlier failed
    /// attempts, time in ms).
    pub ordered: BTreeMap<String, Vec<(u32, u64)>>,
    /// Recalled messages, each with the due time from its recall handle.
    pub recalled: BTreeMap<String, u64>,
}

impl Notes {
    /// Collects the sends, deliveries and recalls of delayed messages from a client's recorded
    /// events.
    ///
    /// # Errors
    /// When a recorded event about a delayed message is malformed or of an unknown kind.
    pub fn of(history: &History) -> Result<Notes> {
        let mut notes = Notes::default();
        for event in &history.events {
            let Event::Mark { what, .. } = event else { continue };
            let words: Vec<&str> = what.split(' ').collect();
            let number = |n: usize| -> Result<u64> { Ok(words.get(n).context("a note is too short")?.parse()?) };
            match words[..] {
                ["sent", id, ..] => {
                    let sent = Sent { before: number(2)?, after: number(3)?, delay: number(4)? };
                    notes.sent.insert(id.to_owned(), sent);
                }
                ["failed", id, ..] => drop(notes.failed.insert(id.to_owned())),
                ["recalled", id, ..] => drop(notes.recalled.insert(id.to_owned(), number(2)?)),
                [kind @ ("got" | "dead" | "ordered"), id, ..] => {
                    let of_kind = match kind {
                        "got" => &mut notes.got,
                        "dead" => &mut notes.dead,
                        _ => &mut notes.ordered,
                    };
                    of_kind.entry(id.to_owned()).or_default().push((number(2)? as u32, number(3)?));
                }
                ["started" | "done" | "stopped"] => {}
                _ => bail!("an unknown note: {what}"),
            }
        }
        Ok(notes)
    }

    /// Whether every sent message was delivered or recalled.
    pub fn is_complete(&self) -> bool {
        self.sent.keys().all(|id| self.got.contains_key(id) || self.recalled.contains_key(id))
    }

    /// Checks that no message arrived early, that no recalled message arrived, and that recall
    /// handles carry the right due time. Returns the greatest lateness in ms.
    ///
    /// # Errors
    /// When a message arrived early or despite its recall, or a recall handle has the wrong due
    /// time.
    pub fn check_times(&self) -> Result<u64> {
        let mut latest = 0;
        for (id, sent) in &self.sent {
            let got = self.got.get(id);
            let due = sent.before + sent.delay;
            if let Some(named) = self.recalled.get(id) {
                ensure!(got.is_none(), "{BROKEN_PROMISE}: {id} was recalled, and came: {got:?}");
                // As in RocketMQ, a recall handle holds the due time plus 1 ms.
                let fits = due + 1..=sent.after + sent.delay + 1;
                ensure!(fits.contains(named), "{id} was due at {named} by its recall handle: {sent:?}");
            }
            let Some(first) = got.and_then(|got| got.iter().map(|(_, now)| *now).min()) else { continue };
            ensure!(first >= due, "{BROKEN_PROMISE}: {id} came {} ms before its time: {sent:?}", due - first);
            latest = latest.max(first.saturating_sub(sent.after + sent.delay));
        }
        Ok(latest)
    }
}

/// Waits until a test client has received every message that it sent.
///
/// # Errors
/// When that takes longer than `patience`.
pub fn await_complete(peer: &mut Peer, patience: Duration) -> Result<()> {
    peer.await_mark("done", patience)?;
    peer.await_history("every delayed message", patience, |history| {
        Notes::of(history).is_ok_and(|notes| notes.is_complete())
    })
}

/// Waits until every message that a test client has sent is in the group's dead-letter topic.
/// Returns the number of copies of each.
///
/// # Errors
/// When a message is still missing after `patience`.
pub fn await_dead_letters(
    cluster: &Cluster,
    group: &str,
    peer: &Peer,
    patience: Duration,
) -> Result<BTreeMap<String, usize>> {
    let topic = format!("%DLQ%{group}");
    let sent = Notes::of(&peer.history()?)?.sent;
    let deadline = Instant::now() + patience;
    loop {
        // Reading the dead-letter topic fails until the first dead letter creates it.
        let read = load::drain(cluster, &topic);
        let mut dead = BTreeMap::<String, usize>::new();
        for event in read.iter().flatten() {
            if let Event::Final { id, .. } = event {
                *dead.entry(id.clone()).or_default() += 1;
            }
        }
        let missing: Vec<&String> = sent.keys().filter(|id| !dead.contains_key(*id)).collect();
        let Some(first) = missing.first() else { return Ok(dead) };
        if Instant::now() >= deadline {
            let notes = Notes::of(&peer.history()?)?;
            let last = |got: &BTreeMap<String, Vec<(u32, u64)>>| got.get(*first).and_then(|got| got.last().copied());
            bail!(
                "{topic}: {} of {} are missing, such as {first}: last (tries before, ms) {:?}, in order {:?}; {:?}",
                missing.len(),
                sent.len(),
                last(&notes.got),
                last(&notes.ordered),
                read.err()
            );
        }
        // Poll slowly, because each poll reads the whole topic.
        std::thread::sleep(10 * POLL);
    }
}

/// Reads the topic's queues and checks that each message is stored once. Returns the number of
/// stored messages.
///
/// # Errors
/// When a message is missing, or stored twice although its send did not fail.
pub fn check_stored(stage: &Stage, topic: &str, files: &[PathBuf]) -> Result<usize> {
    check_stored_in(&load::history(&stage.cluster, topic, files)?)
}

/// Like [`check_stored`], for a history that already has the topic's stored messages.
///
/// # Errors
/// As [`check_stored`].
pub fn check_stored_in(history: &History) -> Result<usize> {
    let notes = Notes::of(history)?;
    let mut stored = BTreeMap::<&str, usize>::new();
    for event in &history.events {
        if let Event::Final { id, .. } = event {
            *stored.entry(id).or_default() += 1;
        }
    }
    for id in notes.sent.keys().filter(|id| !notes.recalled.contains_key(*id)) {
        let count = stored.get(id.as_str()).copied().unwrap_or(0);
        ensure!(count >= 1, "{BROKEN_PROMISE}: {id} is lost");
        ensure!(count == 1 || notes.failed.contains(id), "{BROKEN_PROMISE}: {id} is in its topic {count} times");
    }
    for id in stored.keys() {
        ensure!(!notes.recalled.contains_key(*id), "{BROKEN_PROMISE}: {id} was recalled, and is in its topic");
    }
    Ok(stored.values().sum())
}
