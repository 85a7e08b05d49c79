//! Sorts records by queue, and lays them out as a pack. Each record is copied once, into its block.
//!
//! The same records must give the same bytes in every release, or a lost pack cannot be rebuilt.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledgermq_dledger::log::payload_crc;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_state::apply::{HistoryQueue, indexed_keys};
use ledgermq_state::command::{Pack, PackId, Section};

use super::footer::{BlockEntry, Extent, Footer, PageEntry, key_hash, position_hash};

/// Entries after which a page of the key table ends. A look-up reads one page of 16 KiB.
const PAGE_ENTRIES: usize = 2_048;

/// Memory that an entry of the key table takes while the table is sorted.
const HASH_BYTES: usize = 16;

/// Blocks of a queue that stay uncompressed after one has not shrunk. Producers often compress or
/// encrypt their bodies, and further tries would only cost processor time.
const PLAIN_BLOCKS: u32 = 15;

/// Bytes at the start of a block that show whether a queue's records shrink.
const SAMPLE_BYTES: usize = 32 << 10;

/// A pack that is being filled.
pub(super) struct PackBuilder {
    block_bytes: usize,
    queues: BTreeMap<HistoryQueue, QueueBlocks>,
    /// The pack's positions and times so far.
    pack: Pack,
    records_bytes: usize,
    hash_count: usize,
    /// Empty buffers for blocks, which an earlier pack has left.
    buffers: Vec<Vec<u8>>,
}

/// One queue's part of the pack.
#[derive(Default)]
struct QueueBlocks {
    section: Section,
    sealed: Vec<(BlockEntry, Bytes)>,
    open: Vec<u8>,
    /// The hashes of the keys and positions, each with its block's number within the queue.
    hashes: Vec<(u32, u32)>,
    plain_blocks_left: u32,
    /// Whether the last block was compressed. The next block then needs no sample.
    shrinks: bool,
}

impl PackBuilder {
    pub(super) fn new(id: PackId, block_bytes: usize, buffers: Vec<Vec<u8>>) -> PackBuilder {
        let pack = Pack { id: PackId { first_pos: u64::MAX, ..id }, first_ms: u64::MAX, ..Pack::default() };
        PackBuilder { block_bytes, queues: BTreeMap::new(), pack, records_bytes: 0, hash_count: 0, buffers }
    }

    /// Adds a record, whose bytes are `bytes`. Its queue's section must begin at the offset
    /// `first`. Returns false if the record would leave a gap.
    pub(super) fn push(&mut self, queue: HistoryQueue, first: u64, record: &RecordRef<'_>, bytes: &[u8]) -> bool {
        let (pos, store_ms) = (record.physical_offset() as u64, record.store_timestamp_ms() as u64);
        let section = Section { queue: queue.queue, first, end: first, first_ms: store_ms, last_ms: store_ms };
        let blocks = self.queues.entry(queue).or_insert_with(|| QueueBlocks { section, ..QueueBlocks::default() });
        if record.queue_offset() as u64 != blocks.section.end {
            return false;
        }
        if !blocks.open.is_empty() && blocks.open.len() + bytes.len() > self.block_bytes {
            blocks.seal(queue);
        }
        if blocks.open.capacity() == 0 {
            // Most queues may have few records, so only a full block earns a whole buffer.
            let bytes = if blocks.sealed.is_empty() { 0 } else { self.block_bytes };
            blocks.open = self.buffers.pop().unwrap_or_else(|| Vec::with_capacity(bytes));
        }
        blocks.open.extend_from_slice(bytes);
        (blocks.section.end, blocks.section.last_ms) = (blocks.section.end + 1, store_ms);
        let (number, earlier_hashes) = (blocks.sealed.len() as u32, blocks.hashes.len());
        blocks.hashes.extend(indexed_keys(record).map(key_hash).chain([position_hash(pos)]).map(|hash| (hash, number)));
        self.hash_count += blocks.hashes.len() - earlier_hashes;
        let pack = &mut self.pack;
        (pack.id.first_pos, pack.last_pos) = (pack.id.first_pos.min(pos), pos);
        (pack.first_ms, pack.last_ms) = (pack.first_ms.min(store_ms), pack.last_ms.max(store_ms));
        self.records_bytes += bytes.len();
        true
    }

    /// Whether the records or their key table take `bytes` of memory. The table is the larger part
    /// if short messages have many keys.
    pub(super) fn has_reached(&self, bytes: usize) -> bool {
        self.records_bytes.max(self.hash_count * HASH_BYTES) >= bytes
    }

    pub(super) fn section_count(&self) -> usize {
        self.queues.len()
    }

    /// Returns the sections of one history, by ascending queue id.
    pub(super) fn sections(&self, history: u64) -> Vec<Section> {
        let queues = HistoryQueue { history, queue: 0 }..=HistoryQueue { history, queue: u32::MAX };
        self.queues.range(queues).map(|(_, blocks)| blocks.section).collect()
    }

