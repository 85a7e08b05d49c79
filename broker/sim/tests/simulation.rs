//! Runs the broker's real state machine and the production log under simulated faults, seed by seed
//! (`ledgermq_dledger_sim`; `scripts/sim.sh` runs many seeds).
//!
//! `LEDGERMQ_SIM_SEEDS` and `LEDGERMQ_SIM_FIRST_SEED` choose the seeds; `LEDGERMQ_SIM_PLANT` (in a
//! build with `planted-bugs`) plants a bug that must then be found; `LEDGERMQ_SIM_PRINT` prints
//! every event.

use ledgermq_broker_sim::{BrokerHost, disks};
use ledgermq_dledger_sim as sim;
use ledgermq_dledger_sim::{Failure, Series, SimConfig, Stats};

/// Number of seeds that are run twice to check determinism.
const TWICE: u64 = 50;

/// Events that must each occur at least once in a simulation of many seeds; otherwise it proves
/// nothing.
const SOMETIMES: [&str; 51] = [
    "grown from one member",
    "last founder replaced",
    "return to the old program",
    "refused step",
    "step up",
    "refused for its level",
    "group pruned",
    "older access table skipped",
    "later key for handles skipped",
    "dead for good",
    "slow disks for good",
    "wrong clock for good",
    "log without a place",
    "leader change",
    "conflict truncation",
    "torn tail",
    "power cut of all",
    "segment roll",
    "membership change",
    "EIO stop",
    "death in a job",
    "clean stop",
    "unknown outcome",
    "topic deletion",
    "old messages given up",
    "queue trimmed",
    "prefix removal",
    "delayed message delivered",
    "delayed message carried",
    "delayed message recalled",
    "delayed message without its topic",
    "second copy answered",
    "half message committed",
    "half message rolled back",
    "half message carried",
    "half message parked",
    "message popped",
    "message popped again",
    "popped message acknowledged",
    "late acknowledgement",
    "waiting message skipped",
    "popped message skipped",
    "skip undone",
    "loss noted",
    "account removed",
    // Each of these causes has deleted an unread message.
    "retention_ms",
    "retention_bytes",
    "full_disk",
    "topic_retention",
    "purge",
    "topic_deletion",
];

/// Events that a run of thousands of seeds must encounter. A few hundred seeds may miss them by
/// chance.
const RARELY: [&str; 5] = [
    "founder in doubt",
    "state lost beside a lost minority",
    "snapshot installed",
    "torn job",
    "half message asked about again",
];

pub(crate) fn run(seed: u64) -> Result<Stats, Failure> {
    let config = SimConfig::new("scripts/test.sh simulation::every_seed");
    let mut stats = sim::run(seed, BrokerHost::new, &config)?;
    stats.merge(&disks::run(seed)?);
    Ok(stats)
}

/// With every seed, no acknowledged message may be lost, replicas must agree, and the group must
/// get a leader.
#[test]
fn every_seed_holds() {
    hold(Series::SHORT);
}

/// Runs the simulation with ten times the normal number of seeds, to reach rare schedules.
#[test]
#[ignore = "release: a long series of seeds"]
fn thousands_of_seeds_hold() {
    hold(Series::LONG);
}

fn hold(default_count: u64) {
    Series { run, bugs: &ledgermq_state::plant::names(), sometimes: &SOMETIMES, rarely: &RARELY }
        .assert_holds(default_count);
}

/// A seed must be deterministic, so that a failure can be reproduced.
#[test]
fn a_seed_runs_the_same_way_twice() {
    for seed in 1..=TWICE {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
}
