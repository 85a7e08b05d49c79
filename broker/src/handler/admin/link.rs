//! The requests LEDGER_LINK_*: the Raft group's side of a link (docs/internals/link.md). The
//! process that reads RocketMQ sends these requests.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::BytesMut;
use ledgermq_dledger::Outcome;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::link::{LinkStatus, PromotionMark, QueueOffset, Stage, Step, WaitingRef};
use ledgermq_protocol::message::record::{self, Message, RecordRef, Records};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{
    LinkRow, OffsetCommit, QueueStart, SOURCE_PLACE_LEVEL, SetLink, SourceRun, TIMERS_PER_COMMAND_MAX, TimerRef,
};
use ledgermq_state::stamp::{Answer, Item, LinkItem, Refusal, unreadable};
use ledgermq_state::wait::TIMER_QUEUE;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, committed, confirm_leader, success};
use crate::handler::parse::bad_body;
use crate::reading::checks::topic_named;
use crate::reading::from_disk;
use crate::replica::Replica;

/// Size up to which a step should fill up with records. A look-up by id reads a whole log entry.
const RECORDS_BYTES_MAX: usize = 1 << 20;

/// Responds with the link's state.
pub async fn status(replica: Arc<Replica>, _: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let (tables, payload_max) = (replica.tables(), replica.log.handle.reader().layout().max_payload_len());
    let next_offset = |topic| tables.topic(topic).map_or(0, |topic| topic.next_offset(TIMER_QUEUE));
    let status = LinkStatus {
        state: tables.link().map(|link| link.state()),
        last_store_ms: tables.last_store_ms(),
        waiting: tables.waiting().timers + tables.waiting().halves,
        next_timer_offset: next_offset(names::TIMER_TOPIC),
        next_half_offset: next_offset(names::HALF_TOPIC),
        records_bytes_max: RECORDS_BYTES_MAX.min(payload_max / 2),
    };
    Ok(success().with_body(status.to_json()))
}

/// Proposes a step without records, and responds after the replica has applied the step.
pub async fn step(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let (Step { mut state, starts, offsets, drops_waiting, ended }, records) =
        Step::decode(&request.body).map_err(bad_body)?;
    // A new leader may not have applied the step before this one.
    replica.catch_up().await;
    // The audit trail and the check for a full disk go by the request code.
    let keeps_mirror = state.stage.copies() && replica.tables().is_mirror();
    if request.code == code::LEDGER_LINK_COPY && !keeps_mirror {
        return Err(invalid("the link is in another stage: see `ledgermq admin link status`".to_owned()));
    }
    if !records.is_empty() {
        return Err(invalid("only LEDGER_LINK_RECORDS takes records".to_owned()));
    }
    state.progress.promoted = promotion_mark(&replica, state.stage);
    let commit = |(group, QueueOffset { topic, queue, offset })| {
        Ok(OffsetCommit { group, incarnation: topic_named(&replica, &topic)?.incarnation(), topic, queue, offset })
    };
    let start = |QueueOffset { topic, queue, offset }| QueueStart { topic, queue, offset };
    let set = SetLink {
        link: LinkRow::from(&state),
        starts: starts.into_iter().map(start).collect(),
        offsets: offsets.into_iter().map(commit).collect::<Result<_, Refusal>>()?,
        dropped: if drops_waiting { first_waiting(&replica).await? } else { waiting_at(&replica, ended).await? },
        sources: Vec::new(),
    };
    let outcome = replica.log.call_item(Item::Link(Box::new(LinkItem::new(set, BytesMut::new()))));
    applied(&replica, outcome).await
}

/// Returns the mark for a step into `stage`. The mark is part of the promotion's own log entry, so
/// no leader's retention can see a promoted group without it.
fn promotion_mark(replica: &Replica, stage: Stage) -> Option<PromotionMark> {
    let tables = replica.tables();
    if stage != Stage::Promoted {
        None
    } else if tables.link().is_some_and(|link| link.stage() == Stage::Promoted) {
        tables.promoted()
    } else {
        // Retention goes by the majority's time, which may be ahead of this node's.
        let at_ms = replica.log.time_ms().max(replica.log.clock.reached_ms().unwrap_or(0));
        Some(PromotionMark { at_ms, position: tables.applied().end().0, set_back_ms: tables.set_back_ms() })
    }
}

/// Proposes a step with records before the next request is read, so that the steps of a connection
/// keep their order. Responds after the replica has applied the step.
pub fn records(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) -> impl Future<Output = ()> {
    let outcome = records_item(&replica, &request.body).map(|item| replica.log.call_item(item));
    async move {
        match outcome {
            Ok(outcome) => responder.respond(applied(&replica, outcome).await),
            Err(refusal) => responder.refuse(refusal),
        }
    }
}

fn records_item(replica: &Replica, body: &[u8]) -> Result<Item, Refusal> {
    let (step, records) = Step::decode(body).map_err(bad_body)?;
    let sources = if replica.tables().level() >= SOURCE_PLACE_LEVEL { places_at_source(records) } else { Vec::new() };
    let set = SetLink { link: LinkRow::from(&step.state), sources, ..SetLink::default() };
    if records.is_empty() || step != Step::to(step.state.clone()) {
        return Err(invalid("LEDGER_LINK_RECORDS takes records, and nothing else".to_owned()));
    }
    Ok(Item::Link(Box::new(LinkItem::new(set, stored_here(replica, records)?))))
}

