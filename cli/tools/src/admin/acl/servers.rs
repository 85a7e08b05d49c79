//! Asks every node and name server for its copy of the user table, and for the unauthorised
//! requests that it has recorded. Each server checks only the requests that reach it, so no single
//! server has the full list.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use ledgermq_client::{Admin, CallError};
use ledgermq_protocol::acl::{AclStatus, Mode, ObservedRefusal};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::admin::moment;
use crate::admin::session::Session;
use crate::terminal::{Spare, grouped, note, say, show_narrow};

/// A server of the cluster: a broker node or a name server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Server {
    kind: Kind,
    address: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Node,
    Namesrv,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Node => "node",
            Kind::Namesrv => "name server",
        }
    }
}

/// Returns each node and name server once. A node has one address per Raft group and is listed
/// under the lowest. A node that does not answer appears once per address, because its addresses
/// cannot be matched up.
async fn servers(session: &Session) -> Result<BTreeSet<Server>> {
    let first_address = |address: String| {
        let admin = session.cluster.checkup.nodes.clone();
        async move {
            let replicas = admin.replicas(&address).await.unwrap_or_default();
            replicas.into_iter().map(|replica| replica.client_address).min().unwrap_or(address)
        }
    };
    let groups = session.cluster.checkup.groups(session.cluster.brokers().await?).await;
    let members = groups.into_iter().flat_map(|group| group.members);
    let asked: JoinSet<String> = members.map(|member| first_address(member.address)).collect();
    let nodes = asked.join_all().await.into_iter().map(|address| Server { kind: Kind::Node, address });
    let namesrvs =
        session.cluster.namesrvs.iter().map(|address| Server { kind: Kind::Namesrv, address: address.clone() });
    Ok(nodes.chain(namesrvs).collect())
}

/// Sends a request to all nodes and name servers concurrently. If no node answers, fails with the
/// error of one of them.
async fn ask_all<T, F>(
    session: &Session,
    ask: impl Fn(Admin, String) -> F,
) -> Result<BTreeMap<Server, Result<T, CallError>>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, CallError>> + Send + 'static,
{
    let mut asked = JoinSet::new();
    for server in servers(session).await? {
        let answer = ask(session.cluster.checkup.nodes.clone(), server.address.clone());
        asked.spawn(async move { (server, answer.await) });
    }
    let answers = BTreeMap::from_iter(asked.join_all().await);
    let of_nodes = || answers.iter().filter(|(server, _)| server.kind == Kind::Node).map(|(_, answer)| answer);
    match of_nodes().next() {
        Some(Err(error)) if of_nodes().all(Result::is_err) => Err(error.clone().into()),
        _ => Ok(answers),
    }
}

