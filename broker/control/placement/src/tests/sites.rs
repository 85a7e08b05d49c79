//! Scenarios with two sites: standbys, planned switches, fail-overs and their losses.

use uuid::Uuid;

use super::{N1, N2, N3, N4, NO_ZONES, THREE_ZONES, cluster, kinds, moves, remove, set_voters, settle};
use crate::sim::sites::SITES;
use crate::sim::world::{LARGE_DISK_BYTES, World};
use crate::*;

const MAIN: &str = SITES[0];
const FAR: &str = SITES[1];
const N5: &str = "n005:1";
const N6: &str = "n006:1";
const GROUP: &str = "broker-a";

/// Returns a settled cluster with three groups on three nodes, and a second site with these disks.
fn two_sites(disks: &[u64]) -> World {
    let mut world = cluster(&THREE_ZONES, &[], &[1_000; 3]);
    for (disk_bytes, zone) in disks.iter().zip(THREE_ZONES) {
        world.join_at(FAR, zone, *disk_bytes);
        settle(&mut world);
    }
    world
}

fn three_and_three() -> World {
    two_sites(&[LARGE_DISK_BYTES; 3])
}

fn switch(site: &str) -> Order {
    Order::SwitchSite(site.to_owned())
}

fn bound(lag_max_ms: u64) -> Order {
    Order::SetSites { standbys: None, lag_max_ms: Some(lag_max_ms) }
}

fn standbys(count: usize) -> Order {
    Order::SetSites { standbys: Some(count), lag_max_ms: None }
}

fn refusal(world: &mut World, order: &Order) -> Refusal {
    world.order(order).unwrap_err()
}

fn pass(world: &mut World, ticks: u64) {
    (0..ticks).for_each(|_| world.tick().unwrap());
}

/// Asserts each group's numbers of voters and learners, at the first and at the second site.
#[track_caller]
fn assert_members(world: &World, expected: [(usize, usize); 2]) {
    for name in world.rafts.keys() {
        assert_eq!(SITES.map(|site| world.members_at(name, site)), expected, "{name}");
    }
}

#[test]
fn each_group_gets_a_standby_and_the_far_nodes_share_them() {
    let mut world = three_and_three();
    assert_eq!([N4, N5, N6].map(|node| world.machines[node].replicas.len()), [1; 3]);
    world.order(&Order::AddGroups(next_group_names(&world.layout(), 1))).unwrap();
    settle(&mut world);
    assert_members(&world, [(3, 0), (0, 1)]);
    for count in [3, 2] {
        world.order(&standbys(count)).unwrap();
        settle(&mut world);
        assert_members(&world, [(3, 0), (0, count)]);
    }
    assert_eq!((world.rafts.len(), moves(&world), kinds(&world)), (4, 0, vec![]));
    let layout = world.layout();
    assert_eq!(serde_json::from_str::<Layout>(&serde_json::to_string(&*layout).unwrap()).unwrap(), *layout);
}

/// The small disk has room for two of the three groups.
#[test]
fn a_standby_keeps_its_room_until_its_node_creates_it() {
    let world = two_sites(&[4_000]);
    let (mut layout, mut reports) = ((*world.layout()).clone(), world.reports.clone());
    let report = &mut reports.nodes.get_mut(N4).unwrap().report;
    for (slot, ReplicaReport { group, replica, .. }) in report.replicas.drain(..).enumerate() {
        let order =
            Newcomer { node: N4.to_owned(), folder: report.folder.unwrap(), replica, slot, ..Newcomer::default() };
        layout.groups.get_mut(&group).unwrap().standbys.insert(replica, Standby::Ordered(order));
    }
    report.room_bytes = report.disk_bytes;
    for replica in reports.nodes.values_mut().flat_map(|heard| &mut heard.report.replicas) {
        replica.leads.iter_mut().for_each(|view| view.lag_bytes.retain(|raft_id, _| *raft_id <= 3));
    }
    let mut ids = 1..;
    let planned = plan(&layout, &reports, &mut || ids.next().unwrap());
    assert_eq!(planned.groups.values().flat_map(Group::standby_orders).count(), 2);
}

