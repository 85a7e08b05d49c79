//! A restored state: each stretch of a varied log is left out in turn.

mod aftermath;
mod hidden;
mod lost_end;
mod workload;

use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::fs::{Fs, OpenMode};
use ledgermq_dledger::log::manifest::{Manifest, ManifestFile};
use ledgermq_dledger::log::{FirstFrame, GroupFormat, LogView, MetaFile};
use ledgermq_dledger::{Applier, CheckpointFile, FrameKind, GroupId, Membership, StateMachine};
use ledgermq_dledger_restore::{Import, ImportedLog};
use ledgermq_protocol::account::Cause;
use ledgermq_protocol::message::record::{RecordRef, Records};
use ledgermq_protocol::names;
use parking_lot::Mutex;
use uuid::Uuid;

use self::workload::{commit, workload};
use super::super::harness::*;
use super::super::{
    BrokerMachine, DeadPack, FoundPack, LostEnd, LostMessages, MachineConfig, PackRows, Rebuilt, Reopen, StoreFailure,
    StoredPacks, Upload, indexed_keys, rebuild,
};
use crate::command::*;
use crate::store::{Kv, SimKv};
use crate::tables::Tables;

const DIR: &str = "/data/restored";
const GROUP: GroupId = GroupId(Uuid::from_u128(2));

/// An exported state, and the log that belongs to it.
struct Backup {
    manifest: Manifest,
    state: Vec<u8>,
    log: LogView,
    last_index: u64,
    /// The packs that the store has.
    packs: Vec<FoundPack>,
    /// The wanted time, if the last entries are lost.
    until_ms: u64,
}

impl StoredPacks for Backup {
    fn list(&self) -> Result<Vec<Upload>, StoreFailure> {
        Ok(self.packs.iter().map(|found| (found.pack.id.term, found.pack.id.number)).collect())
    }

    fn describe(&self, upload: Upload) -> Result<Option<FoundPack>, StoreFailure> {
        Ok(self.packs.iter().find(|found| (found.pack.id.term, found.pack.id.number) == upload).cloned())
    }
}

fn bytes_of(fs: &dyn Fs, dir: &Path, file: &CheckpointFile) -> Vec<u8> {
    let mut bytes = vec![0; (file.size - file.from) as usize];
    fs.open(&dir.join(&file.name), OpenMode::Read).unwrap().read_at(&mut bytes, file.from).unwrap();
    bytes
}

impl Backup {
    fn at(log: &Log, index: u64) -> Backup {
        let mut machine = new_machine();
        log.apply(&mut machine, index, 7);
        Backup::of(&mut machine, log.view(), log.last_index())
    }

    fn of(machine: &mut BrokerMachine, log: LogView, last_index: u64) -> Backup {
        let (fs, dir) = (machine.queues.fs(), Path::new("/data/export"));
        fs.create_dir_all(dir).unwrap();
        let files = machine.begin_export(dir).unwrap().unwrap()().unwrap();
        let state = files.iter().flat_map(|file| bytes_of(&*fs, dir, file)).collect();
        let listed = |CheckpointFile { name, from, size }| ManifestFile { name, from, size, crc: 0 };
        let manifest = Manifest {
            group: GROUP,
            format: GroupFormat { segment_size: log.layout().segment_size, level: machine.tables().level() },
            first: log.segment_starts().first().copied().unwrap_or(FirstFrame::ORIGIN),
            tail: log.find(machine.applied().at.index).unwrap().unwrap(),
            membership: Membership::default(),
            files: files.into_iter().map(listed).collect(),
        };
        Backup { manifest, state, log, last_index, packs: Vec::new(), until_ms: u64::MAX }
    }

