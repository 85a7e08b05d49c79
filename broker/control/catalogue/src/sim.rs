//! The simulation of operators, producers and three Raft groups. It runs the program's decisions
//! with late, lost and repeated requests, wrong clocks, and groups that are down, leaderless,
//! frozen or cut off. One seed determines a run.
//!
//! ```text
//! scenario: faults, commands, sends --> world: network, carriers --> raft_group --> checker
//! ```

mod checker;
mod copy;
mod raft_group;
mod scenario;
mod world;

use self::checker::{Counts, Violation};
use crate::plant::{Bug, PLANTED};

/// Number of histories in the suite.
const HISTORIES: u64 = 300;

/// Number of histories before a release.
const RELEASE_HISTORIES: u64 = 10_000;

/// Maximum number of seeds in which a planted bug must show.
const SEARCHED: u64 = 1_000;

/// The events that a series must contain, or else it would prove less than it claims.
const REQUIRED: [&str; 10] = [
    "border",
    "late deletion spares messages",
    "loser named",
    "order outdated",
    "order outdated in a group",
    "order repeated",
    "order without the ordering group",
    "send creates a topic",
    "send refused elsewhere",
    "setting checked",
];

fn number_from_env(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// No history may break an invariant of the catalogue, and each must end with equal groups.
#[test]
fn every_catalogue_holds() {
    hold(number_from_env("LEDGERMQ_SIM_SEEDS", HISTORIES));
}

/// Some faults show in only one history of thousands.
#[test]
#[ignore = "release: a long series of seeds"]
fn thousands_of_catalogues_hold() {
    hold(RELEASE_HISTORIES);
    println!("drill: {RELEASE_HISTORIES} histories of the catalogue have kept its invariants");
}

fn hold(count: u64) {
    let first = number_from_env("LEDGERMQ_SIM_FIRST_SEED", 1);
    let prints = number_from_env("LEDGERMQ_SIM_PRINT", 0) == 1;
    let (mut total, mut failures) = (Counts::new(), Vec::new());
    for seed in first..first + count {
        match scenario::run(seed, prints) {
            Ok(counts) => counts.into_iter().for_each(|(event, count)| *total.entry(event).or_default() += count),
            Err(violation) => failures.push(format!("seed {seed} failed: {violation:?}")),
        }
    }
    println!("{count} histories from seed {first}: {total:#?}");
    assert!(
        failures.is_empty(),
        "{} seeds fail:\n{}\nreplay: LEDGERMQ_SIM_PRINT=1 LEDGERMQ_SIM_FIRST_SEED=<seed> LEDGERMQ_SIM_SEEDS=1 \
         scripts/test.sh every_catalogue_holds",
        failures.len(),
        failures[..failures.len().min(20)].join("\n"),
    );
    if count >= HISTORIES {
        let missing: Vec<_> = REQUIRED.iter().filter(|event| !total.contains_key(**event)).collect();
        assert!(missing.is_empty(), "no history had {missing:?}");
    }
}

/// A seed must give the same run each time. Otherwise a failure could not be replayed.
#[test]
fn a_catalogue_is_replayed_from_its_seed() {
    for seed in 1..=3 {
        assert_eq!(scenario::run(seed, false), scenario::run(seed, false), "seed {seed}");
    }
}

/// The checker must find each planted bug by the harm that it does, in a run that passes without
/// the bug.
#[test]
fn every_planted_bug_of_the_catalogue_is_found() {
    type Harm = fn(&Violation) -> bool;
    let harms: [(Bug, Harm); 6] = [
        (Bug::OldOrderRuns, |it| matches!(it, Violation::AfterLaterOrder(_))),
        (Bug::OldOrderRuns, |it| matches!(it, Violation::OrderTwice(_))),
        (Bug::HomeIgnored, |it| matches!(it, Violation::CreatedElsewhere(_))),
        (Bug::DeletionCancelled, |it| matches!(it, Violation::MessageUndeleted(_))),
        (Bug::BorderIgnored, |it| matches!(it, Violation::MessageLost(_))),
        (Bug::CreationNotSpread, |it| matches!(it, Violation::NotSpread(_))),
    ];
    for (bug, is_its_harm) in harms {
        PLANTED.set(Some(bug));
        let found = (1..=SEARCHED).find(|seed| scenario::run(*seed, false).is_err_and(|it| is_its_harm(&it)));
        PLANTED.set(None);
        let seed = found.unwrap_or_else(|| panic!("{bug:?} does not show in {SEARCHED} seeds"));
        println!("{bug:?} shows in seed {seed}");
        assert_eq!(scenario::run(seed, false).err(), None, "seed {seed} fails without {bug:?}");
    }
}
