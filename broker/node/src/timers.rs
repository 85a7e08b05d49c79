//! A replica's periodic work: flushing buffered offsets, timing out parked pulls and pops,
//! redelivering messages, expiring silent members and sampling statistics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_broker::consumer::parked::ParkedPull;
use ledgermq_broker::handler::{pop_moves, pop_retries};
use ledgermq_broker::replica::Replica;
use ledgermq_protocol::remoting::headers::pop::MESSAGES_MAX;
use ledgermq_state::stamp::StampedTime;
use ledgermq_state::stats::SAMPLE_INTERVAL_MS;
use ledgermq_state::tables::GroupQueue;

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
    let mut ticks = tokio::time::interval(TIMER_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        replica.flush_due_offsets();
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
        if replica.is_blocked_follower() {
            // Parked pulls would wait for this replica's hanging disk. Answer them, so that their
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
        if serves {
            wake_for_visible(&replica);
        }
        if now.duration_since(expiry) >= EXPIRY_INTERVAL {
            expiry = now;
            replica.clients.consumers.expire(now);
            replica.clients.producers.expire(now);
            pop_retries::drop_unused_indexes(&replica);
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

/// Wakes pops for messages whose invisible time has expired. Called periodically.
fn wake_for_visible(replica: &Replica) {
    if replica.clients.pops.is_empty() || replica.tables().handed_out_count() == 0 {
        return;
    }
    let now_ms = replica.log.clock_ms();
    let visible: Vec<(GroupQueue, usize)> = replica.tables().with_pops(|pops| {
        let counted = pops.iter().map(|(key, held)| {
            let stuck = replica.clients.stuck.of(key, now_ms);
            let visible = held.visible(now_ms).filter(|(offset, _)| !stuck.contains(offset));
            (key, visible.take(MESSAGES_MAX as usize).count())
        });
        counted.filter(|(_, count)| *count > 0).map(|(key, count)| (key.clone(), count)).collect()
    });
    for (key, count) in visible {
        replica.clients.pops.wake_group(&key, count);
        pop_retries::wake(replica, &key);
    }
}
