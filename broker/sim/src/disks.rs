//! Simulates several Raft groups that share one disk on each node. A seed draws the disks' sizes,
//! foreign files, dead members, and each group's members, retention, traffic and consumers.
//!
//! The broker's own [`DiskPlanner`] runs on every node and its [`Majority`] on every leader, each
//! at its own moments. Raft is reduced to who leads and how far each replica's log reaches.
//! An oracle judges every deletion from the true state of the disks.

mod oracle;
mod plan;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ledgermq_dledger_sim::{Failure, Stats, Violation};
use ledgermq_state::retention::{
    Candidate, DiskPlanner, DiskWish, LogOnDisk, Majority, Offer, Retention, RoomReport, Verdict, Voter, missing_bytes,
};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::oracle::Oracle;

/// Virtual time of one step. A node plans its disk once in each step.
const STEP_MS: u64 = 250;

/// Steps with traffic and faults, and the steps after them in which the disks must get room.
const BUSY_STEPS: u64 = 240;
const QUIET_STEPS: u64 = 260;

/// Time of the first step, in ms since 1970. Older messages fill the logs before it.
const BEGIN_MS: u64 = 1_000_000_000;

/// Every node's reserve, in bytes.
const KEEP_BYTES: u64 = 4_000;

/// Free bytes below which a replica takes no entries.
const FLOOR_BYTES: u64 = KEEP_BYTES / 2;

/// A full segment.
#[derive(Debug, Clone, Copy)]
struct Segment {
    stored_ms: u64,
    /// When the consumers are done with the segment; `u64::MAX` for never.
    consumed_ms: u64,
}

/// One group's copy on one node.
#[derive(Debug, Clone)]
struct Replica {
    node: usize,
    /// Log positions, as in [`LogOnDisk`].
    removed: u64,
    kept: u64,
    end: u64,
    called_at: Option<Instant>,
    is_calling: bool,
    wish: DiskWish,
}

struct Group {
    retention: Retention,
    segment_bytes: u64,
    /// Average bytes that producers send in one step.
    traffic_bytes: u64,
    /// How far the consumers lag, and the share of segments that hold a topic without consumers.
    lag_ms: u64,
    unread_share: f64,
    /// All full segments, including the deleted ones.
    segments: Vec<Segment>,
    kept: u64,
    end: u64,
    /// Whether the leader has an entry that no majority could store.
    has_uncommitted: bool,
    replicas: Vec<Replica>,
    leader: Option<Leader>,
}

struct Leader {
    /// Index into the group's replicas.
    replica: usize,
    majority: Majority,
    verdict: Verdict,
}

struct Node {
    size_bytes: u64,
    foreign_bytes: u64,
    /// The steps in which the node is down.
    down: std::ops::Range<u64>,
    /// The step from which the foreign files change, and their new size.
    foreign_change: (u64, u64),
    /// Bytes of the files removed in each of the last steps, whose space does not show yet.
    removing: VecDeque<u64>,
    planner: DiskPlanner,
}

struct World {
    rng: SmallRng,
    began: Instant,
    step: u64,
    nodes: Vec<Node>,
    groups: Vec<Group>,
    stats: Stats,
}

/// Runs one seed, and returns how often each event occurred.
///
/// # Errors
/// A [`Failure`] if a deletion was not needed or out of order, or a group stays without room.
pub fn run(seed: u64) -> Result<Stats, Failure> {
    let mut world = World::draw(SmallRng::seed_from_u64(seed ^ 0x0064_6973_6b73));
    let Err(Violation { checker, detail }) = world.run() else { return Ok(world.stats) };
    let replay = format!("LEDGERMQ_SIM_FIRST_SEED={seed} LEDGERMQ_SIM_SEEDS=1 scripts/test.sh groups_share_full_disks");
    Err(Failure { seed, step: world.step, at_ms: world.step * STEP_MS, checker, detail, replay })
}

