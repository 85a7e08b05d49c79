//! Runs the broker's state machine in the simulator.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test fails by panicking, and prints its counts")]

mod planted;
mod simulation;
mod simulation_history;
mod simulation_retention;
mod simulation_scenarios;
