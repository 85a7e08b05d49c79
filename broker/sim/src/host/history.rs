//! Simulates the history of topics with the production packer, sweeper and reader.
//!
//! The schedule is harsher than a node's. A deposed leader goes on packing, every member sweeps,
//! and a step is proposed late, twice, or by the next leader.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use ledgermq_archive::history::{
    Block, Cache, KeyQuery, PackBuffers, PackLimits, Packer, Reach, Reader, Sweeper, unsound_packs,
};
use ledgermq_dledger::RaftId;
use ledgermq_dledger_sim::{Operation, Place, Plan, Violation};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_state::apply::{BrokerMachine, HistoryQueue};
use ledgermq_state::command::HistoryStep;
use ledgermq_state::stamp::{BrokerStamper, Item};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{BrokerHost, SendReceipt};
use crate::bucket::SimBucket;
use crate::keys::key_of;
use crate::operations::{TOPICS, id_of};
use crate::oracle::Stored;

/// Most steps that wait to be proposed. Further ones are lost, as in a crash.
const WAITING_MAX: usize = 4;

/// The store, and each running node's use of it.
pub(super) struct Archive {
    bucket: Arc<SimBucket>,
    members: BTreeMap<RaftId, Member>,
    /// The highest term that has had a packer.
    term: u64,
    waiting: Vec<HistoryStep>,
    rng: SmallRng,
}

struct Member {
    reader: Reader,
    sweeper: Sweeper,
    packer: Option<Packer>,
    buffers: PackBuffers,
}

/// The messages of one queue that only the history has.
struct Remote<'a> {
    queue: HistoryQueue,
    first: u64,
    messages: &'a [Stored],
}

impl Archive {
    pub(super) fn open(&mut self, place: &Place<'_>, machine: &BrokerMachine) {
        let (group, cache) = (place.meta.identity.group, Arc::new(Cache::new(self.rng.random_range(0..8_000))));
        let reader = Reader { group, bucket: self.bucket.clone(), rows: machine.packs(), cache };
        let sweeper = Sweeper::new(self.bucket.clone(), machine.tables(), machine.packs());
        self.members.insert(place.node, Member { reader, sweeper, packer: None, buffers: PackBuffers::default() });
    }

    pub(super) fn close(&mut self, node: RaftId) {
        self.members.remove(&node);
    }

    /// Does a random piece of a leader's work. Returns the name of an event to count.
    fn work(&mut self, node: RaftId) -> Option<&'static str> {
        let Member { reader, sweeper, packer, buffers } = self.members.get_mut(&node)?;
        let topic = TOPICS.choose(&mut self.rng)?.to_string();
        let (step, event) = match self.rng.random_range(0..200) {
            0..8 => (HistoryStep::Begin(topic), None),
            8 => (HistoryStep::End(topic), None),
            100..110 => {
                let packer = packer.as_ref()?;
                (packer.pass_deleted(packer.end_index()).ok()??, Some("deleted messages passed"))
            }
            9..40 | 52..100 => match packer.as_mut().map(|packer| packer.pack(packer.end_index(), buffers))? {
                Ok(step) => (step?, Some("pack uploaded")),
                Err(_) => return Some("upload failed"),
            },
            40..44 => (sweeper.retirements().ok()?.pop()?, Some("pack retired")),
            44..48 => (sweeper.delete_dead(|_| true).ok()?.pop()?, Some("dead pack deleted")),
            48..52 => return (sweeper.delete_orphans(reader.group).ok()? > 0).then_some("orphan deleted"),
            _ => return None,
        };
        self.waiting.insert(0, step);
        self.waiting.truncate(WAITING_MAX);
        event
    }

    fn next_step(&mut self) -> Option<HistoryStep> {
        match self.rng.random_range(0..20) {
            0 => self.waiting.last().cloned(),
            1..8 => self.waiting.pop(),
            _ => None,
        }
    }
}

impl BrokerHost {
    /// Like [`BrokerHost::new`], with a store in which the topics get histories.
    pub fn with_history(seed: u64, plan: &Plan) -> BrokerHost {
        let (bucket, rng) = (Arc::new(SimBucket::new(seed)), SmallRng::seed_from_u64(seed ^ 0x7061_636b));
        let archive = Archive { bucket, members: BTreeMap::new(), term: 0, waiting: Vec::new(), rng };
        BrokerHost { archive: Some(archive), ..BrokerHost::new(seed, plan) }
    }

    /// Gives a packer to the node that has proposed the committed entry `index`.
    pub(super) fn note_leader(&mut self, node: RaftId, index: u64) -> Option<()> {
        let (archive, log) = (self.archive.as_mut()?, self.views.get(&node)?);
        archive.term = Some(log.find(index).ok()??.term).filter(|term| *term > archive.term)?;
        let (member, rng) = (archive.members.get_mut(&node)?, &mut archive.rng);
        let limits =
            PackLimits { pack_bytes: rng.random_range(2_000..40_000), block_bytes: rng.random_range(1..2_000) };
        let (leadership, tables) = ((member.reader.group, archive.term), Arc::clone(self.tables.get(&node)?));
        let mut packer = Packer::new(archive.bucket.clone(), leadership, tables, log.clone(), limits);
        packer.may_delete = true;
        member.packer = Some(packer);
        Some(())
    }

    /// Occasionally returns a step in the books of the history.
    pub(super) fn keep_history(&mut self, node: RaftId) -> Option<Operation<BrokerStamper<u64>>> {
        let archive = self.archive.as_mut()?;
        let (event, step) = (archive.work(node), archive.next_step());
        event.into_iter().for_each(|event| self.count(event));
        Some(self.command(Item::Command(step?.into()), SendReceipt::Other))
    }

