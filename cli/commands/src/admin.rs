//! `ledgermq admin`: inspects and changes a running cluster. Prints tables, or JSON with `--json`.
//!
//! Each submodule has the options, tables and wording of one subject, such as topics or offsets.
//! The logic is in [`ledgermq_admin`], and the changes that the console offers too are in
//! [`ledgermq_actions`]. Commands that are hard to undo ask for confirmation
//! (`terminal::confirm`). Read-only commands can be repeated periodically (`watch`).

mod account;
mod acl;
pub mod alias;
pub mod apply;
pub mod backup;
mod balance;
mod client;
mod cluster;
mod config;
mod dead_letters;
mod delayed;
mod extract;
mod groups;
mod health;
mod history;
mod link;
pub mod listed;
mod losses;
mod members;
mod message;
mod moves;
mod namesrv;
mod node;
mod offset;
mod order;
pub mod own_node;
mod progress;
mod prune;
mod purge;
mod quota;
mod raft;
mod recover;
mod resend;
mod reset_time;
mod revision;
mod secrets;
mod session;
mod shown;
mod site;
mod stable;
mod stats;
mod subscription;
mod topic;
mod trace;
mod transaction;
mod upgrade;
mod user;
mod watch;
pub mod wording;

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use ledgermq_admin::Cluster;
use ledgermq_client::{CallError, Cause, RequestError};

use self::health::HealthArgs;
pub use self::recover::{RecoverChoices, Salvage};
use self::session::Session;
use crate::identity::{IdentityArgs, client_config};
use crate::json_error;
use crate::terminal::{note, widen_tables};

/// Exit status when it is unknown whether a change or a send took effect.
pub(crate) const IN_DOUBT: u8 = 3;

/// Help heading for the options that all admin commands share.
const COMMON_OPTIONS: &str = "Options of all admin commands";

const EXIT_CODES: &str = "\
Exit status:
  0  done
  1  refused or failed: nothing was changed, unless the message says otherwise
  2  the command line is wrong
  3  no response in time: the command may have taken effect. Check before you repeat it";

/// Arguments of `ledgermq admin`.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXIT_CODES)]
pub struct AdminArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Repeat the command every SECONDS seconds until Ctrl-C. Only for read-only commands
    #[arg(long, global = true, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    #[arg(help_heading = COMMON_OPTIONS)]
    watch: Option<u64>,
    #[command(subcommand)]
    command: AdminCommand,
}

/// Arguments of `ledgermq migrate`.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXIT_CODES)]
pub struct MigrateArgs {
    #[command(flatten)]
    steps: link::MoveArgs,
    #[command(flatten)]
    common: CommonArgs,
}

impl From<MigrateArgs> for AdminArgs {
    fn from(MigrateArgs { steps, common }: MigrateArgs) -> Self {
        AdminArgs { common, watch: None, command: AdminCommand::Link { command: link::LinkCommand::Migrate(steps) } }
    }
}

#[derive(Debug, Clone, Args)]
struct CommonArgs {
    /// Addresses (host:port) of the name servers
    #[arg(
        short = 'n',
        long,
        env = "NAMESRV_ADDR",
        global = true,
        value_delimiter = ',',
        default_value = "127.0.0.1:9876"
    )]
    #[arg(help_heading = COMMON_OPTIONS)]
    namesrv: Vec<String>,
    /// Print JSON
    #[arg(long, global = true, help_heading = COMMON_OPTIONS)]
    json: bool,
    /// Show all columns of a table, even if the table gets wider than 80 characters
    #[arg(long, global = true, help_heading = COMMON_OPTIONS)]
    wide: bool,
    /// Do not ask for confirmation
    #[arg(long, global = true, help_heading = COMMON_OPTIONS)]
    yes: bool,
    #[command(flatten)]
    identity: IdentityArgs,
}

