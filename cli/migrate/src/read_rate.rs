//! Measures how fast a source serves its oldest messages, for about a second.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use ledgermq_client::{Client, MessageQueue, PullConsumer, PullConsumerConfig, ReceivedMessage};
use ledgermq_protocol::names;

use crate::source::Broker;

/// Time for which the source is read.
const READ_TIME: Duration = Duration::from_secs(1);

/// Number of queues that are read at a time.
const QUEUES_MAX: usize = 8;

/// Maximum number of topics in which queues with messages are sought.
const TOPICS_MAX: usize = 64;

/// The most messages that RocketMQ returns for one pull.
const PULL_MAX: u32 = 32;

/// A smaller sample measures mostly the first round trip.
const SAMPLE_BYTES_MIN: u64 = 1 << 20;

/// Size of a record without its body, topic and properties.
const RECORD_HEADER_BYTES: usize = 91;

/// Returns the bytes of log that a broker serves per second, or `None` if too few were readable.
/// The reader commits no offset.
pub(crate) async fn bytes_per_second(client: &Client, name: &str, broker: &Broker) -> Option<u64> {
    let mut starts = Vec::new();
    for topic in broker.topics.keys().filter(|topic| !names::is_group_topic(topic)).take(TOPICS_MAX) {
        // A topic that the user may not read is no reason to leave the others out.
        let queues = client.admin().topic_stats(name, topic).await.into_iter().flat_map(|stats| stats.offset_table);
        starts.extend(queues.map(|(queue, ends)| (ends.max_offset - ends.min_offset, queue, ends.min_offset)));
    }
    starts.sort_by_key(|(messages, ..)| std::cmp::Reverse(*messages));
    starts.retain(|(messages, ..)| *messages > 0);
    let reader = client.pull_consumer(PullConsumerConfig::new(names::TOOLS_CONSUMER_GROUP)).ok()?;
    let began = Instant::now();
    let reads = starts.iter().take(QUEUES_MAX).map(|(_, queue, offset)| read(&reader, queue, *offset, began));
    let bytes: u64 = try_join_all(reads).await.ok()?.into_iter().sum();
    (bytes >= SAMPLE_BYTES_MIN).then(|| (bytes as f64 / began.elapsed().as_secs_f64()) as u64)
}

async fn read(
    reader: &PullConsumer,
    queue: &MessageQueue,
    mut offset: i64,
    began: Instant,
) -> Result<u64, ledgermq_client::PullError> {
    let mut bytes = 0;
    while began.elapsed() < READ_TIME {
        let pulled = reader.pull(queue, offset, PULL_MAX, Duration::ZERO).await?;
        bytes += pulled.messages.iter().map(record_bytes).sum::<u64>();
        if pulled.next_offset <= offset || pulled.next_offset >= pulled.max_offset {
            break;
        }
        offset = pulled.next_offset;
    }
    Ok(bytes)
}

fn record_bytes(message: &ReceivedMessage) -> u64 {
    let properties: usize = message.properties().map(|(name, value)| name.len() + value.len() + 2).sum();
    (RECORD_HEADER_BYTES + message.topic().len() + properties + message.stored_body().len()) as u64
}
