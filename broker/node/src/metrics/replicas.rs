//! The gauges and counters that each replica has once: of Raft, the log, the disk and the clients.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ledgermq_broker::replica::Replica;
use ledgermq_dledger::Unfit;
use ledgermq_dledger::log::Reader;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_net::metrics::Metrics;
use ledgermq_protocol::link::Progress;
use ledgermq_state::command::DEDUP_ID_BYTES;
use ledgermq_state::tables::DedupWindow;

/// A metric of a replica: its name, its help text, and a function that reads it.
type Figure = (&'static str, &'static str, fn(&Replica) -> u64);

/// Returns the progress of a mirror, or zeros.
fn link_progress(replica: &Replica) -> Progress {
    let link = replica.tables().link().filter(|link| !link.stage().serves_clients());
    link.map(|link| link.state().progress).unwrap_or_default()
}

const GAUGES: &[Figure] = &[
    ("ledgermq_leads", "1 if this replica is the leader of its group and serves requests, otherwise 0.", |replica| {
        u64::from(replica.serves())
    }),
    (
        "ledgermq_abstains",
        "1 while this replica may have lost entries that it acknowledged, and therefore takes no part in \
             elections; otherwise 0.",
        |replica| u64::from(replica.log.handle.unfit() == Some(Unfit::InDoubt)),
    ),
    (
        "ledgermq_unfit",
        "1 while this replica should not lead, otherwise 0. The causes are a hanging disk, a wrong clock, \
             possibly lost entries, a damaged log or lost state.",
        |replica| u64::from(replica.log.handle.unfit().is_some()),
    ),
    (
        "ledgermq_log_damaged_runs",
        "Number of damaged ranges in this replica's log that are not yet repaired from another replica.",
        |replica| replica.log.handle.scrub_counts().0,
    ),
    (
        "ledgermq_disk_free_bytes",
        "Free bytes on the disk that holds data_dir. When they fall below disk_keep_bytes, the node hands over \
             its leaderships or refuses sends.",
        |replica| replica.disk.room.free_bytes(),
    ),
    (
        "ledgermq_disk_reserve_bytes",
        "Free bytes that the node keeps on the disk that holds data_dir (disk_keep_bytes, or its default).",
        |replica| replica.disk.room.keep_bytes(),
    ),
    ("ledgermq_disk_size_bytes", "Size of the disk that holds data_dir.", |replica| replica.disk.room.total_bytes()),
    (
        "ledgermq_refuses_sends",
        "1 while this replica leads and refuses sends for lack of disk space, otherwise 0.",
        |replica| u64::from(replica.serves() && replica.disk.refusal().is_some()),
    ),
    ("ledgermq_log_retained_bytes", "Bytes of the applied log that retention has not deleted.", |replica| {
        replica.tables().applied().end().0.saturating_sub(replica.tables().kept().pos)
    }),
    (
        "ledgermq_history_held_bytes",
        "Bytes of full segments that the log must keep, because the object store lacks their history or cannot confirm \
         it.",
        |replica| {
            let (log, mark) = (replica.log.handle.reader(), replica.tables().lowest_mark());
            let unverified = replica.tables().kept().pos + 1..=replica.history.findings.held_end_pos();
            let starts = log.segment_starts();
            let held = starts.iter().filter(|start| start.index > mark || unverified.contains(&start.pos.0));
            held.count() as u64 * log.layout().segment_size
        },
    ),
    ("ledgermq_history_messages", "Number of messages that the topics keep only in the object store.", |replica| {
        let topics = replica.tables().histories().into_iter().filter_map(|(key, _)| replica.tables().topic(&key.name));
        topics.map(|topic| topic.remote_messages()).sum()
    }),
    (
        "ledgermq_level",
        "Format level at which the Raft group operates. Every replica must run a release that supports this level.",
        |replica| u64::from(replica.tables().level()),
    ),
    ("ledgermq_program_level", "Highest format level that this node's release supports.", |_| u64::from(LEVEL)),
    ("ledgermq_term", "Current Raft term of this replica. It rises with every election in the group.", |replica| {
        replica.role().term
    }),
    ("ledgermq_commit_index", "Raft index of the last entry that this replica knows to be committed.", |replica| {
        replica.log.handle.commit_index()
    }),
    (
        "ledgermq_applied_index",
        "Raft index of the last entry that this replica has applied. Its distance from ledgermq_commit_index is \
             the apply backlog.",
        |replica| replica.tables().applied_index(),
    ),
    (
        "ledgermq_log_end_bytes",
        "Log position in bytes after the last applied entry. It counts from the creation of the Raft group, so \
             retention does not lower it.",
        |replica| replica.tables().applied().end().0,
    ),
    (
        "ledgermq_snapshot_bytes",
        "Total size in bytes of the snapshot that this replica is downloading; 0 if there is none.",
        |replica| replica.log.handle.snapshots().total,
    ),
    (
        "ledgermq_snapshot_missing_bytes",
        "Bytes of the current snapshot that this replica still has to download; 0 if there is none.",
        |replica| replica.log.handle.snapshots().missing,
    ),
    (
        "ledgermq_link_mirrors",
        "1 while the Raft group mirrors RocketMQ and serves no clients, otherwise 0.",
        |replica| u64::from(replica.tables().is_mirror()),
    ),
    (
        "ledgermq_link_copied_bytes",
        "Bytes of messages that a mirror has copied from RocketMQ, otherwise 0.",
        |replica| link_progress(replica).bytes,
    ),
    (
        "ledgermq_link_remaining_bytes",
        "Bytes of RocketMQ's log that a mirror lacked at its last step, otherwise 0.",
        |replica| link_progress(replica).remaining_bytes,
    ),
    (
        "ledgermq_link_remaining_seconds",
        "Time that a mirror needs for its remaining bytes at its rate so far, otherwise 0.",
        |replica| link_progress(replica).remaining_seconds,
    ),
    (
        "ledgermq_link_lag_seconds",
        "Time by which a mirror is behind RocketMQ, otherwise 0. It grows while no `admin link create` runs.",
        |replica| link_progress(replica).lag_seconds(replica.log.time_ms()).unwrap_or(0),
    ),
    (
        "ledgermq_store_time_ahead_seconds",
        "Time by which the store times of new messages are ahead of the Raft group's clocks. 0 on a follower and a \
         mirror.",
        |replica| if replica.serves() && !replica.tables().is_mirror() { replica.log.ahead_ms() / 1_000 } else { 0 },
    ),
    ("ledgermq_topics", "Number of topics in the Raft group, excluding retry and dead-letter topics.", |replica| {
        replica.tables().topic_count().saturating_sub(replica.tables().group_topic_count()) as u64
    }),
    ("ledgermq_group_topics", "Number of retry and dead-letter topics in the Raft group.", |replica| {
        replica.tables().group_topic_count() as u64
    }),
    (
        "ledgermq_subscription_groups",
        "Number of consumer groups that exist on this broker name, including those without connected consumers.",
        |replica| replica.tables().group_count() as u64,
    ),
    (
        "ledgermq_parked_pulls",
        "Number of long-polling pull requests that are waiting for a message on this replica.",
        |replica| replica.clients.pulls.len() as u64,
    ),
    (
        "ledgermq_parked_pops",
        "Number of long-polling pop requests that are waiting for a message on this replica.",
        |replica| replica.clients.pops.len() as u64,
    ),
    (
        "ledgermq_popped_messages",
        "Number of messages that were handed out to POP consumers and are not yet acknowledged.",
        |replica| replica.tables().handed_out_count() as u64,
    ),
    (
        "ledgermq_buffered_offsets",
        "Number of one-way offset commits that the leader has buffered and not yet written to the log.",
        |replica| replica.log.offsets.lock().len() as u64,
    ),
    ("ledgermq_delayed_messages", "Number of delayed messages that are not yet delivered.", |replica| {
        replica.tables().waiting().timers
    }),
    (
        "ledgermq_half_messages",
        "Number of half (transactional) messages that are neither committed nor rolled back, including parked \
             ones.",
        |replica| replica.tables().waiting().halves,
    ),
    (
        "ledgermq_half_messages_parked",
        "Number of half (transactional) messages that are still undecided after transaction_check_max checks. \
             They are no longer checked, and need an operator's decision.",
        |replica| replica.tables().waiting().parked,
    ),
    (
        "ledgermq_dedup_messages",
        "Number of message ids that the topics with deduplication currently remember.",
        |replica| dedup_sum(replica, |window| window.len() as u64),
    ),
    (
        "ledgermq_dedup_bytes",
        "Approximate memory in bytes used by the message ids that the topics with deduplication remember.",
        |replica| dedup_sum(replica, |window| window.len() as u64 * DEDUP_ID_BYTES),
    ),
    (
        "ledgermq_live_consumer_groups",
        "Number of consumer groups with at least one consumer connected to this replica.",
        |replica| replica.clients.consumers.group_count() as u64,
    ),
    (
        "ledgermq_differing_consumer_groups",
        "Number of consumer groups on this replica whose connected consumers have different subscriptions.",
        |replica| replica.clients.consumers.differing_count() as u64,
    ),
    (
        "ledgermq_duplicate_id_consumer_groups",
        "Number of consumer groups on this replica in which two connected consumers use the same client id.",
        |replica| replica.clients.consumers.duplicate_id_count() as u64,
    ),
];

