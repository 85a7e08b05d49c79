//! The signals that ask a process to stop.

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The kind of shutdown that a signal requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// SIGTERM: hand over leadership and forward clients' requests for a while before stopping, so
    /// that clients see no errors.
    Drain,
    /// SIGINT: stop without waiting for clients to move to other nodes.
    Soon,
}

/// Listeners for SIGINT and SIGTERM.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the handlers. From then on, these signals no longer kill the process.
    pub fn watch() -> Result<Signals> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt()).context("cannot install a handler for SIGINT")?,
            terminate: signal(SignalKind::terminate()).context("cannot install a handler for SIGTERM")?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Ending {
        let ending = tokio::select! {
            _ = self.interrupt.recv() => Ending::Soon,
            _ = self.terminate.recv() => Ending::Drain,
        };
        tracing::info!(?ending, "told to stop");
        ending
    }
}
