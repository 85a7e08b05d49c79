//! `ledgermq admin message resend`: sends a stored message again, to all consumer groups or to one.

use anyhow::Result;
use clap::Args;
use ledgermq_admin::resend::{self, Resent};
use serde_json::json;

use super::session::Session;
use crate::terminal::say;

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
    #[arg(short, long)]
    group: Option<String>,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, args: &ResendArgs) -> Result<()> {
    let mut sent = Vec::new();
    let report = |Resent { id, sent_as, offset_id, topic }| {
        if !session.json {
            let to = args.group.as_ref().map_or_else(|| format!("topic {topic}"), |group| format!("group {group}"));
            say(format_args!("{id} is sent again to {to}, its id is {sent_as}"));
        }
        sent.push(json!({"id": id, "sent_as": sent_as, "offset_id": offset_id}));
    };
    resend::by_ids(&session.cluster, &args.topic, &args.ids, args.group.as_deref(), report).await?;
    if session.json {
        say(json!(sent));
    }
    Ok(())
}
