//! Records in the layout what the reports show. This happens also while balancing is off.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::layout::{
    Balancing, Group, GroupState, Layout, Member, Node, RemovedNode, is_made_by_hand, restored_id, voter_ids,
};
use crate::losses::{after_recovery, may_be_namesake, record_namesakes, record_tails};
use crate::report::{GroupView, Reports};
use crate::roles::record_sites;
use crate::stable::{place_groups, turn_off};

/// Number of removed nodes that the layout remembers.
const REMOVED_MAX: usize = 256;

/// Returns `layout` with the nodes, groups and members of `reports`.
pub(crate) fn observe(layout: &Layout, reports: &Reports) -> Layout {
    let mut layout = layout.clone();
    record_nodes(&mut layout, reports);
    record_groups(&mut layout, reports);
    for (name, view) in reports.views(&layout) {
        let Some(group) = layout.groups.get_mut(name).filter(|group| group.state != GroupState::Retired) else {
            continue;
        };
        if !view.is_changing && group.members != sorted_members(view) {
            if is_changed_by_hand(group, view, reports) {
                pause(&mut layout.balancing, format!("an operator has changed the members of {name}"));
            }
            record_members(group, view);
        }
        group.setbacks.clone_from(&view.setbacks);
        advance_state(group, view, reports);
    }
    for member in layout.groups.values().flat_map(|group| &group.members) {
        if !layout.nodes.contains_key(&member.node) {
            layout.nodes.insert(member.node.clone(), Node { name: member.node.clone(), ..Node::default() });
        }
    }
    forget_nodes(&mut layout, reports);
    record_sites(&mut layout, reports);
    record_namesakes(&mut layout, reports);
    record_tails(&mut layout, reports);
    place_groups(&mut layout);
    layout
}

fn pause(balancing: &mut Balancing, reason: String) {
    if *balancing == Balancing::On {
        *balancing = Balancing::Paused(reason);
    }
}

fn record_nodes(layout: &mut Layout, reports: &Reports) {
    for (address, report) in reports.all_fresh() {
        // A removal follows its node to another address.
        let is_leaving = match layout.nodes.get(address) {
            Some(known) if known.folder.is_some() || known.is_leaving => known.is_leaving,
            _ => layout.nodes.values().any(|it| it.is_leaving && it.folder.is_some() && it.folder == report.folder),
        };
        let was_removed = layout.removed.extract_if(.., |it| Some(it.folder) == report.folder).count() > 0;
        // The chart starts a pod on its old volume after a scale-up, and no operator is there to
        // ask.
        let is_leaving = is_leaving || (was_removed && !report.asks_to_join);
        let name = if report.name.is_empty() { address } else { &report.name };
        let node = Node {
            name: name.clone(),
            zone: report.zone.clone(),
            site: report.site.clone(),
            folder: report.folder,
            is_leaving,
            entrance: report.entrance.clone(),
        };
        layout.nodes.insert(address.clone(), node);
    }
}

/// Records the groups that an upgrade, `admin group create`, a restore or a recovery has
/// brought.
fn record_groups(layout: &mut Layout, reports: &Reports) {
    let led = reports.views(layout);
    for (name, view) in reports.leaders() {
        let (mut former_ids, mut state) = (Vec::new(), GroupState::Active);
        let is_restored = restored_id(view.id) == view.id;
        let is_by_hand = is_made_by_hand(view.id);
        if let Some(known) = layout.groups.get(name) {
            let is_known = known.id == view.id || known.former_ids.contains(&view.id);
            if is_known || led.contains_key(name) || may_be_namesake(layout, reports, known, view) {
                continue;
            }
            former_ids = [&known.former_ids[..], &[known.id]].concat();
            if known.state == GroupState::Draining && !is_by_hand {
                state = GroupState::Draining;
            }
            if is_restored {
                leave_old_site(layout, reports);
            } else if is_by_hand {
                pause(&mut layout.balancing, format!("an operator has recovered {name}"));
            }
        } else if is_by_hand && voter_ids(&view.members).len() < layout.settings.voters.min(layout.nodes.len()) {
            pause(&mut layout.balancing, format!("an operator has created {name} with few voters"));
        }
        let group = Group {
            id: view.id,
            state,
            segment_bytes: view.segment_bytes,
            awaits_standby: layout.sites.is_some() && !former_ids.is_empty(),
            former_ids,
            losses: after_recovery(layout.groups.get(name), view),
            ..Group::default()
        };
        layout.groups.insert(name.to_owned(), group);
    }
}

/// Drops what a restored layout says of the machines that the backup came from. Their stable
/// addresses would lead the clients of a rehearsal to the living cluster.
fn leave_old_site(layout: &mut Layout, reports: &Reports) {
    turn_off(layout);
    // A node that is still named as a member is recorded again.
    layout.nodes.retain(|address, _| reports.fresh(address).is_some());
    layout.nodes.values_mut().for_each(|node| node.is_leaving = false);
    layout.removed.clear();
    layout.sites = None;
}

fn sorted_members(view: &GroupView) -> Vec<Member> {
    let mut members = view.members.clone();
    members.sort_by_key(|member| member.raft_id);
    members
}

