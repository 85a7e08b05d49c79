//! `ledgermq admin message trace`: shows what clients have recorded about a message in the trace
//! topic.

use anyhow::Result;
use clap::Args;
use ledgermq_admin::moment;
use ledgermq_admin::trace::{self, Step};
use ledgermq_protocol::names;
use serde_json::json;

use super::session::Session;
use crate::terminal::{Spare, note, say, show_narrow};

/// Arguments of `admin message trace`.
#[derive(Debug, Clone, Args)]
pub(super) struct TraceArgs {
    /// Unique key of the message
    id: String,
    /// Trace topic, if the clients are configured to use a custom one
    #[arg(long, default_value = names::TRACE_TOPIC)]
    trace_topic: String,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, args: &TraceArgs) -> Result<()> {
    let (steps, omissions) = trace::steps(&session.cluster, &args.trace_topic, &args.id).await?;
    omissions.iter().for_each(|why| note(format_args!("warning: the trace may lack older events: {why}")));
    if session.json {
        say(json!(steps));
        return Ok(());
    }
    if steps.is_empty() {
        say(format_args!("no trace of {}: clients write traces only if message tracing is enabled in them", args.id));
        return Ok(());
    }
    let row = |step: &Step| {
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        vec![
            moment::written(step.at_ms),
            step.what.to_owned(),
            text(&step.group),
            text(&step.client),
            step.took_ms.map_or("-".to_owned(), |ms| ms.to_string()),
            step.outcome.clone().unwrap_or("-".to_owned()),
        ]
    };
    let spare = Spare { columns: &["TOOK MS", "CLIENT"], text: false };
    show_narrow(
        &["AT", "WHAT", "GROUP", "CLIENT", "TOOK MS", "OUTCOME"],
        &steps.iter().map(row).collect::<Vec<_>>(),
        spare,
    );
    Ok(())
}
