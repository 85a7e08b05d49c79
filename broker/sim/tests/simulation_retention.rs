//! Tests retention in the simulator, with random settings and random mixes of pending delayed and
//! half messages. Several groups on shared, unequal disks are simulated too.

use std::time::Duration;

use ledgermq_broker_sim::{BrokerHost, LogExtent, LogLimits, Wish, disks};
use ledgermq_dledger_sim as sim;
use ledgermq_dledger_sim::{Failure, Plan, SimConfig, Stats, Violation, World, seeds_from_env};
use ledgermq_state::retention::LOOK_INTERVAL;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const SEEDS: u64 = 100;
const DISK_SEEDS: u64 = 500;
const SEGMENT_BYTES: u64 = 16 << 10;

/// Maximum number of proposals that the leader makes in one retention check. Each is applied before
/// the next.
const STEPS_PER_LOOK: u32 = 17;

/// Number of retention checks that the leader makes in five seconds.
const LOOKS_UNTIL_REST: u32 = 20;

/// Runs one retention check on the leader. Before each step of the check, it proposes the next send
/// from `sends`, if any.
fn look(world: &mut World<BrokerHost>, sends: &mut dyn Iterator<Item = Wish>) -> Result<LogExtent, Violation> {
    let leader = world.await_leader(Duration::from_secs(5))?;
    let first = Wish::Look { reached_ms: world.reached_ms(leader) };
    for step in 0..STEPS_PER_LOOK {
        for wish in sends.next().into_iter().chain([if step == 0 { first.clone() } else { Wish::Retain }]) {
            world.host_mut().wish(wish);
            world.operate(leader);
        }
        world.run_for(LOOK_INTERVAL / STEPS_PER_LOOK)?;
    }
    Ok(world.host_mut().extent(leader).expect("the leader runs"))
}

fn looks(world: &mut World<BrokerHost>, count: u32) -> Result<LogExtent, Violation> {
    (1..count).try_for_each(|_| look(world, &mut std::iter::empty()).map(drop))?;
    look(world, &mut std::iter::empty())
}

/// Returns random bursts of sends. A burst has only ordinary messages, only delayed and half
/// messages, or a mix.
fn sends(rng: &mut SmallRng) -> Vec<Wish> {
    let mut sends = Vec::new();
    for _ in 0..rng.random_range(1..=4) {
        let (waiting_of_four, filler_max) = (rng.random_range(0..=4), rng.random_range(500..3_000));
        for _ in 0..rng.random_range(10..80) {
            sends.push(match rng.random_ratio(waiting_of_four, 4) {
                true => Wish::Wait { is_half: rng.random(), filler: rng.random_range(0..filler_max) },
                false => Wish::Send { topic: "orders", queue: 0, count: rng.random_range(1..12) },
            });
        }
    }
    sends
}

/// Returns the maximum size of an idle log that the manual promises; `None` if no limit is set.
fn log_bytes_max(LogLimits { retention, room_bytes }: LogLimits, waiting_bytes: u64) -> Option<u64> {
    let limits = [(retention.ms > 0, 0), (retention.bytes > 0, retention.bytes), (retention.forced, room_bytes)];
    let least = limits.into_iter().filter_map(|(is_on, bytes)| is_on.then_some(bytes)).min()?;
    Some(least + 2 * waiting_bytes + 2 * SEGMENT_BYTES)
}