const COUNTERS: &[Figure] = &[
    (
        "ledgermq_missing_delay_level_messages_total",
        "Number of messages with a delay level above the list delay_levels. They waited only for its last level.",
        |replica| replica.clients.surprises.missing_delay_levels.count(),
    ),
    (
        "ledgermq_lmq_messages_total",
        "Number of messages for light message queues (LMQ). They were stored in their topic only.",
        |replica| replica.clients.surprises.lmq.count(),
    ),
    (
        "ledgermq_batches_without_properties_total",
        "Number of batches whose own properties did not fit into their messages. The messages were stored without them.",
        |replica| replica.clients.surprises.dropped_batch_properties.count(),
    ),
    (
        "ledgermq_unknown_send_backs_total",
        "Number of requests in which a consumer sent back a message that the log does not have. Such a request \
             stores no retry.",
        |replica| replica.clients.surprises.unknown_send_backs.count(),
    ),
    (
        "ledgermq_dedup_forgotten_early_total",
        "Number of message ids that deduplication evicted before dedup.window.ms had passed, for lack of \
             memory. Duplicates of those messages are stored again. If it grows, raise the topic's \
             dedup.window.bytes.",
        |replica| dedup_sum(replica, DedupWindow::forgotten_early),
    ),
    (
        "ledgermq_log_mended_runs_total",
        "Number of damaged ranges in this replica's log that were repaired from another replica since startup.",
        |replica| replica.log.handle.scrub_counts().1,
    ),
    (
        "ledgermq_log_scrubbed_bytes_total",
        "Bytes of this replica's log that the background scrubber has checked for corruption since startup.",
        |replica| replica.log.handle.scrub_counts().2,
    ),
    (
        "ledgermq_log_scrub_read_bytes_total",
        "Bytes that the background scrubber has read from this replica's segment files since startup.",
        |replica| replica.log.handle.log_read_bytes(Reader::Scrub),
    ),
    (
        "ledgermq_log_start_read_bytes_total",
        "Bytes read from this replica's segment files during startup, for recovery and replay.",
        |replica| replica.log.handle.log_read_bytes(Reader::Start),
    ),
    (
        "ledgermq_log_repair_read_bytes_total",
        "Bytes read from this replica's segment files since startup to repair its own log or another replica's.",
        |replica| replica.log.handle.log_read_bytes(Reader::Repair),
    ),
    (
        "ledgermq_log_jobs_total",
        "Number of write jobs that have appended frames (Raft entries) to this replica's log since startup. \
             Jobs that wait together share one sync.",
        |replica| replica.log.handle.log_costs().jobs,
    ),
    (
        "ledgermq_log_frames_total",
        "Number of frames (Raft entries) written to this replica's log since startup.",
        |replica| replica.log.handle.log_costs().frames,
    ),
    (
        "ledgermq_log_frame_bytes_total",
        "Bytes of the frames (Raft entries) written to this replica's log since startup, including headers and \
             padding.",
        |replica| replica.log.handle.log_costs().frame_bytes,
    ),
    (
        "ledgermq_log_syncs_total",
        "Number of fdatasync calls on this replica's log segments since startup.",
        |replica| replica.log.handle.log_costs().syncs,
    ),
    (
        "ledgermq_snapshots_total",
        "Number of snapshots that this replica has received from other replicas since startup.",
        |replica| replica.log.handle.snapshots().taken,
    ),
    (
        "ledgermq_snapshot_pulled_bytes_total",
        "Bytes of snapshots that this replica has downloaded from other replicas since startup.",
        |replica| replica.log.handle.snapshots().bytes,
    ),
    (
        "ledgermq_delayed_delivered_total",
        "Number of delayed messages that this replica has delivered as leader since startup.",
        |replica| replica.timer.delivered(),
    ),
    (
        "ledgermq_retention_carried_bytes_total",
        "Bytes of pending delayed and half messages that this replica, as leader, has copied to the end of the \
             log since startup, so that retention could delete their segments.",
        |replica| replica.timer.carried_bytes.load(Ordering::Relaxed),
    ),
    (
        "ledgermq_retention_early_bytes_total",
        "Bytes of log that this replica, as leader, has deleted early since startup, because the disks of a \
             majority were nearly full.",
        |replica| replica.disk.early_deletions.totals().bytes,
    ),
    (
        "ledgermq_retention_early_unconsumed_messages_total",
        "Number of unconsumed messages that this replica, as leader, has deleted early since startup, because \
             the disks of a majority were nearly full. All messages of a topic without stored offsets count.",
        |replica| replica.disk.early_deletions.totals().unconsumed_messages,
    ),
    (
        "ledgermq_transaction_checks_total",
        "Number of requests that this replica, as leader, has sent to producers since startup to ask for their \
             decision on a half (transactional) message.",
        |replica| replica.transaction_checks.load(Ordering::Relaxed),
    ),
    (
        "ledgermq_log_meta_syncs_total",
        "Number of fdatasync calls on the meta file of this replica's log since startup.",
        |replica| replica.log.handle.log_costs().meta_syncs,
    ),
];

