//! Reads the queues of a topic in the order of time, within a budget of bytes and time.
//!
//! Brokers filter by tag and SQL92, and this module searches the bodies. A search that has used up
//! its budget returns what it has found, and a [`Cursor`] from which another search goes on.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::time::{Duration, Instant};

use ledgermq_client::{
    Filter, FoundMessage, MessageQueue, PullConsumer, PullConsumerConfig, PullResult, PullStatus, ReceivedMessage,
};
use ledgermq_protocol::message::properties::name;
use ledgermq_protocol::message::record::MAX_RECORD_LEN;
use ledgermq_protocol::names;

use crate::cluster::Cluster;
use crate::concurrent;
use crate::error::{Error, Result};

/// Bounds of the number of messages per pull request.
const PULL_MIN: usize = 4;
const PULL_MAX: usize = 256;

/// Number of pulls that run at a time. Each response may hold one message of the largest size.
const PULLS_AT_A_TIME: usize = 4;

/// The place in a queue at which reading starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Start {
    /// At the oldest retained message.
    #[default]
    Oldest,
    /// At this queue offset.
    Offset(i64),
    /// At the first message stored at or after this time, in ms since 1970.
    TimeMs(i64),
    /// This many messages before the queue's end. A cursor further back is moved up.
    BeforeEnd(u32),
}

/// Which messages of a topic to read.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    /// The only broker name to read, if any.
    pub broker_name: Option<String>,
    /// The id of the only queue to read on each broker name, if any.
    pub queue: Option<i32>,
    /// Where to start in each queue that the cursor does not name.
    pub start: Start,
    /// Where an earlier search has ended.
    pub cursor: Cursor,
    /// The tags or the SQL92 expression that the messages must match.
    pub filter: Option<Filter>,
    /// A text that the decompressed bodies must contain.
    pub text: Option<String>,
    /// An id or a key that the messages must have.
    pub key: Option<String>,
    /// The [`first_topic`] that the messages must have.
    pub first_topic: Option<String>,
    /// The latest store time, in ms since 1970.
    pub until_ms: Option<i64>,
    /// The offsets at which the queues count as ended.
    pub ends: Cursor,
    /// The only offsets to read in each queue, ascending. Without them, all are read.
    pub only: Option<BTreeMap<MessageQueue, Vec<Range<i64>>>>,
    /// Maximum number of messages.
    pub max: u32,
}

impl Wanted {
    fn has_names_of(&self, message: &ReceivedMessage) -> bool {
        let has_key =
            |key: &str| message.id() == key || message.offset_id() == key || message.keys().any(|it| it == key);
        self.key.as_deref().is_none_or(has_key)
            && self.first_topic.as_deref().is_none_or(|it| it == first_topic(message))
    }
}

/// Returns the topic from which a retried or dead-lettered message was consumed. For any other
/// message, returns its own topic: an application may have forwarded it with stale properties.
pub fn first_topic(message: &ReceivedMessage) -> &str {
    let first = message.property(name::RETRY_TOPIC).or_else(|| message.property(name::DLQ_ORIGIN_TOPIC));
    first.filter(|_| names::is_group_topic(message.topic())).unwrap_or(message.topic())
}

/// The budget of a search. One response or one body may exceed it.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// Bytes of bodies, as received and as decompressed.
    pub bytes: u64,
    /// Time after which the search sends no further pull.
    pub time: Duration,
}

impl Budget {
    /// The budget of a search that only its number of messages limits.
    pub const UNLIMITED: Budget = Budget { bytes: u64::MAX, time: Duration::MAX };
}

/// The result of [`run`].
#[derive(Debug, Clone, Default)]
pub struct Searched {
    /// The matching messages, oldest first.
    pub found: Vec<FoundMessage>,
    /// Where the next search goes on.
    pub cursor: Cursor,
    /// Number of messages that the search has passed, including the matching ones.
    pub passed: u64,
    /// Number of messages behind the cursor.
    pub remaining: u64,
    /// Number of messages that [`Start::BeforeEnd`] has skipped behind the given cursor.
    pub skipped: u64,
    /// Whether the budget has ended the search.
    pub is_out_of_budget: bool,
    /// After [`newest`]: the [`Wanted::ends`] for the next older messages, if there may be any.
    pub older: Option<Cursor>,
}

/// The next offset to read in each queue, by broker name and queue id. Its text fits into a URL, as
/// in `broker-a:12..7,broker-b:3`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor(BTreeMap<String, Vec<Option<i64>>>);

