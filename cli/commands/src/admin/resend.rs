//! `ledgermq admin message resend`: sends a stored message again, to all consumer groups or to one.

use anyhow::Result;
use clap::Args;
use ledgermq_admin::resend::{Resender, Resent};
use serde_json::json;

use super::session::Session;
use crate::terminal::{confirm, say};

/// Arguments of `admin message resend`.
#[derive(Debug, Clone, Args)]
pub(super) struct ResendArgs {
    /// Message IDs: the unique keys set by the producer, or the offset IDs assigned by the broker
    #[arg(required = true)]
    ids: Vec<String>,
    /// Topic of the messages
    #[arg(short, long)]
    topic: String,
    /// Resend to this consumer group only [default: all groups]
    #[arg(short, long, visible_alias = "consumer-group")]
    group: Option<String>,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, args: &ResendArgs) -> Result<()> {
    let mut sent = Vec::new();
    let again = Resender::new(&session.cluster, args.group.clone())?;
    for id in &args.ids {
        let plan = again.plan(&session.cluster, &args.topic, id).await?;
        if let Some(topic) = plan.unproved_topic() {
            let what = format_args!(
                "resend {id} as a message of {topic:?}, although no original was found there and a consumer can \
                 forge that name"
            );
            confirm(what, session.yes)?;
        }
        let Resent { id, sent_as, offset_id, topic } = again.execute(plan).await?;
        if !session.json {
            let to = args.group.as_ref().map_or_else(|| format!("topic {topic}"), |group| format!("group {group}"));
            say(format_args!("{id} is sent again to {to}, its id is {sent_as}"));
        }
        sent.push(json!({"id": id, "sent_as": sent_as, "offset_id": offset_id}));
    }
    if session.json {
        say(json!(sent));
    }
    Ok(())
}
