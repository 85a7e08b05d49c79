//! Checks what test clients that send transactional messages have recorded: consumers must see each
//! committed message once, and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::checker::BROKEN_PROMISE;
use crate::cluster::{Cluster, PATIENCE, POLL};
use crate::history::{Event, History};
use crate::load;

/// Whether the test clients eventually commit the message with this id. Must match `Transact.java`
/// and `transact.go`.
pub fn is_committed(id: &str) -> bool {
    matches!(crc32fast::hash(id.as_bytes()) % 10, 0..=4 | 7 | 8)
}

/// Counts of the transaction outcomes on a topic.
#[derive(Debug, Default, Clone, Copy)]
pub struct Settled {
    /// Half messages that were acknowledged.
    pub half: usize,
    /// Sends with an unknown outcome.
    pub failed: usize,
    /// Messages for which the broker sent a transaction check.
    pub asked: usize,
    /// Messages that consumers see.
    pub visible: usize,
}

/// Returns the number of acknowledged half messages in a client's recorded events.
pub fn acknowledged(history: &History) -> usize {
    notes(history, "half").len()
}

/// Returns the ids of acknowledged half messages by unique key, the id that operators see.
pub fn by_unique_key(history: &History) -> BTreeMap<String, String> {
    let notes = history.events.iter().filter_map(|event| match event {
        Event::Mark { what, .. } => what.strip_prefix("half ")?.split_once(' '),
        _ => None,
    });
    notes.map(|(id, unique_key)| (unique_key.to_owned(), id.to_owned())).collect()
}

fn notes<'a>(history: &'a History, kind: &str) -> BTreeSet<&'a str> {
    let notes = history.events.iter().filter_map(|event| match event {
        Event::Mark { what, .. } => what.split_once(' '),
        _ => None,
    });
    notes.filter(|(of, _)| *of == kind).map(|(_, rest)| rest.split(' ').next().unwrap_or(rest)).collect()
}

/// Waits until every half message is decided.
///
/// # Errors
/// When some half messages are still undecided at the timeout, or were parked (the broker stopped
/// checking them).
pub fn await_settled(cluster: &Cluster) -> Result<()> {
    let deadline = Instant::now() + PATIENCE + PATIENCE;
    loop {
        let leader = cluster.await_leader(None)?;
        let figure = |name| cluster.sum(leader.id, name);
        let parked = figure("ledgermq_half_messages_parked")?;
        ensure!(parked == 0, "{parked} half messages are parked although their producers answer");
        let open = figure("ledgermq_half_messages{")?;
        if open == 0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{open} half messages are still undecided");
        std::thread::sleep(POLL);
    }
}

/// Checks the topic's queues against what its producers decided.
///
/// # Errors
/// When a committed message is missing or duplicated, or an uncommitted one is visible.
pub fn check(cluster: &Cluster, topic: &str, files: &[PathBuf]) -> Result<Settled> {
    check_in(&load::history(cluster, topic, files)?)
}

/// Like [`check`], for a history that already has the topic's stored messages.
///
/// # Errors
/// As [`check`].
pub fn check_in(history: &History) -> Result<Settled> {
    let mut visible = BTreeMap::<&str, usize>::new();
    for event in &history.events {
        if let Event::Final { id, .. } = event {
            *visible.entry(id).or_default() += 1;
        }
    }
    for (id, count) in &visible {
        ensure!(is_committed(id), "{BROKEN_PROMISE}: {id} was rolled back, and is there");
        ensure!(*count == 1, "{BROKEN_PROMISE}: {id} is there {count} times");
    }
    let half = notes(history, "half");
    let lost: Vec<&&str> = half.iter().filter(|id| is_committed(id) && !visible.contains_key(**id)).take(5).collect();
    ensure!(lost.is_empty(), "{BROKEN_PROMISE}: committed, and not there: {lost:?}");
    let (failed, asked) = (notes(history, "failed").len(), notes(history, "asked").len());
    Ok(Settled { half: half.len(), failed, asked, visible: visible.len() })
}
