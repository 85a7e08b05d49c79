//! Harness for the system tests of LedgerMQ. It has clusters of real processes, peers (test
//! programs that use the official clients) and fault injection with kernel tools. Clients record
//! what they sent and read in histories, which a checker verifies.
//!
//! ```text
//! cluster (ledgermq dev) <-- load, peer (clients) --> history files --> checker
//!        ^-- fault (kill, strace, power cut), network (a namespace per node), drill (rounds, gaps)
//! ```
//! [`scenario`] holds the scenarios that every client library must pass. [`conformance`] holds
//! those that our own client must pass against any broker, including [Apache's](rocketmq).
//!
//! [`grpc`] has the scenarios of the official gRPC clients.
#![forbid(unsafe_code)]

pub mod alone;
pub mod balancer;
pub mod built_once;
pub mod checker;
pub mod cluster;
pub mod cohorts;
pub mod conformance;
pub mod drill;
pub mod fault;
pub mod filtering;
pub mod full_load;
pub mod gauge;
pub mod go;
pub mod grpc;
pub mod history;
pub mod java;
pub mod later;
pub mod load;
pub mod lossy;
pub mod machines;
pub mod memory;
pub mod mqadmin;
pub mod network;
pub mod payload;
pub mod peer;
pub mod program;
pub mod replicas;
pub mod retrying;
pub mod rocketmq;
pub mod rollout;
pub mod scenario;
pub mod shop;
pub mod site;
pub mod sql92;
pub mod stage;
pub mod store;
pub mod together;
pub mod transactions;
pub mod trimmed;
pub mod user;
pub mod wire;
pub mod witness;
pub mod words;
