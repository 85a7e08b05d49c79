//! LEDGER_OLD_MESSAGES, LEDGER_PURGE_TOPIC and LEDGER_RETENTION_FORECAST: count the messages that
//! an operator is about to delete, and delete those of one topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_protocol::account::Cause;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::loss::WithLosses;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, Forecast, ForecastQuery, OldMessages, OldMessagesQuery, Purge};
use ledgermq_state::command::{Booking, Command, TRIM_LEVEL, TrimQueues};
use ledgermq_state::retention::{Backlog, forecast_start, shortened_topics};
use ledgermq_state::stamp::{Refusal, check_level};
use ledgermq_state::tables::Topic;

use super::items::{self, illegal};
use super::readers;
use super::topic::check_not_system;
use crate::account::connected::ConnectedReaders;
use crate::account::loss::{self, OtherReaders, messages_before};
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, carry_out, confirm_leader, success};
use crate::handler::parse::body;
use crate::members::MemberLinks;
use crate::reading::checks::topic_named;
use crate::reading::lane::Lane;
use crate::reading::time::{Precision, first_offset_since, store_time};
use crate::replica::Replica;
use crate::replica::starts::StartsQuestion;

/// Maximum number of topics whose losses a forecast lists. Its totals cover all topics.
const LISTED_TOPICS_MAX: usize = 100;

/// Responds with the number of a topic's old messages, and with the request that deletes them.
pub async fn count(links: Arc<MemberLinks>, request: RemotingCommand, _: &Responder) -> Handled {
    let replica = Arc::clone(links.replica());
    let OldMessagesQuery { topic, cutoff } = body(&request)?;
    let topic = trimmable(&replica, &topic).await?;
    let first_offsets = match cutoff {
        Cutoff::All => (0..topic.queue_count()).map(|queue| topic.next_offset(queue)).collect(),
        Cutoff::BeforeMs(time_ms) => first_offsets_since(&replica, &topic, time_ms).await?,
        Cutoff::OlderThanMs(age_ms) => {
            first_offsets_since(&replica, &topic, replica.log.time_ms().saturating_sub(age_ms)).await?
        }
    };
    // A consumer group with offsets in other Raft groups only would get these messages too.
    let question = StartsQuestion { topic: topic.name().to_string(), group: None };
    let (starts, connected) =
        tokio::join!(replica.starts_elsewhere(question), ConnectedReaders::ask(&links, Some(&topic)));
    let others = OtherReaders { connected, elsewhere: starts.starts_ms.into_keys().collect() };
    answer_from_disk(move || {
        let loss = loss::before(&replica, &topic, &first_offsets, &others);
        let counts = OldMessages {
            messages: loss.messages,
            unread: loss.unread.clone(),
            purge: Purge { topic: topic.name().to_string(), incarnation: topic.incarnation(), first_offsets },
        };
        Ok(success().with_body(WithLosses { counts, losses: Some(vec![loss]) }.to_json()))
    })
    .await
}

/// Deletes the messages before the given offsets, and responds once that is applied here.
pub async fn purge(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let Purge { topic: name, incarnation, first_offsets } = body(&request)?;
    let topic = trimmable(&replica, &name).await?;
    if topic.incarnation() != incarnation {
        let remark = format!("topic {name} was deleted and created again: count its messages anew");
        return Err(Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark));
    }
    if let Some((queue, first)) = (0..).zip(&first_offsets).find(|(queue, first)| **first > topic.next_offset(*queue)) {
        return Err(illegal(format!("offset {first} lies beyond the end of queue {queue} of topic {name}")));
    }
    // The preview has counted the groups that have offsets only in other Raft groups.
    // A failure to start them here must not stop the purge.
    let _ = readers::start_all(&replica, &topic).await;
    let booking = booking_for(&replica, &topic, &first_offsets, Cause::Purge).await;
    let messages = trim(&replica, &topic, first_offsets, booking).await?;
    tracing::info!(broker_name = replica.identity().broker_name, topic = name, messages, "an operator purged a topic");
    Ok(success())
}

/// Responds with what a change of the Raft group's retention would delete.
pub async fn forecast(links: Arc<MemberLinks>, request: RemotingCommand, _: &Responder) -> Handled {
    let replica = Arc::clone(links.replica());
    let ForecastQuery { values } = body(&request)?;
    confirm_leader(&replica).await?;
    let retention = replica.config().retention_after(&items::live(&values)?).map_err(illegal)?;
    let ends_pause =
        values.contains_key("retention_ms") && replica.config().rules().paused_until_ms > replica.log.time_ms();
    let expired = if ends_pause { expired_in_topics(&replica).await? } else { BTreeMap::new() };
    let others = OtherReaders { connected: ConnectedReaders::ask(&links, None).await, elsewhere: Vec::new() };
    let count = move || {
        let (tables, queues) = (replica.tables(), &replica.applied.queues);
        let deleted = 0..forecast_start(replica.log.handle.reader(), tables, retention, replica.log.time_ms());
        // With a store, the topics that outlast the new log get a history before any deletion.
        let longer = shortened_topics(tables, retention);
        let (saved, shortened_topics) =
            if replica.store.is_some() { (longer, Vec::new()) } else { (Vec::new(), longer) };
        let ends = Backlog::with_consumed(tables, queues).without(&saved).ends_before(deleted.end);
        let counts = Forecast {
            messages: ends.iter().map(|(topic, ends)| messages_before(topic, ends)).sum(),
            unconsumed: Backlog::of(tables, queues).without(&saved).count(&deleted),
            shortened_topics,
            expired,
        };
        let losses = ends.iter().map(|(topic, ends)| loss::before(&replica, topic, ends, &others));
        WithLosses { counts, losses: Some(losses.filter(|it| !it.is_harmless()).take(LISTED_TOPICS_MAX).collect()) }
    };
    Ok(success().with_body(Lane::Backlog.read("a forecast of retention", count).await?.to_json()))
}

