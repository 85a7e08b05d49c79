//! The task that reports each change of a group's leader as a span, for [`ledgermq_net::traces`].

use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_dledger::{Role, RoleView};
use ledgermq_net::traces::TARGET;
use tracing::field::Empty;

/// Whether the replica serves as the leader, or follows a leader.
fn is_settled(view: &RoleView) -> bool {
    view.serves() || (view.role == Role::Follower && view.leader.is_some())
}

/// Records a span for each period in which this replica has no working leader. Runs until the task
/// is aborted or the log stops.
pub(super) async fn trace(replica: Arc<Replica>) {
    let mut roles = replica.log.handle.watch_role();
    loop {
        let broker_name = replica.identity().broker_name.as_str();
        let span =
            tracing::trace_span!(target: TARGET, "election", broker_name, term = Empty, leader = Empty, reason = Empty);
        if span.is_disabled() {
            return;
        }
        let Ok(RoleView { term, leader, .. }) = roles.wait_for(is_settled).await.map(|view| *view) else { return };
        span.record("term", term.cast_signed()).record("leader", leader.map(u64::cast_signed));
        // Only the winner knows why it stood for election.
        let won = replica.log.handle.measures().last_won().filter(|(won_term, _)| *won_term == term);
        span.record("reason", won.map(|(_, reason)| reason.name()));
        drop(span);
        if roles.wait_for(|view| !is_settled(view) || view.term != term).await.is_err() {
            return;
        }
    }
}
