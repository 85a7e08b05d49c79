//! Finds the time up to which a part of the backup is complete.
//!
//! The name of a piece cannot tell that time. A replica that has restarted dates all earlier
//! commits by its start, so the entries after such a piece may be far older than the piece's time.

use std::collections::BTreeMap;

use super::error::BackupError;
use super::inventory::Inventory;
use super::timeline::{Tick, read_piece};
use crate::store::Store;

/// One leader's ticks only grow, so its last piece says the most. That piece may have been mended
/// by a replica which lacks the times, so some more are read.
const READS_PER_TERM_MAX: usize = 4;

/// Returns a time by which the group had acknowledged no entry after `index`, or 0.
pub(crate) async fn complete_until_ms(store: &Store, inventory: &Inventory, index: u64) -> Result<u64, BackupError> {
    let heads = inventory.heads.iter().filter(|head| head.index <= index);
    let mut until_ms = heads.map(|head| head.ms).max().unwrap_or(0);
    let mut reads_by_term = BTreeMap::<u64, usize>::new();
    for piece in inventory.pieces.iter().rev().filter(|piece| piece.first <= index + 1) {
        let reads = reads_by_term.entry(piece.term).or_default();
        if piece.ms <= until_ms || *reads == READS_PER_TERM_MAX {
            continue;
        }
        match read_piece(store, inventory.group, *piece).await {
            Ok((_, ticks)) => {
                until_ms = until_ms.max(earliest_commit_ms(&ticks, index + 1));
                *reads += 1;
            }
            Err(error) if error.lost_object().is_some() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(until_ms)
}

/// Returns a time after which the entry `index` was committed. The ticks may end before that entry.
fn earliest_commit_ms(ticks: &[Tick], index: u64) -> u64 {
    ticks.iter().find(|tick| tick.index >= index).or(ticks.last()).map_or(0, |tick| tick.after_ms)
}
