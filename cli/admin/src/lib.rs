//! Inspects and changes a running cluster. This is the logic of `ledgermq admin`.
//!
//! Start with [`Cluster`]. The crate neither prints nor asks, and keeps no global state:
//!
//! - A function returns data, or an [`Error`].
//! - A change that needs a confirmation has a plan, which changes nothing, and an execution.
//! - A change in several steps reports each finished step to a callback.
//!
//! The crate links neither the broker nor RocksDB.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! health, upgrade, history        judges the cluster; raises its data format level; past terms
//! members, transactions           changes members and leaders; decides half messages
//! replicas, member_name           the status of all replicas; a member by its id or address
//! cluster, nodes                  the clients of one cluster; finds a group's leader
//! checkup                         which members are up, and which one leads
//! error, verbatim                 why a call failed; an answer with its original JSON
//! problem                         what can be wrong with a cluster
//! ```

#![forbid(unsafe_code)]

pub mod checkup;
mod cluster;
pub mod error;
pub mod health;
pub mod history;
mod member_name;
pub mod members;
pub mod nodes;
pub mod problem;
pub mod replicas;
pub mod transactions;
pub mod upgrade;
mod verbatim;

pub use cluster::Cluster;
pub use error::Error;
pub use member_name::MemberName;
pub use verbatim::Verbatim;
