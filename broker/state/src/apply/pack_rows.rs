//! The rows that list the packs of the history. They are never loaded as a whole, so neither a
//! node's memory nor its start time grows with the history.
//!
//! ```text
//! "packs" 0 's' | u64 history | u32 queue | u64 end offset    ListedSection
//! "packs" 0 'p' | pack                                        Pack
//! "packs" 0 'c' | pack                                        PackContents
//! "packs" 0 'd' | pack                                        DeadPack
//! "packs" 0 'k' | pack                                        Pack that is kept
//! pack = u64 complement of its first position | u64 term | u64 number, so the newest comes first
//! ```

use std::ops::{ControlFlow, Range};

use prost::Message;

use super::timers::TimerRows;
use crate::command::{Pack, PackContents, PackId, PackedTopic, Section};
use crate::store::rows::meta::PACKS_PREFIX;
use crate::store::{Family, KvError, WriteBatch, bad_row};

const SECTION: u8 = b's';
const PACK: u8 = b'p';
const CONTENTS: u8 = b'c';
const DEAD: u8 = b'd';
const KEPT: u8 = b'k';

/// One queue of a topic's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryQueue {
    /// The id of the history.
    pub history: u64,
    /// The queue's id.
    pub queue: u32,
}

/// A section, with the pack that holds it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedSection {
    /// The section's offsets and times.
    #[prost(message, required, tag = "1")]
    pub section: Section,
    /// The id lacks its group, which the pack's own row has.
    #[prost(message, required, tag = "2")]
    pack: PackId,
}

/// A pack that no topic needs. Its object stays while a backup may list it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeadPack {
    /// The pack.
    #[prost(message, required, tag = "1")]
    pub id: PackId,
    /// No state from this Raft index on needs the pack.
    #[prost(uint64, tag = "2")]
    pub since_index: u64,
    /// Only a restore sets this, because it may give up the later messages of a pack.
    #[prost(message, optional, tag = "3")]
    pub limit: Option<PackLimit>,
}

/// The end of the messages that count in a pack.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PackLimit {
    /// The last log position.
    #[prost(uint64, tag = "1")]
    pub last_pos: u64,
    /// The last store time, in ms since 1970.
    #[prost(uint64, tag = "2")]
    pub last_ms: u64,
}

impl PackLimit {
    /// The limit within which all messages lie.
    pub const NONE: PackLimit = PackLimit { last_pos: u64::MAX, last_ms: u64::MAX };

    /// Whether a message with this log position and this store time counts.
    pub fn admits(self, pos: u64, store_ms: u64) -> bool {
        pos <= self.last_pos && store_ms <= self.last_ms
    }
}

/// Reads the list of packs. Calls block on the disk, and fail with [`KvError`] if it fails.
#[derive(Clone)]
pub struct PackRows(pub(super) TimerRows);

impl PackRows {
    /// Returns the section with the message at `offset`.
    pub fn section(&self, queue: HistoryQueue, offset: u64) -> Result<Option<ListedSection>, KvError> {
        Ok(self.section_from(queue, offset)?.filter(|row| row.section.first <= offset))
    }

