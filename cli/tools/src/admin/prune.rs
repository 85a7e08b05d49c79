//! `ledgermq admin subscription prune`: deletes the consumer groups that no consumer has used on
//! any broker name for a given time.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use ledgermq_protocol::prune::MAX_DELETED_GROUPS;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde_json::json;

use super::moment;
use super::session::Session;
use crate::terminal::{confirm, say, show_table};

/// Unused consumer groups, each with the time since when it has been unused, in ms since 1970.
type Unused = BTreeMap<String, u64>;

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
    let broker_names = session.cluster.broker_names().await?;
    let mut groups = list(session, &broker_names, args.unused_for).await?;
    let listed = groups.len();
    if !args.dry_run && listed > 0 {
        confirm(format_args!("delete {listed} unused consumer groups and their offsets"), session.yes)?;
        // List the unused groups again: while the prompt was waiting, a group may have become
        // active on just one broker name.
        let still = list(session, &broker_names, args.unused_for).await?;
        groups.retain(|group, _| still.contains_key(group));
        delete(session, &broker_names, &mut groups, args.unused_for).await?;
    }
    show(session, &groups, listed - groups.len(), args.dry_run);
    Ok(())
}

async fn list(session: &Session, broker_names: &[String], unused_for: Duration) -> Result<Unused> {
    let mut all = Vec::new();
    for broker_name in broker_names {
        match session.cluster.admin.prunable_groups(broker_name, unused_for).await {
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                bail!(
                    "prune needs level 2 of the data format, but {broker_name} runs a release that is too old for \
                     that level; see `ledgermq admin upgrade`"
                );
            }
            groups => {
                all.extend(groups.with_context(|| format!("cannot list the unused consumer groups of {broker_name}"))?)
            }
        }
    }
    Ok(unused_everywhere(all))
}

/// Returns the consumer groups that are unused on every broker name that lists them, each with its
/// latest "unused since" time.
fn unused_everywhere(listed: impl IntoIterator<Item = (String, Option<u64>)>) -> Unused {
    let mut groups = BTreeMap::new();
    for (group, since_ms) in listed {
        let known = groups.entry(group).or_insert(since_ms);
        *known = known.zip(since_ms).map(|(one, other)| one.max(other));
    }
    groups.into_iter().filter_map(|(group, since_ms)| Some((group, since_ms?))).collect()
}

/// Deletes the consumer groups in `groups`. Groups that a broker kept because they are in use again
/// are removed from the map. Each batch goes to all broker names in turn, so a group is deleted
/// everywhere at about the same time.
async fn delete(session: &Session, broker_names: &[String], groups: &mut Unused, unused_for: Duration) -> Result<()> {
    let names: Vec<String> = groups.keys().cloned().collect();
    for batch in names.chunks(MAX_DELETED_GROUPS) {
        for broker_name in broker_names {
            let left: Vec<String> = batch.iter().filter(|group| groups.contains_key(*group)).cloned().collect();
            let spared = session.cluster.admin.prune_groups(broker_name, &left, unused_for).await;
            for group in spared.with_context(|| {
                format!(
                    "prune stopped at {broker_name}; run it again to delete the \
                remaining unused consumer groups"
                )
            })? {
                groups.remove(&group);
            }
        }
    }
    Ok(())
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

    /// A consumer group must not be pruned on one broker name while it still consumes on another.
    #[test]
    fn a_group_goes_only_if_all_broker_names_agree() {
        let first = [("a", None), ("b", Some(1)), ("c", Some(5)), ("d", Some(2))];
        let second = [("a", Some(1)), ("b", None), ("c", Some(3))];
        let listed = first.into_iter().chain(second).map(|(group, since_ms)| (group.to_owned(), since_ms));
        assert_eq!(unused_everywhere(listed), [("c".to_owned(), 5), ("d".to_owned(), 2)].into());
    }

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
