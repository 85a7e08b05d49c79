//! GET_BROKER_RUNTIME_INFO: the table that `mqadmin clusterList` and `brokerStatus` print.
//!
//! Statistics that RocketMQ has and LedgerMQ lacks are reported as zero, because RocketMQ's tools
//! fail on missing keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use ledgermq_protocol::extension::key::{COMMITS, COMMITS_US, PROBLEM_PREFIX};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::kv_table::KvTable;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_state::retention::shortened_topics;
use ledgermq_state::stats::Rates;
use ledgermq_state::tables::Topic;

use crate::account::findings;
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, success};
use crate::handler::pull::queue_ends::{NO_MESSAGE_MS, first_store_time};
use crate::handler::raft::status::role_name;
use crate::reading::time::first_store_ms;
use crate::replica::Replica;

/// Keys that RocketMQ's tools require but that do not apply to LedgerMQ, which has no request
/// thread pools, page cache lock or timer wheel.
const NOT_COUNTED: [&str; 26] = [
    "sendThreadPoolQueueSize",
    "sendThreadPoolQueueHeadWaitTimeMills",
    "sendThreadPoolQueueCapacity",
    "pullThreadPoolQueueSize",
    "pullThreadPoolQueueHeadWaitTimeMills",
    "pullThreadPoolQueueCapacity",
    "queryThreadPoolQueueSize",
    "queryThreadPoolQueueHeadWaitTimeMills",
    "queryThreadPoolQueueCapacity",
    "ackThreadPoolQueueSize",
    "ackThreadPoolQueueHeadWaitTimeMills",
    "ackThreadPoolQueueCapacity",
    "pageCacheLockTimeMills",
    "consumeQueueDiskRatio",
    "timerReadBehind",
    "timerOffsetBehind",
    "timerCongestNum",
    "timerEnqueueTps",
    "timerDequeueTps",
    "getMessageEntireTimeMax",
    "putMessageEntireTimeMax",
    "putMessageFailedTimes",
    "dispatchMaxBuffer",
    "dispatchBehindBytes",
    "remainTransientStoreBufferNumbs",
    "startAcceptSendRequestTimeStamp",
];

/// RocketMQ's histogram of send latencies, all zero, because rocketmq-exporter requires every
/// bucket. `/metrics` has the real latencies.
const NO_SEND_LATENCIES: &str = "[<=0ms]:0 [0~10ms]:0 [10~50ms]:0 [50~100ms]:0 [100~200ms]:0 [200~500ms]:0 [500ms~1s]:0 \
                                 [1~2s]:0 [2~3s]:0 [3~4s]:0 [4~5s]:0 [5~10s]:0 [10s~]:0";

/// Maximum number of health problems of one kind that GET_BROKER_RUNTIME_INFO reports, under the
/// keys `ledgermqProblem.0` and so on. `ledgermq admin health` prints them.
const PROBLEMS_MAX: usize = 16;

/// Responds with the table of runtime information.
pub async fn runtime_info(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    replica.catch_up().await;
    // Only `admin health` and the console show the accounts, which cost a visit of every offset.
    let with_accounts = request.language == Language::Rust && replica.serves();
    answer_from_disk(move || Ok(success().with_body(KvTable { table: table(&replica, with_accounts) }.to_json()))).await
}

