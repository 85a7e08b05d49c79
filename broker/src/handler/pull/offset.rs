//! QUERY_CONSUMER_OFFSET and UPDATE_CONSUMER_OFFSET: the offset at which a consumer group resumes
//! in a queue.
//!
//! Offset commits are commands in the Raft log. The last one wins, even if it moves the offset
//! back, except while an offset reset is pending (`handler/admin/reset_offset`). One-way commits
//! are buffered and proposed together; a commit that expects a response is proposed at once.
//!
//! An offset query waits until its group's earlier commits are applied and a quorum has confirmed
//! the leader. So it never returns a stale offset.

use std::sync::Arc;

use ledgermq_broker_clients::group::Commit;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::offset::{OffsetResponse, QueryConsumerOffset, UpdateConsumerOffset};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{Command, CommitOffsets, OffsetCommit};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::{GroupQueue, GroupTopic, Topic};

use super::former_position::Returner;
use crate::connection::Connection;
use crate::connection::responder::Responder;
use crate::connection::ticket::failed;
use crate::handler::answer::{Handled, committed, confirm_leader, require_leader, success};
use crate::handler::parse::{check_group, header};
use crate::handler::pop::start;
use crate::replica::{Replica, commits};

/// Responds with a group's offset in a queue.
pub async fn query(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    let query: QueryConsumerOffset = header(&request)?;
    let connection = responder.connection();
    flush_group_offsets(&replica, &query.consumer_group).await?;
    let topic = replica.tables().topic(&query.topic);
    let mut of_cohort = None;
    if let (Some(topic), Ok(queue)) = (&topic, u32::try_from(query.queue_id)) {
        if replica.tables().reset(&query.consumer_group, topic.key(), queue).is_some() {
            replica.clients.consumers.forget_offset(&query.consumer_group, (topic.key(), queue));
        }
        note_reset_notice(&replica, &query.consumer_group, topic, queue, connection);
        of_cohort = replica.clients.consumers.offset(&query.consumer_group, connection.id(), (topic.key(), queue));
    }
    let offset = match of_cohort {
        None => stored_or_start(&replica, &query, topic.as_deref()).await,
        known => known,
    };
    let offset = offset.ok_or_else(|| {
        let remark =
            format!("group {} has no offset for queue {} of {}", query.consumer_group, query.queue_id, query.topic);
        Refusal::new(ResponseCode::QUERY_NOT_FOUND, remark)
    })?;
    Ok(success().with_header(&OffsetResponse { offset: offset as i64 }))
}

/// Waits until the group's earlier commits are applied and a quorum has confirmed this leader.
pub(crate) async fn flush_group_offsets(replica: &Replica, group: &str) -> Result<(), Refusal> {
    commits::settle(replica, group).await.map_err(|failure| failed(failure, replica.identity()))?;
    confirm_leader(replica).await
}

/// Returns the committed offset. If the group has none, returns where it starts.
async fn stored_or_start(replica: &Arc<Replica>, query: &QueryConsumerOffset, topic: Option<&Topic>) -> Option<u64> {
    let topic = topic?;
    let queue = u32::try_from(query.queue_id).ok()?;
    if let Some(offset) = replica.tables().offset(&query.consumer_group, topic.key(), queue) {
        return Some(offset);
    }
    if query.set_zero_if_not_found == Some(false) {
        return None;
    }
    // Boxing this rare work keeps the task of every other query small.
    Box::pin(start::of_pulling(replica, &query.consumer_group, topic, queue)).await
}

/// Decides which offset is stored for the consumer group when one member commits `offset`. It
/// differs from `offset` only while the group's members have different subscriptions.
pub(crate) fn of_group(
    replica: &Replica,
    group: &str,
    connection: u64,
    (topic, queue): (&Topic, u32),
    offset: u64,
) -> Commit {
    // While an offset reset is pending, this commit may predate the reset. So keep it out of the
    // offsets that are tracked separately for members with different subscriptions.
    if queue >= topic.queue_count() || replica.tables().reset(group, topic.key(), queue).is_some() {
        return Commit::Store(offset);
    }
    replica.clients.consumers.commit(group, connection, (topic.key(), queue), offset)
}

