//! [`BrokerMachine`]: the broker's implementation of [`StateMachine`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::log::LogView;
use ledgermq_dledger::{
    AppliedState, ApplyError, CheckpointFile, CheckpointJob, FlushJob, Frame, FrameKind, FramePos, LogPos, Membership,
    StateMachine,
};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use prost::Message;

use super::consume_queue::{ConsumeQueues, QueueError, Unit};
use super::effects;
use super::flush::RunningFlush;
use super::index_writer::{IndexWriter, KEYS_PER_MESSAGE_MAX, RUN_BYTES, RUN_KEYS};
use super::key_index::KeyIndex;
use super::live::{LiveState, UNTOUCHED};
use super::pack_rows::PackRows;
use super::recovery::replay_from;
use super::round::{ApplyObserver, QueueAdvance, Round};
use super::snapshot::Reopen;
use super::stale_positions::StalePositions;
use super::timers::TimerRows;
use crate::command::Command;
use crate::dedup;
use crate::plant::{self, Bug};
use crate::store::rows::{self, AppliedRow, MembershipRow};
use crate::store::{Family, Kv, KvError, WriteBatch};
use crate::tables::{AppliedMarks, Effect, FirstKeptFrame, GroupQueue, Tables, TopicKey};

/// Settings for the data that the state machine derives from the log. None of them changes what
/// readers see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineConfig {
    /// Folder of the ConsumeQueues.
    pub queues_dir: PathBuf,
    /// Maximum number of ConsumeQueue files open at a time. Default 1024.
    pub open_files_max: usize,
    /// Maximum number of queues whose newest ConsumeQueue entries, or whose rows in the store, wait
    /// in memory. It bounds the work of a flush on the apply thread. Default 1,024.
    pub buffered_queues_max: usize,
    /// Maximum number of one queue's ConsumeQueue entries that wait in memory. Default 200, which
    /// is about a page.
    pub buffered_units_max: usize,
    /// Bytes of log per run (sorted batch) of the key index, the same on all replicas. Default 64
    /// MiB.
    pub index_run_bytes: u64,
    /// Number of keys after which a run (sorted batch) of the key index ends early. Must be the
    /// same on all replicas. Default 131,072.
    pub index_run_keys: usize,
    /// Whether a separate thread writes the key index to the store. Default true; false for
    /// deterministic simulations.
    pub index_in_background: bool,
    /// Bytes of log after which the applied state is flushed to disk, which bounds the replay at
    /// startup. Default 64 MiB.
    pub flush_bytes: u64,
}

impl MachineConfig {
    /// Default of [`Self::open_files_max`].
    pub const OPEN_FILES_MAX: usize = 1_024;

    /// Returns the default settings, with ConsumeQueues in `queues_dir`.
    pub fn new(queues_dir: PathBuf) -> Self {
        MachineConfig {
            queues_dir,
            open_files_max: Self::OPEN_FILES_MAX,
            buffered_queues_max: Self::OPEN_FILES_MAX,
            buffered_units_max: 200,
            index_run_bytes: RUN_BYTES,
            index_run_keys: RUN_KEYS,
            index_in_background: true,
            flush_bytes: 64 << 20,
        }
    }
}