async fn applied(replica: &Replica, outcome: impl Future<Output = Outcome<Answer>>) -> Handled {
    replica.applied.reach(committed(replica, outcome.await)?).await;
    Ok(success())
}

/// Returns where the source has stored each of the records. A step with delayed or half messages
/// gets no places, because the link has made those records itself.
fn places_at_source(records: &[u8]) -> Vec<SourceRun> {
    let records = Vec::from_iter(Records::new(records).map_while(Result::ok));
    if records.iter().any(|record| names::is_waiting_topic(record.topic())) {
        return Vec::new();
    }
    let run = |records: &[RecordRef<'_>]| SourceRun {
        store_host: records[0].store_host().to_string(),
        positions: records.iter().map(|record| record.physical_offset() as u64).collect(),
    };
    records.chunk_by(|it, next| it.store_host() == next.store_host()).map(run).collect()
}

/// Returns the records with this node as their store host, which is part of a message's offset id.
fn stored_here(replica: &Replica, records: &[u8]) -> Result<BytesMut, Refusal> {
    let (store_host, mut stored) = (replica.identity().store_host.get(), BytesMut::with_capacity(records.len()));
    for record in Records::new(records) {
        let record = record.map_err(|error| invalid(error.to_string()))?;
        if !record.body_is_intact() {
            let (topic, queue, offset) = (record.topic(), record.queue_id(), record.queue_offset());
            return Err(invalid(format!("the body at offset {offset} of {topic}/{queue} does not match its checksum")));
        }
        let (at, message) = (stored.len(), Message { store_host, ..record.message() });
        record::encode_with_crc(&message, record.stored_body_crc(), &mut stored)
            .map_err(|error| invalid(error.to_string()))?;
        record::patch(&mut stored[at..], record.queue_offset(), 0, record.store_timestamp_ms());
    }
    Ok(stored)
}

/// Returns as many delayed and half messages as one command can delete.
async fn first_waiting(replica: &Replica) -> Result<Vec<TimerRef>, Refusal> {
    let (rows, mut timers) = (replica.applied.waiting.rows.clone(), Vec::new());
    let read = move || {
        let visited = rows.each_place(0, &mut |_, timer| {
            timers.push(timer);
            if timers.len() < TIMERS_PER_COMMAND_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        visited.map(|()| timers)
    };
    from_disk("a list of waiting messages", read).await?.map_err(|error| unreadable(&error))
}

/// Returns the ids of the waiting messages at these offsets. A mirror never moves such a message,
/// so its present position is its first.
async fn waiting_at(replica: &Arc<Replica>, named: Vec<WaitingRef>) -> Result<Vec<TimerRef>, Refusal> {
    if named.is_empty() {
        return Ok(Vec::new());
    }
    let replica = Arc::clone(replica);
    let find = move |WaitingRef { due_ms, offset }| {
        let topic = topic_named(&replica, if due_ms == 0 { names::HALF_TOPIC } else { names::TIMER_TOPIC })?;
        let unit = replica.applied.queues.read(&topic, TIMER_QUEUE, offset, 1)?.pop();
        let unit = unit.ok_or_else(|| invalid(format!("topic {} has no offset {offset}", topic.name())))?;
        Ok(TimerRef { due_ms, first_pos: unit.physical_offset })
    };
    from_disk("a search for waiting messages", move || named.into_iter().map(find).collect()).await?
}

/// Describes a link that keeps clients out, for `admin health`.
pub(crate) fn problem(replica: &Replica) -> Option<String> {
    let state = replica.tables().link().filter(|link| !link.stage().serves_clients())?.state();
    let (source, progress, now_ms) = (state.progress.source.join(","), &state.progress, replica.log.time_ms());
    let how = match (state.stage, &progress.problem, progress.lag_seconds(now_ms)) {
        (Stage::Aborting, ..) => "its copy is half deleted: run `ledgermq admin link abort`".to_owned(),
        (Stage::Fenced, ..) => {
            "RocketMQ is fenced: if this lasts, run `ledgermq admin link relay` or `link abort`".to_owned()
        }
        (Stage::Relay, ..) if progress.is_silent(now_ms) => {
            "its relay is silent: if that process has ended, run `ledgermq admin link relay` or `link abort`".to_owned()
        }
        (_, Some(problem), _) => format!("its copy has stopped: {problem}"),
        (_, None, None) => "its copy has not begun".to_owned(),
        (_, None, Some(lag_seconds)) => format!(
            "its copy has {} MiB, lacks {} MiB, and is {lag_seconds} s behind",
            progress.bytes >> 20,
            progress.remaining_bytes.div_ceil(1 << 20)
        ),
    };
    Some(format!("the Raft group mirrors RocketMQ at {source} and serves no clients; {how}"))
}

fn invalid(remark: String) -> Refusal {
    Refusal::new(ResponseCode::INVALID_PARAMETER, remark)
}