    /// Restores all entries but those in `gaps`, and opens the result as a node does.
    fn restore(&self, gaps: &[Range<u64>]) -> Restored {
        let fs: Arc<dyn Fs> = Arc::new(SimFs::new());
        let mut import = Import::begin(&fs, Path::new(DIR), self.manifest.clone()).unwrap();
        import.allow_gaps();
        import.add_state(&self.state).unwrap();
        for index in (self.manifest.first.index..=self.last_index).filter(|index| !is_in(gaps, *index)) {
            import.add_frames(&self.log.excerpt(index, index, u64::MAX).unwrap().bytes, index).unwrap();
        }
        import.finish(Uuid::nil()).unwrap();

        let last_store = Arc::new(Mutex::new(SimKv::new(0)));
        let (disk, opened) = (Arc::clone(&fs), Arc::clone(&last_store));
        let open_store: Reopen = Box::new(move |dir| {
            let kv = SimKv::new(0);
            if disk.try_exists(&dir.join("kv")).unwrap() {
                kv.load(&*disk, &dir.join("kv"))?;
            }
            *opened.lock() = kv.clone();
            Ok((Arc::new(kv), config_in(dir)))
        });
        let (pause_index, mut paused_at) = (self.last_index / 2, 0);
        let lost_end = LostEnd { last_index: self.last_index, until_ms: self.until_ms };
        let lost_end = is_in(gaps, self.last_index).then_some(lost_end);
        let at_pause = |tables: &Tables| paused_at = tables.applied_index();
        let rebuilt = rebuild(&fs, Path::new(DIR), &open_store, self, lost_end, pause_index, at_pause);
        let rebuilt = rebuilt.unwrap_or_else(|error| panic!("{gaps:?}: {error}"));
        assert_eq!(paused_at, pause_index.clamp(self.manifest.tail.index, rebuilt.tables.applied_index()));

        let (kv, log) = (last_store.lock().clone(), ImportedLog::open(&fs, Path::new(DIR)).unwrap());
        kv.crash();
        let machine = BrokerMachine::open(Arc::clone(&fs), Arc::new(kv), &config_in(&log.state_dir())).unwrap();
        assert_eq!(machine.applied().at, log.last());
        assert!(machine.replay_from() + 1 >= log.view().first().0, "a start would discard the state");
        assert!(MetaFile::peek(&fs, Path::new(DIR)).unwrap().format.level >= machine.tables().level());
        Restored { machine: replayed(machine, log.view()), log: log.view().clone(), rebuilt }
    }
}

fn one_gap(indexes: Range<u64>) -> Vec<Range<u64>> {
    Vec::from([indexes])
}

fn is_in(gaps: &[Range<u64>], index: u64) -> bool {
    gaps.iter().any(|gap| gap.contains(&index))
}

fn config_in(dir: &Path) -> MachineConfig {
    MachineConfig { queues_dir: dir.join("cq"), ..config() }
}

fn replayed(mut machine: BrokerMachine, log: &LogView) -> BrokerMachine {
    for frame in log.iter(machine.replay_from() + 1).map(Result::unwrap) {
        if frame.kind != FrameKind::Noop {
            machine.apply(&frame).unwrap();
        }
        machine.commit_round(frame.at, None).unwrap();
    }
    machine
}

struct Restored {
    machine: BrokerMachine,
    log: LogView,
    rebuilt: Rebuilt,
}

impl Restored {
    /// Returns the digest of a member that has got this state as a snapshot.
    fn digest_of_snapshot(&mut self) -> u64 {
        let (fs, dir) = (self.machine.queues.fs(), Path::new("/data/snapshot"));
        fs.create_dir_all(dir).unwrap();
        self.machine.checkpoint(dir).unwrap();
        let kv = SimKv::new(0);
        kv.load(&*fs, &dir.join("kv")).unwrap();
        let kv: Arc<dyn Kv> = Arc::new(kv);
        let mut member = Applier::new(GROUP, BrokerMachine::open(fs, kv, &config_in(dir)).unwrap());
        member.replay(&self.log).unwrap();
        member.machine().digest().unwrap()
    }

    /// Returns each topic, queue and range of offsets that the operator is asked to extract.
    fn extractions(&self) -> Vec<(&str, u32, Range<u64>)> {
        let mut all = Vec::new();
        for (topic, extraction) in &self.rebuilt.extractions {
            for (queue, ranges) in &extraction.offsets {
                all.extend(ranges.iter().map(|range| (topic.as_str(), *queue, range.clone())));
            }
        }
        all
    }

