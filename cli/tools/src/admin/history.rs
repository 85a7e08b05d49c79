//! `ledgermq admin raft history`: lists each group's Raft terms with the bytes written in each. It
//! also shows a term's leader if that replica still reports the election.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::Args;
use ledgermq_client::Admin;
use ledgermq_protocol::replicas::Epoch;
use serde::Serialize;
use serde_json::{Value, json};

use super::Session;
use super::members::status_at;
use crate::terminal::{grouped, say, show_table};

/// Arguments of `admin raft history`.
#[derive(Debug, Clone, Args)]
pub(super) struct HistoryArgs {
    /// Show the terms of this Raft group only [default: all groups]
    #[arg(short, long, value_name = "BROKER_NAME")]
    group: Option<String>,
}

/// One Raft term of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Term {
    term: u64,
    /// Log position at which the term starts.
    from: i64,
    /// Number of bytes written during the term.
    bytes: i64,
    /// Raft id of the term's leader. Unknown if that replica has since restarted or won another
    /// election.
    leader: Option<u64>,
    /// Reason why the leader started its election.
    reason: Option<String>,
}

/// Prints the terms of each group.
pub(super) async fn show(session: &Session, args: &HistoryArgs) -> Result<()> {
    let (mut rows, mut entries) = (Vec::new(), serde_json::Map::new());
    for (broker_name, broker) in session.brokers().await? {
        if args.group.as_ref().is_some_and(|wanted| *wanted != broker_name) {
            continue;
        }
        let won = won(&session.admin, &broker_name, broker.broker_addrs.values()).await;
        let terms = terms(&session.admin.terms(&broker_name).await?.epoch_list, &won);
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
        entries.insert(broker_name, json!(terms));
    }
    ensure!(!entries.is_empty(), "no name server knows group {}", args.group.as_deref().unwrap_or_default());
    if session.json {
        say(Value::from(entries));
    } else {
        show_table(&["GROUP", "TERM", "FROM BYTE", "BYTES", "LED BY", "ELECTED FOR"], &rows);
    }
    Ok(())
}

/// Returns the last election that each replica won, as a map from term to Raft id and reason.
/// Replicas that do not respond are omitted.
async fn won(
    admin: &Admin,
    broker_name: &str,
    addresses: impl Iterator<Item = &String>,
) -> BTreeMap<u64, (u64, String)> {
    let mut won = BTreeMap::new();
    for address in addresses {
        let Ok(status) = status_at(admin, broker_name, address).await else { continue };
        let last = &status["measures"]["lastWon"];
        if let (Some(term), Some(id)) = (last["term"].as_u64(), status["raftId"].as_u64()) {
            won.insert(term, (id, last["reason"].as_str().unwrap_or("-").to_owned()));
        }
    }
    won
}

fn terms(epochs: &[Epoch], won: &BTreeMap<u64, (u64, String)>) -> Vec<Term> {
    let term = |epoch: &Epoch| {
        let term = u64::try_from(epoch.epoch).unwrap_or(0);
        let (leader, reason) = won.get(&term).cloned().unzip();
        Term { term, from: epoch.start_offset, bytes: epoch.end_offset - epoch.start_offset, leader, reason }
    };
    epochs.iter().map(term).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each term must be shown with its size and, if known, its leader.
    #[test]
    fn terms_are_told_with_who_led() {
        let epoch = |epoch, start_offset, end_offset| Epoch { epoch, start_offset, end_offset };
        let terms = terms(&[epoch(3, 0, 10), epoch(7, 10, 40)], &[(7, (2, "silence".to_owned()))].into());
        assert_eq!((terms[0].term, terms[0].bytes, terms[0].leader), (3, 10, None));
        assert_eq!((terms[1].term, terms[1].bytes, terms[1].leader), (7, 30, Some(2)));
        assert_eq!(terms[1].reason.as_deref(), Some("silence"));
    }
}
