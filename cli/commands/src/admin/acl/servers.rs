//! Prints the state of each server's copy of the user table, and the unauthorised requests.

use anyhow::Result;
use ledgermq_admin::moment;
use ledgermq_admin::rights::servers::{self, Copies, Observations, Server, problem};
use ledgermq_client::CallError;
use ledgermq_protocol::acl::{AclStatus, ObservedRefusal};
use serde_json::{Value, json};

use crate::admin::session::Session;
use crate::terminal::{Spare, grouped, note, say, show_narrow};

/// Prints the ACL mode and a summary of the newest user table, and then each server's state.
pub(super) async fn status(session: &Session) -> Result<()> {
    let Copies { answers, newest } = servers::copies(&session.cluster).await?;
    let ordering_group = newest.version.as_ref().map(|version| version.ordering_group.as_str());
    if session.json {
        let server = |(server, answer): (&Server, &Result<AclStatus, CallError>)| {
            let status = answer.as_ref().ok();
            json!({
                "address": server.address,
                "kind": server.kind.name(),
                "mode": status.map(|status| status.mode),
                "version": status.and_then(version),
                "has_node_keys": status.map(|status| status.has_node_keys),
                "password_keys": status.map(|status| &status.key_ids),
                "problem": problem(server.kind, answer, &newest),
            })
        };
        say(json!({
            "mode": newest.mode, "version": version(&newest), "ordering_group": ordering_group, "users": newest.users,
            "entries": newest.entries, "used_password_keys": newest.used_key_ids,
            "servers": answers.iter().map(server).collect::<Value>(),
        }));
        return Ok(());
    }
    say(format_args!("mode: {} (users: {}, entries: {})", newest.mode, newest.users, newest.entries));
    say(format_args!("Raft group that orders changes: {}", ordering_group.unwrap_or("none yet")));
    say(format_args!("password keys in use: {}\n", listed(&newest.used_key_ids)));
    let row = |(server, answer): (&Server, &Result<AclStatus, CallError>)| {
        let cells = answer.as_ref().map_or([const { None }; 4], |status| {
            let has_node_keys = if status.has_node_keys { "yes" } else { "no" }.to_owned();
            [Some(status.mode.to_string()), version(status), Some(has_node_keys), Some(listed(&status.key_ids))]
        });
        let cells = cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        [server.address.clone(), server.kind.name().to_owned()].into_iter().chain(cells).collect()
    };
    let heading = ["SERVER", "KIND", "MODE", "TABLE", "NODE KEYS", "PASSWORD KEYS"];
    let spare = spare_columns(answers.values().flatten());
    show_narrow(&heading, &answers.iter().map(row).collect::<Vec<_>>(), spare);
    for (server, answer) in &answers {
        if let Some(problem) = problem(server.kind, answer, &newest) {
            say(format_args!("warning: {} {}: {problem}", server.kind.name(), server.address));
        }
    }
    Ok(())
}

/// Returns the columns that a table of servers may omit on a narrow terminal. The column of
/// password keys stays if a server has several keys, because the operator needs it while replacing
/// a key.
fn spare_columns<'a>(mut statuses: impl Iterator<Item = &'a AclStatus>) -> Spare<'static> {
    let has_several_keys = statuses.any(|status| status.key_ids.len() > 1);
    Spare { columns: if has_several_keys { &[] } else { &["PASSWORD KEYS"] }, text: false }
}

fn version(status: &AclStatus) -> Option<String> {
    status.version.as_ref().map(ToString::to_string)
}

fn listed(key_ids: &[String]) -> String {
    if key_ids.is_empty() { "-".to_owned() } else { key_ids.join(",") }
}

/// Prints the requests that would have been refused if rights were enforced, summed over all
/// servers.
pub(super) async fn observed(session: &Session) -> Result<()> {
    let Observations { refusals, unlisted, silent } = servers::observed(&session.cluster).await?;
    for (server, error) in &silent {
        note(format_args!("warning: the list lacks the {} {}: {error}", server.kind.name(), server.address));
    }
    if session.json {
        let entry = |it: &ObservedRefusal| {
            json!({
                "user": it.user, "from": it.address, "right": it.right, "reason": it.reason, "request": it.request,
                "count": it.count, "last_ms": it.last_ms,
            })
        };
        let refusals: Value = refusals.iter().map(entry).collect();
        let silent: Vec<&String> = silent.iter().map(|(server, _)| &server.address).collect();
        say(json!({ "refusals": refusals, "unlisted": unlisted, "silent_servers": silent }));
    } else if refusals.is_empty() {
        say("the mode enforce would have refused no request since the servers began to observe");
    } else {
        show_refusals(refusals, unlisted);
    }
    Ok(())
}

fn show_refusals(refusals: Vec<ObservedRefusal>, unlisted: u64) {
    let row = |it: ObservedRefusal| {
        let [user, right] = [it.user, it.right].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        let last = moment::written(it.last_ms.cast_signed());
        vec![user, right, it.address, grouped(it.count), it.request, last, it.reason]
    };
    let heading = ["USER", "NEEDS", "FROM", "COUNT", "REQUEST", "LAST (UTC)", "REASON"];
    let spare = Spare { columns: &["REQUEST", "LAST (UTC)"], text: false };
    show_narrow(&heading, &refusals.into_iter().map(row).collect::<Vec<_>>(), spare);
    if unlisted > 0 {
        say(format_args!("{} more requests did not fit into the servers' lists", grouped(unlisted)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_keys_are_shown_while_one_is_replaced() {
        let status = |keys: usize| AclStatus { key_ids: vec![String::new(); keys], ..AclStatus::default() };
        assert_eq!(spare_columns([status(1), status(1)].iter()).columns, ["PASSWORD KEYS"]);
        assert!(spare_columns([status(1), status(2)].iter()).columns.is_empty());
    }
}
