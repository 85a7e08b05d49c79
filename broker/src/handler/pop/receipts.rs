//! LEDGER_ACK_POPS, LEDGER_RENEW_POPS and LEDGER_DEAD_LETTER: what gRPC consumers do with the
//! receipts of popped messages.
//!
//! Unlike ACK_MESSAGE, these requests tell the caller when a receipt has expired or was replaced.
//! Such a receipt never becomes valid again, so even a deposed leader may say so. Every other
//! response needs a Raft commit or a read barrier.

use std::sync::Arc;

use bytes::Bytes;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{ACKS_PER_COMMAND_MAX, Command, HandOut, RenewPops};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::{GroupQueue, HandedOutMessage, Topic};
use prost::Message;

use super::moves::move_to_dead_letters;
use crate::connection::responder::Responder;
use crate::connection::ticket::failed;
use crate::handler::answer::{Handled, committed, confirm_leader, success};
use crate::handler::parse::check_group;
use crate::reading::checks::topic_named;
use crate::reading::lane::Lane;
use crate::reading::queue::record_at_offset;
use crate::replica::Replica;

/// Maximum number of receipts in one request.
pub const RECEIPTS_MAX: usize = ACKS_PER_COMMAND_MAX;

/// Maximum size of a request's body in bytes. An encoded receipt has at most 41 bytes.
const BODY_BYTES_MAX: usize = 64 * RECEIPTS_MAX;

const GROUP_FIELD: &str = "consumerGroup";
const TOPIC_FIELD: &str = "topic";

/// The body of a request that acknowledges, renews or dead-letters popped messages.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Receipts {
    /// One receipt for each message.
    #[prost(message, repeated, tag = "1")]
    pub receipts: Vec<PopReceipt>,
    /// The new invisible time in ms. Only LEDGER_RENEW_POPS uses it.
    #[prost(uint64, tag = "2")]
    pub invisible_ms: u64,
}

/// Identifies one delivery of a popped message, within a topic and a consumer group.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PopReceipt {
    /// The queue's id.
    #[prost(uint32, tag = "1")]
    pub queue: u32,
    /// Queue offset of the message.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// When the message was handed out, in ms since 1970.
    #[prost(uint64, tag = "3")]
    pub popped_ms: u64,
    /// When the receipt expires, in ms since 1970. Without an expiry, the receipt is valid until
    /// the message is handed out again.
    #[prost(uint64, optional, tag = "4")]
    pub expiry_ms: Option<u64>,
}

/// The state of a receipt before the request took effect. A response has one such byte for each
/// receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Validity {
    /// The receipt names the latest delivery of a message that is not acknowledged.
    Valid = 0,
    /// The receipt's popped message was acknowledged earlier, or no longer exists.
    Settled = 1,
    /// The POP receipt has expired, or its message has a newer receipt.
    Expired = 2,
}

impl Validity {
    /// Decodes a receipt's validity from its byte in a response.
    pub fn of_byte(byte: u8) -> Option<Self> {
        [Self::Valid, Self::Settled, Self::Expired].into_iter().find(|validity| *validity as u8 == byte)
    }
}

impl Receipts {
    /// Builds a Remoting request with the request code `code` and these receipts as its body.
    pub fn request(&self, code: i32, group: &str, topic: &str) -> RemotingCommand {
        let request = RemotingCommand::request(code, 0).with_ext(GROUP_FIELD, group).with_ext(TOPIC_FIELD, topic);
        request.with_body(self.encode_to_vec())
    }
}

/// A validated request that acknowledges, renews or dead-letters popped messages.
struct Claims {
    group: Arc<str>,
    topic: Arc<Topic>,
    body: Receipts,
}

impl Claims {
    fn of(replica: &Replica, request: &RemotingCommand) -> Result<Self, Refusal> {
        let field = |name| request.ext.get(name).unwrap_or_default();
        check_group(field(GROUP_FIELD))?;
        let topic = topic_named(replica, field(TOPIC_FIELD))?;
        let body = (request.body.len() <= BODY_BYTES_MAX).then(|| Receipts::decode(&request.body[..]).ok());
        let Some(body) = body.flatten().filter(|body| body.receipts.len() <= RECEIPTS_MAX) else {
            let remark = format!("the body must be a list of at most {RECEIPTS_MAX} receipts");
            return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
        };
        Ok(Self { group: field(GROUP_FIELD).into(), topic, body })
    }

