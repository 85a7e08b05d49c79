//! Switches for bugs that are planted on purpose, to prove that the tests detect them
//! ([`ledgermq_dledger::plant`]). Unit tests activate a bug per thread, so they need no cargo
//! feature and can run in parallel with other tests.

use ledgermq_dledger::plant::Bug as LogBug;
#[cfg(not(test))]
pub use ledgermq_dledger::plant::on;
use ledgermq_protocol::account::Cause;

ledgermq_dledger::planted_bugs! {
    /// Planted bug: offsets are served without asking a quorum whether this node still leads. The
    /// broker's part of [`LogBug::StaleLeaderReads`].
    StaleLeaderReads = LogBug::StaleLeaderReads.name(),
    /// Planted bug: a leader's view of its own uncommitted proposals survives a step-down, and is
    /// used again when it next leads. The broker's part of [`LogBug::StaleProjection`].
    StaleProjection = LogBug::StaleProjection.name(),
    /// Planted bug: the start of the log is deleted although the state machine would need to replay
    /// that part after a crash. The broker's part of [`LogBug::PrefixBeyondFlush`].
    PrefixBeyondFlush = LogBug::PrefixBeyondFlush.name(),
    /// Planted bug: the applied index is stored in a separate write, not atomically with the
    /// effects.
    AppliedApart = "applied-apart",
    /// Planted bug: a recreated topic shares the folder and offsets of the deleted topic of the
    /// same name.
    IncarnationIgnored = "incarnation-ignored",
    /// Planted bug: startup replays from where the ConsumeQueue files are durable, even if the key
    /// index is further behind.
    KeysForgotten = "keys-forgotten",
    /// Planted bug: two log entries may deliver the same delayed message, because deliveries that
    /// are proposed but not yet applied are ignored.
    TimerClaimsIgnored = "timer-claims-ignored",
    /// Planted bug: retention deletes log that holds pending delayed messages, without copying them
    /// to the log's end.
    TimersNotCarried = "timers-not-carried",
    /// Planted bug: retention keeps copying the same pending messages to the log's end, although no
    /// client writes.
    CopiesCarriedAgain = "copies-carried-again",
    /// Planted bug: one full disk makes its group delete messages, although a majority has room.
    MinorityDeletes = "minority-deletes",
    /// Planted bug: a member that restarts counts as gone, so a full disk beside it deletes.
    RestartDeletes = "restart-deletes",
    /// Planted bug: a dead member counts as having room for ever.
    DeadMemberHasRoom = "dead-member-has-room",
    /// Planted bug: each group frees an equal share of a full disk.
    GroupsDecideAlone = "groups-decide-alone",
    /// Planted bug: a full disk does not prefer consumed segments.
    ConsumersIgnored = "consumers-ignored",
    /// Planted bug: a full disk loses its oldest segments, whatever their groups' retention.
    RetentionsIgnored = "retentions-ignored",
    /// Planted bug: delayed messages are delivered a second before their time.
    TimersEarly = "timers-early",
    /// Planted bug: deduplication checks only applied messages, not those in flight.
    DedupForgetsFlight = "dedup-forgets-flight",
    /// Planted bug: startup does not restore the messages that topics remember for deduplication.
    DedupNotRestored = "dedup-not-restored",
    /// Planted bug: startup does not restore the consumer groups' offsets.
    OffsetsForgotten = "offsets-forgotten",
    /// Planted bug: after a half message is copied to the log's end, it can no longer be found by
    /// its original position, which its producer uses.
    HalfRenamed = "half-renamed",
    /// Planted bug: a half message that has exceeded the maximum number of transaction checks is
    /// dropped instead of being kept for an operator.
    ParkedDropped = "parked-dropped",
    /// Planted bug: a popped message is delivered while it is still invisible because another
    /// consumer holds it.
    InvisibleIgnored = "invisible-ignored",
    /// Planted bug: an acknowledgement of an earlier delivery completes a message that has since
    /// been delivered again.
    StaleAckTaken = "stale-ack-taken",
    /// Planted bug: a command that needs a new data format level is written before the group's
    /// level is raised.
    LevelIgnored = "level-ignored",
    /// Planted bug: retention deletes log with messages that the history has not packed yet.
    MarksIgnored = "marks-ignored",
    /// Planted bug: a leader deletes the unlisted packs of its own term, which it may still list.
    OwnTermSwept = "own-term-swept",
    /// Planted bug: a reader of the history continues behind a pack that it cannot read.
    FailedReadSkipped = "failed-read-skipped",
    /// Planted bug: a restore ends ten seconds before the time that it reports.
    RestoreEndsEarly = "restore-ends-early",
    /// Planted bug: a new leader ignores the catalogue's changes from before its first plan.
    CatalogueBacklogSkipped = "catalogue-backlog-skipped",
    /// Planted bug: a Raft group is retired although it holds messages that consumers still need.
    HoldingsIgnored = "holdings-ignored",
    /// Planted bug: a gRPC producer's rollback is confirmed, but stored as a commit.
    RollbackCommits = "rollback-commits",
    /// Planted bug: the account misses one of the messages that `retention_ms` deletes.
    RetentionMsMiscounted = "retention-ms-miscounted",
    /// Planted bug: the account misses one of the messages that `retention_bytes` deletes.
    RetentionBytesMiscounted = "retention-bytes-miscounted",
    /// Planted bug: the account misses one of the messages that full disks delete.
    FullDiskMiscounted = "full-disk-miscounted",
    /// Planted bug: the account misses one of the messages that a topic's retention deletes.
    TopicRetentionMiscounted = "topic-retention-miscounted",
    /// Planted bug: the account misses one of the messages that a purge deletes.
    PurgeMiscounted = "purge-miscounted",
    /// Planted bug: the account misses one of the messages that a topic's deletion takes.
    TopicDeletionMiscounted = "topic-deletion-miscounted",
    /// Planted bug: the account misses one of the messages that a reset skips.
    ResetMiscounted = "reset-miscounted",
}

/// Whether a planted bug leaves out the first message of each range with this cause.
pub(crate) fn miscounts(cause: Cause) -> bool {
    match cause {
        Cause::RetentionMs => on(Bug::RetentionMsMiscounted),
        Cause::RetentionBytes => on(Bug::RetentionBytesMiscounted),
        Cause::FullDisk => on(Bug::FullDiskMiscounted),
        Cause::TopicRetention => on(Bug::TopicRetentionMiscounted),
        Cause::Purge => on(Bug::PurgeMiscounted),
        Cause::TopicDeletion => on(Bug::TopicDeletionMiscounted),
        Cause::Reset => on(Bug::ResetMiscounted),
        _ => false,
    }
}

/// The names of all planted bugs: those of the log, then those of the broker.
pub fn names() -> Vec<&'static str> {
    let own = Bug::NAMES.iter().filter(|name| !LogBug::NAMES.contains(name));
    LogBug::NAMES.iter().chain(own).copied().collect()
}

#[cfg(test)]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Whether the deliberate test bug `bug` is active in this thread.
#[cfg(test)]
pub(crate) fn on(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Calls `run` with the deliberate test bug `bug` active in this thread. `run` must not unwind.
#[cfg(test)]
pub(crate) fn with<T>(bug: Bug, run: impl FnOnce() -> T) -> T {
    PLANTED.set(Some(bug));
    let result = run();
    PLANTED.set(None);
    result
}
