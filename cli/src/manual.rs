//! Tests that the manual agrees with the program's command line. They are unit tests, because only
//! this crate has the whole parser.

mod command_lines;
mod markup;
mod mentions;
mod reference;
mod shell;
mod translations;

use std::path::{Path, PathBuf};

/// Returns the location of a file, given its path from the repository's root.
fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// The paths of all pages of the manual, from the repository's root.
fn pages() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned(), "client/README.md".to_owned()];
    let mut folders = vec!["docs".to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in in_repository(&folder).read_dir().unwrap().map(Result::unwrap) {
            let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if entry.file_type().unwrap().is_dir() {
                folders.push(path);
            } else if path.ends_with(".md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}