    fn dead_packs(&self) -> Vec<DeadPack> {
        let mut all = Vec::new();
        let collect = |dead| {
            all.push(dead);
            ControlFlow::Continue(())
        };
        PackRows(self.machine.timers.clone()).each_dead(collect).unwrap();
        all
    }

    fn kept_packs(&self) -> Vec<Pack> {
        PackRows(self.machine.timers.clone()).kept().unwrap()
    }

    fn names(&self, record: &RecordRef<'_>) -> bool {
        let (queue, offset) = (record.queue_id() as u32, record.queue_offset() as u64);
        let has_it =
            |it: &LostMessages| it.topic == record.topic() && it.queue == queue && it.offsets.contains(&offset);
        self.rebuilt.lost.iter().any(has_it)
    }

    fn assert_has(&self, record: &RecordRef<'_>, context: &str) {
        let (queue, offset) = (record.queue_id() as u32, record.queue_offset() as u64);
        let topic = self.machine.tables().topic(record.topic()).unwrap_or_else(|| panic!("{context}"));
        assert!(!topic.lost().contains(queue, offset), "{context}");
        if !topic.remote_offsets(queue).contains(&offset) {
            let units = self.machine.queues().read(&topic, queue, offset, 1).unwrap();
            assert!(units.first().is_some_and(|unit| unit.leads_to(record.bytes(), queue, offset)), "{context}");
        }
        for key in indexed_keys(record).filter(|_| topic.local_offsets(queue).contains(&offset)) {
            let found = find_all(&self.machine, topic.key(), key);
            assert!(found.contains(&(record.physical_offset() as u64)), "key {key}: {context}");
        }
    }

    /// Nothing may point into a gap, and positions must not fall within a queue.
    fn assert_consistent(&self, context: &str) {
        let (machine, tables) = (&self.machine, self.machine.tables());
        let halves = halves(machine).into_iter().map(|(timer, place, _)| (timer, place));
        for (_, place) in waiting(machine).into_iter().chain(halves) {
            let record = self.log.read(ledgermq_dledger::LogPos(place.pos), place.size as usize).unwrap();
            assert!(RecordRef::decode(&record).is_ok(), "{context}");
        }
        for (key, offset, _) in tables.all_handed_out() {
            assert!(!tables.topic(&key.topic.name).unwrap().lost().contains(key.queue, offset), "{context}");
        }
        for topic in tables.topics() {
            let lost = topic.lost();
            topic.dedup().inspect(|ids| ids.each(|_, it| assert!(!lost.contains(it.queue, it.queue_offset))));
            for queue in 0..topic.queue_count() {
                let local = topic.local_offsets(queue);
                let units = machine.queues().read(&topic, queue, local.start, usize::MAX).unwrap();
                assert!(units.is_sorted_by_key(|unit| unit.physical_offset), "{context}");
                assert!(local.clone().zip(units).all(|(at, unit)| lost.contains(queue, at) == (unit.size == 0)));
                let packed = tables.history(topic.key()).map(|history| history.packed(queue));
                assert!(packed.is_none_or(|at| at >= local.start && !lost.contains(queue, at)), "{context}");
            }
        }
    }
}

/// Returns each record of the log with the index of its entry.
fn all_records(log: &Log) -> Vec<(u64, RecordRef<'_>)> {
    let mut all = Vec::new();
    for frame in &log.frames {
        all.extend(Records::new(&frame.payload[frame.records_at()..]).map(|record| (frame.at.index, record.unwrap())));
    }
    all
}

