//! The switch from the old state to a snapshot, and the cleanup of snapshot files at start.
//!
//! One write of the meta file by [`crate::log::LogWriter`] commits the switch. The meta file then
//! describes the snapshot's log and state, and its `installing` flag says that the files are still
//! in `snap/take`. [`move_in`] moves them into place. It can be interrupted and repeated at any
//! point, because each file is in one place or the other.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::staged::{EXPORT_DIR, GIVE_DIR, SNAP_DIR, STATE_DIR, TAKE_DIR, discard, generation_name, left_over};
use crate::fs::Fs;
use crate::log::meta::Meta;
use crate::log::segment::{IDX_SUFFIX, LOG_DIR, parse_segment_name};

/// Moves the files of the snapshot that `meta` names into place. The moves are durable on return.
pub(crate) fn move_in(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> io::Result<()> {
    let snap = dir.join(SNAP_DIR);
    let taken = snap.join(TAKE_DIR);
    let another = || left_over(fs, dir).is_some_and(|manifest| manifest.tail != meta.durable);
    if !fs.try_exists(&taken)? || another() {
        return Ok(());
    }
    let state = taken.join(STATE_DIR);
    if fs.try_exists(&state)? {
        let generation = dir.join(generation_name(meta.generation));
        if fs.try_exists(&generation)? {
            fs.remove_dir_all(&generation)?;
        }
        fs.rename(&state, &generation)?;
    }
    let log = dir.join(LOG_DIR);
    fs.create_dir_all(&log)?;
    let taken_log = taken.join(LOG_DIR);
    if fs.try_exists(&taken_log)? {
        for name in fs.list(&taken_log)?.into_iter().filter(|name| parse_segment_name(name).is_some()) {
            // If source and target are hard links to the same file, the rename keeps both names.
            // The source name disappears later, with its folder.
            fs.rename(&taken_log.join(&name), &log.join(&name))?;
        }
    }
    let layout = meta.format.layout();
    let kept = layout.base_of(meta.first.pos)..=layout.base_of(meta.durable.pos);
    for name in fs.list(&log)? {
        let old = match name.strip_suffix(IDX_SUFFIX) {
            Some(of) => parse_segment_name(of).is_some(),
            None => parse_segment_name(&name).is_some_and(|base| !kept.contains(&base)),
        };
        if old {
            fs.remove_file(&log.join(&name))?;
        }
    }
    fs.sync_dir(&log)?;
    fs.sync_dir(dir)?;
    fs.remove_dir_all(&taken)?;
    fs.sync_dir(&snap)
}

/// Cleans a group's folder before a start: finishes an interrupted install and removes obsolete
/// files. A partly downloaded snapshot stays if it may still be useful. Returns whether an install
/// was finished.
pub(crate) fn tidy(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> io::Result<bool> {
    let snap = dir.join(SNAP_DIR);
    if meta.installing {
        move_in(fs, dir, meta)?;
    }
    for checkpoint in [GIVE_DIR, EXPORT_DIR].map(|name| snap.join(name)) {
        if fs.try_exists(&checkpoint)? {
            fs.remove_dir_all(&checkpoint)?;
        }
    }
    if left_over(fs, dir).is_none_or(|manifest| manifest.tail.index <= meta.durable.index) {
        discard(fs, dir)?;
    }
    let current = generation_name(meta.generation);
    let is_generation =
        |name: &str| name.strip_prefix("gen-").is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()));
    for name in fs.list(dir)?.into_iter().filter(|name| is_generation(name) && *name != current) {
        fs.remove_dir_all(&dir.join(name))?;
    }
    Ok(meta.installing)
}
