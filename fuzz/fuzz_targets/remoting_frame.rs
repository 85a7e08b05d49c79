//! Fuzzes the Remoting frame decoder with a connection's byte stream. The checks are shared with
//! the tests of `protocol`.
//!
//! `cargo +nightly fuzz run remoting_frame fuzz/corpus/remoting_frame fuzz/seeds/remoting_frame`

#![no_main]

#[path = "../../protocol/tests/frame_law.rs"]
mod frame_law;

libfuzzer_sys::fuzz_target!(|stream: &[u8]| frame_law::check(stream));
