//! Handles RocketMQ's Remoting requests on one replica of a Raft group.
//!
//! A send passes through `connection/io`, `dispatch` of the crate in `broker/server`,
//! `handler/send` and the Raft log in dledger. Once it is committed, `connection/ticket` responds,
//! [`ledgermq_state::apply`] updates the state, and `handler/woken` runs the long polls that were
//! waiting.
//!
//! A pull passes through `handler/pull` and `reading/queue`, which reads the ConsumeQueue and the
//! log. `connection/io` writes the response.
//!
//! `connection` and `identity` are the modules of [`ledgermq_connection`].
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! handler                   one kind of request in each file
//! account                   the ages and findings of the accounts; what a deletion would lose
//! reading, members          reads of messages; questions to other members, and the hand-over
//! replica                   the state that the handlers share: log, applied state, clients, disk
//! namesrv                   connections to the name servers
//! live_config               the config in force
//! live_list                 a list that changes as the node opens and closes replicas
//! ```

#![forbid(unsafe_code)]

pub mod account;
pub mod handler;
pub mod live_config;
pub mod live_list;
pub mod members;
pub mod namesrv;
pub mod reading;
pub mod replica;

pub use ledgermq_connection::{connection, identity};
