//! Test harness: a log without Raft or disks, and state machines that apply it. The real stamper,
//! which assigns offsets and store times, fills the log as it does in the Raft loop.

use std::ops::{ControlFlow, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::{
    FrameBytes, GroupFormat, Identity, LogView, LogWriter, Meta, MetaFile, SegmentSupply, WriteJob, make_header,
    recover,
};
use ledgermq_dledger::{FRAME_HEADER_LEN, Frame, FrameKind, FramePos, GroupId, LogPos, Stamper, StateMachine, Verdict};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::{self, Message, RecordRef, Records};
use ledgermq_protocol::names;
use uuid::Uuid;

use super::{BrokerMachine, MachineConfig};
use crate::command::{Genesis, GroupSettings, Member, PutSubscriptionGroup, PutTopic, TimerRef, TopicSettings, perm};
use crate::stamp::{Answer, AutoCreate, BrokerStamper, Item, Purpose, SendItem, TimerItem, TimerMove};
use crate::store::{Kv, RocksBudget, RocksKv, SimKv};
use crate::tables::{Half, Tables, TimerPlace, TopicKey};
use crate::transaction;
use crate::wait::{self, Delay, Wait};

/// Largest payload of a frame in tests.
pub const PAYLOAD_MAX: usize = 1 << 20;

/// Returns the first command of the tests' group.
pub fn genesis() -> Genesis {
    let template = TopicSettings { perm: perm::ALL & !perm::PRIORITY, ..TopicSettings::plain(8) };
    Genesis {
        group_id: Bytes::from_static(&[1; 16]),
        cluster: "DefaultCluster".to_owned(),
        broker_name: "broker-a".to_owned(),
        segment_size: 64 << 20,
        log_format: 1,
        members: vec![Member {
            raft_id: 1,
            replica_id: Bytes::from_static(&[2; 16]),
            raft_address: "127.0.0.1:10912".to_owned(),
            broker_address: "127.0.0.1:10911".to_owned(),
        }],
        topics: vec![PutTopic { topic: "TBW102".to_owned(), settings: template, replace: false }],
        groups: vec![PutSubscriptionGroup {
            group: "TOOLS_CONSUMER".to_owned(),
            settings: GroupSettings::standard(),
            replace: false,
        }],
    }
}

/// Returns the auto-create setting of a client that creates topics from the default template.
pub fn from_template(queues: u32) -> AutoCreate {
    AutoCreate::From { template: "TBW102".into(), queues }
}

/// Builds a message with arbitrary client and broker addresses.
pub fn message<'a>(topic: &'a str, queue_id: i32, body: &'a [u8], properties: &'a str) -> Message<'a> {
    Message {
        topic,
        queue_id,
        flag: 0,
        sys_flag: 0,
        born_timestamp_ms: 5,
        born_host: "127.0.0.1:1".parse().unwrap(),
        store_host: "127.0.0.1:2".parse().unwrap(),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        properties,
    }
}

/// Builds a send with one message per body, all with these properties.
pub fn send(topic: &str, queue_id: i32, bodies: &[&str], properties: &str, auto_create: AutoCreate) -> Item {
    let mut records = BytesMut::new();
    for body in bodies {
        let message = message(topic, queue_id.max(0), body.as_bytes(), properties);
        record::encode(&message, &mut records).unwrap();
    }
    Item::Send(SendItem::new(topic.into(), queue_id, records, auto_create))
}

/// Builds a send of one delayed message.
pub fn delayed(topic: &str, queue: u32, body: &str, auto_create: AutoCreate, delay: Delay) -> Item {
    let mut properties = format!("UNIQ_KEY\u{1}u-{body}\u{2}TAGS\u{1}t\u{2}");
    wait::make_wait(&mut properties, topic, queue).unwrap();
    let mut record = BytesMut::new();
    let message = message(names::TIMER_TOPIC, wait::TIMER_QUEUE as i32, body.as_bytes(), &properties);
    record::encode(&message, &mut record).unwrap();
    Item::Send(SendItem::waiting(topic.into(), queue, record, auto_create, Wait::Time(delay)))
}

/// Builds a send of a half message whose first check is due after `check_after_ms`.
pub fn half(topic: &str, queue: u32, body: &str, auto_create: AutoCreate, check_after_ms: u64) -> Item {
    let mut properties = format!("UNIQ_KEY\u{1}u-{body}\u{2}TAGS\u{1}t\u{2}");
    transaction::name_decider(&mut properties, "payers").unwrap();
    wait::make_wait(&mut properties, topic, queue).unwrap();
    let mut record = BytesMut::new();
    let message = message(names::HALF_TOPIC, wait::TIMER_QUEUE as i32, body.as_bytes(), &properties);
    record::encode(&message, &mut record).unwrap();
    let wait = Wait::Decision(Delay::After(check_after_ms));
    Item::Send(SendItem::waiting(topic.into(), queue, record, auto_create, wait))
}

