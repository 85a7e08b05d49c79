//! Simulates what changes an account: late commits, resets, small trims, notes and removals. The
//! commands are proposed at any data format level.

use ledgermq_dledger::RaftId;
use ledgermq_dledger_sim::Operation;
use ledgermq_protocol::account::Cause;
use ledgermq_state::command::{AccountName, Booking, Command, CommitOffsets, OffsetCommit, TrimQueues};
use ledgermq_state::stamp::{AutoCreate, BrokerStamper, Item};
use ledgermq_state::tables::{Tables, Topic};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::{BrokerHost, SendReceipt};
use crate::operations::{self, GROUPS, POPPING, REWOUND, TOPICS, TRANSIENT};

/// A topic that is rarely deleted, so that its accounts meet retention and many trims.
const LASTING: &str = "invoices";
/// The dead letters of the consumer group [`REWOUND`].
const LETTERS: &str = "%DLQ%rewound";
/// The consumer groups whose offsets may fall. Other checks rely on rising offsets.
const MOVED_GROUPS: [&str; 2] = [REWOUND, POPPING];

impl BrokerHost {
    /// Returns an operation on the accounts, mostly in the topic [`LASTING`].
    pub(super) fn change_account(&mut self, node: RaftId, rng: &mut SmallRng) -> Option<Operation<BrokerStamper<u64>>> {
        let tables = self.tables.get(&node)?.clone();
        let name = *[LASTING, LASTING, LASTING, LETTERS, TOPICS.choose(rng)?].choose(rng)?;
        let queues = if name == LETTERS { 1 } else { rng.random_range(1..=3) };
        let Some(topic) = tables.topic(name) else {
            return Some(self.command(operations::put_topic(name, queues, false), SendReceipt::Other));
        };
        let command = match rng.random_range(0..100) {
            0..25 => return Some(Operation::Propose(self.send(name, -1, &[0; 3], AutoCreate::No))),
            25..35 if name != LETTERS => return self.pop(node, name, rng),
            35..38 => return Some(self.command(operations::put_topic(name, queues, true), SendReceipt::Other)),
            38 => return Some(self.command(operations::delete(name), SendReceipt::Other)),
            39..57 => self.trim_a_little(&topic, rng)?,
            57..63 => Command::NoteLosses(account_name(&[REWOUND, POPPING, GROUPS[0], GROUPS[1]], &topic, rng)?),
            63..65 => Command::RemoveOffsets(account_name(&MOVED_GROUPS, &topic, rng)?),
            65 => Command::RemoveOffsets(AccountName {
                group: TRANSIENT.to_owned(),
                topic: ledgermq_protocol::names::retry_topic(TRANSIENT),
            }),
            _ if tables.group(REWOUND).is_none() => {
                return Some(self.command(operations::put_group(REWOUND), SendReceipt::Other));
            }
            _ => move_offset(&tables, &topic, rng)?,
        };
        Some(self.command(Item::Command(command), SendReceipt::Other))
    }

    /// Returns a trim of a few messages in each queue. Its booking has their true store times.
    fn trim_a_little(&self, topic: &Topic, rng: &mut SmallRng) -> Option<Command> {
        let known = self.oracle.topics.get(&**topic.name()).filter(|it| it.incarnation == topic.incarnation())?;
        let (mut first_offsets, mut store_times) = (Vec::new(), Vec::new());
        for queue in 0..topic.queue_count() {
            let first = topic.min_offset(queue);
            let end = topic.next_offset(queue).min(first + rng.random_range(0..3));
            first_offsets.push(end);
            store_times.extend((first..end).map(|offset| known.messages[&queue][offset as usize].store_ms as u64));
        }
        let booking = Booking {
            stored_from_ms: *store_times.iter().min()?,
            stored_to_ms: *store_times.iter().max()?,
            ..Booking::of(*[Cause::TopicRetention, Cause::Purge].choose(rng)?)
        };
        let trim = TrimQueues { topic: topic.name().to_string(), incarnation: topic.incarnation(), first_offsets };
        Some(Command::TrimQueues(trim).booked(booking))
    }
}

/// Names an account. The empty name stands for the sum of the closed accounts beyond their bound.
fn account_name(groups: &[&str], topic: &Topic, rng: &mut SmallRng) -> Option<AccountName> {
    let topic = if rng.random_ratio(1, 10) { "" } else { &**topic.name() };
    Some(AccountName { group: (*groups.choose(rng)?).to_owned(), topic: topic.to_owned() })
}

/// Returns a commit or a reset, forward or backward, and at times before the queue's first message.
fn move_offset(tables: &Tables, topic: &Topic, rng: &mut SmallRng) -> Option<Command> {
    let (group, queue) = (*MOVED_GROUPS.choose(rng)?, rng.random_range(0..topic.queue_count()));
    let (name, incarnation) = (topic.name(), topic.incarnation());
    let to = |offset| CommitOffsets {
        offsets: vec![OffsetCommit { group: group.to_owned(), topic: name.to_string(), incarnation, queue, offset }],
    };
    if let Some(pending) = tables.reset(group, topic.key(), queue).filter(|_| rng.random()) {
        return Some(Command::TakeUpResets(to(pending)));
    }
    let offset = match tables.offset(group, topic.key(), queue) {
        Some(offset) if rng.random_ratio(1, 4) => offset,
        _ => rng.random_range(topic.min_offset(queue).saturating_sub(2)..=topic.next_offset(queue)),
    };
    if **name == *LETTERS || rng.random() {
        return Some(Command::CommitOffsets(to(offset)));
    }
    Some(Command::ResetOffsets(to(offset)).booked(Booking { skips_popped: rng.random(), ..Booking::of(Cause::Reset) }))
}