impl World {
    fn run(&mut self) -> Result<(), Violation> {
        let mut oracle = Oracle::default();
        for step in 0..BUSY_STEPS + QUIET_STEPS {
            self.step = step;
            (0..self.nodes.len()).for_each(|node| self.age(node));
            oracle.observe(self);
            (0..self.nodes.len()).for_each(|node| self.plan(node));
            for group in 0..self.groups.len() {
                self.elect(group);
                self.poll(group);
                if let Some(start) = self.retain(group) {
                    oracle.judge(self, group, start)?;
                    self.delete(group, start);
                }
                self.send(group);
                self.replicate(group);
            }
        }
        oracle::check_room(self)
    }

    fn count(&mut self, event: &'static str) {
        *self.stats.counters.entry(event).or_default() += 1;
    }

    fn now(&self) -> Instant {
        self.began + Duration::from_millis(self.step * STEP_MS)
    }

    fn now_ms(&self) -> u64 {
        BEGIN_MS + self.step * STEP_MS
    }

    fn runs(&self, node: usize) -> bool {
        !self.nodes[node].down.contains(&self.step)
    }

    /// Returns the replicas on a node, each with its group.
    fn hosted(&self, node: usize) -> impl Iterator<Item = (&Group, &Replica)> {
        self.groups.iter().filter_map(move |group| Some((group, group.replicas.iter().find(|it| it.node == node)?)))
    }

    /// Returns the free bytes that the node's file system shows.
    fn free_bytes(&self, node: usize) -> u64 {
        let Node { size_bytes, foreign_bytes, removing, .. } = &self.nodes[node];
        let logs: u64 = self.hosted(node).map(|(_, replica)| replica.end - replica.removed).sum();
        size_bytes.saturating_sub(foreign_bytes + logs + removing.iter().sum::<u64>())
    }

    fn takes_entries(&self, node: usize) -> bool {
        self.runs(node) && self.free_bytes(node) >= FLOOR_BYTES
    }

    /// Lets one step pass on a node: foreign files change, and deleted segments go.
    fn age(&mut self, at: usize) {
        let (runs, node) = (self.runs(at), &mut self.nodes[at]);
        if !runs {
            node.removing.iter_mut().for_each(|bytes| *bytes = 0);
        }
        // No measurement can tell the space of a foreign file from that of a segment that goes at
        // the same time, so the change waits.
        let is_due = node.foreign_change.0 <= self.step && node.foreign_bytes != node.foreign_change.1;
        if is_due && node.removing.iter().all(|bytes| *bytes == 0) {
            node.foreign_bytes = node.foreign_change.1;
        }
        // A node measures its disk once before it removes the first file.
        let may_remove = !is_due && self.step != node.down.end;
        let mut removed_bytes = 0;
        for replica in self.groups.iter_mut().flat_map(|group| &mut group.replicas).filter(|it| it.node == at) {
            if !runs {
                (replica.called_at, replica.wish) = (None, DiskWish::Nothing);
            } else if replica.removed < replica.kept && may_remove && self.rng.random() {
                removed_bytes += replica.kept - std::mem::replace(&mut replica.removed, replica.kept);
            }
        }
        node.removing.pop_front();
        node.removing.push_back(removed_bytes);
    }

