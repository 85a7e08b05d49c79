//! Keeps a leap of the wall clock out of the group's time for a while.
//!
//! A bad time server moves all clocks at once, so no majority outvotes it. Store times would stay
//! ahead afterwards, delayed messages would come early, and retention would delete young messages.
//! The replica therefore goes on by its monotonic clock, and also sends that time to its peers. A
//! member that starts during the leap is thus outvoted.
//!
//! | The wall clock | The replica follows it |
//! |---|---|
//! | returns | at once |
//! | has leaped to the peers' time, as after a repair or a suspension | after [`JUDGED_AFTER`] |
//! | keeps its new time | after [`GroupTuning::clock_leap_hold`] |

use std::time::Duration;

use super::{Clock, GroupTuning};

/// Time after a leap at which the peers' clocks judge it. All older readings have expired by then.
pub(super) const JUDGED_AFTER: Duration = Duration::from_secs(4);

/// The local wall clock, without its recent leap.
#[derive(Debug, Default)]
pub(super) struct SteadyWall {
    /// How far the trusted time is ahead of the monotonic clock, in ms. `None` before the first
    /// reading.
    ahead_ms: Option<i64>,
    leap: Option<Leap>,
}

/// A leap of the wall clock that the replica does not follow yet.
#[derive(Debug, Clone, Copy)]
struct Leap {
    /// Monotonic time at which the wall clock left the trusted time. Further leaps do not change
    /// it, so an erratic clock is followed in time too.
    since: Duration,
    /// How far the wall clock is ahead of the trusted time, in ms.
    by_ms: i64,
    /// The peers judge a leap only once. A later leader may have started during the leap, and would
    /// confirm it.
    is_judged: bool,
}

impl SteadyWall {
    /// Returns `clock` with the trusted time as its wall clock.
    pub(super) fn read(&mut self, clock: Clock, tuning: &GroupTuning) -> Clock {
        let ahead_ms = clock.wall_ms.cast_signed().saturating_sub(clock.mono.as_millis() as i64);
        let by_ms = ahead_ms.saturating_sub(self.ahead_ms.unwrap_or(ahead_ms));
        let leap = self.leap.unwrap_or(Leap { since: clock.mono, by_ms, is_judged: false });
        let has_lasted = clock.mono.saturating_sub(leap.since) >= tuning.clock_leap_hold;
        if has_lasted || !tuning.is_clock_off(by_ms) {
            *self = SteadyWall { ahead_ms: Some(ahead_ms), leap: None };
            return clock;
        }
        self.leap = Some(Leap { by_ms, ..leap });
        Clock { wall_ms: clock.wall_ms.saturating_add_signed(by_ms.saturating_neg()), ..clock }
    }

    /// Returns how far the wall clock is ahead of the trusted time in ms, during a leap.
    pub(super) fn leap_ms(&self) -> Option<i64> {
        self.leap.map(|leap| leap.by_ms)
    }

    /// Whether a leap waits for [`Self::judge`].
    pub(super) fn awaits_judgement(&self, now: Duration) -> bool {
        self.leap.is_some_and(|leap| !leap.is_judged && now.saturating_sub(leap.since) >= JUDGED_AFTER)
    }

    /// Follows the leap if the peers show its time. They are `peers_ahead_ms` ahead of the trusted
    /// time.
    pub(super) fn judge(&mut self, peers_ahead_ms: i64, tuning: &GroupTuning) {
        let Some(leap) = &mut self.leap else { return };
        leap.is_judged = true;
        if !tuning.is_clock_off(leap.by_ms.saturating_sub(peers_ahead_ms)) {
            self.ahead_ms = self.ahead_ms.map(|ahead_ms| ahead_ms.saturating_add(leap.by_ms));
        }
    }
}
