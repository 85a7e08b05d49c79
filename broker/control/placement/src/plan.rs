//! The balancer's decision: the next layout.

use std::collections::BTreeSet;

use uuid::Builder;

use crate::cancel::cancel_moves;
use crate::layout::{Balancing, GroupState, Layout, Move, Newcomer, voter_ids};
use crate::leaders::prefer_leaders;
use crate::model::{Host, Model, Shift};
use crate::names::usual_slot;
use crate::observe::observe;
use crate::report::Reports;

/// Maximum number of moves to one node, and of moves away from one node, at a time. More copies
/// would share the same disk, and each would finish later.
const MOVES_PER_NODE_MAX: usize = 2;

/// Returns the first layout of a cluster. Only a new cluster whose nodes can all create replicas
/// balances from the start.
pub fn first_layout(reports: &Reports, is_new_cluster: bool) -> Layout {
    let mut layout = observe(&Layout::default(), reports);
    if is_new_cluster {
        let founded = layout.groups.values().map(|group| voter_ids(&group.members).len());
        layout.settings.voters = founded.fold(layout.settings.voters, usize::max);
        if reports.all_fresh().next().is_some() && reports.all_fresh().all(|(_, report)| report.folder.is_some()) {
            layout.balancing = Balancing::On;
        }
    }
    prefer_leaders(&mut layout, reports);
    layout
}

/// Returns the layout that follows from `layout` and `reports`. A second call with the result and
/// the same reports changes nothing. `new_id` supplies random numbers.
pub fn plan(layout: &Layout, reports: &Reports, new_id: &mut impl FnMut() -> u128) -> Layout {
    let mut layout = observe(layout, reports);
    if cancel_moves(&mut layout, reports) {
        // The retirement of a group may have waited for a cancelled move.
        layout = observe(&layout, reports);
    }
    // A node that is not heard yet may be the best target.
    while reports.covers(&layout) {
        let moves = next_moves(&layout, reports, new_id);
        if moves.is_empty() {
            break;
        }
        for (name, moving) in moves {
            layout.groups.entry(name).and_modify(|group| group.moving = Some(moving));
        }
    }
    prefer_leaders(&mut layout, reports);
    layout
}

/// Searches all moves up to a balanced cluster, and returns those that can start now.
fn next_moves(layout: &Layout, reports: &Reports, new_id: &mut impl FnMut() -> u128) -> Vec<(String, Move)> {
    let mut model = Model::after_moves(layout, reports);
    let shifts = model.clone().settle();
    if shifts.is_empty() {
        return Vec::new();
    }
    let (mut claims, mut seen, mut moves) = (Claims::new(&model), BTreeSet::new(), Vec::new());
    for shift in shifts {
        // A group's later moves were planned for the voters that its first move leaves behind.
        if !seen.insert(shift.group) || !is_ready(&model, shift.group) || !model.is_gain(shift) {
            continue;
        }
        let mut joins = None;
        if let Some(target) = shift.to {
            joins = claims.claim_for_move(&model, shift, target, new_id);
            if joins.is_none() {
                continue;
            }
        }
        let placed = &model.groups[shift.group];
        let (voters, leaves) = (voter_ids(&placed.group.members), shift.from.and_then(|leaver| leaver.raft_id));
        moves.push((placed.name.to_owned(), Move { voters, joins, leaves, reason: shift.reason, bytes: placed.bytes }));
        model.apply(shift);
    }
    moves
}

/// Whether the group has a leader, and has finished or cleared away its last move.
fn is_ready(model: &Model<'_>, group: usize) -> bool {
    let placed = &model.groups[group];
    !placed.group.is_copying() && placed.view.is_some_and(|view| !view.is_changing)
}

/// What the newcomers take of each node. Unlike the model, this counts only the room and the slots
/// that are free at this moment.
pub(crate) struct Claims {
    hosts: Vec<Claim>,
    /// The slots that groups prefer.
    usual_slots: BTreeSet<usize>,
}

#[derive(Default)]
struct Claim {
    bytes: u64,
    slots: Vec<usize>,
    arriving: usize,
    departing: usize,
}

impl Claims {
    pub(crate) fn new(model: &Model<'_>) -> Self {
        let claim = |host: &Host<'_>| Claim { bytes: host.unreported_bytes, ..Claim::default() };
        let mut hosts: Vec<Claim> = model.hosts.iter().map(claim).collect();
        for (index, placed) in model.groups.iter().enumerate() {
            // A group without a leader copies nothing, and must not hold up the others.
            let copies = placed.view.is_some() && !matches!(placed.group.state, GroupState::Founding(_));
            for newcomer in placed.group.newcomers() {
                let Some(target) = model.host_at(&newcomer.node) else { continue };
                let awaited_bytes = model.awaited_bytes(index, &newcomer.node, newcomer.replica);
                hosts[target].bytes = hosts[target].bytes.saturating_add(awaited_bytes);
                hosts[target].slots.push(newcomer.slot);
                hosts[target].arriving += usize::from(copies);
                let leaver = placed.group.moving.as_ref().and_then(|moving| placed.group.member(moving.leaves?));
                if let Some(source) = leaver.and_then(|member| model.host_at(&member.node)) {
                    hosts[source].departing += usize::from(copies);
                }
            }
        }
        Self { hosts, usual_slots: model.groups.iter().filter_map(|placed| usual_slot(placed.name)).collect() }
    }

    fn claim_for_move(
        &mut self,
        model: &Model<'_>,
        shift: Shift,
        target: usize,
        new_id: &mut impl FnMut() -> u128,
    ) -> Option<Newcomer> {
        // A silent node does no work for its moves, and its groups are in a hurry.
        let source = shift.from.map(|leaver| leaver.host).filter(|host| model.hosts[*host].report.is_some());
        let departing = source.map_or(0, |source| self.hosts[source].departing);
        if departing.max(self.hosts[target].arriving) >= MOVES_PER_NODE_MAX {
            return None;
        }
        let newcomer = self.claim(model, shift.group, target, new_id)?;
        self.hosts[target].arriving += 1;
        source.into_iter().for_each(|source| self.hosts[source].departing += 1);
        Some(newcomer)
    }

    /// Returns a new replica of the group on `target`, if that node can create it now.
    pub(crate) fn claim(
        &mut self,
        model: &Model<'_>,
        group: usize,
        target: usize,
        new_id: &mut impl FnMut() -> u128,
    ) -> Option<Newcomer> {
        let (placed, host, claim) = (&model.groups[group], &model.hosts[target], &mut self.hosts[target]);
        let (report, bytes) = (host.report?, claim.bytes.saturating_add(placed.needed_bytes()));
        if report.room_bytes < bytes || report.replicas.iter().any(|replica| replica.group == placed.name) {
            return None;
        }
        // A group keeps its port on all nodes if it can, and leaves the other groups theirs.
        let usual = usual_slot(placed.name);
        let free = report.free_slots.iter().filter(|free| !claim.slots.contains(&free.slot));
        let free = free.min_by_key(|free| (Some(free.slot) != usual, self.usual_slots.contains(&free.slot)))?;
        let folder = report.folder?;
        claim.bytes = bytes;
        claim.slots.push(free.slot);
        let replica = Builder::from_custom_bytes(new_id().to_le_bytes()).into_uuid();
        Some(Newcomer { node: host.address.to_owned(), folder, replica, slot: free.slot, client: free.client.clone() })
    }
}