#[test]
fn a_group_with_nine_members_drops_a_lost_standby_to_replace_it() {
    let mut world = cluster(&NO_ZONES, &[], &[1_000]);
    (0..7).for_each(|_| _ = world.join_at(FAR, None, LARGE_DISK_BYTES));
    settle(&mut world);
    world.order(&standbys(5)).unwrap();
    settle(&mut world);
    [N4, N5].iter().for_each(|node| world.stop(node, u64::MAX));
    settle(&mut world);
    assert_members(&world, [(3, 0), (0, 5)]);
    assert!(world.rafts[GROUP].members.iter().all(|member| world.answers(member)));
}

#[test]
fn a_standby_is_not_dropped_for_one_that_has_confirmed_no_recent_log() {
    let mut world = three_and_three();
    world.order(&standbys(2)).unwrap();
    settle(&mut world);
    world.order(&standbys(1)).unwrap();
    for outdated in world.layout().groups[GROUP].kept_standbys() {
        let mut reports = world.reports.clone();
        for replica in reports.nodes.values_mut().flat_map(|heard| &mut heard.report.replicas) {
            replica.leads.iter_mut().for_each(|view| view.outdated = vec![outdated.raft_id]);
        }
        let mut ids = 1..;
        let planned = plan(&world.layout(), &reports, &mut || ids.next().unwrap());
        assert_eq!(planned.groups[GROUP].standbys[&outdated.replica], Standby::Dropped);
    }
}

#[test]
fn a_standby_that_evens_the_nodes_out_gets_time_to_catch_up() {
    let mut world = two_sites(&[LARGE_DISK_BYTES]);
    world.join_at(FAR, None, LARGE_DISK_BYTES);
    world.machine(N5).is_walled_off = true;
    pass(&mut world, 20);
    world.machine(N5).is_walled_off = false;
    settle(&mut world);
    assert_eq!([N4, N5].map(|node| world.machines[node].replicas.len()), [2, 1]);
    assert_eq!(world.rafts.values().map(|raft| raft.highest_raft_id).sum::<u64>(), 3 * 4 + 1, "one copy is enough");
}

#[test]
fn a_third_site_gets_no_replica() {
    let mut world = three_and_three();
    let third = world.join_at("third", None, LARGE_DISK_BYTES);
    settle(&mut world);
    assert_eq!((world.machines[&third].replicas.len(), kinds(&world)), (0, vec![FindingKind::WrongSite]));
}

/// A link that breaks between two steps then stops no group.
#[test]
fn one_site_has_the_majority_between_any_two_steps_of_a_switch() {
    let mut world = three_and_three();
    world.order(&switch(FAR)).unwrap();
    let mut stages = Vec::new();
    for _ in 0..30 {
        let raft = &world.rafts[GROUP];
        let leader = raft.members.iter().find(|member| Some(member.raft_id) == raft.leader).unwrap();
        stages.push((SITES.map(|site| world.members_at(GROUP, site).0), world.site_of(&leader.node) == FAR));
        pass(&mut world, 1);
    }
    stages.dedup();
    assert_eq!(stages, [([3, 0], false), ([2, 1], false), ([2, 1], true), ([0, 3], true)]);
}

#[test]
fn a_switch_copies_the_missing_standbys_and_the_way_back_copies_nothing() {
    let mut world = three_and_three();
    let highest_ids = |world: &World| world.rafts.values().map(|raft| raft.highest_raft_id).sum::<u64>();
    let before = highest_ids(&world);
    for members in [[(0, 3), (3, 0)], [(3, 0), (0, 3)]] {
        world.switch_calmly().unwrap();
        settle(&mut world);
        assert_members(&world, members);
        assert_eq!((highest_ids(&world) - before, moves(&world), kinds(&world)), (3 * 2, 0, vec![]));
    }
    assert!(world.layouts.iter().all(|layout| layout.balancing == Balancing::On));
}