/// The state machine of a replica group: applies committed entries to the store, the ConsumeQueues
/// and the key index.
///
/// Queue files are not part of the store's atomic batches. A restart therefore replays the log from
/// the point at which they were last durable. The replay rewrites ConsumeQueue entries and index
/// keys (same bytes, same place) and skips changes that the store already has.
///
/// Plain messages change only the ends of their queues and the applied position. The state machine
/// delays the write of those rows until it stores another change, or flushes. It does the same with
/// consumer offsets and popped messages. After a crash, the store is therefore at an earlier entry,
/// and the later entries are applied again.
pub struct BrokerMachine {
    pub(super) kv: Arc<dyn Kv>,
    pub(super) timers: TimerRows,
    pub(super) queues: ConsumeQueues,
    pub(super) index: IndexWriter,
    pub(super) tables: Arc<Tables>,
    pub(super) live: LiveState,
    /// The last applied entry and the Raft membership.
    pub(super) applied: AppliedState,
    /// Raft index of the last entry whose changes the key-value store has.
    pub(super) stored: u64,
    /// Queues whose ends have changed since that entry.
    pub(super) stale_rows: BTreeSet<(u32, TopicKey)>,
    /// Consumer offsets and popped messages that have changed since that entry.
    pub(super) stale_positions: StalePositions,
    pub(super) stale_rows_max: usize,
    /// Raft index up to which the queue files are durable.
    pub(super) queues_synced: u64,
    /// Raft index at which the last batch of applied entries ended. The queue files are complete
    /// up to here, once their tails are written.
    pub(super) position: u64,
    /// Raft index of the last applied frame.
    pub(super) last_frame: u64,
    /// Queues with new messages in the current batch of applied entries.
    pub(super) touched: Vec<QueueAdvance>,
    /// Topics whose deletion is not yet durable. The next flush removes their files.
    pub(super) dropped: Vec<TopicKey>,
    /// Queues whose minimum offset has risen in the current batch of applied entries.
    pub(super) raised: Vec<(TopicKey, u32)>,
    /// Queues whose files begin with units of deleted messages. The next flush that releases
    /// segments frees those units too.
    pub(super) unpunched: BTreeSet<(TopicKey, u32)>,
    /// Log position before which the log may be deleted, as reported by
    /// [`StateMachine::keep_from`].
    pub(super) released: u64,
    /// Shows whether a checkpoint is still hard-linking the queue files: the checkpoint's job holds
    /// a clone of this `Arc` until it is done.
    pub(super) linking: Arc<()>,
    /// The running flush, if any.
    pub(super) flushing: Option<RunningFlush>,
    /// Bytes of log since the last flush began.
    pub(super) unflushed_bytes: u64,
    pub(super) flush_bytes: u64,
    pub(super) batch: WriteBatch,
    pub(super) observer: Option<Box<dyn ApplyObserver>>,
    pub(super) reopen: Option<Reopen>,
    /// The log that the frames come from, used to verify queue files.
    pub(super) log: Option<LogView>,
}

impl BrokerMachine {
    /// Returns the applied state, for request handlers and for checking new proposals.
    pub fn tables(&self) -> Arc<Tables> {
        self.tables.clone()
    }

    /// Returns the ConsumeQueues, for pulls.
    pub fn queues(&self) -> ConsumeQueues {
        self.queues.clone()
    }

    /// Returns the key index, for queries.
    pub fn key_index(&self) -> KeyIndex {
        self.index.reader().clone()
    }

    /// Returns a reader for the pending delayed and half messages.
    pub fn timers(&self) -> TimerRows {
        self.timers.clone()
    }

    /// Returns a reader for the list of the history's packs.
    pub fn packs(&self) -> PackRows {
        PackRows(self.timers())
    }

    /// Registers `observer` to be notified after every batch of applied entries.
    pub fn observe(&mut self, observer: Box<dyn ApplyObserver>) {
        self.observer = Some(observer);
    }

    /// Gives the state machine read access to the log, so that retention can verify the
    /// ConsumeQueue files against it. Without the log the files are trusted.
    pub fn read_log(&mut self, log: LogView) {
        self.log = Some(log);
    }

    /// Whether the frame at `index` is being replayed, that is, the key-value store already has its
    /// changes.
    fn is_replay(&self, index: u64) -> bool {
        index <= self.applied.at.index
    }

    fn messages(&mut self, frame: &Frame, from: usize) -> Result<(), ApplyError> {
        let index = frame.at.index;
        let malformed = |reason: String| ApplyError::Malformed { index, reason };
        let mut at = from;
        let mut count = 0;
        while at < frame.payload.len() {
            let record = RecordRef::decode(&frame.payload[at..])
                .map_err(|error| malformed(format!("record at byte {at} of the payload: {error}")))?;
            let physical_offset = frame.payload_pos().0 + at as u64;
            if record.physical_offset() as u64 != physical_offset {
                let stamped = record.physical_offset();
                return Err(malformed(format!(
                    "record at log position {physical_offset} has the physical offset \
                    {stamped} in its header"
                )));
            }
            self.message(index, &record)?;
            at += record.len();
            count += 1;
        }
        if count != usize::from(frame.records) {
            return Err(malformed(format!("the frame holds {count} records, but its header says {}", frame.records)));
        }
        Ok(())
    }

