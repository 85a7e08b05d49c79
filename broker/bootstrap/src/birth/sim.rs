//! The simulation of births. It runs [`super::seed::Seed`], and with it the rules and the file
//! steps of the program, on simulated disks and a simulated network. One seed determines a run.
//!
//! ```text
//! scenario: lists, faults    --+--> world: machines, rounds, calls, votes --> checker
//! growth: joins, empty seeds --+
//! ```

mod checker;
mod growth;
mod mounts;
mod scenario;
mod world;

use ledgermq_dledger_sim::{SimConfig, seeds_from_env};
use parking_lot::Mutex;

use self::checker::Violation;
use self::world::Counts;
use super::plant::{Bug, PLANTED};

/// Number of births in the suite.
const BIRTHS: u64 = 6_000;

/// Maximum number of seeds in which a planted bug must show.
const SEARCHED: u64 = 20_000;

/// The events that a full series must contain, or else it would prove less than it claims.
const REQUIRED: [&str; 24] = [
    "a founder is replaced",
    "a further node joins",
    "a join without a living seed",
    "all seeds emptied",
    "crash",
    "crash inside a step",
    "disk late",
    "disk wiped",
    "end: a majority runs",
    "end: all seeds run",
    "end: no majority runs",
    "end: no survivor is a seed",
    "files changed under a process",
    "folder copied",
    "mark deleted",
    "misconfigured",
    "outsider",
    "part deleted",
    "partition",
    "power cut",
    "power cut everywhere",
    "refusal",
    "rolled back",
    "switches its list",
];

/// Simulates one random seed. Every fourth seed is a cluster that grows after its birth.
fn simulate(seed: u64, prints: bool) -> Result<Counts, Violation> {
    if seed.is_multiple_of(4) { growth::run(seed, prints) } else { scenario::run(seed, prints) }
}

/// No birth may found a cluster twice, lose a vote or stay stuck, whatever the faults.
#[test]
fn every_birth_holds() {
    let config = SimConfig::new("scripts/test.sh every_birth_holds");
    let (seeds, total, failures) = (seeds_from_env(BIRTHS), Mutex::new(Counts::new()), Mutex::new(Vec::new()));
    let run = |seed: u64| match std::panic::catch_unwind(|| simulate(seed, config.print)) {
        Ok(Ok(counts)) => {
            let mut total = total.lock();
            counts.into_iter().for_each(|(event, count)| *total.entry(event).or_default() += count);
        }
        Ok(Err(violation)) => failures.lock().push(format!("seed {seed} failed: {violation:?}")),
        Err(_) => failures.lock().push(format!("seed {seed} failed: a panic")),
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for first in 0..threads {
            let share = seeds.clone().skip(first).step_by(threads);
            scope.spawn(|| share.for_each(&run));
        }
    });
    let (total, failures) = (total.into_inner(), failures.into_inner());
    println!("seeds {seeds:?}: {total:#?}");
    assert!(
        failures.is_empty(),
        "{}\nreplay: LEDGERMQ_SIM_PRINT=1 LEDGERMQ_SIM_FIRST_SEED=<seed> LEDGERMQ_SIM_SEEDS=1 {}",
        failures[..failures.len().min(20)].join("\n"),
        config.replay
    );
    if seeds.end - seeds.start >= BIRTHS {
        let missing: Vec<_> = REQUIRED.iter().filter(|event| !total.contains_key(*event)).collect();
        assert!(missing.is_empty(), "no birth had {missing:?}");
    }
}

/// A seed must give the same run each time. Otherwise a failure could not be replayed.
#[test]
fn a_birth_is_replayed_from_its_seed() {
    for seed in 1..=20 {
        assert_eq!(simulate(seed, false), simulate(seed, false), "seed {seed}");
    }
}

/// The checker must find each planted bug by the harm that it does, in a run that passes without
/// the bug.
#[test]
fn every_planted_bug_of_the_birth_is_found() {
    type Harm = fn(&Violation) -> bool;
    let founded_twice: Harm = |it| matches!(it, Violation::FoundedTwice { .. });
    let founded_beside: Harm = |it| matches!(it, Violation::FoundedBeside { .. });
    let vote_lost: Harm = |it| matches!(it, Violation::VoteLost { .. });
    let replica_twice: Harm = |it| matches!(it, Violation::ReplicaTwice { .. });
    let stuck: Harm = |it| matches!(it, Violation::Stuck { .. });
    for (bug, is_its_harm) in [
        (Bug::AnswerBeforeSync, stuck),
        (Bug::NoAcceptance, stuck),
        (Bug::MarkIgnored, founded_twice),
        (Bug::BornAlone, founded_twice),
        (Bug::ReplicaCreatedAgain, vote_lost),
        (Bug::CopyTrusted, replica_twice),
        (Bug::LeftoversNotSynced, stuck),
        (Bug::OldFolderTrusted, vote_lost),
        (Bug::CallsIgnored, founded_beside),
        (Bug::CallsIgnored, stuck),
        (Bug::NoListening, founded_beside),
        (Bug::CallForgotten, founded_beside),
    ] {
        PLANTED.set(Some(bug));
        let found = (1..=SEARCHED).find(|seed| simulate(*seed, false).is_err_and(|it| is_its_harm(&it)));
        PLANTED.set(None);
        let seed = found.unwrap_or_else(|| panic!("{bug:?} does not show in {SEARCHED} seeds"));
        println!("{bug:?} shows in seed {seed}");
        assert_eq!(simulate(seed, false).err(), None, "seed {seed} fails without {bug:?} too");
    }
}
