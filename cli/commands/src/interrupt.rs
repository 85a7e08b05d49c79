//! Handles SIGINT and SIGTERM for the tools: the first signal asks the command to finish cleanly,
//! and a second one exits the process.

use std::time::Duration;

use anyhow::Result;
use tokio::sync::watch;

use crate::signals::Signals;
use crate::terminal::note;

/// Timeout for printing the final error, because standard error may be a full pipe.
const NOTE_TIMEOUT: Duration = Duration::from_millis(200);

/// Notifies a command of the first signal that asks it to stop.
pub(crate) struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    /// Starts a task on the current runtime that watches for SIGINT and SIGTERM. After the first
    /// signal, the command has the time `grace` to finish and drop the returned value. If it takes
    /// longer, or a second signal arrives, the process exits with `status`.
    pub(crate) fn watch(grace: Duration, status: u8) -> Result<Self> {
        let mut signals = Signals::watch()?;
        let (sender, receiver) = watch::channel(false);
        tokio::spawn(async move {
            signals.next().await;
            sender.send_replace(true);
            let why = tokio::select! {
                _ = signals.next() => "ended by a second signal",
                Err(_) = tokio::time::timeout(grace, sender.closed()) => "ended by a signal while the output was blocked",
            };
            let noting = tokio::task::spawn_blocking(move || note(format_args!("error: {why}")));
            let _ = tokio::time::timeout(NOTE_TIMEOUT, noting).await;
            std::process::exit(i32::from(status));
        });
        Ok(Self(receiver))
    }

    pub(crate) fn has_arrived(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits for the first signal. Cancel safe.
    pub(crate) async fn wait(&mut self) {
        // The error can be ignored: the sender lives as long as the runtime.
        let _ = self.0.wait_for(|has_arrived| *has_arrived).await;
    }
}
