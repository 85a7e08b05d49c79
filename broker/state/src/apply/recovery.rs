//! Opens the state machine: loads applied state from the store. The rest is replayed from the log
//! (see [`BrokerMachine`]).

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::{AppliedState, FramePos};
use prost::Message;
use thiserror::Error;

use super::consume_queue::{ConsumeQueues, QueueError};
use super::index_writer::IndexWriter;
use super::key_index::{KeyIndex, Run};
use super::live::{LiveState, LiveTopic};
use super::machine::{BrokerMachine, MachineConfig};
use super::queue_tails::Tails;
use super::timers::{LiveTimers, TimerRows};
use crate::command::{CloseLetters, Genesis, GroupSettings, LinkRow, SetMemberFilters};
use crate::plant::{self, Bug};
use crate::store::rows::{self, AppliedRow, IndexSyncedRow, KeepRow, MembershipRow, RunRow, TopicRow, meta};
use crate::store::{Family, Kv, KvError, WriteBatch, scan_prefix};
use crate::tables::{
    AccountEffect, AppliedMarks, CatalogueChange, CommittedOffset, DedupWindow, Effect, FirstKeptFrame, GroupQueue,
    GroupTopic, LostOffsets, Tables, Topic, TopicKey,
};

/// Why the state machine cannot be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The key-value store cannot be read.
    #[error("cannot read applied state from {0}")]
    Store(#[from] KvError),
    /// The folder of the ConsumeQueues cannot be used.
    #[error(transparent)]
    Queues(#[from] QueueError),
    /// The state database has a row that this release cannot parse.
    #[error(
        "row {key} of column family {family} in the state database cannot be read: it is damaged or was written by \
         a newer version; install that version, or discard this replica's state so that it is restored from a peer"
    )]
    Row {
        /// Column family of the unreadable row.
        family: &'static str,
        /// Key of the unreadable row, with non-ASCII bytes escaped.
        key: String,
    },
}

impl BrokerMachine {
    /// Opens the state in `kv` and its ConsumeQueues. A new store gives an empty state.
    ///
    /// # Errors
    /// [`OpenError`] if the store or the ConsumeQueue folder cannot be read.
    pub fn open(fs: Arc<dyn Fs>, kv: Arc<dyn Kv>, config: &MachineConfig) -> Result<Self, OpenError> {
        let applied: AppliedRow = meta_row(&*kv, meta::APPLIED)?.unwrap_or_default();
        let membership: Option<MembershipRow> = meta_row(&*kv, meta::MEMBERSHIP)?;
        let synced: IndexSyncedRow = meta_row(&*kv, meta::INDEX_SYNCED)?.unwrap_or_default();
        let queues_synced = match kv.get(Family::Meta, meta::QUEUES_SYNCED)? {
            None => 0,
            Some(value) => rows::parse_u64(&value).ok_or_else(|| bad_row(Family::Meta, meta::QUEUES_SYNCED))?,
        };
        let tables = Arc::new(Tables::default());
        let live = load(&*kv, &tables, &applied)?;
        let tails = Tails::new(config.buffered_queues_max, config.buffered_units_max);
        let queues = ConsumeQueues::open(fs, config.queues_dir.clone(), config.open_files_max, tails)?;
        queues.remove_all_except(live.topics.values().map(|live| live.topic.key()))?;
        let index = KeyIndex::new(kv.clone(), load_runs(&*kv)?);
        let applied = rows::applied_state(&applied, membership);
        let (run_bytes, run_keys) = (config.index_run_bytes, config.index_run_keys);
        let index = IndexWriter::new(index, run_bytes, run_keys, config.index_in_background, synced);
        Ok(Self::new(kv, queues, index, tables, live, applied, queues_synced, config))
    }

    #[allow(clippy::too_many_arguments, reason = "the parts of a machine, put together in one place")]
    fn new(
        kv: Arc<dyn Kv>,
        queues: ConsumeQueues,
        index: IndexWriter,
        tables: Arc<Tables>,
        live: LiveState,
        applied: AppliedState,
        queues_synced: u64,
        config: &MachineConfig,
    ) -> Self {
        let position = replay_from(queues_synced, &index);
        // The last run may have ended before it freed the units of a purged queue. A queue with
        // messages catches up on that when it next loses some.
        let mut unpunched = BTreeSet::new();
        for live in live.topics.values() {
            let emptied =
                (0..).zip(live.local.iter().zip(&live.next)).filter(|(_, (min, next))| **min > 0 && min == next);
            unpunched.extend(emptied.map(|(queue, _)| (live.topic.key().clone(), queue)));
        }
        let mut machine = BrokerMachine {
            timers: TimerRows::new(Arc::clone(&kv)),
            kv,
            queues,
            index,
            tables,
            live,
            stored: applied.at.index,
            stale_rows: BTreeSet::new(),
            stale_positions: Default::default(),
            stale_rows_max: config.buffered_queues_max,
            applied,
            queues_synced,
            position,
            last_frame: position,
            touched: Vec::new(),
            dropped: Vec::new(),
            raised: Vec::new(),
            unpunched,
            released: 0,
            linking: Arc::default(),
            flushing: None,
            unflushed_bytes: 0,
            flush_bytes: config.flush_bytes,
            batch: WriteBatch::default(),
            observer: None,
            reopen: None,
            log: None,
        };
        machine.released = machine.released_at_start().0;
        machine
    }
}

