//! `ledgermq drill`: injects faults into a cluster and verifies the guarantees from what its
//! clients observed.
//!
//! ```text
//! session ─┬─ workload (ordered sends) ──► history.jsonl ───┐
//!          ├─ readers (tailing, then all) ► consumed.jsonl ─┼─► verifier ─► report, page
//!          ├─ promises (offsets, delays, transactions) ─────┤
//!          └─ a script ──► history.jsonl ───────────────────┘
//!               failover: faults (local cluster) or hand_overs (remote cluster)
//!               steady: strikes, one kind of fault at a time
//!               grow: nodes join and leave, judged by a census
//!               sites: a planned switch, or the loss of the active site
//! ```

mod body;
mod census;
mod effect;
mod failover;
mod faults;
mod grow;
mod hand_overs;
pub(crate) mod history;
mod load;
mod observer;
mod page;
mod progress;
mod promises;
mod readers;
mod report;
mod session;
pub(crate) mod silence;
mod sites;
mod steady;
mod strikes;
mod target;
mod timeline;
mod verifier;
mod workload;

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};

use steady::SteadyArgs;
use strikes::Kind;

const EFFECTS: &str = "\
A drill fails if it does not see the effect that it expects. Where no other replica
can take over, it expects the sends to stall instead of an election.
With --namesrv, faults of the network, the disk and the clock need `drills = true`
in the config of each node.";

/// Arguments of `ledgermq drill`.
#[derive(Debug, Args)]
#[command(after_help = EFFECTS)]
pub struct DrillArgs {
    #[command(subcommand)]
    command: DrillCommand,
}

#[derive(Debug, Subcommand)]
enum DrillCommand {
    /// Kill leaders while sending ordered messages, then read all messages back and verify them.
    /// Checks that new leaders are elected
    ///
    /// With --namesrv, the leaders transfer their leadership instead of being killed.
    Failover(failover::FailoverArgs),
    /// Kill a leader (SIGKILL). Checks that a new leader is elected
    Kill(SteadyArgs),
    /// Ask a leader to transfer its leadership. Checks that a new leader is elected
    Transfer(SteadyArgs),
    /// Freeze the process of a leader for some seconds (SIGSTOP). Checks that a new leader is
    /// elected
    Pause(SteadyArgs),
    /// Make a leader's machine vanish for some seconds: it drops every packet, and closes no
    /// connection. Checks that a new leader is elected
    ///
    /// With `ledgermq dev --namesrvs 3`, the name server with the node's number vanishes too.
    Vanish(SteadyArgs),
    /// Cut a leader off from the other nodes. Checks that a new leader is elected
    Partition(SteadyArgs),
    /// Drop a leader's traffic with the other nodes in one direction only. Checks that a new leader
    /// is elected
    OneWay(SteadyArgs),
    /// Block the disk writes of a leader for some seconds. Checks that the node reports a hanging
    /// disk
    SlowDisk(SteadyArgs),
    /// Make one of a leader's disk writes fail, so that its process exits. Checks that a new leader
    /// is elected
    BadDisk(SteadyArgs),
    /// Make the disk of a leader look full. Checks that a new leader is elected
    FullDisk(SteadyArgs),
    /// Set the clock of a leader an hour ahead, or an hour back. Checks that a new leader is
    /// elected
    Clock(SteadyArgs),
    /// Kill a name server. Checks that its port then refuses connections
    Namesrv(SteadyArgs),
    /// Stop (SIGTERM) and start each node, one after the other. Checks that each node runs as a new
    /// process
    RollingRestart(SteadyArgs),
    /// Permanently replace a leader's node with a new node. Checks that the new node becomes a
    /// voter
    ReplaceNode(SteadyArgs),
    /// Grow a cluster from three nodes to six, kill one permanently, and shrink to three. Checks
    /// that replicas and leaders spread evenly, and that no Raft group ever depends on one zone
    ///
    /// The drill needs the cluster of `ledgermq dev --balance --zones 3`.
    Grow(grow::GrowArgs),
    /// Switch to the standby site and back, as `admin site switch` does. Checks that all voters
    /// move, and that nothing is lost
    ///
    /// The drill needs the cluster of `ledgermq dev --sites 2`.
    Switch(sites::SitesArgs),
    /// Kill the active site, run `ledgermq fail-over` on the other site, and start the old site
    /// again. Checks that each acknowledged message is either in the new site or in a file
    ///
    /// The drill needs the cluster of `ledgermq dev --sites 2`. It loses the last second of all
    /// clients' messages on purpose, and moves their files into the folder with its records.
    LoseSite(sites::SitesArgs),
    /// Simulate a power loss. This command cannot run that drill, because the nodes use this
    /// machine's real disks: run `scripts/drills.sh durability` instead
    PowerLoss(SteadyArgs),
    /// Inject random faults for a long time. Checks that each fault has its expected effect
    Soak(steady::SoakArgs),
    /// Run all drills that are possible on this cluster, one after the other, except `grow`,
    /// `vanish`, `switch` and `lose-site`
    All(SteadyArgs),
}

/// Runs the subcommand. The exit status is 0 only if every guarantee held.
pub fn run(args: DrillArgs) -> Result<ExitCode> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    let (kind, args) = match args.command {
        DrillCommand::Failover(args) => return runtime.block_on(failover::run(args)),
        DrillCommand::Grow(args) => return runtime.block_on(grow::run(args)),
        DrillCommand::Switch(args) => return runtime.block_on(sites::run(sites::Kind::Switch, args)),
        DrillCommand::LoseSite(args) => return runtime.block_on(sites::run(sites::Kind::LoseSite, args)),
        DrillCommand::All(args) => return runtime.block_on(steady::run_all(args)),
        DrillCommand::Soak(args) => return runtime.block_on(steady::run_soak(args)),
        DrillCommand::Kill(args) => (Kind::Kill, args),
        DrillCommand::Transfer(args) => (Kind::Transfer, args),
        DrillCommand::Pause(args) => (Kind::Pause, args),
        DrillCommand::Vanish(args) => (Kind::Vanish, args),
        DrillCommand::Partition(args) => (Kind::Partition, args),
        DrillCommand::OneWay(args) => (Kind::OneWay, args),
        DrillCommand::SlowDisk(args) => (Kind::SlowDisk, args),
        DrillCommand::BadDisk(args) => (Kind::BadDisk, args),
        DrillCommand::FullDisk(args) => (Kind::FullDisk, args),
        DrillCommand::Clock(args) => (Kind::Clock, args),
        DrillCommand::Namesrv(args) => (Kind::Namesrv, args),
        DrillCommand::RollingRestart(args) => (Kind::RollingRestart, args),
        DrillCommand::ReplaceNode(args) => (Kind::ReplaceNode, args),
        DrillCommand::PowerLoss(args) => (Kind::PowerLoss, args),
    };
    runtime.block_on(steady::run(kind, args))
}
