//! Checks that each rehearsed restore holds what the backup has claimed.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::history::{Event, History};

use crate::finding::Rule;
use crate::model::Fact;
use crate::play::orders::{RETIRING, SERVING};
use crate::reading::Stored;
use crate::rehearsal::{self, Copy};
use crate::scene::{Scene, persist};
use crate::workload::{CLICKS, SCRATCH};

/// docs/backup.md: a restore may lack the last 250 ms before its time.
const IMPRECISION_MS: u64 = 250;

/// Rehearses once more, when no fault is left. The backup must first reach the time `since_ms`.
pub(crate) fn rehearse_last(scene: &Scene, since_ms: u64) -> Result<Copy> {
    let caught_up = persist(PATIENCE, || {
        let status = scene.ask("backup status")?;
        let is_behind = rehearsal::claims(&status)?.values().any(|claim_ms| *claim_ms < since_ms);
        ensure!(!is_behind, "the backup does not reach {since_ms} ms: {}", status.words());
        Ok(())
    });
    // A busy machine can make a copy miss its time limits.
    let copy = persist(PATIENCE / 2, || rehearsal::rehearse(scene, &[], Duration::ZERO))?;
    caught_up.map(|()| copy)
}

/// Compares a copy with the original's final reading.
pub(crate) fn check(scene: &Scene, copy: &Copy, original: &[Stored]) {
    let at_ms = scene.journal.wall_ms(copy.began);
    for group in copy.claims.keys() {
        let fact = Fact::Group(group.clone());
        if ![SERVING, RETIRING].iter().any(|value| scene.model.lock().allows(&fact, value)) {
            scene.find(Rule::Restore, format!("the restore at {at_ms} ms has {group}, which the cluster never had"));
        }
    }
    let history = scene.journal.history();
    let seen_times = first_seen(&history);
    let is_claimed = |message: &&Stored| {
        // A message is committed by the time that a client learns of it.
        let seen_ms = seen_times.get(message.id.as_str()).map_or(u64::MAX, |t| scene.journal.wall_ms(*t));
        let claim_ms = copy.claims.get(&message.group).copied().unwrap_or(0);
        seen_ms.max(message.store_ms) < claim_ms.saturating_sub(IMPRECISION_MS)
    };
    let restored: HashSet<&Stored> = copy.stored.iter().collect();
    // The copy deletes these two topics' messages by their age too.
    let lasting = original.iter().filter(|message| message.topic != CLICKS && message.topic != SCRATCH);
    let claimed = Vec::from_iter(lasting.filter(is_claimed));
    let missing = Vec::from_iter(claimed.iter().filter(|message| !restored.contains(**message)));
    scene.journal.note(format_args!("the restore at {at_ms} ms must hold {} messages", claimed.len()));
    if let Some(first) = missing.first() {
        let text = format!("the restore at {at_ms} ms claims {:?}, but lacks {} messages", copy.claims, missing.len());
        scene.find(Rule::Restore, format!("{text}, such as {first:?}"));
    }
    let sent = sent_hashes(&history);
    if let Some(foreign) = copy.stored.iter().find(|message| sent.get(message.id.as_str()) != Some(&&*message.hash)) {
        scene.find(Rule::Restore, format!("the restore at {at_ms} ms holds {foreign:?}, which nobody has sent"));
    }
}

/// Returns when a consumer has first received each message.
fn first_seen(history: &History) -> HashMap<&str, u64> {
    let mut times = HashMap::new();
    for event in &history.events {
        if let Event::Receive { t, id, .. } = event {
            times.entry(id.as_str()).or_insert(*t);
        }
    }
    times
}

fn sent_hashes(history: &History) -> HashMap<&str, &str> {
    let hashes = history.events.iter().filter_map(|event| match event {
        Event::Invoke { id, hash, .. } => Some((id.as_str(), hash.as_str())),
        _ => None,
    });
    hashes.collect()
}