    fn key(&self, receipt: &PopReceipt) -> GroupQueue {
        GroupQueue { group: Arc::clone(&self.group), topic: self.topic.key().clone(), queue: receipt.queue }
    }

    fn held(&self, replica: &Replica, receipt: &PopReceipt) -> Option<HandedOutMessage> {
        replica.tables().handed_out(&self.key(receipt), receipt.offset)
    }

    /// Returns the validity of each receipt, and the deliveries whose receipts have not expired.
    fn judge(&self, replica: &Replica) -> (Vec<u8>, Vec<HandOut>) {
        let now_ms = replica.log.clock_ms();
        let (mut validities, mut hand_outs) = (Vec::new(), Vec::new());
        for receipt in &self.body.receipts {
            let validity = match self.held(replica, receipt) {
                _ if receipt.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms) => Validity::Expired,
                Some(held) if held.popped_ms > receipt.popped_ms => Validity::Expired,
                Some(_) => Validity::Valid,
                None => Validity::Settled,
            };
            validities.push(validity as u8);
            // Acknowledgements of messages that seem already acknowledged go into the Raft log too.
            // This replica may be a deposed leader that does not know those messages only because
            // it missed their pop.
            if validity != Validity::Expired {
                hand_outs.push(HandOut {
                    group: self.group.to_string(),
                    topic: self.topic.name().to_string(),
                    incarnation: self.topic.incarnation(),
                    queue: receipt.queue,
                    offset: receipt.offset,
                    popped_ms: receipt.popped_ms,
                });
            }
        }
        (validities, hand_outs)
    }
}

/// Acknowledges the messages whose receipts have not expired.
pub async fn ack(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) {
    let claims = match Claims::of(&replica, &request) {
        Ok(claims) => claims,
        Err(refusal) => return responder.refuse(refusal),
    };
    let (validities, hand_outs) = claims.judge(&replica);
    let answer = responder.command(ResponseCode::SUCCESS).with_body(validities);
    if hand_outs.is_empty() {
        return responder.send(answer);
    }
    match committed(&replica, replica.acknowledge(hand_outs).await) {
        Ok(_) => responder.send(answer),
        Err(refusal) => responder.refuse(refusal),
    }
}

/// Gives a new invisible time to the messages whose receipts have not expired.
pub async fn renew(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let claims = Claims::of(&replica, &request)?;
    let (validities, hand_outs) = claims.judge(&replica);
    if !hand_outs.is_empty() {
        let renewal = RenewPops { hand_outs, at_ms: 0, invisible_ms: claims.body.invisible_ms };
        committed(&replica, replica.log.call(Command::RenewPops(renewal)).await)?;
    }
    Ok(success().with_body(validities))
}

/// Moves messages to the dead-letter topic. A message is skipped unless the request has its present
/// receipt, so a repeated request stores no second copy.
pub async fn dead_letter(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let claims = Claims::of(&replica, &request)?;
    for receipt in &claims.body.receipts {
        move_message(&replica, &claims, receipt).await?;
    }
    Ok(success())
}

async fn move_message(replica: &Arc<Replica>, claims: &Claims, receipt: &PopReceipt) -> Result<(), Refusal> {
    let key = claims.key(receipt);
    // The queue's pop lock keeps a concurrent pop or request from copying the same message.
    let _turn = replica.clients.turns.take(&key).await;
    let Some(held) = claims.held(replica, receipt).filter(|held| held.popped_ms == receipt.popped_ms) else {
        return Ok(());
    };
    let Some(record) = record_of(replica, &claims.topic, *receipt).await? else { return Ok(()) };
    let moved = move_to_dead_letters(replica, &key, vec![(receipt.offset, record, held)]).await;
    moved.map_err(|failure| failed(failure, replica.identity()))
}

/// Reads the message of a receipt. Returns `None` if retention has deleted the message.
async fn record_of(replica: &Arc<Replica>, topic: &Arc<Topic>, receipt: PopReceipt) -> Result<Option<Bytes>, Refusal> {
    let lane = Lane::of_offset(topic, receipt.queue, receipt.offset);
    let (replica, topic) = (Arc::clone(replica), Arc::clone(topic));
    let reading = move || record_at_offset(&replica, &topic, receipt.queue, receipt.offset);
    lane.read("a read of a dead letter", reading).await?
}