/// A join has planned to replace a voter, which a switch then demotes. The join's learner leaves
/// with that member if the group has all its voters, and gets a vote otherwise.
#[test]
fn a_replacement_that_a_switch_has_overtaken_pauses_nothing() {
    for gets_vote in [false, true] {
        let mut world = three_and_three();
        world.note("by hand", "");
        world.switch_calmly().unwrap();
        settle(&mut world);
        world.wipe(N2);
        world.add_by_hand(GROUP, N2, false);
        pass(&mut world, 5);
        let members = &mut world.raft(GROUP).members;
        let learner = members.pop().unwrap();
        members.retain(|member| member.node != N2);
        members.extend(gets_vote.then_some(Member { votes: true, ..learner }));
        settle(&mut world);
        assert_eq!(world.layout().balancing, Balancing::On, "{gets_vote}");
        assert_members(&world, [(0, 3), (3, 0)]);
    }
}

#[test]
fn a_lost_voter_may_be_demoted_and_removed_between_two_reports() {
    let mut world = three_and_three();
    world.note("by hand", "");
    world.order(&standbys(3)).unwrap();
    settle(&mut world);
    world.wipe(N2);
    pass(&mut world, 5);
    world.order(&switch(FAR)).unwrap();
    while world.layout().groups[GROUP].switch.is_none() {
        assert!(world.now < 1_000, "the switch does not begin");
        pass(&mut world, 1);
    }
    let members = &mut world.raft(GROUP).members;
    members.retain(|member| member.node != N2);
    members.last_mut().unwrap().votes = true;
    settle(&mut world);
    assert_eq!(world.layout().balancing, Balancing::On);
    assert_members(&world, [(0, 3), (3, 0)]);
}

#[test]
fn the_name_of_the_active_site_takes_a_waiting_switch_back() {
    let mut world = three_and_three();
    world.order(&switch(FAR)).unwrap();
    pass(&mut world, 2);
    assert_members(&world, [(3, 0), (0, 2)]);
    assert_eq!(kinds(&world), [FindingKind::WrongSite]);
    world.order(&switch(MAIN)).unwrap();
    settle(&mut world);
    assert_members(&world, [(3, 0), (0, 1)]);
}

#[test]
fn a_switch_to_a_site_that_dies_halfway_can_be_reversed() {
    for far_voters in [0, 1] {
        let mut world = three_and_three();
        world.order(&switch(FAR)).unwrap();
        while world.layout().sites.as_ref().unwrap().active != FAR || world.members_at(GROUP, FAR).0 < far_voters {
            assert!(world.now < 1_000, "the switch does not begin");
            pass(&mut world, 1);
        }
        world.stop_site(FAR, u64::MAX);
        settle(&mut world);
        world.order(&switch(MAIN)).unwrap();
        settle(&mut world);
        assert_members(&world, [(3, 0), (0, 3)]);
    }
}

#[test]
fn a_switch_waits_for_a_node_that_still_deletes_a_dropped_standby() {
    let mut world = three_and_three();
    world.order(&standbys(3)).unwrap();
    settle(&mut world);
    world.order(&standbys(1)).unwrap();
    pass(&mut world, 4);
    assert_members(&world, [(3, 0), (0, 1)]);
    assert_eq!([N4, N5, N6].map(|node| world.machines[node].replicas.len()), [3; 3]);
    world.switch_calmly().unwrap();
}

#[test]
fn a_switch_needs_two_sites_and_the_name_of_one() {
    let mut alone = cluster(&NO_ZONES, &[], &[1_000]);
    assert_eq!([switch(FAR), bound(5_000)].map(|order| refusal(&mut alone, &order)), [const { Refusal::OneSite }; 2]);
    let unknown = Refusal::UnknownSite { name: "moon".to_owned(), sites: SITES.map(str::to_owned) };
    assert_eq!(refusal(&mut three_and_three(), &switch("moon")), unknown);
}

