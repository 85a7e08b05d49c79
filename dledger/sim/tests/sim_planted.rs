//! Checks that the simulator detects deliberately injected bugs in log deletion, membership
//! changes, the handling of possibly lost entries, repair and snapshots. It runs the small
//! application of `dledger::sim::queues`. The crate `tests` checks the other bugs with the real
//! broker.
#![cfg(feature = "planted-bugs")]

use ledgermq_dledger::plant::Bug;
use ledgermq_dledger_sim as sim;

use crate::sim_replicated_log::run;

/// Maximum number of seeds that may be needed to find each planted bug.
const SEEDS: u64 = 2_000;

fn find(bugs: &[Bug]) {
    let missed = sim::missed_bugs(bugs, 1..SEEDS + 1, run, |found| println!("{found}"));
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
    println!("drill: {} planted bugs found", bugs.len());
}

/// The simulator must find one planted bug in each area: prefix deletion, membership, possibly lost
/// entries, repair, snapshots and the data format level.
#[test]
fn one_planted_bug_of_each_kind_is_found() {
    find(&[
        Bug::PrefixMarkSkipped,
        Bug::RemovedStillCounts,
        Bug::AbstainerVotes,
        Bug::DoubtEndsEarly,
        Bug::FoundersStandIn,
        Bug::RepairUnproved,
        Bug::SnapshotStateAhead,
        Bug::StepSkipsAbsent,
        Bug::StepBeforeMeta,
    ]);
}

#[test]
#[ignore = "drill: some bugs take hundreds of seeds"]
fn every_planted_bug_is_found() {
    find(&[
        Bug::PrefixMarkSkipped,
        Bug::PrefixBeyondFlush,
        Bug::PrefixIgnoresFollowers,
        Bug::JoinerVotes,
        Bug::RaftIdReused,
        Bug::RemovedStillCounts,
        Bug::RemoveBeforeAdd,
        Bug::AbstainerVotes,
        Bug::DoubtEndsEarly,
        Bug::FoundersStandIn,
        Bug::MatchedKept,
        Bug::EarlierRunHeard,
        Bug::HeartbeatNotClamped,
        Bug::UncleanEndTrusted,
        Bug::RepairUnproved,
        Bug::DamageCutOff,
        Bug::RepairUnwritten,
        Bug::CacheTakenForDisk,
        Bug::SnapshotLeavesHole,
        Bug::ScrubReadsAhead,
        Bug::SnapshotNotSynced,
        Bug::SnapshotForgetsMembers,
        Bug::SnapshotNotReported,
        Bug::SnapshotStateAhead,
    ]);
}

/// The simulator must find an old majority that can return after a forced recovery.
#[test]
fn planted_bugs_of_a_forced_recovery_are_found() {
    find(&[Bug::OriginNotInherited, Bug::RetirementForgotten]);
}

/// The simulator must find the planted bugs that show only under permanent faults.
#[test]
fn planted_bugs_that_healing_would_hide_are_found() {
    find(&[Bug::StateRequestBlocks, Bug::UnfitNeverStands, Bug::ClockStepForgotten]);
}
