//! Scenarios with exact expectations, on the simulated cluster without faults of its own.

mod sites;

use std::time::Instant;

use crate::sim::world::{LARGE_DISK_BYTES, SEGMENT_BYTES, World};
use crate::*;

const THREE_ZONES: [Option<&str>; 3] = [Some("a"), Some("b"), Some("c")];
const NO_ZONES: [Option<&str>; 3] = [None; 3];
const N1: &str = "n001:1";
const N2: &str = "n002:1";
const N3: &str = "n003:1";
const N4: &str = "n004:1";

/// Returns a settled cluster of `founders`, which `joiners` have joined at once.
fn cluster(founders: &[Option<&str>], joiners: &[Option<&str>], group_bytes: &[u64]) -> World {
    let mut world = World::new(1, founders, group_bytes);
    joiners.iter().for_each(|zone| _ = world.join(*zone, LARGE_DISK_BYTES));
    world.order(&Order::Set { voters: None, replace_after_ms: Some(40_000), copy_bytes_per_second: None }).unwrap();
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    world.settle(25).unwrap();
}

fn set_voters(voters: usize) -> Order {
    Order::Set { voters: Some(voters), replace_after_ms: None, copy_bytes_per_second: None }
}

fn remove(node: &str) -> Order {
    Order::RemoveNode(node.to_owned())
}

fn retire(group: &str, drains: bool) -> Order {
    Order::RetireGroup { group: group.to_owned(), drains }
}

fn set_balancing(world: &mut World, balancing: Balancing) {
    let layout = Layout { balancing, ..(*world.layout()).clone() };
    world.layouts.push(layout.into());
}

fn replica_counts(world: &World) -> Vec<usize> {
    world.machines.values().map(|machine| machine.replicas.len()).collect()
}

fn leader_counts(world: &World) -> Vec<usize> {
    let leads = |it: &ReplicaReport| world.rafts[&it.group].leader == Some(it.raft_id);
    world.machines.values().map(|machine| machine.replicas.iter().filter(|it| leads(&it.report)).count()).collect()
}

fn moves(world: &World) -> u64 {
    world.counts.iter().filter(|(event, _)| event.starts_with("move for")).map(|(_, count)| count).sum()
}

fn kinds(world: &World) -> Vec<FindingKind> {
    let mut kinds: Vec<_> = findings(&world.layout(), &world.reports).iter().map(|finding| finding.kind).collect();
    kinds.dedup();
    kinds
}

#[test]
fn a_newborn_cluster_keeps_its_first_layout() {
    let mut world = World::new(1, &NO_ZONES, &[500; 3]);
    settle(&mut world);
    assert_eq!(world.layouts.len(), 1);
    let layout = world.layout();
    let leaders: Vec<_> = layout.groups.values().map(|group| group.preferred_leader.as_deref()).collect();
    assert_eq!((&layout.balancing, leaders), (&Balancing::On, vec![Some(N1), Some(N2), Some(N3)]));
    assert_eq!(kinds(&world), []);
    assert_eq!(serde_json::from_str::<Layout>(&serde_json::to_string(&*layout).unwrap()).unwrap(), *layout);
}

#[test]
fn only_a_new_cluster_with_folders_balances_from_the_start() {
    let mut world = World::new(1, &[None; 5], &[500]);
    assert_eq!(first_layout(&world.reports, true).settings.voters, 5);
    let upgraded = first_layout(&world.reports, false);
    assert_eq!((upgraded.balancing, upgraded.settings.voters), (Balancing::Off, 3));
    assert_eq!(upgraded.groups["broker-a"].preferred_leader, None);
    world.machine(N2).folder = None;
    world.hear();
    assert_eq!(first_layout(&world.reports, true).balancing, Balancing::Off);
}

