//! A leader's decision from its voters' reports: what the group deletes, and whether it takes
//! sends.
//!
//! A deletion is permanent on all replicas, so neither the disk nor the config of a minority may
//! cause one. This file reads no clock and sends nothing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ledgermq_dledger::RaftId;

use super::disk::MEASUREMENT_LAG;
use super::settings::Retention;
use crate::plant::{self, Bug};

/// Time for which a silent voter counts as having room, so that a restart deletes nothing.
const RESTART_TIME: Duration = Duration::from_secs(45);

/// Time after which a voter that answers polls, but not Raft, no longer counts as running.
const UNHEARD_TIME: Duration = Duration::from_secs(2);

/// Time after which a voter without room that takes no entries no longer counts. Such a voter would
/// never learn of a deletion, so its outdated wish would block the deletions that the others need.
const STALL_TIME: Duration = Duration::from_secs(10);

/// What a member's disk asks of one Raft group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskWish {
    /// The disk has room.
    #[default]
    Nothing,
    /// The disk lacks space, and its node wants the log to start at this position or later.
    Start(u64),
    /// The disk lacks space, and the group's share is this many bytes. Releases before 0.3.0 make
    /// no plan for their disk.
    Share(u64),
}

/// A member's answer to its leader's poll.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoomReport {
    /// The disk's [`missing_bytes`](super::missing_bytes).
    pub missing_bytes: u64,
    /// What the disk asks of this group.
    pub wish: DiskWish,
    /// Why the member cannot store more messages; `None` if it can.
    pub refusal: Option<String>,
    /// The member's settings; `None` from releases before 0.3.0.
    pub retention: Option<Retention>,
}

/// What a leader knows of a voter, which may be the leader itself, after one poll.
#[derive(Debug, Clone)]
pub struct Voter {
    /// The voter's Raft id.
    pub id: RaftId,
    /// Whether Raft hears the voter.
    pub is_active: bool,
    /// The last Raft index that the voter has stored; `None` if it has the leader's whole log.
    pub behind_at: Option<u64>,
    /// The voter's answer, if one came in time.
    pub report: Option<RoomReport>,
}

/// A leader's decision after one poll.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The settings that a majority agrees with; `None` while too few are known.
    pub retention: Option<Retention>,
    /// Whether a majority runs, but no running majority has room.
    pub lacks_room: bool,
    /// The position at which the log must start so that a majority has room; 0 if any will do.
    pub disk_start: u64,
    /// Why sends are refused: no running majority can store them.
    pub refusal: Option<String>,
    /// The voters that should not lead, because their disks are nearly full.
    pub nearly_full: Vec<RaftId>,
    /// The voters that take no more entries for lack of room. Only a snapshot can free their disks,
    /// so retention must not keep old segments for them.
    pub stalled: Vec<RaftId>,
}

impl Verdict {
    /// Whether the leader calls for room: it asks its members for plans, and will follow them.
    pub fn calls_for_room(&self) -> bool {
        self.lacks_room && self.retention.is_some_and(|retention| retention.forced)
    }

    /// Whether the next poll of `voter` carries the call for room. A stalled voter learns of no
    /// deletion, so its plan must not count on this group.
    pub fn calls(&self, voter: RaftId) -> bool {
        self.calls_for_room() && !self.stalled.contains(&voter)
    }
}

/// What a leader remembers of a voter between polls.
#[derive(Debug, Default)]
struct History {
    /// The first of the latest consecutive polls at which Raft did not hear the voter.
    silent_since: Option<Instant>,
    /// The index at which the voter stands still without room, and since when.
    stalled: Option<(u64, Instant)>,
    retention: Option<Retention>,
}

/// Judges the polls of one term as leader.
#[derive(Debug)]
pub struct Majority {
    began: Instant,
    voters: BTreeMap<RaftId, History>,
    /// The log's start, and since when it is there.
    kept: (u64, Instant),
    /// The log's start as the members' measurements show it.
    measured_kept: u64,
}

impl Majority {
    /// Begins a term as leader of a log that starts at position `kept`.
    pub fn new(now: Instant, kept: u64) -> Majority {
        Majority { began: now, voters: BTreeMap::new(), kept: (kept, now), measured_kept: kept }
    }

