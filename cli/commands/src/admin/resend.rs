//! `ledgermq admin message resend`: sends a stored message again, to all consumer groups or to one.

use anyhow::Result;
use clap::Args;
use ledgermq_actions::messages::Resend;

use super::session::Session;

/// Arguments of `admin message resend`.
#[derive(Debug, Clone, Args)]
pub(super) struct ResendArgs {
    /// Message IDs: the unique keys set by the producer, or the offset IDs assigned by the node
    #[arg(required = true)]
    ids: Vec<String>,
    /// Topic of the messages
    #[arg(short, long)]
    topic: String,
    /// Resend to this consumer group only [default: all consumer groups]
    #[arg(short, long, visible_alias = "consumer-group")]
    group: Option<String>,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, args: &ResendArgs) -> Result<()> {
    let ResendArgs { ids, topic, group } = args.clone();
    session.perform(&Resend { topic, ids, group }).await
}