#[test]
fn three_more_nodes_relieve_each_old_disk() {
    let sizes: [(&[u64], u64); 5] = [
        (&[1_000; 3], 70),
        (&[400, 1_600, 1_000], 70),
        (&[1_000; 6], 60),
        (&[1_010, 990, 1_020, 1_000, 970, 1_030], 60),
        (&[200, 300, 400, 1_500, 2_000, 1_000], 60),
    ];
    for (zones, (group_bytes, percent)) in [NO_ZONES, THREE_ZONES].iter().flat_map(|it| sizes.map(|size| (it, size))) {
        let world = cluster(zones, zones, group_bytes);
        for old in world.machines.values().take(3) {
            let bytes: u64 = old.replicas.iter().map(|replica| replica.report.bytes).sum();
            assert!(bytes * 100 <= group_bytes.iter().sum::<u64>() * percent, "{zones:?} {group_bytes:?}: {bytes}");
        }
        assert_eq!(moves(&world), group_bytes.len() as u64 / 2 * 3, "{zones:?} {group_bytes:?}");
    }
}

#[test]
fn six_groups_on_six_nodes_give_each_three_replicas_and_one_leader() {
    let mut one_by_one = cluster(&THREE_ZONES, &[], &[1_000; 6]);
    for zone in THREE_ZONES {
        one_by_one.join(zone, LARGE_DISK_BYTES);
        settle(&mut one_by_one);
    }
    let mut added_later = cluster(&THREE_ZONES, &THREE_ZONES, &[1_000; 3]);
    added_later.order(&Order::AddGroups(next_group_names(&added_later.layout(), 3))).unwrap();
    settle(&mut added_later);
    for world in [cluster(&THREE_ZONES, &THREE_ZONES, &[1_000; 6]), one_by_one, added_later] {
        assert_eq!((replica_counts(&world), leader_counts(&world), kinds(&world)), (vec![3; 6], vec![1; 6], vec![]));
        for replica in world.machines.values().flat_map(|machine| &machine.replicas) {
            assert_eq!(Some(replica.slot), names::usual_slot(&replica.report.group));
        }
    }
}

#[test]
fn the_forecast_names_the_moves_that_follow() {
    let mut world = cluster(&THREE_ZONES, &[], &[1_000; 6]);
    world.order(&Order::Pause).unwrap();
    THREE_ZONES.iter().for_each(|zone| _ = world.join(*zone, LARGE_DISK_BYTES));
    settle(&mut world);
    assert_eq!((forecast(&world.layout(), &world.reports), kinds(&world)), (vec![], vec![FindingKind::Paused]));
    world.order(&Order::Resume).unwrap();
    let transfers = forecast(&world.layout(), &world.reports);
    assert_eq!(transfers.iter().map(|transfer| transfer.missing_bytes).sum::<u64>(), 9_000);
    settle(&mut world);
    assert_eq!(moves(&world), transfers.len() as u64);
}

#[test]
fn a_pause_keeps_a_move_off_a_node_that_is_removed() {
    let mut world = cluster(&THREE_ZONES, &[], &[1_000; 3]);
    world.join(Some("a"), LARGE_DISK_BYTES);
    let under_way = |world: &World| world.layout().groups.values().filter(|it| !it.newcomers().is_empty()).count();
    let deadline = world.now + 100;
    while under_way(&world) == 0 {
        assert!(world.now < deadline, "no move begins");
        world.tick().unwrap();
    }
    [remove("n001"), Order::Pause].iter().for_each(|order| world.order(order).unwrap());
    assert_eq!(under_way(&world), 1);
    settle(&mut world);
    assert_eq!(moves(&world), 3);
}

#[test]
fn a_single_node_grows_to_three_voters_and_shrinks_again() {
    let mut world = cluster(&[None], &[], &[500; 2]);
    assert_eq!(kinds(&world), []);
    for expected in [vec![2, 2], vec![2, 2, 2]] {
        world.join(None, LARGE_DISK_BYTES);
        settle(&mut world);
        assert_eq!(replica_counts(&world), expected);
    }
    assert_eq!(world.order(&remove("n001")), Err(Refusal::TooFewNodes { voters: 3, nodes: 2 }));
    [set_voters(1), remove("n001"), remove("n002")].iter().for_each(|order| world.order(order).unwrap());
    settle(&mut world);
    assert_eq!(replica_counts(&world), [0, 0, 2]);
}