/// Metrics in seconds whose functions return milliseconds.
const TIMES: &[Figure] = &[
    (
        "ledgermq_delayed_lateness_max_seconds",
        "Greatest lateness (delivery time minus due time) of any delayed message that this replica has delivered as \
         leader since startup.",
        |replica| replica.timer.latest_ms(),
    ),
    (
        "ledgermq_delayed_lateness_seconds_total",
        "Total lateness (delivery time minus due time) of the delayed messages that this replica has delivered as \
         leader. Divide by ledgermq_delayed_delivered_total for the mean.",
        |replica| replica.timer.late_ms(),
    ),
];

fn dedup_sum(replica: &Replica, figure: impl Fn(&DedupWindow) -> u64) -> u64 {
    replica.tables().dedup_topics().iter().filter_map(|topic| topic.dedup().map(&figure)).sum()
}

/// Adds the gauges and counters of all replicas.
pub(super) fn add(replicas: &[Arc<Replica>], metrics: &mut Metrics) {
    for (figures, per_unit) in [(GAUGES, 1.0), (COUNTERS, 1.0), (TIMES, 1e3)] {
        for (name, help, read) in figures {
            let family = metrics.add(name, help);
            for replica in replicas {
                family.put(&[("broker_name", &replica.identity().broker_name)], read(replica) as f64 / per_unit);
            }
        }
    }
}
