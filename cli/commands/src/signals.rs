//! The signals that ask a process to stop, and SIGHUP, which must not stop a server.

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

    /// Works like [`Self::watch`], and also keeps SIGHUP from ending the process. Certificate and
    /// log scripts send SIGHUP to mean "reload", often on all machines at once.
    pub fn watch_as_server() -> Result<Signals> {
        let mut hangups = signal(SignalKind::hangup()).context("cannot install a handler for SIGHUP")?;
        tokio::spawn(async move {
            while hangups.recv().await.is_some() {
                // A server checks its certificate files every 2 s, so the signal need not wake it.
                tracing::info!("SIGHUP: changed certificates are loaded within 2 s. A changed config needs a restart");
            }
        });
        Self::watch()
    }

    /// Waits for the next signal that asks for a stop.
    pub async fn next(&mut self) -> Ending {
        let ending = tokio::select! {
            _ = self.interrupt.recv() => Ending::Soon,
            _ = self.terminate.recv() => Ending::Drain,
        };
        tracing::info!(?ending, "told to stop");
        ending
    }
}
