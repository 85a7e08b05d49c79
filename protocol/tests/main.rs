//! Tests of the codecs through their public items: golden bytes of the official library, round
//! trips, and the seeds of the fuzzers.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod acl_bodies;
mod admin_bodies;
mod body_corpus;
mod body_law;
mod frame_corpus;
mod frame_law;
mod golden_bodies;
mod golden_frames;
mod golden_messages;
mod live_traffic;
mod loose_bodies;
mod official_vectors;
mod record_corpus;
mod record_law;
mod round_trips;
mod signatures;
mod vectors;
