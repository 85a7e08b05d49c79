//! `ledgermq admin raft history`: lists each group's Raft terms with the bytes written in each. It
//! also shows a term's leader if that replica still reports the election.

use anyhow::Result;
use clap::Args;
use ledgermq_admin::history;
use serde_json::json;

use super::session::Session;
use crate::terminal::{grouped, say, show_table};

/// Arguments of `admin raft history`.
#[derive(Debug, Clone, Args)]
pub(super) struct HistoryArgs {
    /// Show the terms of this Raft group only [default: all groups]
    #[arg(short, long, visible_alias = "broker", value_name = "BROKER_NAME")]
    group: Option<String>,
}

/// Prints the terms of each group.
pub(super) async fn show(session: &Session, args: &HistoryArgs) -> Result<()> {
    let groups = history::list(&session.cluster, args.group.as_deref()).await?;
    let mut rows = Vec::new();
    for (broker_name, terms) in &groups {
        rows.extend(terms.iter().map(|term| {
            vec![
                broker_name.clone(),
                term.term.to_string(),
                term.from.to_string(),
                grouped(term.bytes.max(0) as u64),
                term.leader.map_or("-".to_owned(), |leader| leader.to_string()),
                term.reason.clone().unwrap_or("-".to_owned()),
            ]
        }));
    }
    if session.json {
        say(json!(groups));
    } else {
        show_table(&["GROUP", "TERM", "FROM BYTE", "BYTES", "LED BY", "ELECTED FOR"], &rows);
    }
    Ok(())
}
