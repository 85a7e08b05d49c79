//! Checks that planned steps fail no call of an application.

use crate::finding::Rule;
use crate::item::Item;
use crate::scene::Scene;
use crate::traffic::{FailedCall, Traffic};
use crate::workload::{Library, SCRATCH};

/// The shortest timeout of a client. A slower failure may be the busy machine's, and would make the
/// test flaky.
const TIMEOUT_NS: u64 = 2_000_000_000;

/// `schedule_began` is the end of the set-up, CLOCK_MONOTONIC in ns.
pub(crate) fn check(scene: &Scene, traffic: &Traffic, schedule_began: u64) {
    let calls = traffic.failed_calls.lock().clone();
    let scheduled = calls.iter().filter(|call| call.began > schedule_began);
    let unexcused = Vec::from_iter(scheduled.filter(|call| !is_excused(scene, call) && !follows_timeout(call, &calls)));
    if let Some(first) = unexcused.first() {
        let at_ms = scene.journal.wall_ms(first.began);
        let FailedCall { library, topic, error, .. } = first;
        let text = format!("{} sends have failed. {library:?} to {topic} at {at_ms} ms: {error}", unexcused.len());
        scene.find(Rule::FailedCall, text);
    }
}

/// After a timeout, the Remoting client closes the connection that its other calls use too.
fn follows_timeout(call: &FailedCall, calls: &[FailedCall]) -> bool {
    let is_remoting = |call: &FailedCall| call.library == Library::Remoting;
    let mut timeouts = calls.iter().filter(|other| is_remoting(other) && other.ended - other.began >= TIMEOUT_NS);
    is_remoting(call) && timeouts.any(|timeout| timeout.ended.abs_diff(call.ended) < TIMEOUT_NS)
}

fn is_excused(scene: &Scene, call: &FailedCall) -> bool {
    let board = scene.board.lock();
    // These items refuse sends on purpose, or close the producer under its own calls.
    let refuses_sends = |item: &Item| match item {
        Item::LeaveGroup { topic, .. } => topic == call.topic,
        Item::RestartProducers { library } => *library == call.library,
        _ => false,
    };
    // With a bound, a Raft group refuses sends while its only standby restarts or is new.
    let is_bounded = board.was_near(0, call.ended, |item| matches!(item, Item::SetLagBound { seconds: 1.. }));
    let lacks_standby = |item: &Item| matches!(item, Item::Restart { .. } | Item::AddGroup);
    call.topic == SCRATCH
        || (is_bounded && board.was_near(call.began, call.ended, lacks_standby))
        || call.ended - call.began >= TIMEOUT_NS
        || !board.is_calm(call.began, call.ended)
        || board.was_near(call.began, call.ended, refuses_sends)
}
