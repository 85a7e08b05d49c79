//! The task that makes a Raft group converge to the catalogue (docs/internals/catalogue.md).

mod deletion;
mod gate;
mod leader;
mod steps;
mod view;

use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::replica::Replica;
use ledgermq_net::beat;
use ledgermq_state::command::CATALOGUE_LEVEL;
use tokio::time::{Instant, sleep};

use self::gate::Gate;
use self::leader::Leader;
use crate::ordering::Keeper;

/// Interval at which a leader compares its copy with others if nothing calls for it.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// The same interval while requests wait for the catalogue.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Longest pause after a pass with a report.
const REPORT_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Follows the catalogue whenever the replica leads, until the task is aborted or the log stops.
pub async fn follow(keeper: Arc<Keeper>, replica: Arc<Replica>) {
    let (mut role, mut applied) = (replica.log.handle.watch_role(), replica.applied.index.clone());
    while let Ok(term) = role.wait_for(|role| role.serves()).await.map(|role| role.term) {
        let lead = async {
            if applied.wait_for(|_| replica.tables().level() >= CATALOGUE_LEVEL).await.is_ok() {
                let gate = Gate::new(&keeper, &replica);
                tokio::join!(converge(&keeper, &replica, &gate), announce(&keeper, &replica, &gate), gate.keep());
            }
        };
        tokio::select! {
            () = lead => return,
            _ = role.wait_for(|role| !role.serves() || role.term != term) => {}
        }
        replica.catalogue.set_passed(false);
        replica.catalogue.permit_deletion(None);
        replica.catalogue.problems.lock().clear();
    }
}

/// Makes a pass whenever one is called for, and at least once a second.
async fn converge(keeper: &Keeper, replica: &Arc<Replica>, gate: &Gate<'_>) {
    let (mut leader, mut calls) = (Leader::new(keeper, replica, gate), replica.catalogue.calls.subscribe());
    loop {
        let (served, began) = (*calls.borrow_and_update(), Instant::now());
        let has_reported = leader.pass().await;
        replica.catalogue.served_calls.send_replace(served);
        if has_reported {
            // The pause lets a series of changes share reports.
            sleep(began.elapsed().min(REPORT_PAUSE_MAX)).await;
        }
        let pause = if replica.awaits_catalogue() { RETRY_INTERVAL } else { COMPARE_INTERVAL };
        beat::pause_unless(pause, calls.changed()).await;
    }
}

/// Tells the other groups of each change. It runs beside the passes, so that a group that hangs
/// does not hold them up.
async fn announce(keeper: &Keeper, replica: &Replica, gate: &Gate<'_>) {
    let mut head = replica.tables().watch_catalogue();
    loop {
        beat::pause_unless(COMPARE_INTERVAL, head.changed()).await;
        if !keeper.announce_catalogue(replica).await {
            gate.note_silence();
        }
    }
}
