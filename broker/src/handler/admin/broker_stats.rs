//! VIEW_BROKER_STATS_DATA: messages and bytes that were stored, delivered or sent back for retry in
//! the last minute, hour and day.
//!
//! Each replica counts only its own deliveries. Admin tools query the leader.

use std::sync::Arc;

use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::ViewBrokerStats;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::stats::{BrokerStatsData, name};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::stats::GroupCount;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, success};
use crate::handler::parse::header;
use crate::replica::Replica;

/// Responds with the requested statistics.
pub async fn broker_stats(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    replica.catch_up().await;
    // Runs on a blocking thread although it reads no disk, because it may visit all queues.
    answer_from_disk(move || {
        let asked: ViewBrokerStats = header(&request)?;
        let unknown = || {
            let remark = format!("no statistics named {} exist for {}", asked.stats_name, asked.stats_key);
            Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
        };
        Ok(success().with_body(figures(&replica, &asked).ok_or_else(unknown)?.to_json()))
    })
    .await
}

fn figures(replica: &Replica, asked: &ViewBrokerStats) -> Option<BrokerStatsData> {
    let (stats, tables, now) = (&replica.stats, replica.tables(), replica.now());
    let key = asked.stats_key.as_str();
    let of_cluster = key == replica.identity().cluster;
    let of_group = |count| {
        let (topic, group) = key.split_once('@')?;
        stats.of_group(count, group, tables.topic(topic)?.key(), now.monotone_ms)
    };
    match asked.stats_name.as_str() {
        name::TOPIC_PUT_NUMS => tables.topic(key).map(|topic| stats.stored(&topic, now.monotone_ms)),
        name::TOPIC_PUT_SIZE => tables.topic(key).map(|topic| stats.stored_bytes(&topic, now.monotone_ms)),
        name::GROUP_GET_NUMS => of_group(GroupCount::Messages),
        name::GROUP_GET_SIZE => of_group(GroupCount::Bytes),
        name::SNDBCK_PUT_NUMS => of_group(GroupCount::SentBack),
        name::BROKER_PUT_NUMS if of_cluster => Some(stats.all_stored(tables, now)),
        name::BROKER_GET_NUMS if of_cluster => Some(stats.all_handed(now.monotone_ms)),
        _ => None,
    }
}
