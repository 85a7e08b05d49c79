//! Scripted scenarios on the simulated group that random faults would rarely produce.

use std::time::Duration;

use ledgermq_dledger::group::{Flush, MemberChange};
use ledgermq_dledger_sim as sim;
use ledgermq_dledger_sim::queues::QueueHost;
use ledgermq_dledger_sim::{Death, Plan, SimConfig, Stats, Violation, World};

/// Runs a scenario with 20 seeds. In at least `least` of them, the script must report that it
/// reached the situation under test.
fn play(plan: &Plan, least: u32, script: impl Fn(&mut World<QueueHost>) -> Result<bool, Violation>) {
    let config = SimConfig::new("scripts/test.sh sim_scenarios");
    let mut total = Stats::default();
    let mut reached = 0;
    for seed in 1..=20 {
        let played = sim::scenario(
            seed,
            plan.clone(),
            |_, plan| QueueHost::new(plan),
            &config,
            |world| {
                reached += u32::from(script(world)?);
                world.finish()
            },
        );
        total.merge(&played.unwrap_or_else(|failure| panic!("{failure}")));
    }
    println!("{reached} times: {total}");
    assert!(reached >= least, "the scenario reached its goal only {reached} times");
}

/// A restarted member must remember the membership changes that it saw committed. Otherwise two
/// leaders of one group could both commit (invariant R10).
#[test]
fn a_restarted_member_remembers_committed_changes() {
    let mut plan = Plan::calm(5, 5);
    plan.tuning.hint_interval = Duration::from_secs(10);
    play(&plan, 18, World::forgotten_change);
}

/// A learner must not be promoted before it knows that it is a member. Otherwise the group would
/// count on the vote of a replica whose own membership does not let it vote.
#[test]
fn a_learner_that_does_not_know_it_gets_no_vote() {
    let mut plan = Plan::calm(3, 4);
    // Small messages, so that the learner does not receive the whole log at once.
    plan.tuning.message_bytes_max = 256;
    play(&plan, 15, World::unknowing_learner);
}

/// A deposed leader must not serve reads: they could miss writes that were already acknowledged.
#[test]
fn a_deposed_leader_serves_nothing() {
    play(&Plan::calm(3, 3), 3, World::stale_leader);
}

/// Acknowledged messages must survive the loss of one page cache. The replica that lost them must
/// not elect a leader together with one that never had them.
#[test]
fn a_lost_page_cache_costs_nothing_that_was_acknowledged() {
    let mut plan = Plan::calm(3, 3);
    plan.tuning.flush = Flush::Async;
    play(&plan, 15, World::lost_cache);
}

/// The leader must not count acknowledgements that a follower sent before it lost its page cache.
/// Those entries would be lost with the leader.
#[test]
fn an_old_word_of_a_restarted_follower_is_not_counted() {
    let mut plan = Plan::calm(3, 3);
    plan.tuning.flush = Flush::Async;
    play(&plan, 5, World::stale_ack);
}

/// Losing all page caches at once may lose recent entries, but the replicas must stay identical and
/// keep committing.
#[test]
fn a_loss_of_all_page_caches_leaves_one_group() {
    for nodes in [1, 3, 5] {
        let mut plan = Plan::calm(nodes, nodes);
        plan.tuning.flush = Flush::Async;
        play(&plan, 8, World::all_lose_their_caches);
    }
}

/// The only founder of a grown group must not end its doubt alone when it has lost its state.
#[test]
fn a_founder_without_its_state_does_not_count_itself_as_the_group() {
    let mut plan = cutting(1, 3);
    plan.tuning.flush = Flush::Async;
    play(&plan, 8, World::founder_in_doubt);
}

/// After a kill of all processes with async flush, every voter abstains. The group must still come
/// back with all its entries, whatever its size at birth.
#[test]
fn a_group_that_was_killed_at_once_comes_back() {
    for (birth, nodes) in [(1, 1), (1, 3), (3, 3)] {
        let mut plan = cutting(birth, nodes);
        plan.tuning.flush = Flush::Async;
        play(&plan, 20, |world| {
            let is_complete = nodes == 1 || world.grow()?;
            world.run_for(Duration::from_secs(2))?;
            (1..=nodes as u64).try_for_each(|id| world.kill(id, Death::Killed))?;
            let all_abstain = world.await_count("start in doubt", nodes as u64, Duration::from_secs(3))?;
            world.await_leader(Duration::from_secs(5))?;
            Ok(is_complete && all_abstain)
        });
    }
}

