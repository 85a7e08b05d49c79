//! Runs the fuzzers' seeds through the broker's decoders.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod command_corpus;
mod command_law;
mod filter_corpus;
mod filter_law;
