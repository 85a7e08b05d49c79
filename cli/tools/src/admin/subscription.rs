//! `ledgermq admin subscription`: manages the settings of consumer groups. Each broker name stores
//! its own copy; these commands change all copies.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use ledgermq_protocol::names;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use serde_json::{Value, json};

use super::existence;
use super::prune::{PruneArgs, prune};
use super::session::Session;
use crate::terminal::{Spare, confirm, say, show_narrow};

/// Subcommands of `admin subscription`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum SubscriptionCommand {
    /// List consumer groups and their settings
    List {
        /// List only this consumer group
        #[arg(short, long)]
        group: Option<String>,
    },
    /// Create a consumer group or change its settings. Options that you leave out keep their values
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
#[derive(Debug, Clone, Default, Args)]
pub(super) struct SetArgs {
    /// Consumer group to create or change
    group: String,
    /// Number of retries before a message becomes a dead letter
    #[arg(long, value_name = "N")]
    tries: Option<i32>,
    /// Number of queues that the group's retry topic has on each broker name
    #[arg(long, value_name = "N")]
    retry_queues: Option<i32>,
    /// Whether the consumer group may consume messages
    #[arg(long, value_name = "BOOL")]
    consume: Option<bool>,
    /// Whether the group may use broadcast mode, in which every member gets every message
    #[arg(long, value_name = "BOOL")]
    broadcast: Option<bool>,
    /// Whether the group consumes each queue in order
    #[arg(long, value_name = "BOOL")]
    ordered: Option<bool>,
}

impl SetArgs {
    /// Changes `config` according to the options given on the command line.
    fn change(&self, config: &mut SubscriptionGroupConfig) {
        config.retry_max_times = self.tries.unwrap_or(config.retry_max_times);
        config.retry_queue_nums = self.retry_queues.unwrap_or(config.retry_queue_nums);
        config.consume_enable = self.consume.unwrap_or(config.consume_enable);
        config.consume_broadcast_enable = self.broadcast.unwrap_or(config.consume_broadcast_enable);
        config.consume_message_orderly = self.ordered.unwrap_or(config.consume_message_orderly);
    }
}

/// Arguments of `admin subscription delete`.
#[derive(Debug, Clone, Args)]
pub(super) struct DeleteArgs {
    /// Consumer groups to delete
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Also delete the group's pending retries and dead letters
    #[arg(long)]
    with_messages: bool,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: SubscriptionCommand) -> Result<()> {
    match command {
        SubscriptionCommand::List { group } => list(session, group.as_deref()).await,
        SubscriptionCommand::Set(args) => set(session, &args).await,
        SubscriptionCommand::Delete(args) => delete(session, &args).await,
        SubscriptionCommand::Prune(args) => prune(session, &args).await,
    }
}

async fn list(session: &Session, only: Option<&str>) -> Result<()> {
    let mut groups: BTreeMap<String, Vec<(String, SubscriptionGroupConfig)>> = BTreeMap::new();
    for broker_name in session.cluster.broker_names().await? {
        for (group, config) in session.cluster.admin.subscription_groups(&broker_name).await? {
            if only.is_none_or(|only| only == group) {
                groups.entry(group).or_default().push((broker_name.clone(), config));
            }
        }
    }
    if let Some(only) = only {
        ensure!(!groups.is_empty(), "consumer group {only} does not exist");
    }
    let groups = groups.into_values().flat_map(group_by_settings);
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

/// Groups the broker names by their settings for one consumer group. A single entry means that all
/// agree.
fn group_by_settings(configs: Vec<(String, SubscriptionGroupConfig)>) -> Vec<(Vec<String>, SubscriptionGroupConfig)> {
    let mut different: Vec<(Vec<String>, SubscriptionGroupConfig)> = Vec::new();
    for (broker_name, config) in configs {
        match different.iter_mut().find(|(_, known)| *known == config) {
            Some((brokers, _)) => brokers.push(broker_name),
            None => different.push((vec![broker_name], config)),
        }
    }
    different
}

async fn set(session: &Session, args: &SetArgs) -> Result<()> {
    let broker_names = session.cluster.broker_names().await?;
    for broker_name in &broker_names {
        let known = session.cluster.admin.subscription_groups(broker_name).await?.remove(&args.group);
        let mut config = known.unwrap_or_else(|| SubscriptionGroupConfig::new(&args.group));
        args.change(&mut config);
        session.cluster.admin.put_subscription_group(broker_name, &config).await?;
    }
    if session.json {
        return list(session, Some(&args.group)).await;
    }
    say(format_args!("{} is set on {}", args.group, broker_names.join(", ")));
    Ok(())
}

async fn delete(session: &Session, args: &DeleteArgs) -> Result<()> {
    let DeleteArgs { groups, with_messages } = args;
    let what = if *with_messages { "its offsets, retries and dead letters" } else { "its offsets" };
    let groups = existence::consumer_groups(session, groups, *with_messages).await?;
    if !groups.known.is_empty() {
        confirm(format_args!("delete consumer group {} and {what}", groups.known.join(", ")), session.yes)?;
    }
    for group in &groups.known {
        delete_one(session, group, *with_messages).await?;
    }
    groups.check()
}

async fn delete_one(session: &Session, group: &str, with_messages: bool) -> Result<()> {
    for broker_name in session.cluster.broker_names().await? {
        session.cluster.admin.delete_subscription_group(&broker_name, group).await?;
    }
    if with_messages {
        session.cluster.admin.delete_topic(&names::retry_topic(group)).await?;
        session.cluster.admin.delete_topic(&names::dlq_topic(group)).await?;
    }
    if session.json {
        say(json!({"group": group, "deleted": true}));
    } else {
        say(format_args!("{group} is deleted"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing one setting of a consumer group must keep its other settings. If its settings
    /// differ between brokers, the list must show that.
    #[test]
    fn only_what_is_named_changes_and_differences_are_seen() {
        let mut config = SubscriptionGroupConfig { retry_queue_nums: 3, ..SubscriptionGroupConfig::new("g") };
        let before = config.clone();
        SetArgs { group: "g".into(), ..SetArgs::default() }.change(&mut config);
        assert_eq!(config, before);
        SetArgs { tries: Some(2), consume: Some(false), ..SetArgs::default() }.change(&mut config);
        assert_eq!(config, SubscriptionGroupConfig { retry_max_times: 2, consume_enable: false, ..before.clone() });

        let on = |name: &str, config: &SubscriptionGroupConfig| (name.to_owned(), config.clone());
        let found = group_by_settings(vec![on("a", &before), on("b", &config), on("c", &before)]);
        assert_eq!(found, [(vec!["a".to_owned(), "c".to_owned()], before), (vec!["b".to_owned()], config)]);
    }
}
