//! AckMessage and ChangeInvisibleDuration: a consumer acknowledges messages, or changes when a
//! message is redelivered. Each receipt handle names the Raft group that serves it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_broker::handler::pop::receipts::{PopReceipt, RECEIPTS_MAX, Validity};
use ledgermq_broker::replica::handles::Kind;
use ledgermq_grpc::pb::{self, Code};
use ledgermq_grpc::time::duration_ms;
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::message::receipt::Receipt as RemotingReceipt;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::{ChangeInvisibleTime, ChangeInvisibleTimeResponse};
use ledgermq_protocol::remoting::request_code::RequestCode;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::handle::{self, group_of};
use super::local_group::LocalGroup;
use super::receipt::{self, INVISIBLE_MS_MAX, Receipt, Subscription, checked_invisible_ms, expired, final_failure};
use super::settings::backoff_ms;

/// Maximum number of Raft groups whose receipts one call may hold. Each costs a separate request.
const GROUPS_MAX: usize = 64;

/// If a push consumer asks for a retry delay below this many ms, it gets its consumer group's
/// backoff instead. The Node.js client asks for 0 to 5 ms, so a message would otherwise use up its
/// attempts at once.
const RETRY_DELAY_MS_MIN: u64 = 100;

/// Acknowledges messages, and returns one result for each entry.
pub(super) async fn ack_message(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::AckMessageRequest,
) -> Result<pb::AckMessageResponse, Failure> {
    Subscription::of(request.group.as_ref(), request.topic.as_ref())?;
    let mut by_broker: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, entry) in request.entries.iter().enumerate().take(RECEIPTS_MAX) {
        if let Ok(broker) = group_of(Kind::Receipt, &entry.receipt_handle) {
            by_broker.entry(broker).or_default().push(at);
        }
    }
    if !(1..=RECEIPTS_MAX).contains(&request.entries.len()) || by_broker.len() > GROUPS_MAX {
        let text = format!("an acknowledgement needs 1 to {RECEIPTS_MAX} entries, of at most {GROUPS_MAX} brokers");
        return Err(Failure::new(Code::BadRequest, text));
    }
    let mut statuses: Vec<Option<pb::Status>> = vec![None; request.entries.len()];
    for (broker, places) in by_broker {
        match ack_at(gateway, call, &request, broker, &places).await.map_err(final_failure) {
            Ok(results) => places.iter().zip(results).for_each(|(at, status)| statuses[*at] = Some(status)),
            Err(failure) => places.iter().for_each(|at| statuses[*at] = Some(failure.clone().status())),
        }
    }
    let result_of = |(entry, status): (pb::AckMessageEntry, Option<pb::Status>)| {
        let status = status.unwrap_or_else(|| handle::invalid(Kind::Receipt).status());
        if status.is_ok() {
            gateway.renewals.remove(&entry.receipt_handle);
        }
        let pb::AckMessageEntry { message_id, receipt_handle, .. } = entry;
        pb::AckMessageResultEntry { message_id, receipt_handle, status: Some(status) }
    };
    let entries: Vec<_> = request.entries.into_iter().zip(statuses).map(result_of).collect();
    let status = pb::Status::of_entries(entries.iter().filter_map(|entry| entry.status.as_ref()));
    Ok(pb::AckMessageResponse { status: Some(status), entries })
}

/// Acknowledges the request's entries whose indexes are in `places`. All of them belong to the Raft
/// group with the broker name `broker`.
async fn ack_at(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: &pb::AckMessageRequest,
    broker: &str,
    places: &[usize],
) -> Result<Vec<pb::Status>, Failure> {
    let entries = places.iter().map(|at| &request.entries[*at]);
    let Some(group) = gateway.group(broker) else {
        let (group, topic, entries) = (request.group.clone(), request.topic.clone(), entries.cloned().collect());
        let passing = gateway.pass_on(broker, call, pb::AckMessageRequest { group, topic, entries });
        let response: pb::AckMessageResponse = Box::pin(passing).await?;
        return Ok(response.entries.into_iter().map(|entry| entry.status.unwrap_or_default()).collect());
    };
    let of = Subscription::of(request.group.as_ref(), request.topic.as_ref())?;
    let handles: Vec<&str> = entries.map(|entry| entry.receipt_handle.as_str()).collect();
    let validities = receipt::present((&group, call), of, (code::LEDGER_ACK_POPS, 0), &handles).await?;
    let status_of = |validity: Result<Validity, Failure>| match validity {
        // An already acknowledged message is a success too, because a client repeats an
        // acknowledgement whose response was lost.
        Ok(Validity::Valid | Validity::Settled) => pb::Status::ok(),
        Ok(Validity::Expired) => expired().status(),
        Err(failure) => failure.status(),
    };
    Ok(validities.into_iter().map(status_of).collect())
}

