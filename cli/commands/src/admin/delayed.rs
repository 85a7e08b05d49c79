//! `ledgermq admin delayed`: shows how many delayed messages are waiting in each Raft group.

use anyhow::Result;
use ledgermq_admin::delayed::{self, Figures};
use serde_json::json;

use super::session::Session;
use crate::probe::http_text;
use crate::terminal::{grouped, say, show_table};

/// Prints the delayed-message figures of each Raft group.
pub(super) async fn show(session: &Session) -> Result<()> {
    let figures = delayed::figures(&session.cluster, |page| http_text(page, "/metrics")).await?;
    if session.json {
        say(json!(figures));
    } else {
        let row = |Figures { broker_name, waiting, delivered, latest_ms }| {
            vec![broker_name, grouped(waiting), grouped(delivered), grouped(latest_ms)]
        };
        let rows: Vec<_> = figures.into_iter().map(row).collect();
        show_table(&["GROUP", "WAITING", "DELIVERED BY THIS LEADER", "LATEST MS"], &rows);
    }
    Ok(())
}
