//! Fuzzes the decoders of stored messages, batches and their text fields. The checks are shared
//! with the tests of `protocol`.
//!
//! `cargo +nightly fuzz run record fuzz/corpus/record fuzz/seeds/record`

#![no_main]

#[path = "../../protocol/tests/record_law.rs"]
mod record_law;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| record_law::check(bytes));
