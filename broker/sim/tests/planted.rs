//! Checks that the simulator finds deliberately planted bugs. Otherwise its passing seeds would
//! prove nothing.
//!
//! The simulator must find the common planted bugs within the first 200 seeds. If
//! `LEDGERMQ_SIM_SEEDS` is set, the long test searches that many seeds and includes the rare bugs
//! (`scripts/sim.sh --planted N`). `LEDGERMQ_SIM_PLANT` selects a single bug. A seed's schedule
//! does not depend on the bug.
#![cfg(feature = "planted-bugs")]

use std::ops::Range;

use ledgermq_dledger::plant::Bug as LogBug;
use ledgermq_dledger_sim as sim;
use ledgermq_dledger_sim::{bug_from_env, seeds_from_env};
use ledgermq_state::plant::{self, Bug};

use crate::simulation::run;

/// Default number of simulation seeds in the long search for deliberately injected bugs.
const SEARCHED: u64 = 2_000;

/// Number of simulation seeds that a normal test run tries, in order, for each deliberately
/// injected bug.
const TRIED: u64 = 200;

/// Deliberately injected bugs that the simulator must find within [`TRIED`] seeds in a normal test
/// run.
const COMMON: [&str; 26] = [
    LogBug::VoteNotSynced.name(),
    LogBug::AckBeforeQuorum.name(),
    LogBug::CommitHintAhead.name(),
    LogBug::StaleLeaderReads.name(),
    Bug::AppliedApart.name(),
    LogBug::SegmentDirNotSynced.name(),
    LogBug::AckBeforeSync.name(),
    LogBug::StaleProjection.name(),
    Bug::IncarnationIgnored.name(),
    Bug::KeysForgotten.name(),
    LogBug::TruncateMarkSkipped.name(),
    LogBug::ConfCommitNotSynced.name(),
    LogBug::FoundersStandIn.name(),
    LogBug::PrefixMarkSkipped.name(),
    LogBug::PrefixBeyondFlush.name(),
    Bug::TimerClaimsIgnored.name(),
    Bug::TimersNotCarried.name(),
    Bug::TimersEarly.name(),
    Bug::DedupForgetsFlight.name(),
    Bug::DedupNotRestored.name(),
    Bug::OffsetsForgotten.name(),
    Bug::HalfRenamed.name(),
    Bug::ParkedDropped.name(),
    Bug::InvisibleIgnored.name(),
    Bug::StaleAckTaken.name(),
    Bug::LevelIgnored.name(),
];

/// Deliberately injected bugs that take several hundred seeds to find, so only the long search must
/// find them. A frame checksum that does not cover the previous frame matters only if a stale frame
/// header survives, and the zeros written after each write nearly always erase it. A prefix that is
/// deleted too early shows only under the few plans that leave no member behind.
const RARE: [&str; 2] = [LogBug::UnchainedCrc.name(), LogBug::PrefixIgnoresFollowers.name()];

/// One miscount for each cause of the account.
const MISCOUNTS: [&str; 7] = [
    Bug::RetentionMsMiscounted.name(),
    Bug::RetentionBytesMiscounted.name(),
    Bug::FullDiskMiscounted.name(),
    Bug::TopicRetentionMiscounted.name(),
    Bug::PurgeMiscounted.name(),
    Bug::TopicDeletionMiscounted.name(),
    Bug::ResetMiscounted.name(),
];

fn find(bugs: &[&'static str], seeds: Range<u64>) {
    let missed = sim::missed_bugs(bugs, seeds, run, |found| println!("{found}"));
    assert!(missed.is_empty(), "not found: {missed:?}; look for other seeds with `scripts/sim.sh --planted 2000`");
    println!("drill: {} planted bugs found", bugs.len());
}

/// The simulator must find one deliberately injected bug of each kind: quorum, sync, reads, apply,
/// delays, deduplication, offsets, half messages, pops and data format levels.
#[test]
fn one_planted_bug_of_each_kind_is_found() {
    let bugs = [
        LogBug::AckBeforeQuorum.name(),
        LogBug::AckBeforeSync.name(),
        LogBug::StaleLeaderReads.name(),
        Bug::AppliedApart.name(),
        Bug::TimersEarly.name(),
        Bug::DedupNotRestored.name(),
        Bug::OffsetsForgotten.name(),
        Bug::ParkedDropped.name(),
        Bug::InvisibleIgnored.name(),
        Bug::LevelIgnored.name(),
    ];
    find(&bugs, 1..TRIED + 1);
}

/// The account's sum always fits, so only the model can show a message in the wrong count.
#[test]
fn a_miscount_in_each_cause_is_found() {
    find(&MISCOUNTS, 1..TRIED + 1);
}

/// The simulator must find every deliberately injected bug. Otherwise its passing seeds would prove
/// nothing.
#[test]
#[ignore = "drill: further planted bugs of each kind"]
fn every_planted_bug_is_found() {
    // `LEDGERMQ_SIM_PLANT` only selects a bug here. It must not be active in the whole process: the
    // search injects each bug itself, and reruns each failing seed without it.
    let only = bug_from_env(&plant::names());
    let search = std::env::var_os("LEDGERMQ_SIM_SEEDS").map(|_| seeds_from_env(SEARCHED));
    let bugs: Vec<&str> = match (only, &search) {
        (Some(bug), _) => vec![bug],
        (None, Some(_)) => COMMON.into_iter().chain(MISCOUNTS).chain(RARE).collect(),
        (None, None) => COMMON.to_vec(),
    };
    find(&bugs, search.unwrap_or(1..TRIED + 1));
}
