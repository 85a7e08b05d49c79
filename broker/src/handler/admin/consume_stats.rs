//! GET_CONSUME_STATS, GET_BROKER_CONSUME_STATS, QUERY_CONSUME_TIME_SPAN and
//! GET_ALL_CONSUMER_OFFSET: the progress of consumer groups, whether online or offline.
//!
//! The leader serves these requests and includes all offsets committed before the request, as for
//! QUERY_CONSUMER_OFFSET.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::admin::{self, TopicAndGroup};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::stats::{
    AllConsumerOffsets, ConsumeStats, ConsumeStatsList, ConsumeTimeSpans, OffsetWrapper, QueueOffsets, QueueTimeSpan,
};
use ledgermq_protocol::topic::DataVersion;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::stats::GroupCount;
use ledgermq_state::tables::{GroupTopic, Tables, Topic, TopicKey};
use tokio::sync::Semaphore;

use super::topic_stats::message_queue;
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader, success};
use crate::handler::parse::header;
use crate::handler::pull::offset::flush_group_offsets;
use crate::handler::pull::queue_ends::NO_MESSAGE_MS;
use crate::reading::checks::topic_named;
use crate::reading::time::store_time;
use crate::replica::{Replica, wall_clock_ms};

/// Maximum number of consumer groups in one page of results.
const PAGE_GROUPS_MAX: usize = 1_024;

/// Once a page of results has this many queues, no further consumer group is added to it.
const PAGE_QUEUES: usize = 4_096;

/// Upper bound on the number of queues that fit into one response frame. Each takes over 120 bytes
/// of JSON.
const FRAME_QUEUES_MAX: usize = 140_000;

/// Lets the process build only one response at a time that covers all consumer groups, because
/// building one can take 200 MB.
static WHOLE_TABLE: Semaphore = Semaphore::const_new(1);

/// The meaning of the consumer offset in a response. The two differ only if a popping group has
/// acknowledged messages behind an unacknowledged one.
#[derive(Debug, Clone, Copy)]
enum ConsumerOffset {
    /// The first unconsumed message. RocketMQ's tools copy this offset to other groups, and take
    /// all earlier messages for consumed.
    FirstUnconsumed,
    /// The queue's end minus the number of unconsumed messages. LedgerMQ's tools compute only the
    /// lag from this offset.
    ByLag,
}

impl ConsumerOffset {
    fn for_sender_of(request: &RemotingCommand) -> Self {
        if request.language == Language::Rust { Self::ByLag } else { Self::FirstUnconsumed }
    }
}

/// Responds with a group's progress in each queue of the requested topics, or of all topics in
/// which it has offsets.
pub async fn consume_stats(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let asked: admin::ConsumeStats = header(&request)?;
    flush_group_offsets(&replica, &asked.consumer_group).await?;
    let meaning = ConsumerOffset::for_sender_of(&request);
    answer_from_disk(move || Ok(success().with_body(stats_of(&replica, &asked, meaning)?.to_json()))).await
}

fn stats_of(replica: &Replica, asked: &admin::ConsumeStats, meaning: ConsumerOffset) -> Result<ConsumeStats, Refusal> {
    let group = &asked.consumer_group;
    let mut stats = ConsumeStats::default();
    for topic in topics_of(replica.tables(), asked) {
        add_topic(replica, group, &topic, meaning, &mut stats)?;
    }
    Ok(stats)
}

