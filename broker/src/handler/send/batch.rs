//! SEND_BATCH_MESSAGE, and sends with the batch flag: several messages for one queue, stored as
//! records with consecutive offsets.
//!
//! A batch is atomic, because its messages share one log entry. The flag, body and properties of
//! each message are stored byte for byte.

use std::net::SocketAddr;

use bytes::BytesMut;
use ledgermq_protocol::message::batch::BatchElements;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::{self, Message};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_state::stamp::{RECORDS_PER_ITEM_MAX, Refusal, SendItem};

use super::checks::{check_body, check_names, check_properties, check_sys_flag, illegal};
use super::target::{PreparedSend, Target};
use crate::replica::Replica;
use crate::replica::surprises::Surprise;

/// Checks and encodes a batch.
pub(crate) fn prepare(
    replica: &Replica,
    header: &SendMessage<'_>,
    body: &[u8],
    born_host: SocketAddr,
) -> Result<PreparedSend, Refusal> {
    check_names(header)?;
    if names::is_retry_topic(header.topic) {
        return Err(illegal("a batch cannot be sent to a retry topic"));
    }
    check_sys_flag(header.sys_flag, false)?;
    check_body(replica, header.topic, body.len())?;
    let target = Target::of(replica, header);
    let mut records = BytesMut::with_capacity(body.len() * 2);
    let mut count = 0;
    for element in BatchElements::new(body) {
        let element = element.map_err(|error| illegal(error.to_string()))?;
        if count == RECORDS_PER_ITEM_MAX {
            return Err(illegal(format!("batch of more than {RECORDS_PER_ITEM_MAX} messages: split it")));
        }
        let message_of_batch =
            |refusal: Refusal| Refusal::new(refusal.code, format!("message {count} of the batch: {}", refusal.remark));
        let asked = check_properties(element.properties).map_err(message_of_batch)?;
        if asked.delay || asked.is_half {
            let what = if asked.is_half { "transactional" } else { "delayed" };
            return Err(message_of_batch(illegal(format!("a batch cannot be {what}: send its messages one by one"))));
        }
        if asked.is_for_lmq {
            replica.warn_of_send(header.topic, Surprise::Lmq);
        }
        let message = Message {
            topic: &target.topic,
            queue_id: target.queue_id,
            flag: element.flag,
            sys_flag: header.sys_flag,
            born_timestamp_ms: header.born_timestamp_ms,
            born_host,
            store_host: replica.identity().store_host.get(),
            reconsume_times: header.reconsume_times.unwrap_or(0),
            prepared_transaction_offset: 0,
            body: element.body,
            properties: element.properties,
        };
        record::encode(&message, &mut records).map_err(|error| message_of_batch(illegal(error.to_string())))?;
        count += 1;
    }
    if count == 0 {
        return Err(illegal("a batch without a message cannot be stored"));
    }
    let unique_key = header.properties.and_then(|given| properties::get(given, name::UNIQ_KEY)).map(Box::from);
    let item = SendItem::new(target.topic, target.queue_id, records, target.auto_create);
    Ok(PreparedSend { item, unique_key, is_new_topic: target.is_new })
}