/// Two voters in doubt have lost their states. They must learn the voters from the third, which
/// cannot be elected without one of them.
#[test]
fn replicas_without_a_state_learn_the_voters_from_a_peer() {
    let mut plan = cutting(1, 3);
    plan.tuning.flush = Flush::Async;
    play(&plan, 15, |world| {
        if !world.grow()? || !world.await_count("prefix removal", 12, Duration::from_secs(20))? {
            return Ok(false);
        }
        world.stop_clients();
        world.run_for(Duration::from_secs(2))?;
        world.kill(3, Death::Killed)?;
        world.come_back_without_state(1, Death::Killed)?;
        world.come_back_without_state(2, Death::Killed)?;
        Ok(world.await_leader(Duration::from_secs(8))? == 3 && world.counted("start without a state") == 2)
    });
}

/// When all members suspect lost entries after a power cut, the group must elect a leader, but only
/// after every member has reported where its log ends.
#[test]
fn a_group_in_doubt_waits_for_all_and_goes_on() {
    play(&Plan::calm(3, 3), 20, World::all_in_doubt);
    play(&Plan::calm(5, 5), 20, World::all_in_doubt);
}

/// A group whose members all suspect lost entries must not wait for a removed member's report, even
/// if one of them missed the removal.
#[test]
fn a_group_in_doubt_does_not_wait_for_who_was_removed() {
    play(&Plan::calm(5, 5), 18, World::removed_before_doubt);
}

/// A majority must elect a new leader even if one of its members still gets heartbeats from a
/// leader that cannot commit.
#[test]
fn a_majority_leaves_a_leader_that_only_one_of_it_hears() {
    play(&Plan::calm(5, 5), 20, World::old_leader_behind_a_bridge);
}

/// A leader that cannot commit must step down, although its heartbeats are delivered and answered.
#[test]
fn a_leader_whose_appends_get_lost_makes_room_for_another() {
    play(&Plan::calm(3, 3), 20, World::leader_whose_appends_get_lost);
}

/// A member that returns from a partition must not depose the leader or keep campaigning, even
/// while its slow disk keeps it from accepting appends.
#[test]
fn who_was_cut_off_comes_back_without_an_election() {
    let mut plan = Plan::calm(3, 3);
    plan.tuning.unwritten_bytes_max = 1 << 10;
    play(&plan, 20, |world| {
        let leader = world.await_leader(Duration::from_secs(4))?;
        let cut_off = leader % 3 + 1;
        world.partition(&[cut_off]);
        world.run_for(Duration::from_secs(5))?;
        world.stall_disk(cut_off, Duration::from_secs(2));
        world.heal();
        world.run_for(Duration::from_secs(3))?;
        let Some((goal, _)) = world.indexes(leader) else { return Ok(false) };
        Ok(world.await_applied(cut_off, goal, Duration::from_secs(2))? && world.leaders() == 1)
    });
}

/// A deposed leader that dies while truncating its uncommitted entries must not restart with them
/// as committed, or with a commit index beyond its log.
#[test]
fn a_deposed_leader_dies_while_it_gives_its_entries_up() {
    let mut plan = Plan::calm(3, 3);
    plan.die_in_cut(2);
    play(&plan, 15, |world| {
        for _ in 0..4 {
            let leader = world.await_leader(Duration::from_secs(4))?;
            world.run_for(Duration::from_millis(100))?;
            world.partition(&[leader]);
            (0..8).for_each(|_| world.operate(leader));
            world.run_for(Duration::from_secs(2))?;
            world.heal();
            world.run_for(Duration::from_millis(500))?;
        }
        Ok(world.counted("conflict truncation") > 0 && world.counted("power cut") > 0)
    });
}

/// A leader with a damaged log must still replicate the whole log to a new member, even while a
/// member that could repair the damage leaves the group.
#[test]
fn members_change_while_a_log_is_damaged() {
    let mut plan = Plan::calm(3, 4);
    plan.segment_size = 16 << 10;
    plan.rot();
    // Disable the cache, so that the leader must read from disk what it sends.
    plan.tuning.cache_bytes_max = 0;
    play(&plan, 15, World::damage_before_a_new_member);
}

/// Returns a plan in which the log's prefix is deleted early, even if members lag.
fn cutting(birth: usize, nodes: usize) -> Plan {
    let mut plan = Plan::calm(birth, nodes);
    plan.segment_size = 16 << 10;
    plan.retention = true;
    plan.burst_max = 6;
    plan.tuning.lag_hold_bytes = 8 << 10;
    plan.tuning.lag_hold = Duration::from_millis(500);
    plan.tuning.snapshot_patience = Duration::from_millis(800);
    plan.tuning.snapshot_linger = Duration::from_millis(500);
    plan
}

