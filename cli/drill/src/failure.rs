//! A failed call of a drill or benchmark, in the same terms for Remoting and gRPC.

use std::fmt;

use ledgermq_client::{PullError, SendError};

/// The effect that a failed call had on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The failed call had no effect on the cluster.
    Refused,
    /// The call had no effect, because the user lacks the right to make it. A retry is useless.
    Denied,
    /// It is unknown whether the call took effect.
    Unknown,
}

/// A failed call.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) outcome: Outcome,
    pub(crate) error: anyhow::Error,
}

impl Failure {
    pub(crate) fn new(outcome: Outcome, error: anyhow::Error) -> Failure {
        Failure { outcome, error }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl From<Failure> for anyhow::Error {
    fn from(failure: Failure) -> anyhow::Error {
        failure.error
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Failure {
        let outcome = match &error {
            error if error.is_denied() => Outcome::Denied,
            error if error.outcome_unknown() => Outcome::Unknown,
            _ => Outcome::Refused,
        };
        Failure::new(outcome, error.into())
    }
}

impl From<PullError> for Failure {
    fn from(error: PullError) -> Failure {
        Failure::new(if error.is_denied() { Outcome::Denied } else { Outcome::Refused }, error.into())
    }
}
