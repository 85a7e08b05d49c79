//! `ledgermq admin upgrade`: shows each node's release and each Raft group's data format level, and
//! raises that level in all groups (docs/upgrading.md).

use anyhow::Result;
use clap::Subcommand;
use ledgermq_admin::upgrade::{Group, Raise, holds, look};
use serde_json::json;

use super::session::Session;
use crate::terminal::{confirm, note, say, show_table};

#[derive(Debug, Clone, Subcommand)]
pub(super) enum UpgradeCommand {
    /// Raise all Raft groups to the data format level of the new release. Older releases cannot run
    /// the cluster afterwards
    Finish,
}

pub(super) async fn run(session: &Session, command: Option<UpgradeCommand>) -> Result<()> {
    let groups = match command {
        Some(UpgradeCommand::Finish) => finish(session).await?,
        None => look(&session.cluster.admin).await?,
    };
    if session.json {
        say(json!({ "groups": groups }));
    } else {
        show(&groups);
    }
    Ok(())
}

/// Joins the Raft groups' names for display. The command cannot detect a group whose nodes are all
/// down, so the operator has to notice that it is missing from this list.
fn names(groups: &[Group]) -> String {
    groups.iter().map(|group| group.group.as_str()).collect::<Vec<_>>().join(", ")
}

async fn finish(session: &Session) -> Result<Vec<Group>> {
    let raise = Raise::plan(&session.cluster.admin).await?;
    if let Some(level) = raise.level {
        let names = names(&raise.groups);
        confirm(format_args!("raise {names} to level {level}, with no way back to an older release"), session.yes)?;
    }
    Ok(raise
        .execute(&session.cluster.admin, |group, level| note(format_args!("{group} is now at level {level}")))
        .await?)
}

fn show(groups: &[Group]) {
    let number = |level: Option<u32>| level.map_or("-".to_owned(), |level| level.to_string());
    let members = groups.iter().flat_map(|group| group.members.iter().map(move |member| (group, member)));
    let rows = members.map(|(group, member)| {
        vec![
            group.group.clone(),
            member.raft_id.to_string(),
            number(member.level),
            number(member.program_level),
            member.release.as_deref().unwrap_or("-").to_owned(),
            member.address.clone(),
        ]
    });
    show_table(&["GROUP", "RAFT ID", "LEVEL", "PROGRAM LEVEL", "RELEASE", "ADDRESS"], &rows.collect::<Vec<_>>());
    for group in groups {
        let is_below = |level: Option<u32>| level.is_some() && level < group.level;
        for member in &group.members {
            let (name, id) = (&group.group, member.raft_id);
            if is_below(member.program_level) {
                say(format_args!("{name}: member {id} cannot follow the group's level: install the new release"));
            } else if is_below(member.level) {
                say(format_args!(
                    "{name}: member {id} has not applied the new level: see `ledgermq admin raft status`"
                ));
            }
        }
        if groups.iter().any(|other| other.level.is_some() && other.level < group.level) {
            say(format_args!(
                "{} is already at the higher level: its nodes cannot return to the old release",
                group.group
            ));
        }
    }
    let holds = holds(groups);
    match groups.iter().filter_map(|group| group.next_level).max() {
        None => say(format_args!("\nAt the newest level, {}: {}.", number(groups[0].level), names(groups))),
        Some(next) if holds.is_empty() => {
            say(format_args!("\nAll nodes are ready for level {next}: run `ledgermq admin upgrade finish`."))
        }
        Some(next) => say(format_args!("\nLevel {next} is held back:\n  {}", holds.join("\n  "))),
    }
}