/// Returns all half messages, ordered by their first log position.
pub fn halves(machine: &BrokerMachine) -> Vec<(TimerRef, TimerPlace, Half)> {
    let mut all = Vec::new();
    let visit = &mut |first_pos, place, half| {
        all.push((TimerRef::half(first_pos), place, half));
        ControlFlow::Continue(())
    };
    machine.timers().each_half(0, visit).unwrap();
    all
}

/// Returns all pending delayed messages, ordered by due time.
pub fn waiting(machine: &BrokerMachine) -> Vec<(TimerRef, TimerPlace)> {
    let mut all = Vec::new();
    let visit = &mut |timer: TimerRef, place: TimerPlace| {
        all.push((timer, place));
        ControlFlow::Continue(())
    };
    machine.timers().each_due(TimerRef::default(), visit).unwrap();
    all
}

/// A Raft leader's log for tests, kept in memory.
pub struct Log {
    /// The entries, in log order.
    pub frames: Vec<Frame>,
    /// The leader's stamper.
    pub stamper: BrokerStamper<()>,
    /// The leader's clock, in ms since 1970.
    pub now_ms: u64,
    term: u64,
}

impl Log {
    /// Creates a log whose leader stamps against `tables`.
    pub fn new(tables: Arc<Tables>) -> Self {
        Log { frames: Vec::new(), stamper: BrokerStamper::new(tables, genesis(), PAYLOAD_MAX), now_ms: 1000, term: 0 }
    }

    /// Creates the log of a new Raft group, and applies the group's initializing command to the
    /// state machine `leader`.
    pub fn born(leader: &mut BrokerMachine) -> Self {
        let mut log = Log::new(leader.tables());
        log.lead(leader);
        log.apply_all(leader);
        log
    }

    /// Starts a new term: the state machine `leader` applies the whole log, including the term's
    /// no-op. Later proposals get their queue offsets and store times from that state.
    pub fn lead(&mut self, leader: &mut BrokerMachine) {
        self.stamper.end();
        self.term += 1;
        self.append(FrameKind::Noop, 0, Bytes::new());
        self.apply_all(leader);
        if let Some(command) = self.stamper.begin(self.term) {
            self.append(FrameKind::Command, 0, command);
        }
    }

    /// Returns the Raft index of the last entry.
    pub fn last_index(&self) -> u64 {
        self.frames.last().map_or(0, |frame| frame.at.index)
    }

    fn end(&self) -> LogPos {
        self.frames.last().map_or(LogPos(0), |frame| frame.at.end())
    }

    /// Appends one entry without stamping it.
    pub fn append(&mut self, kind: FrameKind, records: u16, payload: Bytes) {
        let len = (FRAME_HEADER_LEN + payload.len()).next_multiple_of(8) as u32;
        let index = self.last_index() + 1;
        let at = FramePos { index, term: self.term, pos: self.end(), len, chain: index as u32 };
        self.frames.push(Frame { at, kind, records, payload });
    }

    /// Assigns queue offsets and store times to the proposals `items` and appends them to the log,
    /// sharing a frame where possible. Returns the responses in order. A proposal that an earlier
    /// entry already covers is answered as if that entry were committed.
    pub fn propose(&mut self, items: Vec<Item>) -> Vec<Answer> {
        let mut answers: Vec<Option<Answer>> = (0..items.len()).map(|_| None).collect();
        let mut open: Vec<(usize, Item, usize, u16)> = Vec::new();
        for (n, mut item) in items.into_iter().enumerate() {
            let mut asked_before = 0;
            loop {
                if self.stamper.kind(&item) != FrameKind::Messages {
                    self.close(&mut open, &mut answers);
                }
                match self.stamper.admit(&mut item, self.last_index() + 1, self.now_ms) {
                    Verdict::Take { len, records } => {
                        let alone = self.stamper.kind(&item) != FrameKind::Messages;
                        let command = self.stamper.kind(&item) == FrameKind::Command;
                        assert!(if command { records == 0 } else { records > 0 || alone });
                        open.push((n, item, len, records));
                        if alone {
                            self.close(&mut open, &mut answers);
                        }
                        break;
                    }
                    Verdict::Refuse(answer) | Verdict::Join { answer, .. } => {
                        answers[n] = Some(answer);
                        break;
                    }
                    Verdict::Settle => {
                        asked_before += 1;
                        assert!(asked_before <= 2 && !open.is_empty(), "nothing is left to be placed");
                        self.close(&mut open, &mut answers);
                    }
                    Verdict::First => {
                        asked_before += 1;
                        assert!(asked_before <= 2, "at most two commands may precede an item");
                        self.close(&mut open, &mut answers);
                        let command = self.stamper.precede(&mut item, self.last_index() + 1, self.now_ms);
                        self.append(FrameKind::Command, 0, command);
                    }
                }
            }
        }
        self.close(&mut open, &mut answers);
        answers.into_iter().map(Option::unwrap).collect()
    }

