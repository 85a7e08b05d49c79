//! What a node needs before it opens a replica: its config, and its place in a cluster.
//!
//! The admin commands use this crate too, so it knows neither the state machine nor RocksDB.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! join_order                the files through which an operator lets an empty node join
//! birth                     founds a cluster from its seeds, and guards the data folder
//! data_folder               adds replicas to a running node, and deletes them
//! blueprint                 the definition of a new replica
//! config                    the config file, and the identity file of a seeded node
//! ```

#![forbid(unsafe_code)]

pub mod birth;
mod blueprint;
pub mod config;
mod data_folder;
pub mod join_order;

pub use self::blueprint::Blueprint;
pub use self::data_folder::{DataFolder, FolderError};
