//! The receipt handle that a gRPC consumer gets with each message.
//!
//! ```text
//! payload:  queue  queue offset  pop time  expiry, or 0 if the node renews it  delivery attempt
//! ```
//! The payload begins with `r` if the message is in the consumer group's retry topic.
//!
//! A receipt handle's MAC also covers the topic and the consumer group, so the handle is invalid
//! for any other topic or group.

use std::borrow::Cow;

use bytes::Bytes;
use ledgermq_broker::handler::pop::receipts::{PopReceipt, Receipts, Validity};
use ledgermq_broker::replica::handles::{Handles, Kind};
use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::names::retry_topic;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_security::{Action, Need};

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::local_group::LocalGroup;
use super::{handle, names};

/// Longest invisible time in ms that a gRPC consumer may ask for: 12 hours, as in RocketMQ.
pub(super) const INVISIBLE_MS_MAX: i64 = 12 * 60 * 60 * 1_000;

/// The start of the payload for a retry message. An older node refuses such a payload, instead of
/// mistaking it for a message of the first topic.
const RETRY_MARK: &str = "r";

/// The consumer group and the topic of a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subscription<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
}

impl<'a> Subscription<'a> {
    /// Checks the names in a request.
    ///
    /// # Errors
    /// Fails with ILLEGAL_TOPIC or ILLEGAL_CONSUMER_GROUP if a name is invalid.
    pub(super) fn of(group: Option<&'a pb::Resource>, topic: Option<&'a pb::Resource>) -> Result<Self, Failure> {
        Ok(Self { topic: names::topic(topic)?, group: names::group(group)? })
    }

    /// Returns the topic that stores a delivered message.
    pub(super) fn stored_in(self, is_retry: bool) -> Cow<'a, str> {
        if is_retry { retry_topic(self.group).into() } else { self.topic.into() }
    }

    /// Checks the caller's right on the topic, if a receipt is for a retry message. The request to
    /// the leader then names only the retry topic, which has the rights of the consumer group.
    pub(super) fn authorize_retry(self, gateway: &Gateway, call: &Call, receipt: Receipt) -> Result<(), Failure> {
        match receipt.is_retry {
            true => gateway.authorize(call, Need::topic(self.topic, &[Action::Sub]), RequestCode::ACK_MESSAGE),
            false => Ok(()),
        }
    }

    /// Builds a request about receipts of this consumer group, in this topic or in the retry topic.
    pub(super) fn request(self, code: i32, is_retry: bool, receipts: &Receipts) -> RemotingCommand {
        receipts.request(code, self.group, &self.stored_in(is_retry))
    }
}

/// The contents of a receipt handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Receipt {
    pub(super) pop: PopReceipt,
    /// Number of the delivery, counted from 1.
    pub(super) attempt: u32,
    /// Whether the message is stored in the consumer group's retry topic.
    pub(super) is_retry: bool,
}

impl Receipt {
    /// Whether a node renews the message's invisible time, as for a push consumer.
    pub(super) fn is_renewed(&self) -> bool {
        self.pop.expiry_ms.is_none()
    }

    /// Encodes and signs this receipt, and returns the receipt handle for the consumer.
    pub(super) fn seal(&self, handles: &Handles, of: Subscription<'_>) -> String {
        let PopReceipt { queue, offset, popped_ms, expiry_ms } = self.pop;
        let mark = if self.is_retry { RETRY_MARK } else { "" };
        let payload = format!("{mark}{queue}-{offset}-{popped_ms}-{}-{}", expiry_ms.unwrap_or(0), self.attempt);
        handles.seal(Kind::Receipt, &[of.topic, of.group], &payload)
    }

    /// Verifies a receipt handle, and decodes the receipt in it.
    ///
    /// # Errors
    /// Fails with INVALID_RECEIPT_HANDLE unless this Raft group has signed the handle for this
    /// consumer group and topic.
    pub(super) fn open(handles: &Handles, of: Subscription<'_>, handle: &str) -> Result<Self, Failure> {
        let payload = handle::open(handles, Kind::Receipt, &[of.topic, of.group], handle)?;
        Self::parse(payload).ok_or_else(|| handle::invalid(Kind::Receipt))
    }

