//! The eight bytes that end every object of a backup: the format's version, and a checksum. The
//! checksum covers the name too, so that no object passes for another.

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use ledgermq_net::blocking;

use super::error::BackupError;
use crate::store::{Store, StoreError};

const MAGIC: [u8; 4] = *b"LMB\x01";

/// Number of objects that one task transfers at a time. A bucket's rate for one request is low.
pub(crate) const PARALLEL_MAX: usize = 4;

/// Stores the concatenated `parts` with a seal.
pub(crate) async fn put(store: &Store, name: &str, mut parts: Vec<Bytes>) -> Result<(), StoreError> {
    parts.push(Bytes::from_static(&MAGIC));
    parts.push(checksum(name, parts.clone()).await.to_vec().into());
    store.put(name, parts).await
}

/// Reads and verifies an object. Returns its content without the seal.
pub(crate) async fn get(store: &Store, name: &str) -> Result<Bytes, BackupError> {
    let bytes = store.get(name).await?;
    match bytes.len().checked_sub(8) {
        Some(len) if checksum(name, vec![bytes.slice(..len + 4)]).await == bytes[len + 4..] => {
            if bytes[len..].starts_with(&MAGIC) {
                Ok(bytes.slice(..len))
            } else {
                Err(BackupError::Newer(name.to_owned()))
            }
        }
        _ => Err(BackupError::Damaged(name.to_owned())),
    }
}

/// Runs on another thread, because the caller's thread serves sends. An object has up to several
/// MiB, and a mapped part may wait for the disk.
async fn checksum(name: &str, parts: Vec<Bytes>) -> [u8; 4] {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(name.as_bytes());
    blocking::run(move || {
        parts.iter().for_each(|part| digest.update(part));
        (digest.finalize() as u32).to_le_bytes()
    })
    .await
}
