//! Reports violations (failed access checks) to the log and the audit trail, at a limited rate.
//!
//! A client repeats a refused request many times a second, and a stranger can invent new ones. A
//! repeated violation is therefore reported once a minute. Each sender gets a few lines a second,
//! and all senders together get several times as many, so one sender cannot silence the others.
//! Each report counts those omitted before it.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use ledgermq_protocol::acl::Mode;
use parking_lot::Mutex;

use crate::audit::Audit;
use crate::refusal::{RequestName, Violation};

/// Time after which the same failed access check is reported again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Number of recently reported access check failures that are remembered, to recognise repeats.
const RECENT_LEN: usize = 1_024;

/// Minimum average time between two reports of one sender. Short bursts may be faster.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Number of one sender's reports that may follow each other without a pause.
const BURST_LEN: u32 = 200;
/// Number of senders that can be reported at their full rate at the same time.
const FULL_RATES: u32 = 8;
/// Number of rate limits for senders. Senders whose hashes select the same limit share it.
const SENDERS_LEN: usize = 1_024;

/// Reports failed access checks to the log and the audit trail, at a limited rate.
#[derive(Debug, Default)]
pub(super) struct Reports {
    hasher: RandomState,
    limit: Mutex<RateLimit>,
}

impl Reports {
    /// Reports a request that failed an access check, unless the rate limit suppresses it. `mode`
    /// tells whether the request was refused or still served.
    pub(super) fn report(&self, violation: &Violation<'_>, mode: Mode, audit: &Audit) {
        let hash = self.hasher.hash_one((violation.identity(), mode == Mode::Enforce));
        // A sender that was not identified can claim any name, so only its address counts.
        let user = violation.need.and(violation.user);
        let sender = self.hasher.hash_one(user.ok_or(violation.address));
        let Some(omitted) = self.limit.lock().admit(hash, sender, Instant::now()) else { return };
        let outcome = if mode == Mode::Enforce { "refused a request" } else { "enforce would refuse a request" };
        tracing::warn!(
            user = violation.shown_user(),
            address = %violation.address,
            request = %RequestName(violation.code),
            right = violation.need.map(|need| need.to_string()),
            omitted,
            "{outcome}: {}",
            violation.reason
        );
        audit.refused(violation, mode, omitted);
    }
}

#[derive(Debug)]
struct RateLimit {
    /// The hash and time of recently reported failures, to suppress repeats. The hash selects the
    /// array index, so memory is bounded.
    recent: Box<[Option<(u64, Instant)>]>,
    /// The virtual clock of each sender. A report advances it by `REPORT_INTERVAL`, and reports are
    /// suppressed while it is too far ahead of real time.
    senders: Box<[Option<Instant>]>,
    /// The virtual clock of all senders together, which a report advances by less.
    paid_until: Option<Instant>,
    omitted: u64,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self {
            recent: vec![None; RECENT_LEN].into(),
            senders: vec![None; SENDERS_LEN].into(),
            paid_until: None,
            omitted: 0,
        }
    }
}

impl RateLimit {
    /// Applies the rate limit to the failed access check with this hash. Returns `None` if its
    /// report is suppressed, and otherwise the number suppressed since the last report.
    fn admit(&mut self, hash: u64, sender: u64, now: Instant) -> Option<u64> {
        let recent = &mut self.recent[hash as usize % RECENT_LEN];
        let is_repeated = recent.is_some_and(|(known, at)| known == hash && now < at + REPEAT_INTERVAL);
        let sender = &mut self.senders[sender as usize % SENDERS_LEN];
        let advanced = |clock: Option<Instant>, by| clock.map_or(now, |until| until.max(now)) + by;
        let (own, shared) =
            (advanced(*sender, REPORT_INTERVAL), advanced(self.paid_until, REPORT_INTERVAL / FULL_RATES));
        if is_repeated || own.max(shared) > now + REPORT_INTERVAL * BURST_LEN {
            self.omitted += 1;
            return None;
        }
        *recent = Some((hash, now));
        (*sender, self.paid_until) = (Some(own), Some(shared));
        Some(std::mem::take(&mut self.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that repeats a refused request must not use up the rate limit and so suppress the
    /// report of another client's refusal.
    #[test]
    fn a_repeated_violation_is_reported_once_a_minute() {
        let (mut limit, start) = (RateLimit::default(), Instant::now());
        assert_eq!((0..10_000).filter_map(|_| limit.admit(1, 0, start)).count(), 1);
        assert_eq!(limit.admit(2, 0, start), Some(9_999));
        assert_eq!(limit.admit(1, 0, start + REPEAT_INTERVAL), Some(0));
    }

    /// Reports of refusals must stay rate-limited if a client varies its user name. Otherwise that
    /// client could fill the disk.
    #[test]
    fn different_violations_share_one_rate() {
        let (mut limit, start) = (RateLimit::default(), Instant::now());
        assert_eq!((0..10_000).filter_map(|hash| limit.admit(hash, 0, start)).count(), BURST_LEN as usize);
        let later = start + Duration::from_secs(1);
        assert_eq!((10_000..20_000).filter_map(|hash| limit.admit(hash, 0, later)).count(), 10);
        assert!(limit.admit(20_000, 1, later).is_some(), "another sender has a rate of its own");
    }

    /// Many senders together must not fill the disk either.
    #[test]
    fn all_senders_share_a_higher_rate() {
        let (mut limit, start) = (RateLimit::default(), Instant::now());
        let reported = (0..10_000).filter_map(|hash| limit.admit(hash, hash, start)).count();
        assert_eq!(reported, (BURST_LEN * FULL_RATES) as usize);
    }
}
