//! `ledgermq admin group list`, `add`, `retire` and `keep`: the Raft groups of a running cluster.

use anyhow::Result;
use clap::Subcommand;
use ledgermq_admin::losses::{self, Purpose};
use ledgermq_admin::placement::{self, Goal, GroupRow, GroupState, Order, Overview};
use ledgermq_admin::topics::Withdrawal;
use serde_json::json;

use super::moves::{self, size};
use super::session::Session;
use crate::terminal::{Spare, confirm, note, say, show_narrow};

/// The subcommands of `admin group` that the cluster carries out by itself.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum GroupsCommand {
    /// Show each Raft group's state, leader, size and nodes
    List,
    /// Found Raft groups. The cluster chooses their nodes and ports
    ///
    /// A new Raft group gets the cluster's settings and consumer groups. Existing topics stay where
    /// they are until `admin topic spread` adds them.
    Add {
        /// The broker names. Default: the next free name, such as broker-d
        names: Vec<String>,
        /// Found this many Raft groups, with the next free names
        #[arg(long, conflicts_with = "names", value_parser = clap::value_parser!(u16).range(1..=1_000))]
        count: Option<u16>,
        /// Only check the request, and show the chosen nodes
        #[arg(long)]
        dry_run: bool,
    },
    /// Stop new sends to a Raft group, and delete the group permanently once it holds nothing
    Retire {
        /// The Raft group's broker name
        name: String,
        /// Accept a Raft group that still holds something, such as unread or delayed messages. The
        /// group is deleted when consumers have read them
        #[arg(long)]
        drain: bool,
        /// Return at once. `admin group list` shows when the Raft group is retired
        #[arg(long)]
        no_wait: bool,
    },
    /// Let a draining Raft group take sends again
    Keep {
        /// The Raft group's broker name
        name: String,
    },
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: GroupsCommand) -> Result<()> {
    let cluster = &session.cluster;
    match command {
        GroupsCommand::List => show(session, &placement::groups(&placement::overview(cluster).await?)),
        GroupsCommand::Add { names, count, dry_run } => add(session, names, count.unwrap_or(1).into(), dry_run).await?,
        GroupsCommand::Retire { name, drain, no_wait } => retire(session, name, drain, no_wait).await?,
        GroupsCommand::Keep { name } => {
            let overview = placement::order(cluster, Order::KeepGroup(name.clone())).await?;
            show(session, &named(&overview, &[name]));
        }
    }
    Ok(())
}

fn named(overview: &Overview, names: &[String]) -> Vec<GroupRow> {
    placement::groups(overview).into_iter().filter(|row| names.contains(&row.name)).collect()
}

fn show(session: &Session, groups: &[GroupRow]) {
    if session.json {
        return say(json!(groups));
    }
    let row = |group: &GroupRow| {
        let learners = group.learners.iter().map(|node| format!("{node} (learner)"));
        let nodes = group.voters.iter().cloned().chain(learners).collect::<Vec<_>>().join(", ");
        let leader = group.leader.clone().unwrap_or_else(|| "-".to_owned());
        vec![group.name.clone(), group.state.to_owned(), leader, size(group.bytes), nodes]
    };
    let rows: Vec<_> = groups.iter().map(row).collect();
    show_narrow(&["GROUP", "STATE", "LEADER", "SIZE", "NODES"], &rows, Spare { columns: &["SIZE"], text: false });
    for group in groups.iter().filter(|group| group.state == "draining" && !group.holds.is_empty()) {
        say(format_args!("{} still holds {}", group.name, group.holds.join(", ")));
    }
}

async fn add(session: &Session, mut names: Vec<String>, count: usize, is_dry_run: bool) -> Result<()> {
    let cluster = &session.cluster;
    if names.is_empty() {
        names = placement::free_group_names(cluster, count).await?;
    }
    let order = Order::AddGroups(names.clone());
    let (overview, advice) = if is_dry_run {
        (placement::preview(cluster, order).await?, "nothing was changed")
    } else {
        placement::order(cluster, order).await?;
        let overview = moves::wait(session, &Goal::GroupsActive(names.clone())).await?;
        (overview, "`ledgermq admin topic spread` adds existing topics to a new Raft group")
    };
    show(session, &named(&overview, &names));
    if !session.json {
        say(advice);
    }
    Ok(())
}

async fn retire(session: &Session, name: String, drains: bool, returns_at_once: bool) -> Result<()> {
    let (cluster, order) = (&session.cluster, Order::RetireGroup { group: name.clone(), drains });
    let preview = placement::preview(cluster, order.clone()).await?;
    // Only a lost group is retired without draining.
    if preview.layout.groups.get(&name).is_some_and(|group| group.state == GroupState::Retired) {
        note(format_args!(
            "warning: the other groups stop waiting for {name}, and delete by the retentions that they know: first \
             repeat any change of a retention that only {name} has got"
        ));
    }
    let Withdrawal { homeless, key_moves, losses } = Withdrawal::plan(cluster, &name).await?;
    for topic in homeless {
        note(format_args!(
            "warning: only {name} takes sends to {topic}, so they will fail: run `ledgermq admin topic spread {topic}` first"
        ));
    }
    key_moves.iter().for_each(|moves| note(format_args!("warning: {moves}")));
    let obstacles = losses::text(&losses, Purpose::Obstacle);
    if !obstacles.is_empty() {
        note(format_args!("the deletion waits for {obstacles}"));
    }
    if losses.iter().any(|loss| loss.history > 0) {
        note(format_args!(
            "warning: {name} cannot be deleted without losing a history, so it stays until the topic's retention has \
             deleted that history, which may be never"
        ));
    }
    confirm(
        format_args!("stop new sends to {name}, and delete it with all its messages once they are read"),
        session.yes,
    )?;
    let mut overview = placement::order(cluster, order).await?;
    let names = [name.clone()];
    // Delayed messages can keep a group for weeks.
    if !returns_at_once && named(&overview, &names).iter().all(|group| group.holds.is_empty()) {
        overview = moves::wait(session, &Goal::GroupRetired(name)).await?;
    }
    show(session, &named(&overview, &names));
    Ok(())
}
