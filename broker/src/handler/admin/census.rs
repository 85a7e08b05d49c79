//! LEDGER_TOPIC_CENSUS, LEDGER_GROUP_CENSUS, LEDGER_TOPIC_DETAILS and LEDGER_GROUP_DETAILS: the
//! sizes of topics and the lag of consumer groups.
//!
//! The console repeats these requests for as long as somebody watches. So a census reads the disk
//! only for consumer groups that lag, and its response has one short row per name.

use std::sync::Arc;

use ledgermq_protocol::census::{GroupDetails, GroupRow, Lag, Page, QueueProgress, QueueSpan, TopicDetails, TopicRow};
use ledgermq_protocol::extension::field;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::ConsumerConnectionList;
use ledgermq_protocol::remoting::headers::topic::TopicOnly;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::stats::GroupCount;
use ledgermq_state::tables::Topic;

use super::consume_stats::committed_topics;
use super::readers::unread;
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader};
use crate::handler::parse::header;
use crate::handler::pull::offset::flush_group_offsets;
use crate::handler::pull::queue_ends::first_store_time;
use crate::handler::raft::status::answer;
use crate::reading::checks::topic_named;
use crate::reading::time::store_time;
use crate::replica::Replica;

/// Maximum number of topics in one page. Each page costs a sorted copy of all topics.
const PAGE_TOPICS_MAX: usize = 16_384;

/// Maximum number of consumer groups in one page.
const PAGE_GROUPS_MAX: usize = 1_024;

/// Once a page has looked at this many queues, no further consumer group is added to it.
const PAGE_QUEUES: usize = 8_192;

/// Responds with a page of the users' topics.
pub async fn topics(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    answer_from_disk(move || {
        let after = request.ext.get(field::AFTER).unwrap_or_default();
        let identity = replica.identity();
        let own = [identity.cluster.clone(), identity.broker_name.clone(), names::reply_topic(&identity.cluster)];
        let is_listed = |name: &str| {
            name > after
                && !names::is_system_topic(name)
                && !names::is_group_topic(name)
                && own.iter().all(|it| it != name)
        };
        let topics = replica.tables().topics().into_iter().filter(|topic| is_listed(topic.name()));
        let rows: Vec<_> = topics.take(PAGE_TOPICS_MAX).map(|topic| topic_row(&replica, &topic)).collect();
        let after = rows.last().filter(|_| rows.len() == PAGE_TOPICS_MAX).map(|row| row.name.clone());
        Ok(answer(&Page { rows, after }))
    })
    .await
}

/// Responds with the queues and the consumer groups of one topic.
pub async fn topic(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let topic = topic_named(&replica, &header::<TopicOnly>(&request)?.topic)?;
    answer_from_disk(move || {
        let (mut details, queues) = (TopicDetails::default(), 0..topic.settings().read_queues);
        details.row = topic_row(&replica, &topic);
        for queue in queues.clone() {
            let (first, end) = (topic.min_offset(queue), topic.next_offset(queue));
            let first_ms = first_store_time(&replica, &topic, queue)?;
            let last_ms = store_time(&replica, &topic, queue, end.saturating_sub(1))?;
            details.queues.push(QueueSpan { first, end, first_ms, last_ms });
        }
        for group in replica.readers(&topic) {
            let lag = queues.clone().map(|queue| unread(&replica, &group, &topic, queue)).sum();
            details.readers.push((group.to_string(), lag));
        }
        Ok(answer(&details))
    })
    .await
}

fn topic_row(replica: &Replica, topic: &Topic) -> TopicRow {
    let mut row = TopicRow::default();
    row.name = topic.name().to_string();
    row.queues = topic.settings().read_queues;
    row.messages = (0..row.queues).map(|queue| topic.next_offset(queue).saturating_sub(topic.min_offset(queue))).sum();
    row.per_second = replica.stats.stored(topic, replica.now_ms()).stats_minute.tps;
    row
}

