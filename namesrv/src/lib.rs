//! The name server: which broker leads which queues.
//!
//! A name server keeps everything in memory. Name servers do not talk to each other; brokers
//! register with all of them. A registration updates [`route_table`], where [`leader`] decides
//! which address is brokerId 0 and [`liveness`] tracks which brokers are alive. A route request
//! reads a cached response from the table. The name server never sends requests to brokers, and
//! writes no files except an audit trail.
//!
//! A name server with `acl.secured` gets the table of users and their rights from the brokers, and
//! checks every request against it.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! running                      the start, the listeners and the sweep for dead brokers
//! connection                   reads the requests of one connection
//! handler                      checks rights, and answers each kind of request
//! server                       the state that connections and handlers share
//! route_table, kv              the routes; the key-value table of RocketMQ's tools
//! owners, succession           which cluster and which Raft group may use a name
//! leader, liveness, readiness  which broker leads, which is alive, and whether all have registered
//! config                       the config file
//! ```

#![forbid(unsafe_code)]

pub mod config;
mod connection;
mod handler;
pub mod kv;
pub mod leader;
pub mod liveness;
mod owners;
mod readiness;
pub mod route_table;
mod running;
mod server;
mod succession;

pub use config::{ConfigError, NamesrvAclConfig, NamesrvConfig};
pub use running::{Namesrv, StartError};
pub use server::{BrokerName, Figures, Observer};