/// Isolates a follower until the entries that it needs are deleted, then reconnects it. Returns the
/// leader and that follower.
fn left_behind(world: &mut World<QueueHost>) -> Result<(u64, u64), Violation> {
    let leader = world.await_leader(Duration::from_secs(4))?;
    world.run_for(Duration::from_millis(300))?;
    let lost = leader % 3 + 1;
    world.partition(&[lost]);
    world.run_for(Duration::from_secs(5))?;
    world.heal();
    Ok((world.newest_leader().unwrap_or(leader), lost))
}

/// A follower that needs deleted entries must catch up by snapshot, even under load.
#[test]
fn a_follower_behind_the_log_takes_a_snapshot_under_load() {
    play(&cutting(3, 3), 18, |world| {
        left_behind(world)?;
        world.await_count("snapshot installed", 1, Duration::from_secs(5))
    });
}

/// A receiver that dies during a snapshot must neither accept a partial snapshot nor lose its old
/// state.
#[test]
fn a_taker_dies_within_a_snapshot() {
    a_taker_dies_after(&[4_000]);
}

#[test]
#[ignore = "drill: a series of faults"]
fn a_taker_dies_at_any_moment_of_a_snapshot() {
    a_taker_dies_after(&[0, 300, 1_000, 2_000, 4_000, 8_000, 15_000, 30_000]);
}

fn a_taker_dies_after(delays_us: &[u64]) {
    for (n, death) in [Death::Killed, Death::PowerCut].into_iter().enumerate() {
        for &delay in delays_us {
            let mut plan = cutting(3, 3);
            plan.die_in_install(n as u32 * 2);
            play(&plan, 18, |world| {
                let (leader, taker) = left_behind(world)?;
                if !world.await_count("pull begun", 1, Duration::from_secs(5))? {
                    return Ok(false);
                }
                let Some((goal, _)) = world.indexes(leader) else { return Ok(false) };
                world.run_for(Duration::from_micros(delay))?;
                world.kill(taker, death)?;
                // Wait for the applied index, not for the counter of installed snapshots: that
                // counter misses an install that completes during a restart.
                world.await_applied(taker, goal, Duration::from_secs(15))
            });
        }
    }
}

/// When the snapshot sender dies, the receiver must neither keep waiting for it nor mix the files
/// of two senders.
#[test]
fn a_giver_dies_in_the_middle_of_a_pull() {
    play(&cutting(3, 3), 15, |world| {
        let (snapshot_source, _) = left_behind(world)?;
        if !world.await_count("pull begun", 1, Duration::from_secs(5))? {
            return Ok(false);
        }
        world.run_for(Duration::from_millis(3))?;
        world.kill(snapshot_source, Death::PowerCut)?;
        world.await_count("snapshot installed", 1, Duration::from_secs(10))
    });
}

/// The leader must retry a lost snapshot instead of assuming that the member is still installing
/// it.
#[test]
fn a_snapshot_is_lost_on_its_way() {
    play(&cutting(3, 3), 15, |world| {
        let (_, taker) = left_behind(world)?;
        if !world.await_count("pull begun", 1, Duration::from_secs(5))? {
            return Ok(false);
        }
        world.partition(&[taker]);
        world.run_for(Duration::from_secs(4))?;
        world.heal();
        world.await_count("snapshot installed", 1, Duration::from_secs(8))
    });
}

/// A replica whose log consists only of a snapshot must be able to restart, lead, and send the
/// snapshot on with the right term and tail.
#[test]
fn who_has_nothing_but_a_snapshot_starts_again_and_gives_it_on() {
    play(&cutting(5, 5), 15, |world| {
        let leader = world.await_leader(Duration::from_secs(4))?;
        let [first, second] = [leader % 5 + 1, (leader + 1) % 5 + 1];
        world.partition(&[first]);
        world.partition(&[second]);
        world.run_for(Duration::from_secs(5))?;
        world.stop_clients();
        world.run_for(Duration::from_millis(500))?;
        world.heal();
        world.partition(&[second]);
        if !world.await_count("snapshot installed", 1, Duration::from_secs(5))? {
            return Ok(false);
        }
        world.kill(first, Death::PowerCut)?;
        world.run_for(Duration::from_secs(3))?;
        let Some(leader) = world.newest_leader() else { return Ok(false) };
        world.transfer(leader, first);
        world.run_for(Duration::from_millis(200))?;
        let leads = world.newest_leader() == Some(first);
        world.heal();
        Ok(leads && world.await_count("snapshot installed", 2, Duration::from_secs(8))?)
    });
}

