//! `ledgermq admin raft transfer|add-learner|promote|remove|replace|move`: change the members or
//! the leader of a Raft group.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use ledgermq_actions::cluster::HandOver;
use ledgermq_admin::MemberName;
use ledgermq_admin::members::{self, Removal};
use ledgermq_client::Admin;
use ledgermq_protocol::raft_status::RaftStatus;
use serde_json::json;

use super::health::whole_seconds;
use super::session::Session;
use crate::terminal::{confirm, note, say};

/// The `--group` option of the membership commands.
#[derive(Debug, Clone, Args)]
pub(super) struct GroupArg {
    /// Raft group to change. May be omitted if the cluster has only one group
    #[arg(short, long, visible_alias = "broker", value_name = "BROKER_NAME")]
    group: Option<String>,
}

/// Arguments of `admin raft transfer`.
#[derive(Debug, Clone, Args)]
pub(super) struct TransferArgs {
    /// The new leader, by its address or Raft id [default: the most up-to-date replica]
    to: Option<MemberName>,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft add-learner`.
#[derive(Debug, Clone, Args)]
pub(super) struct LearnerArgs {
    /// Address (host:port) at which the new node serves this Raft group's clients. The node must be
    /// running
    address: String,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft promote`.
#[derive(Debug, Clone, Args)]
pub(super) struct PromoteArgs {
    /// The learners to promote, by their addresses or Raft ids. All are promoted in a single change
    /// of the Raft group
    #[arg(required = true)]
    members: Vec<MemberName>,
    /// Maximum wait for the learners to catch up: seconds, or a time such as 5m
    #[arg(long, visible_alias = "wait", value_name = "TIME", default_value_t = 600, value_parser = whole_seconds)]
    timeout: u64,
    /// Allow the Raft group to end up with two voters, although it then stops serving when either
    /// voter fails
    #[arg(long)]
    two_voters: bool,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft remove`.
#[derive(Debug, Clone, Args)]
pub(super) struct RemoveArgs {
    /// The replicas to remove, by their addresses or Raft ids. All are removed in a single change
    /// of the Raft group
    #[arg(required = true)]
    members: Vec<MemberName>,
    /// Allow the Raft group to end up with two voters, although it then stops serving when either
    /// voter fails
    #[arg(long)]
    two_voters: bool,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft replace`.
#[derive(Debug, Clone, Args)]
pub(super) struct ReplaceArgs {
    /// The replica to replace, by its address or Raft id. That replica does not have to be running
    old: MemberName,
    /// The new replica: either a learner's Raft id, or the address (host:port) at which the new
    /// node serves this Raft group's clients
    new: String,
    /// Maximum wait for the new replica to catch up: seconds, or a time such as 5m
    #[arg(long, visible_alias = "wait", value_name = "TIME", default_value_t = 600, value_parser = whole_seconds)]
    timeout: u64,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft move`.
#[derive(Debug, Clone, Args)]
pub(super) struct MoveArgs {
    /// The replica whose addresses change, by its old address or its Raft id
    member: MemberName,
    /// New host:port at which other nodes reach the replica
    #[arg(long, required_unless_present = "client")]
    peer: Option<String>,
    /// New address (host:port) that clients are told to connect to
    #[arg(long)]
    client: Option<String>,
    #[command(flatten)]
    group: GroupArg,
}

/// Changes a member's addresses in the group's configuration.
pub(super) async fn move_member(admin: &Admin, args: MoveArgs, as_json: bool) -> Result<()> {
    let group = group(admin, &args.group).await?;
    let status = members::move_member(admin, &group, &args.member, args.peer, args.client).await?;
    report(&status, &group, as_json);
    Ok(())
}

/// Transfers the leadership of a group and prints the result.
pub(super) async fn transfer(session: &Session, args: TransferArgs) -> Result<()> {
    let admin = &session.cluster.admin;
    let group = group(admin, &args.group).await?;
    let to = match args.to {
        Some(name) => members::ids(admin, &group, &[name]).await?.pop(),
        None => None,
    };
    let (status, _) = session.perform_quietly(&HandOver { raft_group: group.clone(), to }).await?;
    report(&status, &group, session.json);
    Ok(())
}

/// Adds a new replica to the group as a learner.
pub(super) async fn add_learner(admin: &Admin, args: LearnerArgs, as_json: bool) -> Result<()> {
    let group = group(admin, &args.group).await?;
    let (_, status) = members::add_learner(admin, &group, &args.address).await?;
    report(&status, &group, as_json);
    Ok(())
}

/// Promotes learners to voters once they have caught up.
pub(super) async fn promote(admin: &Admin, args: PromoteArgs, as_json: bool) -> Result<()> {
    let group = group(admin, &args.group).await?;
    let ids = members::ids(admin, &group, &args.members).await?;
    let status = members::promote(admin, &group, &ids, Duration::from_secs(args.timeout), args.two_voters).await?;
    report(&status, &group, as_json);
    Ok(())
}

/// Removes members from a Raft group.
pub(super) async fn remove(session: &Session, args: RemoveArgs) -> Result<()> {
    let admin = &session.cluster.admin;
    let group = group(admin, &args.group).await?;
    let removal = Removal::plan(admin, &group, &args.members).await?;
    removal.gone.iter().for_each(|id| note(format_args!("{id} has left {group} already")));
    let names: Vec<String> = args.members.iter().map(MemberName::to_string).collect();
    confirm(format_args!("permanently remove {} from {group}", names.join(" and ")), session.yes)?;
    let status = removal.execute(admin, args.two_voters).await?;
    report(&status, &group, session.json);
    Ok(())
}

/// Replaces a member with a new one, after confirmation.
pub(super) async fn replace(session: &Session, args: ReplaceArgs) -> Result<()> {
    let admin = &session.cluster.admin;
    let group = group(admin, &args.group).await?;
    let what = format_args!("make {} replace {}, which leaves {group} permanently", args.new, args.old);
    confirm(what, session.yes)?;
    let old = members::replaced_id(admin, &group, &args.old, &args.new).await?;
    let status = members::replace_member(admin, &group, old, &args.new, Duration::from_secs(args.timeout)).await?;
    report(&status, &group, session.json);
    Ok(())
}

fn report(status: &RaftStatus, group: &str, as_json: bool) {
    let RaftStatus { raft_id, term, voters, learners, .. } = status;
    if as_json {
        say(json!({ "group": group, "leader": raft_id, "term": term, "voters": voters, "learners": learners }));
    } else {
        say(format_args!("{group}: voters {}, learners {}, led by {raft_id}", json!(voters), json!(learners)));
    }
}

/// Returns the group named by `--group`, or the cluster's only group.
async fn group(admin: &Admin, arg: &GroupArg) -> Result<String> {
    let mut names: Vec<String> = admin.cluster().await?.broker_addr_table.into_keys().collect();
    match &arg.group {
        Some(name) if names.contains(name) => Ok(name.clone()),
        Some(name) => bail!("no name server knows a Raft group {name}; known groups: {}", names.join(", ")),
        None if names.len() == 1 => Ok(names.remove(0)),
        None => bail!("choose a Raft group with --group: {}", names.join(", ")),
    }
}