/// Returns the Raft index after which frames are replayed. The queue files and the key index are
/// complete up to it.
pub(super) fn replay_from(queues_synced: u64, index: &IndexWriter) -> u64 {
    if plant::on(Bug::KeysForgotten) { queues_synced } else { queues_synced.min(index.synced()) }
}

fn load(kv: &dyn Kv, tables: &Tables, applied: &AppliedRow) -> Result<LiveState, OpenError> {
    let genesis: Option<Genesis> = meta_row(kv, meta::GENESIS)?;
    let keep: KeepRow = meta_row(kv, meta::KEEP)?.unwrap_or_default();
    let mut live = LiveState {
        genesis: genesis.map(Arc::new),
        kept: FirstKeptFrame { index: keep.index, pos: keep.pos },
        timers: LiveTimers::new(applied.waiting()),
        last_store_ms: applied.last_store_ms,
        set_back_ms: applied.set_back_ms,
        topics_version: applied.topics_version,
        groups_version: applied.groups_version,
        ..LiveState::default()
    };
    let mut effects: Vec<Effect> = live.genesis.iter().cloned().map(Effect::Genesis).collect();
    effects.push(Effect::Truncated(live.kept));
    if let Some(value) = kv.get(Family::Meta, meta::LEVEL)? {
        let level = rows::parse_level(&value).ok_or_else(|| bad_row(Family::Meta, meta::LEVEL))?;
        live.raised_level = Some(level);
        effects.push(Effect::LevelRaised(level));
    }
    live.access = meta_row(kv, meta::ACCESS)?.map(Arc::new);
    effects.extend(live.access.clone().map(Effect::AccessSet));
    live.grpc = meta_row(kv, meta::GRPC)?.map(Arc::new);
    effects.extend(live.grpc.clone().map(Effect::GrpcSet));
    if let Some(link) = meta_row::<LinkRow>(kv, meta::LINK)? {
        live.link_stage = Some(link.stage());
        effects.push(Effect::LinkSet(Arc::new(link)));
    }
    load_catalogue(kv, &mut live, &mut effects)?;
    for topic in load_topics(kv)? {
        effects.push(Effect::TopicPut(topic.clone()));
        live.topics.insert(topic.name().clone(), LiveTopic::new(topic));
    }
    each_row_under(kv, Family::Meta, meta::HISTORY_PREFIX, |key, value| {
        let live = live.topics.get_mut(std::str::from_utf8(key.strip_prefix(meta::HISTORY_PREFIX)?).ok()?)?;
        live.history = Some(Arc::new(rows::decode(value.to_vec())?));
        (0..)
            .zip(&live.local)
            .for_each(|(queue, local)| live.topic.set_first_offsets(queue, live.first(queue), *local));
        effects.push(Effect::HistorySet(live.topic.key().clone(), live.history.clone()));
        Some(())
    })?;
    each_row(kv, Family::Groups, |key, value| {
        let group: Arc<str> = std::str::from_utf8(key).ok()?.into();
        let settings = Arc::new(rows::decode::<GroupSettings>(value.to_vec())?);
        live.groups.insert(group.clone(), settings.clone());
        effects.push(Effect::GroupPut { group, settings });
        Some(())
    })?;
    each_row_under(kv, Family::Meta, meta::UNUSED_PREFIX, |key, value| {
        let (group, _) = live.groups.get_key_value(rows::parse_unused_key(key)?)?;
        live.marked.insert(group.clone());
        effects.push(Effect::GroupMarked { group: group.clone(), unused_since_ms: Some(rows::parse_u64(value)?) });
        Some(())
    })?;
    each_row(kv, Family::Offsets, |key, value| {
        if plant::on(Bug::OffsetsForgotten) {
            return Some(());
        }
        let (group, topic, queue) = rows::parse_offset_key(key)?;
        let (group, committed): (Arc<str>, _) = (group.into(), CommittedOffset::from_bits(rows::parse_u64(value)?));
        if committed.is_reset {
            let key = GroupQueue { group: group.clone(), topic: topic.clone(), queue };
            live.resets.insert(key, committed.offset);
        }
        effects.push(Effect::OffsetSet { group, topic, queue, committed });
        Some(())
    })?;
    each_row(kv, Family::Locks, |key, value| {
        let (key, lock) = rows::parse_lock(key, value)?;
        live.locks.set(key.clone(), lock.clone());
        effects.push(Effect::LockSet { key, lock });
        Some(())
    })?;
    each_row(kv, Family::Pops, |key, value| {
        let (key, offset, handed) = rows::parse_pop(key, value)?;
        let changes = vec![(offset, Some(handed))];
        live.pops.change(&key, &changes);
        effects.push(Effect::PopsChanged { key, changes });
        Some(())
    })?;
    each_row_under(kv, Family::Meta, meta::START_PREFIX, |key, value| {
        let (key, start_ms) = (rows::parse_start_key(key)?, rows::parse_u64(value)?);
        live.starts.insert(key.clone(), start_ms);
        effects.push(Effect::StartSet { key, start_ms: Some(start_ms) });
        Some(())
    })?;
    each_row(kv, Family::Modes, |key, value| {
        let (key, mode) = rows::parse_mode(key, value)?;
        live.modes.insert(key.clone(), mode);
        effects.push(Effect::ModeSet { key, mode: Some(mode) });
        Some(())
    })?;
    each_row_under(kv, Family::Meta, meta::MEMBER_FILTERS_PREFIX, |_, value| {
        let set: SetMemberFilters = rows::decode(value.to_vec())?;
        let key = GroupTopic::of_filters(&set);
        live.with_member_filters.insert(key.clone());
        effects.push(Effect::MemberFiltersSet { key, set: Some(Arc::new(set)) });
        Some(())
    })?;
    each_row_under(kv, Family::Meta, meta::CLOSED_LETTERS_PREFIX, |_, value| {
        let row: Arc<CloseLetters> = Arc::new(rows::decode(value.to_vec())?);
        let key = crate::tables::letters_key(&row);
        live.closed_letters.insert(key.clone(), Arc::clone(&row));
        effects.push(Effect::LettersClosed { key, row: Some(row) });
        Some(())
    })?;
    each_row_under(kv, Family::Meta, meta::FORMER_PREFIX, |key, value| {
        let (key, position) = (rows::parse_former_key(key)?, Some(rows::decode(value.to_vec())?));
        live.former_positions.set(&key, position);
        effects.push(Effect::FormerPositionSet { key, position });
        Some(())
    })?;
    load_accounts(kv, &mut live, &mut effects)?;
    let at = AppliedMarks {
        frame: if applied.at().index == 0 { FramePos::ORIGIN } else { applied.at() },
        topics_version: applied.topics_version,
        groups_version: applied.groups_version,
        last_store_ms: applied.last_store_ms,
        set_back_ms: applied.set_back_ms,
        waiting: applied.waiting(),
    };
    tables.publish(&effects, at);
    Ok(live)
}

