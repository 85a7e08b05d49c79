//! A small application layer for this crate's simulations. It has numbered queues and consumer
//! offsets that only increase. A queue is created by its first record, and can be deleted and
//! recreated.
//!
//! It models the broker in miniature. An atomic store reverts to its last flush in a crash, and
//! index files are synced separately. An ID called the incarnation distinguishes a recreated queue
//! from its predecessor. The leader assigns offsets from a state that includes uncommitted
//! proposals, and reads wait for ReadIndex.

mod machine;
mod stamper;
mod workload;

pub use machine::{QueueMachine, QueueStore};
pub use stamper::{Answer, Item, QueueStamper};
pub use workload::QueueHost;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Number of queues that the workload uses.
const QUEUES: u32 = 4;
/// Number of simulated consumers.
const CONSUMERS: u32 = 3;

/// A command in the log that changes the state of the simulated queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    /// The first command of a group.
    Genesis,
    /// Creates a queue unless it exists. The entry's index becomes the queue's incarnation, which
    /// distinguishes it from earlier queues with that number.
    Create { queue: u32 },
    /// Deletes a queue, but only the one created at Raft index `incarnation`.
    Delete { queue: u32, incarnation: u64 },
    /// Commits a consumer's offset in a queue.
    Offset { consumer: u32, queue: u32, version: u64 },
    /// Deletes the records before `pos`. `index` is the index of the frame at `pos`.
    Truncate { index: u64, pos: u64 },
    /// Raises the group's data format level.
    Step { level: u32 },
}

impl Command {
    fn encode(self) -> Bytes {
        let (tag, fields) = match self {
            Command::Genesis => (0, [0, 0, 0]),
            Command::Create { queue } => (1, [u64::from(queue), 0, 0]),
            Command::Delete { queue, incarnation } => (2, [u64::from(queue), incarnation, 0]),
            Command::Offset { consumer, queue, version } => (3, [u64::from(consumer), u64::from(queue), version]),
            Command::Truncate { index, pos } => (4, [index, pos, 0]),
            Command::Step { level } => (5, [u64::from(level), 0, 0]),
        };
        let mut out = BytesMut::with_capacity(COMMAND_LEN);
        out.put_u64_le(tag);
        fields.into_iter().for_each(|field| out.put_u64_le(field));
        out.freeze()
    }

    fn level_of_step(bytes: &[u8]) -> Option<u32> {
        if let Command::Step { level } = Command::decode(bytes)? { Some(level) } else { None }
    }

    fn decode(mut bytes: impl Buf) -> Option<Command> {
        if bytes.remaining() != COMMAND_LEN {
            return None;
        }
        let (tag, a, b, c) = (bytes.get_u64_le(), bytes.get_u64_le(), bytes.get_u64_le(), bytes.get_u64_le());
        Some(match tag {
            0 => Command::Genesis,
            1 => Command::Create { queue: a as u32 },
            2 => Command::Delete { queue: a as u32, incarnation: b },
            3 => Command::Offset { consumer: a as u32, queue: b as u32, version: c },
            4 => Command::Truncate { index: a, pos: b },
            5 => Command::Step { level: a as u32 },
            _ => return None,
        })
    }
}

/// Size of an encoded command, in bytes.
const COMMAND_LEN: usize = 32;

/// A stored record, including the queue offset and log position that the leader assigned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    len: u32,
    queue: u32,
    incarnation: u64,
    offset: u64,
    id: u64,
    pos: u64,
}

/// Size of a simulated record without its padding bytes, in bytes.
const RECORD_LEN: usize = 40;

impl Record {
    fn write(&self, out: &mut BytesMut) {
        out.put_u32_le(self.len);
        out.put_u32_le(self.queue);
        for field in [self.incarnation, self.offset, self.id, self.pos] {
            out.put_u64_le(field);
        }
        out.put_bytes(self.id as u8, self.len as usize - RECORD_LEN);
    }

    /// Reads and consumes one record from the front of `bytes`.
    fn read(bytes: &mut Bytes) -> Option<Record> {
        if bytes.len() < RECORD_LEN {
            return None;
        }
        let mut head = bytes.slice(..RECORD_LEN);
        let record = Record {
            len: head.get_u32_le(),
            queue: head.get_u32_le(),
            incarnation: head.get_u64_le(),
            offset: head.get_u64_le(),
            id: head.get_u64_le(),
            pos: head.get_u64_le(),
        };
        let filler = bytes.get(RECORD_LEN..record.len as usize)?;
        let whole = filler.iter().all(|byte| *byte == record.id as u8);
        bytes.advance(record.len as usize);
        whole.then_some(record)
    }
}
