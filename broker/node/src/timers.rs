//! A replica's periodic work: flushing buffered offsets, timing out parked pulls and pops,
//! redelivering messages, expiring silent members and sampling statistics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_broker::consumer::parked::ParkedPull;
use ledgermq_broker::handler::{pop_moves, pop_review};
use ledgermq_broker::replica::Replica;
use ledgermq_net::beat;
use ledgermq_state::stamp::StampedTime;
use ledgermq_state::stats::SAMPLE_INTERVAL_MS;

/// Interval at which buffered offsets and parked requests are checked: a quarter of the time that
/// an offset may stay buffered.
const TIMER_INTERVAL: Duration = Duration::from_millis(50);

/// Interval at which silent members of consumer and producer groups are expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Interval of the search for unacknowledged popped messages of groups that have switched back to
/// pulling.
const ABANDONED_POPS_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which the message counters are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(SAMPLE_INTERVAL_MS);

/// Runs the replica's periodic work until the task is aborted.
pub(super) async fn run_timers(replica: Arc<Replica>) {
    let mut expiry = Instant::now();
    let (mut sampled, mut left) = (expiry, expiry);
    let mut served = false;
    let mut users = replica.guard.watch();
    let mut ticks = beat::every(TIMER_INTERVAL);
    loop {
        ticks.tick().await;
        replica.flush_due_offsets();
        // The grace period of a retirement must also run while no send arrives.
        replica.retiring_for();
        let serves = replica.serves();
        if serves && !served {
            // Create the groups whose heartbeats arrived before this replica became leader.
            for group in replica.clients.consumers.names() {
                replica.ensure_group(&group);
            }
        }
        if served && !serves {
            // Another leader timestamps the entries now. If this replica leads again, it must
            // continue from that leader's last timestamp.
            *replica.log.stamped.lock() = StampedTime::default();
            replica.clients.consumers.forget_offsets();
            // Run the parked pops again: only the new leader can serve them.
            replica.clients.pops.wake_all(|_| {});
        }
        if replica.is_frozen() {
            // Parked pulls would wait for entries that never come. Answer them, so that their
            // clients' next pulls are forwarded.
            replica.clients.pulls.wake_all(ParkedPull::end_wait);
        }
        served = serves;
        let now = Instant::now();
        replica.clients.expire_grpc(serves.then(|| replica.role().term), now);
        if users.borrow_and_update().has_changed() {
            replica.clients.consumers.remove_unentitled(&replica.guard);
        }
        replica.clients.consumers.notify_due(now);
        replica.clients.pulls.expire(now);
        replica.clients.pops.expire(now);
        pop_review::review_due(&replica);
        if now.duration_since(expiry) >= EXPIRY_INTERVAL {
            expiry = now;
            replica.clients.consumers.expire(now);
            replica.clients.producers.expire(now);
        }
        if serves && now.duration_since(left) >= ABANDONED_POPS_INTERVAL {
            left = now;
            let replica = Arc::clone(&replica);
            tokio::spawn(async move { pop_moves::move_expired_to_retry_topic(&replica).await });
        }
        if now.duration_since(sampled) >= SAMPLE_INTERVAL {
            sampled = now;
            replica.sample_stats();
        }
    }
}