fn add_topic(
    replica: &Replica,
    group: &str,
    topic: &Topic,
    meaning: ConsumerOffset,
    stats: &mut ConsumeStats,
) -> Result<(), Refusal> {
    let is_pulled = is_pulled(replica, group, topic);
    let statement = replica.tables().statement(&group.into(), topic, 0);
    for queue in 0..topic.settings().read_queues {
        let end = topic.next_offset(queue);
        let offset = replica.tables().offset(group, topic.key(), queue).unwrap_or(0);
        let last_ms = offset.checked_sub(1).map(|last| store_time(replica, topic, queue, last)).transpose()?;
        // RocketMQ counts deleted messages as lag, and its tools get the same figure here.
        let offset =
            if matches!(meaning, ConsumerOffset::ByLag) { offset.max(topic.min_offset(queue)) } else { offset };
        // Admin tools show the difference between this offset and `pull_offset` as in flight.
        let consumer_offset = match meaning {
            ConsumerOffset::FirstUnconsumed => {
                replica.tables().first_unconsumed(group, topic.key(), queue).map_or(offset, |first| first.min(offset))
            }
            ConsumerOffset::ByLag => statement.consumed_end(queue).unwrap_or(offset),
        };
        // After an offset reset, pulled messages are no longer in flight, because consumers drop
        // them.
        let keeps_pulled = is_pulled && replica.tables().reset(group, topic.key(), queue).is_none();
        let pulled = if keeps_pulled { replica.stats.pull_offset(group, topic.key(), queue) } else { 0 };
        let wrapper = OffsetWrapper {
            broker_offset: end as i64,
            consumer_offset: consumer_offset as i64,
            last_timestamp: last_ms.flatten().unwrap_or(0),
            pull_offset: offset.max(pulled) as i64,
        };
        stats.offset_table.insert(message_queue(replica, topic.name(), queue), wrapper);
    }
    let handed = replica.stats.of_group(GroupCount::Messages, group, topic.key(), replica.now_ms());
    stats.consume_tps += handed.map_or(0.0, |figures| figures.stats_minute.tps);
    Ok(())
}

/// Whether a group has members that pull the topic and commit their offsets to the broker. Only
/// such groups have pulled messages in flight.
fn is_pulled(replica: &Replica, group: &str, topic: &Topic) -> bool {
    let mode = replica.tables().mode(&GroupTopic { group: group.into(), topic: topic.key().clone() });
    let commits = replica.clients.consumers.consumption(group).is_some_and(|consumption| !consumption.broadcasting);
    commits && mode.is_none_or(|mode| !mode.pops)
}

/// Responds with the progress of all consumer groups, or with one page of groups if
/// [`field::AFTER`] is set. Offsets that were just committed by one-way requests may be missing.
pub async fn of_broker(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let sight = crate::handler::permission::sight(&replica, responder);
    let _turn = if request.ext.get(field::AFTER).is_none() { WHOLE_TABLE.acquire().await.ok() } else { None };
    answer_from_disk(move || {
        let asked: admin::BrokerConsumeStats = header(&request)?;
        let after = request.ext.get(field::AFTER);
        let stats = stats_of_all(
            &replica,
            &sight,
            asked.is_order == Some(true),
            after,
            ConsumerOffset::for_sender_of(&request),
        )?;
        let mut answer = success();
        if let Some(last) = stats.consume_stats_list.last().and_then(|group| group.keys().next())
            && after.is_some()
            && !replica.tables().groups_among(last, 1, |name| sight.has_group(name)).is_empty()
        {
            answer = answer.with_ext(field::AFTER, last);
        }
        Ok(answer.with_body(stats.to_json()))
    })
    .await
}

fn stats_of_all(
    replica: &Replica,
    sight: &ledgermq_security::Sight,
    only_ordered: bool,
    after: Option<&str>,
    meaning: ConsumerOffset,
) -> Result<ConsumeStatsList, Refusal> {
    let broker_addr = replica.identity().advertised.clone();
    let mut all = ConsumeStatsList { broker_addr, ..ConsumeStatsList::default() };
    let (tables, mut queues) = (replica.tables(), 0);
    let groups_max = if after.is_some() { PAGE_GROUPS_MAX } else { usize::MAX };
    for (group, _) in tables.groups_among(after.unwrap_or_default(), groups_max, |name| sight.has_group(name)) {
        if after.is_some() && queues >= PAGE_QUEUES {
            break;
        }
        let mut topics = Vec::new();
        for topic in committed_topics(replica.tables(), &group) {
            if only_ordered && !topic.settings().order {
                continue;
            }
            let mut stats = ConsumeStats::default();
            add_topic(replica, &group, &topic, meaning, &mut stats)?;
            queues += stats.offset_table.len();
            if queues > FRAME_QUEUES_MAX {
                let remark = "the offsets do not fit one answer: request a single consumer group and topic, or use \
                    `ledgermq admin offset show`";
                return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark));
            }
            let missing = |offsets: &OffsetWrapper| offsets.broker_offset - offsets.consumer_offset;
            all.total_diff += stats.offset_table.values().map(missing).sum::<i64>();
            let in_flight = |offsets: &OffsetWrapper| offsets.pull_offset - offsets.consumer_offset;
            all.total_inflight_diff += stats.offset_table.values().map(in_flight).sum::<i64>();
            topics.push(stats);
        }
        all.consume_stats_list.push([(group.to_string(), topics)].into());
    }
    Ok(all)
}