    fn message(&mut self, index: u64, record: &RecordRef<'_>) -> Result<(), ApplyError> {
        let replay = self.is_replay(index);
        let physical_offset = record.physical_offset() as u64;
        let (queue, queue_offset) = (record.queue_id() as u32, record.queue_offset() as u64);
        let store_ms = record.store_timestamp_ms() as u64;
        let properties = Properties::of(record);
        let (indexed, level) = (self.index.wants(index), self.live.level());
        let Some(live) = self.live.topics.get_mut(record.topic()) else {
            assert!(replay, "entry {index} has a message for topic {}, which does not exist", record.topic());
            if indexed {
                self.index.pass_over(properties.keys().count());
            }
            return Ok(());
        };
        if replay {
            if live.topic.incarnation() > index {
                // The replayed message is older than its topic, so it belongs to a deleted topic of
                // the same name.
                if indexed {
                    self.index.pass_over(properties.keys().count());
                }
                return Ok(());
            }
            let next = live.next[queue as usize];
            assert!(queue_offset < next, "entry {index} is applied, but {}/{queue} ends at {next}", record.topic());
        } else {
            let next = live.next.get_mut(queue as usize);
            let next = next.unwrap_or_else(|| panic!("entry {index}: topic {} has no queue {queue}", record.topic()));
            assert_eq!(
                queue_offset,
                *next,
                "entry {index}: {}/{queue} has a gap or a duplicate in its offsets",
                record.topic()
            );
            *next += 1;
            live.last_pos[queue as usize] = physical_offset;
            if live.local[queue as usize] == queue_offset {
                live.local_pos[queue as usize] = physical_offset;
            }
            if live.history.as_ref().is_some_and(|history| history.mark.is_none()) {
                self.live.effects.extend(live.change_history(|history| history.mark = Some(index)));
            }
            let last = self.live.last_store_ms;
            assert!(store_ms >= last, "entry {index}: store time {store_ms} is before {last}");
            self.live.last_store_ms = store_ms;
        }
        if indexed {
            self.index.push(live.topic.key(), properties.keys(), store_ms, physical_offset);
        }
        if index > self.queues_synced {
            let unit = Unit::of(record, properties.tags, level);
            let touched = &mut live.touched[queue as usize];
            if *touched == UNTOUCHED {
                *touched = self.touched.len();
                let topic = live.topic.clone();
                self.touched.push(QueueAdvance { topic, queue, first: queue_offset, units: Vec::new() });
            }
            let advance = &mut self.touched[*touched];
            assert_eq!(advance.next(), queue_offset, "entry {index}: the units of a round must be contiguous");
            advance.units.extend_from_slice(&unit.encode());
        }
        if !replay
            && let Some(window) = live.topic.dedup()
            && let Some(unique_key) = properties.unique_key
        {
            dedup::stored(window, unique_key, record, &mut self.batch);
        }
        if !replay && names::is_group_topic(record.topic()) {
            self.live.count_in_group_topic(index, record, &self.tables);
        }
        if !replay && names::is_waiting_topic(record.topic()) {
            self.apply_pending_record(index, record, properties.timer_due)?;
        }
        Ok(())
    }

    /// Stores and publishes all changes since the last round.
    pub(super) fn end_round(&mut self, applied: FramePos, membership: Option<&Membership>) -> Result<(), ApplyError> {
        let runs = self.write_derived(applied.index)?;
        self.fill_batch(membership);
        self.applied.at = applied;
        if !self.batch.is_empty() || self.stale_rows.len().max(self.stale_positions.len()) >= self.stale_rows_max {
            self.store_applied()?;
        }
        self.position = applied.index;
        self.publish();
        self.index.publish(runs);
        self.report();
        Ok(())
    }

    /// Adds the changes of the current batch of applied entries to the store's write batch. The
    /// queues' ends are only marked as stale.
    fn fill_batch(&mut self, membership: Option<&Membership>) {
        self.live.end_round();
        if self.live.effects.iter().all(StalePositions::can_hold) {
            self.live.effects.iter().for_each(|effect| self.stale_positions.hold(effect, &self.tables));
        } else {
            // The waiting rows come first, because these effects may delete them.
            self.stale_positions.write(&mut self.batch);
            for (n, effect) in self.live.effects.iter().enumerate() {
                effects::put(&mut self.batch, effect, &self.live.effects[..n], &self.tables);
            }
        }
        self.live.timers.fill(&mut self.batch);
        let touched = self.touched.iter().map(|advance| (advance.topic.key(), advance.queue));
        let raised = self.raised.iter().map(|(key, queue)| (key, *queue));
        self.stale_rows.extend(touched.chain(raised).map(|(key, queue)| (queue, key.clone())));
        if let Some(membership) = membership {
            let row = MembershipRow::from(membership).encode_to_vec();
            self.batch.put(Family::Meta, rows::meta::MEMBERSHIP, &row);
            self.applied.membership = Some(membership.clone());
        }
    }