fn table(replica: &Replica, with_accounts: bool) -> BTreeMap<String, String> {
    let role = replica.role();
    let all = replica.stats.overall(replica.tables(), replica.now());
    // Report the start of the log that retention has committed through Raft: this replica may
    // delete the files before it slightly later.
    let start = replica.tables().kept().pos.max(replica.log.handle.reader().first().1.0);
    let end = replica.tables().applied().end().0;
    let mut table: BTreeMap<String, String> = BTreeMap::new();
    let mut set = |key: &str, value: String| drop(table.insert(key.to_owned(), value));
    for key in NOT_COUNTED {
        set(key, "0".to_owned());
    }
    set("putMessageDistributeTime", NO_SEND_LATENCIES.to_owned());
    set("remainHowManyDataToFlush", "0 B".to_owned());
    set("brokerActive", "true".to_owned());
    // The version must contain no spaces: scripts split the lines of `mqadmin clusterList` at
    // whitespace.
    set("brokerVersionDesc", format!("LedgerMQ-{}", env!("CARGO_PKG_VERSION")));
    set("brokerVersion", ledgermq_protocol::remoting::command::VERSION.to_string());
    // Must stay constant: rocketmq-exporter uses it as a label, so each new value would start a new
    // time series.
    set("bootTimestamp", replica.stats.boot_ms.to_string());
    set("runtime", format!("{} seconds", replica.now_ms() / 1000));
    set("commitLogMinOffset", start.to_string());
    set("commitLogMaxOffset", end.to_string());
    set("earliestMessageTimeStamp", first_store_ms(replica).unwrap_or(NO_MESSAGE_MS).to_string());
    for (direction, count) in [("Put", all.put), ("Get", all.got)] {
        set(&format!("msg{direction}TotalYesterdayMorning"), count.yesterday_morning.to_string());
        set(&format!("msg{direction}TotalTodayMorning"), count.today_morning.to_string());
        set(&format!("msg{direction}TotalTodayNow"), count.now.to_string());
    }
    set("putMessageTimesTotal", all.put.now.to_string());
    set("putTps", rates(all.put_rates));
    set("getTransferredTps", rates(all.got_rates));
    // RocketMQ 4's tools read this misspelled key.
    set("getTransferedTps", rates(all.got_rates));
    set("getFoundTps", rates(all.found_rates));
    set("getMissTps", rates(all.missed_rates));
    set("getTotalTps", rates(std::array::from_fn(|n| all.found_rates[n] + all.missed_rates[n])));
    set("putLatency99", "0".to_owned());
    set("putLatency999", "0".to_owned());
    let messages = replica.tables().topics_unsorted().iter().map(|topic| topic.messages()).sum::<u64>();
    set("putMessageSizeTotal", (end - start).to_string());
    set("putMessageAverageSize", format!("{:.1}", (end - start) as f64 / messages.max(1) as f64));
    let total = replica.disk.room.total_bytes();
    // If the operating system reports no disk sizes, both the total and the free space are 0.
    let free = replica.disk.room.free_bytes().min(total);
    let used_ratio = if total == 0 { 0.0 } else { 1.0 - free as f64 / total as f64 };
    set("commitLogDiskRatio", format!("{used_ratio:.4}"));
    set("commitLogDirCapacity", format!("Total : {} MiB, Free : {} MiB.", total >> 20, free >> 20));
    set("totalMemKBytes", memory_kib().to_string());
    let problems = [
        replica.clients.consumers.problems(PROBLEMS_MAX),
        replica.clients.unordered.problems(replica.tables(), Instant::now()),
        if with_accounts { findings::problems(replica, PROBLEMS_MAX) } else { Vec::new() },
        replica.shared_topics(PROBLEMS_MAX),
        replica.surprising_sends(),
        replica.unattended_problems(PROBLEMS_MAX),
        replica.catalogue.problems.lock().clone(),
        Vec::from_iter(super::reset_time::problem(replica)),
        paused_retention(replica).unwrap_or_default(),
        shortened_retentions(replica),
        replica.history.problems(replica.tables(), PROBLEMS_MAX),
        Vec::from_iter(super::link::problem(replica)),
        Vec::from_iter(replica.inheritance_problem()),
        replica.listings.inherited_problems(),
    ];
    for (number, problem) in problems.into_iter().flatten().enumerate() {
        set(&format!("{PROBLEM_PREFIX}{number}"), problem);
    }
    let commits = replica.log.handle.measures().replicate_us.read();
    set(COMMITS, commits.count.to_string());
    set(COMMITS_US, commits.sum.to_string());
    set("ledgermq.role", role_name(role.role).to_owned());
    set("ledgermq.term", role.term.to_string());
    set("ledgermq.commitIndex", replica.log.handle.commit_index().to_string());
    set("ledgermq.appliedIndex", replica.log.handle.applied_index().to_string());
    table
}

/// Describes the pause of retention after a restore. After a forced recovery, it does so only if
/// the pause keeps expired messages.
fn paused_retention(replica: &Replica) -> Option<Vec<String>> {
    let (rules, now_ms) = (replica.config().rules(), replica.log.time_ms());
    if rules.awaits_choice() {
        return Some(vec![
            "deletion by age and size is paused, because a gap in the backup may hide a longer retention: check each \
             topic's retention and retention_bytes, and then set retention_ms with `ledgermq admin config`"
                .to_owned(),
        ]);
    }
    let left_min = rules.paused_until_ms.checked_sub(now_ms)? / 60_000;
    let age_ms = now_ms.saturating_sub(first_store_ms(replica)?.unsigned_abs());
    let has_expired_history = |topic: &Topic, retention_ms: u64| {
        let queues = (0..topic.queue_count()).filter(|queue| !topic.remote_offsets(*queue).is_empty());
        let mut times_ms = queues.filter_map(|queue| first_store_time(replica, topic, queue).ok()?);
        times_ms.any(|ms| now_ms.saturating_sub(ms.unsigned_abs()) > retention_ms)
    };
    let expiring = replica
        .tables()
        .topics_with_retention()
        .into_iter()
        .filter(|(topic, ms)| age_ms > *ms || has_expired_history(topic, *ms));
    let of_topics = expiring.take(PROBLEMS_MAX).map(|(topic, _)| {
        format!(
            "the restored messages of topic {0} that are older than its retention will be deleted in {left_min} min: \
             to keep them, run `ledgermq admin topic create {0} --retention default`",
            topic.name()
        )
    });
    let of_group = rules.retention.deletes_before(age_ms).then(|| {
        format!(
            "the restored messages that are older than retention_ms will be deleted in {left_min} min: to keep them, \
             raise retention_ms with `ledgermq admin config`"
        )
    });
    let id = replica.log.handle.group().0;
    let of_restore = (ledgermq_placement::restored_id(id) == id)
        .then(|| format!("deletion by age is paused for another {left_min} min, because the Raft group is restored"));
    Some(of_restore.into_iter().chain(of_topics).chain(of_group).collect())
}

/// Describes the topics that lose their messages before their own retention ends.
fn shortened_retentions(replica: &Replica) -> Vec<String> {
    if replica.store.is_some() {
        return Vec::new();
    }
    let retention = replica.config().rules().retention;
    let problem = |topic: &String| {
        format!(
            "topic {topic} has a longer retention than its Raft group, which deletes all messages after {} ms: raise \
             retention_ms with `ledgermq admin config`, or shorten the topic's retention",
            retention.ms
        )
    };
    shortened_topics(replica.tables(), retention).iter().take(PROBLEMS_MAX).map(problem).collect()
}

/// Returns the machine's memory in KiB, or 0 if `/proc/meminfo` is unavailable.
fn memory_kib() -> u64 {
    let told = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = told.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"));
    total.and_then(|kib| kib.trim().parse().ok()).unwrap_or(0)
}

/// Formats the rates over 10 s, 1 min and 10 min as RocketMQ does.
fn rates([seconds, minute, minutes]: Rates) -> String {
    format!("{seconds:.2} {minute:.2} {minutes:.2}")
}
