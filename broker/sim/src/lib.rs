//! Runs the broker's real state machine, and its code that turns requests into log entries, in the
//! simulator. Only RocksDB is replaced, by a simulated store; a test suite in the broker runs
//! against both stores.
//!
//! ```text
//! operations (sends, batches, delayed messages, topics deleted and recreated, offsets, reads)
//!     --> dledger::sim --> BrokerMachine
//! responses --> BrokerHost;  the end of the run --> Oracle, which reads the log itself
//! ```

#![forbid(unsafe_code)]

mod access;
mod accounts;
mod bucket;
pub mod disks;
mod groups;
mod grpc;
mod host;
mod keys;
mod levels;
mod operations;
mod oracle;
mod pops;
mod timers;

pub use host::{BrokerHost, LogExtent, LogLimits};
pub use operations::Wish;
