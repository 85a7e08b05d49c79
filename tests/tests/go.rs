//! The official Go client, v2, while leaders and members die. `main_paths` has it on a calm cluster.

use ledgermq_tests::peer::Library;
use ledgermq_tests::stage::Stage;
use ledgermq_tests::{filtering, scenario};

/// Would break: consumers that want a part of a topic, when the leader that judges their filters dies.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn filtered_go_groups_get_exactly_what_matches_when_a_leader_dies() {
    let mut stage = Stage::start(Library::Go).unwrap();
    filtering::groups_get_exactly_what_matches_when_a_leader_dies(&mut stage, &[Library::Go]).unwrap();
}

/// Would break: sharing a topic's queues, and the takeover when a member dies without a word, or hangs.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn three_go_members_share_the_queues_and_two_take_over_from_a_dead_one() {
    let mut stage = scenario::impatient_stage(Library::Go).unwrap();
    scenario::a_group_of_three_takes_over_from_a_dead_member(&mut stage, &[Library::Go]).unwrap();
}

/// Would break: the main promise for the Go client, which asks for routes every 30 s and no sooner, and for Java 4.x. Both hold
/// on to a pull for 30 s after its connection is gone, so they share the wait.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn go_and_old_java_clients_live_through_the_death_of_a_leader() {
    let mut stage = Stage::start(Library::Go).unwrap();
    scenario::lives_through_the_death_of_leaders(&mut stage, &[Library::Go, Library::Java4], 1).unwrap();
}

/// Would break: groups that share, broadcast and pull, when one of the leaders they ask dies under them. Go and Java 4.x share the
/// wait.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn every_way_of_consuming_goes_on_when_a_leader_dies() {
    let mut stage = Stage::start_with(Library::Go, 3).unwrap();
    scenario::every_way_of_consuming_goes_on_when_a_leader_dies(&mut stage, &[Library::Go, Library::Java4]).unwrap();
}

/// Would break: ordered consumption by Go programs, whose client takes its locks by requests of its own.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn ordered_go_consumers_keep_the_order_when_a_leader_dies_and_one_follows_another() {
    let stage = Stage::start_with(Library::Go, 3).unwrap();
    scenario::ordered_consumers_keep_the_order(&stage, false).unwrap();
}