/// An empty replica must be able to join a group whose log prefix has been deleted.
#[test]
fn an_empty_replica_joins_behind_the_beginning_of_the_log() {
    play(&cutting(3, 4), 15, |world| {
        let leader = world.await_leader(Duration::from_secs(4))?;
        if !world.await_count("prefix removal", 3, Duration::from_secs(12))? {
            return Ok(false);
        }
        let leader = world.newest_leader().unwrap_or(leader);
        world.add_learner(leader, 4);
        let there = world.await_count("snapshot installed", 1, Duration::from_secs(8))?;
        world.run_for(Duration::from_millis(500))?;
        if let Some(leader) = world.newest_leader() {
            world.change_members(leader, &[MemberChange::Promote(4)]);
        }
        world.run_for(Duration::from_millis(500))?;
        Ok(there)
    });
}

/// A second snapshot must not corrupt the installation of a first one that is not yet on disk.
#[test]
fn a_second_snapshot_comes_before_the_first_is_persisted() {
    play(&cutting(3, 3), 10, |world| {
        let (_, taker) = left_behind(world)?;
        if !world.await_count("snapshot stepped", 1, Duration::from_secs(6))? {
            return Ok(false);
        }
        world.stall_disk(taker, Duration::from_secs(4));
        world.run_for(Duration::from_secs(5))?;
        world.await_count("snapshot installed", 1, Duration::from_secs(8))
    });
}

/// A replica whose state was deleted must recover by snapshot when its log no longer starts at the
/// first entry.
#[test]
fn a_replica_without_its_state_takes_anothers() {
    play(&cutting(3, 3), 15, |world| {
        world.await_leader(Duration::from_secs(4))?;
        if !world.await_count("prefix removal", 3, Duration::from_secs(12))? {
            return Ok(false);
        }
        let Some(leader) = world.newest_leader() else { return Ok(false) };
        world.come_back_without_state(leader % 3 + 1, Death::Killed)?;
        if !world.await_count("start without a state", 1, Duration::from_secs(2))? {
            return Ok(false);
        }
        world.await_count("snapshot installed", 1, Duration::from_secs(8))
    });
}

/// A replica that has lost its applied state may request a snapshot beyond the commit index. The
/// leader must not keep replacing its checkpoint because of that request while another member is
/// downloading the checkpoint. Nothing commits until the downloading member has caught up.
#[test]
fn who_asks_for_too_much_takes_no_snapshot_away_from_another() {
    let mut plan = cutting(3, 3);
    // Delay the network so that a snapshot transfer outlasts the heartbeat interval. The snapshot
    // request is repeated at each heartbeat.
    plan.delay(Duration::from_millis(20)..Duration::from_millis(40));
    play(&plan, 15, |world| {
        let first = world.await_leader(Duration::from_secs(4))?;
        world.run_for(Duration::from_millis(300))?;
        let behind = first % 3 + 1;
        world.partition(&[behind]);
        world.run_for(Duration::from_secs(5))?;
        let Some(leader) = world.newest_leader().filter(|leader| *leader != behind) else { return Ok(false) };
        world.come_back_without_state(6 - leader - behind, Death::Killed)?;
        world.kill(leader, Death::Killed)?;
        if !world.await_count("start without a state", 1, Duration::from_secs(4))? {
            return Ok(false);
        }
        world.heal();
        world.await_count("snapshot installed", 2, Duration::from_secs(10))
    });
}

/// A replica whose state is ahead of its log after a lost page cache must start and recover by
/// snapshot.
#[test]
fn a_state_ahead_of_a_log_that_begins_later_gives_way_to_anothers() {
    let mut plan = cutting(3, 3);
    plan.tuning.flush = Flush::Async;
    play(&plan, 1, |world| {
        world.await_leader(Duration::from_secs(4))?;
        if !world.await_count("prefix removal", 3, Duration::from_secs(12))? {
            return Ok(false);
        }
        let Some(leader) = world.newest_leader() else { return Ok(false) };
        world.come_back_without_state(leader % 3 + 1, Death::PowerCut)?;
        if !world.await_count("start without a state", 1, Duration::from_secs(2))? {
            return Ok(false);
        }
        world.await_count("snapshot installed", 1, Duration::from_secs(8))
    });
}

/// A member that is down must not block log deletion permanently, even under a new leader that has
/// never had contact with it.
#[test]
fn a_new_leader_does_not_wait_for_a_member_that_is_gone() {
    let mut plan = cutting(3, 3);
    plan.tuning.lag_hold = Duration::from_secs(3_600);
    play(&plan, 18, |world| {
        let leader = world.await_leader(Duration::from_secs(4))?;
        world.run_for(Duration::from_millis(300))?;
        world.partition(&[leader % 3 + 1]);
        world.run_for(Duration::from_millis(300))?;
        world.kill(leader, Death::Killed)?;
        let goes_on = world.await_count("prefix removal", 8, Duration::from_secs(15))?;
        world.heal();
        Ok(goes_on && world.await_count("snapshot installed", 1, Duration::from_secs(8))?)
    });
}