#[derive(Debug, Clone, Subcommand)]
enum AdminCommand {
    /// Check the cluster and list its problems. Exits with status 0 if the cluster can serve
    /// clients
    Health(HealthArgs),
    /// Show the replicas and the leader of each Raft group
    Cluster,
    /// Show which broker names and topics each name server knows. Fails if the name servers
    /// disagree
    Namesrv,
    /// Show each node's incoming and outgoing messages, log size and disk use
    Stats,
    /// Show or change the live settings. A change takes effect at once and survives restarts
    Config(config::ConfigArgs),
    /// Print the settings, topics, consumer groups, users, rights and quotas as a file for `apply`.
    /// The file has no password
    Export,
    /// Make the cluster match a file. Shows the difference and asks. Safe to repeat
    Apply(apply::ApplyArgs),
    /// List, show, create, change, spread and delete topics
    Topic {
        #[command(subcommand)]
        command: topic::TopicCommand,
    },
    /// Find, show, trace and resend messages
    Message {
        #[command(subcommand)]
        command: message::MessageCommand,
    },
    /// List, redeliver and discard dead letters: messages for which a consumer group has used up
    /// its retries
    Dlq {
        #[command(subcommand)]
        command: dead_letters::DlqCommand,
    },
    /// Show and change the offsets of consumer groups
    Offset {
        #[command(subcommand)]
        command: offset::OffsetCommand,
    },
    /// List, configure and delete consumer groups
    #[command(visible_alias = "consumer-group")]
    Subscription {
        #[command(subcommand)]
        command: subscription::SubscriptionCommand,
    },
    /// Show connected producers and consumers
    Client {
        #[command(subcommand)]
        command: client::ClientCommand,
    },
    /// Count delayed messages that are not due yet
    Delayed,
    /// List, commit or roll back transactional messages that are still undecided
    Transaction {
        #[command(subcommand)]
        command: transaction::TransactionCommand,
    },
    /// List, create, change and delete users
    User {
        #[command(subcommand)]
        command: user::UserCommand,
    },
    /// Grant, test and enforce the rights of users
    Acl {
        #[command(subcommand)]
        command: acl::AclCommand,
    },
    /// Draw a cluster secret, a CA and the password of the user admin into a folder that all
    /// servers can read, and write a certificate for the servers
    Secrets(secrets::SecretsArgs),
    /// Limit how fast a user or a topic may send and read
    Quota {
        #[command(subcommand)]
        command: quota::QuotaCommand,
    },
    /// Let the empty node that waits on this machine join its running cluster, as a further node or
    /// in the place of a lost one. For nodes whose config has `seeds`
    Join(order::OrderArgs),
    /// List the nodes, or move all replicas off one
    Node {
        #[command(subcommand)]
        command: node::NodeCommand,
    },
    /// Show the moves of replicas between nodes, or why nothing can move. Pause and resume them
    Balance(balance::BalanceArgs),
    /// Show how far the standby site is behind, and what fail-overs have lost. Switch the sites
    Site(site::SiteArgs),
    /// Give each Raft group an address that outlives its leaders, so that RocketMQ's clients follow
    /// a new leader in two seconds. Without a subcommand, show these addresses
    StableAddress {
        #[command(subcommand)]
        command: Option<stable::StableCommand>,
    },
    /// List, add and retire Raft groups. For consumer groups see `consumer-group`
    #[command(visible_alias = "raft-group")]
    Group {
        #[command(subcommand)]
        command: GroupCommand,
    },
    /// Show and change the replicas and the leader of each Raft group
    Raft {
        #[command(subcommand)]
        command: RaftCommand,
    },
    /// Show whether `ledgermq restore` would work, and to which times
    Backup {
        #[command(subcommand)]
        command: backup::BackupCommand,
    },
    /// Move a RocketMQ cluster to this one, with its messages and offsets
    Link {
        #[command(subcommand)]
        command: link::LinkCommand,
    },
    /// Show each node's release, each Raft group's data format level, and anything that prevents
    /// raising the data format level
    Upgrade {
        #[command(subcommand)]
        command: Option<upgrade::UpgradeCommand>,
    },
    /// For clusters without seeds: create all config files and data folders from a plan file. After
    /// changing the plan's settings, run the command again to update the config files
    Birth(listed::birth::BirthArgs),
}