#[test]
fn a_node_is_removed_while_balancing_is_off_and_forgotten_once_it_is_silent() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 3]);
    set_balancing(&mut world, Balancing::Off);
    world.join(None, LARGE_DISK_BYTES);
    settle(&mut world);
    assert_eq!(replica_counts(&world), [3, 3, 3, 0]);
    world.order(&remove(N2)).unwrap();
    assert_eq!(world.order(&remove(N3)), Err(Refusal::TooFewNodes { voters: 3, nodes: 2 }));
    settle(&mut world);
    assert_eq!(replica_counts(&world), [3, 0, 3, 3]);
    assert!(world.layout().groups.values().all(|group| group.preferred_leader.is_none()));
    world.stop(N2, u64::MAX);
    settle(&mut world);
    assert_eq!((world.layout().nodes.len(), kinds(&world)), (3, vec![]));
}

#[test]
fn impossible_orders_are_refused() {
    let mut world = cluster(&THREE_ZONES, &[], &[1_000; 2]);
    world.join(Some("a"), 1_000);
    world.join(Some("b"), LARGE_DISK_BYTES);
    world.machine("n005:1").folder = None;
    world.raft("broker-b").has_unread = true;
    settle(&mut world);
    let add = |names: &[&str]| Order::AddGroups(names.iter().map(|name| (*name).to_owned()).collect());
    let before = world.layout();
    for (order, words) in [
        (remove("n009"), "no node n009"),
        (remove("n001"), "n004: too little free disk space"),
        (remove("n002"), "n005: the config fixes the replicas"),
        (remove("n003"), "add a node in the zone of n003"),
        (set_voters(0), "choose 1 to 7"),
        (set_voters(7), "would have 5"),
        (Order::Set { voters: Some(1), replace_after_ms: None, copy_bytes_per_second: Some(0) }, "would never end"),
        (add(&["a b"]), "no broker name"),
        (add(&["new", "Broker-B"]), "Broker-B is taken"),
        (add(&["new", "new"]), "new is taken"),
        (Order::AddGroups(next_group_names(&before, 20)), "no free ports"),
        (retire("broker-a", true), "acl move"),
        (retire("broker-b", false), "still holds 12 unread messages"),
        (retire("broker-x", false), "no Raft group broker-x"),
    ] {
        let refusal = world.order(&order).unwrap_err().to_string();
        assert!(refusal.contains(words), "{order:?}: {refusal}");
    }
    assert_eq!(world.layout(), before);
    assert_eq!(kinds(&world), [FindingKind::Uneven]);
}

/// Two operators choose the same free name. Both would otherwise believe in a group of their own.
#[test]
fn only_a_repeated_order_may_add_the_same_group() {
    let (world, order) = (cluster(&NO_ZONES, &[], &[500]), Order::AddGroups(vec!["new".to_owned()]));
    let add = |layout: &Layout, mut id: u128| {
        let mut next_id = || {
            id += 1;
            id
        };
        decide(layout, &world.reports, OrderingGroup { name: "broker-a", level: LAYOUT_LEVEL }, &order, &mut next_id)
    };
    let added = add(&world.layout(), 100).unwrap();
    assert_eq!(add(&added, 100).as_ref(), Ok(&added));
    assert_eq!(add(&added, 200), Err(Refusal::NameTaken("new".to_owned())));
}

/// A new group must neither end the way back to the old release, nor undo a finished upgrade.
#[test]
fn a_new_group_gets_the_level_of_the_cluster_if_its_founders_support_it() {
    let world = cluster(&NO_ZONES, &[], &[500, 500]);
    let founding_level = |ordering_level: u32, program_levels: [Option<u32>; 3]| {
        let mut reports = world.reports.clone();
        for (heard, program_level) in reports.nodes.values_mut().zip(program_levels) {
            heard.report.program_level = program_level;
        }
        let order = Order::AddGroups(vec!["new".to_owned()]);
        let mut ids = 1..;
        let ordering = OrderingGroup { name: "broker-a", level: ordering_level };
        let layout = decide(&world.layout(), &reports, ordering, &order, &mut || ids.next().unwrap()).unwrap();
        layout.groups["new"].founding_level
    };
    assert_eq!(founding_level(4, [Some(4); 3]), Some(4));
    assert_eq!(founding_level(4, [Some(5); 3]), Some(4));
    assert_eq!(founding_level(3, [Some(4); 3]), None);
    assert_eq!(founding_level(4, [Some(4), Some(4), None]), None);
}

