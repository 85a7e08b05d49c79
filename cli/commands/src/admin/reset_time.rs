//! `ledgermq admin raft reset-time`: brings the store times of all Raft groups back to the clocks.

use anyhow::{Result, ensure};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde_json::{Value, json};

use super::session::Session;
use crate::terminal::{confirm, say};

/// Asks each Raft group, also after another one has failed.
pub(super) async fn reset_time(session: &Session) -> Result<()> {
    let broker_names = session.cluster.all_broker_names().await?;
    confirm(format_args!("set the store times back to the nodes' clocks, which must be right now"), session.yes)?;
    let (mut done, mut failures) = (Vec::new(), Vec::new());
    for name in broker_names {
        match session.cluster.admin.reset_time(&name).await {
            Ok(set_back) => done.push((name, set_back)),
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                failures.push(format!("{name}: its leader runs a release before 0.4.0, so upgrade it"));
            }
            Err(error) => failures.push(format!("{name}: {error}")),
        }
    }
    if session.json {
        let entries = done.iter().map(|(name, by)| json!({"broker_name": name, "set_back_ms": by.as_millis() as u64}));
        say(entries.collect::<Value>());
    } else {
        for (name, set_back) in done {
            match set_back.as_secs() {
                0 => say(format_args!("{name}: the store times are not ahead")),
                seconds => say(format_args!("{name}: the store times are set back by {seconds} s")),
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}
