//! `ledgermq admin raft status`: shows each replica's status and measurements. Replicas that do not
//! respond get a row too.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use ledgermq_client::Admin;
use serde_json::{Value, json};

use crate::terminal::{Spare, say, show_narrow};

/// Returns the status of each replica, and the names of all groups on the nodes that respond.
pub(super) async fn replicas(admin: &Admin) -> Result<(Vec<Value>, BTreeSet<String>)> {
    let mut hosted = BTreeSet::new();
    let info = admin.cluster().await?;
    let mut replicas: Vec<Value> = Vec::new();
    let mut broker_ids = BTreeMap::new();
    for (broker_name, broker) in &info.broker_addr_table {
        for (broker_id, address) in &broker.broker_addrs {
            broker_ids.insert(address.clone(), json!(broker_id));
            // A node reports all its Raft groups on every port. Keep only the group that this port
            // serves.
            match admin.raft_status(address).await {
                Ok(node) => {
                    let groups = node.get("groups").and_then(Value::as_array).cloned().unwrap_or_default();
                    let active = groups.iter().filter(|group| group["standing"] != "removed");
                    hosted.extend(active.filter_map(|group| group["brokerName"].as_str().map(str::to_owned)));
                    let own = groups.into_iter().find(|group| group["brokerName"] == json!(broker_name));
                    let mut own = own.unwrap_or_else(|| json!({"brokerName": broker_name, "role": "unknown"}));
                    own["address"] = json!(address);
                    replicas.push(own);
                }
                Err(error) if error.is_denied() => return Err(error.into()),
                Err(error) => replicas.push(json!({
                    "brokerName": broker_name, "address": address, "role": "unreachable", "error": error.to_string(),
                })),
            }
        }
    }
    for (broker_name, address) in unlisted(&replicas) {
        let status = super::members::status_at(admin, &broker_name, &address).await;
        if let Ok(mut status) = status {
            status["address"] = json!(address);
            replicas.push(status);
        }
    }
    identify_unreachable(&mut replicas, &broker_ids);
    replicas.extend(missing(&replicas));
    Ok((replicas, hosted))
}