#[test]
fn two_removals_together_cannot_empty_a_zone() {
    let mut world = cluster(&THREE_ZONES, &[Some("b"), Some("c")], &[500]);
    world.order(&remove(N2)).unwrap();
    assert!(matches!(world.order(&remove(N4)), Err(Refusal::TooFewZones { .. })));
}

#[test]
fn a_node_stays_while_its_group_has_no_majority() {
    let mut world = cluster(&NO_ZONES, &NO_ZONES, &[500; 2]);
    let members: Vec<String> = world.rafts["broker-b"].members.iter().map(|member| member.node.clone()).collect();
    members[1..].iter().for_each(|node| world.stop(node, 1_000));
    settle(&mut world);
    assert!(matches!(world.order(&remove(&members[0])), Err(Refusal::NoMajority { .. })));
    assert_eq!(kinds(&world)[..2], [FindingKind::ManySilent, FindingKind::SilentNode]);

    world.stop(&members[0], 1_000);
    settle(&mut world);
    assert_eq!(kinds(&world)[0], FindingKind::VanishedGroup);
    assert_eq!(world.order(&retire("broker-b", true)), Err(Refusal::NoLeader("broker-b".to_owned())));
    members.iter().for_each(|node| world.order(&remove(node)).unwrap());
    world.order(&retire("broker-b", false)).unwrap();
    settle(&mut world);
    assert_eq!((world.layout().nodes.len(), kinds(&world)), (3, vec![]));
}

/// Only its leader could remove the learner, and the other groups wait for a lost group.
#[test]
fn a_lost_group_with_a_learner_can_be_given_up() {
    let mut world = cluster(&NO_ZONES, &NO_ZONES, &[500; 2]);
    world.order(&Order::Pause).unwrap();
    world.note("by hand", "");
    let standby = world.join(None, LARGE_DISK_BYTES);
    settle(&mut world);
    world.add_by_hand("broker-b", &standby, false);
    settle(&mut world);
    let members: Vec<String> = world.rafts["broker-b"].members.iter().map(|member| member.node.clone()).collect();
    assert!(members.contains(&standby));
    members.iter().for_each(|node| world.stop(node, 1_000));
    settle(&mut world);
    members.iter().for_each(|node| world.order(&remove(node)).unwrap());
    world.order(&retire("broker-b", false)).unwrap();
    assert_eq!(world.layout().groups["broker-b"].state, GroupState::Retired);
}

#[test]
fn a_draining_group_is_deleted_once_it_is_empty_and_its_name_stays_taken() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 2]);
    world.raft("broker-b").has_unread = true;
    world.order(&retire("broker-b", true)).unwrap();
    settle(&mut world);
    assert_eq!(replica_counts(&world), [2; 3]);
    world.raft("broker-b").has_unread = false;
    settle(&mut world);
    assert_eq!(replica_counts(&world), [1; 3]);
    let names = next_group_names(&world.layout(), 26);
    assert_eq!([&names[0], &names[23], &names[24], &names[25]], ["broker-c", "broker-z", "broker-aa", "broker-ab"]);
}

#[test]
fn a_silent_node_is_replaced_only_after_its_time_and_never_from_another_zone() {
    let mut world = cluster(&THREE_ZONES, &[Some("a")], &[500; 2]);
    let before = moves(&world);
    world.stop(N3, u64::MAX);
    settle(&mut world);
    assert_eq!((moves(&world), kinds(&world)), (before, vec![FindingKind::SilentNode, FindingKind::LostReplica]));
    world.join(Some("c"), LARGE_DISK_BYTES);
    // A new balancer does not know for how long the node has been silent.
    world.reports = Reports::default();
    (0..15).for_each(|_| world.tick().unwrap());
    assert_eq!(moves(&world), before);
    settle(&mut world);
    assert_eq!(replica_counts(&world)[4], 2);
}

#[test]
fn a_wiped_node_gets_its_replicas_back() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 3]);
    world.wipe(N2);
    settle(&mut world);
    assert_eq!((replica_counts(&world), leader_counts(&world), kinds(&world)), (vec![3; 3], vec![1; 3], vec![]));
}

