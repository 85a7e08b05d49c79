//! Tests of the whole product: clusters of real processes, and official clients.
//!
//! Tests marked `#[ignore = "drill: …"]` are run only by `scripts/drills.sh`.
//! docs/internals/contributing.md says which tests belong where.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test fails by panicking, and prints its counts")]

mod admin;
mod admin_answers;
mod bad_input;
mod bench;
mod birth;
mod client_builds;
mod client_library;
mod clocks;
mod configuration;
mod conformance;
mod consume;
mod corrections;
mod cpp;
mod crash_points;
mod dedup;
mod delays;
mod dev;
mod doubt;
mod drill;
mod durability;
mod examples;
mod failed_syncs;
mod failover;
mod full_disks;
mod go;
mod groups;
mod growth;
mod grpc_clients;
mod grpc_failover;
mod grpc_idle;
mod grpc_spanning;
mod grpc_upgrade;
mod h2spec;
mod host_names;
mod house;
mod interfaces;
mod java;
mod layers;
mod level_data;
mod load_balancers;
mod logs;
mod main_paths;
mod members;
mod monitoring;
mod mqadmin;
mod name_servers;
mod notices;
mod partitions;
mod pauses;
mod peer_tls;
mod pop;
mod produce;
mod queries;
mod reference;
mod replacing;
mod replies;
mod repository;
mod resets;
mod retention;
mod rolling_upgrade;
mod rot;
mod scripts;
mod security_clients;
mod security_mqadmin;
mod security_tools;
mod shared_disks;
mod slow_disks;
mod snapshots;
mod sql92;
mod transactions;
mod vip_channel;