    /// Completes the store's write batch with the stale rows and the applied position, and writes
    /// it.
    pub(super) fn store_applied(&mut self) -> Result<(), ApplyError> {
        let applied = self.applied.at;
        self.stale_positions.write(&mut self.batch);
        for (queue, key) in std::mem::take(&mut self.stale_rows) {
            let live = self.live.topics.get(&key.name);
            let Some(live) = live.filter(|live| *live.topic.key() == key) else { continue };
            let ends = rows::queue_ends(live.local[queue as usize], live.next[queue as usize]);
            self.batch.put(Family::Queues, &rows::queue_key(&key, queue), &ends);
        }
        if plant::on(Bug::AppliedApart) {
            self.write_batch(applied.index)?;
        }
        if self.stored < applied.index {
            let LiveState { last_store_ms, set_back_ms, topics_version, groups_version, .. } = self.live;
            let row =
                AppliedRow { last_store_ms, set_back_ms, topics_version, groups_version, ..AppliedRow::new(applied) };
            let row = row.with_waiting(self.live.timers.counts());
            self.batch.put(Family::Meta, rows::meta::APPLIED, &row.encode_to_vec());
            self.stored = applied.index;
        }
        self.write_batch(applied.index)
    }

    fn publish(&mut self) {
        self.tables.raise_last_store_ms(self.live.last_store_ms);
        for advance in &mut self.touched {
            let key = advance.topic.key();
            let Some(live) = self.live.topics.get_mut(&key.name).filter(|live| live.topic.key() == key) else {
                continue;
            };
            live.touched[advance.queue as usize] = UNTOUCHED;
            live.topic.add_applied_bytes(advance.units().map(|unit| u64::from(unit.size)).sum());
            live.topic.set_next_offset(advance.queue, live.next[advance.queue as usize]);
            // The topic's settings may have changed since the queue received its first message in
            // this batch of applied entries.
            advance.topic = live.topic.clone();
        }
        for (key, queue) in self.raised.drain(..) {
            if let Some(live) = self.live.topics.get(&key.name).filter(|live| *live.topic.key() == key) {
                // The start of a copied queue raises both of its ends.
                live.topic.set_next_offset(queue, live.next[queue as usize]);
                live.topic.set_first_offsets(queue, live.first(queue), live.local[queue as usize]);
                self.unpunched.insert((key, queue));
            }
        }
        let LiveState { last_store_ms, set_back_ms, topics_version, groups_version, .. } = self.live;
        let (frame, waiting) = (self.applied.at, self.live.timers.counts());
        let at = AppliedMarks { frame, topics_version, groups_version, last_store_ms, set_back_ms, waiting };
        self.tables.publish(&self.live.effects, at);
    }

    fn report(&mut self) {
        let mut round = Round {
            applied: self.applied.at,
            queues: std::mem::take(&mut self.touched),
            timer_due_ms: self.live.timers.end_round(),
            ..Round::default()
        };
        for effect in self.live.effects.drain(..) {
            match effect {
                Effect::TopicPut(topic) => round.topics.push(topic.key().clone()),
                Effect::TopicDropped(topic) => {
                    round.topics.push(topic.key().clone());
                    round.dropped.push(topic.key().clone());
                    for queue in 0..topic.queue_count() {
                        self.unpunched.remove(&(topic.key().clone(), queue));
                    }
                    if !plant::on(Bug::IncarnationIgnored) {
                        self.dropped.push(topic.key().clone());
                    }
                }
                Effect::OffsetSet { group, topic, queue, committed } if committed.is_reset => {
                    round.resets.push(GroupQueue { group, topic, queue });
                }
                Effect::GroupPut { group, .. } | Effect::GroupDropped { group, .. } => round.groups.push(group),
                Effect::PopsChanged { key, .. } if round.pops.last() != Some(&key) => round.pops.push(key),
                Effect::Genesis(_)
                | Effect::LevelRaised(_)
                | Effect::AccessSet(_)
                | Effect::GrpcSet(_)
                | Effect::LinkSet(_)
                | Effect::HistorySet(..)
                | Effect::CatalogueChanged(_)
                | Effect::Noted(..)
                | Effect::GroupMarked { .. }
                | Effect::OffsetSet { .. }
                | Effect::OffsetsRemoved { .. }
                | Effect::Account(_)
                | Effect::LockSet { .. }
                | Effect::LockDropped(_)
                | Effect::DedupEnded(_)
                | Effect::PopsChanged { .. }
                | Effect::ModeSet { .. }
                | Effect::StartSet { .. }
                | Effect::MemberFiltersSet { .. }
                | Effect::FormerPositionSet { .. }
                | Effect::LettersClosed { .. }
                | Effect::Truncated(_) => {}
            }
        }
        if let Some(observer) = &mut self.observer {
            observer.applied(round);
        }
    }

