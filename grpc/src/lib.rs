//! RocketMQ 5's gRPC protocol (`apache.rocketmq.v2`): messages, a client stub, headers, and the
//! server's side of HTTP/2.
//!
//! The broker implements the server. The `ledgermq` program and the tests use the client. The crate
//! opens no connection and reads no clock.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! http2                        the server's side of HTTP/2, without I/O
//! signature, header            the signature of a call; the other headers of a call
//! message_group, status, time  the queue of a message group; constructors for common messages
//! pb, codec                    the generated messages and client; their protobuf codec
//! ```

#![forbid(unsafe_code)]

mod codec;
pub mod header;
pub mod http2;
pub mod message_group;
pub mod signature;
mod status;
pub mod time;

pub use pb::messaging_service_client::MessagingServiceClient;

/// The code that is generated from the schema in `proto/`.
#[allow(missing_docs, unreachable_pub, unused_lifetimes, clippy::all, clippy::large_futures)]
pub mod pb {
    pub use prost_types::{Duration, Timestamp};

    include!(concat!(env!("OUT_DIR"), "/apache.rocketmq.v2.rs"));
}
