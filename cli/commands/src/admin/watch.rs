//! `ledgermq admin --watch`: repeats a command periodically. On a terminal, each output replaces
//! the previous one.

use std::time::Duration;

use anyhow::{Result, ensure};
use ledgermq_admin::moment;

use super::session::Session;
use super::{AdminCommand, answer, wording};
use crate::terminal::{Page, is_output_lost, note, say};

/// Returns the `--watch` interval, if given. Fails if the command is not read-only.
pub(super) fn interval(seconds: Option<u64>, command: &AdminCommand) -> Result<Option<Duration>> {
    ensure!(seconds.is_none() || command.is_read_only(), "--watch works only with commands that change nothing");
    Ok(seconds.map(Duration::from_secs))
}

/// Repeats the command until standard output is closed. Errors are shown and do not end the loop,
/// because operators watch a cluster when it is in trouble.
pub(super) async fn watch(session: &Session, command: &AdminCommand, every: Duration) -> Result<()> {
    loop {
        let page = Page::begin();
        if !session.json {
            say(format_args!("{} UTC, every {} s\n", moment::written(moment::now_ms()), every.as_secs()));
        }
        // Print warnings as part of the regular output: redrawing the screen would erase them from
        // standard error.
        command.warnings(session).await.into_iter().for_each(if session.json { note } else { say });
        if let Err(error) = Box::pin(answer(session, command.clone())).await {
            let error = wording::reworded(error, &session.cluster.namesrvs);
            if session.json {
                say(serde_json::json!({ "error": format!("{error:#}") }));
            } else {
                say(format_args!("error: {error:#}"));
            }
        }
        if !session.json {
            say("");
        }
        page.show();
        if is_output_lost() {
            return Ok(());
        }
        tokio::time::sleep(every).await;
    }
}