    /// Writes the ConsumeQueue entries and key index rows of the current batch of applied entries.
    /// Must precede the store's write batch.
    fn write_derived(&mut self, at: u64) -> Result<Vec<super::key_index::Run>, ApplyError> {
        for advance in &self.touched {
            self.queues
                .append(advance.topic.key(), advance.queue, advance.first, &advance.units)
                .map_err(|error| queue_failed(at, &error))?;
        }
        self.index.store_runs(&mut self.batch).map_err(|error| self.store_failed(at, &error))
    }

    fn write_batch(&mut self, at: u64) -> Result<(), ApplyError> {
        let written = if self.batch.is_empty() { Ok(()) } else { self.kv.write(&self.batch) };
        self.batch.clear();
        written.map_err(|error| self.store_failed(at, &error))
    }

    /// Converts a store error into the error that stops this replica.
    pub(super) fn store_failed(&self, index: u64, error: &KvError) -> ApplyError {
        store_failed(&*self.kv, index, error)
    }
}

impl StateMachine for BrokerMachine {
    fn applied(&self) -> AppliedState {
        self.applied.clone()
    }

    fn replay_from(&self) -> u64 {
        replay_from(self.queues_synced, &self.index)
    }

    fn apply(&mut self, frame: &Frame) -> Result<(), ApplyError> {
        let index = frame.at.index;
        assert!(index > self.last_frame, "entry {index} comes after entry {}", self.last_frame);
        self.last_frame = index;
        self.unflushed_bytes += u64::from(frame.at.len);
        match frame.kind {
            FrameKind::Messages => self.messages(frame, 0)?,
            FrameKind::Command => self.command(frame, frame.payload.clone())?,
            FrameKind::Transition => {
                let (command, records_at) = frame.split_transition().ok_or_else(|| ApplyError::Malformed {
                    index,
                    reason: "the transition is shorter than its length prefix says".to_owned(),
                })?;
                self.command(frame, command)?;
                self.messages(frame, records_at)?;
                self.index_source_positions(frame);
                self.check_all_copied(index)?;
            }
            FrameKind::Noop | FrameKind::ConfChange | FrameKind::ConfChangeV2 | FrameKind::Blank => {
                panic!("entry {index} of kind {:?} is not for the state machine", frame.kind);
            }
        }
        self.index.end_frame(frame);
        Ok(())
    }