    /// Runs a node's planner, as the broker's task for the disk does.
    fn plan(&mut self, node: usize) {
        let mut planner = std::mem::replace(&mut self.nodes[node].planner, DiskPlanner::new(KEEP_BYTES));
        if !self.runs(node) {
            return;
        }
        let hosted: Vec<_> = self.hosted(node).collect();
        let on_disk = |(group, replica): &(&Group, &Replica)| {
            let Replica { removed, kept, end, called_at, is_calling, .. } = **replica;
            LogOnDisk { removed, kept, end, is_forced: group.retention.forced, called_at, is_calling }
        };
        let logs: Vec<_> = hosted.iter().map(on_disk).collect();
        let offer = |at: usize, bytes: u64| {
            let ((group, replica), now_ms) = (hosted[at], self.now_ms());
            let candidate = |n: u64| {
                let Segment { stored_ms, consumed_ms } = group.segments[n as usize];
                let (freed_bytes, is_consumed) = (group.segment_bytes, consumed_ms <= now_ms);
                Candidate { end: (n + 1) * freed_bytes, freed_bytes, age_ms: now_ms - stored_ms, is_consumed }
            };
            let full = replica.kept / group.segment_bytes..replica.end / group.segment_bytes;
            let candidates = full.take(bytes.div_ceil(group.segment_bytes) as usize).map(candidate).collect();
            Offer { retention_ms: group.retention.ms, is_paused: false, candidates }
        };
        let starts = planner.plan(self.now(), self.free_bytes(node), &logs, offer);
        self.nodes[node].planner = planner;
        let replicas = self.groups.iter_mut().flat_map(|group| &mut group.replicas).filter(|it| it.node == node);
        for (at, replica) in replicas.enumerate() {
            replica.wish = starts.as_ref().map_or(DiskWish::Nothing, |starts| DiskWish::Start(starts[at]));
        }
    }

    /// Ends a leadership when its node or its majority is down, and now and then without a cause.
    /// Any running replica with the whole log can be elected, even one on a full disk.
    fn elect(&mut self, at: usize) {
        let (group, now) = (&self.groups[at], self.now());
        let has_majority = group.replicas.iter().filter(|it| self.runs(it.node)).count() > group.replicas.len() / 2;
        if let Some(leader) = &group.leader {
            let stays = has_majority && self.runs(group.replicas[leader.replica].node);
            if !stays || self.step < BUSY_STEPS && self.rng.random_ratio(1, 200) {
                self.groups[at].leader = None;
            }
        } else if has_majority && (self.step + at as u64).is_multiple_of(4) {
            let is_able = |n: &usize| self.runs(group.replicas[*n].node) && group.replicas[*n].end == group.end;
            let able: Vec<usize> = (0..group.replicas.len()).filter(is_able).collect();
            let (majority, verdict) = (Majority::new(now, group.kept), Verdict::default());
            self.groups[at].leader = able.choose(&mut self.rng).map(|&replica| Leader { replica, majority, verdict });
        }
    }

    /// Lets a group's leader poll its voters, at an irregular pace of at least once a second.
    fn poll(&mut self, at: usize) {
        let Some(calls) = self.groups[at].leader.as_ref().map(|leader| leader.verdict.calls_for_room()) else { return };
        if !((self.step + at as u64).is_multiple_of(4) || calls && self.rng.random()) {
            return;
        }
        let (group, now) = (&self.groups[at], self.now());
        let voter = |replica: &Replica| {
            let (is_active, free_bytes) = (self.runs(replica.node), self.free_bytes(replica.node));
            let report = is_active.then(|| RoomReport {
                missing_bytes: missing_bytes(free_bytes, KEEP_BYTES),
                wish: replica.wish,
                refusal: (free_bytes < KEEP_BYTES).then(String::new),
                retention: Some(group.retention),
            });
            let behind_at = Some(replica.end).filter(|end| *end < group.end || group.has_uncommitted);
            Voter { id: replica.node as u64, is_active, behind_at, report }
        };
        let voters: Vec<Voter> = group.replicas.iter().map(voter).collect();
        let Group { leader: Some(leader), replicas, kept, retention, .. } = &mut self.groups[at] else { return };
        for (replica, voter) in replicas.iter_mut().zip(&voters).filter(|(_, voter)| voter.is_active) {
            replica.is_calling = leader.verdict.calls(voter.id);
            replica.called_at = replica.is_calling.then_some(now).or(replica.called_at);
        }
        leader.verdict = leader.majority.judge(now, &voters, *kept, *retention);
    }