/// Returns the existing topics among those requested or, if none is requested, all topics in which
/// the group has offsets.
fn topics_of(tables: &Tables, asked: &admin::ConsumeStats) -> Vec<Arc<Topic>> {
    match named_topics(asked) {
        Some(wanted) => wanted.into_iter().filter_map(|name| tables.topic(name)).collect(),
        None => committed_topics(tables, &asked.consumer_group),
    }
}

/// Returns the names of the requested topics, or `None` if the request is about all of the consumer
/// group's topics.
pub fn named_topics(asked: &admin::ConsumeStats) -> Option<BTreeSet<&str>> {
    let list = asked.topic_list.as_deref().or(asked.topic.as_deref())?;
    Some(list.split(';').map(str::trim).filter(|name| !name.is_empty()).collect())
}

/// Returns the topics in which a group has committed offsets, sorted by name.
pub(crate) fn committed_topics(tables: &Tables, group: &str) -> Vec<Arc<Topic>> {
    let mut keys: Vec<TopicKey> = tables.group_offsets(group).into_iter().map(|kept| kept.topic).collect();
    keys.dedup();
    keys.into_iter().filter_map(|key| tables.topic(&key.name).filter(|topic| *topic.key() == key)).collect()
}

/// Responds with the store times of each queue's first and last message, and of the last message
/// that a group consumed.
pub async fn time_spans(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let asked: TopicAndGroup = header(&request)?;
    flush_group_offsets(&replica, &asked.group).await?;
    answer_from_disk(move || Ok(success().with_body(spans_of(&replica, &asked)?.to_json()))).await
}

fn spans_of(replica: &Replica, asked: &TopicAndGroup) -> Result<ConsumeTimeSpans, Refusal> {
    let topic = topic_named(replica, &asked.topic)?;
    let mut spans = ConsumeTimeSpans::default();
    for queue in 0..topic.settings().write_queues {
        let at = |queue_offset: Option<u64>| match queue_offset {
            Some(queue_offset) => store_time(replica, &topic, queue, queue_offset),
            None => Ok(None),
        };
        let offset = replica.tables().first_unconsumed(&asked.group, topic.key(), queue).unwrap_or(0);
        let first_ms = at(Some(topic.min_offset(queue)))?.unwrap_or(NO_MESSAGE_MS);
        let next_ms = at(Some(offset))?;
        spans.consume_time_span_set.push(QueueTimeSpan {
            consume_time_stamp: at(offset.checked_sub(1))?.unwrap_or(first_ms),
            delay_time: next_ms.map_or(0, |stored_ms| (wall_clock_ms() - stored_ms).max(0)),
            max_time_stamp: at(topic.next_offset(queue).checked_sub(1))?.unwrap_or(NO_MESSAGE_MS),
            message_queue: message_queue(replica, topic.name(), queue),
            min_time_stamp: first_ms,
        });
    }
    Ok(spans)
}

/// Responds with the first unconsumed offsets of all groups. The connection sends an error instead
/// if they do not fit into one frame.
pub async fn all_offsets(replica: Arc<Replica>, _: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let _turn = WHOLE_TABLE.acquire().await;
    answer_from_disk(move || Ok(success().with_body(offsets_of(replica.tables()).to_json()))).await
}

fn offsets_of(tables: &Tables) -> AllConsumerOffsets {
    let mut offset_table: BTreeMap<String, QueueOffsets> = BTreeMap::new();
    for group in tables.groups_with_offsets() {
        for kept in tables.group_offsets(&group) {
            let pair = format!("{}@{group}", kept.topic.name);
            let offset = tables.first_unconsumed(&group, &kept.topic, kept.queue).unwrap_or(kept.offset);
            offset_table.entry(pair).or_default().0.insert(kept.queue, offset as i64);
        }
    }
    // Offsets have no data version here, and the tools that read this response do not compare it.
    AllConsumerOffsets { data_version: DataVersion::default(), offset_table }
}