/// Handles an offset commit. A one-way commit is buffered briefly; any other is answered once it is
/// committed to the log. The proposal is made on the connection's task, so that commits enter the
/// log in the order of their arrival.
pub fn update(replica: &Arc<Replica>, request: &RemotingCommand, responder: Responder) {
    let (update, topic) = match checked(replica, request) {
        Ok(checked) => checked,
        Err(refusal) => return responder.refuse(refusal),
    };
    let (group, queue) = (update.consumer_group, update.queue_id as u32);
    let returner = Returner::of(replica, &responder, (&group, &topic, queue));
    let is_stale = returner.is_some_and(|it| it.is_stale_commit(update.commit_offset as u64));
    if is_stale && !is_tool(replica, &group, request, &responder) {
        return responder.respond(Ok(success()));
    }
    let offset =
        match of_group(replica, &group, responder.connection().id(), (&topic, queue), update.commit_offset as u64) {
            Commit::Store(offset) => offset,
            Commit::Wait => return responder.respond(Ok(success())),
            Commit::Stranger => {
                let remark = format!(
                    "the members of group {group} subscribe differently, so only a member that has sent a heartbeat to \
                 this broker may commit offsets"
                );
                return responder.refuse(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
            }
        };
    let commit = OffsetCommit { group, topic: update.topic, incarnation: topic.incarnation(), queue, offset };
    if responder.is_oneway() {
        replica.buffer_offset(&Arc::from(commit.group), topic.key(), commit.queue, commit.offset);
        return;
    }
    // A normal offset commit would be ignored while a reset is pending, and cannot move the offset
    // back in POP mode. In both cases, turn an admin tool's commit into an offset reset.
    let waits = replica.tables().reset(&commit.group, topic.key(), commit.queue).is_some();
    let of = GroupTopic { group: commit.group.as_str().into(), topic: topic.key().clone() };
    let is_reset = (waits || replica.tables().mode(&of).is_some_and(|mode| mode.pops))
        && is_tool(replica, &commit.group, request, &responder);
    let waiting = {
        let mut offsets = replica.log.offsets.lock();
        offsets.forget(&commit.group, topic.key(), commit.queue);
        let commit = CommitOffsets { offsets: vec![commit] };
        let command = if is_reset { Command::ResetOffsets(commit) } else { Command::CommitOffsets(commit) };
        commits::propose(replica, command)
    };
    let replica = Arc::clone(replica);
    tokio::spawn(async move { responder.respond(committed(&replica, waiting.outcome().await).map(|_| success())) });
}

/// Whether a commit comes from one of RocketMQ's admin tools. These are Java clients that wait for
/// a response; Java consumers commit one-way. Clients in other languages never count as tools,
/// because they may be consumers that this leader does not know yet.
fn is_tool(replica: &Replica, group: &str, request: &RemotingCommand, responder: &Responder) -> bool {
    request.language == Language::Java
        && !responder.is_oneway()
        && responder.forwarded().is_none()
        && !replica.clients.consumers.is_member(group, responder.connection().id())
}

fn checked(replica: &Replica, request: &RemotingCommand) -> Result<(UpdateConsumerOffset, Arc<Topic>), Refusal> {
    // This replica's topics may be out of date, so only the leader validates the commit.
    require_leader(replica)?;
    let update: UpdateConsumerOffset = header(request)?;
    check_group(&update.consumer_group)?;
    replica.note_use(&update.consumer_group);
    let Some(topic) = replica.tables().topic(&update.topic) else {
        let remark = format!("topic {} does not exist", update.topic);
        return Err(Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark));
    };
    if update.queue_id < 0 || update.commit_offset < 0 {
        let remark = format!("queue id {} or offset {} is negative", update.queue_id, update.commit_offset);
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    Ok((update, topic))
}

/// If an offset reset is pending for the queue, records that this connection has learned the new
/// offset from its offset query.
fn note_reset_notice(replica: &Replica, group: &str, topic: &Topic, queue: u32, connection: &Connection) {
    if let Some(offset) = replica.tables().reset(group, topic.key(), queue) {
        let key = GroupQueue { group: group.into(), topic: topic.key().clone(), queue };
        replica.clients.reset_notices.tell(replica.role().term, &key, offset, connection.socket_id);
    }
}
