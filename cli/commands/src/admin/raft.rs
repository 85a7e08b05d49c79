//! `ledgermq admin raft status`: shows each replica's status and measurements. Replicas that do not
//! respond get a row too.

use anyhow::Result;
use ledgermq_admin::placement;
use ledgermq_admin::replicas::{self, Replica, State};
use ledgermq_protocol::raft_status::{RaftStatus, Snapshot, Spread};
use serde_json::{Map, Value};

use super::session::Session;
use crate::terminal::{Spare, say, show_narrow};

/// Prints the status of all replicas.
pub(super) async fn status(session: &Session) -> Result<()> {
    let replicas = replicas::list(&session.cluster.admin).await?.replicas;
    let answered: Vec<_> = replicas.iter().filter_map(|it| Some((it.address.as_deref()?, it.status()?))).collect();
    let overview = placement::glance_if_led(&session.cluster.checkup, &answered).await;
    let node = |it: &Replica| placement::node_name(&overview.as_ref()?.layout, &it.broker_name, it.raft_id?);
    if session.json {
        let entry = |replica: &Replica| {
            let mut entry = to_json(replica);
            node(replica).into_iter().for_each(|name| entry["node"] = name.into());
            entry
        };
        say(replicas.iter().map(entry).collect::<Value>());
        return Ok(());
    }
    let mut heading = vec![
        "GROUP",
        "RAFT ID",
        "MEMBER",
        "ROLE",
        "TERM",
        "LAST",
        "DURABLE",
        "COMMITTED",
        "APPLIED",
        "SNAPSHOT",
        "ADDRESS",
    ];
    let mut rows: Vec<Vec<String>> = replicas.iter().map(row).collect();
    if overview.is_some() {
        heading.push("NODE");
        rows.iter_mut().zip(&replicas).for_each(|(row, replica)| row.push(node(replica).unwrap_or("-").to_owned()));
    }
    let mut columns = vec!["DURABLE", "LAST", "COMMITTED", "TERM", "MEMBER", "NODE", "APPLIED", "SNAPSHOT"];
    columns.retain(|column| heading.contains(column));
    show_narrow(&heading, &rows, Spare { columns: &columns, text: false });
    for RaftStatus { broker_name, raft_id, unfit, .. } in replicas.iter().filter_map(Replica::status) {
        if let Some(reason) = unfit {
            say(format_args!("{broker_name}: member {raft_id} is unfit to lead: {reason}"));
        }
    }
    let measured: Vec<Vec<String>> = replicas.iter().filter_map(measures_row).collect();
    if !measured.is_empty() {
        say("");
        let spare = Spare { columns: &["RECORDS / FRAME", "REPLICATE US", "WON LAST"], text: false };
        show_narrow(
            &[
                "GROUP",
                "RAFT ID",
                "APPEND US P50 / P99",
                "REPLICATE US",
                "FDATASYNC US",
                "RECORDS / FRAME",
                "ELECTIONS",
                "WON LAST",
            ],
            &measured,
            spare,
        );
    }
    Ok(())
}

/// Returns a replica's status as its node has sent it, or else what is known about the replica.
fn to_json(replica: &Replica) -> Value {
    let mut object = Map::new();
    if let State::Answered(status) = &replica.state {
        object.clone_from(status.json());
    } else {
        object.insert("brokerName".to_owned(), replica.broker_name.as_str().into());
        object.insert("role".to_owned(), replica.role().into());
        object.extend(replica.raft_id.map(|id| ("raftId".to_owned(), id.into())));
    }
    if let State::Unreachable(error) = &replica.state {
        object.insert("error".to_owned(), error.to_string().into());
    }
    object.extend(replica.address.as_deref().map(|address| ("address".to_owned(), address.into())));
    object.into()
}

fn row(replica: &Replica) -> Vec<String> {
    let status = replica.status();
    let number = |of: fn(&RaftStatus) -> u64| status.map(|status| of(status).to_string());
    let cells = [
        Some(replica.broker_name.clone()),
        replica.raft_id.map(|id| id.to_string()),
        status.map(|status| status.standing.clone()),
        Some(replica.role().to_owned()),
        number(|status| status.term),
        number(|status| status.last.index),
        number(|status| status.durable.index),
        number(|status| status.commit),
        number(|status| status.applied),
        Some(snapshot(replica)),
        replica.address.clone(),
    ];
    cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect()
}

