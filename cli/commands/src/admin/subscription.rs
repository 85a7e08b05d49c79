//! `ledgermq admin subscription`: manages the settings of consumer groups. Each broker name stores
//! its own copy; these commands change all copies.

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_actions::groups::{DeleteGroups, SaveGroup};
use ledgermq_admin::consumer_groups::{self, Change};
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use serde_json::{Value, json};

use super::prune::{PruneArgs, prune};
use super::session::Session;
use crate::terminal::{Spare, say, show_narrow};

/// Subcommands of `admin subscription`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum SubscriptionCommand {
    /// List consumer groups and their settings
    List {
        /// List only this consumer group
        #[arg(short, long, visible_alias = "consumer-group")]
        group: Option<String>,
    },
    /// Create a consumer group or change its settings. Options that you leave out keep their
    /// values. A terminal asks before a missing group is created
    Set(SetArgs),
    /// Delete a consumer group and its offsets. Stop its consumers first, or they will create the
    /// group again
    Delete(DeleteArgs),
    /// Delete consumer groups that have been unused for a given time. A group is kept if it has
    /// custom settings, pending retries, dead letters or unacknowledged POP messages
    Prune(PruneArgs),
}

impl SubscriptionCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::List { .. } | Self::Prune(PruneArgs { dry_run: true, .. }))
    }
}

/// Arguments of `admin subscription set`.
#[derive(Debug, Clone, Args)]
pub(super) struct SetArgs {
    /// Consumer group to create or change
    group: String,
    /// Number of retries before a message becomes a dead letter
    #[arg(long, value_name = "N")]
    tries: Option<i32>,
    /// Number of queues that the consumer group's retry topic has on each broker name
    #[arg(long, value_name = "N")]
    retry_queues: Option<i32>,
    /// Whether the consumer group may consume messages
    #[arg(long, value_name = "BOOL")]
    consume: Option<bool>,
    /// Whether the consumer group may use broadcast mode, in which every member gets every message
    #[arg(long, value_name = "BOOL")]
    broadcast: Option<bool>,
    /// Whether the consumer group consumes each queue in order
    #[arg(long, value_name = "BOOL")]
    ordered: Option<bool>,
}

/// Arguments of `admin subscription delete`.
#[derive(Debug, Clone, Args)]
pub(super) struct DeleteArgs {
    /// Consumer groups to delete
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Also delete the consumer group's pending retries and dead letters
    #[arg(long)]
    with_messages: bool,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: SubscriptionCommand) -> Result<()> {
    match command {
        SubscriptionCommand::List { group } => list(session, group.as_deref(), &[]).await,
        SubscriptionCommand::Set(args) => set(session, &args).await,
        SubscriptionCommand::Delete(DeleteArgs { groups, with_messages }) => {
            session.perform(&DeleteGroups { names: groups, with_messages }).await
        }
        SubscriptionCommand::Prune(args) => prune(session, &args).await,
    }
}

async fn list(session: &Session, only: Option<&str>, down: &[String]) -> Result<()> {
    let groups = consumer_groups::list(&session.cluster, only, down).await?.into_iter();
    if session.json {
        let entry = |(brokers, config): (Vec<String>, SubscriptionGroupConfig)| {
            json!({
                "group": config.group_name,
                "brokers": brokers,
                "consume": config.consume_enable,
                "tries": config.retry_max_times,
                "retry_queues": config.retry_queue_nums,
                "broadcast": config.consume_broadcast_enable,
                "ordered": config.consume_message_orderly,
                "attributes": config.attributes,
            })
        };
        say(groups.map(entry).collect::<Value>());
        return Ok(());
    }
    let yes = |yes: bool| if yes { "yes" } else { "no" }.to_owned();
    let row = |(brokers, config): (Vec<String>, SubscriptionGroupConfig)| {
        vec![
            config.group_name,
            yes(config.consume_enable),
            config.retry_max_times.to_string(),
            config.retry_queue_nums.to_string(),
            if config.consume_broadcast_enable { "allowed" } else { "-" }.to_owned(),
            if config.consume_message_orderly { "in order" } else { "-" }.to_owned(),
            brokers.join(", "),
        ]
    };
    let heading = ["GROUP", "MAY CONSUME", "TRIES", "RETRY QUEUES", "BROADCAST", "ORDER", "BROKERS"];
    let spare = Spare { columns: &["RETRY QUEUES", "BROKERS", "BROADCAST", "ORDER"], text: false };
    show_narrow(&heading, &groups.map(row).collect::<Vec<_>>(), spare);
    Ok(())
}

async fn set(session: &Session, args: &SetArgs) -> Result<()> {
    let SetArgs { tries, retry_queues, consume, broadcast, ordered, .. } = *args;
    let change = Change { tries, retry_queues, consume, broadcast, ordered, ..Change::default() };
    let down = session.perform(&SaveGroup { name: args.group.clone(), change }).await?;
    if session.json { list(session, Some(&args.group), &down).await } else { Ok(()) }
}
