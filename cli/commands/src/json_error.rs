//! The line of JSON with which a command that has `--json` reports its failure.

use serde_json::json;

use crate::terminal::note;

/// Exit status of a command that returns an error.
pub(crate) const FAILED: u8 = 1;

/// Prints the line to standard error, where the text for people goes too. Standard output holds
/// only results.
pub(crate) fn print(error: impl std::fmt::Display, exit_status: u8) {
    note(json!({"error": format!("{error:#}"), "exit_status": exit_status}));
}

/// Passes a command's result on, and prints the line for an error if `json` (`--json`) is set.
pub(crate) fn reported<T>(result: anyhow::Result<T>, json: bool) -> anyhow::Result<T> {
    if json && let Err(error) = &result {
        print(error, FAILED);
    }
    result
}
