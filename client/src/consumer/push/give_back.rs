//! Sends a message that this member could not consume back to its broker. The broker redelivers it
//! later to any member of the group, or moves it to the dead-letter queue after the last attempt.
//!
//! The broker looks the message up by its position in the log. If the record was deleted meanwhile
//! or is damaged, the client sends a copy to the retry topic, as official clients do.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::message::properties::{self, PropertyError, name};
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::{ConsumerSendMsgBack, SendMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tracing::debug;

use crate::consumer::delivery::{Delivery, Next};
use crate::consumer::member::Shared;
use crate::core::{Ask, refused};
use crate::error::CallError;

/// The delay level that lets the broker choose the delay, which grows with each redelivery.
const DELAY_BY_BROKER: i32 = 0;

/// The delay level that sends the message to the dead-letter queue.
const NO_FURTHER_TRY: i32 = -1;

/// RocketMQ's default delay of each level in seconds, starting with level 1.
const LEVELS_S: [u64; 18] = [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];

/// The delay level (10 s) of a message's first redelivery, when the client itself sends a copy to
/// the retry topic. Each further redelivery uses the next level.
const FIRST_DELAY_LEVEL: i32 = 3;

/// Properties left over from earlier delays or from a transaction. A copy of a message for the
/// retry topic must not have them, or brokers would act on them again.
const STALE_PROPERTIES: [&str; 8] = [
    name::DELAY,
    name::TIMER_DELAY_SEC,
    name::TIMER_DELAY_MS,
    name::TIMER_DELIVER_MS,
    name::TIMER_OUT_MS,
    name::REAL_TOPIC,
    name::REAL_QID,
    name::TRAN_MSG,
];

/// Sends a failed message back to its broker. Returns once the broker has stored it for redelivery
/// or as a dead letter. If a response is lost, it may be stored twice.
///
/// # Errors
/// [`CallError`] after all retries. This member is then still responsible for the message.
pub(super) async fn give_back(shared: Arc<Shared>, message: Delivery, next: Next) -> Result<(), CallError> {
    let queue = message.message_queue();
    let (delay_level, times_max) = match next {
        Next::Reject => (NO_FURTHER_TRY, Some(0)),
        Next::RetryAfter(delay) => (level_of(delay), times_max(&shared, &message)),
        _ => (DELAY_BY_BROKER, times_max(&shared, &message)),
    };
    let header = ConsumerSendMsgBack {
        group: shared.config.group.clone(),
        physical_offset: message.physical_offset(),
        delay_level,
        origin_msg_id: Some(message.id().into_owned()),
        origin_topic: Some(message.topic().to_owned()),
        max_reconsume_times: times_max,
    };
    let mut request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, 0).with_header(&header);
    if let Next::RetryAfter(delay) = next {
        request = request.with_ext(field::RETRY_AFTER_MS, &delay.as_millis().min(u64::MAX.into()).to_string());
    }
    let refusal = match call(&shared, queue, &request).await {
        Err(error) if error.code() == Some(ResponseCode::SYSTEM_ERROR) => error,
        given => return given,
    };
    debug!(id = %message.id(), error = %refusal, "the broker cannot redeliver the message from its log, sending a \
        copy");
    match copy(&shared, &message, &header) {
        Ok(copy) => call(&shared, queue, &copy).await,
        // No copy can be sent, because its properties would be too long. Report the broker's
        // refusal of the original message.
        Err(_) => Err(refusal),
    }
}

/// Returns the lowest delay level of at least `delay`, or the highest level if there is none.
fn level_of(delay: Duration) -> i32 {
    let shorter = LEVELS_S.partition_point(|level_s| Duration::from_secs(*level_s) < delay);
    (shorter + 1).min(LEVELS_S.len()) as i32
}

/// Returns the maximum number of redeliveries to request from the broker.
fn times_max(shared: &Shared, message: &Delivery) -> Option<i32> {
    // A message may be sent back before it has used `max_attempts`. Allow it at least one
    // redelivery, or it would become a dead letter too early.
    let has_attempts_left = shared.config.max_attempts.is_some_and(|max| message.attempt() < max);
    shared.config.give_backs_max().map(|times| times.max(i32::from(has_attempts_left)))
}

