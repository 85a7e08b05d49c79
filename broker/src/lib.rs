//! RocketMQ's semantics on top of the replicated log: one node of a LedgerMQ cluster.
//!
//! A send passes through `connection/io`, `server/dispatch`, `handler/send` and the Raft log in
//! dledger. Once it is committed, `connection/ticket` responds, `apply/` updates the state, and
//! `handler/woken` runs the long polls that were waiting.
//!
//! A pull passes through `handler/pull` and `reading/queue`, which reads the ConsumeQueue and the
//! log. `connection/io` writes the response.
//!
//! # Layers
//!
//! In the table of layers, a module imports only from its own line and the lines below
//! (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! node                      starts the threads and tasks, wires the rest, runs the timers
//! grpc                      RocketMQ 5's gRPC calls, turned into requests for `server`
//! server, registration, http  the table of requests, dispatch and forwarding; reports to the
//!                           name servers; the health page
//! handler                   one kind of request in each file
//! access                    orders changes of users and rights, and copies them between nodes
//! reading, members          reads of messages; questions to other members, and the hand-over
//! replica                   the state that the handlers share: log, applied state, clients, disk
//! retention, transaction    plans the deletion of old messages; finds and decides half messages
//! consumer, delay, namesrv  live clients and parked requests; delayed messages that are due;
//!                           connections to the name servers
//! connection                bytes to requests and answers to bytes, within the byte budgets
//! apply                     changes the state by each committed entry, on every replica
//! stamp                     the leader's decisions in log order, before it appends an entry
//! dedup, last_use           recognises a stored message; when a consumer group was last used
//! store, stats, live_config  applied state on disk; rates of messages; the config in force
//! tables                    applied state in memory
//! system_topics             the topics that every group has
//! command, wait, filter     commands in the log; what a message waits for; tag and SQL92 filters
//! birth                     founds a cluster from its seeds, and guards the data folder
//! config, identity          the config file; the names and addresses of a replica
//! metrics, traces           the figures of a scrape, and their text; spans for export
//! store_host                the address in stored records
//! log_gate, plant           a limit on log lines; planted bugs for the tests
//! ```

#![forbid(unsafe_code)]

pub mod access;
pub mod apply;
pub mod birth;
pub mod command;
pub mod config;
pub mod connection;
pub mod consumer;
pub(crate) mod dedup;
pub mod delay;
pub mod filter;
mod grpc;
pub mod handler;
pub mod http;
pub mod identity;
mod last_use;
pub mod live_config;
mod log_gate;
pub mod members;
pub mod metrics;
mod namesrv;
pub mod node;
pub mod plant;
mod reading;
pub mod registration;
pub mod replica;
pub mod retention;
pub mod server;
pub mod stamp;
pub mod stats;
pub mod store;
pub mod store_host;
mod system_topics;
pub mod tables;
pub mod traces;
pub mod transaction;
pub mod wait;
