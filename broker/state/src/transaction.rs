//! Transactional messages: stored at once, but visible to consumers only after their producer
//! commits them.
//!
//! ```text
//! handler/send: a half message --> a record of the half topic, invisible to consumers
//!     --> apply: a row, and the time of the first check
//! handler/send/transaction: the producer's decision --> TimerItem --> stamp: claimed once
//!     --> one entry: row deleted and, on commit, a record of the real topic
//! node/check (the leader): no decision in time --> CheckHalves: counted
//!     --> CHECK_TRANSACTION_STATE to a live producer of the group
//!         (to a gRPC producer: in the response to its node's next report, client/grpc_report)
//!     --> checked too often: parked (kept and listed), for an operator to decide
//! node/retention: copied forward, like delayed messages
//! ```
//! A half message is stored and tracked like a delayed one ([`crate::delay`]), but waits for a
//! decision instead of a time. Its id is its first log position, which clients received and which
//! stays valid when retention copies the message to the log's end.

mod halves;
pub mod sender;

use ledgermq_protocol::message::properties::{self, PropertyError, name};

use crate::wait::Delay;

pub use halves::{Decision, FoundHalf, Unattended};

/// Adds the producer group and the transaction id to a half message's properties. An existing
/// producer group property takes precedence over `group`.
///
/// # Errors
/// [`PropertyError`] if the properties become too long.
pub fn name_decider(all: &mut String, group: &str) -> Result<(), PropertyError> {
    if properties::get(all, name::PGROUP).is_none() {
        properties::push(all, name::PGROUP, group)?;
    }
    let unique_key = properties::get(all, name::UNIQ_KEY).map(str::to_owned);
    unique_key.map_or(Ok(()), |unique_key| properties::set(all, name::TRANSACTION_ID, &unique_key))
}

/// Returns the delay before a half message's first check: its `CHECK_IMMUNITY_TIME_IN_SECONDS`
/// property if valid, otherwise `timeout_ms`.
pub fn first_check(given: &str, timeout_ms: u64) -> Delay {
    let seconds = properties::get(given, name::CHECK_IMMUNITY_TIME_IN_SECONDS);
    let seconds = seconds.and_then(|seconds| seconds.parse::<u64>().ok());
    Delay::After(seconds.map_or(timeout_ms, |seconds| seconds.saturating_mul(1_000)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A valid immunity time is honoured. An invalid one falls back to the default, and a huge one
    /// does not overflow.
    #[test]
    fn when_a_producer_is_asked_first() {
        let asked = |value: &str| first_check(&format!("CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}{value}\u{2}"), 6_000);
        assert_eq!(first_check("", 6_000), Delay::After(6_000));
        assert_eq!((asked("60"), asked("0")), (Delay::After(60_000), Delay::After(0)));
        assert_eq!((asked("-1"), asked("soon")), (Delay::After(6_000), Delay::After(6_000)));
        assert_eq!(asked(&u64::MAX.to_string()).due_ms(1), 9_999_999_999_999);
    }

    /// If a half message's properties name no producer group, the producer group of the send
    /// request is used.
    #[test]
    fn somebody_decides_over_each_half_message() {
        let mut all = "UNIQ_KEY\u{1}U\u{2}".to_owned();
        name_decider(&mut all, "payers").unwrap();
        let has = |all: &str, name: &str| properties::get(all, name).map(str::to_owned);
        assert_eq!(has(&all, name::PGROUP).as_deref(), Some("payers"));
        assert_eq!(has(&all, name::TRANSACTION_ID).as_deref(), Some("U"));
        name_decider(&mut all, "others").unwrap();
        assert_eq!(has(&all, name::PGROUP).as_deref(), Some("payers"));
    }
}
