//! The requests by which producers and consumers announce themselves, and learn of each other.

pub mod client_config;
pub mod consumer_list;
pub mod grpc_report;
pub mod heartbeat;
