//! Decides whether this replica is fit to lead. It is unfit if its disk hangs, its wall clock is
//! wrong, it may have lost acknowledged entries ([`super::doubt`]), or some entries are damaged
//! ([`super::repair`]).
//!
//! An unfit replica accepts no hand-over, and campaigns late or not at all ([`super::election`]).
//! This module never ends a leadership: the layer above sees [`GroupCore::unfit`] and hands over
//! without disturbing clients. Meanwhile, entries are committed by the other replicas' disks.
//!
//! Peers send their wall clock in control messages. Network delay makes a peer's clock look slow,
//! never fast, so the reading furthest ahead in the last seconds counts.
//!
//! A replica first ignores a leap of its own clock ([`super::leap`]). When it follows the leap, the
//! recorded differences are shifted by the same amount. So a leader notices the jump at once, and
//! takes store times from the group's clocks until it has handed over. With only two clocks there
//! is no median. The local clock then counts as wrong if its own jumps explain the difference.

use std::collections::BTreeMap;
use std::time::Duration;

use super::leap::{JUDGED_AFTER, SteadyWall};
use super::published::PublishedState;
use super::role::Unfit;
use super::{Clock, GroupCore};
use crate::plant::{self, Bug};
use crate::seam::Stamper;
use crate::types::RaftId;

/// Length of a measuring window. A peer's clock difference is remembered for one to two windows.
const CLOCK_WINDOW: Duration = Duration::from_secs(2);

const _: () = assert!(JUDGED_AFTER.as_millis() >= 2 * CLOCK_WINDOW.as_millis());

/// Threshold for detecting a jump of the wall clock, in ms. The clock has jumped if it moves more
/// than this against the monotonic clock between two iterations of the raft loop.
const CLOCK_STEP_MS: i64 = 100;

/// Minimum number of clocks, including the local one, for a median. With two, either could be the
/// wrong one.
const CLOCKS_MIN: usize = 3;

/// Cap on the measured disk latency, and thereby on the timeouts that are extended by that latency.
pub(super) const DISK_LATENCY_MAX: Duration = Duration::from_secs(10);

/// Measurements of the peers' clocks and of the local disk.
#[derive(Debug, Default)]
pub(super) struct Health {
    clocks: BTreeMap<RaftId, HeardClock>,
    wall: SteadyWall,
    /// How far the local wall clock is ahead of the monotonic one, in ms. `None` before the first
    /// reading.
    wall_ahead: Option<i64>,
    /// Sum of the local wall clock's jumps since it last agreed with a peer's clock, in ms.
    stepped_ms: i64,
    /// Time since which the log-io thread has had pending work without finishing a job.
    disk_waits: Option<Duration>,
    /// Duration of the last job that the log-io thread finished.
    disk_took: Duration,
}

/// The readings of a peer's clock in the current measuring window and in the previous one.
#[derive(Debug)]
struct HeardClock([Window; 2]);

/// The largest amount by which a peer's clock was ahead of the local one in a measuring window.
#[derive(Debug, Clone, Copy)]
struct Window {
    began: Duration,
    ahead_ms: i64,
}

impl HeardClock {
    /// Returns the largest amount by which the peer's clock was recently ahead of the local one, in
    /// ms. `None` if the peer has been silent for two measuring windows.
    fn ahead_ms(&self, now: Duration) -> Option<i64> {
        let fresh = self.0.iter().filter(|window| now.saturating_sub(window.began) < 2 * CLOCK_WINDOW);
        fresh.map(|window| window.ahead_ms).max()
    }
}

impl Health {
    /// Records the local wall clock and monotonic clock. If the wall clock has jumped, adjusts the
    /// recorded offsets of the peers' clocks by the jump.
    fn own_clock(&mut self, clock: Clock) {
        let ahead = clock.wall_ms.cast_signed().saturating_sub(clock.mono.as_millis() as i64);
        let step = self.wall_ahead.replace(ahead).map_or(0, |before| ahead.saturating_sub(before));
        if step.abs() > CLOCK_STEP_MS {
            self.stepped_ms = self.stepped_ms.saturating_add(step);
            for window in self.clocks.values_mut().flat_map(|heard| &mut heard.0) {
                window.ahead_ms = window.ahead_ms.saturating_sub(step);
            }
        }
    }