/// Returns the packs that the log's steps have listed.
fn packs_of(log: &Log) -> Vec<FoundPack> {
    let records = all_records(log);
    let mut packs = Vec::new();
    for frame in log.frames.iter().filter(|frame| frame.kind == FrameKind::Command) {
        if let Command::ChangeHistory(change) = Command::decode(frame.at.index, frame.payload.clone()).unwrap()
            && let Some(HistoryStep::Add(AddPack { pack: Some(pack), topics, .. })) = change.step
        {
            let (part, section) = (&topics[0], topics[0].sections[0]);
            let earlier = records.iter().filter(|(index, _)| *index < frame.at.index).map(|(_, record)| record);
            let of_topic = Vec::from_iter(earlier.filter(|record| record.topic() == part.topic));
            let pos_of =
                |offset| of_topic.iter().rfind(|it| it.queue_offset() as u64 == offset).unwrap().physical_offset();
            let first_positions = [(part.history, pos_of(section.first) as u64)].into();
            let id = PackId { first_pos: pos_of(section.first) as u64, ..pack.id };
            let pack = Pack { id, last_pos: pos_of(section.end - 1) as u64, ..pack };
            packs.push(FoundPack { pack, topics, first_positions, is_damaged: false });
        }
    }
    packs
}

fn check(log: &Log, original: &BrokerMachine, backup: &Backup, gaps: &[Range<u64>]) {
    let (mut restored, checkpoint) = (backup.restore(gaps), backup.manifest.tail.index);
    let context = format!("checkpoint {checkpoint}, gaps {gaps:?}");
    let (records, is_covered) = (all_records(log), gaps.iter().all(|gap| gap.end <= checkpoint + 1));
    for (index, record) in &records {
        let (queue, offset) = (record.queue_id() as u32, record.queue_offset() as u64);
        let topic = original.tables().topic(record.topic());
        if topic.is_none_or(|topic| topic.incarnation() > *index || offset < topic.min_offset(queue)) {
            continue;
        }
        let context = format!("{context}: {}/{queue}/{offset} of entry {index}", record.topic());
        let topic = restored.machine.tables().topic(record.topic());
        let is_packed = backup.packs.iter().flat_map(|found| &found.topics).any(|part| {
            part.topic == record.topic() && part.sections.iter().any(|it| it.queue == queue && offset < it.end)
        });
        if is_packed || !is_in(gaps, *index) {
            restored.assert_has(record, &context);
        } else if is_covered && !names::is_waiting_topic(record.topic()) {
            assert!(restored.names(record) != topic.unwrap().remote_offsets(queue).contains(&offset), "{context}");
        }
    }
    let named: u64 = restored.rebuilt.lost.iter().map(|it| it.offsets.end - it.offsets.start).sum();
    let in_gaps = records.iter().filter(|(index, record)| is_in(gaps, *index) && restored.names(record));
    assert!(named <= in_gaps.count() as u64, "{context}: {:?}", restored.rebuilt.lost);
    restored.assert_consistent(&context);
    assert_eq!(restored.machine.digest().unwrap(), restored.rebuilt.digest, "{context}");
    assert_eq!(restored.digest_of_snapshot(), restored.rebuilt.digest, "{context}");
}

#[test]
fn without_a_gap_every_checkpoint_gives_the_original_state() {
    let (log, original) = workload();
    for checkpoint in 1..=log.last_index() {
        let restored = Backup::at(&log, checkpoint).restore(&[]);
        assert_eq!(restored.machine.digest().unwrap(), original.digest().unwrap(), "{checkpoint}");
        assert_eq!((restored.log.first().0, &restored.rebuilt.lost), (1, &Vec::new()));
    }
}

#[test]
fn a_gap_costs_only_its_own_messages() {
    let (log, original) = workload();
    let last = log.last_index();
    for checkpoint in [2, last / 2, last] {
        let backup = Backup { packs: packs_of(&log), ..Backup::at(&log, checkpoint) };
        for (first, len) in (1..last).flat_map(|first| [1, 3, 12].map(|len| (first, len))) {
            check(&log, &original, &backup, &one_gap(first..last.min(first + len)));
        }
        for first in 3..last - 12 {
            check(&log, &original, &backup, &[first..first + 3, first + 6..first + 11]);
        }
    }
}

/// One seed may have met a damaged checkpoint, and have taken an earlier one.
#[test]
fn a_gap_before_two_checkpoints_gives_one_state() {
    let (log, _) = workload();
    let (middle, last) = (log.last_index() * 2 / 3, log.last_index());
    let backups = [middle, last].map(|checkpoint| Backup::at(&log, checkpoint));
    for first in 3..middle - 3 {
        let [one, other] = backups.each_ref().map(|backup| backup.restore(&one_gap(first..first + 3)));
        assert_eq!(one.machine.applied(), other.machine.applied());
        assert_eq!((one.rebuilt.digest, one.rebuilt.lost), (other.rebuilt.digest, other.rebuilt.lost), "{first}");
    }
}