    /// Returns the pack's description and the parts of its object. Returns `None` without records.
    pub(super) fn finish(self) -> Option<(Pack, Vec<Bytes>)> {
        let PackBuilder { queues, mut pack, .. } = Some(self).filter(|builder| !builder.queues.is_empty())?;
        let (mut footer, mut keys, mut parts) = (Footer::default(), Vec::new(), Vec::new());
        let mut place = |extent: Extent, bytes: Bytes| {
            let extent = Extent { at: pack.footer_at, ..extent };
            pack.footer_at = extent.range().end;
            parts.push(bytes);
            extent
        };
        for (queue, mut blocks) in queues {
            blocks.seal(queue);
            pack.histories.push(queue.history);
            let first = footer.blocks.len() as u32;
            keys.extend(blocks.hashes.iter().map(|(hash, number)| u64::from(*hash) << 32 | u64::from(first + number)));
            for (entry, bytes) in blocks.sealed {
                footer.blocks.push(BlockEntry { extent: place(entry.extent, bytes), ..entry });
            }
        }
        for (first_hash, page) in pages(keys) {
            footer.pages.push(PageEntry { extent: place(Extent::of(&page), page), first_hash });
        }
        let footer = footer.to_bytes();
        pack.histories.dedup();
        (pack.bytes, pack.footer_crc) = (pack.footer_at + footer.len() as u64, payload_crc(&footer));
        parts.push(footer);
        Some((pack, parts))
    }
}

impl QueueBlocks {
    fn seal(&mut self, HistoryQueue { history, queue }: HistoryQueue) {
        let records_len = self.open.len() as u32;
        let stored = self.compressed().unwrap_or_else(|| std::mem::take(&mut self.open));
        self.open.clear();
        let Section { end, last_ms, .. } = self.section;
        let entry = BlockEntry { extent: Extent::of(&stored), history, queue, end, last_ms, records_len };
        self.sealed.push((entry, stored.into()));
    }

    /// Compresses the open block, if that seems worth its time.
    fn compressed(&mut self) -> Option<Vec<u8>> {
        if self.plain_blocks_left > 0 {
            self.plain_blocks_left -= 1;
            return None;
        }
        let is_promising =
            self.shrinks || self.open.len() <= SAMPLE_BYTES || shrunk(&self.open[..SAMPLE_BYTES]).is_some();
        let compressed = if is_promising { shrunk(&self.open) } else { None };
        self.shrinks = compressed.is_some();
        self.plain_blocks_left = if self.shrinks { 0 } else { PLAIN_BLOCKS };
        compressed
    }
}

/// Compresses records, if that saves a quarter. The records' headers alone save less.
fn shrunk(records: &[u8]) -> Option<Vec<u8>> {
    let mut compressed = Some(lz4_flex::block::compress(records)).filter(|it| it.len() <= records.len() / 4 * 3)?;
    compressed.shrink_to_fit();
    Some(compressed)
}

/// Sorts the key table, and cuts it into pages. Returns each page with its first hash.
fn pages(mut keys: Vec<u64>) -> Vec<(u32, Bytes)> {
    keys.sort_unstable();
    keys.dedup();
    let hash_of = |entry: &u64| (entry >> 32) as u32;
    let (mut pages, mut rest) = (Vec::new(), &keys[..]);
    while let Some(first) = rest.first() {
        let last_hash = rest.get(PAGE_ENTRIES - 1).map_or(u32::MAX, hash_of);
        let page;
        (page, rest) = rest.split_at(rest.partition_point(|entry| hash_of(entry) <= last_hash));
        pages.push((hash_of(first), page.iter().flat_map(|entry| entry.to_be_bytes()).collect()));
    }
    pages
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(len: usize) -> Vec<u8> {
        (0..len as u32 / 4).flat_map(|at| payload_crc(&(at * at).to_le_bytes()).to_le_bytes()).collect()
    }

    #[test]
    fn a_queue_is_compressed_while_its_records_shrink() {
        let mut blocks = QueueBlocks::default();
        let mut is_compressed = |records: Vec<u8>| {
            blocks.open = records;
            blocks.compressed().is_some()
        };
        let (text, noisy_start) =
            (vec![b'a'; 8 * SAMPLE_BYTES], [noise(SAMPLE_BYTES), vec![0; 7 * SAMPLE_BYTES]].concat());
        assert!(!is_compressed(noisy_start.clone()), "the sample decides about a first block");
        assert!((0..PLAIN_BLOCKS).all(|_| !is_compressed(text.clone())));
        assert!(is_compressed(text.clone()));
        assert!(is_compressed(noisy_start), "a queue that shrinks needs no sample");
        assert!(!is_compressed(noise(4 * SAMPLE_BYTES)));
        assert!(!is_compressed(text));
    }
}