    /// Records how far a peer's clock is ahead of the local one.
    fn heard_clock(&mut self, peer: RaftId, ahead_ms: i64, now: Duration) {
        let new = Window { began: now, ahead_ms };
        let HeardClock([current, previous]) = self.clocks.entry(peer).or_insert(HeardClock([new; 2]));
        if now.saturating_sub(current.began) >= CLOCK_WINDOW {
            (*previous, *current) = (*current, new);
        } else {
            current.ahead_ms = current.ahead_ms.max(ahead_ms);
        }
    }

    /// Records that the log-io thread was given a job.
    pub(super) fn disk_asked(&mut self, now: Duration) {
        self.disk_waits.get_or_insert(now);
    }

    /// Records that the log-io thread finished a job. `more` says whether it has further jobs.
    pub(super) fn disk_answered(&mut self, more: bool, now: Duration) {
        self.disk_took = self.disk_waited(now);
        self.disk_waits = more.then_some(now);
    }

    fn disk_waited(&self, now: Duration) -> Duration {
        self.disk_waits.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Returns the duration of the last disk job, or of the running one if that is longer.
    pub(super) fn disk_latency(&self, now: Duration) -> Duration {
        self.disk_took.max(self.disk_waited(now)).min(DISK_LATENCY_MAX)
    }

    /// Returns how far each known voter's clock is ahead of the local one, in ms, ascending.
    /// Includes 0 for the local clock.
    fn all_ahead_ms(&self, voters: &[RaftId], now: Duration) -> Vec<i64> {
        let mut ahead: Vec<i64> = vec![0];
        let heard = self.clocks.iter().filter(|(peer, _)| voters.contains(peer));
        ahead.extend(heard.filter_map(|(_, heard)| heard.ahead_ms(now)));
        ahead.sort_unstable();
        ahead
    }

    /// Returns the latest time that a majority of the voters' clocks have reached, relative to the
    /// local clock, in ms. `None` if too few clocks are known.
    fn reached_ahead_ms(&self, voters: &[RaftId], now: Duration) -> Option<i64> {
        self.all_ahead_ms(voters, now).into_iter().nth_back(voters.len() / 2)
    }

    /// Returns how far the median of the group's clocks is ahead of the local one, in ms. `None` if
    /// too few are known.
    fn median_ahead_ms(&self, voters: &[RaftId], now: Duration) -> Option<i64> {
        let ahead = self.all_ahead_ms(voters, now);
        if ahead.len() < CLOCKS_MIN {
            return None;
        }
        let middle = ahead.len() / 2;
        Some(if ahead.len().is_multiple_of(2) {
            // With an even number of clocks, use the midpoint of the two middle ones.
            ahead[middle - 1].midpoint(ahead[middle])
        } else {
            ahead[middle]
        })
    }
}

impl<S: Stamper> GroupCore<S> {
    /// Returns why this replica should not lead (such as a hanging disk or a wrong clock), if there
    /// was a reason at the last `poll`.
    pub fn unfit(&self) -> Option<Unfit> {
        let now = self.clock.mono;
        if self.health.disk_waits.is_some_and(|since| now.saturating_sub(since) >= self.tuning.disk_hang) {
            return Some(Unfit::DiskHangs);
        }
        if !self.meta.doubts.is_none() && !plant::on(Bug::AbstainerVotes) {
            return Some(Unfit::InDoubt);
        }
        if self.is_stateless() {
            return Some(Unfit::Stateless);
        }
        if self.is_damaged() {
            return Some(Unfit::Damaged);
        }
        // The only voter has no member to which it could hand over.
        let has_leaped = self.health.wall.leap_ms().is_some() && self.membership.voters.len() > 1;
        (has_leaped || self.clock_error_ms() != 0).then_some(Unfit::ClockOff)
    }

    /// Takes a reading of the local clocks, without a recent leap of the wall clock.
    pub(super) fn read_clock(&mut self, clock: Clock) {
        let had_leaped = self.health.wall.leap_ms().is_some();
        self.clock = self.health.wall.read(clock, &self.tuning);
        self.health.own_clock(self.clock);
        match (had_leaped, self.health.wall.leap_ms()) {
            (false, Some(leap_ms)) => tracing::warn!(group = %self.group, leap_ms, "the wall clock has leaped, and \
                is ignored for now: check the time synchronisation"),
            (true, None) => tracing::info!(group = %self.group, "the wall clock counts again"),
            _ => {}
        }
    }

