//! Brings the state of a restored replica from its checkpoint to the end of its log.
//!
//! ```text
//! log:  first ......... checkpoint ......... first later gap ......... last
//!       `derive`: queues and keys | applied as usual | `bridge`: applied leniently | `losses`
//! ```
//! Every seed does this by itself, so the result depends only on the backup and the packs. The
//! state learns of its losses at the very end. A gap before the checkpoint therefore changes the
//! effect of no entry.

mod blind;
mod bridge;
mod derive;
mod gaps;
mod hidden;
mod losses;
mod lost_end;
mod outlook;
mod packs;
mod refused;
mod unknown;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::log::{LogView, ViewError};
use ledgermq_dledger::{ApplyError, Frame, FrameKind, FramePos, StateMachine};
use ledgermq_dledger_restore::{ImportedError, ImportedLog};
use ledgermq_protocol::message::record::{RecordRef, Records};
use prost::Message;

pub use self::blind::BlindTime;
use self::derive::Cursors;
use self::gaps::Gaps;
pub use self::lost_end::LostEnd;
pub use self::refused::Extraction;
use self::refused::RefusedPack;
pub use self::unknown::{FoundPack, StoreFailure, StoredPacks, Upload};
use super::consume_queue::{UNITS_PER_READ_MAX, Unit};
use super::export::{ROWS_FILE, file_failed, read_rows, write_rows};
use super::machine::{BrokerMachine, queue_failed};
use super::pack_rows::PackLimit;
use super::recovery::OpenError;
use super::snapshot::{KV_DIR, QUEUES_DIR, Reopen};
use crate::command::ACCOUNT_LEVEL;
use crate::store::rows::{IndexSyncedRow, meta};
use crate::store::{Family, KvError, WriteBatch};
use crate::tables::{LostRange, Tables, TopicKey};

/// Bytes of log after which a round ends, which bounds the memory for its effects.
const ROUND_BYTES: u64 = 4 << 20;

/// The state at the end of a restored log.
#[derive(Debug)]
pub struct Rebuilt {
    /// The tables. The store behind them is closed.
    pub tables: Arc<Tables>,
    /// The messages that this restore has lost, sorted by topic, queue and offset.
    pub lost: Vec<LostMessages>,
    /// The times of the gaps after the checkpoint, in log order.
    pub blind_times: Vec<BlindTime>,
    /// Whether such a gap or a lost end may hide a longer retention. The format level is then 4.
    pub may_hide_retention: bool,
    /// The sorted topics that may have lost more in those times, because a queue has no later
    /// message.
    pub quiet_topics: Vec<String>,
    /// Number of the lost delayed and half messages. Some of them may have been delivered.
    pub lost_waiting: u64,
    /// The sorted topics whose settings were in a gap, and are guessed.
    pub guessed_topics: Vec<String>,
    /// The messages of gaps that only an extraction gets, by topic.
    pub extractions: BTreeMap<String, Extraction>,
    /// The latest store time of a wanted message in a pack beyond the intact log, or 0.
    pub packed_until_ms: u64,
    /// The state's digest. Seeds with equal logs can differ in it, if a gap lies between their
    /// checkpoints.
    pub digest: u64,
}

/// Consecutive messages of one queue that the backup lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostMessages {
    /// Name of the topic.
    pub topic: String,
    /// The queue's id.
    pub queue: u32,
    /// The queue offsets.
    pub offsets: Range<u64>,
}

