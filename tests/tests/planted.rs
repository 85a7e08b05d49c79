//! Bugs put in on purpose are found by the simulator: else its green seeds would prove nothing.
//!
//! The common bugs must be found among the first two hundred seeds. With `LEDGERMQ_SIM_SEEDS` set, the drill searches as many, for
//! the rare ones too (`scripts/sim.sh --planted N`); `LEDGERMQ_SIM_PLANT` names a single bug. The schedule of a seed does not depend
//! on the bug.
#![cfg(feature = "planted-bugs")]

use std::ops::Range;

use ledgermq_dledger::plant::{self, Bug};
use ledgermq_dledger::sim::{self, plant_from_env, seeds_from_env};

use crate::simulation::run;

/// Seeds in a search, at most.
const SEARCHED: u64 = 2_000;

/// Seeds that are tried for each bug in an ordinary run, in order.
const TRIED: u64 = 200;

/// Bugs that an ordinary run must find among [`TRIED`] seeds.
const COMMON: [Bug; 26] = [
    Bug::VoteNotSynced,
    Bug::AckBeforeQuorum,
    Bug::CommitHintAhead,
    Bug::StaleLeaderReads,
    Bug::AppliedApart,
    Bug::SegmentDirNotSynced,
    Bug::AckBeforeSync,
    Bug::StaleProjection,
    Bug::IncarnationIgnored,
    Bug::KeysForgotten,
    Bug::TruncateMarkSkipped,
    Bug::ConfCommitNotSynced,
    Bug::PrefixMarkSkipped,
    Bug::PrefixBeyondFlush,
    Bug::PrefixIgnoresFollowers,
    Bug::TimerClaimsIgnored,
    Bug::TimersNotCarried,
    Bug::TimersEarly,
    Bug::DedupForgetsFlight,
    Bug::DedupNotRestored,
    Bug::OffsetsForgotten,
    Bug::HalfRenamed,
    Bug::ParkedDropped,
    Bug::InvisibleIgnored,
    Bug::StaleAckTaken,
    Bug::LevelIgnored,
];

/// Bugs that take some hundred seeds: only a search must find them. The zeros behind each job nearly always overwrite the
/// stale header that an unchained checksum would let back in.
const RARE: [Bug; 1] = [Bug::UnchainedCrc];

fn find(bugs: &[Bug], seeds: Range<u64>) {
    let missed = sim::missed_bugs(bugs, seeds, run, |found| println!("{found}"));
    assert!(missed.is_empty(), "not found: {missed:?}; look for other seeds with `scripts/sim.sh --planted 2000`");
    println!("drill: {} planted bugs found", bugs.len());
}

/// The kinds: quorum, sync, reads, apply, delays, copies, offsets, half messages, pops, levels.
#[test]
fn one_planted_bug_of_each_kind_is_found() {
    let bugs = [
        Bug::AckBeforeQuorum,
        Bug::AckBeforeSync,
        Bug::StaleLeaderReads,
        Bug::AppliedApart,
        Bug::TimersEarly,
        Bug::DedupNotRestored,
        Bug::OffsetsForgotten,
        Bug::ParkedDropped,
        Bug::InvisibleIgnored,
        Bug::LevelIgnored,
    ];
    find(&bugs, 1..TRIED + 1);
}

/// A simulator that finds no bug would look just as green.
#[test]
#[ignore = "drill: further planted bugs of each kind"]
fn every_planted_bug_is_found() {
    let only = plant_from_env();
    // The search plants the bug by itself, and checks each finding without it.
    plant::choose(None);
    let search = std::env::var_os("LEDGERMQ_SIM_SEEDS").map(|_| seeds_from_env(SEARCHED));
    let bugs: Vec<Bug> = match (only, &search) {
        (Some(bug), _) => vec![bug],
        (None, Some(_)) => COMMON.into_iter().chain(RARE).collect(),
        (None, None) => COMMON.to_vec(),
    };
    find(&bugs, search.unwrap_or(1..TRIED + 1));
}