/// The node could never create the second replica, and the group would make no other move.
#[test]
fn a_move_ends_when_the_replica_that_it_replaces_turns_up() {
    let mut world = cluster(&NO_ZONES, &[], &[500]);
    let replica = world.machine(N2).replicas.remove(0);
    world.tick().unwrap();
    assert!(world.layout().groups["broker-a"].moving.is_some());
    world.machine(N2).replicas.push(replica);
    settle(&mut world);
    assert_eq!((forecast(&world.layout(), &world.reports), world.rafts["broker-a"].members.len()), (vec![], 3));
}

/// A node with few slots that has just lost a replica must not make a removal fail.
#[test]
fn a_move_waits_for_a_resting_slot() {
    let mut world = cluster(&NO_ZONES, &[None], &[500]);
    let report = &mut world.reports.nodes.get_mut(N4).unwrap().report;
    (report.free_slots, report.resting_slots) = (Vec::new(), 1);
    world.order(&remove(N2)).unwrap();
    assert_eq!(plan(&world.layout(), &world.reports, &mut || 0).groups["broker-a"].moving, None);
    settle(&mut world);
    assert_eq!(replica_counts(&world), [1, 0, 1, 1]);
}

/// A firewall can let a node report, and still keep the leaders from its replicas.
#[test]
fn a_move_to_a_node_that_the_leader_cannot_reach_ends() {
    let mut world = cluster(&NO_ZONES, &[], &[500]);
    world.join(None, LARGE_DISK_BYTES);
    world.machine(N4).is_walled_off = true;
    world.tick().unwrap();
    world.order(&remove(N2)).unwrap();
    world.settle(40).unwrap();
    assert_eq!(kinds(&world), [FindingKind::StuckRemoval, FindingKind::RefusedReplica]);
    world.join(None, LARGE_DISK_BYTES);
    settle(&mut world);
    assert_eq!(replica_counts(&world), [1, 0, 1, 0, 1]);
}

#[test]
fn a_move_for_balance_gives_way_to_a_repair() {
    let mut world = cluster(&NO_ZONES, &[], &[100_000; 2]);
    world.join(None, LARGE_DISK_BYTES);
    world.tick().unwrap();
    let layout = world.layout();
    let (name, group) = layout.groups.iter().find(|(_, group)| group.moving.is_some()).unwrap();
    let stays = |it: &&Member| Some(it.raft_id) != group.moving.as_ref().unwrap().leaves;
    world.stop(&group.members.iter().rfind(stays).unwrap().node, u64::MAX);
    (0..50).for_each(|_| world.tick().unwrap());
    assert_eq!(world.layout().groups[name].moving.as_ref().unwrap().reason, Reason::SilentNode);
}

/// Such a group would refuse the sends of its keys, and never become empty.
#[test]
fn a_group_with_an_ordered_topic_does_not_drain() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 2]);
    world.raft("broker-b").bound_topics = vec!["Orders".to_owned()];
    world.tick().unwrap();
    let refusal = world.order(&retire("broker-b", true)).unwrap_err().to_string();
    assert!(refusal.contains("(Orders)") && refusal.contains("topic leave TOPIC --broker broker-b"), "{refusal}");
}

/// No advice may cost a history unannounced. A drain deletes none, and stays allowed.
#[test]
fn a_group_with_a_history_says_that_it_cannot_retire() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 2]);
    world.raft("broker-b").histories = [("Ledger".to_owned(), 173)].into();
    for (bound_topics, drains) in [(vec!["Ledger".to_owned()], true), (Vec::new(), false)] {
        world.raft("broker-b").bound_topics = bound_topics;
        world.tick().unwrap();
        let refusal = world.order(&retire("broker-b", drains)).unwrap_err().to_string();
        assert!(refusal.contains("cannot be retired without losing the history of Ledger (173 messages)"), "{refusal}");
    }
    world.order(&retire("broker-b", true)).unwrap();
}

#[test]
fn a_node_that_cannot_create_a_replica_is_tried_again_only_on_resume() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 3]);
    world.join(None, LARGE_DISK_BYTES);
    world.machine(N4).refuses = true;
    settle(&mut world);
    assert_eq!((moves(&world), kinds(&world)), (3, vec![FindingKind::RefusedReplica]));
    world.machine(N4).refuses = false;
    world.order(&Order::Resume).unwrap();
    settle(&mut world);
    assert_eq!(replica_counts(&world)[3], 2);
}