    /// Returns the first section that ends after `offset`.
    fn section_from(&self, queue: HistoryQueue, offset: u64) -> Result<Option<ListedSection>, KvError> {
        let (from, mut found) = (section_key(queue, offset.saturating_add(1)), None);
        self.scan(&from, from.len() - size_of::<u64>(), |row: ListedSection| {
            found = Some(row);
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Returns the first section of `offsets` whose last store time satisfies `is_since`.
    pub fn section_since(
        &self,
        queue: HistoryQueue,
        mut offsets: Range<u64>,
        is_since: impl Fn(u64) -> bool,
    ) -> Result<Option<ListedSection>, KvError> {
        let mut found = None;
        while !offsets.is_empty() {
            let middle = offsets.start.midpoint(offsets.end);
            // No section has an offset that is lost, or that a trim has deleted during the search.
            match self.section_from(queue, middle)? {
                Some(row) if is_since(row.section.last_ms) => {
                    (offsets.end, found) = (row.section.first.min(middle), Some(row));
                }
                Some(row) => offsets.start = row.section.end,
                None => offsets.end = middle,
            }
        }
        Ok(found)
    }

    /// Returns the pack of a section, unless that pack has died meanwhile.
    pub fn pack_of(&self, section: &ListedSection) -> Result<Option<Pack>, KvError> {
        let key = pack_key(PACK, &section.pack);
        let value = self.0.kv().get(Family::Meta, &key)?;
        value.map(|value| Pack::decode(&*value).map_err(|_| bad_row(Family::Meta, &key))).transpose()
    }

    /// Visits the packs that begin at or before the log position `pos`, newest first.
    pub fn each_pack(&self, pos: u64, visit: impl FnMut(Pack) -> ControlFlow<()>) -> Result<(), KvError> {
        self.scan_packs(PACK, pos, visit)
    }

    /// Like [`Self::each_pack`], for the packs' sections.
    pub fn each_contents(&self, pos: u64, visit: impl FnMut(PackContents) -> ControlFlow<()>) -> Result<(), KvError> {
        self.scan_packs(CONTENTS, pos, visit)
    }

    /// Visits the dead packs.
    pub fn each_dead(&self, visit: impl FnMut(DeadPack) -> ControlFlow<()>) -> Result<(), KvError> {
        self.scan_packs(DEAD, u64::MAX, visit)
    }

    /// Returns the kept packs. A kept pack has the only copy of stranded messages, which a restore
    /// could not put back. The sweeper leaves that pack's object until an operator drops them.
    pub fn kept(&self) -> Result<Vec<Pack>, KvError> {
        let mut packs = Vec::new();
        self.scan_packs(KEPT, u64::MAX, |pack| {
            packs.push(pack);
            ControlFlow::Continue(())
        })?;
        Ok(packs)
    }

    fn scan_packs<M: Message + Default>(
        &self,
        kind: u8,
        first_pos: u64,
        visit: impl FnMut(M) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.scan(&pack_key(kind, &PackId { first_pos, ..PackId::default() }), PACKS_PREFIX.len() + 1, visit)
    }

    /// Visits the rows from the key `from` on that share its first `prefix_len` bytes.
    fn scan<M: Message + Default>(
        &self,
        from: &[u8],
        prefix_len: usize,
        mut visit: impl FnMut(M) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        let mut result = Ok(());
        self.0.kv().scan(Family::Meta, from, &mut |key, value| {
            if key.starts_with(&from[..prefix_len]) {
                match M::decode(value) {
                    Ok(row) => return visit(row),
                    Err(_) => result = Err(bad_row(Family::Meta, key)),
                }
            }
            ControlFlow::Break(())
        })?;
        result
    }
}

pub(super) fn add(batch: &mut WriteBatch, pack: Pack, mut topics: Vec<PackedTopic>) {
    for PackedTopic { history, sections, .. } in &mut topics {
        for section in sections {
            let Section { queue, end, .. } = *section;
            let row = ListedSection { section: *section, pack: PackId { group: Vec::new(), ..pack.id } };
            batch.put(Family::Meta, &section_key(HistoryQueue { history: *history, queue }, end), &row.encode_to_vec());
            *section = Section { queue, end, ..Section::default() };
        }
    }
    batch.put(Family::Meta, &pack_key(PACK, &pack.id), &pack.encode_to_vec());
    batch.put(Family::Meta, &pack_key(CONTENTS, &pack.id), &PackContents { id: pack.id, topics }.encode_to_vec());
}

pub(super) fn retire(batch: &mut WriteBatch, PackContents { id, topics }: PackContents, since_index: u64) {
    for PackedTopic { history, sections, .. } in topics {
        for Section { queue, end, .. } in sections {
            batch.delete(Family::Meta, &section_key(HistoryQueue { history, queue }, end));
        }
    }
    batch.delete(Family::Meta, &pack_key(PACK, &id));
    batch.delete(Family::Meta, &pack_key(CONTENTS, &id));
    add_dead(batch, &DeadPack { id, since_index, limit: None });
}

pub(super) fn add_dead(batch: &mut WriteBatch, dead: &DeadPack) {
    batch.put(Family::Meta, &pack_key(DEAD, &dead.id), &dead.encode_to_vec());
}

pub(super) fn keep(batch: &mut WriteBatch, pack: &Pack) {
    batch.put(Family::Meta, &pack_key(KEPT, &pack.id), &pack.encode_to_vec());
}

pub(super) fn stop_keeping(batch: &mut WriteBatch, id: &PackId) {
    batch.delete(Family::Meta, &pack_key(KEPT, id));
}

pub(super) fn forget(batch: &mut WriteBatch, id: &PackId) {
    batch.delete(Family::Meta, &pack_key(DEAD, id));
}

fn section_key(of: HistoryQueue, end: u64) -> Vec<u8> {
    [PACKS_PREFIX, &[SECTION], &of.history.to_be_bytes(), &of.queue.to_be_bytes(), &end.to_be_bytes()].concat()
}

fn pack_key(kind: u8, id: &PackId) -> Vec<u8> {
    [PACKS_PREFIX, &[kind], &(!id.first_pos).to_be_bytes(), &id.term.to_be_bytes(), &id.number.to_be_bytes()].concat()
}
