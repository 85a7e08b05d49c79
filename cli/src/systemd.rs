//! Tells systemd that a server has started.

use sd_notify::NotifyState;

/// Lets `systemctl start` return. Does nothing outside a unit of `Type=notify`.
///
/// A server calls this before it waits for the cluster, because the other machines may come much
/// later. The server's own process sends the message: systemd before 246 can lose the message of a
/// `systemd-notify` that has exited.
pub(crate) fn report_start() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot report the start to systemd: check the variable NOTIFY_SOCKET");
    }
}