#[test]
fn a_full_disk_gives_a_replica_away_although_the_counts_are_even() {
    let mut world = cluster(&NO_ZONES, &[None], &[1_000; 4]);
    assert_eq!(replica_counts(&world), [3; 4]);
    world.machine(N1).disk_bytes = 3 * (1_000 + 6 * SEGMENT_BYTES);
    settle(&mut world);
    assert_eq!((replica_counts(&world)[0], world.counts["move for disk space"]), (2, 1));
}

/// A new replica takes its reserve from the node's space. A planner that forgets this fills a small
/// disk for balance, and then relieves it again, for ever.
#[test]
fn no_replica_moves_to_and_from_a_small_disk() {
    for disk_bytes in (600..3_000).step_by(50) {
        let mut world = cluster(&NO_ZONES, &[], &[300; 6]);
        world.join(None, disk_bytes);
        settle(&mut world);
        assert_eq!(world.counts.get("move for disk space"), None, "{disk_bytes} bytes");
    }
}

#[test]
fn a_change_by_hand_pauses_the_balancer_but_a_replacement_does_not() {
    let mut world = cluster(&NO_ZONES, &[], &[500]);
    world.note("by hand", "");
    world.wipe(N2);
    world.add_by_hand("broker-a", N2, false);
    settle(&mut world);
    let members = &mut world.raft("broker-a").members;
    members.remove(1);
    members[2].votes = true;
    settle(&mut world);
    assert_eq!((&world.layout().balancing, moves(&world)), (&Balancing::On, 0));

    world.raft("broker-a").members.remove(1);
    settle(&mut world);
    assert_eq!((moves(&world), kinds(&world)), (0, vec![FindingKind::TooFewVoters, FindingKind::Paused]));
    world.order(&Order::Resume).unwrap();
    world.join(None, LARGE_DISK_BYTES);
    settle(&mut world);
    let spare = world.machines.iter().find(|(_, machine)| machine.replicas.is_empty()).unwrap().0.clone();
    world.add_by_hand("broker-a", &spare, false);
    settle(&mut world);
    assert_eq!(kinds(&world), [FindingKind::Paused]);
    assert!(matches!(world.order(&remove(&spare)), Err(Refusal::HoldsLearner { .. })));
}

/// The replicas of the old group may hold the only copy of some messages.
#[test]
fn a_recovered_group_is_taken_over_and_its_old_replicas_stay() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 2]);
    world.note("by hand", "");
    let (old_view, id) = (world.reports.clone(), world.uuid());
    let raft = world.raft("broker-b");
    raft.id = id;
    raft.members.retain(|member| member.node == N2);
    world.machine(N2).replicas[1].report.group_id = id;
    settle(&mut world);
    let layout = world.layout();
    assert_eq!((layout.groups["broker-b"].id, layout.groups["broker-b"].members.len()), (id, 1));
    assert_eq!(
        (replica_counts(&world), kinds(&world)),
        (vec![2; 3], vec![FindingKind::TooFewVoters, FindingKind::Paused])
    );
    assert_eq!(plan(&layout, &old_view, &mut || 0).groups["broker-b"].id, id);
}

#[test]
fn a_rejoined_group_is_filled_up_although_many_nodes_are_silent() {
    let mut world = cluster(&NO_ZONES, &[None; 2], &[500; 5]);
    let (mut layout, id) = ((*world.layout()).clone(), crate::rejoined_id(world.uuid()));
    let nodes = Vec::from_iter(layout.groups["broker-a"].members.iter().map(|member| member.node.clone()));
    let mut view = world.reports.views(&layout)["broker-a"].clone();
    view.members.retain(|member| member.node == nodes[0]);
    (view.id, view.leader) = (id, view.members[0].raft_id);
    let mut reports = world.reports.clone();
    reports.listened_ms = crate::SILENT_AFTER_MS;
    reports.nodes.retain(|address, _| !nodes[1..].contains(address));
    let replicas = reports.nodes.values_mut().flat_map(|heard| &mut heard.report.replicas);
    for replica in replicas.filter(|replica| replica.group == "broker-a") {
        (replica.group_id, replica.leads) = (id, Some(view.clone()));
    }
    layout = plan(&layout, &reports, &mut || 0);
    assert!(crate::model::Model::new(&layout, &reports).many_silent().is_some());
    assert_eq!((&layout.balancing, layout.nodes.len()), (&crate::Balancing::On, 5));
    assert_eq!(layout.groups["broker-a"].moving.as_ref().map(|it| it.reason), Some(crate::Reason::TooFewVoters));
}

