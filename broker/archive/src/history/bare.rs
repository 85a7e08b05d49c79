//! Reads a pack without its row, as for a dead pack. The footer is found from the object's end.
//!
//! Only the row has the footer's checksum. This reader therefore bounds what the footer says, and
//! relies on the checksums of the blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use ledgermq_dledger::log::frame::FRAME_LEN_MAX;
use ledgermq_dledger::log::payload_crc;
use ledgermq_net::blocking;
use ledgermq_state::apply::DeadPack;
use ledgermq_state::command::PackId;

use super::block::Block;
use super::footer::{BlockEntry, Footer};
use super::name::{group_of, name_of, original_of, packs_folder, spare_of};
use crate::store::{Store, StoreError};

/// Size of the first read from the object's end. Most footers are shorter.
const TAIL_BYTES: u64 = 32 << 10;

/// Size of the footer's length and magic.
const TRAILER_BYTES: usize = 8;

/// Maximum size of a footer. The sections of a pack fit into one command, so real ones are smaller.
const FOOTER_BYTES_MAX: u64 = 16 << 20;

/// The table of contents of a pack.
#[derive(Debug)]
pub(crate) struct BarePack {
    name: String,
    /// The blocks, by history, queue and offset.
    pub(crate) blocks: Vec<BlockPlace>,
    entries: Vec<BlockEntry>,
}

/// What the footer says about a block.
#[derive(Debug, Clone)]
pub(crate) struct BlockPlace {
    pub(crate) number: usize,
    pub(crate) history: u64,
    pub(crate) queue: u32,
    /// Bounds of the offsets. They begin at 0 in a queue's first block.
    pub(crate) offsets: RangeInclusive<u64>,
    /// No record was stored before this time. It is 0 in a queue's first block.
    pub(crate) after_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) records_bytes: usize,
}

impl BarePack {
    /// Reads the footer of a pack of `size` bytes. Returns `None` if it is damaged or gone.
    pub(crate) async fn open(store: &Store, name: &str, size: u64) -> Result<Option<BarePack>, StoreError> {
        // The spare comes first, because the original's damaged footer may look plausible.
        let footer = match read_footer(store, &spare_of(name), size).await? {
            None => read_footer(store, name, size).await?,
            footer => footer,
        };
        Ok(footer.map(|it| BarePack { name: name.to_owned(), blocks: places(&it.blocks), entries: it.blocks }))
    }

    /// Reads neighbouring blocks with one request. A damaged block is `None`.
    pub(crate) async fn read(&self, store: &Store, run: &[BlockPlace]) -> Result<Vec<Option<Block>>, StoreError> {
        let entries = Vec::from_iter(run.iter().map(|place| self.entries[place.number]));
        let blocks = read_blocks(store, &self.name, entries.clone()).await?;
        if blocks.iter().all(Option::is_some) {
            return Ok(blocks);
        }
        let spares = read_blocks(store, &spare_of(&self.name), entries).await?;
        Ok(blocks.into_iter().zip(spares).map(|(block, spare)| block.or(spare)).collect())
    }
}

async fn read_footer(store: &Store, name: &str, size: u64) -> Result<Option<Footer>, StoreError> {
    let mut tail = read_range(store, name, size.saturating_sub(TAIL_BYTES)..size).await?;
    let Some(len) = footer_len(&tail).filter(|len| *len <= size.min(FOOTER_BYTES_MAX)) else { return Ok(None) };
    if len > tail.len() as u64 {
        tail = read_range(store, name, size - len..size).await?;
    }
    let bytes = &tail[tail.len().saturating_sub(len as usize)..];
    Ok(Footer::from_bytes(bytes, payload_crc(bytes)).filter(|it| is_plausible(it, size - len)))
}