/// Prints the ACL mode and a summary of the newest user table, and then each server's state.
pub(super) async fn status(session: &Session) -> Result<()> {
    let answers = ask_all(session, |admin, address| async move { admin.acl_status(&address).await }).await?;
    let of_nodes = answers.iter().filter(|(server, _)| server.kind == Kind::Node).flat_map(|(_, answer)| answer);
    let newest = of_nodes.max_by_key(|status| &status.version).cloned().unwrap_or_default();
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

/// Returns why a server may authorise requests differently from the server that has the `newest`
/// user table.
fn problem(kind: Kind, answer: &Result<AclStatus, CallError>, newest: &AclStatus) -> Option<String> {
    let status = match answer {
        Ok(status) => status,
        Err(error) => return Some(error.to_string()),
    };
    if kind == Kind::Namesrv && status.version.is_none() && status.mode == Mode::Off {
        (newest.mode == Mode::Enforce).then(|| "it serves everybody: set acl.secured = true in its config".to_owned())
    } else if status.unreadable_passwords > 0 {
        Some(format!("it lacks the key of {} passwords, so it refuses those users", status.unreadable_passwords))
    } else if !status.has_node_keys && newest.version.is_some() {
        Some("it cannot prove that it is a node: set cluster_secret in its config".to_owned())
    } else {
        (status.version < newest.version).then(|| "it has not received the newest table yet".to_owned())
    }
}

/// Prints the requests that would have been refused if rights were enforced, summed over all
/// servers.
pub(super) async fn observed(session: &Session) -> Result<()> {
    let mode = session.cluster.admin.acl_mode().await?;
    // Servers record unauthorised requests only in ACL mode `observe`. In another mode, the empty
    // list would wrongly suggest that enforcing rights is safe.
    ensure!(
        mode == Mode::Observe,
        "servers record the requests that they would refuse only in the ACL mode \
        `observe`, but the current mode is {mode}"
    );
    let answers = ask_all(session, |admin, address| async move { admin.observed_refusals(&address).await }).await?;
    let (mut refusals, mut unlisted, mut silent) = (Vec::new(), 0, Vec::new());
    for (server, answer) in answers {
        match answer {
            Ok(observed) => {
                refusals.extend(observed.refusals);
                unlisted += observed.unlisted;
            }
            Err(error) => {
                note(format_args!("warning: the list lacks the {} {}: {error}", server.kind.name(), server.address));
                silent.push(server.address);
            }
        }
    }
    let refusals = merged(refusals);
    if session.json {
        let entry = |it: &ObservedRefusal| {
            json!({
                "user": it.user, "from": it.address, "right": it.right, "reason": it.reason, "request": it.request,
                "count": it.count, "last_ms": it.last_ms,
            })
        };
        let refusals: Value = refusals.iter().map(entry).collect();
        say(json!({ "refusals": refusals, "unlisted": unlisted, "silent_servers": silent }));
    } else if refusals.is_empty() {
        say("the mode enforce would have refused no request since the servers began to observe");
    } else {
        show_refusals(refusals, unlisted);
    }
    Ok(())
}

/// Merges the records that different servers made of the same unauthorised access, adding up their
/// counts. Sorts the result by user.
fn merged(refusals: Vec<ObservedRefusal>) -> Vec<ObservedRefusal> {
    let mut merged: BTreeMap<_, ObservedRefusal> = BTreeMap::new();
    for refusal in refusals {
        let ObservedRefusal { user, right, address, reason, count, last_ms, .. } = refusal.clone();
        let add = |sum: &mut ObservedRefusal| (sum.count, sum.last_ms) = (sum.count + count, sum.last_ms.max(last_ms));
        merged.entry((user, right, address, reason)).and_modify(add).or_insert(refusal);
    }
    merged.into_values().collect()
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

    /// A missing right that several nodes report must be listed once, because the operator has to
    /// grant it only once.
    #[test]
    fn the_same_refusal_at_several_servers_has_one_line() {
        let refusal = |user: &str, count, last_ms| ObservedRefusal {
            user: Some(user.to_owned()),
            count,
            last_ms,
            ..ObservedRefusal::default()
        };
        let refusals = vec![refusal("orders", 2, 9), refusal("billing", 1, 1), refusal("orders", 3, 7)];
        assert_eq!(merged(refusals), [refusal("billing", 1, 1), refusal("orders", 5, 9)]);
    }

    #[test]
    fn the_password_keys_are_shown_while_one_is_replaced() {
        let status = |keys: usize| AclStatus { key_ids: vec![String::new(); keys], ..AclStatus::default() };
        assert_eq!(spare_columns([status(1), status(1)].iter()).columns, ["PASSWORD KEYS"]);
        assert!(spare_columns([status(1), status(2)].iter()).columns.is_empty());
    }

    /// A server with an outdated user table, or one that checks no rights, must cause a warning. A
    /// name server that checks no rights must cause none if the cluster does not enforce rights
    /// either.
    #[test]
    fn servers_that_decide_differently_are_named() {
        let status = |version: &str| AclStatus {
            mode: Mode::Enforce,
            version: version.parse().ok(),
            has_node_keys: true,
            ..AclStatus::default()
        };
        let (newest, open) = (status("1.10@a"), AclStatus::default());
        assert_eq!(problem(Kind::Node, &Ok(newest.clone()), &newest), None);
        assert!(problem(Kind::Node, &Ok(status("1.9@a")), &newest).unwrap().contains("newest table"));
        assert!(problem(Kind::Namesrv, &Ok(open.clone()), &newest).unwrap().contains("acl.secured"));
        assert_eq!(problem(Kind::Namesrv, &Ok(open.clone()), &open), None);
    }
}
