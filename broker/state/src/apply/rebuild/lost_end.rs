//! Makes room for the packs that have outlived the newest entries of a backup.
//!
//! The intact log ends before such a pack's messages. Fillers extend the log over their positions.
//! The lost end is then a gap like any other, and no new message gets one of those positions.

use std::collections::BTreeMap;

use ledgermq_dledger::LogPos;
use ledgermq_dledger_restore::ImportedLog;

use super::super::machine::BrokerMachine;
use super::super::pack_rows::PackLimit;
use super::RebuildError;
use super::bridge::RECORD_BYTES_MIN;
use super::unknown::{FoundPack, StoredPacks, Upload, read_unknown_packs};

/// The entries that follow a restored log, and that the backup has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostEnd {
    /// The last lost entry.
    pub last_index: u64,
    /// No message that was stored after this time may come back. In ms since 1970.
    pub until_ms: u64,
}

impl LostEnd {
    /// Extends `log` over the packs that begin in time, and over the beginnings of their histories.
    /// Returns those packs.
    pub(super) fn cover_packs(
        self,
        log: &mut ImportedLog,
        checkpoint: &BrokerMachine,
        stored_packs: &dyn StoredPacks,
    ) -> Result<BTreeMap<Upload, FoundPack>, RebuildError> {
        let packs =
            read_unknown_packs(stored_packs, checkpoint, PackLimit { last_ms: self.until_ms, ..PackLimit::NONE })?;
        let (mut index, mut pos) = (0, 0);
        for found in packs.values() {
            // No checksum covers these ids, so a damaged one must not fill the disk.
            let histories = found.topics.iter().map(|part| part.history).filter(|id| *id <= self.last_index);
            index = histories.fold(index, u64::max);
            // The size of a gap tells its messages from a link's first offset.
            pos = pos.max(found.pack.last_pos.saturating_add(RECORD_BYTES_MIN - 1));
        }
        log.extend_over(index, LogPos(pos))?;
        Ok(packs)
    }
}
