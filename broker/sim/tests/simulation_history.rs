//! Runs the simulator with topics that keep their history in a faulty store. Every offset from a
//! queue's first to its end must be readable, from the log or from a listed pack.

use ledgermq_broker_sim::BrokerHost;
use ledgermq_dledger_sim as sim;
use ledgermq_dledger_sim::{Failure, Plan, Series, SimConfig, Stats};
use ledgermq_state::plant::Bug;

const BUGS: [&str; 3] = [Bug::MarksIgnored.name(), Bug::OwnTermSwept.name(), Bug::FailedReadSkipped.name()];

const SERIES: Series<'_> = Series {
    run,
    bugs: &BUGS,
    sometimes: &[
        "pack uploaded",
        "upload failed",
        "deleted messages passed",
        "pack retired",
        "dead pack deleted",
        "orphan deleted",
        "history read",
        "history read failed",
        "leader change",
        "topic deletion",
        "queue trimmed",
    ],
    rarely: &["snapshot installed"],
};

/// Runs a seed with a plan whose log loses segments. Other plans would never need the history.
fn run(seed: u64) -> Result<Stats, Failure> {
    let mut plans = (0..).map(|draw| Plan::draw(seed.wrapping_mul(1_000).wrapping_add(draw)));
    let plan = plans.find(|plan| plan.retention && plan.segment_size <= 16 << 10).expect("the draws never end");
    let config = SimConfig::new("scripts/test.sh simulation_history::every_seed");
    sim::run_plan(seed, plan, BrokerHost::with_history, &config)
}

#[test]
fn every_seed_keeps_its_history() {
    SERIES.assert_holds(Series::SHORT);
}

#[test]
#[ignore = "release: a long series of seeds"]
fn thousands_of_seeds_keep_their_history() {
    SERIES.assert_holds(5_000);
}

/// Passing seeds would prove nothing otherwise.
#[test]
#[cfg(feature = "planted-bugs")]
fn the_planted_bugs_of_the_history_are_found() {
    let missed = sim::missed_bugs(&BUGS, 1..200, run, |found| println!("{found}"));
    assert!(missed.is_empty(), "not found: {missed:?}");
}