    fn can_commit(&self, group: &Group) -> bool {
        let storing = group.replicas.iter().filter(|it| it.end == group.end && self.takes_entries(it.node));
        group.leader.is_some() && storing.count() > group.replicas.len() / 2
    }

    /// Returns the new start of a group's log, if its leader commits a deletion in this step.
    fn retain(&mut self, at: usize) -> Option<u64> {
        let group = &self.groups[at];
        let verdict = group.leader.as_ref().map(|leader| &leader.verdict)?;
        let wanted = verdict.retention.filter(|it| it.forced).map_or(0, |_| verdict.disk_start);
        let start = wanted.min(group.end) / group.segment_bytes * group.segment_bytes;
        let (is_wanted, can_commit) = (start > group.kept, self.can_commit(group));
        self.groups[at].has_uncommitted = !can_commit && (is_wanted || group.has_uncommitted);
        (is_wanted && can_commit).then_some(start)
    }

    fn delete(&mut self, at: usize, start: u64) {
        let (group, now_ms) = (&self.groups[at], self.now_ms());
        let is_consumed = group.segments[(group.kept / group.segment_bytes) as usize].consumed_ms <= now_ms;
        let lacks_member = group.replicas.iter().any(|replica| !self.runs(replica.node));
        let has_laggard = group.replicas.iter().any(|replica| self.runs(replica.node) && replica.end < group.kept);
        self.count(if is_consumed { "consumed segment deleted early" } else { "unconsumed segment deleted early" });
        if lacks_member {
            self.count("early deletion beside a dead member");
        }
        if has_laggard {
            self.count("early deletion beside a full member that fell behind");
        }
        self.groups[at].kept = start;
        self.append(at, 1);
    }

    fn send(&mut self, at: usize) {
        let group = &self.groups[at];
        if self.step >= BUSY_STEPS || !self.can_commit(group) {
            return;
        }
        if group.leader.as_ref().is_some_and(|leader| leader.verdict.refusal.is_some()) {
            return self.count("send refused for full disks");
        }
        let bytes = self.rng.random_range(0..=2 * group.traffic_bytes);
        self.append(at, bytes);
    }

    fn append(&mut self, at: usize, bytes: u64) {
        let now_ms = self.now_ms();
        self.groups[at].append(bytes, now_ms, &mut self.rng);
        self.replicate(at);
    }

    /// Brings each replica with space up to date, from the log or from a snapshot.
    fn replicate(&mut self, at: usize) {
        let Group { kept, end, leader: Some(_), .. } = self.groups[at] else { return };
        for n in 0..self.groups[at].replicas.len() {
            let replica = &self.groups[at].replicas[n];
            if replica.end == end || !self.runs(replica.node) {
                continue;
            }
            let (free_bytes, needs_snapshot) = (self.free_bytes(replica.node), replica.end < kept);
            let replica = &mut self.groups[at].replicas[n];
            if needs_snapshot && free_bytes + replica.end - replica.removed >= FLOOR_BYTES + end - kept {
                (replica.removed, replica.kept, replica.end) = (kept, kept, end);
            } else if !needs_snapshot && free_bytes >= FLOOR_BYTES {
                // The last step into the floor is a whole one, as a segment file is.
                replica.end = end.min(replica.end + free_bytes - FLOOR_BYTES / 2);
                replica.kept = if replica.end == end { kept } else { replica.kept };
            }
        }
    }
}

impl Group {
    fn append(&mut self, bytes: u64, stored_ms: u64, rng: &mut SmallRng) {
        self.end += bytes;
        while (self.segments.len() as u64) < self.end / self.segment_bytes {
            let consumed_ms = if rng.random_bool(self.unread_share) { u64::MAX } else { stored_ms + self.lag_ms };
            self.segments.push(Segment { stored_ms, consumed_ms });
        }
    }
}