/// Prints the status of all replicas.
pub(super) async fn status(admin: &Admin, as_json: bool) -> Result<()> {
    let (replicas, _) = replicas(admin).await?;
    if as_json {
        say(Value::from(replicas));
        return Ok(());
    }
    let cell = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let rows: Vec<Vec<String>> = replicas
        .iter()
        .map(|replica| {
            vec![
                cell(&replica["brokerName"]),
                cell(&replica["raftId"]),
                cell(&replica["standing"]),
                cell(&replica["role"]),
                cell(&replica["term"]),
                cell(&replica["last"]["index"]),
                cell(&replica["durable"]["index"]),
                cell(&replica["commit"]),
                cell(&replica["applied"]),
                snapshot(replica),
                cell(&replica["address"]),
            ]
        })
        .collect();
    let spare =
        Spare { columns: &["DURABLE", "LAST", "COMMITTED", "TERM", "MEMBER", "APPLIED", "SNAPSHOT"], text: false };
    show_narrow(
        &[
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
        ],
        &rows,
        spare,
    );
    for replica in replicas.iter().filter(|replica| replica["unfit"].is_string()) {
        let [group, id, reason] = ["brokerName", "raftId", "unfit"].map(|key| cell(&replica[key]));
        say(format_args!("{group}: member {id} is unfit to lead: {reason}"));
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

/// Describes snapshot activity: a replica's download progress or, for a leader, the members that
/// are receiving a snapshot.
fn snapshot(replica: &Value) -> String {
    let pulled = |key: &str| replica["snapshot"][key].as_u64();
    if let (Some(bytes), Some(missing)) = (pulled("bytes"), pulled("missing")) {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        return format!("{} of {} MiB", mib(bytes.saturating_sub(missing)), mib(bytes));
    }
    let peers = replica["peers"].as_array().map_or(&[][..], Vec::as_slice);
    let taking = peers.iter().filter(|peer| peer["inSnapshot"] == json!(true)).map(|peer| peer["raftId"].to_string());
    let taking: Vec<String> = taking.collect();
    if taking.is_empty() { "-".to_owned() } else { format!("for {}", taking.join(", ")) }
}

/// Returns a table row with a replica's median and 99th percentile measurements and the elections
/// won since its process started. Returns `None` if it reports no measurements.
fn measures_row(replica: &Value) -> Option<Vec<String>> {
    let measures = replica.get("measures")?;
    let spread = |name: &str| {
        let spread = &measures[name];
        match spread["count"].as_u64() {
            None | Some(0) => "-".to_owned(),
            Some(_) => format!("{} / {}", spread["p50"], spread["p99"]),
        }
    };
    let won: u64 = measures["electionsWon"].as_object()?.values().filter_map(Value::as_u64).sum();
    let last = measures["lastWon"]["reason"]
        .as_str()
        .map_or("-".to_owned(), |reason| format!("{reason}, term {}", measures["lastWon"]["term"]));
    Some(vec![
        replica["brokerName"].as_str()?.to_owned(),
        replica["raftId"].to_string(),
        spread("appendUs"),
        spread("replicateUs"),
        spread("fdatasyncUs"),
        spread("batchRecords"),
        won.to_string(),
        last,
    ])
}

/// Returns the Raft group and address of each member that other replicas know but no name server
/// lists. These are mostly learners.
///
/// A member that has already responded is left out. It is recognised by its Raft id, because it may
/// have been queried at another address than the one in the group's configuration.
fn unlisted(replicas: &[Value]) -> BTreeSet<(String, String)> {
    let answered = &|name: &str, id: &Value| replicas.iter().any(|it| it["brokerName"] == *name && it["raftId"] == *id);
    let listed: BTreeSet<&str> = replicas.iter().filter_map(|replica| replica["address"].as_str()).collect();
    let members = replicas.iter().filter_map(|it| Some((it["brokerName"].as_str()?, it["members"].as_array()?)));
    let clients = members.flat_map(|(name, members)| {
        let silent = members.iter().filter(move |member| !answered(name, &member["raftId"]));
        silent.filter_map(move |member| Some((name.to_owned(), member["client"].as_str()?.to_owned())))
    });
    clients.filter(|(_, address)| !address.is_empty() && !listed.contains(address.as_str())).collect()
}

/// Fills in the Raft id of each unreachable replica, so that it gets no second row as a missing
/// voter. The id comes from the member lists of the other replicas. Failing that, it is the
/// replica's broker id, which for a follower equals the Raft id.
fn identify_unreachable(replicas: &mut [Value], broker_ids: &BTreeMap<String, Value>) {
    let mut ids = broker_ids.clone();
    ids.retain(|_, id| id.as_u64().is_some_and(|id| id > 0));
    let members = replicas.iter().filter_map(|replica| replica["members"].as_array()).flatten();
    ids.extend(members.filter_map(|member| Some((member["client"].as_str()?.to_owned(), member["raftId"].clone()))));
    for replica in replicas.iter_mut().filter(|replica| replica["role"] == "unreachable") {
        if let Some(id) = ids.get(replica["address"].as_str().unwrap_or_default()) {
            replica["raftId"] = id.clone();
        }
    }
}

/// Returns a row for each voter that no name server lists at the moment, because it is down or cut
/// off.
fn missing(replicas: &[Value]) -> Vec<Value> {
    let known: BTreeSet<(&str, u64)> = replicas
        .iter()
        .filter_map(|replica| Some((replica["brokerName"].as_str()?, replica["raftId"].as_u64()?)))
        .collect();
    let voters: BTreeSet<(&str, u64)> = replicas
        .iter()
        .filter_map(|replica| Some((replica["brokerName"].as_str()?, replica["voters"].as_array()?)))
        .flat_map(|(name, voters)| voters.iter().filter_map(move |voter| Some((name, voter.as_u64()?))))
        .collect();
    voters
        .difference(&known)
        .map(|(name, raft_id)| json!({"brokerName": name, "raftId": raft_id, "role": "missing"}))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let row = measures_row(&replica).unwrap();
        assert_eq!(row, ["broker-a", "2", "1 / 2", "2 / 4", "3 / 6", "-", "3", "silence, term 7"]);
        assert_eq!(measures_row(&json!({"brokerName": "broker-a", "role": "unreachable"})), None);
    }

    /// A replica that is down must still appear in the table of `admin raft status`.
    #[test]
    fn a_voter_that_nobody_lists_has_a_line() {
        let replicas = [
            json!({"brokerName": "broker-a", "raftId": 1, "voters": [1, 2, 3]}),
            json!({"brokerName": "broker-a", "raftId": 2, "voters": [1, 2, 3]}),
        ];
        assert_eq!(missing(&replicas), [json!({"brokerName": "broker-a", "raftId": 3, "role": "missing"})]);
        assert!(missing(&[json!({"brokerName": "broker-a", "role": "unreachable"})]).is_empty());
    }

    /// The progress of a snapshot must be visible on both the receiver and the sender.
    #[test]
    fn a_snapshot_on_its_way_is_told_on_both_sides() {
        let taker = json!({"snapshot": {"bytes": 100 << 20, "missing": 60 << 20}, "peers": []});
        assert_eq!(snapshot(&taker), "40 of 100 MiB");
        let giver = json!({"peers": [{"raftId": 2, "inSnapshot": false}, {"raftId": 3, "inSnapshot": true}]});
        assert_eq!(snapshot(&giver), "for 3");
        assert_eq!(snapshot(&json!({"role": "unreachable"})), "-");
    }

    /// A dead member that the name servers still list must get one row in `admin raft status`, not
    /// two.
    #[test]
    fn an_unreachable_voter_is_not_missing_too() {
        let members = json!([{"raftId": 1, "client": "n:1"}]);
        let mut replicas = [
            json!({"brokerName": "a", "address": "n:1", "role": "unreachable"}),
            json!({"brokerName": "a", "address": "n:2", "role": "unreachable"}),
            json!({"brokerName": "a", "raftId": 3, "voters": [1, 2, 3], "members": members}),
        ];
        let broker_ids = BTreeMap::from([("n:1".to_owned(), json!(0)), ("n:2".to_owned(), json!(2))]);
        identify_unreachable(&mut replicas, &broker_ids);
        assert_eq!((replicas[0]["raftId"].as_u64(), replicas[1]["raftId"].as_u64()), (Some(1), Some(2)));
        assert!(missing(&replicas).is_empty());
    }
}
