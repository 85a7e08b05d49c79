//! PULL_MESSAGE and LITE_PULL_MESSAGE: reads the messages of one queue directly from the CommitLog,
//! filtered by tag or by properties.
//!
//! ```text
//! checks --> ConsumeQueue units (tag filter) --> log slices (SQL92 filter) --> vectored write
//!   No new message: parked in consumer/long_poll, and run again when woken or timed out.
//!   Apply filters by tag only, so an SQL92 pull that is woken without a match is parked again.
//! ```
//! Every replica serves pulls from its applied state. Only a leader confirmed by a quorum reports
//! that an offset is beyond the end: a lagging replica would make clients reset their offsets.

mod former_position;
pub mod lent_subscription;
pub mod lock;
pub(super) mod named_message;
pub mod offset;
pub mod queue_ends;
pub mod send_back;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_archive::history::Reach;
use ledgermq_broker_clients::group::{Commit, Retries};
use ledgermq_broker_clients::long_poll::{Parking, QueueKey};
use ledgermq_broker_clients::parked::ParkedPull;
use ledgermq_broker_clients::pull_positions::LastPull;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{
    FLAG_COMMIT_OFFSET, FLAG_SUSPEND, PullMessage, PullMessageResponse, status,
};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_state::filter::Filter;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::stats::Batch;
use ledgermq_state::tables::Topic;

use self::former_position::Returner;
use super::admin::reset_offset::check_reset;
use super::parse::header;
use super::permission::require_still_sub;
use super::pop::moves::note_pull;
use crate::connection::answer_budget::{BacklogRoom, copied_bytes};
use crate::connection::empty_body;
use crate::connection::metered::amount_of;
use crate::connection::records::split_records;
use crate::connection::responder::Responder;
use crate::members::MemberLinks;
use crate::reading::checks::{is_early, is_gone, may_consume, queue_of, readable};
use crate::reading::lane::{Lane, store_busy};
use crate::reading::queue::{BYTES_DEFAULT, Messages, Read, ReadRequest, ReadScope, read};
use crate::reading::{filter, from_disk, history};
use crate::replica::Replica;

/// Maximum number of messages in one pull response. Official clients request 32.
pub const MESSAGES_MAX: usize = 1_024;

/// Largest size limit that a client can request for a pull response. A single message may be
/// larger.
pub const BYTES_MAX: usize = 1 << 20;

/// Maximum time that a pull stays parked. Clients request 15 to 20 s and time out after 30 s.
const HOLD_MAX: Duration = Duration::from_secs(60);

/// Bounds in ms on how long a pull of old messages waits for space in the memory budget for
/// responses. The pull waits for its suspend timeout, clamped to these bounds. A pull without a
/// suspend timeout waits for the upper bound.
const ROOM_WAIT_MS: RangeInclusive<i64> = 1_000..=20_000;

/// The state of a pull request while [`serve`] handles it.
struct Pull {
    header: PullMessage,
    responder: Responder,
    pass: Pass,
}

/// The next thing that [`serve`] does for a pull.
enum Step {
    /// Validates the pull, and buffers the offset commit that it carries.
    Check,
    /// Looks in memory for the messages that the pull requests.
    Look(PullSource),
    /// Acts on the result of the search for messages.
    Answer(PullSource, Result<PullOutcome, Refusal>),
    /// Parks the pull, or answers that there is nothing new.
    Park(PullSource),
}

/// The reason why a pull is being run, which decides whether it may be parked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// The pull request has just arrived, and has not waited yet.
    First,
    /// The pull arrived before its topic was applied on this replica, and has waited only for that.
    CaughtUp,
    /// The pull was parked and woken. If no message matches, it may wait again until this deadline.
    Woken(Instant),
    /// The pull must be answered now, and may not be parked again.
    Last,
}

impl Pass {
    /// Whether the pull has not been parked yet.
    fn is_new(self) -> bool {
        matches!(self, Pass::First | Pass::CaughtUp)
    }

