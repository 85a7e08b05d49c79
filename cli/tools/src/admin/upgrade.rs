//! `ledgermq admin upgrade`: shows each node's release and each Raft group's data format level, and
//! raises that level in all groups (docs/upgrading.md).

mod survey;

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Subcommand;
use ledgermq_client::Admin;
use serde_json::json;

use self::survey::Group;
use super::Session;
use super::members::{leader, remark_only};
use crate::terminal::{confirm, note, say, show_table};

/// Maximum time to wait for all Raft groups to become ready for a higher data format level. A
/// restarted node or a new leader needs a moment to connect.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for raising the data format level of one Raft group.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Subcommand)]
pub(super) enum UpgradeCommand {
    /// Raise all Raft groups to the data format level of the new release. Older releases cannot run
    /// the cluster afterwards
    Finish,
}

/// Error: raising a group's data format level was proposed, but no leader has confirmed it.
#[derive(Debug)]
pub(super) struct Unconfirmed(anyhow::Error);

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the new level may still be committed, so keep the new release on all nodes: {:#}", self.0)
    }
}

impl std::error::Error for Unconfirmed {}

pub(super) async fn run(session: &Session, command: Option<UpgradeCommand>) -> Result<()> {
    let groups = match command {
        Some(UpgradeCommand::Finish) => finish(session).await?,
        None => look(&session.admin).await?,
    };
    if session.json {
        say(json!({ "groups": groups }));
    } else {
        show(&groups);
    }
    Ok(())
}

async fn look(admin: &Admin) -> Result<Vec<Group>> {
    let (mut replicas, hosted) = super::raft::replicas(admin).await?;
    // Add the Raft groups that the nodes themselves report: the name server may not list a group
    // that has no leader.
    replicas.extend(hosted.iter().map(|name| json!({ "brokerName": name })));
    let groups = survey::groups(replicas);
    ensure!(!groups.is_empty(), super::wording::NO_BROKER);
    Ok(groups)
}

/// Returns the lowest data format level among the Raft groups that respond.
pub(super) async fn cluster_level(admin: &Admin) -> Result<u32> {
    look(admin).await?.iter().filter_map(|group| group.level).min().context("no group reports its format level")
}

/// Polls until every group satisfies `good` or the timeout expires, and returns the last result.
async fn poll_until(admin: &Admin, patience: Duration, good: fn(&Group) -> bool) -> Result<Vec<Group>> {
    let until = Instant::now() + patience;
    loop {
        let groups = look(admin).await?;
        if groups.iter().all(good) || Instant::now() >= until {
            return Ok(groups);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Joins the Raft groups' names for display. The command cannot detect a group whose nodes are all
/// down, so the operator has to notice that it is missing from this list.
fn names(groups: &[Group]) -> String {
    groups.iter().map(|group| group.group.as_str()).collect::<Vec<_>>().join(", ")
}

fn holds(groups: &[Group]) -> Vec<String> {
    groups.iter().flat_map(|group| group.holds.iter().map(|hold| format!("{}: {hold}", group.group))).collect()
}

/// Returns the Raft groups, or fails if any is not ready for the next data format level. Raising
/// even one group's level would prevent all its nodes from being downgraded.
async fn ready_groups(admin: &Admin) -> Result<Vec<Group>> {
    let groups = poll_until(admin, HOLD_TIMEOUT, |group| group.holds.is_empty()).await?;
    let holds = holds(&groups);
    ensure!(holds.is_empty(), "the upgrade cannot be finished, and nothing was changed:\n  {}", holds.join("\n  "));
    Ok(groups)
}

async fn finish(session: &Session) -> Result<Vec<Group>> {
    let admin = &session.admin;
    let groups = ready_groups(admin).await?;
    let Some(level) = groups.iter().filter_map(|group| group.next_level).max() else { return Ok(groups) };
    confirm(
        format_args!("raise {} to level {level}, with no way back to an older release", names(&groups)),
        session.yes,
    )?;
    // Check again that all groups are ready: the operator may have taken minutes to confirm.
    for Group { group, next_level, .. } in ready_groups(admin).await? {
        if next_level.is_some() {
            let failed = || format!("{group} has not reached level {level}; run `ledgermq admin upgrade finish` again");
            step(admin, &group, level).await.with_context(failed)?;
            note(format_args!("{group} is now at level {level}"));
        }
    }
    let groups = poll_until(admin, STEP_TIMEOUT, Group::is_settled).await;
    groups.context("the format level of all groups was raised, but their status cannot be shown")
}

async fn step(admin: &Admin, group: &str, level: u32) -> Result<()> {
    let mut is_proposed = false;
    let result = propose_until_applied(admin, group, level, &mut is_proposed).await;
    result.map_err(|error| if is_proposed { Unconfirmed(error).into() } else { error })
}

/// Asks the leader of `group` to raise the data format level, and repeats the request until the new
/// level is applied. One request may not suffice, because a leader change can discard its log
/// entry. Repeating is safe: a leader rejects the request while an earlier one is in progress.
async fn propose_until_applied(admin: &Admin, group: &str, level: u32, is_proposed: &mut bool) -> Result<()> {
    let until = Instant::now() + STEP_TIMEOUT;
    loop {
        let (address, status) = leader(admin, group).await?;
        if status["level"].as_u64() >= Some(level.into()) {
            return Ok(());
        }
        let answer = admin.raise_level(&address, level).await;
        *is_proposed |= answer.as_ref().err().is_none_or(|error| error.outcome_unknown());
        if Instant::now() >= until {
            answer.map_err(remark_only)?;
            bail!("the leader has not applied the new level of the data format within {} s", STEP_TIMEOUT.as_secs());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