fn load_catalogue(kv: &dyn Kv, live: &mut LiveState, effects: &mut Vec<Effect>) -> Result<(), OpenError> {
    let name = |key: &[u8], prefix: &[u8]| std::str::from_utf8(key.strip_prefix(prefix)?).ok().map(Arc::<str>::from);
    if let Some(head) = meta_row(kv, meta::CATALOGUE)? {
        let mut change = CatalogueChange { head: Arc::new(head), rows: Vec::new() };
        each_row_under(kv, Family::Meta, meta::ROW_PREFIX, |key, value| {
            change.rows.push((name(key, meta::ROW_PREFIX)?, Some(rows::decode(value.to_vec())?)));
            Some(())
        })?;
        live.catalogue.take(&change);
        effects.push(Effect::CatalogueChanged(change));
    }
    each_row_under(kv, Family::Meta, meta::NOTE_PREFIX, |key, value| {
        effects.push(Effect::Noted(name(key, meta::NOTE_PREFIX)?, Some(rows::decode(value.to_vec())?)));
        Some(())
    })
}

fn load_accounts(kv: &dyn Kv, live: &mut LiveState, effects: &mut Vec<Effect>) -> Result<(), OpenError> {
    let mut stored = Vec::new();
    each_row_under(kv, Family::Meta, meta::ACCOUNTS_SINCE, |_, value| {
        stored.push(AccountEffect::Began { at_ms: rows::parse_u64(value)? });
        Some(())
    })?;
    stored.extend(meta_row(kv, meta::RESTORES)?.map(AccountEffect::Restores));
    each_row_under(kv, Family::Meta, meta::BOOK_PREFIX, |key, value| {
        stored.push(AccountEffect::Book(rows::parse_book_key(key)?, Some(Arc::new(rows::decode(value.to_vec())?))));
        Some(())
    })?;
    each_row_under(kv, Family::Meta, meta::DELETIONS_PREFIX, |key, value| {
        let live = live.topics.get(std::str::from_utf8(key.strip_prefix(meta::DELETIONS_PREFIX)?).ok()?)?;
        stored.push(AccountEffect::Deletions(live.topic.key().clone(), Some(Arc::new(rows::decode(value.to_vec())?))));
        Some(())
    })?;
    stored.iter().for_each(|effect| live.accounts.take(effect));
    effects.extend(stored.into_iter().map(Effect::Account));
    Ok(())
}

