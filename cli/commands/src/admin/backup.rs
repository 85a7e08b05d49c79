//! `ledgermq admin backup`: shows whether a restore would work, and to which times.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::Subcommand;
use ledgermq_admin::backup::{self, BackupReport, Depth};
use ledgermq_admin::moment;
use ledgermq_client::Client;
use serde_json::json;

use super::session::Session;
use crate::identity::client_config;
use crate::terminal::{grouped, say, show_table};

/// Subcommands of `admin backup`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
pub(super) enum BackupCommand {
    /// Show from when until when each Raft group can be restored. Fails if an object is missing
    Status,
    /// Like `status`, but also read every object of the backup, and verify its checksum
    Verify {
        /// Also read and verify the history of all topics, which can be far larger than the backup
        #[arg(long)]
        history: bool,
    },
}

pub(super) async fn run(session: &Session, command: BackupCommand) -> Result<()> {
    let client = Client::new(backup::patient(client_config(session.cluster.namesrvs.clone())))?;
    let depth = match command {
        BackupCommand::Status => Depth::Names,
        BackupCommand::Verify { history: false } => Depth::Backup,
        BackupCommand::Verify { history: true } => Depth::History,
    };
    show(&backup::check(&session.cluster, &client.admin(), depth).await?, session.json)
}

/// Prints the reports, by broker name. Fails if a report has a problem.
pub fn show(reports: &BTreeMap<String, BackupReport>, as_json: bool) -> Result<()> {
    let is_restorable = reports.values().all(|report| report.problems.is_empty());
    if as_json {
        say(json!({"restorable": is_restorable, "groups": reports}));
    } else {
        let time = |ms: Option<u64>| moment::written(ms.unwrap_or(0).cast_signed());
        let row = |(name, it): (&String, &BackupReport)| {
            // Both times are rounded into the window, so that `restore --time` accepts them.
            let from = time(it.from_ms.map(|ms| ms.saturating_add(999)).min(it.until_ms));
            vec![name.clone(), from, time(it.until_ms), grouped(it.checkpoints), grouped(it.bytes.div_ceil(1 << 20))]
        };
        show_table(
            &["GROUP", "FROM (UTC)", "UNTIL (UTC)", "CHECKPOINTS", "MIB"],
            &Vec::from_iter(reports.iter().map(row)),
        );
        for (name, report) in reports {
            report.problems.iter().for_each(|problem| say(format_args!("{name}: {problem}")));
        }
        if is_restorable {
            say("a restore would work");
        }
    }
    ensure!(is_restorable, "the check has found problems: if objects are lost, see \"A damaged backup\" in the manual");
    Ok(())
}
