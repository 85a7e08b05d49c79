//! What all admin commands that reach a running cluster share.

use ledgermq_admin::Cluster;

/// The cluster's clients, and the options that apply to every command.
pub(crate) struct Session {
    pub(super) cluster: Cluster,
    /// Whether `--json` was given.
    pub(super) json: bool,
    /// Whether `--yes` was given, which skips all confirmations.
    pub(super) yes: bool,
}