/// Counts the messages that have outlived their topic's own retention, by topic.
async fn expired_in_topics(replica: &Arc<Replica>) -> Result<BTreeMap<String, u64>, Refusal> {
    let mut expired = BTreeMap::new();
    for (topic, retention_ms) in replica.tables().topics_with_retention() {
        let first_offsets = first_offsets_since(replica, &topic, replica.log.time_ms().saturating_sub(retention_ms));
        let messages = messages_before(&topic, &first_offsets.await?);
        expired.extend((messages > 0).then(|| (topic.name().to_string(), messages)));
    }
    Ok(expired)
}

async fn trimmable(replica: &Replica, name: &str) -> Result<Arc<Topic>, Refusal> {
    confirm_leader(replica).await?;
    check_level(replica.tables(), TRIM_LEVEL)?;
    check_not_system(replica, name)?;
    topic_named(replica, name)
}

/// Returns, for each queue of a topic, the offset of the first message that was stored at or after
/// `time_ms`. That is the queue's end if all are older.
///
/// # Errors
/// A message cannot be read.
pub async fn first_offsets_since(
    replica: &Arc<Replica>,
    topic: &Arc<Topic>,
    time_ms: u64,
) -> Result<Vec<u64>, Refusal> {
    let mut first_offsets = Vec::new();
    for queue in 0..topic.queue_count() {
        let first = topic.min_offset(queue);
        if first == topic.next_offset(queue) {
            first_offsets.push(first);
            continue;
        }
        let (lane, replica, topic) = (Lane::of_offset(topic, queue, first), Arc::clone(replica), Arc::clone(topic));
        let search = move || first_offset_since(&replica, (&topic, queue), time_ms, Precision::Exact);
        first_offsets.push(lane.read("a search for old messages", search).await??);
    }
    Ok(first_offsets)
}

/// Deletes the messages before `first_offsets`, and returns their number.
///
/// # Errors
/// The deletion is refused, or its outcome is unknown.
pub async fn trim(
    replica: &Arc<Replica>,
    topic: &Arc<Topic>,
    first_offsets: Vec<u64>,
    booking: Booking,
) -> Result<u64, Refusal> {
    let messages = messages_before(topic, &first_offsets);
    if messages > 0 {
        let trim = TrimQueues { topic: topic.name().to_string(), incarnation: topic.incarnation(), first_offsets };
        carry_out(replica, Command::TrimQueues(trim).booked(booking)).await?;
    }
    Ok(messages)
}

/// Returns the booking for a trim, with the store times of the messages before `first_offsets`. An
/// unreadable message leaves the times open, and must not stop a deletion.
pub async fn booking_for(replica: &Arc<Replica>, topic: &Arc<Topic>, first_offsets: &[u64], cause: Cause) -> Booking {
    let open = Booking::of(cause);
    if messages_before(topic, first_offsets) == 0 {
        return open;
    }
    let (replica, topic, ends) = (Arc::clone(replica), Arc::clone(topic), first_offsets.to_vec());
    let times = Lane::Backlog.read("the times of old messages", move || store_times(&replica, &topic, &ends)).await;
    match times {
        Ok(Some((stored_from_ms, stored_to_ms))) => Booking { stored_from_ms, stored_to_ms, ..open },
        _ => open,
    }
}

/// Returns bounds for the store times of the messages before `ends`, in ms since 1970.
fn store_times(replica: &Replica, topic: &Topic, ends: &[u64]) -> Option<(u64, u64)> {
    let time_of = |queue, offset| Some(store_time(replica, topic, queue, offset).ok()??.unsigned_abs());
    let (mut from_ms, mut to_ms) = (u64::MAX, 0);
    for (queue, &end) in (0..).zip(ends).filter(|(queue, end)| **end > topic.min_offset(*queue)) {
        from_ms = from_ms.min(time_of(queue, topic.min_offset(queue))?);
        // The history may name too early a time for a message. The log's first message is later.
        let last = (end - 1).max(topic.local_offsets(queue).start);
        to_ms = to_ms.max(time_of(queue, last).unwrap_or_else(|| replica.log.time_ms()));
    }
    (from_ms <= to_ms).then_some((from_ms, to_ms))
}
