//! Finds the repository's files for the tests that read them.

use std::path::{Path, PathBuf};

/// Returns the location of a file, given its path from the repository's root.
pub(crate) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}
