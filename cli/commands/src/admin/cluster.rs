//! `ledgermq admin cluster`: lists the members of each Raft group and their roles.

use anyhow::Result;
use ledgermq_admin::placement;
use serde_json::{Value, json};

use super::session::Session;
use crate::terminal::{say, show_table};

/// Prints the members of all groups.
pub(super) async fn show(session: &Session) -> Result<()> {
    let groups = session.cluster.checkup.groups(session.cluster.admin.cluster().await?.broker_addr_table).await;
    let overview = placement::glance_at_groups(&session.cluster.checkup, &groups).await;
    let (mut rows, mut entries) = (Vec::new(), Vec::new());
    for group in &groups {
        for member in &group.members {
            let id = member.listed_id.or(member.raft_id.map(u64::cast_signed)).unwrap_or_default();
            let (role, address) = (member.role(), &member.address);
            let node = overview.as_ref().and_then(|it| placement::node_name(&it.layout, &group.name, member.raft_id?));
            let mut row =
                vec![group.cluster.clone(), group.name.clone(), id.to_string(), role.to_owned(), address.clone()];
            row.extend(overview.as_ref().map(|_| node.unwrap_or("-").to_owned()));
            rows.push(row);
            entries.push(json!({
                "cluster": group.cluster,
                "broker_name": group.name,
                "broker_id": id,
                "role": role,
                "address": address,
                "node": node,
            }));
        }
    }
    if session.json {
        say(Value::from(entries));
    } else {
        let mut heading = vec!["CLUSTER", "BROKER", "ID", "ROLE", "ADDRESS"];
        heading.extend(overview.map(|_| "NODE"));
        show_table(&heading, &rows);
    }
    Ok(())
}
