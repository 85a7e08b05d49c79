//! Finds messages of a history by log position and by key, through the packs' key tables.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::{ControlFlow, RangeInclusive};

use bytes::Bytes;
use ledgermq_state::apply::{HistoryQueue, indexed_keys};
use ledgermq_state::command::Pack;

use super::bucket::Part;
use super::error::HistoryError;
use super::footer::{BlockEntry, key_hash, position_hash};
use super::name::Place;
use super::packer::SPAN_BYTES_MAX;
use super::reader::{Reader, damaged, or_spare};

/// Most packs that one query searches. Each costs two requests.
const PACKS_MAX: usize = 256;

/// Number of packs whose key tables are read at the same time.
const PACKS_AT_A_TIME: usize = 16;

/// A pack, and the blocks that its key table lists under a hash.
type Hits<'a> = (&'a Pack, Vec<BlockEntry>);

/// A search for the messages with a key.
#[derive(Debug, Clone)]
pub struct KeyQuery<'a> {
    /// The id of the topic's history.
    pub history: u64,
    /// A word of the messages' keys, or their unique key.
    pub key: &'a str,
    /// The range of the store times, in ms since 1970.
    pub stored_ms: RangeInclusive<u64>,
    /// The search leaves out the messages from this log position on.
    pub end_pos: u64,
}

impl Reader {
    /// Returns the record that began at the log position `pos`, if one of `histories` has it.
    ///
    /// # Errors
    /// A pack that may have the record cannot be read.
    pub fn at_position(&self, histories: &[u64], pos: u64) -> Result<Option<Bytes>, HistoryError> {
        let mut packs = Vec::new();
        self.rows.each_pack(pos, |pack| {
            let is_near = pos - pack.id.first_pos <= SPAN_BYTES_MAX;
            packs.extend(
                Some(pack)
                    .filter(|pack| pos <= pack.last_pos && pack.histories.iter().any(|id| histories.contains(id))),
            );
            if is_near { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        // The packs of other topics cover the same positions, so their damage ends no search.
        let mut not_found = Ok(None);
        for hits in self.hits(&packs, position_hash(pos)) {
            let (pack, entries) = match hits {
                Err(damage) if damage.is_damage() => {
                    not_found = Err(damage);
                    continue;
                }
                hits => hits?,
            };
            for entry in entries.iter().filter(|entry| histories.contains(&entry.history)) {
                let block = self.block_of(pack, entry)?;
                if let Some((_, bytes)) = block.decoded().find(|(it, _)| it.physical_offset() as u64 == pos) {
                    return Ok(Some(Bytes::copy_from_slice(bytes)));
                }
            }
        }
        not_found
    }

    /// Returns a log position after the message at `offset`, or 0 if no pack has that message.
    ///
    /// # Errors
    /// The list of packs cannot be read.
    pub fn position_after(&self, queue: HistoryQueue, offset: u64) -> Result<u64, HistoryError> {
        let Some(section) = self.rows.section(queue, offset)? else { return Ok(0) };
        Ok(self.rows.pack_of(&section)?.map_or(0, |pack| pack.last_pos + 1))
    }

    /// Visits the records that match `query`, newest first, until `visit` breaks. If too many packs
    /// lie in the time range, returns the store time up to which messages were not searched.
    ///
    /// # Errors
    /// A pack in the time range cannot be read.
    pub fn with_key(
        &self,
        query: &KeyQuery<'_>,
        visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<Option<u64>, HistoryError> {
        let (mut packs, (begin_ms, end_ms)) = (Vec::new(), query.stored_ms.clone().into_inner());
        self.rows.each_pack(query.end_pos, |pack| {
            let is_wanted =
                pack.histories.contains(&query.history) && pack.first_ms <= end_ms && begin_ms <= pack.last_ms;
            packs.extend(is_wanted.then_some(pack));
            if packs.len() > PACKS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let unsearched_ms = packs.get(PACKS_MAX).map(|pack| pack.last_ms);
        packs.truncate(PACKS_MAX);
        for hits in self.hits(&packs, key_hash(query.key)) {
            let (pack, entries) = hits?;
            if self.search_blocks(pack, entries, query, visit)?.is_break() {
                return Ok(None);
            }
        }
        Ok(unsearched_ms)
    }

    /// Visits the matches in one pack. A block is fetched only once no newer match is left.
    fn search_blocks(
        &self,
        pack: &Pack,
        mut entries: Vec<BlockEntry>,
        query: &KeyQuery<'_>,
        visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, HistoryError> {
        entries.retain(|entry| entry.history == query.history && entry.last_ms >= *query.stored_ms.start());
        entries.sort_by_key(|entry| Reverse(entry.last_ms));
        let mut matches = BinaryHeap::new();
        for (at, entry) in entries.iter().enumerate() {
            for (record, bytes) in self.block_of(pack, entry)?.decoded() {
                let (store_ms, pos) = (record.store_timestamp_ms() as u64, record.physical_offset() as u64);
                let is_in_range = query.stored_ms.contains(&store_ms) && pos < query.end_pos;
                if is_in_range && indexed_keys(&record).any(|key| key == query.key) {
                    matches.push((store_ms, pos, Bytes::copy_from_slice(bytes)));
                }
            }
            let unread_ms = entries.get(at + 1).map(|next| next.last_ms);
            while matches.peek().is_some_and(|(store_ms, ..)| Some(*store_ms) > unread_ms) {
                if matches.pop().is_some_and(|(_, _, record)| visit(record).is_break()) {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Iterates over the hits of `hash`, in the order of `packs`. A damaged pack gives an error in
    /// its own place, and hides no other pack of its batch.
    fn hits<'a>(&self, packs: &'a [Pack], hash: u32) -> impl Iterator<Item = Result<Hits<'a>, HistoryError>> {
        let mut batches = Vec::from_iter(packs.chunks(PACKS_AT_A_TIME).rev());
        let mut found = Vec::new().into_iter();
        std::iter::from_fn(move || {
            while found.len() == 0 {
                let batch = batches.pop()?;
                match or_spare(|place| self.hits_of_batch(batch, hash, place)) {
                    Ok(hits) => found = hits.into_iter(),
                    Err(error) if error.is_damage() && batch.len() > 1 => batches.extend(batch.chunks(1).rev()),
                    Err(error) => return Some(Err(error)),
                }
            }
            found.next().map(Ok)
        })
    }

    /// Reads the key tables of `packs` at the same time.
    fn hits_of_batch<'a>(&self, packs: &'a [Pack], hash: u32, place: Place) -> Result<Vec<Hits<'a>>, HistoryError> {
        let footers = packs.iter().zip(self.footers(packs, place)?);
        let pages: Vec<_> = footers.filter_map(|(pack, footer)| Some((pack, footer.page_of(hash)?, footer))).collect();
        let parts = pages.iter().map(|(pack, page, _)| Part { name: place.name(&pack.id), bytes: page.range() });
        let mut found = Vec::new();
        for (read, (pack, page, footer)) in self.bucket.read(&Vec::from_iter(parts))?.into_iter().zip(pages) {
            if !page.matches(&read) {
                return Err(damaged(pack));
            }
            let (entries, _) = read.as_chunks();
            let hits = entries.iter().copied().map(u64::from_be_bytes).filter(|entry| entry >> 32 == u64::from(hash));
            found.push((pack, hits.filter_map(|entry| footer.blocks.get(entry as u32 as usize).copied()).collect()));
        }
        Ok(found)
    }
}