async fn read_blocks(store: &Store, name: &str, entries: Vec<BlockEntry>) -> Result<Vec<Option<Block>>, StoreError> {
    let stored = match store.get_ranges(name, entries.iter().map(|it| it.extent.range()).collect()).await {
        Err(StoreError::Missing(_)) => vec![Bytes::new(); entries.len()],
        read => read?,
    };
    let decode = move || entries.iter().zip(stored).map(|(entry, bytes)| Block::decode(entry, bytes)).collect();
    Ok(blocking::run(decode).await)
}

/// Returns the name of a pack's object.
pub(crate) fn pack_name(id: &PackId) -> String {
    name_of(id)
}

/// Lists the folders of some packs. Returns the size of each pack there, by its name.
pub(crate) async fn pack_sizes(store: &Store, packs: &[DeadPack]) -> Result<BTreeMap<String, u64>, StoreError> {
    let mut sizes = BTreeMap::new();
    for group in BTreeSet::from_iter(packs.iter().map(|dead| group_of(&dead.id))) {
        let mut objects = store.list(&packs_folder(group)).await?;
        // A spare's size replaces that of its damaged original.
        objects.sort_by_key(|object| original_of(&object.name) != object.name);
        sizes.extend(objects.iter().map(|object| (original_of(&object.name).to_owned(), object.bytes)));
    }
    Ok(sizes)
}

/// Returns no bytes of a missing object.
async fn read_range(store: &Store, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
    if range.is_empty() {
        return Ok(Bytes::new());
    }
    match store.get_ranges(name, vec![range]).await {
        Err(StoreError::Missing(_)) => Ok(Bytes::new()),
        read => Ok(read?.pop().unwrap_or_default()),
    }
}

pub(super) fn footer_len(tail: &[u8]) -> Option<u64> {
    let table_len = u32::from_le_bytes(*tail.last_chunk::<TRAILER_BYTES>()?.first_chunk()?);
    Some(u64::from(table_len) + TRAILER_BYTES as u64)
}

/// Whether the blocks and pages fill the object up to `footer_at`, in their order.
pub(super) fn is_plausible(footer: &Footer, footer_at: u64) -> bool {
    let mut extents = footer.blocks.iter().map(|it| it.extent).chain(footer.pages.iter().map(|it| it.extent));
    let end = extents.try_fold(0, |at, extent| (extent.at == at && extent.len > 0).then(|| at + u64::from(extent.len)));
    let fits_frame = |it: &BlockEntry| it.extent.len <= it.records_len && it.records_len <= FRAME_LEN_MAX;
    end == Some(footer_at)
        && footer.blocks.iter().all(fits_frame)
        && footer.blocks.is_sorted_by_key(|it| (it.history_queue(), it.end))
}

fn places(entries: &[BlockEntry]) -> Vec<BlockPlace> {
    let place = |(number, entry): (usize, &BlockEntry)| {
        let before = entries[..number].last().filter(|it| it.history_queue() == entry.history_queue());
        BlockPlace {
            number,
            history: entry.history,
            queue: entry.queue,
            offsets: before.map_or(0, |it| it.end)..=entry.end.saturating_sub(1),
            after_ms: before.map_or(0, |it| it.last_ms),
            last_ms: entry.last_ms,
            records_bytes: entry.records_len as usize,
        }
    };
    entries.iter().enumerate().map(place).collect()
}

/// Lays records of one history out as a pack with blocks of `block_bytes`.
#[cfg(test)]
pub(crate) fn pack_of(
    id: PackId,
    history: u64,
    records: &[Bytes],
    block_bytes: usize,
) -> (ledgermq_state::command::Pack, Vec<Bytes>) {
    let mut builder = super::builder::PackBuilder::new(id, block_bytes, Vec::new());
    for bytes in records {
        let record = ledgermq_protocol::message::record::RecordRef::decode(bytes).unwrap();
        let queue = ledgermq_state::apply::HistoryQueue { history, queue: record.queue_id() as u32 };
        assert!(builder.push(queue, record.queue_offset() as u64, &record, bytes));
    }
    builder.finish().unwrap()
}
