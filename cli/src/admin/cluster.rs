//! `ledgermq admin cluster`: the brokers that a name server knows, who leads, and why a group has no leader.

use std::time::Duration;

use anyhow::Result;
use ledgermq_client::Admin;
use ledgermq_protocol::route::{BrokerData, LEADER_ID};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::members::status_at;
use crate::terminal::{note, say, show_table};

/// Time for one member to tell its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Prints it.
pub(super) async fn show(admin: &Admin, as_json: bool) -> Result<()> {
    let info = admin.cluster().await?;
    let mut rows = Vec::new();
    let mut entries = Vec::new();
    for (broker_name, broker) in &info.broker_addr_table {
        for (id, address) in &broker.broker_addrs {
            let role = if *id == LEADER_ID { "leader" } else { "follower" };
            rows.push(vec![
                broker.cluster.clone(),
                broker_name.clone(),
                id.to_string(),
                role.to_owned(),
                address.clone(),
            ]);
            entries.push(json!({
                "cluster": broker.cluster,
                "broker_name": broker_name,
                "broker_id": id,
                "role": role,
                "address": address,
            }));
        }
    }
    if as_json {
        say(Value::from(entries));
    } else {
        show_table(&["CLUSTER", "BROKER", "ID", "ROLE", "ADDRESS"], &rows);
    }
    let groups: JoinSet<_> = info.broker_addr_table.into_values().map(|group| examine(admin.clone(), group)).collect();
    let mut warnings: Vec<String> = groups.join_all().await.into_iter().flatten().collect();
    warnings.sort();
    // Standard output stays one JSON value.
    warnings.into_iter().for_each(if as_json { note } else { say });
    Ok(())
}

/// Asks the members of a group until one leads. The name server cannot tell: it shows a former leader until a successor registers.
async fn examine(admin: Admin, group: BrokerData) -> Option<String> {
    let mut statuses = Vec::new();
    for address in group.broker_addrs.values() {
        match tokio::time::timeout(STATUS_TIMEOUT, status_at(&admin, &group.broker_name, address)).await {
            Ok(Ok(status)) if status["role"] == "leader" => return None,
            Ok(Ok(status)) => statuses.push(status),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    let why = why_not_led(&statuses, group.broker_addrs.contains_key(&LEADER_ID))?;
    Some(format!("warning: {} {why}", group.broker_name))
}

/// What the statuses of the members that answered say of a group in which none of them leads.
fn why_not_led(statuses: &[Value], lists_leader: bool) -> Option<String> {
    let newest = statuses.iter().max_by_key(|status| status["applied"].as_u64());
    let Some(voters) = newest.and_then(|status| status["voters"].as_array()) else {
        // Brokers of Apache RocketMQ tell no status, and others may be out of this tool's reach.
        return (!lists_leader).then(|| "has no leader, and no member tells why".to_owned());
    };
    let silent = voters.iter().filter(|voter| statuses.iter().all(|status| status["raftId"] != **voter));
    let silent: Vec<String> = silent.map(Value::to_string).collect();
    let (all, answering, needed) = (voters.len(), voters.len() - silent.len(), voters.len() / 2 + 1);
    Some(if answering < needed {
        format!(
            "has no majority and takes no messages: {answering} of {all} voters answered, {needed} are needed; \
             bring back raft ids {}",
            silent.join(", ")
        )
    } else {
        format!("has no leader that answers, though {answering} of {all} voters do: see `admin raft status`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Would break: seeing at a glance why a group takes no messages.
    #[test]
    fn a_missing_majority_is_named() {
        let member = |id: u64| json!({"raftId": id, "voters": [1, 2, 3], "applied": 7});
        let alone = why_not_led(&[member(2)], true).unwrap();
        assert!(alone.contains("no majority") && alone.contains("1 of 3") && alone.ends_with("1, 3"), "{alone}");
        assert!(why_not_led(&[member(2), member(3)], true).unwrap().contains("no leader"));
        assert!(why_not_led(&[], false).unwrap().contains("no leader"));
        assert_eq!(why_not_led(&[], true), None);
    }
}