impl AdminCommand {
    /// Whether the command only displays information.
    fn is_read_only(&self) -> bool {
        match self {
            Self::Cluster | Self::Namesrv | Self::Stats | Self::Delayed | Self::Client { .. } => true,
            Self::Backup { command } => command.is_read_only(),
            Self::Birth(_) | Self::Secrets(_) | Self::Join(_) => false,
            Self::Node { command } => matches!(command, node::NodeCommand::List),
            Self::Balance(of) => of.is_read_only(),
            Self::Site(of) => of.is_read_only(),
            Self::StableAddress { command } => command.as_ref().is_none_or(stable::StableCommand::is_read_only),
            Self::Group { command } => matches!(command, GroupCommand::Placed(groups::GroupsCommand::List)),
            Self::Health(of) => of.node.is_none(),
            Self::Config(of) => of.is_read_only(),
            Self::Export => true,
            Self::Apply(of) => of.dry_run,
            Self::Topic { command } => command.is_read_only(),
            Self::Message { command } => command.is_read_only(),
            Self::Dlq { command } => command.is_read_only(),
            Self::Offset { command } => command.is_read_only(),
            Self::Subscription { command } => command.is_read_only(),
            Self::Transaction { command } => command.is_read_only(),
            Self::User { command } => command.is_read_only(),
            Self::Acl { command } => command.is_read_only(),
            Self::Quota { command } => matches!(command, quota::QuotaCommand::List),
            Self::Link { command } => command.is_read_only(),
            Self::Upgrade { command } => command.is_none(),
            Self::Raft { command } => matches!(command, RaftCommand::Status | RaftCommand::History(_)),
        }
    }

    /// Whether silent nodes give the status [`IN_DOUBT`] even before the order is sent. The
    /// releases send these orders without a survey, and scripts rely on their status.
    fn doubts_silence(&self) -> bool {
        use subscription::SubscriptionCommand::{Delete, Set};
        matches!(self, Self::Config(_) | Self::Subscription { command: Set(_) | Delete(_) })
    }

    /// Whether to warn about Raft groups without a leader before this command's output. False for
    /// `health`, which reports them itself, and for commands that create a Raft group, whose
    /// cluster may not exist yet.
    fn warns_of_outages(&self) -> bool {
        match self {
            Self::Health(_) | Self::Group { command: GroupCommand::Draw(_) | GroupCommand::Create(_) } => false,
            Self::User { command } => !command.is_as_node(),
            Self::Acl { command } => command.needs_cluster(),
            _ => true,
        }
    }

    /// Returns the outage warnings to print before the command's output. The command still runs,
    /// because the cluster may just be starting.
    async fn warnings(&self, session: &Session) -> Vec<String> {
        let outages = if self.warns_of_outages() { session.cluster.checkup.outages().await } else { Vec::new() };
        outages.iter().map(|outage| format!("warning: {}", wording::described(outage))).collect()
    }
}

#[derive(Debug, Clone, Subcommand)]
enum GroupCommand {
    #[command(flatten)]
    Placed(groups::GroupsCommand),
    /// For clusters without seeds: write the definition of a new Raft group to a file, which
    /// `group create` then reads on each node
    Draw(listed::create::DrawArgs),
    /// For clusters without seeds: create this node's replica of a new Raft group, and add the
    /// group to the node's config
    Create(listed::create::CreateArgs),
    /// For replicas that are placed by hand: create this node's replica of a running Raft group,
    /// and add the group to the node's config
    Join(listed::join::JoinArgs),
}