impl Cursor {
    /// Returns the next offset to read in a queue, if the cursor names the queue.
    pub fn get(&self, queue: &MessageQueue) -> Option<i64> {
        *self.0.get(&queue.broker_name)?.get(usize::try_from(queue.queue_id).ok()?)?
    }

    pub(crate) fn set(&mut self, queue: &MessageQueue, offset: i64) {
        let Ok(id) = usize::try_from(queue.queue_id) else { return };
        let offsets = self.0.entry(queue.broker_name.clone()).or_default();
        offsets.resize(offsets.len().max(id + 1), None);
        offsets[id] = Some(offset);
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of_broker = |(name, offsets): (&String, &Vec<Option<i64>>)| {
            let offsets: Vec<_> = offsets.iter().map(|it| it.map(|it| it.to_string()).unwrap_or_default()).collect();
            format!("{name}:{}", offsets.join("."))
        };
        f.write_str(&self.0.iter().map(of_broker).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Cursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let offset =
            |it: &str| if it.is_empty() { Some(None) } else { it.parse().ok().filter(|it| *it >= 0).map(Some) };
        let of_broker = |part: &str| {
            let (name, offsets) = part.rsplit_once(':')?;
            Some((name.to_owned(), offsets.split('.').map(offset).collect::<Option<_>>()?))
        };
        text.split_terminator(',').map(of_broker).collect::<Option<_>>().map(Cursor).ok_or(Error::NotCursor)
    }
}

/// The search in one queue.
struct Lane {
    queue: MessageQueue,
    /// The offset at which this search has started.
    from: i64,
    /// The offset of the next pull.
    next: i64,
    /// The queue's end at the start of the search.
    end: i64,
    /// The offsets that the search may read, ascending.
    only: Vec<Range<i64>>,
    /// The matching messages that are pulled, and not handed out yet.
    matches: VecDeque<ReceivedMessage>,
}

impl Lane {
    /// Finds where the search starts in a queue. Also returns the number of skipped messages.
    async fn open(reader: &PullConsumer, queue: MessageQueue, wanted: &Wanted) -> Result<(Lane, u64)> {
        let (mut end, resumed) = (reader.max_offset(&queue).await?, wanted.cursor.get(&queue));
        if let Some(until_ms) = wanted.until_ms.filter(|_| end > 0) {
            end = end.min(reader.offset_at(&queue, until_ms.saturating_add(1)).await?);
        }
        let end = end.min(wanted.ends.get(&queue).unwrap_or(end));
        let from = match (wanted.start, resumed) {
            _ if end == 0 => 0,
            (Start::BeforeEnd(count), _) => (end - i64::from(count)).max(resumed.unwrap_or(0)),
            (_, Some(offset)) | (Start::Offset(offset), None) => offset.max(0),
            (Start::Oldest, None) => reader.min_offset(&queue).await?,
            (Start::TimeMs(time_ms), None) => reader.offset_at(&queue, time_ms).await?,
        };
        let skipped = resumed.map_or(0, |resumed| (from - resumed).max(0).unsigned_abs());
        let from = from.min(end);
        let only = match &wanted.only {
            Some(only) => only.get(&queue).cloned().unwrap_or_default(),
            None => Vec::from([Range { start: 0, end }]),
        };
        let mut lane = Lane { queue, from, next: from, end, only, matches: VecDeque::new() };
        lane.next = lane.first_readable(from);
        Ok((lane, skipped))
    }

    /// Returns the first offset from `offset` on that the search may read, or the queue's end.
    fn first_readable(&self, offset: i64) -> i64 {
        let range = self.only.get(self.only.partition_point(|range| range.end <= offset));
        range.map_or(self.end, |range| range.start.max(offset).min(self.end))
    }

    /// Counts the offsets in `within` that the search may read.
    fn count(&self, within: Range<i64>) -> u64 {
        self.only.iter().map(|it| (it.end.min(within.end) - it.start.max(within.start)).max(0).unsigned_abs()).sum()
    }

    fn needs_pull(&self) -> bool {
        self.matches.is_empty() && self.next < self.end
    }