    /// Judges one poll of all `voters`. `kept` is the log's start, and `own` the leader's settings.
    pub fn judge(&mut self, now: Instant, voters: &[Voter], kept: u64, own: Retention) -> Verdict {
        self.note(now, voters, kept, own);
        let quorum = voters.len() / 2 + 1;
        // `starts` has one wish for each voter that counts. `None` stands for a disk with room.
        let (mut running, mut starts, mut stalled) = (Vec::new(), Vec::new(), Vec::new());
        for voter in voters {
            let history = &self.voters[&voter.id];
            let silence = history.silent_since.map_or(Duration::ZERO, |since| now - since);
            if !voter.is_active && (voter.report.is_none() || silence >= UNHEARD_TIME) {
                let may_return = silence < RESTART_TIME && !plant::on(Bug::RestartDeletes);
                starts.extend((may_return || plant::on(Bug::DeadMemberHasRoom)).then_some(None));
            } else if history.stalled.is_none_or(|(_, since)| now - since < STALL_TIME) {
                running.push(voter);
                starts.push(self.wanted_start(voter));
            } else {
                stalled.push(voter.id);
            }
        }
        starts.sort_unstable();
        let needed = if plant::on(Bug::MinorityDeletes) { starts.last() } else { starts.get(quorum - 1) };
        let is_majority = |holds: &dyn Fn(&Voter) -> bool| running.iter().filter(|it| holds(it)).count() >= quorum;
        let refusal_of = |voter: &Voter| voter.report.as_ref().and_then(|report| report.refusal.clone());
        let can_store = is_majority(&|voter| refusal_of(voter).is_none());
        let is_nearly_full = |voter: &&Voter| voter.report.as_ref().is_some_and(|report| report.missing_bytes > 0);
        let has_room = is_majority(&|voter| self.wanted_start(voter).is_none());
        Verdict {
            retention: self.agreed(now, own, quorum),
            lacks_room: running.len() >= quorum && !has_room
                || plant::on(Bug::MinorityDeletes) && voters.iter().any(|voter| is_nearly_full(&voter)),
            disk_start: needed.copied().flatten().unwrap_or(0),
            refusal: running.iter().copied().chain(voters).find_map(refusal_of).filter(|_| !can_store),
            nearly_full: voters.iter().filter(is_nearly_full).map(|voter| voter.id).collect(),
            stalled,
        }
    }

    fn note(&mut self, now: Instant, voters: &[Voter], kept: u64, own: Retention) {
        if kept != self.kept.0 {
            self.kept = (kept, now);
        } else if now - self.kept.1 >= MEASUREMENT_LAG {
            self.measured_kept = kept;
        }
        self.voters.retain(|id, _| voters.iter().any(|voter| voter.id == *id));
        for voter in voters {
            let stands_at = voter.behind_at.filter(|_| voter.is_active && self.wanted_start(voter).is_some());
            let history = self.voters.entry(voter.id).or_default();
            history.silent_since = (!voter.is_active).then(|| history.silent_since.unwrap_or(now));
            history.stalled = stands_at.map(|index| history.stalled.filter(|it| it.0 == index).unwrap_or((index, now)));
            if let Some(report) = &voter.report {
                history.retention = Some(report.retention.unwrap_or(own));
            }
        }
    }

    /// Returns the start of the log that a voter's disk wants; `None` unless it reports a shortage.
    fn wanted_start(&self, voter: &Voter) -> Option<u64> {
        match voter.report.as_ref()?.wish {
            DiskWish::Nothing => None,
            DiskWish::Start(pos) => Some(pos),
            DiskWish::Share(bytes) => Some(self.measured_kept.saturating_add(bytes)),
        }
    }

    /// Returns the leader's settings, relaxed until a majority of the voters would delete as much.
    fn agreed(&self, now: Instant, own: Retention, quorum: usize) -> Option<Retention> {
        let known: Vec<Retention> = self.voters.values().filter_map(|history| history.retention).collect();
        // Members that never answer, as behind a firewall, must not stop retention for good.
        if known.len() < quorum && now - self.began < RESTART_TIME {
            return None;
        }
        let limit = |of: fn(&Retention) -> u64| {
            // 0 means no limit, so it must sort last.
            let mut limits: Vec<u64> = known.iter().map(|it| of(it).wrapping_sub(1)).collect();
            limits.sort_unstable();
            limits.get(quorum - 1).or(limits.last()).map_or(0, |limit| limit.wrapping_add(1))
        };
        let forced = known.iter().filter(|it| it.forced).count() >= quorum.min(known.len());
        Some(own.relaxed_to(Retention { ms: limit(|it| it.ms), bytes: limit(|it| it.bytes), forced }))
    }
}

#[cfg(test)]
mod tests;
