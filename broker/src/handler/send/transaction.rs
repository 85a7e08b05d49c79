//! END_TRANSACTION: a producer commits or rolls back a half message. Also the operators' requests:
//! RESUME_CHECK_HALF_MESSAGE, and LedgerMQ's own LEDGER_HALF_MESSAGES and
//! LEDGER_DECIDE_HALF_MESSAGE.
//!
//! The first decision on a message in log order wins, whether it comes from a producer or an
//! operator. A commit and the message that it makes visible are one log entry.

use std::ops::ControlFlow;
use std::sync::Arc;

use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::half_messages::{DecisionRequest, HalfList, HalfQuery, ListedHalf, OperatorDecision};
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::transaction::{EndTransaction, ResumeCheckHalfMessage};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::waiting::KeyedHalf;
use ledgermq_security::{Action, Mode, Need, Sight};
use ledgermq_state::command::{CheckHalves, Command, HalfCheck};
use ledgermq_state::stamp::{Item, Refusal, already_ended};
use ledgermq_state::store::KvError;
use ledgermq_state::transaction::{Decision, FoundHalf};
use serde::Deserialize;

use super::earlier_decision;
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out, committed, success};
use crate::handler::parse::header;
use crate::handler::permission::{real_topic, require_for_message, sight};
use crate::reading::lane::Lane;
use crate::replica::Replica;

/// Maximum number of half messages in one response to LEDGER_HALF_MESSAGES.
const LISTED_MAX: usize = 256;

/// Maximum number of half messages that are scanned for one response to LEDGER_HALF_MESSAGES.
const LOOKED_AT_MAX: usize = 65_536;

/// A search for half messages stops once the records that it has read have this many bytes.
const READ_BYTES_MAX: u64 = 16 << 20;

/// Handles a producer's commit or rollback. Official clients do not wait for the response.
pub async fn end(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    let ended = match ending(&replica, &request, responder).await {
        Ok(Some((found, decision))) => decide(&replica, found, decision).await,
        // The producer has not decided yet, and will get a transaction check later.
        Ok(None) => Ok(()),
        Err(refusal) => Err(refusal),
    };
    if request.ext.contains(field::IDEMPOTENT) && ended.as_ref().is_err_and(|refusal| *refusal == already_ended()) {
        earlier_decision::confirm(&replica, &request, responder).await?;
    } else {
        ended?;
    }
    Ok(success())
}

async fn ending(
    replica: &Arc<Replica>,
    request: &RemotingCommand,
    responder: &Responder,
) -> Result<Option<(FoundHalf, Decision)>, Refusal> {
    let asked: EndTransaction = header(request)?;
    let decision = match asked.decision {
        sys_flag::TRANSACTION_COMMIT => Decision::Commit,
        sys_flag::TRANSACTION_ROLLBACK => Decision::Rollback,
        0 => return Ok(None),
        other => {
            let remark = format!("commitOrRollback is {other}: expected 8 (commit), 12 (rollback) or 0 (undecided)");
            return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
        }
    };
    let found = find(replica, asked.physical_offset).await?;
    require_for_half(replica, responder, &found, Action::Pub).await?;
    let wrong = |what: &str| Err(Refusal::new(ResponseCode::SYSTEM_ERROR, format!("the {what} is wrong")));
    if *found.half.group != *asked.producer_group {
        return wrong("producer group");
    }
    if found.half.queue_offset as i64 != asked.queue_offset {
        return wrong("transaction state table offset");
    }
    Ok(Some((found, decision)))
}

/// Checks that the caller may do `action` on the topic of a half message.
async fn require_for_half(
    replica: &Replica,
    responder: &Responder,
    found: &FoundHalf,
    action: Action,
) -> Result<(), Refusal> {
    if replica.guard.mode() == Mode::Off {
        return Ok(());
    }
    let (waiting, place) = (replica.applied.waiting.clone(), found.place);
    let lane = Lane::of_message(replica, found.first_pos);
    let record = lane.read("a read of a half message", move || waiting.record(names::HALF_TOPIC, place)).await?;
    require_for_message(replica, responder, &record.ok_or_else(unreadable_record)?, &[action])
}

/// Proposes a commit or rollback, and waits until it is applied.
async fn decide(replica: &Arc<Replica>, found: FoundHalf, decision: Decision) -> Result<(), Refusal> {
    let waiting = replica.applied.waiting.clone();
    let lane = Lane::of_message(replica, found.first_pos);
    let item = lane.read("a commit or rollback of a half message", move || waiting.decided(&found, decision)).await?;
    let item = Item::Timers(item.ok_or_else(unreadable_record)?);
    let index = committed(replica, replica.log.call_item(item).await)?;
    replica.applied.reach(index).await;
    Ok(())
}

