//! `ledgermq admin topic purge`: deletes a topic's messages, and keeps the topic.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use ledgermq_admin::losses::several;
use ledgermq_admin::topics::Purge;
use ledgermq_protocol::retention::Cutoff;
use serde_json::json;

use super::losses;
use super::session::Session;
use super::topic::warn_of_silent;
use crate::terminal::{confirm, say};
use crate::times;

/// Arguments of `admin topic purge`.
#[derive(Debug, Clone, Args)]
pub(super) struct PurgeArgs {
    /// Name of the topic
    name: String,
    /// Delete only the messages that were stored before this time: a time ago such as 2h, or a time
    /// in UTC such as 2026-12-18T16:00:00
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
    /// Delete messages only on these broker names
    #[arg(long, value_delimiter = ',')]
    broker: Vec<String>,
    /// Count the messages, and delete nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

pub(super) async fn run(session: &Session, args: PurgeArgs) -> Result<()> {
    let PurgeArgs { name, before, broker, dry_run } = args;
    let cutoff = match before {
        Some(time) => Cutoff::BeforeMs(times::read("--before", &time)?.ms.unsigned_abs()),
        None => Cutoff::All,
    };
    let purge = Purge::plan(&session.cluster, &name, &broker, cutoff).await?;
    warn_of_silent(&purge.silent, &name);
    let (loss, count) = (&purge.loss, several(purge.loss.messages, "message"));
    losses::warn(std::slice::from_ref(loss));
    if !dry_run && loss.messages > 0 {
        confirm(format_args!("purge {name} of {count}"), session.yes)?;
        purge.execute(&session.cluster).await?;
    }
    if session.json {
        let brokers: BTreeMap<_, _> = purge.found.iter().map(|(broker, old)| (broker, old.messages)).collect();
        let (messages, unread) = (loss.messages, &loss.unread);
        say(json!({"topic": name, "messages": messages, "unread": unread, "brokers": brokers, "dry_run": dry_run}));
    } else {
        say(format_args!("{name} {} {count}", if dry_run { "would lose" } else { "has lost" }));
    }
    Ok(())
}
