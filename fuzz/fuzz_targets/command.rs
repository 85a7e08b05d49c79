//! Fuzzes the decoder of log commands.
//! The checks are shared with the tests of `broker/state`.
//!
//! `cargo +nightly fuzz run command fuzz/corpus/command fuzz/seeds/command`

#![no_main]

#[path = "../../broker/state/tests/command_law.rs"]
mod command_law;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| command_law::check(bytes));