    /// Whether a woken pull that found no matching message is parked again. This is true only for
    /// pulls with an SQL92 filter.
    fn waits_on(self, filter: &Filter) -> bool {
        matches!(self, Pass::Woken(until) if filter.sql().is_some() && Instant::now() < until)
    }
}

/// Handles a pull that has just arrived.
pub fn pull(links: &Arc<MemberLinks>, request: &RemotingCommand, responder: Responder) {
    let replica = links.replica();
    replica.log.handle.note_reader();
    match header(request) {
        Ok(header) if lent_subscription::is_needed(replica, &header) => {
            detach(borrow_subscription(Arc::clone(links), Pull { header, responder, pass: Pass::First }));
        }
        Ok(header) => serve(replica, Pull { header, responder, pass: Pass::First }, Step::Check),
        Err(refusal) => responder.refuse(refusal),
    }
}

/// Runs a parked pull again. It is parked once more only if none of the messages that woke it
/// matches.
pub(super) fn run_again(replica: &Arc<Replica>, parked: ParkedPull) {
    let ParkedPull { pull: header, responder, until, .. } = parked;
    match require_still_sub(replica, &responder, &header.topic, &header.consumer_group) {
        Ok(()) => serve(replica, Pull { header, responder, pass: Pass::Woken(until) }, Step::Check),
        Err(refusal) => responder.refuse(refusal),
    }
}

