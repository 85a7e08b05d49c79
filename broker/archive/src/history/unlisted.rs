//! Describes a pack from its object alone, for a restore that lacks the step which has listed it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ledgermq_dledger::GroupId;
use ledgermq_dledger::log::payload_crc;
use ledgermq_state::apply::{FoundPack, StoreFailure, StoredPacks, Upload};
use ledgermq_state::command::{Pack, PackId, PackedTopic, Section};
use parking_lot::Mutex;

use super::bare::{footer_len, is_plausible};
use super::block::Block;
use super::bucket::{Bucket, Part};
use super::footer::{BlockEntry, Footer};
use super::name::{Place, original_of, packs_folder};
use crate::store::StoreError;

/// Size above which an object is no pack. A pack ends after 64 MiB and one more frame.
const PACK_BYTES_MAX: u64 = 512 << 20;

/// The packs that a Raft group has uploaded under one id. Calls block.
pub struct UploadedPacks<'a> {
    bucket: &'a dyn Bucket,
    group: GroupId,
    /// The size of each object in the last listing, by its name.
    sizes: Mutex<BTreeMap<String, u64>>,
    damaged: Mutex<BTreeSet<String>>,
}

impl<'a> UploadedPacks<'a> {
    /// Makes no request yet.
    pub fn new(bucket: &'a dyn Bucket, group: GroupId) -> UploadedPacks<'a> {
        UploadedPacks { bucket, group, sizes: Mutex::default(), damaged: Mutex::default() }
    }

    /// Returns the names of the described packs of which the store has no intact copy.
    pub fn damaged(self) -> BTreeSet<String> {
        self.damaged.into_inner()
    }

    fn read(&self, name: String) -> Result<Option<Bytes>, StoreError> {
        let size = self.sizes.lock().get(&name).copied();
        let Some(size) = size.filter(|size| (1..=PACK_BYTES_MAX).contains(size)) else { return Ok(None) };
        match self.bucket.read(&[Part { name, bytes: 0..size }]) {
            Err(StoreError::Missing(_)) => Ok(None),
            read => Ok(read?.pop()),
        }
    }
}

impl StoredPacks for UploadedPacks<'_> {
    fn list(&self) -> Result<Vec<Upload>, StoreFailure> {
        let objects = self.bucket.list(&packs_folder(self.group))?;
        let uploads = objects.iter().filter_map(|object| upload_in(original_of(&object.name))).collect();
        *self.sizes.lock() = objects.into_iter().map(|object| (object.name, object.bytes)).collect();
        Ok(uploads)
    }

    fn describe(&self, (term, number): Upload) -> Result<Option<FoundPack>, StoreFailure> {
        let id = PackId { group: self.group.0.as_bytes().to_vec(), term, number, first_pos: u64::MAX };
        let mut partly_intact = None;
        for place in [Place::Original, Place::Spare] {
            match self.read(place.name(&id))?.and_then(|object| describe(id.clone(), &object)) {
                Some(found) if !found.is_damaged => return Ok(Some(found)),
                found => partly_intact = partly_intact.or(found),
            }
        }
        self.damaged.lock().insert(Place::Original.name(&id));
        Ok(partly_intact)
    }
}

fn upload_in(name: &str) -> Option<Upload> {
    let (term, number) = name.rsplit_once('/')?.1.split_once('-')?;
    Some((term.parse().ok()?, number.parse().ok()?))
}

/// Returns `None` unless the footer and at least one block are intact.
fn describe(id: PackId, object: &Bytes) -> Option<FoundPack> {
    let bytes = object.len() as u64;
    let footer_at = bytes.checked_sub(footer_len(object)?)?;
    let stored_footer = &object[footer_at as usize..];
    let footer_crc = payload_crc(stored_footer);
    let footer = Footer::from_bytes(stored_footer, footer_crc).filter(|footer| is_plausible(footer, footer_at))?;
    let mut pack = Pack { id, first_ms: u64::MAX, bytes, footer_at, footer_crc, ..Pack::default() };
    let mut topics = Vec::new();
    let (mut first_positions, mut is_damaged) = (BTreeMap::new(), false);
    for entries in footer.blocks.chunk_by(|a, b| a.history == b.history) {
        let mut part = PackedTopic { history: entries[0].history, ..PackedTopic::default() };
        let mut first_pos = u64::MAX;
        for entry in entries {
            let stored = entry.extent.range();
            match Block::decode(entry, object.slice(stored.start as usize..stored.end as usize)) {
                Some(block) => first_pos = first_pos.min(add_block(&mut pack, &mut part, entry, &block)?),
                None => is_damaged = true,
            }
        }
        if part.sections.is_empty() {
            continue;
        }
        first_positions.insert(part.history, first_pos);
        pack.histories.push(part.history);
        topics.push(part);
    }
    (!topics.is_empty()).then_some(FoundPack { pack, topics, first_positions, is_damaged })
}

/// Returns the log position of the block's first record. Returns `None` if the records contradict
/// the footer, whose checksum only the lost step had.
fn add_block(pack: &mut Pack, part: &mut PackedTopic, entry: &BlockEntry, block: &Block) -> Option<u64> {
    let mut first_pos = None;
    for ((record, _), offset) in block.decoded().zip(block.offsets()) {
        let (queue, pos, ms) = (entry.queue, record.physical_offset() as u64, record.store_timestamp_ms() as u64);
        if part.sections.last().is_none_or(|section| (section.queue, section.end) != (queue, offset)) {
            record.topic().clone_into(&mut part.topic);
            part.sections.push(Section { queue, first: offset, end: offset, first_ms: ms, last_ms: ms });
        }
        let section = part.sections.last_mut()?;
        if (record.queue_id() as u32, record.queue_offset() as u64) != (queue, offset) {
            return None;
        }
        first_pos.get_or_insert(pos);
        (section.end, section.last_ms) = (offset + 1, ms);
        (pack.id.first_pos, pack.last_pos) = (pack.id.first_pos.min(pos), pack.last_pos.max(pos));
        (pack.first_ms, pack.last_ms) = (pack.first_ms.min(ms), pack.last_ms.max(ms));
    }
    first_pos
}
