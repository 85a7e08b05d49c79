//! The broker's in-memory state about clients: members of consumer and producer groups, parked
//! pulls, and state shared between pops.

pub(crate) mod filter_uses;
pub mod group;
pub(crate) mod grpc_clients;
pub mod grpc_report;
mod joined_groups;
pub mod long_poll;
pub mod parked;
pub mod pop_alarms;
mod pop_wake;
pub mod producers;
pub mod requesters;
pub mod reset_notices;
pub(crate) mod retry_index;
pub(crate) mod stuck_messages;
pub mod turns;
pub(crate) mod unfinished_recalls;
pub(crate) mod unordered;
pub mod wake;