#[test]
fn a_switch_needs_a_balancer_that_has_heard_all_nodes() {
    let mut world = three_and_three();
    world.order(&Order::Pause).unwrap();
    assert_eq!(refusal(&mut world, &switch(FAR)), Refusal::NotBalancing);
    world.order(&Order::Resume).unwrap();
    world.reports = Reports::default();
    assert_eq!(refusal(&mut world, &switch(FAR)), Refusal::StillListening);
}

#[test]
fn a_switch_needs_the_level_and_room_among_the_members() {
    let mut world = three_and_three();
    world.level = SITES_LEVEL - 1;
    world.hear();
    assert_eq!(refusal(&mut world, &switch(FAR)), Refusal::TooOldForSites);
    (0..3).for_each(|_| _ = world.join(None, LARGE_DISK_BYTES));
    pass(&mut world, 1);
    world.order(&set_voters(6)).unwrap();
    assert_eq!(refusal(&mut world, &switch(FAR)), Refusal::TooManyToSwitch(6));
}

#[test]
fn a_switch_needs_enough_running_nodes() {
    let too_small = Refusal::SmallSite { site: FAR.to_owned(), nodes: 2, needed: 3 };
    assert_eq!(refusal(&mut two_sites(&[LARGE_DISK_BYTES; 2]), &switch(FAR)), too_small);
    let mut world = three_and_three();
    world.stop(N6, 100);
    pass(&mut world, 6);
    assert_eq!(refusal(&mut world, &switch(FAR)), too_small);
}

/// The small disk has room for two of the three groups.
#[test]
fn a_switch_needs_room_for_all_voters() {
    let mut world = two_sites(&[LARGE_DISK_BYTES, LARGE_DISK_BYTES, 4_000]);
    let refused = refusal(&mut world, &switch(FAR));
    assert!(matches!(refused, Refusal::NoStandbyTarget { .. }), "{refused}");
    assert!(refused.to_string().contains("n006: too little free disk space"), "{refused}");
}

#[test]
fn a_switch_and_a_new_bound_need_standbys_that_keep_up() {
    let mut world = three_and_three();
    world.order(&bound(10_000)).unwrap();
    [N4, N5, N6].iter().for_each(|node| world.machine(node).is_walled_off = true);
    pass(&mut world, 3);
    let lags = Refusal::SiteLags { site: FAR.into(), group: GROUP.into(), state: "is 6.0 s behind".into() };
    assert_eq!([switch(FAR), bound(20_000)].map(|order| refusal(&mut world, &order)), [lags.clone(), lags]);
    assert_eq!(kinds(&world), [FindingKind::LaggingStandby]);
    world.order(&bound(0)).unwrap();
    assert_eq!(world.layout().lag_max_ms(), None);
}

#[test]
fn a_switch_needs_a_leader_in_each_group() {
    let mut world = three_and_three();
    for replica in world.reports.nodes.values_mut().flat_map(|heard| &mut heard.report.replicas) {
        replica.leads.take_if(|_| replica.group == "broker-b");
    }
    assert_eq!(refusal(&mut world, &switch(FAR)), Refusal::LeaderlessSwitch("broker-b".to_owned()));
}

#[test]
fn the_settings_of_the_sites_have_limits() {
    let mut world = two_sites(&[LARGE_DISK_BYTES]);
    for count in [0, 6] {
        assert_eq!(refusal(&mut world, &standbys(count)), Refusal::BadStandbys { count, max: 5 });
    }
    for lag_max_ms in [999, 3_600_001] {
        assert_eq!(refusal(&mut world, &bound(lag_max_ms)), Refusal::BadLagBound(lag_max_ms));
    }
    world.order(&bound(1_000)).unwrap();
    assert_eq!(refusal(&mut world, &remove(N4)), Refusal::LastStandbyNode("n004".to_owned()));
    world.order(&bound(0)).unwrap();
    world.order(&remove(N4)).unwrap();
    settle(&mut world);
    assert_members(&world, [(3, 0), (0, 0)]);
}