    fn close(&mut self, open: &mut Vec<(usize, Item, usize, u16)>, answers: &mut [Option<Answer>]) {
        let Some((_, first, ..)) = open.first() else { return };
        let kind = self.stamper.kind(first);
        let index = self.last_index() + 1;
        let start = self.end() + FRAME_HEADER_LEN as u64;
        let mut payload = BytesMut::new();
        let mut announced = 0;
        for (n, mut item, len, records) in open.drain(..) {
            announced += records;
            let before = payload.len();
            self.stamper.write(&mut item, start + before as u64, &mut payload);
            assert_eq!(payload.len() - before, len, "as many bytes as announced");
            answers[n] = Some(self.stamper.answer(item, index));
        }
        if kind == FrameKind::Messages {
            assert_eq!(Records::new(&payload).count(), usize::from(announced));
        }
        self.append(kind, announced, payload.freeze());
    }

    /// Applies the frames that `machine` has not yet seen, up to index `to`, in batches of at most
    /// `round` frames.
    pub fn apply(&self, machine: &mut BrokerMachine, to: u64, round: usize) {
        let from = machine.position;
        let frames: Vec<&Frame> = self.frames.iter().filter(|f| f.at.index > from && f.at.index <= to).collect();
        for frames in frames.chunks(round) {
            for frame in frames {
                if matches!(frame.kind, FrameKind::Messages | FrameKind::Command | FrameKind::Transition) {
                    machine.apply(frame).unwrap();
                }
            }
            machine.commit_round(frames.last().unwrap().at, None).unwrap();
        }
    }

    /// Applies all entries that `machine` lacks.
    pub fn apply_all(&self, machine: &mut BrokerMachine) {
        self.apply(machine, self.last_index(), usize::MAX);
    }

    /// Writes the current log to a new simulated disk and returns a view of it.
    pub fn view(&self) -> LogView {
        let (fs, dir) = (Arc::new(SimFs::new()) as Arc<dyn Fs>, Path::new("/data/group"));
        let identity = Identity {
            cluster_id: Uuid::from_u128(1),
            group: GroupId(Uuid::from_u128(2)),
            replica: Uuid::from_u128(3),
            raft_id: 1,
        };
        let format = GroupFormat { segment_size: 1 << 20, level: 1 };
        let layout = format.layout();
        MetaFile::create(&fs, dir, &Meta::new(identity, format, Vec::new())).unwrap();
        let (meta_file, meta) = MetaFile::open(&fs, dir).unwrap();
        let recovered = recover(&fs, dir, &meta).unwrap();
        let supply = SegmentSupply::inline(&fs, dir, layout).unwrap();
        let mut writer = LogWriter::open(&fs, dir, meta_file, meta, recovered, supply).unwrap();
        let mut prev = FramePos::ORIGIN;
        let mut frames = Vec::new();
        for Frame { at, kind, records, payload } in &self.frames {
            let (placed, header, blank) = make_header(&layout, &prev, at.index, at.term, *kind, *records, payload);
            assert_eq!(placed.pos, at.pos, "one segment holds this log");
            frames.push(FrameBytes { at: placed, header, payload: payload.clone(), blank });
            prev = placed;
        }
        writer.write(&WriteJob { frames, ..WriteJob::default() }).unwrap();
        writer.sync().unwrap();
        writer.view()
    }