#[derive(Debug, Clone, Subcommand)]
enum RaftCommand {
    /// Show term, role, log positions, latencies and elections of each replica
    Status,
    /// Show the terms of each Raft group and which replica led in each term
    History(history::HistoryArgs),
    /// Make another replica the leader
    Transfer(members::TransferArgs),
    /// Add a replica that copies the log but does not vote
    AddLearner(members::LearnerArgs),
    /// Promote learners to voters once they have caught up with the leader
    Promote(members::PromoteArgs),
    /// Remove replicas permanently. Their Raft IDs are never used again
    Remove(members::RemoveArgs),
    /// Replace a replica with a new one. The new replica catches up first, then one change of the
    /// Raft group swaps the two
    Replace(members::ReplaceArgs),
    /// Change the addresses of a replica
    Move(members::MoveArgs),
    /// Set the store times back to the nodes' clocks, after those clocks were ahead
    ResetTime,
    /// Last resort when a majority is permanently lost: make this stopped node's replica the only
    /// one of its Raft group
    UnsafeRecover(recover::RecoverArgs),
}

/// Runs the subcommand.
pub fn run(args: AdminArgs, salvage: &dyn Salvage) -> Result<ExitCode> {
    let (is_read_only, namesrv, json) = (args.command.is_read_only(), args.common.namesrv.clone(), args.common.json);
    let doubts_silence = args.command.doubts_silence();
    match carry_out(args, salvage) {
        Err(error) if !is_read_only && (is_in_doubt(&error) || doubts_silence && is_unanswered(&error)) => {
            note(format_args!("error: {error:#}"));
            if json {
                json_error::print(&error, IN_DOUBT);
            }
            Ok(ExitCode::from(IN_DOUBT))
        }
        Err(error) => json_error::reported(Err(wording::reworded(error, &namesrv)), json),
        Ok(()) => Ok(ExitCode::SUCCESS),
    }
}

/// Whether the failed command may have taken effect despite `error`.
fn is_in_doubt(error: &anyhow::Error) -> bool {
    error.chain().any(ledgermq_admin::error::is_in_doubt)
}

/// Whether a node has given no answer in time.
fn is_unanswered(error: &anyhow::Error) -> bool {
    let mut calls = error.chain().filter_map(|cause| ledgermq_admin::error::unwrapped(cause).downcast_ref());
    calls.any(|call| matches!(call, CallError::GaveUp { cause: Cause::Request(RequestError::TimedOut { .. }), .. }))
}

fn carry_out(args: AdminArgs, salvage: &dyn Salvage) -> Result<()> {
    let AdminArgs { common: CommonArgs { namesrv, json, wide, yes, identity }, watch, command } = args;
    if wide {
        widen_tables();
    }
    let every = watch::interval(watch, &command)?;
    match &command {
        // These commands work on local folders and need no running cluster.
        AdminCommand::Raft { command: RaftCommand::UnsafeRecover(recover) } => {
            return recover::run(recover, yes, salvage);
        }
        AdminCommand::Birth(birth) => return listed::birth::run(birth),
        AdminCommand::Secrets(secrets) => return secrets::run(secrets),
        AdminCommand::Join(join) => return order::run(join, json),
        _ => {}
    }
    identity.adopt(None)?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    let result = runtime.block_on(async {
        if let AdminCommand::Health(HealthArgs { node: Some(node), .. }) = &command {
            return health::check_node(node).await;
        }
        let session = Session { cluster: Cluster::new(&client_config(namesrv))?, json, yes };
        match every {
            Some(every) => watch::watch(&session, &command, every).await,
            None => {
                command.warnings(&session).await.into_iter().for_each(note);
                Box::pin(answer(&session, command)).await
            }
        }
    });
    // Do not wait for pending tasks: the DNS lookup of a dead container's name may hang for many
    // seconds.
    runtime.shutdown_background();
    result
}

