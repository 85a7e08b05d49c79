//! The metrics of the placement, which only the balancer's node has.

use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_broker_control::balancer;
use ledgermq_net::metrics::Metrics;
use ledgermq_placement::{FindingKind, findings};

/// Adds the moves and the findings, if one of `replicas` hears the nodes' reports.
pub(super) fn add(replicas: &[Arc<Replica>], metrics: &mut Metrics) {
    let balancer = replicas.iter().find(|replica| replica.serves() && replica.node_reports.is_listening());
    let Some(Ok((_, Some(layout), reports))) = balancer.map(|replica| balancer::inputs(replica)) else { return };
    let moves = layout.groups.values().filter(|group| group.moving.is_some()).count();
    let help = "Number of replicas that the balancer is moving. Only the balancer's node has this metric.";
    metrics.add_single("ledgermq_placement_moves", help, moves as u64);
    let help = "Number of problems of the placement, by kind. `ledgermq admin balance` describes them. Only the \
        balancer's node has this metric.";
    let (found, family) = (findings(&layout, &reports), metrics.add("ledgermq_placement_findings", help));
    for kind in FindingKind::ALL {
        family.put(&[("kind", kind.name())], found.iter().filter(|finding| finding.kind == kind).count() as u64);
    }
}
