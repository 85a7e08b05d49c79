//! Compares what the name servers know.
//!
//! Clients use any name server that responds. If a name server lacks routes, it has just started or
//! the brokers cannot reach it.

use std::collections::BTreeSet;

use ledgermq_client::{CallError, NamesrvView};

use crate::cluster::Cluster;

/// Maximum number of differences reported per name server.
const DIFFERENCES_MAX: usize = 20;

/// The registrations at one name server.
#[derive(Debug, Clone)]
pub struct Knowledge {
    /// Number of broker names.
    pub broker_names: usize,
    /// Number of broker names with a leader.
    pub leaders: usize,
    /// Number of topics.
    pub topics: usize,
    /// How this name server differs from the first one that has answered.
    pub differs: Vec<String>,
}

/// Asks every name server, and returns each address with its answer.
pub async fn compare(cluster: &Cluster) -> Vec<(String, Result<Knowledge, CallError>)> {
    let views = cluster.admin.namesrv_views().await;
    let first = views.iter().find_map(|(_, view)| view.as_ref().ok());
    let knowledge = |view: &NamesrvView| Knowledge {
        broker_names: view.cluster.broker_addr_table.len(),
        leaders: view.cluster.broker_addr_table.values().filter(|broker| broker.leader_addr().is_some()).count(),
        topics: view.topics.len(),
        differs: first.map_or(Vec::new(), |first| differences_of(first, view)),
    };
    views.iter().map(|(address, view)| (address.clone(), view.as_ref().map(knowledge).map_err(Clone::clone))).collect()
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
