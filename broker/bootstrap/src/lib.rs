//! What a node needs before it opens a replica: its config, and its place in a cluster.
//!
//! The admin commands use this crate too, so it knows neither the state machine nor RocksDB.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! birth                     founds a cluster from its seeds, and guards the data folder
//! config                    the config file, and the identity file of a seeded node
//! ```

#![forbid(unsafe_code)]

pub mod birth;
pub mod config;
