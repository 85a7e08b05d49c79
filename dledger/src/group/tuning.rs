//! The limits and timeouts of a group, each with its unit.

use std::time::Duration;

/// Length of a tick.
pub const TICK: Duration = Duration::from_millis(50);

/// When an entry counts as written on a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Flush {
    /// An entry counts as written once it is synced. Every acknowledged entry is on the disks of a
    /// majority.
    #[default]
    Sync,
    /// An entry counts as written once it is in the page cache. A sync follows within 10 ms or 4
    /// MiB. Acknowledged entries survive any process crash, and a power loss on a minority. If a
    /// majority loses power at once, the latest entries may be lost.
    Async,
}

/// Byte limits and timeouts of a group. `Default` gives the production values.
#[derive(Debug, Clone)]
pub struct GroupTuning {
    /// When an entry counts as written on this replica. Terms, votes and membership changes are
    /// always synced.
    pub flush: Flush,
    /// Number of ticks for which a follower must not have heard from a leader before it grants a
    /// pre-vote.
    pub election_ticks: usize,
    /// Range of a follower's election timeout, in ticks (upper end exclusive). It starts above
    /// `election_ticks`, so that a voter whose timer is one tick behind does not reject the
    /// candidate.
    pub campaign_ticks: std::ops::Range<usize>,
    /// Range of the election timeout, in ticks, before this replica first learns of a leader.
    /// `None` means [`GroupTuning::campaign_ticks`]. A short range lets the preferred leader
    /// campaign first when all replicas start together. Pre-vote keeps it from disturbing an
    /// existing leader.
    pub first_campaign_ticks: Option<std::ops::Range<usize>>,
    /// Range of the number of ticks that a follower waits before it campaigns, once it knows that
    /// its leader's process has ended. The upper end is exclusive.
    pub suspicion_ticks: std::ops::Range<usize>,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Target payload size of one frame, in bytes.
    pub batch_bytes_max: usize,
    /// Maximum number of messages in one frame.
    pub batch_records_max: usize,
    /// Maximum bytes that the leader turns into entries in one iteration of the raft loop.
    pub round_bytes_max: usize,
    /// Uncommitted log bytes at which the leader pauses appending.
    pub uncommitted_bytes_max: u64,
    /// Committed but unapplied log bytes at which a leader stops appending and a replica does not
    /// campaign. A follower drops appends at four times this value.
    pub apply_lag_bytes_max: u64,
    /// Limit on the bytes handed to the log-io thread but not yet durable. Above it, a leader stops
    /// appending and a follower drops appends. The leader resends the dropped appends.
    pub unwritten_bytes_max: u64,
    /// Maximum bytes of entries cached in memory.
    pub cache_bytes_max: usize,
    /// Maximum bytes of entries in one message to a peer.
    pub message_bytes_max: u64,
    /// Maximum number of Raft messages in flight to one peer.
    pub inflight_max: usize,
    /// Time after which a read barrier that has not been reached fails.
    pub read_timeout: Duration,
    /// Time after which an unanswered read-index round is repeated.
    pub read_retry: Duration,
    /// Delay before a separate message announces a commit to followers. It counts from the commit,
    /// or from the end of the wait for the next round.
    pub commit_notice: Duration,
    /// Time that in-flight proposals wait for their outcome after the leadership has ended.
    pub unknown_after: Duration,
    /// Minimum time between two writes of the durable and commit indexes to the meta file, which
    /// shorten the next startup.
    pub hint_interval: Duration,
    /// Maximum time that a leadership transfer waits for the proposals queued before it to be
    /// appended.
    pub transfer_drain: Duration,
    /// Time without a finished write job after which the disk counts as hanging, so that its
    /// replica should not lead.
    pub disk_hang: Duration,
    /// Ticks after which a leader steps down if a majority responds but no follower accepts its
    /// uncommitted entries. Longer than [`GroupTuning::disk_hang`], because an election does not
    /// help when all disks hang. The timeout grows when disks are slow.
    pub commit_stall_ticks: u32,
    /// Maximum difference between a replica's wall clock and the median of its group's clocks. A
    /// replica whose clock is further off should not lead.
    pub clock_off_max: Duration,
    /// Time for which a replica ignores a leap of its wall clock by more than
    /// [`GroupTuning::clock_off_max`]. It covers a few polls of a time server.
    pub clock_leap_hold: Duration,
    /// Maximum lag of a member, in bytes, up to which the old log segments that it needs are kept.
    /// A member that lags more may need a snapshot.
    pub lag_hold_bytes: u64,
    /// Maximum time by which a member may lag and still have old log segments kept for it.
    pub lag_hold: Duration,
    /// While disk space is low, old log segments are kept only for members that lag by at most this
    /// time, or by `lag_hold` if that is shorter. This keeps a lagging minority from filling the
    /// majority's disks.
    pub lag_hold_when_short: Duration,
    /// Time after which a snapshot is sent again if its receiver has read nothing of it.
    pub snapshot_patience: Duration,
    /// Time after which an unused checkpoint is dropped. Also the usual minimum interval between
    /// two checkpoints.
    pub snapshot_linger: Duration,
    /// Length of the log, in bytes, above which a new learner gets a snapshot although the log
    /// would do. A segment is the least length.
    pub snapshot_from_bytes: u64,
    /// Maximum number of proposals queued on the leader.
    pub queue_max: usize,
    /// Maximum bytes of queued proposals, by their size hints. A single larger proposal is accepted
    /// into an empty queue.
    pub queue_bytes_max: usize,
}

impl GroupTuning {
    /// Whether two clocks that are `apart_ms` apart differ too much.
    pub(super) fn is_clock_off(&self, apart_ms: i64) -> bool {
        Duration::from_millis(apart_ms.unsigned_abs()) > self.clock_off_max
    }
}

impl Default for GroupTuning {
    fn default() -> Self {
        GroupTuning {
            flush: Flush::Sync,
            election_ticks: 10,
            campaign_ticks: 12..20,
            first_campaign_ticks: None,
            suspicion_ticks: 1..4,
            heartbeat_ticks: 2,
            batch_bytes_max: 1 << 20,
            batch_records_max: 512,
            round_bytes_max: 8 << 20,
            uncommitted_bytes_max: 64 << 20,
            apply_lag_bytes_max: 64 << 20,
            unwritten_bytes_max: 64 << 20,
            cache_bytes_max: 32 << 20,
            message_bytes_max: 1 << 20,
            inflight_max: 64,
            read_timeout: Duration::from_secs(2),
            read_retry: Duration::from_millis(500),
            commit_notice: Duration::from_millis(1),
            unknown_after: Duration::from_millis(300),
            hint_interval: Duration::from_secs(1),
            transfer_drain: Duration::from_millis(100),
            disk_hang: Duration::from_secs(2),
            commit_stall_ticks: 60,
            clock_off_max: Duration::from_secs(2),
            clock_leap_hold: Duration::from_secs(300),
            lag_hold_bytes: 20 << 30,
            lag_hold: Duration::from_secs(3_600),
            lag_hold_when_short: Duration::from_secs(3),
            snapshot_patience: Duration::from_secs(10),
            snapshot_linger: Duration::from_secs(30),
            snapshot_from_bytes: 64 << 20,
            queue_max: 65_536,
            queue_bytes_max: 64 << 20,
        }
    }
}
