//! Denials: refusals for a wrong user, a wrong password or a missing right.
//!
//! A denial ends a call at once, because only an operator can change the answer. A member of a
//! consumer group works in the background, so it logs the denial and reports it to the application.
//! It then asks again every [`DENIED_PAUSE`], and starts to work once it is granted the right.

use std::time::Duration;

use tokio::sync::watch;
use tracing::error;

use crate::error::CallError;

/// Pause before a background task repeats a request that was denied.
pub(crate) const DENIED_PAUSE: Duration = Duration::from_secs(10);

/// The latest access denial that one member of a consumer group has received.
#[derive(Debug)]
pub(crate) struct Denials {
    group: String,
    latest: watch::Sender<Option<CallError>>,
}

impl Denials {
    pub(crate) fn new(group: &str) -> Self {
        Self { group: group.to_owned(), latest: watch::Sender::new(None) }
    }

    /// If `error` is an access denial, logs it and publishes it to the application. Returns whether
    /// it is one.
    pub(crate) fn report(&self, error: &CallError) -> bool {
        if error.is_denied() {
            error!(group = self.group, %error, "the consumer is denied access");
            self.latest.send_replace(Some(error.clone()));
        }
        error.is_denied()
    }

    /// Returns a watch of the latest access denial.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<CallError>> {
        self.latest.subscribe()
    }
}