/// Finds the undecided half message at a physical offset given by a client.
async fn find(replica: &Arc<Replica>, physical_offset: i64) -> Result<FoundHalf, Refusal> {
    let pos = u64::try_from(physical_offset).map_err(|_| already_ended())?;
    if let Some(found) = look(replica, pos).await? {
        return Ok(found);
    }
    // The read barrier waits for a just-acknowledged send to be applied. It also stops a deposed
    // leader from reporting that the transaction has ended.
    let barrier = replica.log.read_barrier().await;
    barrier.map_err(|error| Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, format!("{error}: try again")))?;
    look(replica, pos).await?.ok_or_else(already_ended)
}

async fn look(replica: &Arc<Replica>, pos: u64) -> Result<Option<FoundHalf>, Refusal> {
    let waiting = replica.applied.waiting.clone();
    let lane = Lane::of_message(replica, pos);
    lane.read("a search for a half message", move || waiting.half_at(pos)).await?.map_err(unreadable)
}

fn unreadable_record() -> Refusal {
    Refusal::new(ResponseCode::SYSTEM_ERROR, "the half message cannot be read now: try again")
}

fn unreadable(error: KvError) -> Refusal {
    tracing::error!(%error, "half messages cannot be read");
    Refusal::new(ResponseCode::SYSTEM_ERROR, format!("half messages cannot be read: {error}"))
}

/// Restarts the transaction checks for a half message, even if they had stopped at the maximum
/// number of checks.
pub async fn resume_check(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    let asked: ResumeCheckHalfMessage = header(&request)?;
    let found = find_by_id(&replica, &asked.msg_id).await?;
    require_for_half(&replica, responder, &found, Action::Update).await?;
    resume(&replica, &found).await?;
    Ok(success())
}

async fn find_by_id(replica: &Arc<Replica>, id: &str) -> Result<FoundHalf, Refusal> {
    let (_, physical_offset) =
        parse_offset_id(id).map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))?;
    find(replica, physical_offset).await
}

async fn resume(replica: &Arc<Replica>, found: &FoundHalf) -> Result<(), Refusal> {
    let next_ms = replica.log.time_ms().max(1);
    let check = HalfCheck { first_pos: found.first_pos, due_ms: found.half.next_check_ms, count: 0, next_ms };
    let resumed = carry_out(replica, Command::CheckHalves(CheckHalves { checks: vec![check] })).await;
    // Verify that the transaction checks were restarted: the command has no effect if the leader
    // has just recorded another check, or has just given up checking this half message.
    match look(replica, found.first_pos).await {
        Ok(Some(now)) if now.half.is_parked() => {
            let remark = "the half message was parked during this request: try again";
            Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
        }
        _ => resumed.map(drop),
    }
}

/// Handles an operator's request to list half messages, or to commit, roll back or resume one. Only
/// the leader serves it.
pub async fn of_operator(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    if !replica.takes_requests() {
        let role = replica.role();
        return Err(replica.identity().not_leader(role.leader, role.term));
    }
    if request.code == code::LEDGER_HALF_MESSAGES {
        let listed = list(&replica, request, sight(&replica, responder)).await?;
        return Ok(success().with_body(serde_json::to_vec(&listed).expect("strings and numbers serialize to JSON")));
    }
    decide_by_id(&replica, &request).await?;
    Ok(success().with_body("{}"))
}

async fn decide_by_id(replica: &Arc<Replica>, request: &RemotingCommand) -> Result<(), Refusal> {
    let asked: DecisionRequest = parsed(&request.body)?;
    // The caller's right may cover only the topic that it names.
    let topic = request.ext.get(field::TOPIC).map(str::to_owned);
    let found = match find_by_id(replica, &asked.id).await {
        Ok(found) if is_named(replica, &found, &asked.id, topic).await => found,
        // No pending half message here has this id. It may belong to another broker group.
        Ok(_) => return Err(not_here(&asked.id)),
        Err(refusal) if refusal == already_ended() => return Err(not_here(&asked.id)),
        Err(refusal) => return Err(refusal),
    };
    match asked.decision {
        OperatorDecision::Commit => decide(replica, found, Decision::Commit).await,
        OperatorDecision::Rollback => decide(replica, found, Decision::Rollback).await,
        OperatorDecision::Resume => resume(replica, &found).await,
    }
}