#[test]
fn one_group_that_is_recovered_from_its_standby_returns_to_the_active_site() {
    let mut world = three_and_three();
    let standby = world.layout().groups["broker-b"].kept_standbys().next().unwrap().node.clone();
    world.recover("broker-b", &[standby]);
    settle(&mut world);
    assert_members(&world, [(3, 0), (0, 1)]);
    assert!(world.layouts.iter().filter_map(|layout| layout.sites.as_ref()).all(|sites| sites.active == MAIN));
}

/// Returns a cluster whose second site has taken over. The first site's nodes are still down.
fn failed_over() -> World {
    let mut world = three_and_three();
    world.order(&bound(10_000)).unwrap();
    world.fail_over(u64::MAX);
    settle(&mut world);
    world
}

/// Starts an old node, whose replica of [`GROUP`] ends at `last` and has `messages` of its own.
fn bring_back(world: &mut World, node: &str, last: (u64, u64), messages: u64) {
    world.machine(node).starts_at = world.now;
    world.loss = 1.0;
    pass(world, 1);
    world.loss = 0.0;
    let old = world.machine(node).old_replicas.iter_mut().find(|old| old.group == GROUP).unwrap();
    (old.tail.last, old.tail.messages, old.tail.file, old.has_files) = (last, messages, "lost.jsonl".to_owned(), true);
    pass(world, 1);
}

#[test]
fn after_a_fail_over_the_bound_rests_until_the_old_site_is_the_standby() {
    let mut world = failed_over();
    assert_members(&world, [(0, 0), (3, 0)]);
    let layout = world.layout();
    assert_eq!((&layout.sites.as_ref().unwrap().active[..], &layout.balancing), (FAR, &Balancing::On));
    assert!(layout.groups.values().all(|group| group.awaits_standby));

    [N1, N2, N3].iter().for_each(|node| bring_back(&mut world, node, (1, 1), 0));
    settle(&mut world);
    assert_members(&world, [(0, 3), (3, 0)]);
    let layout = world.layout();
    assert!(layout.groups.values().all(|group| !group.awaits_standby) && layout.lag_max_ms() == Some(10_000));
}

#[test]
fn the_loss_is_that_of_the_newest_old_replica_and_exact_with_a_majority() {
    let mut world = failed_over();
    let loss = |world: &World| {
        let layout = world.layout();
        let [loss] = &layout.groups[GROUP].losses[..] else { panic!("{:?}", layout.groups[GROUP].losses) };
        (loss.tail.as_ref().map(|tail| tail.messages), loss.is_exact())
    };
    let advice = |world: &World| {
        let found = findings(&world.layout(), &world.reports).into_iter();
        Vec::from_iter(found.filter(|it| it.kind == FindingKind::LostMessages).map(|it| it.text))
    };
    assert_eq!((loss(&world), advice(&world).len()), ((None, false), 0));
    bring_back(&mut world, N1, (2, 90), 30);
    assert_eq!(loss(&world), (Some(30), false));
    assert!(advice(&world)[0].contains("its other old nodes may have more"), "{:?}", advice(&world));
    // A higher term counts more than a longer log.
    bring_back(&mut world, N2, (3, 80), 20);
    assert_eq!(loss(&world), (Some(20), true));
    bring_back(&mut world, N3, (3, 70), 10);
    assert_eq!(loss(&world), (Some(20), true));
    let [text] = &advice(&world)[..] else { panic!("{:?}", advice(&world)) };
    assert!(text.contains("on node n002:1, send 20 messages again") && text.contains("< lost.jsonl"), "{text}");

    world.machine(N2).old_replicas.iter_mut().for_each(|old| old.has_files = false);
    pass(&mut world, 1);
    assert_eq!((loss(&world), advice(&world).len()), ((Some(20), true), 0));
}

