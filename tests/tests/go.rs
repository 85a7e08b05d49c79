//! Tests the official Go client (v2) while leaders and members die. `main_paths` tests it without
//! faults.

use ledgermq_tests::peer::Library;
use ledgermq_tests::stage::Stage;
use ledgermq_tests::{filtering, scenario};

/// Go consumer groups with filters must receive exactly the matching messages when the leader dies.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn filtered_go_groups_get_exactly_what_matches_when_a_leader_dies() {
    let mut stage = Stage::legacy(Library::Go, 1).unwrap();
    filtering::groups_get_exactly_what_matches_when_a_leader_dies(&mut stage, &[Library::Go]).unwrap();
}

/// Members must share a topic's queues, and take over when one of them is killed or hangs.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn three_go_members_share_the_queues_and_two_take_over_from_a_dead_one() {
    let mut stage = scenario::impatient_stage(Library::Go).unwrap();
    scenario::a_group_of_three_takes_over_from_a_dead_member(&mut stage, &[Library::Go]).unwrap();
}

/// Go and Java 4 clients must lose nothing when the leader dies. The Go client polls routes only
/// every 30 s. Both clients keep waiting on a pull for 30 s after the connection is gone, so they
/// share one test to save time.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn go_and_old_java_clients_live_through_the_death_of_a_leader() {
    let mut stage = Stage::legacy(Library::Go, 1).unwrap();
    scenario::lives_through_the_death_of_leaders(&mut stage, &[Library::Go, Library::Java4], 1).unwrap();
}

/// Clustering, broadcasting and pulling groups must continue when one of their leaders dies. Go and
/// Java 4 share one run to save time.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn every_way_of_consuming_goes_on_when_a_leader_dies() {
    let mut stage = Stage::legacy(Library::Go, 3).unwrap();
    scenario::every_way_of_consuming_goes_on_when_a_leader_dies(&mut stage, &[Library::Go, Library::Java4]).unwrap();
}

/// Orderly Go consumers must keep the order across a failover. The Go client builds its lock
/// requests differently.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn ordered_go_consumers_keep_the_order_when_a_leader_dies_and_one_follows_another() {
    let stage = Stage::legacy(Library::Go, 3).unwrap();
    scenario::ordered_consumers_keep_the_order(&stage, false).unwrap();
}
