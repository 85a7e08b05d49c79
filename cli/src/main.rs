//! `ledgermq`: the single executable. Parses the flags, sets up logging and runs a subcommand.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! broker, namesrv, console  the three server commands
//! standalone              all three servers in one process
//! restore                 fills a node's data folder from the backup
//! recover                 makes the survivors of a lost majority the voters
//! queue_ends, rewind      where the queues end, and the consumers go on, after a loss
//! node                    the life of a broker process
//! telemetry, open_files   logs and their export; the limit on open files
//! systemd, hold           the report of a server's start; keeps a node out of its data folder
//! examples, version       texts for `--help` and `--version`
//! ```

#![forbid(unsafe_code)]

mod broker;
mod console;
mod examples;
mod hold;
#[cfg(test)]
mod manual;
mod namesrv;
mod node;
mod open_files;
mod queue_ends;
mod recover;
mod restore;
mod rewind;
mod standalone;
mod systemd;
mod telemetry;
mod version;

use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ledgermq_commands::{admin, completions, consume, identity, inspect, produce, terminal};
use ledgermq_drill::{bench, dev, drill};
use ledgermq_loader::spelling;
use tikv_jemallocator::Jemalloc;

/// Use jemalloc: the system allocator keeps the memory of every burst of delayed messages, while
/// jemalloc returns it.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// A replicated message broker that speaks the protocol of RocketMQ
#[derive(Debug, Parser)]
#[command(name = "ledgermq", version = version::text(), arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a name server
    Namesrv(namesrv::NamesrvArgs),
    /// Run a node, which stores messages and serves clients
    Broker(broker::BrokerArgs),
    /// Run the web console
    Console(console::ConsoleArgs),
    /// Run a name server, a node and the console in one process, for a laptop or a test
    Standalone(standalone::StandaloneArgs),
    /// Run a cluster on this machine, with each node and name server as a child process
    Dev(dev::DevArgs),
    /// Inject faults into a local cluster and check that no message is lost or reordered
    Drill(drill::DrillArgs),
    /// Send messages
    Produce(produce::ProduceArgs),
    /// Read messages
    Consume(consume::ConsumeArgs),
    /// Measure a running cluster: throughput, latency, resource use, fail-over time
    Bench(bench::BenchArgs),
    /// Inspect and manage a running cluster
    Admin(admin::AdminArgs),
    /// Move a running RocketMQ cluster to LedgerMQ, with its messages and its running clients
    Migrate(admin::MigrateArgs),
    /// Restore a whole cluster from its backup. Run the same command on all seeds at the same time
    Restore(restore::RestoreArgs),
    /// Recover the Raft groups that have lost their majority. Run the same command on all survivors
    /// at the same time
    Recover(recover::RecoverArgs),
    /// Let the standby site take over from a lost site. Run the same command on each node of the
    /// standby site at the same time
    FailOver(recover::FailOverArgs),
    /// Verify, compare or print the logs of stopped replicas
    Inspect(inspect::InspectArgs),
    /// Print a completion script for your shell
    Completions(completions::CompletionsArgs),
}

fn main() -> ExitCode {
    let mut command = examples::added(Cli::command(), "ledgermq");
    if std::env::var_os("NAMESRV_ADDR").is_some_and(|value| value.is_empty()) {
        command = without_environment(command);
    }
    let matches = command.try_get_matches_from(admin::alias::resolved(std::env::args_os()));
    let result = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => run(cli),
        Err(wrong) if wrong.use_stderr() => wrong.exit(),
        Err(help) => {
            terminal::remember_output(help.print());
            Ok(ExitCode::SUCCESS)
        }
    };
    // Check for failed writes to standard output only if the command succeeded: a failure keeps its
    // own, more specific exit status.
    let checked =
        |status| if status == ExitCode::SUCCESS { terminal::check_output().map(|()| status) } else { Ok(status) };
    result.and_then(checked).unwrap_or_else(|error| {
        terminal::note(spelling::with_suggestion(format!("error: {}", identity::with_advice(&error))));
        ExitCode::FAILURE
    })
}

/// Stops all options from reading environment variables. Users expect an empty variable to mean
/// "not set", but clap would take it as a value.
fn without_environment(command: clap::Command) -> clap::Command {
    command.mut_args(|option| option.env(None)).mut_subcommands(without_environment)
}

fn run(cli: Cli) -> Result<ExitCode> {
    let _export = telemetry::start(match cli.command {
        Command::Broker(_) | Command::Standalone(_) => Some("ledgermq"),
        Command::Namesrv(_) => Some("ledgermq-namesrv"),
        _ => None,
    });
    match cli.command {
        Command::Namesrv(args) => namesrv::run(args).map(|()| ExitCode::SUCCESS),
        Command::Broker(args) => broker::run(args).map(|()| ExitCode::SUCCESS),
        Command::Console(args) => console::run(args).map(|()| ExitCode::SUCCESS),
        Command::Standalone(args) => standalone::run(args).map(|()| ExitCode::SUCCESS),
        Command::Dev(args) => dev::run(args).map(|()| ExitCode::SUCCESS),
        Command::Drill(args) => drill::run(args),
        Command::Produce(args) => produce::run(args),
        Command::Consume(args) => consume::run(args).map(|()| ExitCode::SUCCESS),
        Command::Bench(args) => bench::run(args),
        Command::Admin(args) => run_admin(args),
        Command::Migrate(args) => run_admin(args.into()),
        Command::Restore(args) => restore::run(&args).map(|()| ExitCode::SUCCESS),
        Command::Recover(args) => recover::run(&args).map(|()| ExitCode::SUCCESS),
        Command::FailOver(args) => recover::fail_over(&args).map(|()| ExitCode::SUCCESS),
        Command::Inspect(args) => inspect::run(args),
        Command::Completions(args) => {
            completions::print(&args, &mut Cli::command());
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn run_admin(args: admin::AdminArgs) -> Result<ExitCode> {
    // A relay needs two files for each client.
    open_files::raise_files_max();
    admin::run(args, &node::StoredReplicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clap definitions must be consistent, or no command would run.
    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    /// An empty `NAMESRV_ADDR` must count as not set, for every subcommand.
    #[test]
    fn no_option_reads_an_environment_that_was_taken_away() {
        fn reads(command: &clap::Command) -> bool {
            command.get_arguments().any(|option| option.get_env().is_some()) || command.get_subcommands().any(reads)
        }
        assert!(reads(&Cli::command()));
        assert!(!reads(&without_environment(Cli::command())));
    }

    /// `-n`, `-t` and `-g` must mean the same in every command.
    #[test]
    fn short_options_are_the_same_in_all_of_admin_and_bench() {
        let cli = Cli::command();
        let mut commands: Vec<_> = ["admin", "bench"].iter().filter_map(|name| cli.find_subcommand(name)).collect();
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands());
            for option in command.get_arguments() {
                if let Some(long @ ("namesrv" | "topic" | "group")) = option.get_long() {
                    assert_eq!(option.get_short(), long.chars().next(), "{} --{long}", command.get_name());
                }
            }
        }
    }

    /// `--version` must show whether a build contains the bugs that are planted on purpose for
    /// testing.
    #[test]
    fn the_version_names_planted_bugs_exactly_when_they_are_there() {
        assert_eq!(version::text().contains("planted-bugs"), ledgermq_dledger::plant::AVAILABLE);
        assert_eq!(version::text().contains("early-ack"), ledgermq_dledger::plant::AVAILABLE);
    }
}
