//! Judges early deletions by the manual's rules, from the true state of the simulated disks. It
//! uses none of the broker's code, and none of the wishes and verdicts.

use std::cmp::Ordering;
use std::collections::VecDeque;

use ledgermq_dledger_sim::Violation;

use super::{Group, KEEP_BYTES, STEP_MS, World};

/// Steps for which a leader may act on a state that has passed: a plan, a poll and a proposal.
const REACTION_STEPS: usize = 8;

/// Time for which the manual lets a member be down without a deletion.
const RESTART_MS: u64 = 45_000;

/// Steps for which a group must have been able to commit before other groups leave it its share.
const STEADY_STEPS: u64 = 20;

/// Steps for which a running replica must have taken no entry before its disk may plan without it.
const STALL_STEPS: u64 = 40;

/// One disk in one step.
struct DiskState {
    /// Bytes that the disk lacks to twice its reserve; 0 unless it is full. A disk is full from
    /// when it has less than 1.5 times its reserve until it has twice its reserve.
    missing_bytes: u64,
    /// For each group, the numbers of the full segments that the disk holds.
    segments: Vec<std::ops::Range<u64>>,
    /// For each group, whether the disk is too full to take the leader's entries.
    is_stuck: Vec<bool>,
    /// For each group, whether the replica has been stuck for [`STALL_STEPS`] while its node ran.
    is_stalled: Vec<bool>,
    now_ms: u64,
}

/// The last states of all disks.
#[derive(Default)]
pub(super) struct Oracle {
    disks: Vec<VecDeque<DiskState>>,
    /// For each group, the number of steps for which it has been able to commit.
    steady_steps: Vec<u64>,
    /// For each node and group, the number of steps for which the running replica has been behind.
    behind_steps: Vec<Vec<u64>>,
}

/// How urgently the manual wants a segment deleted.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
struct Urgency {
    is_consumed: bool,
    share_of_retention: f64,
    age_ms: u64,
}

/// Returns a disk's free bytes once the segments that its replicas know as deleted are gone.
fn true_free_bytes(world: &World, node: usize) -> u64 {
    let log_bytes: u64 = world.hosted(node).map(|(_, replica)| replica.end - replica.kept).sum();
    world.nodes[node].size_bytes.saturating_sub(world.nodes[node].foreign_bytes + log_bytes)
}

impl Oracle {
    /// Records the state at the beginning of a step.
    pub(super) fn observe(&mut self, world: &World) {
        self.disks.resize_with(world.nodes.len(), VecDeque::new);
        self.behind_steps.resize(world.nodes.len(), vec![0; world.groups.len()]);
        self.steady_steps.resize(world.groups.len(), 0);
        for (steps, group) in self.steady_steps.iter_mut().zip(&world.groups) {
            *steps = if world.can_commit(group) { *steps + 1 } else { 0 };
        }
        for (node, states) in self.disks.iter_mut().enumerate() {
            let free_bytes = true_free_bytes(world, node);
            let is_full = 2 * free_bytes < 3 * KEEP_BYTES || states.back().is_some_and(|last| last.missing_bytes > 0);
            let missing_bytes = if is_full { (2 * KEEP_BYTES).saturating_sub(free_bytes) } else { 0 };
            let held = |group: &Group| {
                let replica = group.replicas.iter().find(|replica| replica.node == node);
                replica.map_or(0..0, |it| it.kept / group.segment_bytes..it.end / group.segment_bytes)
            };
            let segments = if missing_bytes > 0 { world.groups.iter().map(held).collect() } else { Vec::new() };
            let is_behind = |group: &Group| {
                group.replicas.iter().any(|it| it.node == node && (it.end < group.end || group.has_uncommitted))
            };
            let is_stuck = if missing_bytes > 0 { world.groups.iter().map(is_behind).collect() } else { Vec::new() };
            for (steps, group) in self.behind_steps[node].iter_mut().zip(&world.groups) {
                *steps = if world.runs(node) && is_behind(group) { *steps + 1 } else { 0 };
            }
            let is_stalled = self.behind_steps[node].iter().map(|steps| *steps >= STALL_STEPS).collect();
            states.push_back(DiskState { missing_bytes, segments, is_stuck, is_stalled, now_ms: world.now_ms() });
            if states.len() > REACTION_STEPS {
                states.pop_front();
            }
        }
    }