#[test]
fn a_restored_cluster_keeps_balancing_and_forgets_the_old_machines() {
    let old = (*cluster(&NO_ZONES, &[], &[500; 2]).layout()).clone();
    let mut world = cluster(&NO_ZONES, &[], &[500; 2]);
    for (slot, name) in ["broker-a", "broker-b"].into_iter().enumerate() {
        let id = crate::restored_id(world.uuid());
        world.raft(name).id = id;
        world.machines.values_mut().for_each(|machine| machine.replicas[slot].report.group_id = id);
    }
    settle(&mut world);
    let mut backed_up = old.clone();
    let lost = crate::Node { name: "lost".to_owned(), folder: Some(world.uuid()), ..Default::default() };
    backed_up.nodes.insert("lost:1".to_owned(), lost);
    let layout = plan(&backed_up, &world.reports, &mut || 0);
    assert_eq!((layout.balancing, layout.nodes), (crate::Balancing::On, old.nodes));
    assert_eq!(layout.groups["broker-b"].former_ids, [old.groups["broker-b"].id]);
}

#[test]
fn a_node_with_a_new_address_stays_one_node() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 2]);
    let machine = world.machines.remove(N3).unwrap();
    world.machines.insert("moved:1".to_owned(), machine);
    world.rafts.values_mut().for_each(|raft| raft.members[2].node = "moved:1".to_owned());
    settle(&mut world);
    assert_eq!(world.layout().nodes.keys().collect::<Vec<_>>(), ["moved:1", N1, N2]);
    assert_eq!((moves(&world), kinds(&world)), (0, vec![]));
}

#[test]
fn the_configs_choose_the_leader_of_a_group_on_a_fixed_node() {
    let mut world = cluster(&NO_ZONES, &[], &[500; 2]);
    world.machine(N3).folder = None;
    settle(&mut world);
    assert!(world.layout().groups.values().all(|group| group.preferred_leader.is_none()));
}

#[test]
fn a_large_cluster_is_placed_evenly_and_a_join_moves_little() {
    for zones in [NO_ZONES, THREE_ZONES] {
        let mut world = World::new(1, &zones, &[0]);
        (3..100).for_each(|node| _ = world.join(zones[node % 3], LARGE_DISK_BYTES));
        world.settle(3).unwrap();
        let started = Instant::now();
        world.order(&Order::AddGroups(next_group_names(&world.layout(), 299))).unwrap();
        let placing = started.elapsed();
        world.settle(3).unwrap();
        let (replicas, leaders) = (replica_counts(&world), leader_counts(&world));
        assert!(replicas.iter().all(|count| (8..=10).contains(count)), "{replicas:?}");
        assert!(leaders.iter().all(|count| (2..=4).contains(count)), "{leaders:?}");

        let before = moves(&world);
        (100..112).for_each(|node| _ = world.join(zones[node % 3], LARGE_DISK_BYTES));
        world.hear();
        let started = Instant::now();
        let planned = plan(&world.layout(), &world.reports, &mut || 0);
        let (planning, bytes) = (started.elapsed(), serde_json::to_vec(&planned).unwrap().len());
        world.settle(6).unwrap();
        // Each replica on a new node has moved there, and no even placement gives one fewer than 7.
        let (least, moved) = (replica_counts(&world)[100..].iter().sum::<usize>() as u64, moves(&world) - before);
        println!("{zones:?}: placed in {placing:?}, planned in {planning:?}, {bytes} bytes, {moved} moves of {least}");
        assert!(least >= 12 * 7 && moved * 10 <= least * 12, "{moved} moves instead of {least}");
    }
}
