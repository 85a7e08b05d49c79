//! `ledgermq admin topic`: lists, shows, creates and deletes topics.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_client::NewTopic;
use ledgermq_protocol::json::object_map::QueueMap;
use ledgermq_protocol::topic::TopicConfig;
use serde_json::{Value, json};

use super::session::Session;
use super::{existence, moment};
use crate::terminal::{confirm, grouped, say, show_table};

/// Default number of queues per broker name for a new topic.
const QUEUES: i32 = 8;

/// The values of the topic attribute `message.type`, in lower case.
const MESSAGE_TYPES: [&str; 6] = ["normal", "fifo", "delay", "transaction", "priority", "mixed"];

/// Subcommands of `admin topic`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum TopicCommand {
    /// List the names of all topics
    List,
    /// For each broker name that has a topic, show the topic's number of queues and which broker is
    /// the leader
    Show {
        /// Name of the topic
        name: String,
    },
    /// Show each queue's oldest offset, the offset that its next message will get, and when its
    /// last message was stored
    Status {
        /// Name of the topic
        name: String,
    },
    /// Delete a topic with all its messages, on every broker name
    Delete {
        /// Topics to delete
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Create a topic or change an existing one. Options that you leave out keep their values
    Create(CreateArgs),
}

/// Arguments of `admin topic create`.
#[derive(Debug, Clone, Args)]
pub(super) struct CreateArgs {
    /// Name of the topic
    name: String,
    /// Number of queues per broker name; a new topic gets 8 by default. If you lower the number,
    /// the surplus queues get no new messages but can still be read
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    queues: Option<i32>,
    /// Create or change the topic only on these broker names
    #[arg(long, value_delimiter = ',')]
    broker: Vec<String>,
    /// Type of the topic's messages; a new topic has the type `normal` by default. gRPC producers
    /// can send only messages of the topic's type. The type `mixed` allows all types except
    /// `priority`
    #[arg(long = "type", value_name = "TYPE", ignore_case = true, value_parser = MESSAGE_TYPES)]
    message_type: Option<String>,
    /// The only namespace that may use the topic while the setting one_namespace_per_topic is true
    /// [default: the first namespace that uses the topic]. An existing topic stays on its broker
    /// names
    #[arg(long, value_parser = namespace)]
    namespace: Option<String>,
    /// Store each message only once, even if the producer sends it repeatedly. Such a topic exists
    /// on a single broker name: the one given with --broker, or else the first that the cluster
    /// lists
    #[arg(long)]
    dedup: bool,
    /// With --dedup: how many milliseconds a message is remembered for duplicate detection
    /// [default: 600000]
    #[arg(long, requires = "dedup")]
    dedup_window_ms: Option<u64>,
    /// With --dedup: memory limit for duplicate detection on each replica, in bytes. Each
    /// remembered message takes 128 bytes [default: 67108864]
    #[arg(long, requires = "dedup")]
    dedup_window_bytes: Option<u64>,
}

impl TopicCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::List | Self::Show { .. } | Self::Status { .. })
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: TopicCommand) -> Result<()> {
    let (admin, as_json) = (&session.cluster.admin, session.json);
    match command {
        TopicCommand::Status { name } => status(session, &name).await?,
        TopicCommand::Delete { names } => delete(session, &names).await?,
        TopicCommand::List => {
            let mut topics = admin.topics().await?;
            topics.sort_unstable();
            if as_json {
                say(json!(topics));
            } else {
                show_table(&["TOPIC"], &topics.into_iter().map(|topic| vec![topic]).collect::<Vec<_>>());
            }
        }
        TopicCommand::Show { name } => show(session, &name).await?,
        TopicCommand::Create(args) => create(session, args).await?,
    }
    Ok(())
}

/// Deletes the named topics that exist, then fails if any did not exist.
async fn delete(session: &Session, names: &[String]) -> Result<()> {
    let names = existence::topics(session, names).await?;
    if !names.known.is_empty() {
        confirm(format_args!("delete topic {} and all its messages", names.known.join(", ")), session.yes)?;
    }
    for name in &names.known {
        session.cluster.admin.delete_topic(name).await?;
        if session.json {
            say(json!({"topic": name, "deleted": true}));
        } else {
            say(format_args!("{name} is deleted"));
        }
    }
    names.check()
}

/// Prints a topic's queue counts and leader on each broker name.
async fn show(session: &Session, name: &str) -> Result<()> {
    let route = session.cluster.admin.route(name).await?;
    let listed = route.data().broker_datas.iter().map(|broker| (broker.broker_name.clone(), broker.clone()));
    let groups = session.cluster.checkup.groups(listed.collect()).await;
    let mut rows = Vec::new();
    let mut entries = Vec::new();
    for queues in &route.data().queue_datas {
        let group = groups.iter().find(|group| group.name == queues.broker_name);
        let leader = group.and_then(|group| group.leader()).map(|leader| leader.address.as_str());
        rows.push(vec![
            queues.broker_name.clone(),
            queues.read_queue_nums.to_string(),
            queues.write_queue_nums.to_string(),
            queues.perm.to_string(),
            leader.unwrap_or("-").to_owned(),
        ]);
        entries.push(json!({
            "broker_name": queues.broker_name,
            "read_queues": queues.read_queue_nums,
            "write_queues": queues.write_queue_nums,
            "perm": queues.perm,
            "leader": leader,
        }));
    }
    if session.json {
        say(json!({"topic": name, "brokers": entries}));
    } else {
        show_table(&["BROKER", "READ QUEUES", "WRITE QUEUES", "PERM", "LEADER"], &rows);
    }
    Ok(())
}

