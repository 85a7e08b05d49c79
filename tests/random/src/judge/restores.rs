//! Checks that each rehearsed restore holds what the backup has claimed.

use std::collections::{HashMap, HashSet};

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::history::{Event, History};

use crate::finding::Rule;
use crate::model::Fact;
use crate::operator::{list, text};
use crate::play::orders::{RETIRING, SERVING};
use crate::reading::Stored;
use crate::rehearsal::{self, Copy, Trial};
use crate::scene::{Scene, must_ask, persist};
use crate::workload::{REMINDERS, TRANSFERS};

/// docs/restore.md: a restore may lack the last 250 ms before its time.
pub(crate) const IMPRECISION_MS: u64 = 250;

/// Waits until no object of the store is damaged or missing. The last release mends none.
pub(crate) fn await_mended(scene: &Scene) -> Result<()> {
    if scene.board.lock().is_old() {
        return Ok(());
    }
    persist(2 * PATIENCE, || must_ask(&scene.site, "backup verify --history")).map(drop)
}

/// Waits until the backup of each Raft group reaches the time `since_ms`.
pub(crate) fn await_backup(scene: &Scene, since_ms: u64) -> Result<()> {
    persist(PATIENCE, || {
        let status = scene.ask("backup status")?;
        let is_behind = rehearsal::claims(&status)?.values().any(|claim_ms| *claim_ms < since_ms);
        ensure!(!is_behind, "the backup does not reach {since_ms} ms: {}", status.words());
        Ok(())
    })
}

/// Rehearses once more, when no fault is left. The backup must first reach the time `since_ms`.
pub(crate) fn rehearse_last(scene: &Scene, since_ms: u64) -> Result<Copy> {
    let caught_up = await_backup(scene, since_ms);
    // A busy machine can make a copy miss its time limits.
    let copy = persist(PATIENCE / 2, || rehearsal::rehearse(scene, &Trial::default()))?;
    caught_up?;
    ensure!(copy.lost.is_empty(), "the restore of a mended store has lost {:?}", copy.lost);
    for group in list(&must_ask(&scene.site, "group list")?).iter().filter(|group| group["state"] == "active") {
        let claim_ms = copy.claims.get(&text(&group["name"]));
        ensure!(
            claim_ms >= Some(&since_ms),
            "the restore reaches {claim_ms:?} in {}, not {since_ms} ms",
            group["name"]
        );
    }
    Ok(copy)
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
    let mut seen_times = first_seen(&history);
    // A client's retry can store a message twice. A sighting does not tell which copy is committed.
    let mut ids = HashSet::new();
    for repeated in original.iter().filter(|message| !ids.insert(&message.id)) {
        seen_times.remove(repeated.id.as_str());
    }
    let is_claimed = |message: &&Stored| {
        // A message is committed by the time that a client learns of it.
        let seen_ms = seen_times.get(message.id.as_str()).map_or(u64::MAX, |t| scene.journal.wall_ms(*t));
        let claim_ms = copy.claims.get(&message.group).copied().unwrap_or(0);
        seen_ms.max(message.store_ms) < claim_ms.saturating_sub(IMPRECISION_MS)
    };
    let restored: HashSet<&Stored> = copy.stored.iter().collect();
    let claimed = Vec::from_iter(original.iter().filter(is_claimed));
    let absent = Vec::from_iter(claimed.iter().filter(|message| !restored.contains(**message)));
    let missing = Vec::from_iter(absent.iter().filter(|message| !is_excused(copy, message)));
    if let Some(kept) = copy.stored.iter().find(|message| copy.names_as_lost(message)) {
        scene.find(Rule::Restore, format!("the restore at {at_ms} ms names {kept:?} as lost, but holds it"));
    }
    let (count, excused) = (claimed.len(), absent.len() - missing.len());
    scene.journal.note(format_args!("the restore at {at_ms} ms must hold {count} messages, less {excused} damaged"));
    if let Some(first) = missing.first() {
        let text = format!("the restore at {at_ms} ms claims {:?}, but lacks {} messages", copy.claims, missing.len());
        scene.find(Rule::Restore, format!("{text}, such as {first:?}"));
    }
    let sent = sent_hashes(&history);
    if let Some(foreign) = copy.stored.iter().find(|message| sent.get(message.id.as_str()) != Some(&&*message.hash)) {
        scene.find(Rule::Restore, format!("the restore at {at_ms} ms holds {foreign:?}, which no send has stored"));
    }
}

/// Whether a missing message was in a damaged piece, and the restore has said so.
fn is_excused(copy: &Copy, message: &Stored) -> bool {
    let has_gap = copy.warns(&message.group, "lacks the entries");
    // A delayed or a half message needs two entries, and only one of them need have the body.
    if [REMINDERS, TRANSFERS].contains(&message.topic) {
        return has_gap && !copy.damaged_pieces.is_empty();
    }
    let line = format!("{}\n", message.id);
    let was_damaged = copy.damaged_pieces.iter().any(|piece| String::from_utf8_lossy(piece).contains(&line));
    // Only a later message tells a restore which offsets a gap had.
    let is_later = |other: &Stored| other.shares_queue_with(message) && other.offset > message.offset;
    was_damaged && (copy.names_as_lost(message) || (has_gap && !copy.stored.iter().any(is_later)))
}

/// Returns when a client has first learnt that each message is in its queue.
fn first_seen(history: &History) -> HashMap<&str, u64> {
    let mut ids = HashMap::new();
    let mut times = HashMap::new();
    for event in &history.events {
        match event {
            Event::Invoke { process, op, id, .. } => _ = ids.insert((process, op), id.as_str()),
            Event::Ok { t, process, op, .. } => _ = times.entry(ids[&(process, op)]).or_insert(*t),
            Event::Receive { t, id, .. } => _ = times.entry(id.as_str()).or_insert(*t),
            _ => {}
        }
    }
    times
}

/// Returns the hash of each message that a send may have stored. A rolled-back one is left out.
fn sent_hashes(history: &History) -> HashMap<&str, &str> {
    let mut calls = HashMap::new();
    for event in &history.events {
        match event {
            Event::Invoke { process, op, id, hash, .. } => {
                _ = calls.insert((process, op), (id.as_str(), hash.as_str()))
            }
            Event::Fail { process, op, .. } => _ = calls.remove(&(process, op)),
            _ => {}
        }
    }
    calls.into_values().collect()
}