    /// Returns the record at log position `pos`.
    pub fn record_at(&self, pos: u64) -> RecordRef<'_> {
        let frame = self.frames.iter().rfind(|frame| frame.payload_pos().0 <= pos).unwrap();
        RecordRef::decode(&frame.payload[(pos - frame.payload_pos().0) as usize..]).unwrap()
    }

    /// Builds the proposal that delivers, drops or copies these delayed or half messages, as
    /// `purpose` says. It is based on the applied state of `machine`.
    pub fn moving(&self, machine: &BrokerMachine, purpose: Purpose, timers: &[(TimerRef, TimerPlace)]) -> Item {
        let of = |(timer, place): &(TimerRef, TimerPlace)| {
            let record = self.record_at(place.pos);
            let property = |name| properties::get(record.properties(), name).unwrap();
            match purpose {
                Purpose::Recall | Purpose::Rollback => TimerMove::dropped(*timer),
                Purpose::Carry => TimerMove::new(*timer, record.topic().into(), 0, record.bytes().into()),
                Purpose::Deliver | Purpose::Commit => {
                    let (topic, queue) = (property(name::REAL_TOPIC), property(name::REAL_QID).parse().unwrap());
                    let message = message(topic, queue, record.body(), record.properties());
                    let mut bytes = BytesMut::new();
                    record::encode(&message, &mut bytes).unwrap();
                    TimerMove::new(*timer, topic.into(), queue as u32, bytes)
                }
            }
        };
        let moves = timers.iter().map(of).collect();
        Item::Timers(TimerItem::new(machine.tables().applied_index(), purpose, moves))
    }

    /// Returns the decoded records of all message frames.
    pub fn records(&self) -> impl Iterator<Item = RecordRef<'_>> {
        let messages = self.frames.iter().filter(|frame| frame.kind == FrameKind::Messages);
        messages.flat_map(|frame| Records::new(&frame.payload).map(Result::unwrap))
    }
}

/// Builds the payload of a [`FrameKind::Transition`] frame: a command followed by message records.
pub fn transition(command: &[u8], records: &[u8]) -> Bytes {
    let mut payload = BytesMut::new();
    payload.put_u32_le(command.len() as u32);
    payload.extend_from_slice(command);
    payload.resize(payload.len().next_multiple_of(8), 0);
    payload.extend_from_slice(records);
    payload.freeze()
}

/// Returns a config with small limits, so that writes of the key index, flushes and file evictions
/// happen often.
pub fn config() -> MachineConfig {
    MachineConfig {
        open_files_max: 3,
        buffered_queues_max: 5,
        buffered_units_max: 4,
        index_run_bytes: 3000,
        index_run_keys: 60,
        index_in_background: false,
        flush_bytes: 8000,
        ..MachineConfig::new(PathBuf::from("/data/gen-1/cq"))
    }
}

/// Opens a state machine with the tests' config.
pub fn open(fs: &SimFs, kv: &Arc<dyn Kv>) -> BrokerMachine {
    open_with(fs, kv, &config())
}

/// Opens a state machine with `config`.
pub fn open_with(fs: &SimFs, kv: &Arc<dyn Kv>, config: &MachineConfig) -> BrokerMachine {
    let fs: Arc<dyn Fs> = Arc::new(fs.clone());
    BrokerMachine::open(fs, kv.clone(), config).unwrap()
}

/// Returns the first `max` positions that the key index has for a key, newest first.
pub fn find(
    machine: &BrokerMachine,
    topic: &TopicKey,
    key: &str,
    stored_ms: RangeInclusive<u64>,
    max: usize,
) -> Vec<u64> {
    let mut found = Vec::new();
    let visit = &mut |physical_offset| {
        found.push(physical_offset);
        if found.len() == max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    machine.key_index().search(topic, key, &stored_ms, visit).unwrap();
    found
}

/// Returns all positions that the key index has for a key, newest first.
pub fn find_all(machine: &BrokerMachine, topic: &TopicKey, key: &str) -> Vec<u64> {
    find(machine, topic, key, 0..=u64::MAX, usize::MAX)
}

/// Opens a state machine on a new simulated disk.
pub fn new_machine() -> BrokerMachine {
    let kv: Arc<dyn Kv> = Arc::new(SimKv::new(0));
    open(&SimFs::new(), &kv)
}

fn config_in(generation: &Path) -> MachineConfig {
    MachineConfig { queues_dir: generation.join("cq"), ..config() }
}

/// Opens a state machine on the real disk that can install snapshots.
pub fn open_in(generation: &Path) -> BrokerMachine {
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    std::fs::create_dir_all(generation).unwrap();
    let kv: Arc<dyn Kv> = Arc::new(RocksKv::open(&generation.join("kv"), &RocksBudget::default()).unwrap());
    let mut machine = BrokerMachine::open(fs, kv, &config_in(generation)).unwrap();
    machine.reopen_with(Box::new(|dir| {
        let kv: Arc<dyn Kv> = Arc::new(RocksKv::open(&dir.join("kv"), &RocksBudget::default())?);
        Ok((kv, config_in(dir)))
    }));
    machine
}

/// Copies a checkpoint to `to` as a snapshot receiver would: each listed file, up to its listed
/// size.
pub fn copy(machine: &mut BrokerMachine, to: &Path) {
    let folder = tempfile::tempdir().unwrap();
    let files = machine.checkpoint(folder.path()).unwrap().unwrap();
    for file in files {
        let target = to.join(&file.name);
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        let bytes = std::fs::read(folder.path().join(&file.name)).unwrap();
        std::fs::write(target, &bytes[..file.size as usize]).unwrap();
    }
}