/// Describes snapshot activity: a replica's download progress or, for a leader, the members that
/// are receiving a snapshot.
fn snapshot(replica: &Replica) -> String {
    if let Some(&Snapshot { bytes, missing }) = replica.status().and_then(|status| status.snapshot.as_ref()) {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        return format!("{} of {} MiB", mib(bytes.saturating_sub(missing)), mib(bytes));
    }
    let peers = replica.status().into_iter().flat_map(|status| &status.peers);
    let taking: Vec<String> = peers.filter(|peer| peer.in_snapshot).map(|peer| peer.raft_id.to_string()).collect();
    if taking.is_empty() { "-".to_owned() } else { format!("for {}", taking.join(", ")) }
}

/// Returns a table row with a replica's median and 99th percentile measurements and the elections
/// won since its process started. Returns `None` if it reports no measurements.
fn measures_row(replica: &Replica) -> Option<Vec<String>> {
    let RaftStatus { broker_name, raft_id, measures, .. } = replica.status()?;
    let spread = |of: &Spread| if of.count == 0 { "-".to_owned() } else { format!("{} / {}", of.p50, of.p99) };
    Some(vec![
        broker_name.clone(),
        raft_id.to_string(),
        spread(&measures.append_us),
        spread(&measures.replicate_us),
        spread(&measures.fdatasync_us),
        spread(&measures.batch_records),
        measures.elections_won.values().sum::<u64>().to_string(),
        measures.last_won.as_ref().map_or("-".to_owned(), |won| format!("{}, term {}", won.reason, won.term)),
    ])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answered(status: Value) -> Replica {
        Replica::answered("n:1".to_owned(), serde_json::from_value(status).unwrap())
    }

    fn missing() -> Replica {
        Replica { broker_name: "a".to_owned(), raft_id: Some(3), address: None, state: State::Missing }
    }

    /// Scripts must see what a node of any release has sent: no field less, and no default.
    #[test]
    fn a_status_is_passed_on_as_it_was_sent() {
        let mut sent = json!({"brokerName": "a", "raftId": 1, "peers": [{"raftId": 2, "zone": "z"}], "load": 0.5});
        let shown = to_json(&answered(sent.clone()));
        sent["address"] = json!("n:1");
        assert_eq!(shown, sent);
        assert_eq!(to_json(&missing()), json!({"brokerName": "a", "raftId": 3, "role": "missing"}));
    }

    /// In the table of `admin raft status`, each latency must appear in its own column, and a node
    /// without measurements must get no row.
    #[test]
    fn what_a_replica_measured_is_shown_in_short() {
        let spread = |p50: u64| json!({"count": 9, "p50": p50, "p99": p50 * 2});
        let measures = json!({
            "appendUs": spread(1), "replicateUs": spread(2), "fdatasyncUs": spread(3), "batchRecords": {"count": 0},
            "electionsWon": {"start": 1, "silence": 2}, "lastWon": {"term": 7, "reason": "silence"},
        });
        let replica = json!({"brokerName": "broker-a", "raftId": 2, "measures": measures});
        let row = measures_row(&answered(replica)).unwrap();
        assert_eq!(row, ["broker-a", "2", "1 / 2", "2 / 4", "3 / 6", "-", "3", "silence, term 7"]);
        assert_eq!(measures_row(&missing()), None);
    }

    /// The progress of a snapshot must be visible on both the receiver and the sender.
    #[test]
    fn a_snapshot_on_its_way_is_told_on_both_sides() {
        let taker = json!({"snapshot": {"bytes": 100 << 20, "missing": 60 << 20}, "peers": []});
        assert_eq!(snapshot(&answered(taker)), "40 of 100 MiB");
        let giver = json!({"peers": [{"raftId": 2, "inSnapshot": false}, {"raftId": 3, "inSnapshot": true}]});
        assert_eq!(snapshot(&answered(giver)), "for 3");
        assert_eq!(snapshot(&missing()), "-");
    }
}
