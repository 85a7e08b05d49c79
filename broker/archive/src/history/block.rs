//! A verified block of a pack, in memory.

use std::ops::Range;

use bytes::Bytes;
use ledgermq_protocol::message::record::{RecordRef, TOTAL_SIZE_AT};

use super::footer::BlockEntry;

/// Consecutive records of one queue.
#[derive(Debug)]
pub struct Block {
    first: u64,
    bytes: Bytes,
    /// The start of each record in `bytes`, and then the end of the last.
    borders: Vec<u32>,
}

impl Block {
    /// Verifies and unpacks the `stored` bytes of a block. Returns `None` if they are damaged.
    pub(super) fn decode(entry: &BlockEntry, stored: Bytes) -> Option<Block> {
        let (stored, len) = (entry.extent.matches(&stored).then_some(stored)?, entry.records_len as usize);
        let bytes = if stored.len() == len { stored } else { lz4_flex::block::decompress(&stored, len).ok()?.into() };
        let (mut borders, mut rest) = (vec![0], &bytes[..]);
        while !rest.is_empty() {
            let size = u32::from_be_bytes(*rest.get(TOTAL_SIZE_AT..)?.first_chunk()?);
            rest = rest.get(size as usize..).filter(|_| size > 0)?;
            borders.push((bytes.len() - rest.len()) as u32);
        }
        Some(Block { first: entry.end.checked_sub(borders.len() as u64 - 1)?, bytes, borders })
    }

    /// Returns the queue offsets of the records.
    pub fn offsets(&self) -> Range<u64> {
        self.first..self.first + self.borders.len() as u64 - 1
    }

    /// Returns the records from the queue offset `from` on, each with its offset.
    pub fn records_from(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
        (from.max(self.first)..self.offsets().end).map(|offset| (offset, &self.bytes[self.span(&[offset])]))
    }

    /// Returns the records with these ascending queue `offsets`, for a response. With a `loan` of
    /// this block, neighbours share one slice of the loan. Without a loan, each record is a copy.
    pub fn slices(&self, offsets: &[u64], loan: Option<Bytes>) -> Vec<Bytes> {
        match loan {
            Some(loan) => offsets.chunk_by(|it, next| it + 1 == *next).map(|run| loan.slice(self.span(run))).collect(),
            None => offsets.chunks(1).map(|offset| Bytes::copy_from_slice(&self.bytes[self.span(offset)])).collect(),
        }
    }

    /// Returns the place in `bytes` of the records with these consecutive queue `offsets`.
    fn span(&self, offsets: &[u64]) -> Range<usize> {
        let at = (offsets[0] - self.first) as usize;
        self.borders[at] as usize..self.borders[at + offsets.len()] as usize
    }

    /// Returns all records, each with its bytes. The packer has decoded the same bytes before.
    pub(super) fn decoded(&self) -> impl Iterator<Item = (RecordRef<'_>, &[u8])> {
        self.records_from(0).filter_map(|(_, bytes)| Some((RecordRef::decode(bytes).ok()?, bytes)))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the memory that the block takes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.borders.capacity() * size_of::<u32>()
    }
}
