//! Fuzzes the decoders of the store's keys and values. They and their checks are included directly
//! from the sources of `broker/state`, which keeps them private.
//!
//! `cargo +nightly fuzz run store_row fuzz/corpus/store_row fuzz/seeds/store_row`

#![no_main]
#![allow(dead_code, unused_imports, reason = "the checks use only a part of the modules")]

#[path = "../../broker/state/src"]
pub mod state {
    pub mod books;
    pub mod command;
    pub mod plant;
    pub mod tables;
}
use state::{books, command, plant, tables};

#[path = "../../broker/state/src/store/rows.rs"]
mod rows;

/// Provides `store::rows`, the module path that the checks import.
mod store {
    pub(crate) use super::rows;
}

#[path = "../../broker/state/src/store/rows/law.rs"]
mod law;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| law::check(bytes));
