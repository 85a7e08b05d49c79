//! The eight bytes that end every object of a backup: the format's version, and a checksum. The
//! checksum covers the name too, so that no object passes for another.

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest, checksum_combine};
use ledgermq_dledger::log::payload_crc;
use ledgermq_dledger::log::view::Excerpt;
use ledgermq_net::blocking;

use super::error::BackupError;
use crate::store::{Store, StoreError};

const MAGIC: [u8; 4] = *b"LMB\x01";

/// Number of objects that one task transfers at a time. A bucket's rate for one request is low.
pub(crate) const PARALLEL_MAX: usize = 4;

/// Stores the concatenated `parts` with a seal.
pub(crate) async fn put(store: &Store, name: &str, mut parts: Vec<Bytes>) -> Result<(), StoreError> {
    let seal = seal(payload_crc(name.as_bytes()), parts.clone()).await;
    parts.push(seal);
    store.put(name, parts).await
}

/// Stores `frames` and `rest` like [`put`]. The seal takes the frames' checksum from the time of
/// their verification, so a mapped byte that changes afterwards cannot pass for intact.
pub(super) async fn put_frames(store: &Store, name: &str, frames: Excerpt, rest: Bytes) -> Result<(), StoreError> {
    let (name_crc, len) = (payload_crc(name.as_bytes()), frames.bytes.len() as u64);
    let crc = checksum_combine(CrcAlgorithm::Crc32Iscsi, name_crc.into(), frames.crc.into(), len) as u32;
    let seal = seal(crc, vec![rest.clone()]).await;
    store.put(name, vec![frames.bytes, rest, seal]).await
}

/// Reads and verifies an object. Returns its content without the seal.
pub(crate) async fn get(store: &Store, name: &str) -> Result<Bytes, BackupError> {
    let bytes = store.get(name).await?;
    let name_crc = payload_crc(name.as_bytes());
    match bytes.len().checked_sub(8) {
        Some(len) if checksum(name_crc, vec![bytes.slice(..len + 4)]).await == bytes[len + 4..] => {
            if bytes[len..].starts_with(&MAGIC) {
                Ok(bytes.slice(..len))
            } else {
                Err(BackupError::Newer(name.to_owned()))
            }
        }
        _ => Err(BackupError::Damaged(name.to_owned())),
    }
}

/// Returns the seal that follows `parts`. `crc` is the checksum of all bytes before them.
async fn seal(crc: u32, mut parts: Vec<Bytes>) -> Bytes {
    parts.push(Bytes::from_static(&MAGIC));
    [MAGIC, checksum(crc, parts).await].concat().into()
}

/// Continues the checksum `crc` over `parts`. Runs on another thread, because the caller's thread
/// serves sends, and an object has up to several MiB.
async fn checksum(crc: u32, parts: Vec<Bytes>) -> [u8; 4] {
    // A finished CRC-32C is the inverse of the digest's state.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    blocking::run(move || {
        parts.iter().for_each(|part| digest.update(part));
        (digest.finalize() as u32).to_le_bytes()
    })
    .await
}