fn load_topics(kv: &dyn Kv) -> Result<Vec<Arc<Topic>>, OpenError> {
    let mut topics = Vec::new();
    each_row(kv, Family::Topics, |key, value| {
        let row: TopicRow = rows::decode(value.to_vec())?;
        let key = TopicKey { name: std::str::from_utf8(key).ok()?.into(), incarnation: row.incarnation };
        let topic = Topic::stored(key, row.settings, row.queue_count, row.dedup_since);
        topics.push(Arc::new(topic.with_lost(LostOffsets::new(row.lost))));
        Some(())
    })?;
    // Index the topics by key, to find the topic of each queue that is loaded from the store.
    let by_key: HashMap<&TopicKey, &Arc<Topic>> = topics.iter().map(|t| (t.key(), t)).collect();
    each_row(kv, Family::Queues, |key, value| {
        let (topic, queue) = rows::parse_queue_key(key)?;
        let (min, next) = rows::parse_queue_ends(value)?;
        let topic = by_key.get(&topic).filter(|topic| queue < topic.queue_count() && min <= next)?;
        topic.set_first_offsets(queue, min, min);
        topic.set_next_offset(queue, next);
        Some(())
    })?;
    let by_window: HashMap<u64, &DedupWindow> =
        topics.iter().filter_map(|topic| topic.dedup().map(|window| (window.since(), window))).collect();
    if plant::on(Bug::DedupNotRestored) {
        return Ok(topics);
    }
    each_row(kv, Family::Dedup, |key, value| {
        let (since, id, copy) = rows::parse_dedup(key, value)?;
        by_window.get(&since)?.restore(id, copy).then_some(())
    })?;
    Ok(topics)
}

fn load_runs(kv: &dyn Kv) -> Result<Vec<Run>, OpenError> {
    let mut runs = Vec::new();
    let mut bad = None;
    scan_prefix(kv, Family::Meta, meta::RUN_PREFIX, |key, value| {
        let start = rows::parse_u64(&key[meta::RUN_PREFIX.len()..]);
        match start.zip(rows::decode::<RunRow>(value.to_vec())) {
            Some((start, row)) => runs.push(Run { start, first_ms: row.first_ms, last_ms: row.last_ms }),
            None => {
                bad = Some(bad_row(Family::Meta, key));
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    bad.map_or(Ok(runs), Err)
}

fn meta_row<M: Message + Default>(kv: &dyn Kv, key: &[u8]) -> Result<Option<M>, OpenError> {
    let Some(value) = kv.get(Family::Meta, key)? else { return Ok(None) };
    rows::decode(value).map(Some).ok_or_else(|| bad_row(Family::Meta, key))
}

/// Visits all rows of a column family. The visitor returns `None` for a row that it cannot parse.
fn each_row(kv: &dyn Kv, family: Family, visit: impl FnMut(&[u8], &[u8]) -> Option<()>) -> Result<(), OpenError> {
    each_row_under(kv, family, b"", visit)
}

/// As [`each_row`], for the keys that begin with `prefix`.
fn each_row_under(
    kv: &dyn Kv,
    family: Family,
    prefix: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> Option<()>,
) -> Result<(), OpenError> {
    let mut bad = None;
    scan_prefix(kv, family, prefix, |key, value| match visit(key, value) {
        Some(()) => ControlFlow::Continue(()),
        None => {
            bad = Some(bad_row(family, key));
            ControlFlow::Break(())
        }
    })?;
    bad.map_or(Ok(()), Err)
}

fn bad_row(family: Family, key: &[u8]) -> OpenError {
    OpenError::Row { family: family.name(), key: key.escape_ascii().to_string() }
}
