//! Connects the broker's state machine to the simulator: generates client operations and checks
//! their responses.

mod access;
mod accounts;
mod checks;
mod delays;
mod grpc;
mod halves;
mod history;
mod member_filters;
mod once;
mod pops;
mod prunes;
mod retention;
mod single_steps;
mod trims;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use ledgermq_dledger::group::ReadTicket;
use ledgermq_dledger::log::{Layout, LogView};
use ledgermq_dledger::{Outcome, Proposal, RaftId, ReadError};
use ledgermq_dledger_sim::{Death, Host, Operation, Place, Plan, Violation};
use ledgermq_state::apply::{BrokerMachine, MachineConfig};
use ledgermq_state::command::{Command, CommitOffsets, QueueOfTopic};
use ledgermq_state::delay::moves::{EarlierMessages, WaitingMessages};
use ledgermq_state::retention::{Planner, Stock};
use ledgermq_state::stamp::{Answer, AutoCreate, BrokerStamper, Item};
use ledgermq_state::store::{Kv, SimKv};
use ledgermq_state::tables::{Tables, TopicKey};
use ledgermq_state::wait::TIMER_QUEUE;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

pub use self::retention::{LogExtent, LogLimits};
use self::single_steps::SingleSteps;
use super::operations::{self, CLIENTS, GROUPS, REWOUND, TOPICS, Wish};
use super::oracle::Oracle;
use super::{keys, levels, timers};

/// Size that a command is charged in the proposal queue, as in the broker.
const COMMAND_SIZE_HINT: usize = 256;

