//! Keeps backups and the history of topics in a *store*: an S3-compatible bucket or a mounted
//! folder. The store never takes part in a send, an election or apply.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! history   packs the messages that outlive the log, and reads them
//! restore   reads a backup into the folder of a new replica
//! backup    uploads a group's log and checkpoints, and checks them
//! progress  how far a replica has brought its backup
//! store     puts, gets, lists and deletes objects
//! ```

#![forbid(unsafe_code)]

pub mod backup;
pub mod history;
pub mod progress;
pub mod restore;
pub mod store;
