//! Fuzzes the JSON body decoders. The first byte selects the body type. The checks are shared with
//! the tests of `protocol`.
//!
//! `cargo +nightly fuzz run body fuzz/corpus/body fuzz/seeds/body`

#![no_main]

#[path = "../../protocol/tests/body_law.rs"]
mod body_law;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| body_law::check(bytes));
