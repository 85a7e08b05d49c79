//! The `Stamper` of the simulated queues: assigns offsets and log positions from the leader's view
//! of the queues, which includes uncommitted proposals.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ledgermq_dledger::log::LogView;
use ledgermq_dledger::{FrameKind, LogPos, Stamper, Verdict};
use parking_lot::Mutex;

use super::machine::Shared;
use super::{COMMAND_LEN, Command, RECORD_LEN, Record};

/// A client request.
#[derive(Debug, Clone)]
pub enum Item {
    /// Appends a record to a queue, and creates the queue if it does not exist.
    Append {
        /// Number of the queue to append the record to.
        queue: u32,
        /// Unique id of the record.
        id: u64,
        /// Number of padding bytes that give the record its size.
        filler: u32,
        /// The queue's incarnation (Raft index of its creation) and the record's offset, assigned
        /// by the leader.
        stamped: (u64, u64),
    },
    /// Creates a queue unless it exists.
    Create {
        /// Number of the queue to create.
        queue: u32,
    },
    /// Deletes a queue.
    Delete {
        /// Number of the queue to delete.
        queue: u32,
        /// Raft index at which the queue to delete was created, filled in by the leader.
        incarnation: u64,
    },
    /// Commits a consumer's offset in a queue.
    Offset {
        /// Number of the consumer that commits the offset.
        consumer: u32,
        /// Number of the queue in which the offset is committed.
        queue: u32,
        /// A counter that the simulation uses in place of a real offset. It increases with each
        /// commit of this consumer on this queue.
        version: u64,
    },
    /// Deletes old segments, except those that a member still needs.
    Truncate {
        /// Number of recent segments to keep besides the newest one.
        kept: usize,
        /// Index and position of the first frame that is kept, filled in by the leader.
        stamped: (u64, u64),
    },
}

/// The response to a client request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The record is committed.
    AppendOutcome {
        /// Raft index of the entry that holds the record.
        index: u64,
        /// Raft index at which the queue was created.
        incarnation: u64,
        /// Offset of the record in the queue.
        offset: u64,
    },
    /// The command is committed.
    Done {
        /// Raft index of the entry that holds the command.
        index: u64,
    },
    /// The leader rejected the request and appended nothing.
    Refused,
}

/// Turns requests for the simulated queues into log payloads. Gives each request an offset and its
/// queue's incarnation (the Raft index at which the queue was created).
pub struct QueueStamper {
    shared: Arc<Mutex<Shared>>,
    view: LogView,
    projection: Option<BTreeMap<u32, (u64, u64)>>,
}

impl QueueStamper {
    pub(super) fn new(shared: &Arc<Mutex<Shared>>, view: &LogView) -> QueueStamper {
        QueueStamper { shared: Arc::clone(shared), view: view.clone(), projection: None }
    }

    fn queues(&mut self) -> &mut BTreeMap<u32, (u64, u64)> {
        self.projection.as_mut().expect("only leaders stamp")
    }
}

impl Stamper for QueueStamper {
    type Item = Item;
    type Ticket = u64;
    type Answer = Answer;

    fn kind(&self, item: &Item) -> FrameKind {
        if matches!(item, Item::Append { .. }) { FrameKind::Messages } else { FrameKind::Command }
    }

    fn admit(&mut self, item: &mut Item, _index: u64, _now_ms: u64) -> Verdict<Answer> {
        let queues = self.queues();
        match item {
            Item::Append { queue, filler, stamped, .. } => {
                let Some((incarnation, next)) = queues.get_mut(queue) else {
                    return Verdict::First;
                };
                *stamped = (*incarnation, *next);
                *next += 1;
                Verdict::Take { len: RECORD_LEN + *filler as usize, records: 1 }
            }
            Item::Create { queue } => match queues.get(queue) {
                Some((incarnation, _)) => {
                    Verdict::Join { index: *incarnation, answer: Answer::Done { index: *incarnation } }
                }
                None => {
                    queues.insert(*queue, (_index, 0));
                    Verdict::Take { len: COMMAND_LEN, records: 0 }
                }
            },
            Item::Delete { queue, incarnation } => match queues.remove(queue) {
                Some((there, _)) => {
                    *incarnation = there;
                    Verdict::Take { len: COMMAND_LEN, records: 0 }
                }
                None => Verdict::Refuse(Answer::Refused),
            },
            Item::Offset { .. } => Verdict::Take { len: COMMAND_LEN, records: 0 },
            Item::Truncate { kept, stamped } => {
                let applied = self.shared.lock().tables.keep;
                let spared = self.view.spared();
                let starts = self.view.segment_starts();
                match starts.iter().rev().skip(*kept).find(|first| first.index <= spared) {
                    Some(first) if first.pos.0 > applied.1 => {
                        *stamped = (first.index, first.pos.0);
                        Verdict::Take { len: COMMAND_LEN, records: 0 }
                    }
                    _ => Verdict::Refuse(Answer::Refused),
                }
            }
        }
    }

    fn precede(&mut self, item: &mut Item, index: u64, _now_ms: u64) -> Bytes {
        let Item::Append { queue, .. } = item else { unreachable!("only records need their queue") };
        self.queues().insert(*queue, (index, 0));
        Command::Create { queue: *queue }.encode()
    }

    fn write(&mut self, item: &mut Item, at: LogPos, out: &mut BytesMut) {
        let command = match item {
            Item::Append { queue, id, filler, stamped: (incarnation, offset) } => {
                let len = RECORD_LEN as u32 + *filler;
                let (queue, incarnation, offset, id) = (*queue, *incarnation, *offset, *id);
                return Record { len, queue, incarnation, offset, id, pos: at.0 }.write(out);
            }
            Item::Create { queue } => Command::Create { queue: *queue },
            Item::Delete { queue, incarnation } => Command::Delete { queue: *queue, incarnation: *incarnation },
            Item::Offset { consumer, queue, version } => {
                Command::Offset { consumer: *consumer, queue: *queue, version: *version }
            }
            Item::Truncate { stamped: (index, pos), .. } => Command::Truncate { index: *index, pos: *pos },
        };
        out.extend_from_slice(&command.encode());
    }

    fn answer(&mut self, item: Item, index: u64) -> Answer {
        match item {
            Item::Append { stamped: (incarnation, offset), .. } => Answer::AppendOutcome { index, incarnation, offset },
            _ => Answer::Done { index },
        }
    }

    fn begin(&mut self, _term: u64) -> Option<Bytes> {
        let shared = self.shared.lock();
        // Start the leader's view of the queues from the applied state. `Stamper::end` has dropped
        // the view of any earlier leadership, which included uncommitted proposals.
        self.projection.get_or_insert_with(|| shared.tables.queues.clone());
        (!shared.tables.genesis).then(|| Command::Genesis.encode())
    }

    fn end(&mut self) {
        self.projection = None;
    }

    fn step_command(&self, level: u32, _now_ms: u64) -> Option<Bytes> {
        Some(Command::Step { level }.encode())
    }

    fn level_of_step(&self, command: &[u8]) -> Option<u32> {
        Command::level_of_step(command)
    }
}