    /// Reads one message on the node that has applied the most. While the store has faults, the
    /// read may fail, but must not return another message.
    pub(super) fn sample_history(&mut self, node: RaftId) -> Result<(), Violation> {
        let Some(choice) = self.archive.as_mut().map(|archive| archive.rng.random::<u32>() as usize) else {
            return Ok(());
        };
        let (Some(archive), queues) = (&self.archive, self.remote(node)) else { return Ok(()) };
        let Some(remote) = choice.checked_rem(queues.len()).map(|at| &queues[at]) else { return Ok(()) };
        let offset = remote.first + (choice / queues.len() % remote.messages.len()) as u64;
        let read = || archive.members[&node].reader.block(remote.queue, offset, Reach::Ahead);
        let first_try = read();
        let event = if first_try.is_ok() { "history read" } else { "history read failed" };
        let block = first_try.or_else(|_| archive.bucket.calmly(read)).map_err(unreadable)?;
        remote.check(offset, &block)?;
        self.count(event);
        Ok(())
    }

    /// Checks that a node reads each message that the log has lost, by offset. Some messages are
    /// also found by position, key and time.
    pub(super) fn check_history(&self, node: RaftId) -> Result<(), Violation> {
        let Some(archive) = &self.archive else { return Ok(()) };
        let reader = &archive.members[&node].reader;
        archive.bucket.calmly(|| {
            if let Some(name) = unsound_packs(&*reader.bucket, &reader.rows).map_err(unreadable)?.first() {
                return Err(unreadable(format!("the listed pack {name} is gone")));
            }
            for remote in self.remote(node) {
                for offset in (remote.first..).take(remote.messages.len()) {
                    remote.check(offset, &*reader.block(remote.queue, offset, Reach::Ahead).map_err(unreadable)?)?;
                }
                remote.check_look_ups(reader, &remote.messages[node as usize % remote.messages.len()])?;
            }
            Ok(())
        })
    }

    /// Returns what the reference model expects in the history. The node must have applied all
    /// that the model has read.
    fn remote(&self, node: RaftId) -> Vec<Remote<'_>> {
        let (tables, kept_pos, mut all) = (&self.tables[&node], self.oracle.kept_pos, Vec::new());
        for (name, topic) in TOPICS.iter().filter_map(|name| self.oracle.topics.get_key_value(*name)) {
            let history = tables.topic(name).and_then(|topic| tables.history(topic.key())).map_or(0, |it| it.id);
            for (&queue, messages) in &topic.messages {
                let first = topic.first_offset(queue, kept_pos);
                let messages = &messages[first as usize..topic.first_local_offset(queue, kept_pos) as usize];
                all.push(Remote { queue: HistoryQueue { history, queue }, first, messages });
            }
        }
        all.retain(|remote| !remote.messages.is_empty());
        all
    }
}

impl Remote<'_> {
    /// Checks that a consumer at `offset` gets its message out of `block`.
    fn check(&self, offset: u64, block: &Block) -> Result<(), Violation> {
        let (wanted, read) = (&self.messages[(offset - self.first) as usize], block.records_from(offset).next());
        if read.is_some_and(|(at, record)| at == offset && is_record_of(wanted, record)) {
            return Ok(());
        }
        let detail = format!("a read at {offset} of {:?} gives {:?}, without {wanted:?}", self.queue, block.offsets());
        Err(Violation::new("history-in-order", detail))
    }

    fn check_look_ups(&self, reader: &Reader, wanted: &Stored) -> Result<(), Violation> {
        let by_position = reader.at_position(&[self.queue.history], wanted.physical_offset).map_err(unreadable)?;
        let (key, time_ms, mut by_key) = (key_of(wanted.id), wanted.store_ms as u64, Vec::new());
        let query =
            KeyQuery { history: self.queue.history, key: &key, stored_ms: time_ms..=time_ms, end_pos: u64::MAX };
        let mut visit = |record: bytes::Bytes| {
            by_key.push(is_record_of(wanted, &record));
            ControlFlow::Continue(())
        };
        reader.with_key(&query, &mut visit).map_err(unreadable)?;
        let offsets = self.first..self.first + self.messages.len() as u64;
        let is_since = |store_ms| store_ms >= time_ms;
        let section = reader.rows.section_since(self.queue, offsets, is_since).map_err(unreadable)?;
        let by_time =
            section.map(|it| reader.first_since(self.queue, &it, is_since)).transpose().map_err(unreadable)?;
        let older = self.messages.partition_point(|stored| stored.store_ms < wanted.store_ms) as u64;
        let found = [
            by_position.is_some_and(|record| is_record_of(wanted, &record)),
            by_key == [true],
            by_time.is_some_and(|offset| offset.saturating_sub(self.first) == older),
        ];
        let missed = || unreadable(format!("{wanted:?} is found by position, key and time: {found:?}"));
        (found == [true; 3]).then_some(()).ok_or_else(missed)
    }
}

fn is_record_of(stored: &Stored, bytes: &[u8]) -> bool {
    RecordRef::decode(bytes).is_ok_and(|record| {
        let seen = (id_of(record.body()), record.physical_offset() as u64);
        seen == (Some(stored.id), stored.physical_offset) && record.body_is_intact()
    })
}

fn unreadable(reason: impl ToString) -> Violation {
    Violation::new("history-readable", reason.to_string())
}
