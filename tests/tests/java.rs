//! Tests the official Java clients (5.x and 4.x) while leaders and members die. `main_paths` tests
//! them without faults.

use ledgermq_tests::peer::Library;
use ledgermq_tests::scenario::Heirs;
use ledgermq_tests::stage::Stage;
use ledgermq_tests::{filtering, replicas, scenario};

/// Filtered groups must receive exactly the matching messages when the leader dies with
/// asynchronous sends in flight.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn filtered_groups_get_exactly_what_matches_when_a_leader_dies() {
    let mut stage = Stage::legacy(Library::Java5, 1).unwrap();
    let libraries = [Library::Java5, Library::Java4];
    filtering::groups_get_exactly_what_matches_when_a_leader_dies(&mut stage, &libraries).unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Members must share a topic's queues, and take over when one of them is killed or hangs. The
/// queue locks of a dead orderly consumer must last for a minute, with any client library and even
/// across a failover. The takeover scenarios run during that minute.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn three_members_of_a_group_share_the_queues_and_two_take_over_from_a_dead_one() {
    let mut stage = scenario::impatient_stage(Library::Java5).unwrap();
    let heirs = [Library::Java5, Library::Java4, Library::Go].map(|library| {
        stage.play_on(library);
        Heirs::wait(&stage).unwrap()
    });
    stage.cluster.fail_over().unwrap();
    let libraries = [Library::Java5, Library::Java4];
    scenario::a_group_of_three_takes_over_from_a_dead_member(&mut stage, &libraries).unwrap();
    for heirs in heirs {
        heirs.inherit(&stage).unwrap();
    }
}

/// Orderly consumption must survive a failover: queue locks must outlive the leader that granted
/// them.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn ordered_consumers_keep_the_order_when_a_leader_dies_and_a_member_leaves() {
    let stage = Stage::legacy(Library::Java5, 3).unwrap();
    scenario::ordered_consumers_keep_the_order(&stage, true).unwrap();
}

/// An unmodified Java client must lose nothing across two leader deaths, with every compression
/// type.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn a_producer_and_a_consumer_live_through_the_death_of_two_leaders() {
    let mut stage = Stage::legacy(Library::Java5, 1).unwrap();
    scenario::lives_through_the_death_of_leaders(&mut stage, &[Library::Java5], 2).unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Clustering, broadcasting and pulling groups must continue when one of their leaders dies.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn every_way_of_consuming_goes_on_when_a_leader_dies() {
    let mut stage = Stage::legacy(Library::Java5, 3).unwrap();
    scenario::every_way_of_consuming_goes_on_when_a_leader_dies(&mut stage, &[Library::Java5]).unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
}

/// With several groups, no send may fail when one leader dies, and priorities must still select the
/// queue.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_producer_with_its_defaults_sees_no_call_fail_when_one_of_three_leaders_dies() {
    let mut stage = Stage::legacy(Library::Java5, 3).unwrap();
    scenario::no_call_fails_when_one_of_several_leaders_dies(&stage).unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
}

/// Orderly consumption must survive a failover with the 4.x client, which most installations still
/// run.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn ordered_consumers_of_the_client_4_keep_the_order_when_a_leader_dies() {
    let stage = Stage::legacy(Library::Java4, 1).unwrap();
    scenario::ordered_consumers_keep_the_order(&stage, true).unwrap();
}