#[test]
fn a_second_restore_keeps_the_lost_offsets_and_names_none() {
    let (log, _) = workload();
    let last = log.last_index();
    for first in (3..last - 8).step_by(3) {
        let mut once = Backup::at(&log, last).restore(&one_gap(first..first + 8));
        let twice = Backup::of(&mut once.machine, once.log.clone(), last).restore(&[]);
        assert_eq!((&twice.rebuilt.lost, twice.rebuilt.lost_waiting), (&Vec::new(), 0), "{first}");
        twice.assert_consistent("the second restore");
        for topic in once.rebuilt.tables.topics() {
            let again = twice.rebuilt.tables.topic(topic.name()).unwrap();
            for queue in 0..topic.queue_count() {
                let mut offsets = topic.min_offset(queue)..topic.next_offset(queue);
                assert!(offsets.all(|at| topic.lost().contains(queue, at) == again.lost().contains(queue, at)));
            }
        }
    }
}

#[test]
fn the_account_counts_each_lost_offset_once() {
    let mut machine = new_machine();
    let mut log = Log::born(&mut machine);
    workload::raise_level(&mut log, &mut machine, ACCOUNT_LEVEL);
    log.propose(["g", "popping"].map(workload::put_group).into());
    for _ in 0..3 {
        log.propose(vec![send("A", 0, &["x"; 4], "", from_template(1))]);
    }
    log.apply_all(&mut machine);
    let last = log.last_index();
    let Restored { mut machine, rebuilt, .. } = Backup::at(&log, last).restore(&one_gap(last - 1..last));
    assert_eq!(rebuilt.lost, [LostMessages { topic: "A".into(), queue: 0, offsets: 4..8 }]);

    let mut counts_after = |command: fn(CommitOffsets) -> Command, offset| {
        log.append(FrameKind::Command, 0, command(commit(&machine, "g", "A", 0, offset)).encode());
        log.apply_all(&mut machine);
        let account = machine.tables().statements(&"g".into(), 0).remove(0).account;
        let lost = account.deleted.get(&Cause::BackupGap).copied().unwrap_or(0);
        assert_eq!(account.unnoted, lost);
        [account.passed, account.waiting, account.skipped, lost]
    };
    assert_eq!(counts_after(Command::CommitOffsets, 2), [2, 10, 0, 0]);
    assert_eq!(counts_after(Command::CommitOffsets, 6), [4, 6, 0, 2]);
    assert_eq!(counts_after(Command::CommitOffsets, 10), [6, 2, 0, 4]);
    assert_eq!(counts_after(Command::ResetOffsets, 3), [3, 9, 0, 0]);
    assert_eq!(counts_after(Command::ResetOffsets, 12), [3, 0, 9, 0]);

    let queues = vec![PoppedQueue { from: 0, to: 12, ..PoppedQueue::default() }];
    let incarnation = machine.tables().topic("A").unwrap().incarnation();
    let pop = PopMessages { group: "popping".into(), topic: "A".into(), incarnation, queues, ..PopMessages::default() };
    log.append(FrameKind::Command, 0, Command::PopMessages(pop).encode());
    log.apply_all(&mut machine);
    let account = machine.tables().statements(&"popping".into(), 0).remove(0).account;
    assert_eq!((account.passed, account.deleted_total()), (8, 4), "a first pop passes the lost offsets too");
}

/// A restore builds the key index anew, and must not forget where a link's copies came from.
#[test]
fn a_restore_knows_the_positions_at_the_source() {
    let log = super::link::log_with_sources(&mut new_machine(), false);
    let restored = Backup::at(&log, log.last_index() - 10).restore(&[]);
    assert_eq!(super::link::offsets_by_source_position(&restored.machine, &log), Vec::from_iter(0..25));
}
