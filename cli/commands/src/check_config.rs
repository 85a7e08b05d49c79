//! `--check-config`: prints each effective value with its origin.

use clap::Args;
use ledgermq_loader::Effective;

use crate::terminal::{padded, say, width};

/// The options that check a config instead of starting the server.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Check the config, print each value with its origin, and exit. Opens no port and changes no
    /// file. A node also reads from its object store, if it has one
    #[arg(long)]
    check_config: bool,
    /// Print the result of --check-config as JSON
    #[arg(long, requires = "check_config")]
    json: bool,
}

impl CheckArgs {
    /// Whether `--check-config` was given.
    pub fn is_asked(&self) -> bool {
        self.check_config
    }

    /// Prints the values as a table, or as JSON.
    pub fn print(&self, effective: &Effective<'_>) {
        if self.json {
            return say(effective.to_json());
        }
        // The value comes last, because a list of addresses would widen its whole column. The
        // usual table would also move each plain number to that column's far end.
        let mut lines = vec![["KEY", "FROM", "VALUE"].map(str::to_owned)];
        lines.extend(effective.lines());
        let [keys, origins] = [0, 1].map(|n| lines.iter().map(|line| width(&line[n])).max().unwrap_or(0));
        for [key, origin, value] in &lines {
            say(format_args!("{}  {}  {value}", padded(key, keys), padded(origin, origins)));
        }
    }
}
