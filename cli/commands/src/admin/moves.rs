//! Shows the moves of replicas, and their progress.

use std::time::{Duration, Instant};

use anyhow::Result;
use bytesize::ByteSize;
use ledgermq_admin::placement::{self, Goal, Layout, Overview, Pending, Transfer};
use serde_json::{Value, json};

use super::session::Session;
use crate::terminal::{note, show_table};

/// Time between two lines about the same copies.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Writes a size with a binary unit, such as "1.5 GiB".
pub(super) fn size(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string()
}

/// Prints a table of the moves, unless there are none.
pub(super) fn show(layout: &Layout, transfers: &[Transfer]) {
    let name = |node: &Option<String>| node.as_deref().map_or("-", |address| layout.name_of(address)).to_owned();
    let row = |it: &Transfer| {
        let copied = if it.is_under_way { size(it.bytes - it.missing_bytes) } else { "waits".to_owned() };
        vec![it.group.clone(), name(&it.from), name(&it.to), it.reason.text().to_owned(), size(it.bytes), copied]
    };
    if !transfers.is_empty() {
        show_table(
            &["GROUP", "FROM", "TO", "REASON", "SIZE", "COPIED"],
            &transfers.iter().map(row).collect::<Vec<_>>(),
        );
    }
}

pub(super) fn to_json(layout: &Layout, transfers: &[Transfer]) -> Value {
    let entry = |it: &Transfer| {
        json!({
            "group": it.group,
            "from": it.from.as_deref().map(|address| layout.name_of(address)),
            "to": it.to.as_deref().map(|address| layout.name_of(address)),
            "reason": it.reason,
            "bytes": it.bytes,
            "missing_bytes": it.missing_bytes,
            "under_way": it.is_under_way,
        })
    };
    transfers.iter().map(entry).collect()
}

/// Waits for `goal`, and reports the progress on standard error.
pub(super) async fn wait(session: &Session, goal: &Goal) -> Result<Overview> {
    let (mut work, mut told_at) = (String::new(), Instant::now());
    let tell = |pending: &Pending| {
        if pending.work != work || (pending.missing_bytes > 0 && told_at.elapsed() >= LINE_INTERVAL) {
            note(progress(pending));
            (work, told_at) = (pending.work.clone(), Instant::now());
        }
    };
    Ok(placement::follow(&session.cluster, goal, tell).await?)
}

fn progress(pending: &Pending) -> String {
    let (work, missing) = (&pending.work, size(pending.missing_bytes));
    match pending.remaining() {
        _ if pending.missing_bytes == 0 => format!("waiting for {work}"),
        None => format!("waiting for {work}: {missing} to copy"),
        Some(time) => {
            let (rate, time) = (size(pending.bytes_per_second), humantime::format_duration(time));
            format!("waiting for {work}: {missing} to copy at {rate}/s, about {time} left")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_move_shows_bytes_rate_and_time() {
        let pending = Pending { work: "2 moves".to_owned(), missing_bytes: 9 << 30, bytes_per_second: 100 << 20 };
        assert_eq!(progress(&pending), "waiting for 2 moves: 9.0 GiB to copy at 100.0 MiB/s, about 1m 33s left");
    }
}
