//! The commands of `ledgermq` that run a local cluster, inject faults into it and measure it.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! bench                     measures throughput, latency, resource use and fail-over time
//! drill                     injects faults under load, and verifies what the clients saw
//! sender                    sends over Remoting or gRPC
//! grpc                      a small gRPC client
//! dev                       a cluster of child processes on this machine
//! failure, proc             the kinds of failed calls; a process's use of processor and memory
//! profile                   whether this build is optimised
//! ```

#![forbid(unsafe_code)]

pub mod bench;
pub mod dev;
pub mod drill;
mod failure;
mod grpc;
mod proc;
mod profile;
mod sender;
