//! What the servers and the tools share around their sockets: links, probes, metrics and traces.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! http, link                the port for probes and scrapes; Remoting requests to other servers
//! metrics, traces           the figures of a scrape, and their text; spans for export
//! beat, blocking, log_gate  timers that share their wake-ups; threads that may wait; a limit on log lines
//! wait                      polling with a deadline and a reason
//! ```

#![forbid(unsafe_code)]

pub mod beat;
pub mod blocking;
pub mod http;
pub mod link;
pub mod log_gate;
pub mod metrics;
pub mod traces;
pub mod wait;
