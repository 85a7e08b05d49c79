//! GET_TOPIC_STATS_INFO: the minimum and maximum offsets of a topic's queues, and its send rate.
//!
//! The leader responds after a quorum has confirmed its leadership, as for the offsets of a single
//! queue.

use std::sync::Arc;

use ledgermq_protocol::json::Body;
use ledgermq_protocol::json::object_map::{MessageQueue, QueueMap};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::TopicOnly;
use ledgermq_protocol::stats::{TopicOffset, TopicStatsTable};
use ledgermq_state::stamp::Refusal;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader, success};
use crate::handler::parse::header;
use crate::reading::checks::topic_named;
use crate::reading::time::store_time;
use crate::replica::Replica;

/// Responds with the statistics of a topic.
pub async fn topic_stats(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    // The store times of the last messages must be read from the log, which may block.
    answer_from_disk(move || Ok(success().with_body(stats_of(&replica, &request)?.to_json()))).await
}

fn stats_of(replica: &Replica, request: &RemotingCommand) -> Result<TopicStatsTable, Refusal> {
    let asked: TopicOnly = header(request)?;
    let topic = topic_named(replica, &asked.topic)?;
    let mut offset_table = QueueMap::new();
    for queue in 0..topic.settings().queues() {
        let next = topic.next_offset(queue);
        let last_ms = next.checked_sub(1).map(|last| store_time(replica, &topic, queue, last)).transpose()?;
        let ends = TopicOffset {
            last_update_timestamp: last_ms.flatten().unwrap_or(0),
            max_offset: next as i64,
            min_offset: topic.min_offset(queue) as i64,
        };
        offset_table.insert(message_queue(replica, topic.name(), queue), ends);
    }
    let topic_put_tps = replica.stats.stored(&topic, replica.now_ms()).stats_minute.tps;
    Ok(TopicStatsTable { offset_table, topic_put_tps })
}

/// Returns the `MessageQueue` by which tools identify a queue of this broker.
pub(crate) fn message_queue(replica: &Replica, topic: &str, queue: u32) -> MessageQueue {
    let broker_name = replica.identity().broker_name.clone();
    MessageQueue { broker_name, queue_id: queue as i32, topic: topic.to_owned() }
}
