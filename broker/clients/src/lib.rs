//! A broker's in-memory state about clients: members of consumer and producer groups, parked
//! pulls, and state shared between pops.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! wake, pop_wake                          wake the parked requests
//! parked                                  what is kept of a waiting pull or pop
//! long_poll                               the waiting requests, by queue
//! pop_alarms, turns, retry_index, stuck_messages, unordered  what the pops of a group share
//! grpc_clients, grpc_report               the gRPC clients that the nodes report
//! producers, requesters, filter_uses      producer groups; senders that await replies; filters
//! group                                   the members and subscriptions of consumer groups
//! pull_positions                          where the readers without offsets have last pulled
//! trusted_readers                         who has started properly in a recreated topic
//! joined_groups                           the groups of each connection
//! reset_notices, unfinished_recalls       resets and recalls that are under way
//! ```

#![forbid(unsafe_code)]

pub mod filter_uses;
pub mod group;
pub mod grpc_clients;
pub mod grpc_report;
mod joined_groups;
pub mod long_poll;
pub mod parked;
pub mod pop_alarms;
mod pop_wake;
pub mod producers;
pub mod pull_positions;
pub mod requesters;
pub mod reset_notices;
pub mod retry_index;
pub mod stuck_messages;
pub mod trusted_readers;
pub mod turns;
pub mod unfinished_recalls;
pub mod unordered;
pub mod wake;
