//! `ledgermq admin namesrv`: shows what each name server knows and whether they all agree.

use anyhow::{Result, bail};
use ledgermq_admin::namesrvs::{self, Knowledge};
use serde_json::json;

use super::session::Session;
use crate::terminal::{say, show_table};

/// Prints a row per name server. Fails if they disagree or one does not respond.
pub(super) async fn show(session: &Session) -> Result<()> {
    let (mut rows, mut entries, mut differences) = (Vec::new(), Vec::new(), Vec::new());
    for (addr, view) in namesrvs::compare(&session.cluster).await {
        match view {
            Ok(Knowledge { broker_names: brokers, leaders, topics, differs }) => {
                rows.push(vec![
                    addr.clone(),
                    brokers.to_string(),
                    leaders.to_string(),
                    topics.to_string(),
                    if differs.is_empty() { "yes" } else { "no" }.to_owned(),
                ]);
                entries.push(json!({
                    "namesrv": addr, "broker_names": brokers, "leaders": leaders, "topics": topics, "differs": differs,
                }));
                differences.extend(differs.into_iter().map(|difference| format!("{addr}: {difference}")));
            }
            Err(error) => {
                let problem = if error.is_denied() { "denies access" } else { "unreachable" };
                rows.push(vec![addr.clone(), "-".into(), "-".into(), "-".into(), problem.into()]);
                entries.push(json!({ "namesrv": addr, "error": error.to_string() }));
                differences.push(format!("{addr}: {error}"));
            }
        }
    }
    if session.json {
        say(json!(entries));
    } else {
        show_table(&["NAME SERVER", "BROKER NAMES", "LEADERS", "TOPICS", "AGREES"], &rows);
    }
    if !differences.is_empty() {
        bail!("not all name servers say the same about the cluster:\n  {}", differences.join("\n  "));
    }
    Ok(())
}
