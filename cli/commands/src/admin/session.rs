//! What all admin commands that reach a running cluster share.

use std::fmt::Display;

use anyhow::Result;
use ledgermq_admin::Cluster;

use crate::terminal::confirm_if_attended;

/// The cluster's clients, and the options that apply to every command.
pub(crate) struct Session {
    pub(super) cluster: Cluster,
    /// Whether `--json` was given.
    pub(super) json: bool,
    /// Whether `--yes` was given, which skips all confirmations.
    pub(super) yes: bool,
}

impl Session {
    /// Lets a person at a terminal confirm an action. A script, or `--json`, goes on.
    pub(super) fn ask_person(&self, what: impl Display) -> Result<()> {
        if self.yes || self.json { Ok(()) } else { confirm_if_attended(what) }
    }
}