/// Checks the value of `--namespace`. A request separates its attributes by commas.
fn namespace(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=255).contains(&text.len()) && text.trim() == text && !text.contains(',');
    is_valid.then(|| text.to_owned()).ok_or("expected 1 to 255 bytes without a comma, as the clients spell it")
}

/// Creates a topic on each broker name that lacks it, and changes it on the others.
async fn create(session: &Session, args: CreateArgs) -> Result<()> {
    let admin = &session.cluster.admin;
    let CreateArgs {
        name,
        queues,
        broker: mut brokers,
        message_type,
        namespace,
        dedup,
        dedup_window_ms,
        dedup_window_bytes,
    } = args;
    if dedup && brokers.is_empty() {
        brokers.extend(session.cluster.broker_names().await?.into_iter().next());
    }
    let names_owner = namespace.is_some();
    let attributes = [
        ("message.type", message_type.map(|name| name.to_uppercase())),
        ("namespace", namespace),
        ("dedup", dedup.then(|| "true".to_owned())),
        ("dedup.window.ms", dedup_window_ms.map(|ms| ms.to_string())),
        ("dedup.window.bytes", dedup_window_bytes.map(|bytes| bytes.to_string())),
    ];
    let attributes = attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let attributes: BTreeMap<String, String> = attributes.collect();
    let wanted = if brokers.is_empty() { session.cluster.broker_names().await? } else { brokers.clone() };
    let (mut most, mut having, mut lacking) = (None::<i32>, Vec::new(), Vec::new());
    for broker in wanted {
        let Some(now) = admin.topic_config(&broker, &name).await? else {
            lacking.push(broker);
            continue;
        };
        let then = changed(&now, queues, &attributes);
        if then != now {
            admin.put_topic(&broker, &then).await?;
        }
        most = most.max(Some(then.write_queue_nums));
        having.push(broker);
    }
    // A new owner must not spread the topic: that would move the keys of its ordered messages.
    if names_owner && brokers.is_empty() && !having.is_empty() && !lacking.is_empty() {
        (brokers, lacking) = (having, Vec::new());
    }
    let queues = queues.or(most).unwrap_or(QUEUES);
    if !lacking.is_empty() {
        let mut topic = NewTopic::new(name.clone(), queues).with_broker_names(lacking);
        topic.attributes = attributes.clone();
        admin.create_topic(&topic).await?;
    }
    if session.json {
        say(json!({"topic": name, "queues": queues, "brokers": brokers, "attributes": attributes}));
    } else {
        // Report the broker names that were requested, not those in the topic's route: a name
        // server may not know the new topic yet.
        let on = if brokers.is_empty() { "every broker name".to_owned() } else { brokers.join(", ") };
        say(format_args!("{name} has {queues} queues on {on}"));
    }
    Ok(())
}

/// Returns the topic's settings with the requested changes applied.
fn changed(now: &TopicConfig, queues: Option<i32>, attributes: &BTreeMap<String, String>) -> TopicConfig {
    let mut then = now.clone();
    if let Some(queues) = queues {
        then.write_queue_nums = queues;
        // Never lower the number of read queues: the surplus queues may hold unread messages.
        then.read_queue_nums = now.read_queue_nums.max(queues);
    }
    then.attributes.extend(attributes.clone());
    then
}

async fn status(session: &Session, name: &str) -> Result<()> {
    let route = session.cluster.admin.route(name).await?;
    let (mut queues, mut rate) = (QueueMap::new(), 0.0);
    for of in &route.data().queue_datas {
        let stats = session.cluster.admin.topic_stats(&of.broker_name, name).await?;
        queues.extend(stats.offset_table);
        rate += stats.topic_put_tps;
    }
    if session.json {
        let entry = |(queue, ends): (&ledgermq_client::MessageQueue, &ledgermq_protocol::stats::TopicOffset)| {
            json!({
                "broker_name": queue.broker_name,
                "queue": queue.queue_id,
                "min_offset": ends.min_offset,
                "max_offset": ends.max_offset,
                "last_stored_ms": ends.last_update_timestamp,
            })
        };
        let queues: Value = queues.iter().map(entry).collect();
        say(json!({"topic": name, "messages_per_second": rate, "queues": queues}));
        return Ok(());
    }
    let rows = queues.iter().map(|(queue, ends)| {
        vec![
            queue.broker_name.clone(),
            queue.queue_id.to_string(),
            ends.min_offset.to_string(),
            ends.max_offset.to_string(),
            moment::written(ends.last_update_timestamp),
        ]
    });
    show_table(&["BROKER", "QUEUE", "FIRST", "NEXT", "LAST STORED"], &rows.collect::<Vec<_>>());
    let messages: i64 = queues.values().map(|ends| ends.max_offset - ends.min_offset).sum();
    say(format_args!("{} messages, {rate:.1} new per second", grouped(messages.max(0) as u64)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Running `create` on an existing topic must keep its other settings and leave all its queues
    /// readable.
    #[test]
    fn a_topic_keeps_what_is_not_named() {
        let now = TopicConfig { order: true, ..TopicConfig::new("orders", 16, 4) };
        assert_eq!(changed(&now, None, &BTreeMap::new()), now);
        let attributes = BTreeMap::from([("dedup".to_owned(), "true".to_owned())]);
        let with_one = TopicConfig { attributes: attributes.clone(), ..now.clone() };
        assert_eq!(changed(&now, None, &attributes), with_one);
        for (queues, read) in [(4, 16), (32, 32)] {
            let wanted = TopicConfig { write_queue_nums: queues, read_queue_nums: read, ..now.clone() };
            assert_eq!(changed(&now, Some(queues), &BTreeMap::new()), wanted);
        }
    }
}