    fn cursor(&self) -> i64 {
        self.matches.front().map_or(self.next, ReceivedMessage::queue_offset)
    }
}

/// The used part of a search's budget.
struct Spending {
    budget: Budget,
    began: Instant,
    bytes: u64,
}

impl Spending {
    fn is_over(&self) -> bool {
        self.bytes >= self.budget.bytes || self.began.elapsed() >= self.budget.time
    }
}

/// Searches the queues of a topic. Each call passes at least one message, if one is left.
pub async fn run(cluster: &Cluster, topic: &str, wanted: &Wanted, budget: Budget) -> Result<Searched> {
    let (reader, mut searched) = (reader(cluster, wanted.filter.clone())?, Searched::default());
    let mut queues = reader.queues(topic).await?;
    queues.retain(|queue| wanted.broker_name.as_ref().is_none_or(|name| *name == queue.broker_name));
    queues.retain(|queue| wanted.queue.is_none_or(|id| id == queue.queue_id));
    if queues.is_empty() {
        return Err(Error::NoQueue(topic.to_owned()));
    }
    let mut lanes = Vec::new();
    for opened in concurrent::all(queues.into_iter().map(|queue| Lane::open(&reader, queue, wanted))).await {
        let (lane, skipped) = opened?;
        searched.skipped += skipped;
        lanes.push(lane);
    }
    let busy = lanes.iter().filter(|lane| lane.needs_pull()).count().max(1);
    let is_sifted = wanted.text.is_some() || wanted.key.is_some() || wanted.first_topic.is_some();
    let pull_max = if is_sifted { PULL_MAX } else { 2 * wanted.max as usize / busy };
    let (pull_max, mut spending) =
        (pull_max.clamp(PULL_MIN, PULL_MAX), Spending { budget, began: Instant::now(), bytes: 0 });
    while searched.found.len() < wanted.max as usize {
        // The oldest message is known only once every queue has shown its next match.
        if !searched.is_out_of_budget && lanes.iter().any(Lane::needs_pull) {
            pull(&reader, &mut lanes, pull_max, wanted, &mut spending).await?;
            searched.is_out_of_budget = spending.is_over();
            continue;
        }
        let age = |lane: &&mut Lane| lane.matches.front().map(|it| (it.store_timestamp_ms(), it.physical_offset()));
        let oldest = lanes.iter_mut().filter(|lane| !lane.matches.is_empty()).min_by_key(age);
        let Some((message, lane)) = oldest.and_then(|lane| Some((lane.matches.pop_front()?, lane))) else { break };
        searched.found.push(FoundMessage { broker_name: lane.queue.broker_name.clone(), message });
    }
    // A Raft group that is down has left the route, and must not start over when it returns.
    searched.cursor = wanted.cursor.clone();
    for lane in &lanes {
        searched.cursor.set(&lane.queue, lane.cursor());
        searched.passed += lane.count(lane.from..lane.cursor());
        searched.remaining += lane.count(lane.cursor()..lane.end);
    }
    searched.is_out_of_budget &= searched.remaining > 0 && searched.found.len() < wanted.max as usize;
    Ok(searched)
}

/// Finds the newest `count` messages of the wanted queues, oldest first. If the budget ends the
/// search, the result has only the last message of each queue that was reached.
pub async fn newest(cluster: &Cluster, topic: &str, wanted: &Wanted, count: u32, budget: Budget) -> Result<Searched> {
    let from_end = |count, cursor| Wanted { start: Start::BeforeEnd(count), cursor, max: u32::MAX, ..wanted.clone() };
    let mut last = run(cluster, topic, &from_end(1, Cursor::default()), budget).await?;
    last.found.drain(..last.found.len().saturating_sub(count as usize));
    if last.remaining > 0 {
        return Ok(last);
    }
    // Only the queues with the newest last messages can hold one of the newest messages. The cursor
    // keeps the other queues at their ends.
    let mut cursor = last.cursor.clone();
    last.found.iter().for_each(|it| cursor.set(&it.message.queue(&it.broker_name), 0));
    let mut all = run(cluster, topic, &from_end(count, cursor), budget).await?;
    all.found.drain(..all.found.len().saturating_sub(count as usize));
    // A queue is read forwards, so large messages use the budget up before the newest one.
    if all.remaining > 0 {
        return Ok(Searched { is_out_of_budget: true, ..last });
    }
    let mut older = all.cursor.clone();
    all.found.iter().rev().for_each(|it| older.set(&it.message.queue(&it.broker_name), it.message.queue_offset()));
    let has_older = all.found.len() == count as usize && older.0.values().flatten().any(|end| *end > Some(0));
    Ok(Searched { older: has_older.then_some(older), ..all })
}

/// Pulls a lane's next messages. After a reset of the tools' own offset, a broker serves no other
/// offset until somebody has pulled the new one.
async fn pull_lane(reader: &PullConsumer, lane: &Lane, max: u32) -> Result<PullResult> {
    let pulled = reader.pull(&lane.queue, lane.next, max, Duration::ZERO).await?;
    if pulled.status != PullStatus::OffsetReset {
        return Ok(pulled);
    }
    reader.pull(&lane.queue, pulled.next_offset, 1, Duration::ZERO).await?;
    Ok(reader.pull(&lane.queue, lane.next, max, Duration::ZERO).await?)
}

/// Pulls once from some of the queues that have no match in hand.
async fn pull(
    reader: &PullConsumer,
    lanes: &mut [Lane],
    pull_max: usize,
    wanted: &Wanted,
    spending: &mut Spending,
) -> Result<()> {
    let mut lanes: Vec<&mut Lane> = lanes.iter_mut().filter(|lane| lane.needs_pull()).collect();
    // The queues take turns, so that a search that ends early has seen the oldest part of each.
    lanes.sort_by_key(|lane| lane.next - lane.from);
    lanes.truncate(PULLS_AT_A_TIME);
    let pulls = lanes.iter().map(|lane| pull_lane(reader, lane, pull_max as u32));
    let responses = concurrent::all(pulls).await;
    let mut has_passed = false;
    for (lane, pulled) in lanes.into_iter().zip(responses) {
        let pulled = pulled?;
        // The search of a queue ends where the broker does not lead on.
        if pulled.next_offset <= lane.next {
            lane.end = lane.next;
        }
        let end = lane.end;
        let mut next = pulled.next_offset.clamp(lane.next, lane.end);
        if lane.next < pulled.min_offset {
            lane.from = pulled.min_offset.min(lane.end);
        }
        for message in pulled.messages.into_iter().filter(|it| it.queue_offset() < end) {
            if has_passed && spending.is_over() {
                next = message.queue_offset();
                break;
            }
            has_passed = true;
            spending.bytes += message.stored_body().len() as u64;
            if lane.first_readable(message.queue_offset()) != message.queue_offset() || !wanted.has_names_of(&message) {
                continue;
            }
            let Some(text) = &wanted.text else {
                lane.matches.push_back(message);
                continue;
            };
            let (is_match, unpacked_bytes) = contains(&message, text);
            lane.matches.extend(is_match.then_some(message));
            if unpacked_bytes > 0 {
                spending.bytes += unpacked_bytes;
                // A small body can take milliseconds to decompress.
                tokio::task::yield_now().await;
            }
        }
        lane.next = lane.first_readable(next);
    }
    Ok(())
}

/// Returns whether a body contains `text`, and the number of bytes that were decompressed.
fn contains(message: &ReceivedMessage, text: &str) -> (bool, u64) {
    // A body that cannot be decompressed may have cost as much as the largest one.
    let Ok(body) = message.body_start(MAX_RECORD_LEN) else { return (false, MAX_RECORD_LEN as u64) };
    let is_match = memchr::memmem::find(&body, text.as_bytes()).is_some();
    (is_match, if matches!(body, std::borrow::Cow::Owned(_)) { body.len() as u64 } else { 0 })
}

/// Returns a pull consumer in the consumer group that RocketMQ's tools use.
pub(crate) fn reader(cluster: &Cluster, filter: Option<Filter>) -> Result<PullConsumer> {
    let config =
        filter.into_iter().fold(PullConsumerConfig::new(names::TOOLS_CONSUMER_GROUP), |it, by| it.with_filter(by));
    cluster.client.pull_consumer(config).map_err(Error::NoReader)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cursor that changes in a URL would skip messages, or show them twice.
    #[test]
    fn a_cursor_survives_its_text() {
        let queue = |name: &str, queue_id| MessageQueue { topic: "T".into(), broker_name: name.into(), queue_id };
        let mut cursor = Cursor::default();
        for (name, id, offset) in [("broker-a", 2, 7), ("broker-a", 0, 12), ("b.1", 0, 0)] {
            cursor.set(&queue(name, id), offset);
        }
        assert_eq!(cursor.to_string(), "b.1:0,broker-a:12..7");
        assert_eq!(cursor.to_string().parse::<Cursor>().unwrap(), cursor);
        assert_eq!([1, 2, 3].map(|id| cursor.get(&queue("broker-a", id))), [None, Some(7), None]);
        for wrong in ["a", "a:x", "a:-1", "a:1,,"] {
            assert!(wrong.parse::<Cursor>().is_err(), "{wrong}");
        }
    }
}