    fn commit_round(&mut self, applied: FramePos, membership: Option<&Membership>) -> Result<(), ApplyError> {
        let at = applied.index;
        assert!(
            at >= self.last_frame && at >= self.position,
            "a round must not go backwards: to {at} from {}",
            self.position
        );
        if !self.is_replay(at) {
            return self.end_round(applied, membership);
        }
        let runs = self.write_derived(at)?;
        assert!(self.live.effects.is_empty(), "a replay must not change the state database");
        self.write_batch(at)?;
        self.index.publish(runs);
        for advance in self.touched.drain(..) {
            let live = self.live.topics.get_mut(advance.topic.name()).expect("a replay deletes nothing");
            live.touched[advance.queue as usize] = UNTOUCHED;
        }
        self.position = at;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ApplyError> {
        self.start_flush()?()?;
        self.end_flush();
        Ok(())
    }

    fn begin_flush(&mut self) -> Result<FlushJob, ApplyError> {
        self.start_flush()
    }

    fn flushed(&mut self) {
        self.end_flush();
    }

    fn flush_due(&self) -> bool {
        // Flush early after retention has deleted messages: segments are deleted only after a
        // flush, and a full disk needs the space now.
        self.can_free_space() && !plant::on(Bug::PrefixBeyondFlush) || self.unflushed_bytes >= self.flush_bytes
    }

    fn keep_from(&self) -> LogPos {
        LogPos(if plant::on(Bug::PrefixBeyondFlush) { self.live.kept.pos } else { self.released })
    }

    fn digest(&self) -> Result<u64, ApplyError> {
        super::digest::digest(self)
    }

    fn checkpoint(&mut self, dir: &Path) -> Result<Option<Vec<CheckpointFile>>, ApplyError> {
        self.start_checkpoint(dir)?().map(Some)
    }

    fn begin_checkpoint(&mut self, dir: &Path) -> Result<Option<CheckpointJob>, ApplyError> {
        self.start_checkpoint(dir).map(Some)
    }

    fn begin_export(&mut self, dir: &Path) -> Result<Option<CheckpointJob>, ApplyError> {
        self.start_export(dir).map(Some)
    }

    fn restore(&mut self, dir: &Path) -> Result<(), ApplyError> {
        self.take_over(dir)
    }
}

impl BrokerMachine {
    fn command(&mut self, frame: &Frame, payload: bytes::Bytes) -> Result<(), ApplyError> {
        let index = frame.at.index;
        let mut command = Command::decode(index, payload)?;
        let outer = self.live.check_level(index, &command);
        let booking = command.take_booking();
        if let Command::TruncatePrefix(truncate) = &command {
            self.index.give_up_before(index, truncate.pos);
        }
        if self.is_replay(index) {
            return Ok(());
        }
        outer.and_then(|()| self.live.check_level(index, &command))?;
        self.live.begin_command(index, booking);
        match command {
            Command::TruncatePrefix(truncate) => {
                if truncate.pos >= frame.at.pos.0 || truncate.index >= index {
                    let reason = format!(
                        "it deletes the log before entry {} at position {}, which does not precede the command",
                        truncate.index, truncate.pos
                    );
                    return Err(ApplyError::Malformed { index, reason });
                }
                self.truncate(index, FirstKeptFrame { index: truncate.index, pos: truncate.pos })
            }
            Command::TrimQueues(trim) => {
                self.trim(&trim);
                Ok(())
            }
            Command::ChangeHistory(change) => {
                let step = change.step.expect("a decoded command is checked");
                self.live.change_history(&frame.at, step, &mut self.batch);
                Ok(())
            }
            Command::MoveTimers(timers) => self.move_timers(index, &timers),
            Command::CheckHalves(checks) => self.check_halves(index, &checks),
            Command::SetLink(set) => self.set_link(index, *set),
            Command::ExtendTrail(extend) => {
                crate::trail::stored::extend(&mut self.batch, &extend);
                Ok(())
            }
            Command::SetTimeBack(set) => {
                self.live.set_time_back(set.to_ms, &mut self.batch);
                Ok(())
            }
            command => {
                self.live.command(index, command, &self.tables);
                Ok(())
            }
        }
    }
}

/// The message properties that are needed to apply a record.
#[derive(Default)]
struct Properties<'a> {
    tags: Option<&'a str>,
    unique_key: Option<&'a str>,
    words: &'a str,
    /// Due time of a delayed message, or time of a half message's first check.
    timer_due: Option<&'a str>,
}

impl<'a> Properties<'a> {
    fn of(record: &RecordRef<'a>) -> Self {
        let mut found = Self::default();
        for (property, value) in properties::iter(record.properties()) {
            match property {
                name::TAGS => found.tags = Some(value),
                name::UNIQ_KEY => found.unique_key = Some(value),
                name::KEYS => found.words = value,
                name::TIMER_OUT_MS => found.timer_due = Some(value),
                _ => {}
            }
        }
        found
    }

    /// Returns the message keys to put into the key index.
    fn keys(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.unique_key.into_iter().chain(properties::keys(self.words)).take(KEYS_PER_MESSAGE_MAX)
    }
}

/// Returns the keys by which a query finds a record.
pub fn indexed_keys<'a>(record: &RecordRef<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
    Properties::of(record).keys()
}

/// Returns a record's ConsumeQueue unit, in a Raft group at `level`.
pub fn unit_for(record: &RecordRef<'_>, level: u32) -> Unit {
    Unit::of(record, Properties::of(record).tags, level)
}

pub(super) fn queue_failed(index: u64, error: &QueueError) -> ApplyError {
    ApplyError::Store { index, place: "ConsumeQueue files".to_owned(), reason: error.to_string() }
}

/// Converts an error of the key-value store. If the store is corrupt, also marks it as damaged for
/// the next start. Startup does not read the whole store, so without the mark every restart would
/// fail at the same entry.
pub(super) fn store_failed(kv: &dyn Kv, index: u64, error: &KvError) -> ApplyError {
    if error.is_damage() {
        kv.mark_damaged(error);
    }
    ApplyError::Store { index, place: error.place.clone(), reason: error.reason.clone() }
}
