//! Scripted simulator scenarios with the broker's real state machine, for cases that random
//! schedules rarely reach.

use std::time::Duration;

use ledgermq_broker_sim::{BrokerHost, Wish};
use ledgermq_dledger_sim as sim;
use ledgermq_dledger_sim::{Death, Plan, SimConfig, Stats, Violation, World};

/// Number of seeds per scenario.
const SEEDS: u64 = 20;

fn play(plan: &Plan, script: impl Fn(u64, &mut World<BrokerHost>) -> Result<(), Violation>) -> Stats {
    let config = SimConfig::new("scripts/test.sh simulation_scenarios");
    let mut total = Stats::default();
    for seed in 1..=SEEDS {
        let played = sim::scenario(seed, plan.clone(), BrokerHost::new, &config, |world| {
            script(seed, world)?;
            world.finish()
        });
        total.merge(&played.unwrap_or_else(|failure| panic!("{failure}")));
    }
    total
}

/// Runs twelve rounds. Each proposes the client operations `wishes` to the leader and then usually
/// deposes it by transfer, partition or power cut.
fn while_leaders_change<const N: usize>(wishes: [Wish; N]) -> Stats {
    play(&Plan::calm(3, 3), |seed, world| {
        for round in 0..12u64 {
            let leader = world.await_leader(Duration::from_secs(5))?;
            for wish in wishes.clone() {
                world.host_mut().wish(wish);
                world.operate(leader);
            }
            // Wait for a varying time, so that the leader is deposed before, during or after the
            // proposed operations.
            world.run_for(Duration::from_micros((seed * 397 + round * 811) % 6_000))?;
            match (seed + round) % 4 {
                0 => world.transfer(leader, leader % 3 + 1),
                1 => world.partition(&[leader]),
                2 => world.kill(leader, Death::PowerCut)?,
                _ => {}
            }
            world.run_for(Duration::from_millis(1_500))?;
            world.heal();
        }
        Ok(())
    })
}

/// A topic is deleted and recreated between sends while the leader is being deposed. The next
/// leader must have one consistent version of the topic, never a mix of the deleted and the
/// recreated one.
#[test]
fn a_topic_is_deleted_and_made_again_while_leaders_change() {
    let send = |count| Wish::Send { topic: "orders", queue: 0, count };
    let total = while_leaders_change([
        send(2),
        Wish::Commit("orders"),
        Wish::Delete("orders"),
        send(1),
        send(3),
        Wish::Commit("orders"),
        Wish::Delete("orders"),
        Wish::Read,
        send(1),
    ]);
    println!("{total}");
    for name in ["topic deletion", "leader change", "unknown outcome", "acknowledged"] {
        assert!(total.counters.get(name).is_some_and(|times| *times >= SEEDS), "too few of {name}");
    }
}

/// Offset resets, stale commits and reset confirmations reach a leader that is being deposed. On
/// every replica, the log alone must determine the consumer group's offset and which commits count.
#[test]
fn a_group_is_put_elsewhere_while_leaders_change() {
    let send = Wish::Send { topic: "orders", queue: 0, count: 3 };
    let total = while_leaders_change([
        Wish::Group,
        send.clone(),
        Wish::CommitEnd("orders"),
        Wish::Reset("orders"),
        Wish::CommitEnd("orders"),
        Wish::TakeUp("orders"),
        Wish::CommitEnd("orders"),
        send.clone(),
        Wish::Reset("orders"),
    ]);
    println!("{total}");
    for name in ["leader change", "unknown outcome", "acknowledged"] {
        assert!(total.counters.get(name).is_some_and(|times| *times >= SEEDS), "too few of {name}");
    }
}

/// A restarted member must remember the membership changes that it saw committed. Otherwise two
/// leaders could both commit (invariant R10).
#[test]
fn a_restarted_member_remembers_committed_changes() {
    let mut plan = Plan::calm(5, 5);
    plan.tuning.hint_interval = Duration::from_secs(10);
    let total = play(&plan, |_, world| world.forgotten_change().map(drop));
    println!("{total}");
    assert!(
        total.counters.get("forgotten change").is_some_and(|times| *times >= SEEDS / 2),
        "the scenario occurred too rarely"
    );
}

/// A deposed leader must not serve reads, which could miss writes that were already acknowledged.
#[test]
fn a_deposed_leader_serves_nothing() {
    let total = play(&Plan::calm(3, 3), |_, world| world.stale_leader().map(drop));
    println!("{total}");
}