/// Runs the steps of a pull, starting with `step`, until it is answered or parked.
///
/// This function never waits, so a pull that finds its messages in memory needs no task. Work that
/// must wait runs as a task, which goes on with [`resume`].
fn serve(replica: &Arc<Replica>, mut pull: Pull, mut step: Step) {
    let shared = || Arc::clone(replica);
    loop {
        step = match step {
            Step::Check => match check(replica, &pull.header, pull.responder.connection().id()) {
                Err(refusal) if pull.pass == Pass::First && is_early(&refusal) && replica.is_behind() => {
                    return detach(catch_up(shared(), pull));
                }
                Err(refusal) => return refuse_unchecked(replica, pull, refusal),
                Ok(checked) => {
                    let orphaned = &pull.responder.connection().orphaned_pulls;
                    let is_of_deleted_topic = orphaned.take(pull.responder.client(), &pull.header);
                    // The pull that completes a reset must earn trust too.
                    let is_stale = judge_offset(replica, &pull, &checked).is_some();
                    if checked.has_reset(replica, &pull.header.consumer_group) {
                        return detach(follow_reset(shared(), pull, checked));
                    }
                    if is_of_deleted_topic && pull.header.queue_offset > checked.min {
                        let answer = moved(&pull.responder, &checked, checked.min, status::OFFSET_RESET);
                        return pull.responder.send(answer);
                    }
                    if is_stale {
                        return detach(send_to_group_offset(shared(), pull, checked));
                    }
                    if pull.pass.is_new() {
                        commit(replica, &pull.header, &checked, pull.responder.connection().id());
                        note_position(replica, &pull, &checked);
                    }
                    Step::Look(checked)
                }
            },
            Step::Look(checked) => {
                // Readers of the history wait like those of the disk while memory is short.
                let has_room = pull.responder.connection().answers.has_backlog_room();
                let reads = if has_room { ReadScope::WarmOrLent } else { ReadScope::WarmOnly };
                let found = look(replica, &pull.header, &checked, reads);
                Step::Answer(checked, found)
            }
            Step::Answer(_, Err(refusal)) => return pull.responder.refuse(refusal),
            Step::Answer(checked, Ok(found)) => match found {
                PullOutcome::Messages(none)
                    if ends_the_queue(&none, &checked) && pull.pass.waits_on(&checked.filter) =>
                {
                    pull.header.queue_offset = none.next_offset as i64;
                    Step::Park(checked)
                }
                PullOutcome::Messages(messages) => return send_messages(replica, pull, &checked, messages),
                PullOutcome::TooSmall => return send_too_small(pull.responder, checked),
                // The pull may wait long, and must not use up the budget that sends need.
                PullOutcome::Cold | PullOutcome::Remote if !pull.responder.park(replica.clients.pulls.budget()) => {
                    let remark = "[TIMEOUT_CLEAN_QUEUE] too many pulls are waiting on this broker, try again later";
                    return pull.responder.refuse(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
                }
                PullOutcome::Cold => return detach(read_cold(shared(), pull, checked)),
                PullOutcome::Remote if checked.fetches == history::FETCHES_MAX => {
                    return pull.responder.refuse(store_busy());
                }
                PullOutcome::Remote => return detach(fetch_remote(shared(), pull, checked)),
                PullOutcome::Beyond if replica.serves() => return detach(confirm_beyond(shared(), pull, checked)),
                PullOutcome::Beyond | PullOutcome::NothingNew => Step::Park(checked),
            },
            Step::Park(checked) => {
                let Some(missed) = park(replica, pull, &checked) else { return };
                pull = missed;
                Step::Check
            }
        };
    }
}

fn refuse_unchecked(replica: &Replica, pull: Pull, refusal: Refusal) {
    // A follower that rebuilds its state lacks topics in which the offset is right. So does a
    // mirror, which gets its topics late.
    if refusal.code == ResponseCode::TOPIC_NOT_EXIST && replica.serves() && !replica.tables().is_mirror() {
        pull.responder.connection().orphaned_pulls.note(pull.responder.client(), &pull.header);
    }
    pull.responder.refuse(refusal);
}

fn detach(wait: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(wait);
}

/// Goes on with a pull that has waited, once its client has room for a response. Many such pulls
/// can become ready together, and their responses would exceed the limit of unread bytes.
async fn resume(replica: &Arc<Replica>, pull: Pull, step: Step) {
    let connection = Arc::clone(pull.responder.connection());
    connection.respond_in_turn(|| serve(replica, pull, step)).await;
}

/// Runs a pull that has come before its consumer group's first heartbeat.
async fn borrow_subscription(links: Arc<MemberLinks>, mut pull: Pull) {
    lent_subscription::borrow(&links, &mut pull.header).await;
    resume(links.replica(), pull, Step::Check).await;
}

/// Waits until this replica has applied all committed entries, then runs the pull again. One of
/// those entries may create the pull's unknown topic.
async fn catch_up(replica: Arc<Replica>, pull: Pull) {
    replica.catch_up().await;
    resume(&replica, Pull { pass: Pass::CaughtUp, ..pull }, Step::Check).await;
}

/// Handles a pull while its group has a pending offset reset. The offset commit that the pull
/// carries may predate the reset, and is ignored.
async fn follow_reset(replica: Arc<Replica>, pull: Pull, checked: PullSource) {
    let queue = (pull.header.consumer_group.as_str(), &*checked.topic, checked.queue);
    replica.clients.consumers.forget_offset(&pull.header.consumer_group, (checked.topic.key(), checked.queue));
    match check_reset(&replica, queue, pull.header.queue_offset, pull.responder.connection()).await {
        // Another member has completed the reset meanwhile.
        Ok(None) if judge_offset(&replica, &pull, &checked).is_some() => {
            send_to_group_offset(replica, pull, checked).await;
        }
        Ok(None) => resume(&replica, pull, Step::Look(checked)).await,
        Ok(Some(offset)) => {
            let answer = moved(&pull.responder, &checked, offset as i64, status::OFFSET_RESET);
            pull.responder.send(answer);
        }
        Err(refusal) => pull.responder.refuse(refusal),
    }
}

/// Returns the offset to which a pull must go back, if its own offset comes from a deleted topic.
fn judge_offset(replica: &Replica, Pull { header, responder, .. }: &Pull, checked: &PullSource) -> Option<u64> {
    let returner = Returner::of(replica, responder, (&header.consumer_group, &checked.topic, checked.queue))?;
    returner.judge_pull(u64::try_from(header.queue_offset).ok()?)
}

/// Handles a pull whose offset seems to come from a deleted topic. Only a confirmed leader knows
/// the group's latest offset, so the pull is judged again.
async fn send_to_group_offset(replica: Arc<Replica>, pull: Pull, checked: PullSource) {
    if let Err(refusal) = offset::flush_group_offsets(&replica, &pull.header.consumer_group).await {
        return pull.responder.refuse(refusal);
    }
    let Some(group_offset) = judge_offset(&replica, &pull, &checked) else {
        return resume(&replica, pull, Step::Look(checked)).await;
    };
    let answer = moved(&pull.responder, &checked, group_offset as i64, status::OFFSET_RESET);
    pull.responder.send(answer);
}

fn send_messages(replica: &Replica, pull: Pull, checked: &PullSource, mut messages: Messages) {
    let Pull { header, responder, .. } = pull;
    empty_body::make_readable(&mut messages.slices, &responder);
    let (amount, pulled_to) = (amount_of(&messages.slices), Some((checked.queue, messages.next_offset)));
    let batch = Batch { messages: amount.messages, bytes: amount.bytes, pulled_to };
    replica.stats.handed_out(&header.consumer_group, &checked.topic, batch, replica.now_ms());
    if let Some(returner) = Returner::of(replica, &responder, (&header.consumer_group, &checked.topic, checked.queue)) {
        returner.note_reached(messages.next_offset);
    }
    let answer = answer(&messages, &responder, checked);
    responder.send_slices(answer, messages.slices);
}

fn send_too_small(responder: Responder, checked: PullSource) {
    // Read the queue's minimum offset again: retention may have advanced it since the pull was
    // validated.
    let checked = PullSource { min: checked.topic.min_offset(checked.queue) as i64, ..checked };
    // After PULL_OFFSET_MOVED, the push consumers of Go and Java 4 drop the queue for 20 s. A short
    // retention would pass their new offset meanwhile, again and again.
    let answer = if checked.topic.settings().attributes.contains_key(RETENTION_MS) {
        answer(&Messages { slices: Vec::new(), next_offset: checked.min as u64 }, &responder, &checked)
    } else {
        moved(&responder, &checked, checked.min, status::OFFSET_TOO_SMALL)
    };
    responder.send(answer);
}

/// Fetches a pull's messages from the store, and looks again.
async fn fetch_remote(replica: Arc<Replica>, pull: Pull, checked: PullSource) {
    let place = (checked.queue, pull.header.queue_offset as u64);
    match history::fetch(&replica, &checked.topic, place, Reach::Ahead).await {
        Ok(()) => resume(&replica, pull, Step::Look(PullSource { fetches: checked.fetches + 1, ..checked })).await,
        Err(refusal) => pull.responder.refuse(refusal),
    }
}

/// Reads old messages from disk for a pull, once the client's and the node's memory budgets for
/// responses have space for them.
async fn read_cold(replica: Arc<Replica>, pull: Pull, checked: PullSource) {
    let connection = Arc::clone(pull.responder.connection());
    let patience_ms = match pull.header.suspend_timeout_ms {
        ..=0 => *ROOM_WAIT_MS.end(),
        ms => ms.clamp(*ROOM_WAIT_MS.start(), *ROOM_WAIT_MS.end()),
    };
    let room = tokio::select! {
        biased;
        () = connection.closed() => return,
        room = tokio::time::timeout(Duration::from_millis(patience_ms as u64), connection.answers.backlog_room()) => room,
    };
    let Ok(BacklogRoom { connection_turn: _connection_turn, head_of_line }) = room else {
        // Refuse the pull if the client does not long-poll: it would mistake an empty response for
        // the end of the queue.
        if pull.header.sys_flag & FLAG_SUSPEND == 0 {
            let remark =
                "[TIMEOUT_CLEAN_QUEUE] too many reads of old messages are waiting on this broker, try again later";
            return pull.responder.refuse(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
        }
        // An empty response makes the client pull the same offset again, without an error.
        let none = Messages { slices: Vec::new(), next_offset: pull.header.queue_offset as u64 };
        let answer = answer(&none, &pull.responder, &checked);
        return pull.responder.send(answer);
    };
    let disk_turn = Lane::Backlog.turn().await;
    drop(head_of_line);
    let Pull { header, responder, pass } = pull;
    let reader = Arc::clone(&replica);
    let reading = from_disk("a read of old messages", move || {
        let found = look(&reader, &header, &checked, ReadScope::All);
        (header, checked, found)
    });
    let (header, checked, found) = match reading.await {
        Ok(read) => read,
        Err(refusal) => return responder.refuse(refusal),
    };
    let charge = connection.answers.charge(match &found {
        Ok(PullOutcome::Messages(messages)) => messages.slices.iter().map(copied_bytes).sum(),
        _ => 0,
    });
    drop(disk_turn);
    resume(&replica, Pull { header, responder, pass }, Step::Answer(checked, found)).await;
    // The send queue counts the messages now. An earlier release would let the next reader exceed
    // the budget.
    drop(charge);
}

/// Handles a pull beyond the end of the queue on the leader. A quorum must confirm the leadership
/// before the client is told to reset its offset.
async fn confirm_beyond(replica: Arc<Replica>, pull: Pull, checked: PullSource) {
    let confirmed = replica.log.read_barrier().await.is_ok();
    // Read the queue's minimum offset before its end offset, so that the minimum cannot exceed the
    // end.
    let first = checked.topic.min_offset(checked.queue);
    let end = checked.topic.next_offset(checked.queue);
    if confirmed && pull.header.queue_offset > end as i64 {
        let status = if end == 0 { status::NO_MESSAGE_IN_QUEUE } else { status::OFFSET_OVERFLOW_BADLY };
        // An offset beyond the queue's end comes from a deleted topic of the same name, or from
        // before a data loss. Resuming at the end would skip the messages stored since. So use the
        // group's committed offset, or else the first message. Only a group that is new to a
        // trimmed queue goes to its end.
        let (tables, group) = (replica.tables(), &pull.header.consumer_group);
        let is_new_group = tables.former_position(group, checked.topic.name(), checked.queue).is_none();
        let start = if is_new_group && first > 0 { end } else { first };
        let committed = tables.offset(group, checked.topic.key(), checked.queue);
        let next = committed.map_or(start, |offset| offset.clamp(first, end));
        let answer = moved(&pull.responder, &checked, next as i64, status);
        pull.responder.send(answer);
    } else {
        resume(&replica, pull, Step::Park(checked)).await;
    }
}

/// Parks a pull that found nothing or, if it may not wait, responds that there is no message.
/// Returns the pull if a message arrived meanwhile, so that it must run again.
fn park(replica: &Replica, Pull { header: pull, mut responder, pass }: Pull, checked: &PullSource) -> Option<Pull> {
    replica.stats.found_nothing();
    let now = Instant::now();
    let until = match pass {
        pass if pass.is_new() && pull.sys_flag & FLAG_SUSPEND != 0 && !responder.is_oneway() => {
            now + Duration::from_millis(u64::try_from(pull.suspend_timeout_ms).unwrap_or(0)).min(HOLD_MAX)
        }
        Pass::Woken(until) if pass.waits_on(&checked.filter) => until,
        Pass::First | Pass::CaughtUp | Pass::Woken(_) | Pass::Last => now,
    };
    if until <= now || !responder.park(replica.clients.pulls.budget()) {
        nothing_new(&pull, checked, responder);
        return None;
    }
    let key = QueueKey { incarnation: checked.topic.incarnation(), queue_id: pull.queue_id };
    let connection = Arc::clone(responder.connection());
    let wanted = pull.queue_offset;
    note_pull(replica, &pull.consumer_group, &checked.topic, checked.queue);
    let parked = ParkedPull { pull, filter: checked.filter.for_units(), responder, until };
    // Check again after parking: a message that arrived since the search, or the topic's deletion,
    // has not woken this pull.
    let has_missed = || checked.topic.next_offset(checked.queue) as i64 > wanted || is_gone(replica, &checked.topic);
    match replica.clients.pulls.park(None, key, until, &connection, parked, has_missed) {
        Parking::Done(ticket) => wake_for_reset(replica, ticket, checked),
        // The queue changed while the pull was being parked. Run the pull one last time without
        // parking, or a busy queue could keep it looping.
        Parking::Missed(parked) => {
            return Some(Pull { header: parked.pull, responder: parked.responder, pass: Pass::Last });
        }
        Parking::Full(full) => nothing_new(&full.pull, checked, full.responder),
    }
    None
}

/// Wakes a pull that was just parked if its group has a pending offset reset. A reset that was
/// applied just before the parking could not wake it.
fn wake_for_reset(replica: &Replica, ticket: u64, checked: &PullSource) {
    if !replica.tables().has_resets() {
        return;
    }
    replica.clients.pulls.wake_ticket(ticket, |pull| checked.has_reset(replica, pull.group()));
}

fn nothing_new(pull: &PullMessage, checked: &PullSource, responder: Responder) {
    let mut answer = responder.command(ResponseCode::PULL_NOT_FOUND).with_remark(status::OFFSET_OVERFLOW_ONE);
    answer = answer.with_header(&checked.response(pull.queue_offset));
    responder.send(answer);
}

fn moved(responder: &Responder, checked: &PullSource, next: i64, status: &str) -> RemotingCommand {
    responder.command(ResponseCode::PULL_OFFSET_MOVED).with_remark(status).with_header(&checked.response(next))
}

/// The queue and filter from which a validated pull reads.
struct PullSource {
    topic: Arc<Topic>,
    queue: u32,
    filter: Arc<Filter>,
    /// Selects the messages in the retry topic that are meant for this client, if the consumer
    /// group's members have different subscriptions.
    retries: Option<Retries>,
    min: i64,
    /// Number of times that the pull has waited for the store.
    fetches: u8,
}

impl PullSource {
    /// Whether `group` has an offset reset in this queue that no consumer has picked up yet.
    fn has_reset(&self, replica: &Replica, group: &str) -> bool {
        replica.tables().reset(group, self.topic.key(), self.queue).is_some()
    }

    fn response(&self, next_begin_offset: i64) -> PullMessageResponse {
        PullMessageResponse {
            suggest_which_broker_id: 0,
            next_begin_offset,
            min_offset: self.min,
            max_offset: self.topic.next_offset(self.queue) as i64,
            topic_sys_flag: None,
            group_sys_flag: None,
        }
    }
}

/// Validates a pull. Clients may rely on the order of the checks.
fn check(replica: &Arc<Replica>, pull: &PullMessage, connection: u64) -> Result<PullSource, Refusal> {
    let group = may_consume(replica, &pull.consumer_group)?;
    let topic = readable(replica, &pull.topic)?;
    let queue = queue_of(&topic, pull.queue_id)?;
    let broadcast = group.as_ref().is_none_or(|group| group.consume_broadcast_enable);
    let filter = filter::of(replica, pull, connection, broadcast)?;
    let retries = replica.clients.consumers.retries(&pull.consumer_group, &pull.topic, connection);
    let min = topic.min_offset(queue) as i64;
    Ok(PullSource { topic, queue, filter, retries, min, fetches: 0 })
}

/// Buffers the offset commit that a pull carries, if it has one.
fn commit(replica: &Replica, pull: &PullMessage, checked: &PullSource, connection: u64) {
    if pull.sys_flag & FLAG_COMMIT_OFFSET == 0 || !replica.serves() {
        return;
    }
    if let Ok(offset) = u64::try_from(pull.commit_offset)
        && let Commit::Store(offset) =
            offset::of_group(replica, &pull.consumer_group, connection, (&checked.topic, checked.queue), offset)
    {
        replica.buffer_offset(&Arc::from(pull.consumer_group.as_str()), checked.topic.key(), checked.queue, offset);
    }
}

/// Remembers how far a reader has got, unless a stored offset says so.
fn note_position(replica: &Replica, Pull { header, responder, .. }: &Pull, checked: &PullSource) {
    let (group, connection) = (&header.consumer_group, responder.connection());
    let has_offset = replica.tables().offset(group, checked.topic.key(), checked.queue).is_some();
    let is_in_account = has_offset && !replica.clients.consumers.consumption(group).is_some_and(|it| it.broadcasting);
    if is_in_account || names::is_system_group(group) || connection.has_ended() {
        return;
    }
    let offset = header.queue_offset.max(0).unsigned_abs();
    let pull = LastPull { incarnation: checked.topic.incarnation(), queue: checked.queue, offset, at: Instant::now() };
    replica.clients.pull_positions.note(connection.id(), group, pull);
}

/// The result of reading a queue at the requested offset.
enum PullOutcome {
    /// The pull found these matching messages. The list is empty if none of the scanned messages
    /// matched its filter.
    Messages(Messages),
    /// The requested messages may not be in memory, so they must be read on a thread that may block
    /// on the disk.
    Cold,
    /// The requested messages must first be fetched from the store.
    Remote,
    /// The pull finds nothing new: its offset is the next one to be written in the queue.
    NothingNew,
    /// The pull's offset lies beyond the end of the queue: it is greater than the next one to be
    /// written.
    Beyond,
    /// The requested offset is before the queue's first retained message.
    TooSmall,
}

/// Whether the scan reached the end of the queue without a match.
fn ends_the_queue(messages: &Messages, checked: &PullSource) -> bool {
    messages.slices.is_empty() && messages.next_offset == checked.topic.next_offset(checked.queue)
}

fn answer(messages: &Messages, responder: &Responder, checked: &PullSource) -> RemotingCommand {
    let (code, status) = if messages.slices.is_empty() {
        (ResponseCode::PULL_RETRY_IMMEDIATELY, status::NO_MATCHED_MESSAGE)
    } else {
        (ResponseCode::SUCCESS, status::FOUND)
    };
    responder.command(code).with_remark(status).with_header(&checked.response(messages.next_offset as i64))
}

fn look(replica: &Replica, pull: &PullMessage, checked: &PullSource, reads: ReadScope) -> Result<PullOutcome, Refusal> {
    let end = checked.topic.next_offset(checked.queue);
    let from = match u64::try_from(pull.queue_offset) {
        Ok(offset) if (checked.min as u64..end).contains(&offset) => offset,
        Ok(offset) if offset == end && offset >= checked.min as u64 => return Ok(PullOutcome::NothingNew),
        Ok(offset) if offset > end => return Ok(PullOutcome::Beyond),
        _ => return Ok(PullOutcome::TooSmall),
    };
    let wanted = ReadRequest {
        topic: &checked.topic,
        queue: checked.queue,
        filter: &checked.filter,
        from,
        messages_max: usize::try_from(pull.max_msg_nums).unwrap_or(0).clamp(1, MESSAGES_MAX),
        bytes_max: pull
            .max_msg_bytes
            .and_then(|bytes| usize::try_from(bytes).ok())
            .map_or(BYTES_DEFAULT, |bytes| bytes.clamp(1, BYTES_MAX)),
    };
    Ok(match read(replica, &wanted, reads)? {
        Read::Messages(mut messages) => {
            if let Some(retries) = &checked.retries {
                let is_for_others = |record: RecordRef<'_>| !retries.includes(record.properties());
                messages.slices = split_records(messages.slices);
                messages.slices.retain(|record| !RecordRef::decode(record).is_ok_and(is_for_others));
            }
            PullOutcome::Messages(messages)
        }
        Read::Cold => PullOutcome::Cold,
        Read::Remote => PullOutcome::Remote,
        Read::GivenUp => PullOutcome::TooSmall,
    })
}