/// Takes over changed members. The index is stored only with a change, because each new layout
/// costs a commit in all groups.
fn record_members(group: &mut Group, view: &GroupView) {
    if voter_ids(&group.members) != voter_ids(&view.members) {
        // The move is finished, or was planned for other voters.
        group.moving = None;
        group.cancelled_leavers.clear();
    } else if has_lost_learner(group, view) {
        group.cancel_move();
    }
    for gone in group.members.iter().filter(|old| view.members.iter().all(|new| new.replica != old.replica)) {
        group.standbys.remove(&gone.replica);
    }
    group.members = sorted_members(view);
    group.members_index = view.index;
    group.highest_raft_id = view.members.iter().map(|member| member.raft_id).fold(group.highest_raft_id, u64::max);
}

/// Whether the learner of the move under way is no longer a member.
fn has_lost_learner(group: &Group, view: &GroupView) -> bool {
    let joins = group.moving.as_ref().and_then(|moving| moving.joins.as_ref());
    let learner = joins.and_then(|newcomer| group.members.iter().find(|member| member.replica == newcomer.replica));
    learner.is_some_and(|learner| view.members.iter().all(|member| member.raft_id != learner.raft_id))
}

/// Whether the members have changed in a way that neither a move nor `join replace` explains.
fn is_changed_by_hand(group: &Group, view: &GroupView, reports: &Reports) -> bool {
    if group.members.is_empty() {
        return false;
    }
    let is_down = |old: &Member| reports.replica(&old.node, old.replica).is_none();
    // A switch can make a standby of the voter that a join has set out to replace.
    let has_seat = |old: &Member| old.votes || group.standbys.contains_key(&old.replica);
    let replaces = |new: &Member, old: &Member| has_seat(old) && (old.node == new.node || is_down(old));
    let is_new = |new: &&Member| group.member(new.raft_id).is_none_or(|old| old.votes != new.votes);
    let is_balancers = |new: &Member| new.is_ordered() || group.standbys.contains_key(&new.replica);
    let added: Vec<&Member> = view.members.iter().filter(is_new).filter(|new| !is_balancers(new)).collect();
    let is_removed = |old: &&Member| has_seat(old) && view.members.iter().all(|new| new.raft_id != old.raft_id);
    let removed: Vec<&Member> = group.members.iter().filter(is_removed).collect();

    let is_successor = |new: &&Member| match new.votes {
        true => removed.iter().any(|old| replaces(new, old)),
        false => group.members.iter().any(|old| replaces(new, old)),
    };
    // The switch and then the join can both change a lost voter between two reports.
    let is_demoted = |old: &Member| group.switch.as_ref().is_some_and(|switch| switch.leavers.contains(&old.raft_id));
    let is_explained = |old: &&Member| {
        !old.votes
            || (is_demoted(old) && is_down(old))
            || group.moving.as_ref().is_some_and(|moving| moving.leaves == Some(old.raft_id))
            || group.cancelled_leavers.contains(&old.raft_id)
            || added.iter().any(|new| new.votes && replaces(new, old))
    };
    !added.iter().all(is_successor) || !removed.iter().all(is_explained) || has_lost_learner(group, view)
}

fn advance_state(group: &mut Group, view: &GroupView, reports: &Reports) {
    match &group.state {
        // A founder creates its replica only in this state, so the state waits for slow founders.
        GroupState::Founding(founders) => {
            if founders.iter().all(|it| reports.replica(&it.node, it.replica).is_some() || reports.cannot_found(it)) {
                group.state = GroupState::Active;
            }
        }
        // A retired group has no members, so the room of a copy under way would look free.
        GroupState::Draining if view.is_drained && view.holds.is_empty() && !group.is_copying() => retire(group),
        GroupState::Active | GroupState::Draining | GroupState::Retired => {}
    }
}

/// Keeps only what the nodes need to delete their replicas, and to save lost messages.
pub(crate) fn retire(group: &mut Group) {
    let Group { id, former_ids, losses, .. } = std::mem::take(group);
    *group = Group { id, state: GroupState::Retired, former_ids, losses, ..Group::default() };
}

/// Forgets the silent nodes that hold nothing and are not expected back.
fn forget_nodes(layout: &mut Layout, reports: &Reports) {
    let has_successor =
        |node: &Node| reports.all_fresh().any(|(_, it)| it.folder == node.folder || it.name == node.name);
    let is_gone = |address: &str, node: &Node| {
        reports.is_silent(address)
            && (node.is_leaving || node.folder.is_none() || has_successor(node))
            && layout.groups_on(address).next().is_none()
    };
    let gone: BTreeSet<String> =
        layout.nodes.iter().filter(|(address, node)| is_gone(address, node)).map(|(it, _)| it.clone()).collect();
    for (address, node) in gone.iter().filter_map(|address| layout.nodes.remove_entry(address)) {
        // A node at another address carries the removal on by itself.
        let is_away = |folder: &Uuid| reports.all_fresh().all(|(_, it)| it.folder != Some(*folder));
        if let Some(folder) = node.folder.filter(|folder| node.is_leaving && is_away(folder)) {
            layout.removed.push(RemovedNode { folder, name: node.name, address });
        }
    }
    layout.removed.drain(..layout.removed.len().saturating_sub(REMOVED_MAX));
    for group in layout.groups.values_mut() {
        group.refusals.retain(|address, _| !gone.contains(address));
    }
}
