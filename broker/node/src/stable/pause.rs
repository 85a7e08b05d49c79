//! Moves the clients of the stable address off a member that does not lead, without a failed call.
//!
//! A load balancer leaves open connections where they are, and a close can always lose a request.
//! So the member has the stable address taken out of the routes, and closes the connections once
//! all clients have a new route.

use std::time::Duration;

use tokio::time::Instant;

use super::ROUTE_LIFETIME;
use crate::leading::PARKED_MAX;

/// Time for which a member passes its clients' requests on before it moves the clients. A pause
/// leaves clients without the stable address, and a further fault is likeliest just after one.
/// The leadership may also come back meanwhile.
const FORWARDING_MAX: Duration = Duration::from_secs(5 * 60);

/// Time in which keepalived moves an address whose holder has no clients any more. A client that
/// got the address earlier would keep it at this member.
const MOVE_TIME: Duration = Duration::from_secs(8);

/// Whether the member is the right place for its clients of the stable address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// The member leads, or has no such client.
    InOrder,
    /// The member passes its clients' requests on to the leader.
    Forwards,
    /// The member still passes requests on, but stops or was removed.
    Leaves,
    /// The member reaches no leader, so its clients have nothing to lose.
    CutOff,
}

/// What the member does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Nothing,
    /// Answers the parked pulls, so that their consumers use a new route.
    WakePulls,
    /// Closes the clients' connections.
    Dismiss,
}

#[derive(Debug, Default)]
pub(super) enum Pause {
    #[default]
    None,
    Planned {
        begins: Instant,
    },
    Running {
        ends: Instant,
        next_waking: Instant,
    },
    AwaitsMove {
        ends: Instant,
    },
}

impl Pause {
    /// Whether the routes must not have the stable address.
    pub(super) fn is_on(&self) -> bool {
        matches!(self, Pause::Running { .. } | Pause::AwaitsMove { .. })
    }

    pub(super) fn step(&mut self, standing: Standing, now: Instant) -> Step {
        let (next, step) = match (standing, &*self) {
            (_, &Pause::AwaitsMove { ends }) if now < ends => return Step::Nothing,
            (Standing::InOrder, _) | (_, Pause::AwaitsMove { .. }) => (Pause::None, Step::Nothing),
            (Standing::CutOff, _) => (Pause::None, Step::Dismiss),
            (Standing::Forwards, Pause::None) => (Pause::Planned { begins: now + FORWARDING_MAX }, Step::Nothing),
            (Standing::Forwards, &Pause::Planned { begins }) if now < begins => return Step::Nothing,
            (_, Pause::None | Pause::Planned { .. }) => {
                (Pause::Running { ends: now + ROUTE_LIFETIME, next_waking: now + PARKED_MAX }, Step::Nothing)
            }
            (_, &Pause::Running { ends, .. }) if now >= ends => {
                (Pause::AwaitsMove { ends: now + MOVE_TIME }, Step::Dismiss)
            }
            (_, &Pause::Running { next_waking, .. }) if now < next_waking => return Step::Nothing,
            (_, &Pause::Running { ends, .. }) => {
                (Pause::Running { ends, next_waking: now + PARKED_MAX }, Step::WakePulls)
            }
        };
        *self = next;
        step
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_dismissed_only_after_their_next_route_or_without_a_leader() {
        let (mut pause, start) = (Pause::default(), Instant::now());
        for (ms, standing, step, is_on) in [
            (0, Standing::Forwards, Step::Nothing, false),
            (299_000, Standing::Forwards, Step::Nothing, false),
            (300_000, Standing::Forwards, Step::Nothing, true),
            (301_000, Standing::Forwards, Step::WakePulls, true),
            (301_250, Standing::Forwards, Step::Nothing, true),
            // The routes have the stable address again, so the next pause needs its whole time.
            (320_000, Standing::InOrder, Step::Nothing, false),
            (320_500, Standing::Forwards, Step::Nothing, false),
            (321_000, Standing::Leaves, Step::Nothing, true),
            (355_999, Standing::Leaves, Step::WakePulls, true),
            (356_000, Standing::Leaves, Step::Dismiss, true),
            (363_999, Standing::InOrder, Step::Nothing, true),
            (364_000, Standing::InOrder, Step::Nothing, false),
            (364_500, Standing::CutOff, Step::Dismiss, false),
        ] {
            let taken = pause.step(standing, start + Duration::from_millis(ms));
            assert_eq!((taken, pause.is_on()), (step, is_on), "at {ms} ms");
        }
    }
}
