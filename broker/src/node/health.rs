//! A node's readiness report.

use std::sync::Arc;

use ledgermq_dledger::Role;

use super::metrics::Sources;
use crate::access::lockout;
use crate::handler::raft_status::role_name;
use crate::http::{Readiness, ReadyReport};
use crate::metrics::Metrics;

/// Maximum number of committed but unapplied entries on a node that counts as ready. Applying that
/// many takes only a moment.
const READY_LAG_MAX: u64 = 10_000;

/// The source of a node's readiness report and metrics.
pub(super) struct Health(pub(super) Arc<Sources>);

impl Readiness for Health {
    async fn report(&self) -> ReadyReport {
        let mut ready = true;
        let mut text = String::new();
        for replica in &self.0.replicas {
            let role = replica.role();
            // A follower's commit index never exceeds its own log, so a pending snapshot must count
            // as lag too.
            let (applied_index, snapshot_index) =
                (replica.tables().applied_index(), replica.log.handle.snapshots().index);
            let lag = replica.log.handle.commit_index().max(snapshot_index).saturating_sub(applied_index);
            let needs_snapshot = applied_index < snapshot_index;
            let serves = match role.role {
                Role::Leader { ready } => ready,
                Role::Follower => role.leader.is_some(),
                Role::Candidate => false,
            };
            // A replica is not ready before it has applied the command that creates its Raft group,
            // because until then it has no topics at all.
            let applied = lag <= READY_LAG_MAX && !needs_snapshot && replica.tables().genesis().is_some();
            ready &= serves && applied && !replica.is_draining();
            let leader = role.leader.map_or("none".to_owned(), |leader| leader.to_string());
            let name = &replica.identity().broker_name;
            let role_name = role_name(role.role);
            let snapshot = if needs_snapshot { ", waits for a snapshot" } else { "" };
            text.push_str(&format!(
                "{name}: {role_name}, leader {leader}, term {}, {lag} entries to apply{snapshot}\n",
                role.term
            ));
        }
        if let Some(reason) = self.0.replicas.first().and_then(|replica| lockout(&replica.guard)) {
            ready = false;
            text.push_str(&format!("{reason}\n"));
        }
        ReadyReport { ready, text }
    }

    async fn metrics(&self) -> Option<Metrics> {
        Arc::clone(&self.0).collect().await
    }
}
