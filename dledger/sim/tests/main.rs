//! Runs the replicated log in the simulator, with a small application on top.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test fails by panicking, and prints its counts")]

mod sim_planted;
mod sim_replicated_log;
mod sim_scenarios;
