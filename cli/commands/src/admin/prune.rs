//! `ledgermq admin subscription prune`: deletes the consumer groups that no consumer has used on
//! any broker name for a given time.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use ledgermq_admin::census::GroupRow;
use ledgermq_admin::losses::several;
use ledgermq_admin::moment;
use ledgermq_admin::prune::{Prune, Unused};
use serde_json::json;

use super::session::Session;
use crate::terminal::{confirm, note, say, show_table};

/// Maximum number of consumer groups that the warnings name.
const WARNINGS_MAX: usize = 20;

/// Arguments of `admin subscription prune`.
#[derive(Debug, Clone, Args)]
pub(super) struct PruneArgs {
    /// Delete only consumer groups that have been unused for at least this long, such as 90s, 10m,
    /// 2h or 30d
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    unused_for: Duration,
    /// List the unused consumer groups without deleting them
    #[arg(long)]
    pub(super) dry_run: bool,
}

fn duration(text: &str) -> Result<Duration> {
    let ms = moment::ago_ms(text).context("give a number and a unit, as in 90s, 10m, 2h or 30d")?;
    Ok(Duration::from_millis(ms.unsigned_abs()))
}

pub(super) async fn prune(session: &Session, args: &PruneArgs) -> Result<()> {
    let prune = Prune::plan(&session.cluster, args.unused_for).await?;
    let listed = prune.groups.len();
    if listed > 0 {
        warn_of(prune.owed_groups(&session.cluster).await.as_deref());
    }
    let groups = if args.dry_run || listed == 0 {
        prune.groups
    } else {
        confirm(format_args!("delete {listed} unused consumer groups and their offsets"), session.yes)?;
        prune.execute(&session.cluster).await?
    };
    show(session, &groups, listed - groups.len(), args.dry_run);
    Ok(())
}

/// Says which accounts end with the groups.
fn warn_of(owed: Option<&[GroupRow]>) {
    let Some(owed) = owed else { return note("warning: the unread messages of these groups could not be counted") };
    for GroupRow { name, lag, unnoted, .. } in owed.iter().take(WARNINGS_MAX) {
        let unread = several(lag.messages, "unread message");
        note(format_args!("warning: group {name} has {unread}, and has missed {unnoted} that nobody has noted"));
    }
    if owed.len() > WARNINGS_MAX {
        note(format_args!("warning: {} more groups have unread or missed messages", owed.len() - WARNINGS_MAX));
    }
}

fn show(session: &Session, groups: &Unused, spared: usize, dry_run: bool) {
    if session.json {
        let groups: Vec<_> = groups.iter().map(|(group, ms)| json!({"group": group, "unused_since_ms": ms})).collect();
        return say(json!({"groups": groups, "spared": spared, "dry_run": dry_run}));
    }
    if !groups.is_empty() {
        let rows: Vec<_> = groups.iter().map(|(group, ms)| vec![group.clone(), moment::written(*ms as i64)]).collect();
        show_table(&["GROUP", "UNUSED SINCE (UTC)"], &rows);
    }
    say(format_args!("consumer groups {}: {}", if dry_run { "to delete" } else { "deleted" }, groups.len()));
    if spared > 0 {
        say(format_args!("back in use and spared: {spared}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A duration without a unit, such as 30, must be rejected: the operator may mean days, and a
    /// shorter unit would delete too many groups.
    #[test]
    fn a_duration_needs_its_unit() {
        assert_eq!(duration("30d").unwrap(), Duration::from_secs(30 * 86_400));
        for bad in ["30", "", "d", "-1s", "1é", "999999999999999999d"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