/// Responds with a page of the users' consumer groups. Offsets that were just committed by one-way
/// requests may be missing.
pub async fn groups(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    answer_from_disk(move || {
        let (mut page, mut queues) = (Page { rows: Vec::new(), after: None }, 0);
        let groups = replica.tables().groups_after(request.ext.get(field::AFTER).unwrap_or_default(), PAGE_GROUPS_MAX);
        for (count, (group, _)) in (1..).zip(groups) {
            if !names::is_system_group(&group) {
                let mut oldest: Option<(u64, Arc<Topic>, u32, u64)> = None;
                let mut remote_age_ms = 0;
                let mut row = group_row(&replica, &group, |topic, queue, _, first| {
                    queues += 1;
                    let Some(offset) = first else { return Ok(()) };
                    match replica.applied.queues.read(topic, queue, offset, 1)?.first() {
                        Some(unit) if oldest.as_ref().is_some_and(|(pos, ..)| *pos < unit.physical_offset) => {}
                        Some(unit) => oldest = Some((unit.physical_offset, Arc::clone(topic), queue, offset)),
                        None => remote_age_ms = remote_age_ms.max(age_ms(&replica, topic, queue, offset)?),
                    }
                    Ok(())
                })?;
                // The log is in the order of time, so one record gives the age for all its queues.
                let local_age_ms =
                    oldest.map_or(Ok(0), |(_, topic, queue, offset)| age_ms(&replica, &topic, queue, offset))?;
                row.lag.behind_ms = local_age_ms.max(remote_age_ms);
                page.rows.push(row);
            }
            if count == PAGE_GROUPS_MAX || queues >= PAGE_QUEUES {
                page.after = Some(group.to_string());
                break;
            }
        }
        Ok(answer(&page))
    })
    .await
}

/// Responds with one consumer group's progress in each queue.
pub async fn group(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let group: Arc<str> = header::<ConsumerConnectionList>(&request)?.consumer_group.into();
    flush_group_offsets(&replica, &group).await?;
    answer_from_disk(move || {
        let (mut details, settings) = (GroupDetails::default(), replica.tables().group(&group));
        details.row = group_row(&replica, &group, |topic, queue, messages, first| {
            let committed = replica.tables().offset(&group, topic.key(), queue);
            details.queues.push(QueueProgress {
                topic: topic.name().to_string(),
                queue,
                offset: first_unread(&replica, &group, topic, queue),
                end: topic.next_offset(queue),
                lag: Lag { messages, behind_ms: first.map_or(Ok(0), |offset| age_ms(&replica, topic, queue, offset))? },
                deleted: committed.map_or(0, |committed| topic.min_offset(queue).saturating_sub(committed)),
            });
            Ok(())
        })?;
        details.row.lag.behind_ms = details.queues.iter().map(|queue| queue.lag.behind_ms).max().unwrap_or(0);
        details.exists = settings.is_some() || !details.queues.is_empty() || details.row.dead_letters > 0;
        details.is_disabled = settings.is_some_and(|settings| !settings.consume_enable);
        Ok(answer(&details))
    })
    .await
}

/// Sums a consumer group up, except for the age of its lag. `visit` gets each queue with the number
/// of its unconsumed messages, and the offset of the first one.
fn group_row(
    replica: &Replica,
    group: &Arc<str>,
    mut visit: impl FnMut(&Arc<Topic>, u32, u64, Option<u64>) -> Result<(), Refusal>,
) -> Result<GroupRow, Refusal> {
    let mut row = GroupRow::default();
    row.name = group.to_string();
    row.members = replica.clients.consumers.client_ids(group).len() as u64;
    for topic in committed_topics(replica.tables(), group) {
        if replica.clients.consumers.has_unsubscribed(group, topic.name()) {
            continue;
        }
        for queue in 0..topic.settings().read_queues {
            let messages = unread(replica, group, &topic, queue);
            let first = (messages > 0).then(|| first_unread(replica, group, &topic, queue));
            row.lag.messages += messages;
            visit(&topic, queue, messages, first)?;
        }
        let delivered = replica.stats.of_group(GroupCount::Messages, group, topic.key(), replica.now_ms());
        row.per_second += delivered.map_or(0.0, |figures| figures.stats_minute.tps);
    }
    if let Some(letters) = replica.tables().topic(&names::dlq_topic(group)) {
        // A replay commits its progress as the tools' consumer group.
        let tools = names::TOOLS_CONSUMER_GROUP.into();
        row.dead_letters = (0..letters.settings().read_queues).map(|id| unread(replica, &tools, &letters, id)).sum();
    }
    Ok(row)
}

fn first_unread(replica: &Replica, group: &str, topic: &Topic, queue: u32) -> u64 {
    replica.tables().first_unconsumed(group, topic.key(), queue).unwrap_or(0).max(topic.min_offset(queue))
}

/// Returns the age of a message by the log's clock, or 0 if there is no message.
fn age_ms(replica: &Replica, topic: &Topic, queue: u32, offset: u64) -> Result<u64, Refusal> {
    let stored_ms = store_time(replica, topic, queue, offset)?;
    Ok(stored_ms.map_or(0, |stored_ms| replica.log.time_ms().saturating_sub(stored_ms.unsigned_abs())))
}
