//! ACK_MESSAGE, BATCH_ACK_MESSAGE and CHANGE_MESSAGE_INVISIBLETIME: a consumer acknowledges popped
//! messages, or changes when one is redelivered.
//!
//! A receipt handle identifies one delivery of a popped message. It becomes invalid once the
//! message is redelivered or its invisible time changes. So a slow consumer cannot acknowledge a
//! message that another consumer now holds. An invalid receipt is reported only for a change of the
//! invisible time, because the consumer must not rely on that change.

use std::sync::Arc;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::message::receipt::Receipt;
use ledgermq_protocol::pop::{BatchAckRequest, MAX_ACKED_SPAN};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::{
    AckMessage, ChangeInvisibleTime, ChangeInvisibleTimeResponse, REVIVE_QUEUE_ORDERED,
};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{self, ACKS_PER_COMMAND_MAX, Command, HandOut, INVISIBLE_MS_MAX};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::{GroupQueue, TopicKey};

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out, committed, success};
use crate::handler::parse::{body, check_group, header};
use crate::reading::checks::topic_named;
use crate::replica::Replica;

/// Maximum number of messages that one request may acknowledge. This bounds memory: a 1 KB request
/// can name thousands of messages, and each needs its own copy of the group and topic names.
const ACKED_MAX: usize = MAX_ACKED_SPAN;

/// Acknowledges one message.
pub async fn ack(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let ack: AckMessage = header(&request)?;
    let receipt = receipt(&ack.receipt)?;
    let queue = (ack.consumer_group.as_str(), ack.topic.as_str(), ack.queue_id);
    let hand_out = hand_out(&replica, queue, ack.offset, receipt.popped_ms)?;
    end(&replica, vec![hand_out], receipt.revive_queue_id == REVIVE_QUEUE_ORDERED).await
}

/// Acknowledges a batch of messages. Messages that no longer exist are skipped.
pub async fn batch_ack(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let (hand_outs, is_ordered) = batch_acked(&replica, &request)?;
    end(&replica, hand_outs, is_ordered).await
}

fn batch_acked(replica: &Replica, request: &RemotingCommand) -> Result<(Vec<HandOut>, bool), Refusal> {
    let batch: BatchAckRequest = body(request)?;
    let mut hand_outs = Vec::new();
    let mut is_ordered = false;
    let mut count = 0;
    for ack in &batch.acks {
        is_ordered |= ack.revive_queue_id == REVIVE_QUEUE_ORDERED;
        let illegal =
            || Refusal::new(ResponseCode::MESSAGE_ILLEGAL, "malformed bit set in a batch of acknowledgements");
        let offsets = ack.offsets().ok_or_else(illegal)?;
        count += offsets.len();
        if count > ACKED_MAX {
            let remark = format!("more than {ACKED_MAX} messages in one batch of acknowledgements");
            return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
        }
        for offset in offsets {
            let queue = (ack.consumer_group.as_str(), ack.topic.as_str(), ack.queue_id);
            match hand_out(replica, queue, offset, ack.popped_ms) {
                Ok(hand_out) => hand_outs.push(hand_out),
                Err(refusal) if refusal.code == ResponseCode::NO_MESSAGE => {}
                Err(refusal) => return Err(refusal),
            }
        }
    }
    Ok((hand_outs, is_ordered))
}

/// Commits the acknowledgements.
async fn end(replica: &Arc<Replica>, hand_outs: Vec<HandOut>, is_ordered: bool) -> Handled {
    for some in hand_outs.chunks(ACKS_PER_COMMAND_MAX) {
        let index = committed(replica, replica.acknowledge(some.to_vec()).await)?;
        if is_ordered {
            // The consumer's next pop must not find the queue still blocked.
            replica.applied.reach(index).await;
        }
    }
    Ok(success())
}

/// Changes the invisible time of a popped message, and responds with the fields of its new receipt.
pub async fn change_invisible_time(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let change: ChangeInvisibleTime = header(&request)?;
    let receipt = receipt(&change.receipt)?;
    let Some(invisible_ms) = u64::try_from(change.invisible_ms).ok().filter(|ms| *ms <= INVISIBLE_MS_MAX) else {
        let remark = format!("invalid invisible time of {} ms: must be 0 to {INVISIBLE_MS_MAX}", change.invisible_ms);
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    };
    let expiry_ms = request.ext.get(field::RECEIPT_EXPIRY).and_then(|ms| ms.parse::<u64>().ok());
    if expiry_ms.is_some_and(|expiry_ms| expiry_ms <= replica.log.clock_ms()) {
        return Err(Refusal::new(ResponseCode::NO_MESSAGE, "the receipt has expired"));
    }
    let queue = (change.consumer_group.as_str(), change.topic.as_str(), change.queue_id);
    let hand_out = hand_out(&replica, queue, change.offset, receipt.popped_ms)?;
    let (key, offset) = (key_of(&hand_out), hand_out.offset);
    // `at_ms` is filled in with the leader's time when the command is proposed.
    let command = command::ChangeInvisibleTime { hand_out, at_ms: 0, invisible_ms };
    let index = carry_out(&replica, Command::ChangeInvisibleTime(command)).await?;
    let held = replica.tables().handed_out(&key, offset).filter(|held| held.by == index);
    let held = held.ok_or_else(|| {
        let remark = format!("the receipt for message {offset} of queue {} is no longer valid", key.queue);
        Refusal::new(ResponseCode::NO_MESSAGE, remark)
    })?;
    Ok(success().with_header(&ChangeInvisibleTimeResponse {
        popped_ms: held.popped_ms as i64,
        invisible_ms: change.invisible_ms,
        revive_queue_id: receipt.revive_queue_id,
    }))
}

fn receipt(text: &str) -> Result<Receipt, Refusal> {
    Receipt::decode(text).map_err(|error| Refusal::new(ResponseCode::MESSAGE_ILLEGAL, error.to_string()))
}

/// Builds the identifier of one delivery of a popped message, after checking that the topic, queue
/// and offset exist.
fn hand_out(
    replica: &Replica,
    (group, topic, queue_id): (&str, &str, i32),
    offset: i64,
    popped_ms: i64,
) -> Result<HandOut, Refusal> {
    check_group(group)?;
    let topic = topic_named(replica, topic)?;
    let Some(queue) = u32::try_from(queue_id).ok().filter(|queue| *queue < topic.queue_count()) else {
        let remark =
            format!("queue id {queue_id} is illegal, topic {} has {} queues", topic.name(), topic.queue_count());
        return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark));
    };
    let (first, next) = (topic.min_offset(queue), topic.next_offset(queue));
    let Some(offset) = u64::try_from(offset).ok().filter(|offset| (first..next).contains(offset)) else {
        let remark = format!(
            "there is no message {offset} in queue {queue} of {}: its min offset is {first} and its max offset is \
             {next}",
            topic.name()
        );
        return Err(Refusal::new(ResponseCode::NO_MESSAGE, remark));
    };
    Ok(HandOut {
        group: group.to_owned(),
        topic: topic.name().to_string(),
        incarnation: topic.incarnation(),
        queue,
        offset,
        popped_ms: u64::try_from(popped_ms).unwrap_or(0),
    })
}

fn key_of(hand_out: &HandOut) -> GroupQueue {
    let topic = TopicKey { name: hand_out.topic.as_str().into(), incarnation: hand_out.incarnation };
    GroupQueue { group: hand_out.group.as_str().into(), topic, queue: hand_out.queue }
}