/// Builds a request that sends a copy of the message to the group's retry topic, with the delay and
/// redelivery limit of `back`.
fn copy(shared: &Shared, message: &Delivery, back: &ConsumerSendMsgBack) -> Result<RemotingCommand, PropertyError> {
    let mut all = message.stored_properties().to_owned();
    for spent in STALE_PROPERTIES {
        properties::remove(&mut all, spent);
    }
    // A message that an application has forwarded may still name an earlier topic.
    properties::set(&mut all, name::RETRY_TOPIC, message.topic())?;
    if message.property(name::ORIGIN_MESSAGE_ID).is_none() {
        properties::push(&mut all, name::ORIGIN_MESSAGE_ID, &message.offset_id())?;
    }
    let times = message.reconsume_times().max(0);
    match back.delay_level {
        NO_FURTHER_TRY => {}
        DELAY_BY_BROKER => {
            properties::push(&mut all, name::DELAY, &FIRST_DELAY_LEVEL.saturating_add(times).to_string())?
        }
        level => properties::push(&mut all, name::DELAY, &level.to_string())?,
    }
    let header = SendMessage {
        producer_group: &shared.config.group,
        topic: &names::retry_topic(&shared.config.group),
        default_topic: names::AUTO_CREATE_TOPIC,
        default_topic_queue_nums: 1,
        // Send to queue 0, which every retry topic has.
        queue_id: 0,
        sys_flag: message.sys_flag() & (sys_flag::COMPRESSED | sys_flag::COMPRESSION_TYPE_MASK),
        born_timestamp_ms: message.born_timestamp_ms(),
        flag: message.flag(),
        properties: Some(&all),
        reconsume_times: Some(times.saturating_add(1)),
        unit_mode: Some(false),
        batch: Some(false),
        max_reconsume_times: back.max_reconsume_times,
        broker_name: Some(&message.message_queue().broker_name),
    };
    let code = RequestCode::SEND_MESSAGE_V2;
    let mut request = RemotingCommand::request(code, 0).with_body(message.stored_body().clone());
    header.to_ext(code, &mut request.ext);
    Ok(request)
}

async fn call(shared: &Shared, queue: &MessageQueue, request: &RemotingCommand) -> Result<(), CallError> {
    let timeout = shared.core.config.attempt_timeout;
    let ask = Ask { broker_name: &queue.broker_name, topic: Some(&queue.topic), timeout, is_read: false };
    let mut attempts = shared.core.attempts();
    let (addr, answer) = shared.core.call(&ask, request, &mut attempts, retries).await?;
    match answer.code {
        // Apache RocketMQ's codes for a flush timeout or a missing slave also count as success: the
        // message is stored, but less durably than configured.
        ResponseCode::SUCCESS
        | ResponseCode::FLUSH_DISK_TIMEOUT
        | ResponseCode::FLUSH_SLAVE_TIMEOUT
        | ResponseCode::SLAVE_NOT_AVAILABLE => Ok(()),
        _ => Err(attempts.give_up(refused(addr, answer).cause)),
    }
}

fn retries(code: i32) -> bool {
    matches!(
        code,
        ResponseCode::SYSTEM_BUSY
            | ResponseCode::FLOW_CONTROL
            | ResponseCode::GO_AWAY
            // After a group's first pull, the broker creates the group in the background, so it may
            // not exist yet.
            | ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A requested delay is rounded up to a level, so that the message is never redelivered early.
    #[test]
    fn a_delay_is_rounded_up_to_a_level() {
        let delays_ms = [0, 1_000, 1_001, 600_000, 600_001, 7_200_000, u64::MAX];
        assert_eq!(delays_ms.map(|ms| level_of(Duration::from_millis(ms))), [1, 1, 2, 14, 15, 18, 18]);
    }
}
