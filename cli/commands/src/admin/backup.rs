//! `ledgermq admin backup`: shows whether a restore would work, and to which times.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::Subcommand;
use ledgermq_admin::backup::{self, DatedReport, Depth};
use ledgermq_admin::moment;
use ledgermq_client::Client;
use serde_json::json;

use super::session::Session;
use crate::identity::client_config;
use crate::terminal::{confirm, grouped, say, show_table};

/// Subcommands of `admin backup`.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub(super) enum BackupCommand {
    /// Show from when until when each Raft group can be restored. Fails if an object is missing
    Status,
    /// Copy a topic's messages from the backup into a topic, to a consumer group, or into a file
    Extract(super::extract::ExtractArgs),
    /// Like `status`, but also read every object of the backup, and verify its checksum
    Verify {
        /// Also read and verify the history of all topics, which can be far larger than the backup
        #[arg(long)]
        history: bool,
    },
    /// Make this cluster the owner of the object store, after a recovery. Only the owner deletes
    /// expired objects, and a restore takes the owner's backup
    TakeOver,
    /// Give up the messages that the restore of a damaged backup could not put back. Extract them
    /// first, because they then leave the store with the earlier backup
    DropStranded {
        /// The Raft group's broker name
        #[arg(long)]
        broker: String,
    },
}

impl BackupCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::Status | Self::Verify { .. })
    }
}

pub(super) async fn run(session: &Session, command: BackupCommand) -> Result<()> {
    let client = Client::new(backup::patient(client_config(session.cluster.namesrvs.clone())))?;
    let depth = match command {
        BackupCommand::TakeOver => return take_over(session, &client).await,
        BackupCommand::DropStranded { broker } => return drop_stranded(session, &client, &broker).await,
        BackupCommand::Extract(args) => return super::extract::run(session, &args).await,
        BackupCommand::Status => Depth::Names,
        BackupCommand::Verify { history: false } => Depth::Backup,
        BackupCommand::Verify { history: true } => Depth::History,
    };
    show(&backup::check(&session.cluster, &client.admin(), depth).await?, session.json)
}

async fn take_over(session: &Session, client: &Client) -> Result<()> {
    let what = "make this cluster the owner of the store. It then deletes the backups and the history that only \
                the earlier owner needs, so a test system must not do this";
    confirm(what, session.yes)?;
    let groups = backup::take_over(&session.cluster, &client.admin()).await?;
    if session.json {
        say(json!({"owners": groups}));
    } else {
        say("this cluster owns the store");
    }
    Ok(())
}

async fn drop_stranded(session: &Session, client: &Client, broker: &str) -> Result<()> {
    let existing = session.cluster.broker_names().await?;
    ensure!(
        existing.iter().any(|name| name == broker),
        "the cluster has only the broker names {}",
        existing.join(", ")
    );
    confirm(format_args!("permanently delete the stranded messages of {broker}, extracted or not"), session.yes)?;
    client.admin().drop_stranded(broker).await?;
    if session.json {
        say(json!({"broker_name": broker}));
    } else {
        say(format_args!("{broker} has given up its stranded messages, if it had any"));
    }
    Ok(())
}

/// Prints the reports, by broker name. Fails if a report has a problem.
pub fn show(reports: &BTreeMap<String, DatedReport>, as_json: bool) -> Result<()> {
    let is_restorable = reports.values().all(|it| it.report.problems.is_empty());
    if as_json {
        say(json!({"restorable": is_restorable, "groups": reports}));
    } else {
        let time = |ms: Option<u64>| moment::written(ms.unwrap_or(0).cast_signed());
        let row = |(name, DatedReport { report: it, .. }): (&String, &DatedReport)| {
            // Both times are rounded into the window, so that `restore --time` accepts them.
            let from = time(it.from_ms.map(|ms| ms.saturating_add(999)).min(it.until_ms));
            vec![name.clone(), from, time(it.until_ms), grouped(it.checkpoints), grouped(it.bytes.div_ceil(1 << 20))]
        };
        show_table(
            &["GROUP", "FROM (UTC)", "UNTIL (UTC)", "CHECKPOINTS", "MIB"],
            &Vec::from_iter(reports.iter().map(row)),
        );
        for (name, DatedReport { report, .. }) in reports {
            report.problems.iter().for_each(|problem| say(format_args!("{name}: {problem}")));
        }
        match reports.values().map(|it| it.verified_ms).min().flatten() {
            _ if !is_restorable => {}
            None => say("a restore would work, by the names of the objects: their first verification has not ended"),
            verified_ms => say(format_args!("a restore would work: last verified at {} UTC", time(verified_ms))),
        }
    }
    ensure!(
        is_restorable,
        "the check has found problems: if objects are lost, see \"A damaged backup\" in docs/restore.md"
    );
    Ok(())
}
