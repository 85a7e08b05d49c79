//! `ledgermq admin namesrv`: shows what each name server knows and whether they all agree.
//!
//! Clients use any name server that responds. If a name server lacks routes, it has just started or
//! the brokers cannot reach it.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use ledgermq_client::NamesrvView;
use serde_json::json;

use super::session::Session;
use crate::terminal::{say, show_table};

/// Maximum number of differences reported per name server.
const DIFFERENCES_MAX: usize = 20;

/// Prints a row per name server. Fails if they disagree or one does not respond.
pub(super) async fn show(session: &Session) -> Result<()> {
    let views = session.cluster.admin.namesrv_views().await;
    let first = views.iter().find_map(|(addr, view)| Some((addr, view.as_ref().ok()?)));
    let (mut rows, mut entries, mut differences) = (Vec::new(), Vec::new(), Vec::new());
    for (addr, view) in &views {
        match view {
            Ok(view) => {
                let differs = first.map_or(Vec::new(), |(_, first)| differences_of(first, view));
                let leaders = view.cluster.broker_addr_table.values().filter(|broker| broker.leader_addr().is_some());
                let (brokers, leaders) = (view.cluster.broker_addr_table.len(), leaders.count());
                rows.push(vec![
                    addr.clone(),
                    brokers.to_string(),
                    leaders.to_string(),
                    view.topics.len().to_string(),
                    if differs.is_empty() { "yes" } else { "no" }.to_owned(),
                ]);
                entries.push(json!({
                    "namesrv": addr, "broker_names": brokers, "leaders": leaders, "topics": view.topics.len(), "differs": differs,
                }));
                differences.extend(differs.into_iter().map(|difference| format!("{addr}: {difference}")));
            }
            Err(error) => {
                let problem = if error.is_denied() { "denies access" } else { "unreachable" };
                rows.push(vec![addr.clone(), "-".into(), "-".into(), "-".into(), problem.into()]);
                entries.push(json!({ "namesrv": addr, "error": error.to_string() }));
                differences.push(format!("{addr}: {error}"));
            }
        }
    }
    if session.json {
        say(json!(entries));
    } else {
        show_table(&["NAME SERVER", "BROKER NAMES", "LEADERS", "TOPICS", "AGREES"], &rows);
    }
    if !differences.is_empty() {
        bail!("not all name servers say the same about the cluster:\n  {}", differences.join("\n  "));
    }
    Ok(())
}

/// Describes how the leaders and topics of `other` differ from those of `first`.
fn differences_of(first: &NamesrvView, other: &NamesrvView) -> Vec<String> {
    let mut differences = Vec::new();
    let tables = (&first.cluster.broker_addr_table, &other.cluster.broker_addr_table);
    let names: BTreeSet<&String> = tables.0.keys().chain(tables.1.keys()).collect();
    for name in names {
        let leader = |broker: Option<&ledgermq_protocol::route::BrokerData>| match broker {
            None => "unknown".to_owned(),
            Some(broker) => broker.leader_addr().map_or("without a leader".to_owned(), |addr| format!("led by {addr}")),
        };
        let (here, there) = (leader(tables.1.get(name)), leader(tables.0.get(name)));
        if here != there {
            differences.push(format!("{name} is {here} here, {there} elsewhere"));
        }
    }
    let topics = |view: &NamesrvView| view.topics.iter().cloned().collect::<BTreeSet<String>>();
    let (of_first, of_other) = (topics(first), topics(other));
    differences.extend(of_first.difference(&of_other).map(|topic| format!("topic {topic} is missing")));
    differences.extend(of_other.difference(&of_first).map(|topic| format!("topic {topic} is known only here")));
    let more = differences.len().saturating_sub(DIFFERENCES_MAX);
    differences.truncate(DIFFERENCES_MAX);
    if more > 0 {
        differences.push(format!("and {more} more"));
    }
    differences
}

#[cfg(test)]
mod tests {
    use super::*;
    use ledgermq_protocol::route::BrokerData;

    fn view(leader: Option<&str>, topics: &[&str]) -> NamesrvView {
        let mut view = NamesrvView::default();
        let mut broker = BrokerData { broker_name: "broker-a".into(), ..BrokerData::default() };
        broker.broker_addrs.extend(leader.map(|addr| (0, addr.to_owned())));
        view.cluster.broker_addr_table.insert("broker-a".into(), broker);
        view.topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
        view
    }

    /// Comparing two name servers must report differing leaders and topics. These explain why some
    /// clients use another leader or do not find a topic.
    #[test]
    fn name_servers_are_compared_by_what_clients_go_by() {
        let first = view(Some("a:1"), &["T", "U"]);
        assert_eq!(differences_of(&first, &view(Some("a:1"), &["U", "T"])), [""; 0]);
        assert_eq!(
            differences_of(&first, &view(None, &["T", "V"])),
            [
                "broker-a is without a leader here, led by a:1 elsewhere",
                "topic U is missing",
                "topic V is known only here"
            ]
        );
        assert_eq!(
            differences_of(&first, &NamesrvView::default())[0],
            "broker-a is unknown here, led by a:1 elsewhere"
        );
        let many: Vec<String> = (0..30).map(|n| format!("T{n}")).collect();
        let many = differences_of(&view(None, &[]), &NamesrvView { topics: many, ..view(None, &[]) });
        assert_eq!((many.len(), many.last().unwrap().as_str()), (DIFFERENCES_MAX + 1, "and 10 more"));
    }
}
