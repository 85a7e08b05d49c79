//! Fuzzes SQL92 filters with an expression and message properties.
//! The checks are shared with the tests of `broker/state`.
//!
//! `cargo +nightly fuzz run sql_filter fuzz/corpus/sql_filter fuzz/seeds/sql_filter`

#![no_main]

#[path = "../../broker/state/tests/filter_law.rs"]
mod filter_law;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| filter_law::check(bytes));
