//! The Remoting server of one Raft group. It checks the caller's rights and quotas. Then it gives
//! the request to its handler, or forwards the request to the leader.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! dispatch                     the way of each request, from its connection to its handler
//! addressee, caller, throttle  the broker that a request names; who has sent it; its quota
//! requests                     the table of requests
//! local                        the context of a handler
//! forward                      the way to the leader
//! rights                       the rights that each request needs
//! ```

#![forbid(unsafe_code)]

mod addressee;
mod caller;
pub mod dispatch;
pub mod forward;
mod local;
mod requests;
mod rights;
pub mod throttle;