fn not_here(id: &str) -> Refusal {
    Refusal::new(ResponseCode::QUERY_NOT_FOUND, format!("half message {id} is not pending in this Raft group"))
}

/// Whether `id` is the message id of the half message `found`, including the address of the broker
/// that stored it. Comparing only the log position is not enough, because the same position may
/// exist in the logs of other broker groups.
async fn is_named(replica: &Arc<Replica>, found: &FoundHalf, id: &str, topic: Option<String>) -> bool {
    let (waiting, found, id) = (replica.applied.waiting.clone(), found.clone(), id.to_owned());
    let reading = Lane::LookUp.read("a read of a half message", move || {
        let bytes = waiting.record(names::HALF_TOPIC, found.place)?;
        RecordRef::decode(&bytes)
            .ok()
            .map(|record| found.id(&record) == id && topic.is_none_or(|topic| topic == real_topic(&record)))
    });
    matches!(reading.await, Ok(Some(true)))
}

/// Lists the half messages that the caller may see. The header may name a topic and a key.
async fn list(replica: &Arc<Replica>, request: RemotingCommand, sight: Sight) -> Result<HalfList<KeyedHalf>, Refusal> {
    let wanted: HalfQuery = parsed(&request.body)?;
    let barrier = replica.log.read_barrier().await;
    barrier.map_err(|error| Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, format!("{error}: try again")))?;
    let waiting = replica.applied.waiting.clone();
    let listing = Lane::LookUp.read("a list of half messages", move || {
        let (mut listed, mut looked_at, mut read_bytes) = (HalfList::<KeyedHalf>::default(), 0, 0);
        let (topic, key) = (request.ext.get(field::TOPIC), request.ext.get(field::KEY));
        let is_wanted = |found: &FoundHalf| {
            let of_group = wanted.producer_group.as_deref().is_none_or(|group| *group == *found.half.group);
            of_group && (!wanted.parked || found.half.is_parked())
        };
        waiting.each_half(wanted.from, &mut |found| {
            if listed.messages.len() >= wanted.max.min(LISTED_MAX)
                || looked_at == LOOKED_AT_MAX
                || read_bytes >= READ_BYTES_MAX
            {
                listed.next = Some(found.first_pos);
                return ControlFlow::Break(());
            }
            looked_at += 1;
            if is_wanted(&found) {
                let bytes = waiting.record(names::HALF_TOPIC, found.place);
                read_bytes += u64::from(found.place.size);
                let half = bytes.as_deref().and_then(|bytes| listed_half(&found, bytes, &sight));
                listed.messages.extend(half.filter(|half| matches(half, topic, key)));
            }
            ControlFlow::Continue(())
        })?;
        Ok(listed)
    });
    listing.await?.map_err(unreadable)
}

fn matches(KeyedHalf { half, keys }: &KeyedHalf, topic: Option<&str>, key: Option<&str>) -> bool {
    let has_key = |key: &str| {
        let mut words = properties::keys(keys.as_deref().unwrap_or_default());
        half.id == key || half.unique_key.as_deref() == Some(key) || words.any(|word| word == key)
    };
    topic.is_none_or(|topic| half.topic.as_deref() == Some(topic)) && key.is_none_or(has_key)
}

fn listed_half(found: &FoundHalf, bytes: &[u8], sight: &Sight) -> Option<KeyedHalf> {
    let record = RecordRef::decode(bytes).ok().filter(|record| sight.has_topic(real_topic(record)))?;
    let property = |name| properties::get(record.properties(), name).map(str::to_owned);
    // The producers of a topic that a team only uses may be another team's.
    let is_watched = sight.is_whole() || sight.holds(Need::topic(real_topic(&record), &[Action::Get, Action::List]));
    let half = ListedHalf {
        id: found.id(&record),
        producer_group: if is_watched { found.half.group.to_string() } else { String::new() },
        topic: property(name::REAL_TOPIC),
        unique_key: property(name::UNIQ_KEY),
        checks: found.half.checks,
        next_check_ms: (!found.half.is_parked()).then_some(found.half.next_check_ms),
        born_ms: record.born_timestamp_ms(),
    };
    Some(KeyedHalf { half, keys: property(name::KEYS).filter(|_| sight.reads(real_topic(&record))) })
}

fn parsed<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Refusal> {
    let refusal =
        |error: serde_json::Error| Refusal::new(ResponseCode::INVALID_PARAMETER, format!("the body: {error}"));
    serde_json::from_slice(body).map_err(refusal)
}