fn run(seed: u64) -> Result<Stats, Failure> {
    let mut plan = Plan::calm(3, 3);
    (plan.segment_size, plan.retention) = (SEGMENT_BYTES, true);
    sim::scenario(seed, plan, BrokerHost::new, &SimConfig::new("scripts/test.sh simulation_retention"), |world| {
        world.stop_clients();
        let mut sends = sends(&mut SmallRng::seed_from_u64(seed)).into_iter();
        let mut left = look(world, &mut sends)?;
        while sends.len() > 0 {
            left = look(world, &mut sends)?;
        }
        let (rested, later) = (looks(world, LOOKS_UNTIL_REST)?, looks(world, LOOKS_UNTIL_REST)?);
        let limits = world.host_mut().limits();
        let is_short = match log_bytes_max(limits, left.waiting_bytes) {
            Some(bytes_max) => rested.end - rested.begin <= bytes_max,
            None => rested.begin == 0,
        };
        // Check that retention wrote only a bounded amount after the clients stopped. Copies of
        // pending delayed and half messages can take twice their size, because segment ends stay
        // unused. Messages in the last segment that clients wrote are copied twice.
        let is_cheap = rested.end - left.end <= 2 * (left.waiting_bytes + SEGMENT_BYTES);
        let checks = [
            ("log-rests", later == rested),
            ("waiting-kept", rested.waiting_bytes == left.waiting_bytes),
            ("log-as-long-as-wanted", is_short),
            ("retention-budget", is_cheap),
        ];
        if let Some((checker, _)) = checks.into_iter().find(|(_, holds)| !holds) {
            let detail = format!("{limits:?}: the clients left {left:?}; after 5 s {rested:?}; after 10 s {later:?}");
            return Err(Violation::new(checker, detail));
        }
        world.finish()
    })
}

/// The log must stop changing when clients stop. Otherwise it would wear out or fill the disks.
#[test]
fn the_log_stands_still_five_seconds_after_the_last_client() {
    let (total, failures) = sim::survey(seeds_from_env(SEEDS), run, |failure| println!("{failure}"));
    println!("{total}");
    assert!(failures.is_empty(), "{} seeds failed, the first: {}", failures.len(), failures[0]);
}

/// Retention must delete old segments even while no client writes. With this seed, nothing is
/// written after the first retention command. The next retention command is proposed only once the
/// first one's segments are deleted.
#[test]
fn a_quiet_log_loses_its_prefix() {
    run(298_008_188_048).unwrap();
}

#[test]
#[cfg(feature = "planted-bugs")]
fn a_leader_that_carries_its_own_copies_again_is_found() {
    let bugs = [ledgermq_state::plant::Bug::CopiesCarriedAgain];
    assert!(sim::missed_bugs(&bugs, 1..SEEDS, run, |found| println!("{found}")).is_empty());
}

/// No message may go early while a running majority has room, segments must go in the manual's
/// order, and a majority must get room in the end.
#[test]
fn groups_share_full_disks_by_the_rules() {
    let seeds = seeds_from_env(DISK_SEEDS);
    let (total, failures) = sim::survey(seeds.clone(), disks::run, |failure| println!("{failure}"));
    println!("{total}");
    assert!(failures.is_empty(), "{} seeds failed, the first: {}", failures.len(), failures[0]);
    let missing = total.missing(&[
        "consumed segment deleted early",
        "unconsumed segment deleted early",
        "early deletion beside a dead member",
        "early deletion beside a full member that fell behind",
        "send refused for full disks",
    ]);
    assert!(seeds.end - seeds.start < DISK_SEEDS || missing.is_empty(), "{missing:?} never occurred");
}

/// In seed 9204, a second shortage follows a plan that left a group out. In the other seeds, a full
/// member has stalled in the group that would free its disk. Few seeds reach either state.
#[test]
fn rare_states_of_full_disks_follow_the_rules() {
    for seed in [9_204, 10_633, 12_653, 64_811] {
        if let Err(failure) = disks::run(seed) {
            panic!("{failure}");
        }
    }
}

#[test]
#[cfg(feature = "planted-bugs")]
fn wrong_decisions_on_full_disks_are_found() {
    use ledgermq_state::plant::Bug;
    let bugs = [
        Bug::MinorityDeletes,
        Bug::RestartDeletes,
        Bug::DeadMemberHasRoom,
        Bug::GroupsDecideAlone,
        Bug::ConsumersIgnored,
        Bug::RetentionsIgnored,
    ];
    assert_eq!(sim::missed_bugs(&bugs, 1..DISK_SEEDS, disks::run, |found| println!("{found}")), [""; 0]);
}