    /// Returns the correction from the local wall clock to the group's time, in ms. It is 0 if the
    /// error is unknown or within
    /// [`GroupTuning::clock_off_max`](super::GroupTuning::clock_off_max).
    fn clock_error_ms(&self) -> i64 {
        let ahead = self.health.median_ahead_ms(&self.membership.voters, self.clock.mono);
        ahead.or_else(|| self.peer_ahead_after_step_ms()).filter(|ahead| self.is_off(*ahead)).unwrap_or(0)
    }

    /// Returns how far a voter's clock is ahead, in ms, if jumps of the local clock explain that
    /// difference.
    fn peer_ahead_after_step_ms(&self) -> Option<i64> {
        let stepped_ms = self.health.stepped_ms;
        if !self.is_off(stepped_ms) || plant::on(Bug::ClockStepForgotten) {
            return None;
        }
        let all = self.health.all_ahead_ms(&self.membership.voters, self.clock.mono);
        all.into_iter().find(|ahead| !self.is_off(ahead.saturating_add(stepped_ms)))
    }

    /// Records the wall clock that a peer's message carried.
    pub(super) fn note_peer_clock(&mut self, peer: RaftId, wall_ms: u64) {
        let ahead_ms = wall_ms.cast_signed().saturating_sub(self.clock.wall_ms.cast_signed());
        let now = self.clock.mono;
        self.health.heard_clock(peer, ahead_ms, now);
        if !self.is_off(ahead_ms) {
            self.health.stepped_ms = 0;
        }
        if self.health.wall.awaits_judgement(now) {
            // A follower hears only its leader, and has no median.
            let peers_ahead_ms = self.health.median_ahead_ms(&self.membership.voters, now).unwrap_or(ahead_ms);
            self.health.wall.judge(peers_ahead_ms, &self.tuning);
        }
    }

    fn is_off(&self, ms: i64) -> bool {
        self.tuning.is_clock_off(ms)
    }

    /// Returns the store time for new entries, in ms since 1970: the wall clock, corrected if it is
    /// far from the group's.
    pub fn stamp_ms(&self) -> u64 {
        self.clock.wall_ms.saturating_add_signed(self.clock_error_ms())
    }

    /// Returns the time that the clocks of a majority of the voters have reached, in ms since 1970.
    /// `None` if too few clocks are known. A single fast clock cannot advance it, even before that
    /// clock is known to be wrong.
    pub fn reached_ms(&self) -> Option<u64> {
        let ahead = self.health.reached_ahead_ms(&self.membership.voters, self.clock.mono)?;
        Some(self.clock.wall_ms.saturating_add_signed(ahead))
    }

    /// Publishes the current time to readers outside the raft loop.
    pub(crate) fn publish_time(&self, published: &PublishedState) {
        published.set_time(self.clock.mono, self.stamp_ms(), self.reached_ms());
    }

    /// Whether a peer's wall clock is too far from the median for it to lead. The peer may not know
    /// that, because a follower receives only its leader's clock.
    pub(super) fn has_clock_off(&self, peer: RaftId) -> bool {
        let now = self.clock.mono;
        let ahead = self.health.clocks.get(&peer).and_then(|heard| heard.ahead_ms(now));
        let median = self.health.median_ahead_ms(&self.membership.voters, now);
        ahead.zip(median).is_some_and(|(ahead, median)| self.is_off(ahead.saturating_sub(median)))
    }

