//! The layout of a pack (docs/internals/history.md, "A pack").
//!
//! ```text
//! blocks of each queue | pages of the key table | footer: protobuf, u32 its length, "LMH" 1
//! ```
//! The log has the footer's checksum, and the footer has all others. A reader therefore decodes
//! only bytes that a leader has written for this very pack.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use ledgermq_dledger::log::payload_crc;
use ledgermq_state::apply::HistoryQueue;
use prost::Message;

const MAGIC: [u8; 4] = *b"LMH\x01";

/// The table of contents of a pack.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Footer {
    /// The blocks in the object's order: by history, queue and offset.
    #[prost(message, repeated, tag = "1")]
    pub(super) blocks: Vec<BlockEntry>,
    /// The pages of the key table, by ascending hashes.
    #[prost(message, repeated, tag = "2")]
    pub(super) pages: Vec<PageEntry>,
}

/// A checksummed range of the object.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Extent {
    #[prost(uint64, tag = "1")]
    pub(super) at: u64,
    #[prost(uint32, tag = "2")]
    pub(super) len: u32,
    #[prost(fixed32, tag = "3")]
    pub(super) crc: u32,
}

/// Describes a block: consecutive, unchanged records of one queue.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct BlockEntry {
    #[prost(message, required, tag = "1")]
    pub(super) extent: Extent,
    #[prost(uint64, tag = "2")]
    pub(super) history: u64,
    #[prost(uint32, tag = "3")]
    pub(super) queue: u32,
    /// Queue offset after the last record.
    #[prost(uint64, tag = "4")]
    pub(super) end: u64,
    /// Store time of the last record, in ms since 1970.
    #[prost(uint64, tag = "5")]
    pub(super) last_ms: u64,
    /// Size of the records. A shorter extent holds them in LZ4's block format.
    #[prost(uint32, tag = "6")]
    pub(super) records_len: u32,
}

/// Describes a page of the key table. Each of its sorted entries is a hash and a block's number,
/// both as big-endian u32. All entries of one hash share a page.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct PageEntry {
    #[prost(message, required, tag = "1")]
    pub(super) extent: Extent,
    #[prost(fixed32, tag = "2")]
    pub(super) first_hash: u32,
}

impl Footer {
    pub(super) fn to_bytes(&self) -> Bytes {
        let mut bytes = self.encode_to_vec();
        bytes.put_u32_le(bytes.len() as u32);
        bytes.extend(MAGIC);
        bytes.into()
    }

    pub(super) fn from_bytes(bytes: &[u8], crc: u32) -> Option<Footer> {
        let (table, _) = bytes.strip_suffix(&MAGIC).filter(|_| payload_crc(bytes) == crc)?.split_last_chunk::<4>()?;
        Footer::decode(table).ok()
    }

    /// Returns the blocks of a queue, beginning with the one that holds `offset`.
    pub(super) fn blocks_from(&self, queue: HistoryQueue, offset: u64) -> &[BlockEntry] {
        let after = |offset| self.blocks.partition_point(|block| (block.history_queue(), block.end) <= (queue, offset));
        &self.blocks[after(offset)..after(u64::MAX)]
    }

    /// Returns the only page that can have a hash.
    pub(super) fn page_of(&self, hash: u32) -> Option<Extent> {
        self.pages[..self.pages.partition_point(|page| page.first_hash <= hash)].last().map(|page| page.extent)
    }

    /// Returns the memory that the footer takes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.blocks.capacity() * size_of::<BlockEntry>() + self.pages.capacity() * size_of::<PageEntry>()
    }
}

impl Extent {
    /// Describes `bytes`, whose place is not known yet.
    pub(super) fn of(bytes: &[u8]) -> Extent {
        Extent { at: 0, len: bytes.len() as u32, crc: payload_crc(bytes) }
    }

    pub(super) fn range(&self) -> Range<u64> {
        self.at..self.at + u64::from(self.len)
    }

    /// Whether `read` has exactly this extent's bytes.
    pub(super) fn matches(&self, read: &[u8]) -> bool {
        read.len() == self.len as usize && payload_crc(read) == self.crc
    }
}

impl BlockEntry {
    pub(super) fn history_queue(&self) -> HistoryQueue {
        HistoryQueue { history: self.history, queue: self.queue }
    }
}

pub(super) fn key_hash(key: &str) -> u32 {
    payload_crc(key.as_bytes())
}

/// A pack spans less than 4 GiB of the log, so no two of its positions collide.
pub(super) fn position_hash(pos: u64) -> u32 {
    pos as u32
}