    /// Judges a deletion that lets the log of group `at` start at `start`. Every majority of the
    /// voters must contain one that is dead or stuck, or whose disk needs the deletion.
    pub(super) fn judge(&self, world: &World, at: usize, start: u64) -> Result<(), Violation> {
        let group = &world.groups[at];
        let last = start / group.segment_bytes - 1;
        let is_dead = |node: usize| {
            let down = &world.nodes[node].down;
            down.contains(&world.step) && (world.step - down.start) * STEP_MS >= RESTART_MS
        };
        let majority_without = |needs: &dyn Fn(&DiskState) -> bool| {
            let nodes = group.replicas.iter().map(|replica| replica.node);
            let content: Vec<_> =
                nodes.filter(|node| !is_dead(*node) && !self.disks[*node].iter().any(needs)).collect();
            Some(content).filter(|content| content.len() > group.replicas.len() / 2)
        };
        let broken = |checker, why: &str, nodes: Vec<usize>| {
            let missing = |node: &usize| self.disks[*node].iter().map(|disk| disk.missing_bytes).collect();
            let (missing, replicas): (Vec<Vec<u64>>, _) = (nodes.iter().map(missing).collect(), &group.replicas);
            let detail = format!(
                "group {at} deletes up to segment {last}, but the nodes {nodes:?} {why}; they lacked {missing:?} \
                 bytes; {replicas:?}"
            );
            Err(Violation::new(checker, detail))
        };
        if !group.retention.forced {
            return broken("deleted-only-if-forced", "must refuse sends instead", Vec::new());
        }
        if let Some(nodes) = majority_without(&|disk| disk.missing_bytes > 0) {
            return broken("majority-has-no-room", "have room", nodes);
        }
        // A group with other members may have a majority with room, and then deletes nothing.
        let shares_fate = |other: &usize| {
            let rival = &world.groups[*other];
            let has_same_members = rival.replicas.iter().map(|it| it.node).eq(group.replicas.iter().map(|it| it.node));
            *other != at && rival.retention.forced && has_same_members && self.steady_steps[*other] >= STEADY_STEPS
        };
        let rivals: Vec<usize> = (0..world.groups.len()).filter(shares_fate).collect();
        let needs = |disk: &DiskState| {
            disk.missing_bytes > 0
                && (disk.is_stuck[at] || bytes_ahead(world, disk, at, last, &rivals) < disk.missing_bytes)
        };
        match majority_without(&needs) {
            Some(nodes) => broken("deleted-in-order", "get room from segments that must go first", nodes),
            None => Ok(()),
        }
    }
}

/// Returns the bytes on a disk that must go before segment `last` of group `at`, in that group and
/// in its `rivals`. A stalled replica learns of no deletion, so its segments cannot go.
fn bytes_ahead(world: &World, disk: &DiskState, at: usize, last: u64, rivals: &[usize]) -> u64 {
    let (own, held) = (&world.groups[at], &disk.segments[at]);
    let urgency = |group: &Group, n: u64| {
        let segment = group.segments[n as usize];
        let age_ms = disk.now_ms.saturating_sub(segment.stored_ms);
        let share_of_retention = if group.retention.ms == 0 { 0.0 } else { age_ms as f64 / group.retention.ms as f64 };
        Urgency { is_consumed: segment.consumed_ms <= disk.now_ms, share_of_retention, age_ms }
    };
    // A log loses only its start, so the deletion is as urgent as its least urgent segment.
    let least = (held.start..=last).map(|n| urgency(own, n)).min_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
    let Some(least) = least else { return 0 };
    let ahead = |rival: &usize| {
        let group = &world.groups[*rival];
        disk.segments[*rival].clone().take_while(|n| urgency(group, *n) > least).count() as u64 * group.segment_bytes
    };
    (last - held.start) * own.segment_bytes
        + rivals.iter().filter(|rival| !disk.is_stalled[**rival]).map(ahead).sum::<u64>()
}

/// Checks the end of a run. A group that can commit and may delete must have a running majority
/// with room, unless its last full segment has gone.
pub(super) fn check_room(world: &World) -> Result<(), Violation> {
    for (at, group) in world.groups.iter().enumerate() {
        let has_room = |node| world.runs(node) && 2 * true_free_bytes(world, node) >= 3 * KEEP_BYTES;
        let roomy = group.replicas.iter().filter(|replica| has_room(replica.node)).count();
        let can_delete =
            group.retention.forced && world.can_commit(group) && group.end - group.kept >= group.segment_bytes;
        if can_delete && roomy <= group.replicas.len() / 2 {
            let free: Vec<_> = (0..world.nodes.len()).map(|node| true_free_bytes(world, node)).collect();
            let detail = format!("group {at} keeps its segments, with {free:?} bytes free: {:?}", group.replicas);
            return Err(Violation::new("majority-gets-room", detail));
        }
    }
    Ok(())
}