/// Key of a consumer offset: group, topic, queue.
type Consumer = (&'static str, TopicKey, u32);

/// What a simulated client has proposed, kept until the proposal's outcome is known.
#[derive(Debug)]
enum SendReceipt {
    Messages {
        topic: String,
        ids: Vec<u64>,
        floor: u64,
    },
    Waiting {
        topic: &'static str,
        id: u64,
        floor: u64,
    },
    /// A send to the topic that has deduplication turned on.
    Once {
        id: u64,
    },
    Offset {
        consumer: Consumer,
        offset: u64,
    },
    /// A proposal by retention, which deletes old messages or first copies pending ones to the
    /// log's end.
    Retention,
    Other,
}

/// A linearizable read in flight, with the minimum Raft index and consumer offsets that it must
/// see.
struct PendingRead {
    index: u64,
    offsets: BTreeMap<Consumer, u64>,
}

/// An acknowledged message.
struct Acked {
    topic: String,
    id: u64,
    queue: u32,
    offset: u64,
}

/// Connects the broker to the simulator: holds the state machines, the simulated clients and their
/// checks.
pub struct BrokerHost {
    payload_max: usize,
    config: MachineConfig,
    tables: BTreeMap<RaftId, Arc<Tables>>,
    wishes: VecDeque<Wish>,
    next: u64,
    sent: BTreeMap<u64, SendReceipt>,
    asked: BTreeMap<ReadTicket, PendingRead>,
    /// Ids of the messages that may be in the log.
    ids: BTreeSet<u64>,
    /// Ids that clients may resend to the deduplicating topic.
    repeated: VecDeque<u64>,
    /// Acknowledged messages, by physical offset.
    acked: BTreeMap<u64, Acked>,
    /// Highest index that a response has shown to be committed.
    acked_index: u64,
    /// Highest offset that was proposed for each consumer group and queue, whether or not it was
    /// acknowledged.
    proposed_offsets: BTreeMap<Consumer, u64>,
    known_offsets: BTreeMap<Consumer, u64>,
    oracle: Oracle,
    single_steps: SingleSteps,
    views: BTreeMap<RaftId, LogView>,
    waiting: BTreeMap<RaftId, WaitingMessages>,
    retention: bool,
    /// Whether the broker's retention planner chooses where the log is truncated. Otherwise the
    /// choice is random, which also covers positions that the planner would never pick.
    is_planned: bool,
    planners: BTreeMap<RaftId, Planner>,
    stocks: BTreeMap<RaftId, Stock>,
    limits: LogLimits,
    /// Random generator for the life cycle of the transient consumer group, separate from the
    /// simulation's own.
    prune_rng: SmallRng,
    /// Random generator for access control tables, separate from the simulation's own.
    access_rng: SmallRng,
    /// Random generator for gRPC addresses, keys and filters, separate from the simulation's own.
    grpc_rng: SmallRng,
    /// Random generator for trims, separate from the simulation's own.
    trim_rng: SmallRng,
    /// The store and its users, if the topics get histories.
    archive: Option<history::Archive>,
    /// The instant that represents virtual time 0.
    began: Instant,
    counters: BTreeMap<&'static str, u64>,
}

impl BrokerHost {
    /// Creates the broker as the simulator's application layer, with settings derived from `seed`.
    pub fn new(seed: u64, plan: &Plan) -> BrokerHost {
        let rng = &mut SmallRng::seed_from_u64(seed ^ 0x0062_726f_6b65);
        let config = MachineConfig {
            open_files_max: rng.random_range(1..6),
            index_run_bytes: rng.random_range(2_000..200_000),
            flush_bytes: rng.random_range(4_000..100_000),
            index_run_keys: rng.random_range(20..2_000),
            index_in_background: false,
            buffered_queues_max: 6,
            buffered_units_max: 5,
            ..MachineConfig::new("/data/group/gen-0/cq".into())
        };
        BrokerHost {
            payload_max: Layout { segment_size: plan.segment_size }.max_payload_len(),
            config,
            tables: BTreeMap::new(),
            wishes: VecDeque::new(),
            next: 0,
            sent: BTreeMap::new(),
            asked: BTreeMap::new(),
            ids: BTreeSet::new(),
            repeated: VecDeque::new(),
            acked: BTreeMap::new(),
            acked_index: 0,
            proposed_offsets: BTreeMap::new(),
            known_offsets: BTreeMap::new(),
            oracle: Oracle::default(),
            single_steps: SingleSteps::new(),
            views: BTreeMap::new(),
            waiting: BTreeMap::new(),
            retention: plan.retention,
            is_planned: seed % 4 == 3,
            planners: BTreeMap::new(),
            stocks: BTreeMap::new(),
            limits: LogLimits::draw(plan.segment_size, rng),
            prune_rng: SmallRng::seed_from_u64(seed ^ 0x0070_7275_6e65),
            access_rng: SmallRng::seed_from_u64(seed ^ 0x6163_6365_7373),
            grpc_rng: SmallRng::seed_from_u64(seed ^ 0x6772_7063),
            trim_rng: SmallRng::seed_from_u64(seed ^ 0x7472_696d),
            archive: None,
            began: Instant::now(),
            counters: BTreeMap::new(),
        }
    }

    /// Queues an operation to be issued before any further random ones.
    pub fn wish(&mut self, wish: Wish) {
        self.wishes.push_back(wish);
    }

    fn count(&mut self, name: &'static str) {
        *self.counters.entry(name).or_default() += 1;
    }

    fn ticket(&mut self, sent: SendReceipt) -> u64 {
        self.next += 1;
        self.sent.insert(self.next, sent);
        self.next
    }

    fn command(&mut self, item: Item, sent: SendReceipt) -> Operation<BrokerStamper<u64>> {
        let ticket = self.ticket(sent);
        Operation::Propose(Proposal { item, ticket, size_hint: COMMAND_SIZE_HINT })
    }

    fn send(&mut self, topic: &str, queue: i32, fillers: &[usize], create: AutoCreate) -> Proposal<BrokerStamper<u64>> {
        let ids: Vec<(u64, usize)> = fillers
            .iter()
            .map(|filler| {
                self.next += 1;
                self.ids.insert(self.next);
                (self.next, *filler)
            })
            .collect();
        let send = operations::send(topic, queue, &ids, create);
        let size_hint = send.size();
        let ids = ids.into_iter().map(|(id, _)| id).collect();
        let ticket = self.ticket(SendReceipt::Messages { topic: topic.to_owned(), ids, floor: self.acked_index });
        Proposal { item: Item::Send(send), ticket, size_hint }
    }

    fn random_send(&mut self, rng: &mut SmallRng) -> Proposal<BrokerStamper<u64>> {
        let topic = *TOPICS.choose(rng).expect("not empty");
        if rng.random_ratio(1, 6) {
            return self.random_delayed(topic, rng);
        }
        if rng.random_ratio(1, 6) {
            return self.random_half(topic, rng);
        }
        let count = if rng.random_ratio(1, 5) { rng.random_range(2..=4) } else { 1 };
        let fillers: Vec<usize> = (0..count)
            .map(|_| if rng.random_ratio(1, 25) { rng.random_range(0..600) } else { rng.random_range(0..120) })
            .collect();
        let queue = if rng.random_bool(0.3) { -1 } else { rng.random_range(0..4) };
        let create = operations::creation(topic, rng);
        self.send(topic, queue, &fillers, create)
    }

    fn read_operation(&mut self) -> Operation<BrokerStamper<u64>> {
        self.next += 1;
        self.asked.insert(self.next, PendingRead { index: self.acked_index, offsets: self.known_offsets.clone() });
        Operation::Read(self.next)
    }

    /// Builds an offset commit from this node's applied state, as the handler does. Each commit is
    /// higher than the previous one, so a served offset shows which commits it includes.
    fn commit(
        &mut self,
        node: RaftId,
        topic: &str,
        group: &'static str,
        queue: u32,
    ) -> Option<Operation<BrokerStamper<u64>>> {
        let topic = self.tables.get(&node)?.topic(topic)?;
        let consumer = (group, topic.key().clone(), queue);
        let offset = self.proposed_offsets.get(&consumer).map_or(0, |offset| offset + 1);
        if queue >= topic.queue_count() || offset > topic.next_offset(queue) {
            return None;
        }
        self.proposed_offsets.insert(consumer.clone(), offset);
        let item = operations::commit(group, topic.name(), topic.incarnation(), queue, offset);
        Some(self.command(item, SendReceipt::Offset { consumer, offset }))
    }

    /// Builds a command that commits an offset, resets it, or confirms a reset for the consumer
    /// group `REWOUND`. Given the pending reset and the queue's end, `command` chooses the kind of
    /// command and the offset.
    fn rewind(
        &mut self,
        node: RaftId,
        topic: &str,
        command: impl FnOnce(Option<u64>, u64) -> (fn(CommitOffsets) -> Command, u64),
    ) -> Option<Operation<BrokerStamper<u64>>> {
        let tables = self.tables.get(&node)?;
        let topic = tables.topic(topic)?;
        let (kind, offset) = command(tables.reset(REWOUND, topic.key(), 0), topic.next_offset(0));
        let item = operations::offset(kind, topic.name(), topic.incarnation(), offset);
        Some(self.command(item, SendReceipt::Other))
    }

    /// Builds a random queue lock or unlock from this node's applied state, as the handler does.
    fn lock(&mut self, node: RaftId, topic: &str, rng: &mut SmallRng) -> Option<Operation<BrokerStamper<u64>>> {
        let topic = self.tables.get(&node)?.topic(topic)?;
        let queue = rng.random_range(0..topic.queue_count());
        let queue = QueueOfTopic { topic: topic.name().to_string(), incarnation: topic.incarnation(), queue };
        let (group, client) = (GROUPS.choose(rng)?, CLIENTS.choose(rng)?);
        let item = operations::lock(group, client, queue, rng.random_ratio(4, 5));
        Some(self.command(item, SendReceipt::Other))
    }

    fn operation_for(&mut self, wish: &Wish, node: RaftId, now_ms: u64) -> Option<Operation<BrokerStamper<u64>>> {
        match *wish {
            Wish::Send { topic, queue, count } => {
                let create = AutoCreate::From { template: "TBW102".into(), queues: 2 };
                Some(Operation::Propose(self.send(topic, queue, &vec![20; count], create)))
            }
            Wish::Delete(topic) => Some(self.command(operations::delete(topic), SendReceipt::Other)),
            Wish::Commit(topic) => self.commit(node, topic, GROUPS[0], 0),
            Wish::Group => Some(self.command(operations::put_group(REWOUND), SendReceipt::Other)),
            Wish::Reset(topic) => self.rewind(node, topic, |_, end| (Command::ResetOffsets, end / 2)),
            Wish::CommitEnd(topic) => self.rewind(node, topic, |_, end| (Command::CommitOffsets, end)),
            Wish::TakeUp(topic) => self.rewind(node, topic, |reset, end| match reset {
                Some(reset) => (Command::TakeUpResets, reset),
                None => (Command::CommitOffsets, end),
            }),
            Wish::Read => Some(self.read_operation()),
            Wish::Wait { is_half, filler } => Some(Operation::Propose(self.long_waiting(is_half, filler))),
            Wish::Look { reached_ms } => {
                self.look(node, now_ms, reached_ms)?;
                self.operation_for(&Wish::Retain, node, now_ms)
            }
            Wish::Retain => self.retain(node).or_else(|| Some(self.read_operation())),
        }
    }

    fn sent_messages(
        &mut self,
        (topic, ids, floor): (String, Vec<u64>, u64),
        sent: &ledgermq_state::stamp::SendReceipt,
    ) -> Result<(), Violation> {
        if sent.index <= floor {
            let detail = format!(
                "messages {ids:?} went into entry {}, although entry {floor} was already acknowledged",
                sent.index
            );
            return Err(Violation::new("real-time-order", detail));
        }
        let positions = std::iter::once(sent.physical_offset).chain(sent.more_physical_offsets.iter().copied());
        let positions: Vec<u64> = positions.collect();
        if positions.len() != ids.len() {
            return Err(Violation::new(
                "answers-fit",
                format!("{} messages, {} positions", ids.len(), positions.len()),
            ));
        }
        for (n, (id, position)) in ids.into_iter().zip(positions).enumerate() {
            let acked = Acked { topic: topic.clone(), id, queue: sent.queue_id, offset: sent.queue_offset + n as u64 };
            if let Some(other) = self.acked.insert(position, acked) {
                let detail = format!("messages {} and {id} were both acknowledged at position {position}", other.id);
                return Err(Violation::new("one-message-per-position", detail));
            }
        }
        Ok(())
    }

    /// Proposes to delete old messages. Pending delayed and half messages in that part of the log
    /// are first copied forward to its end.
    fn truncate(&mut self, node: RaftId, now_ms: u64, rng: &mut SmallRng) -> Option<Operation<BrokerStamper<u64>>> {
        if self.is_planned {
            self.look(node, now_ms, Some(self.tables.get(&node)?.last_store_ms()))?;
            return self.retain(node);
        }
        let starts = self.views.get(&node)?.segment_starts();
        let first = starts.iter().rev().nth(rng.random_range(0..3))?;
        let (index, pos) = (first.index, first.pos.0);
        if pos == 0 {
            return None;
        }
        match self.waiting.get(&node)?.before(index, pos).ok()? {
            EarlierMessages::Nothing => Some(self.command(operations::truncate(index, pos, rng), SendReceipt::Other)),
            EarlierMessages::Messages(item) => Some(self.moved(item)),
            EarlierMessages::Unknown => None,
        }
    }
}

impl Host for BrokerHost {
    type Stamper = BrokerStamper<u64>;
    type Machine = BrokerMachine;
    /// The number of the state folder that was last opened (`None` if the state was lost), and its
    /// key-value store.
    type Store = (Option<u64>, SimKv);

    fn store(&mut self, _node: RaftId, rng: &mut SmallRng) -> Self::Store {
        (Some(0), SimKv::new(rng.random()))
    }

    fn open(
        &mut self,
        place: Place<'_>,
        store: &mut Self::Store,
    ) -> Result<(BrokerStamper<u64>, BrokerMachine), String> {
        let (generation, kv) = store;
        let folder = place.dir.join(format!("gen-{}", place.meta.generation));
        if generation.is_none() && place.fs.try_exists(&folder).map_err(|error| error.to_string())? {
            // Like the real broker, discard the whole folder when the store is damaged.
            let removed = place.fs.remove_dir_all(&folder).and_then(|()| place.fs.sync_dir(place.dir));
            removed.map_err(|error| error.to_string())?;
        }
        if *generation != Some(place.meta.generation) && !kv.began_with(&folder.join("kv")) {
            // The replica uses a new state folder. Load its store if an earlier process installed a
            // snapshot there; otherwise the state starts empty.
            *kv = SimKv::new(place.meta.generation);
            if place.fs.try_exists(&folder.join("kv")).map_err(|error| error.to_string())? {
                kv.load(&**place.fs, &folder.join("kv")).map_err(|error| error.to_string())?;
            }
        }
        *generation = Some(place.meta.generation);
        let config = MachineConfig { queues_dir: folder.join("cq"), ..self.config.clone() };
        let opened: Arc<dyn Kv> = Arc::new(kv.clone());
        let mut machine =
            BrokerMachine::open(Arc::clone(place.fs), opened, &config).map_err(|error| error.to_string())?;
        machine.read_log(place.view.clone());
        let (kv, fs) = (kv.clone(), Arc::clone(place.fs));
        machine.reopen_with(Box::new(move |dir| {
            kv.load(&*fs, &dir.join("kv"))?;
            let config = MachineConfig { queues_dir: dir.join("cq"), ..config.clone() };
            Ok((Arc::new(kv.clone()) as Arc<dyn Kv>, config))
        }));
        let tables = machine.tables();
        self.tables.insert(place.node, Arc::clone(&tables));
        self.views.insert(place.node, place.view.clone());
        let waiting = WaitingMessages {
            rows: machine.timers(),
            log: place.view.clone(),
            tables: Arc::clone(&tables),
            store_host: operations::STORE_HOST.into(),
        };
        self.planners.insert(place.node, Planner::new(waiting.clone()));
        self.stocks.insert(place.node, Stock::new(waiting.clone(), machine.queues()));
        self.waiting.insert(place.node, waiting);
        self.archive.iter_mut().for_each(|archive| archive.open(&place, &machine));
        let stamper = BrokerStamper::new(tables, operations::genesis(place.meta.format.level), self.payload_max);
        Ok((stamper.with_log(place.view.clone()), machine))
    }

    fn died(&mut self, node: RaftId, store: &mut Self::Store, _death: Death, _rng: &mut SmallRng) {
        self.tables.remove(&node);
        self.views.remove(&node);
        self.waiting.remove(&node);
        self.planners.remove(&node);
        self.stocks.remove(&node);
        self.archive.iter_mut().for_each(|archive| archive.close(node));
        store.1.crash();
    }

    fn lose_state(&mut self, store: &mut Self::Store) {
        *store = (None, SimKv::new(0));
    }

    fn operation(&mut self, node: RaftId, now_ms: u64, rng: &mut SmallRng) -> Operation<BrokerStamper<u64>> {
        if let Some(wish) = self.wishes.pop_front()
            && let Some(operation) = self.operation_for(&wish, node, now_ms)
        {
            return operation;
        }
        if let Some(operation) = self.keep_history(node) {
            return operation;
        }
        let rare = self.transient(node).or_else(|| self.set_access(node)).or_else(|| self.set_grpc());
        if let Some(operation) = rare.or_else(|| self.set_member_filters(node)).or_else(|| self.trim(node)) {
            return operation;
        }
        if rng.random_ratio(1, 5)
            && let Some(operation) = self.change_account(node, rng)
        {
            return operation;
        }
        let topic = *TOPICS.choose(rng).expect("not empty");
        match rng.random_range(0..100) {
            0..14 => self.read_operation(),
            // A topic must live for several segments, or no message would reach its history.
            14..18 if self.archive.is_none() || rng.random_ratio(1, 20) => {
                self.command(operations::delete(topic), SendReceipt::Other)
            }
            18..21 => {
                let (queues, replace) = (rng.random_range(1..=4), rng.random_bool(0.3));
                self.command(operations::put_topic(topic, queues, replace), SendReceipt::Other)
            }
            21..26 => match self.lock(node, topic, rng) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            26..36 => {
                let group = *GROUPS.choose(rng).expect("not empty");
                let queue = rng.random_range(0..4);
                match self.commit(node, topic, group, queue) {
                    Some(operation) => operation,
                    None => Operation::Propose(self.random_send(rng)),
                }
            }
            36..44 => match self.deliver(node) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            44..46 => match self.recall(node, rng) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            46..52 => match self.decide(node, rng) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            52..54 => match self.check_halves(node, now_ms, rng) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            54..60 => self.once(node, rng),
            60..67 => match self.pop(node, topic, rng) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            67..72 => match self.end_pop(node, rng) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            // Only a log that loses segments often needs the history.
            82..97 if self.archive.is_some() => {
                self.truncate(node, now_ms, rng).unwrap_or_else(|| Operation::Propose(self.random_send(rng)))
            }
            97..100 if self.retention => match self.truncate(node, now_ms, rng) {
                Some(operation) => operation,
                None => Operation::Propose(self.random_send(rng)),
            },
            _ => Operation::Propose(self.random_send(rng)),
        }
    }

    fn probe(&mut self, _rng: &mut SmallRng) -> Proposal<BrokerStamper<u64>> {
        self.send("%RETRY%billing", 0, &[0], AutoCreate::Plain { queues: 1 })
    }

    fn ended(&mut self, node: RaftId, ticket: u64, outcome: Outcome<Answer>) -> Result<Option<u64>, Violation> {
        let Some(sent) = self.sent.remove(&ticket) else {
            return Err(Violation::new("one-outcome", format!("proposal {ticket} ended twice")));
        };
        if let (SendReceipt::Retention, Some(planner)) = (&sent, self.planners.get_mut(&node)) {
            planner.ended(if let Outcome::Answered(Answer::Done { index }) = outcome { Some(index) } else { None });
        }
        let answer = match outcome {
            Outcome::Answered(answer) => answer,
            Outcome::Unknown => {
                self.count("unknown outcome");
                return Ok(None);
            }
            Outcome::NotLeader { .. } | Outcome::Busy(_) => {
                self.count("not taken");
                self.not_appended(&sent);
                return Ok(None);
            }
        };
        let index = match (answer, sent) {
            (Answer::Refused(refusal), sent) => {
                self.count(if refusal.remark.contains("needs level") { "refused for its level" } else { "refused" });
                self.not_appended(&sent);
                return Ok(None);
            }
            (Answer::Sent(told), SendReceipt::Messages { topic, ids, floor }) => {
                self.sent_messages((topic, ids, floor), &told)?;
                self.note_leader(node, told.index);
                told.index
            }
            (Answer::Sent(told), SendReceipt::Waiting { topic, id, floor }) if told.due_ms.is_some() => {
                let told = ledgermq_state::stamp::SendReceipt { queue_id: TIMER_QUEUE, ..told };
                self.sent_messages((topic.to_owned(), vec![id], floor), &told)?;
                told.index
            }
            (Answer::Sent(told), SendReceipt::Once { id }) => {
                self.once_acked(id, &told)?;
                told.index
            }
            (Answer::Done { index }, SendReceipt::Offset { consumer, offset }) => {
                let known = self.known_offsets.entry(consumer).or_default();
                *known = (*known).max(offset);
                index
            }
            (Answer::Done { index }, SendReceipt::Retention | SendReceipt::Other) => index,
            (answer, sent) => {
                return Err(Violation::new("answers-fit", format!("{sent:?} was answered with {answer:?}")));
            }
        };
        self.acked_index = self.acked_index.max(index);
        Ok((index > 0).then_some(index))
    }

    fn read(
        &mut self,
        node: RaftId,
        ticket: ReadTicket,
        reached: Result<u64, ReadError>,
        machine: &BrokerMachine,
    ) -> Result<(), Violation> {
        let Some(asked) = self.asked.remove(&ticket) else {
            return Err(Violation::new("one-outcome", format!("read {ticket} ended twice")));
        };
        if reached.is_err() {
            self.count("failed read");
            return Ok(());
        }
        self.count("read");
        let tables = machine.tables();
        if tables.applied_index() < asked.index {
            let detail = format!(
                "node {node} serves entry {}, but entry {} was acknowledged before the read",
                tables.applied_index(),
                asked.index
            );
            return Err(Violation::new("reads-see-acknowledged", detail));
        }
        for ((group, topic, queue), floor) in &asked.offsets {
            // Check the offset only if its topic still exists, because deleting a topic deletes its
            // offsets.
            let lives = tables.topic(&topic.name).is_some_and(|there| there.key() == topic);
            let seen = tables.offset(group, topic, *queue);
            if lives && seen.is_none_or(|seen| seen < *floor) {
                let detail = format!("node {node} serves {seen:?} to {group} for {topic:?}/{queue}, {floor} was known");
                return Err(Violation::new("offsets-never-fall", detail));
            }
        }
        for topic in tables.topics() {
            for (group, queue) in
                GROUPS.iter().flat_map(|group| (0..topic.queue_count()).map(move |queue| (*group, queue)))
            {
                if let Some(offset) = tables.offset(group, topic.key(), queue) {
                    let known = self.known_offsets.entry((group, topic.key().clone(), queue)).or_default();
                    *known = (*known).max(offset);
                }
            }
        }
        Ok(())
    }

    fn applied(&mut self, node: RaftId, machine: &BrokerMachine) -> Result<(), Violation> {
        // All nodes apply the same log, so the reference model reads it from whichever node is
        // furthest.
        let Some(view) = self.views.get(&node) else { return Ok(()) };
        let to = machine.tables().applied_index();
        let new_entries = to.saturating_sub(self.oracle.read) as usize;
        if new_entries > 0 {
            for frame in view.iter(self.oracle.read + 1).take(new_entries) {
                let frame = frame.map_err(|error| Violation::new("log-makes-sense", error.to_string()))?;
                let at_entry = |checker, reason| Violation::new(checker, format!("entry {}: {reason}", frame.at.index));
                self.oracle.take(&frame).map_err(|reason| at_entry("log-makes-sense", reason))?;
                let tables = self.single_steps.apply(&frame).map_err(|error| at_entry("applies", error.to_string()))?;
                self.oracle.accounts.check(&tables).map_err(|reason| at_entry("books-balance", reason))?;
            }
            self.check_accounts(node, machine)?;
            let checked = self.oracle.pops.check(machine);
            checked.map_err(|reason| Violation::new("popped-by-one", format!("node {node}: {reason}")))?;
            self.sample_history(node)?;
        }
        Ok(())
    }

    fn finish(&mut self, node: RaftId, machine: &BrokerMachine, view: &LogView) -> Result<(), Violation> {
        let wrong = |name: &str, reason: String| {
            Violation::new("state-follows-log", format!("node {node}, topic {name}: {reason}"))
        };
        self.check_log()?;
        self.check_history(node)?;
        self.check_accounts(node, machine)?;
        let oracle = &self.oracle;
        if machine.tables().kept().pos != oracle.kept_pos {
            let (kept, by_log) = (machine.tables().kept(), oracle.kept_pos);
            return Err(Violation::new(
                "state-follows-log",
                format!("node {node} keeps {kept:?}, but the log says {by_log}"),
            ));
        }
        for (name, topic) in &oracle.topics {
            checks::check_topic(name, topic, oracle.kept_pos, machine, view).map_err(|reason| wrong(name, reason))?;
            keys::check(name, topic, oracle, machine).map_err(|reason| wrong(name, reason))?;
        }
        timers::check(&oracle.timers, oracle.kept_pos, machine, view)
            .map_err(|reason| Violation::new("waits-once", format!("node {node}: {reason}")))?;
        checks::check_locks(oracle, machine)
            .and_then(|()| oracle.check_level(&machine.tables()))
            .and_then(|()| oracle.groups.check(&machine.tables()))
            .and_then(|()| oracle.access.check(&machine.tables()))
            .and_then(|()| oracle.grpc.check(&machine.tables()))
            .map_err(|reason| Violation::new("state-follows-log", format!("node {node}: {reason}")))?;
        let more = machine.tables().topics().into_iter().find(|topic| !oracle.topics.contains_key(&**topic.name()));
        match more {
            Some(topic) => Err(wrong(topic.name(), "it exists, but not according to the log".to_owned())),
            None => Ok(()),
        }
    }

    fn level_of_command(&self, command: &[u8]) -> u32 {
        levels::level_of_command(command)
    }

    fn counters(&self) -> Vec<(&'static str, u64)> {
        self.counters.iter().map(|(name, times)| (*name, *times)).collect()
    }
}

impl BrokerHost {
    fn not_appended(&mut self, sent: &SendReceipt) {
        let ids = match sent {
            SendReceipt::Messages { ids, .. } => ids.as_slice(),
            SendReceipt::Waiting { id, .. } => std::slice::from_ref(id),
            // A deduplicated message may still appear in the log, because another attempt to send
            // it may have been appended. So its id is not forgotten.
            SendReceipt::Once { .. } | SendReceipt::Offset { .. } | SendReceipt::Retention | SendReceipt::Other => &[],
        };
        ids.iter().for_each(|id| {
            self.ids.remove(id);
        });
    }
}
