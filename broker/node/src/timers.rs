//! A replica's periodic work: flushing buffered offsets, timing out parked pulls and pops,
//! redelivering messages, expiring silent members and sampling statistics.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_broker::handler::pop::{moves, review};
use ledgermq_broker::live_list::LiveList;
use ledgermq_broker::replica::Replica;
use ledgermq_broker_clients::parked::ParkedPull;
use ledgermq_net::beat;
use ledgermq_security::AccessTable;
use ledgermq_state::stamp::StampedTime;
use ledgermq_state::stats::SAMPLE_INTERVAL_MS;
use parking_lot::Mutex;
use tokio::sync::watch;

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

/// The periodic work of a node's replicas. One task does all of it, because several tasks that wake
/// together would also wake another thread.
#[derive(Clone, Default)]
pub(super) struct Timers(LiveList<Mutex<ReplicaTimers>>);

impl Timers {
    /// Does the periodic work until the task is aborted.
    pub(super) async fn run(self) {
        let mut ticks = beat::every(TIMER_INTERVAL);
        loop {
            ticks.tick().await;
            for timers in self.0.to_vec() {
                // A panic is logged, and must not end the timers of the other replicas.
                let _ = catch_unwind(AssertUnwindSafe(|| timers.lock().tick()));
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Includes a replica until the task is aborted.
    pub(super) async fn include(self, replica: Arc<Replica>) {
        let (users, now) = (replica.guard.watch(), Instant::now());
        let timers =
            ReplicaTimers { replica, users, served: false, expired_at: now, sampled_at: now, searched_at: now };
        let included = Included { list: self.0, timers: Arc::new(Mutex::new(timers)) };
        included.list.add(Arc::clone(&included.timers));
        std::future::pending().await
    }
}

/// Takes a replica off the list when it is dropped.
struct Included {
    list: LiveList<Mutex<ReplicaTimers>>,
    timers: Arc<Mutex<ReplicaTimers>>,
}

impl Drop for Included {
    fn drop(&mut self) {
        self.list.remove(|timers| std::ptr::eq(timers, &*self.timers));
    }
}

/// What a replica's periodic work remembers between two ticks.
struct ReplicaTimers {
    replica: Arc<Replica>,
    users: watch::Receiver<Option<Arc<AccessTable>>>,
    /// Whether the replica served as leader at the last tick.
    served: bool,
    expired_at: Instant,
    sampled_at: Instant,
    /// When abandoned pops were last searched for.
    searched_at: Instant,
}

impl ReplicaTimers {
    fn tick(&mut self) {
        let replica = &self.replica;
        replica.flush_due_offsets();
        // The grace period of a retirement must also run while no send arrives.
        replica.retiring_for();
        let serves = replica.serves();
        if serves && !self.served {
            // Create the groups whose heartbeats arrived before this replica became leader.
            for group in replica.clients.consumers.names() {
                replica.ensure_group(&group);
            }
        }
        if self.served && !serves {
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
        self.served = serves;
        let now = Instant::now();
        replica.clients.expire_grpc(serves.then(|| replica.role().term), now);
        if self.users.borrow_and_update().has_changed() {
            replica.clients.consumers.remove_unentitled(&replica.guard);
        }
        replica.clients.consumers.notify_due(now);
        replica.clients.pulls.expire(now);
        replica.clients.pops.expire(now);
        review::review_due(replica);
        if now.duration_since(self.expired_at) >= EXPIRY_INTERVAL {
            self.expired_at = now;
            replica.clients.consumers.expire(now);
            replica.clients.pull_positions.expire(now);
            replica.clients.producers.expire(now);
        }
        if serves && now.duration_since(self.searched_at) >= ABANDONED_POPS_INTERVAL {
            self.searched_at = now;
            let replica = Arc::clone(replica);
            tokio::spawn(async move { moves::move_expired_to_retry_topic(&replica).await });
        }
        if now.duration_since(self.sampled_at) >= SAMPLE_INTERVAL {
            self.sampled_at = now;
            replica.sample_stats();
        }
    }
}
