//! The control plane: what all Raft groups of a cluster must agree on. That is the users, the
//! catalogue of topics and settings, and the layout of replicas. No send or pull passes through it.
//!
//! This crate has the tasks and requests. Their rules are pure functions in the crates
//! [`ledgermq_catalogue`] and [`ledgermq_placement`], which are in this folder too.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! catalogue, placement   make a Raft group match the catalogue, and the layout
//! handler                the requests of operators and of other nodes
//! balancer               turns the nodes' reports and the operators' orders into layouts
//! ordering               numbers the changes of users and of the catalogue, and copies them
//! ```

#![forbid(unsafe_code)]

pub mod balancer;
pub mod catalogue;
pub mod handler;
pub mod ordering;
pub mod placement;