    fn parse(payload: &str) -> Option<Self> {
        let unmarked = payload.strip_prefix(RETRY_MARK);
        let mut words = unmarked.unwrap_or(payload).split('-');
        let mut number = || words.next()?.parse::<u64>().ok();
        let (queue, offset, popped_ms) = (number()?.try_into().ok()?, number()?, number()?);
        let expiry_ms = Some(number()?).filter(|ms| *ms != 0);
        let pop = PopReceipt { queue, offset, popped_ms, expiry_ms };
        Some(Self { pop, attempt: number()?.try_into().ok()?, is_retry: unmarked.is_some() })
    }
}

/// Sends the receipts in `receipt_handles` to the leader, in a request with the code `code`. Retry
/// messages get a request of their own. Returns the validity of each handle, or the failure for a
/// forged handle.
///
/// # Errors
/// Fails only if a whole request to the leader fails.
pub(super) async fn present(
    (group, call): (&LocalGroup, &Call),
    of: Subscription<'_>,
    (code, invisible_ms): (i32, u64),
    receipt_handles: &[impl AsRef<str> + Sync],
) -> Result<Vec<Result<Validity, Failure>>, Failure> {
    let handles = group.handles().await?;
    let opened: Vec<_> = receipt_handles.iter().map(|handle| Receipt::open(handles, of, handle.as_ref())).collect();
    let mut answers = [Bytes::new(), Bytes::new()];
    for is_retry in [false, true] {
        let alike = opened.iter().flatten().filter(|receipt| receipt.is_retry == is_retry);
        let receipts = Receipts { receipts: alike.map(|receipt| receipt.pop).collect(), invisible_ms };
        // The first request is sent even without receipts, because it checks the caller's right on
        // the topic.
        if !is_retry || !receipts.receipts.is_empty() {
            answers[usize::from(is_retry)] = group.ask(call, of.request(code, is_retry, &receipts)).await?.body();
        }
    }
    let mut validities = answers.each_ref().map(|answer| answer.iter().copied().filter_map(Validity::of_byte));
    let missing = || Failure::internal("the leader's response lacks a receipt, try again");
    let mut validity_of = |receipt: Receipt| validities[usize::from(receipt.is_retry)].next().ok_or_else(missing);
    Ok(opened.into_iter().map(|opened| opened.and_then(&mut validity_of)).collect())
}

/// Returns the failure for a receipt that has expired or was replaced, with RocketMQ's text.
pub(super) fn expired() -> Failure {
    Failure::new(Code::InvalidReceiptHandle, "receipt handle is expired")
}

/// Converts a permanent failure of a call with a receipt to INVALID_RECEIPT_HANDLE. Push consumers
/// would repeat the call endlessly after any other code.
pub(super) fn final_failure(failure: Failure) -> Failure {
    match failure.code {
        Code::MessageNotFound => expired(),
        Code::TopicNotFound | Code::ConsumerGroupNotFound | Code::BadRequest => {
            Failure::new(Code::InvalidReceiptHandle, format!("receipt handle is invalid: {}", failure.text))
        }
        _ => failure,
    }
}

/// Checks the invisible time that a consumer asks for, and returns it.
///
/// # Errors
/// Fails with ILLEGAL_INVISIBLE_TIME, and RocketMQ's text, if the time is out of range.
pub(super) fn checked_invisible_ms(asked_ms: i64, min_ms: i64) -> Result<u64, Failure> {
    let illegal = |text| Err(Failure::new(Code::IllegalInvisibleTime, text));
    if asked_ms < min_ms {
        return illegal(format!("the invisibleTime is too small. min is {min_ms}"));
    }
    if asked_ms > INVISIBLE_MS_MAX {
        return illegal(format!("the invisibleTime is too large. max is {INVISIBLE_MS_MAX}"));
    }
    Ok(asked_ms.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The encoding of a receipt handle must not change, because consumers hold handles while nodes
    /// are upgraded.
    #[test]
    fn a_receipt_keeps_its_form() {
        let (handles, of) = (Handles::new("broker-a", &[7; 32]), Subscription { group: "g", topic: "T" });
        for (expiry_ms, is_retry, start) in [
            (Some(900), false, "broker-a:3-41-500-900-2:"),
            (None, false, "broker-a:3-41-500-0-2:"),
            (None, true, "broker-a:r3-41-500-0-2:"),
        ] {
            let pop = PopReceipt { queue: 3, offset: 41, popped_ms: 500, expiry_ms };
            let receipt = Receipt { pop, attempt: 2, is_retry };
            let handle = receipt.seal(&handles, of);
            assert!(handle.starts_with(start), "{handle}");
            assert_eq!(Receipt::open(&handles, of, &handle), Ok(receipt));
        }
    }
}