    /// Returns the distance of the local wall clock from the group's median, in ms. `None` if fewer
    /// than three clocks are known.
    pub fn clock_off_ms(&self) -> Option<u64> {
        self.health.median_ahead_ms(&self.membership.voters, self.clock.mono).map(i64::unsigned_abs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    /// A peer's clock is set right, and the peer then dies. Its wrong time must expire as usual, or
    /// one more wrong clock would make up the median.
    #[test]
    fn a_silent_peers_wrong_time_expires() {
        let mut health = Health::default();
        health.heard_clock(2, 3_600_000, Duration::ZERO);
        health.heard_clock(2, 0, 3 * S);
        assert_eq!([3, 4, 7].map(|seconds| health.clocks[&2].ahead_ms(seconds * S)), [Some(3_600_000), Some(0), None]);
    }

    /// If one member's clock differs from the others, in either direction, only that member may
    /// consider its clock wrong.
    #[test]
    fn the_odd_clock_out_is_off() {
        let voters = [1, 2, 3];
        let off = |others: &[(RaftId, i64)]| {
            let mut health = Health::default();
            others.iter().for_each(|(peer, ahead)| health.heard_clock(*peer, *ahead, S));
            health.median_ahead_ms(&voters, S)
        };
        assert_eq!(off(&[(2, -3_600_000), (3, -3_600_010)]), Some(-3_600_000));
        assert_eq!(off(&[(2, 5_000), (3, 5_020)]), Some(5_000));
        assert_eq!(off(&[(2, 3_600_000), (3, 10)]), Some(10), "somebody else's");
        assert_eq!(off(&[(2, 3_600_000)]), None, "two clocks have no median");
        assert_eq!(off(&[(2, 9_000), (4, 9_000)]), None, "no member's");
    }

    /// Retention deletes permanently, so its time may advance only as far as the clocks of a
    /// majority agree. Neither one clock out of three nor the faster of two clocks may advance it.
    #[test]
    fn time_has_passed_when_a_majority_says_so() {
        const DAYS: i64 = 4 * 24 * 3_600_000;
        let reached = |voters: &[RaftId], others: &[(RaftId, i64)]| {
            let mut health = Health::default();
            others.iter().for_each(|(peer, ahead)| health.heard_clock(*peer, *ahead, S));
            health.reached_ahead_ms(voters, S)
        };
        let voters = [1, 2, 3];
        assert_eq!(reached(&voters, &[(2, -DAYS), (3, -DAYS - 10)]), Some(-DAYS), "the local clock is ahead");
        assert_eq!(reached(&voters, &[(2, -DAYS)]), Some(-DAYS));
        assert_eq!(reached(&voters, &[(2, DAYS)]), Some(0), "a peer's clock is ahead");
        assert_eq!(reached(&voters, &[(2, DAYS), (3, -10)]), Some(0));
        assert_eq!(reached(&voters, &[]), None, "no peer's clock is known");
        assert_eq!((reached(&[1], &[]), reached(&[1, 2], &[(2, -5)])), (Some(0), Some(-5)));
    }

    /// A delayed message must not look like a wrong clock, old readings must expire, and a
    /// corrected clock must count again.
    #[test]
    fn the_best_of_the_last_seconds_counts() {
        let voters = [1, 2, 3];
        let mut health = Health::default();
        for peer in [2, 3] {
            health.heard_clock(peer, 0, S);
            health.heard_clock(peer, -8_000, S + S / 2);
        }
        assert_eq!(health.median_ahead_ms(&voters, 2 * S), Some(0));
        assert_eq!(health.median_ahead_ms(&voters, 6 * S), None, "all readings have expired");
        for (at, ahead) in [(7 * S, -8_000), (8 * S, -8_000), (10 * S, -8_000)] {
            [2, 3].iter().for_each(|peer| health.heard_clock(*peer, ahead, at));
        }
        assert_eq!(health.median_ahead_ms(&voters, 10 * S), Some(-8_000));
        for at in [11 * S, 12 * S, 14 * S] {
            [2, 3].iter().for_each(|peer| health.heard_clock(*peer, 3, at));
        }
        assert_eq!(health.median_ahead_ms(&voters, 14 * S), Some(3));
    }

    /// A jump of the local clock, away from the peers' clocks or back to them, must be detected
    /// before the next message from a peer.
    #[test]
    fn a_step_of_the_own_clock_moves_all_others() {
        let voters = [1, 2, 3];
        let mut health = Health::default();
        let own = |health: &mut Health, at: Duration, shift: i64| {
            health.own_clock(Clock { mono: at, wall_ms: (10_000_000 + at.as_millis() as i64 + shift) as u64 });
        };
        own(&mut health, S, 0);
        [2, 3].iter().for_each(|peer| health.heard_clock(*peer, 10, S));
        own(&mut health, S + S / 10, 3_600_000);
        assert_eq!(health.median_ahead_ms(&voters, 2 * S), Some(-3_599_990));
        own(&mut health, 2 * S, 3_600_050);
        assert_eq!(health.median_ahead_ms(&voters, 2 * S), Some(-3_599_990), "slewing is not a step");
        own(&mut health, 2 * S, -3_599_950);
        assert_eq!(health.median_ahead_ms(&voters, 2 * S), Some(3_600_010));
    }
}