#[test]
fn a_loss_with_a_gap_is_not_exact() {
    let is_exact = |voter_count, has_gap| {
        let (fork, tail) = (Fork { voter_count, ..Fork::default() }, LostTail { has_gap, ..LostTail::default() });
        Loss { fork, tail: Some(tail), ..Loss::default() }.is_exact()
    };
    assert!(is_exact(3, false) && !is_exact(3, true));
    assert!(!is_exact(0, false), "the voters are unknown");
}

#[test]
fn a_replica_that_has_lost_entries_does_not_count_for_the_majority() {
    let mut world = failed_over();
    bring_back(&mut world, N1, (2, 90), 30);
    let mut layout = (*world.layout()).clone();
    bring_back(&mut world, N2, (2, 95), 35);
    for (is_doubtful, is_exact) in [(true, false), (false, true)] {
        let mut reports = world.reports.clone();
        reports.nodes.get_mut(N2).unwrap().report.old_replicas.iter_mut().for_each(|it| it.is_doubtful = is_doubtful);
        crate::losses::record_tails(&mut layout, &reports);
        let loss = &layout.groups[GROUP].losses[0];
        assert_eq!((loss.tail.as_ref().unwrap().messages, loss.is_exact()), (35, is_exact));
    }
}

#[test]
fn a_group_that_the_lost_site_has_founded_never_displaces_its_namesake() {
    let mut world = failed_over();
    world.order(&Order::AddGroups(vec!["new".to_owned()])).unwrap();
    settle(&mut world);
    let (layout, mut reports) = (world.layout(), world.reports.clone());
    let namesake = GroupView { id: Uuid::max(), ..reports.views(&layout)["new"].clone() };
    let (group, group_id, leads) = ("new".to_owned(), namesake.id, Some(namesake));
    let replicas = vec![ReplicaReport { group, group_id, leads, ..ReplicaReport::default() }];
    let report = NodeReport { address: N1.to_owned(), replicas, ..NodeReport::default() };
    reports.nodes.insert(N1.to_owned(), Heard { age_ms: 0, report });
    let observed = |reports: &Reports| {
        let group = crate::observe::observe(&layout, reports).groups.remove("new").unwrap();
        (group.id, group.loss_of(group_id).map(|loss| loss.fork.voter_count))
    };
    assert_eq!(observed(&reports), (layout.groups["new"].id, Some(3)));

    let replicas = reports.nodes.values_mut().flat_map(|heard| &mut heard.report.replicas);
    replicas.filter(|it| it.group_id == layout.groups["new"].id).for_each(|it| it.leads = None);
    assert_eq!(observed(&reports), (layout.groups["new"].id, None), "an election is no reason to yield the name");
}

/// Each new standby on an old node takes that node's old log apart.
#[test]
fn a_group_with_one_copy_gets_one_standby_at_a_time() {
    let mut world = two_sites(&[LARGE_DISK_BYTES]);
    world.fail_over(u64::MAX);
    settle(&mut world);
    [N1, N2, N3].iter().for_each(|node| world.machine(node).starts_at = 0);
    for _ in 0..100 {
        world.tick().unwrap();
        let layout = world.layout();
        let group = &layout.groups[GROUP];
        assert!(group.kept_standbys().count() > 0 || group.standby_orders().count() <= 1);
    }
    assert_members(&world, [(0, 3), (1, 0)]);
}

#[test]
fn a_group_remembers_its_last_eight_losses() {
    let mut world = three_and_three();
    let mut former_ids = Vec::new();
    for _ in 0..10 {
        former_ids.push(world.rafts[GROUP].id);
        world.fail_over(5);
        settle(&mut world);
    }
    let layout = world.layout();
    assert_eq!(Vec::from_iter(layout.groups[GROUP].losses.iter().map(|loss| loss.fork.former_id)), former_ids[2..]);
}
