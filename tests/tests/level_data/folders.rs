//! Helpers for the files of stopped nodes: archiving, reading, and editing the data format level in
//! meta files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use ledgermq_dledger::log::meta::{Meta, SLOT_LEN};
use ledgermq_tests::program;

const ARCHIVE: &str = "nodes.tar.gz";

/// The store's folder in an archive, beside the nodes' folders.
pub(super) const STORE: &str = "store";

/// The file beside a seeded config that says that the node has been a member.
pub(super) const BIRTH_MARK: &str = "broker.toml.born";

/// Offset of the data format level in each of the two copies (slots) in a meta file
/// (docs/internals/formats.md).
const LEVEL_AT: usize = 80;

/// Archives these entries of `dir` into the test data folder of a data format level.
pub(super) fn pack(dir: &Path, members: &[String], folder: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(folder.join(ARCHIVE));
    program::run(tar.arg("-C").arg(dir).args(members)).map(drop)
}

pub(super) fn unpack(folder: &Path, dir: &Path) -> Result<()> {
    program::run(Command::new("tar").arg("-xzf").arg(folder.join(ARCHIVE)).arg("-C").arg(dir)).map(drop)
}

/// The bytes of every file below `dir`.
pub(super) fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.append(&mut contents(&path)?);
        } else {
            files.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(files)
}

/// Returns the data format level in each of the two copies (slots) in a meta file.
pub(super) fn levels(meta: &Path) -> Result<[u32; 2]> {
    let bytes = std::fs::read(meta)?;
    Ok([0, SLOT_LEN].map(|slot| u32::from_le_bytes(std::array::from_fn(|n| bytes[slot + LEVEL_AT + n]))))
}

/// Returns a copy of a meta file with these data format levels in its two slots, and valid
/// checksums.
pub(super) fn with_levels(meta: &[u8], levels: [u32; 2]) -> Result<Vec<u8>> {
    let mut changed = Vec::new();
    for (slot, level) in meta.chunks(SLOT_LEN).zip(levels) {
        let (seq, mut meta) = Meta::decode(slot).context("a slot is not valid")?;
        meta.format.level = level;
        changed.extend(meta.encode(seq));
    }
    Ok(changed)
}