/// Runs a command against a running cluster.
async fn answer(session: &Session, command: AdminCommand) -> Result<()> {
    let Session { cluster: Cluster { admin, namesrvs: namesrv, .. }, json, .. } = session;
    match command {
        AdminCommand::Join(_) | AdminCommand::Birth(_) | AdminCommand::Secrets(_) => {
            unreachable!("handled before the session is created")
        }
        AdminCommand::Health(of) => health::check_cluster(session, &of).await,
        AdminCommand::Cluster => cluster::show(session).await,
        AdminCommand::Namesrv => namesrv::show(session).await,
        AdminCommand::Stats => stats::show(session).await,
        AdminCommand::Config(of) => config::run(session, of).await,
        AdminCommand::Export => apply::export(session).await,
        AdminCommand::Apply(of) => Box::pin(apply::run(session, &of)).await,
        AdminCommand::Topic { command } => topic::run(session, command).await,
        AdminCommand::Message { command } => message::run(session, command).await,
        AdminCommand::Dlq { command } => dead_letters::run(session, command).await,
        AdminCommand::Offset { command } => offset::run(session, command).await,
        AdminCommand::Subscription { command } => subscription::run(session, command).await,
        AdminCommand::Client { command } => client::run(session, command).await,
        AdminCommand::Delayed => delayed::show(session).await,
        AdminCommand::Transaction { command } => transaction::run(session, command).await,
        AdminCommand::User { command } => user::run(session, command).await,
        AdminCommand::Acl { command } => acl::run(session, command).await,
        AdminCommand::Quota { command } => quota::run(session, command).await,
        AdminCommand::Backup { command } => backup::run(session, command).await,
        AdminCommand::Link { command } => link::run(session, command).await,
        AdminCommand::Upgrade { command } => upgrade::run(session, command).await,
        AdminCommand::Node { command } => node::run(session, command).await,
        AdminCommand::Balance(of) => balance::run(session, &of).await,
        AdminCommand::Site(of) => site::run(session, &of).await,
        AdminCommand::StableAddress { command } => stable::run(session, command).await,
        AdminCommand::Group { command } => match command {
            GroupCommand::Placed(command) => groups::run(session, command).await,
            GroupCommand::Draw(of) => listed::create::draw(admin, namesrv, &of, *json).await,
            GroupCommand::Create(of) => listed::create::create(session, &of).await,
            GroupCommand::Join(of) => listed::join::join(admin, namesrv, of, *json).await,
        },
        AdminCommand::Raft { command } => match command {
            RaftCommand::Status => raft::status(session).await,
            RaftCommand::History(of) => history::show(session, &of).await,
            RaftCommand::Transfer(of) => members::transfer(session, of).await,
            RaftCommand::AddLearner(of) => members::add_learner(admin, of, *json).await,
            RaftCommand::Promote(of) => members::promote(admin, of, *json).await,
            RaftCommand::Remove(of) => members::remove(session, of).await,
            RaftCommand::Replace(of) => members::replace(session, of).await,
            RaftCommand::Move(of) => members::move_member(admin, of, *json).await,
            RaftCommand::ResetTime => reset_time::reset_time(session).await,
            RaftCommand::UnsafeRecover(_) => unreachable!("handled before the session is created"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ledgermq_client::{CallError, Cause, RequestError, SendError};

    /// Scripts must be able to tell from the exit status whether a failed command may have taken
    /// effect.
    #[test]
    fn an_unknown_outcome_has_its_own_exit_status() {
        let error = |outcome_unknown| {
            let cause = Cause::Request(RequestError::TimedOut { addr: "a:1".into(), after_ms: 1 });
            CallError::GaveUp { cause, attempts: 1, elapsed_ms: 1, outcome_unknown }
        };
        let sent = anyhow::Error::new(SendError::Call(error(true))).context("message 7");
        assert!(is_in_doubt(&error(true).into()) && is_in_doubt(&sent));
        assert!(!is_in_doubt(&error(false).into()) && !is_in_doubt(&anyhow::anyhow!("no")));
    }
}