/// Why a restored replica's state cannot be rebuilt. Its folder must then be imported again.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// The log's files cannot be used.
    #[error(transparent)]
    Log(#[from] ImportedError),
    /// The log cannot be read.
    #[error(transparent)]
    View(#[from] ViewError),
    /// The checkpoint's rows cannot be loaded.
    #[error("cannot load the checkpoint from {0}")]
    Rows(#[from] KvError),
    /// The checkpoint's state cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// An entry cannot be applied.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The store cannot be asked for the packs that a gap has hidden.
    #[error("cannot read the packs of the history: {0}")]
    Packs(StoreFailure),
}

/// Brings the state of the finished import in `dir` to the log's last entry, durably. Calls
/// `at_pause` once, after the entry `pause_index` or at the checkpoint, whichever is later. A log
/// that ends earlier pauses at its end. With a `lost_end`, the log may get fillers.
///
/// # Errors
/// Fails with [`RebuildError`].
pub fn rebuild(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    open_store: &Reopen,
    stored_packs: &dyn StoredPacks,
    lost_end: Option<LostEnd>,
    pause_index: u64,
    at_pause: impl FnOnce(&Tables),
) -> Result<Rebuilt, RebuildError> {
    let mut log = ImportedLog::open(fs, dir)?;
    let machine = open_checkpoint(fs, &log, open_store)?;
    let intact_end_pos = log.last().end().0;
    let covered_packs = lost_end.map(|end| end.cover_packs(&mut log, &machine, stored_packs)).transpose()?;
    let limit = PackLimit { last_pos: log.last().end().0 - 1, last_ms: lost_end.map_or(u64::MAX, |end| end.until_ms) };
    let later_packs = covered_packs.iter().flat_map(BTreeMap::values).filter(|it| it.pack.last_pos >= intact_end_pos);
    let packed_until_ms = later_packs.map(|it| it.pack.last_ms.min(limit.last_ms)).max().unwrap_or(0);
    let mut rebuilder = Rebuilder::new(machine, log, stored_packs, limit);
    rebuilder.found_packs = covered_packs.map(|packs| rebuilder.refuse_unfit(packs));
    rebuilder.take_up_to(pause_index.max(rebuilder.checkpoint_index))?;
    at_pause(&rebuilder.machine.tables);
    rebuilder.take_up_to(u64::MAX)?;
    rebuilder.finish(packed_until_ms, lost_end.is_some())
}

/// Opens the checkpoint's rows in a new store, without queues and keys.
fn open_checkpoint(fs: &Arc<dyn Fs>, log: &ImportedLog, open_store: &Reopen) -> Result<BrokerMachine, RebuildError> {
    let dir = log.state_dir();
    let (rows_file, failed) = (dir.join(ROWS_FILE), |error| file_failed(&dir, &error));
    // A whole checkpoint from below level 4 takes the same path. Its queues may point into gaps.
    if !fs.try_exists(&rows_file).map_err(failed)? {
        write_rows(&*open_store(&dir)?.0, &**fs, &rows_file)?;
        for folder in [KV_DIR, QUEUES_DIR].map(|name| dir.join(name)) {
            if fs.try_exists(&folder).map_err(failed)? {
                fs.remove_dir_all(&folder).map_err(failed)?;
            }
        }
    }
    let (kv, config) = open_store(&dir)?;
    read_rows(&**fs, &rows_file, &*kv)?;
    fs.remove_file(&rows_file).map_err(failed)?;
    let (first_index, first_pos) = log.view().first();
    let keys_from = IndexSyncedRow { index: first_index - 1, pos: first_pos.0 };
    let mut batch = WriteBatch::default();
    batch.put(Family::Meta, meta::INDEX_SYNCED, &keys_from.encode_to_vec());
    kv.write(&batch)?;
    Ok(BrokerMachine::open(Arc::clone(fs), kv, &config)?)
}

struct Rebuilder<'a> {
    machine: BrokerMachine,
    log: ImportedLog,
    checkpoint_index: u64,
    /// The log position after the checkpoint's last entry.
    checkpoint_end_pos: u64,
    /// The last frame that was taken. Before the first one, only its index and position count.
    at: FramePos,
    /// Bytes of log since the last round.
    round_bytes: u64,
    gaps: Gaps,
    cursors: Cursors,
    /// The offsets that have got placeholders, in the order of their discovery.
    holes: BTreeMap<TopicKey, Vec<LostRange>>,
    /// The holes that a history has passed, although no pack fills them.
    skipped_holes: BTreeMap<TopicKey, Vec<LostRange>>,
    stored_packs: &'a dyn StoredPacks,
    /// The store's packs that may still be listed. `None` until a gap makes them necessary.
    found_packs: Option<BTreeMap<Upload, FoundPack>>,
    /// The packs that are unfit, or that a history could not take at their turn.
    refused_packs: Vec<RefusedPack>,
    /// The end of the messages that the restore may bring back.
    limit: PackLimit,
    blind_times: Vec<BlindTime>,
    guessed_topics: BTreeSet<TopicKey>,
    /// Number of the delayed and half messages in gaps after the checkpoint that no later entry has
    /// moved.
    unknown_waiting: u64,
}

impl<'a> Rebuilder<'a> {
    fn new(machine: BrokerMachine, log: ImportedLog, stored_packs: &'a dyn StoredPacks, limit: PackLimit) -> Self {
        let (first_index, pos) = log.view().first();
        Rebuilder {
            checkpoint_index: machine.applied.at.index,
            checkpoint_end_pos: machine.applied.at.end().0,
            machine,
            log,
            at: FramePos { index: first_index - 1, pos, ..FramePos::ORIGIN },
            round_bytes: 0,
            gaps: Gaps::default(),
            cursors: Cursors::default(),
            holes: BTreeMap::new(),
            skipped_holes: BTreeMap::new(),
            stored_packs,
            found_packs: None,
            refused_packs: Vec::new(),
            limit,
            blind_times: Vec::new(),
            guessed_topics: BTreeSet::new(),
            unknown_waiting: 0,
        }
    }

    fn view(&self) -> &LogView {
        self.log.view()
    }

    /// Takes the frames up to the one with this index, and ends the round.
    fn take_up_to(&mut self, index: u64) -> Result<(), RebuildError> {
        let count = index.min(self.log.last().index).saturating_sub(self.at.index);
        for frame in self.view().iter(self.at.index + 1).take(count as usize) {
            self.take(&frame?)?;
        }
        Ok(self.end_round()?)
    }

    fn take(&mut self, frame: &Frame) -> Result<(), RebuildError> {
        self.gaps.note(&self.at, frame);
        if frame.at.index <= self.checkpoint_index {
            self.derive(frame)?;
        } else if self.gaps.reach_beyond(self.checkpoint_index) {
            self.apply_leniently(frame)?;
        } else {
            self.apply(frame)?;
        }
        self.at = frame.at;
        self.round_bytes += u64::from(frame.at.len);
        if frame.at.index == self.checkpoint_index {
            self.end_queues()?;
        }
        if self.round_bytes >= ROUND_BYTES {
            self.end_round()?;
        }
        Ok(())
    }

    fn apply(&mut self, frame: &Frame) -> Result<(), ApplyError> {
        match frame.kind {
            FrameKind::Messages | FrameKind::Command | FrameKind::Transition => self.machine.apply(frame),
            FrameKind::ConfChange | FrameKind::ConfChangeV2 => {
                let membership = self.log.membership_after(self.machine.applied.membership.clone(), frame)?;
                self.machine.end_round(frame.at, Some(&membership))
            }
            FrameKind::Noop | FrameKind::Blank => Ok(()),
        }
    }

    fn end_round(&mut self) -> Result<(), ApplyError> {
        self.round_bytes = 0;
        if self.at.index < self.checkpoint_index {
            self.machine.commit_round(self.at, None)
        } else {
            self.machine.end_round(self.at, None)
        }
    }

    /// Appends a placeholder for each lost offset to its queue's file.
    fn add_placeholders(&mut self, topic: &TopicKey, lost: LostRange) -> Result<(), ApplyError> {
        let unit = Unit::placeholder(&lost).encode();
        for first in (lost.first..lost.end).step_by(UNITS_PER_READ_MAX) {
            let units = unit.repeat((lost.end - first).min(UNITS_PER_READ_MAX as u64) as usize);
            let appended = self.machine.queues.append(topic, lost.queue, first, &units);
            appended.map_err(|error| queue_failed(self.at.index, &error))?;
        }
        self.holes.entry(topic.clone()).or_default().push(lost);
        Ok(())
    }

    fn finish(mut self, packed_until_ms: u64, has_lost_end: bool) -> Result<Rebuilt, RebuildError> {
        // A log that ends with no-op frames can end within a gap.
        self.bridge_gap_before(self.at.index + 1)?;
        let may_hide_retention = has_lost_end || !self.blind_times.is_empty();
        if may_hide_retention {
            // A leader of release 0.3.0 would delete by size during the pause of retention.
            self.machine.live.raise_level(ACCOUNT_LEVEL, self.machine.live.last_store_ms);
        }
        self.list_last_packs()?;
        self.retire_refused_packs()?;
        self.recount_retries()?;
        let (lost, quiet_topics) = (self.store_lost_offsets(), self.quiet_topics());
        let extractions = self.keep_for_extractions();
        let lost_waiting = self.drop_lost_waiting()? + self.unknown_waiting;
        if !self.gaps.is_empty() {
            self.log.forbid_replay()?;
            self.at = self.log.last();
            self.machine.index.end_run_at(&self.at);
        }
        // Fillers change the chain, so even the checkpoint's own position must be stored again.
        self.machine.stored = 0;
        self.end_round()?;
        let Rebuilder { mut machine, log, at, blind_times, guessed_topics, .. } = self;
        machine.index.finish_run(&mut machine.batch).map_err(|error| machine.store_failed(at.index, &error))?;
        machine.flush()?;
        log.close(machine.live.level())?;
        let (tables, digest) = (machine.tables(), machine.digest()?);
        let exists = |key: &&TopicKey| tables.topic(&key.name).is_some_and(|topic| topic.key() == *key);
        let guessed_topics = guessed_topics.iter().filter(exists).map(|key| key.name.to_string()).collect();
        Ok(Rebuilt {
            tables,
            lost,
            blind_times,
            may_hide_retention,
            quiet_topics,
            lost_waiting,
            guessed_topics,
            extractions,
            packed_until_ms,
            digest,
        })
    }
}

/// Returns the records of a frame.
fn records_of(frame: &Frame) -> Result<Vec<RecordRef<'_>>, ApplyError> {
    let records: Result<_, _> = Records::new(&frame.payload[frame.records_at()..]).collect();
    records.map_err(|error| ApplyError::Malformed { index: frame.at.index, reason: error.to_string() })
}