/// Gives a message a new invisible time and a new receipt handle. A failed call returns the old
/// handle, because clients overwrite their handle even then.
pub(super) async fn change_invisible_duration(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::ChangeInvisibleDurationRequest,
) -> Result<pb::ChangeInvisibleDurationResponse, Failure> {
    Ok(match change(gateway, call, &request).await {
        Ok(response) => {
            if response.status.as_ref().is_some_and(pb::Status::is_ok) {
                gateway.renewals.remove(&request.receipt_handle);
            }
            response
        }
        Err(failure) => {
            let status = Some(final_failure(failure).status());
            pb::ChangeInvisibleDurationResponse { status, receipt_handle: request.receipt_handle }
        }
    })
}

async fn change(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: &pb::ChangeInvisibleDurationRequest,
) -> Result<pb::ChangeInvisibleDurationResponse, Failure> {
    let of = Subscription::of(request.group.as_ref(), request.topic.as_ref())?;
    let asked_ms = checked_invisible_ms(request.invisible_duration.as_ref().map_or(0, duration_ms), 0)?;
    let broker = group_of(Kind::Receipt, &request.receipt_handle)?;
    let Some(group) = gateway.group(broker) else {
        return Box::pin(gateway.pass_on(broker, call, request.clone())).await;
    };
    let handles = group.handles().await?;
    let old = Receipt::open(handles, of, &request.receipt_handle)?;
    of.authorize_retry(gateway, call, old)?;
    let invisible_ms = if old.is_renewed() && asked_ms < RETRY_DELAY_MS_MIN {
        let settings = group.replica().tables().group(of.group);
        backoff_ms(settings.as_deref(), old.attempt).min(INVISIBLE_MS_MAX.unsigned_abs())
    } else {
        asked_ms
    };
    let answer = group.ask(call, change_request(&group, of, old, invisible_ms)).await?;
    let changed = answer.command.header::<ChangeInvisibleTimeResponse>();
    let popped_ms = changed.map_err(|error| Failure::internal(error.to_string()))?.popped_ms.unsigned_abs();
    let new = Receipt { pop: PopReceipt { popped_ms, expiry_ms: Some(popped_ms + invisible_ms), ..old.pop }, ..old };
    Ok(pb::ChangeInvisibleDurationResponse { status: Some(pb::Status::ok()), receipt_handle: new.seal(handles, of) })
}

fn change_request(group: &LocalGroup, of: Subscription<'_>, old: Receipt, invisible_ms: u64) -> RemotingCommand {
    let (topic, old) = (of.stored_in(old.is_retry).into_owned(), old.pop);
    let (queue_id, offset) = (old.queue as i32, old.offset as i64);
    let receipt = RemotingReceipt {
        first_offset: offset,
        popped_ms: old.popped_ms as i64,
        invisible_ms: 0,
        revive_queue_id: 0,
        broker_name: group.name().to_owned(),
        queue_id,
        offset,
    };
    let mut request =
        RemotingCommand::request(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, 0).with_header(&ChangeInvisibleTime {
            consumer_group: of.group.to_owned(),
            topic,
            queue_id,
            offset,
            receipt: receipt.to_string(),
            invisible_ms: invisible_ms as i64,
        });
    if let Some(expiry_ms) = old.expiry_ms {
        request.ext.insert_display(field::RECEIPT_EXPIRY, expiry_ms);
    }
    request
}
