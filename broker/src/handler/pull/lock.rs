//! LOCK_BATCH_MQ and UNLOCK_BATCH_MQ: exclusive locks on queues, for orderly consumers.
//!
//! Taking a queue lock is a command in the Raft log, so later leaders know the lock and a deposed
//! leader cannot grant one. Applying the command decides which client gets the lock, and the
//! handler reads the result. A client renews its locks every 20 s and stops using one that is 30 s
//! old. Other clients can take a lock after [`LEASE_MS`].

use std::sync::Arc;

use ledgermq_protocol::json::Body;
use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::lock::{LockBatchRequest, LockBatchResponse};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{
    Command, LOCK_CLIENT_LEN_MAX, LOCKS_PER_COMMAND_MAX, LockQueues, QueueOfTopic, UnlockQueues,
};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::GroupQueue;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out, require_leader, success};
use crate::handler::parse::body;
use crate::replica::Replica;

/// How long a queue lock lasts without renewal. This is RocketMQ's value, twice the time for which
/// its clients trust a lock.
pub const LEASE_MS: u64 = 60_000;

/// Tries to lock the requested queues, and responds with those that the client now holds.
pub async fn lock(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let asked = checked(&request)?;
    // The topics of any other member may be out of date.
    require_leader(&replica)?;
    replica.catch_up().await;
    let mut held = LockBatchResponse::default();
    for wanted in known(&replica, &asked).chunks(LOCKS_PER_COMMAND_MAX) {
        let command = Command::LockQueues(LockQueues {
            group: asked.consumer_group.clone(),
            client_id: asked.client_id.clone(),
            // `at_ms` is filled in with the leader's time when the command is proposed.
            at_ms: 0,
            lease_ms: LEASE_MS,
            queues: wanted.iter().map(RequestedQueue::queue).collect(),
        });
        let index = carry_out(&replica, command).await?;
        if replica.tables().applied_index() < index {
            let remark = "the lock request is committed but not applied yet: try again";
            return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
        }
        let is_held = |wanted: &&RequestedQueue<'_>| {
            let holder = replica.tables().lock(&wanted.key);
            holder.is_some_and(|holder| *holder.client_id == *asked.client_id)
        };
        held.lock_ok_mq_set.extend(wanted.iter().filter(is_held).map(|wanted| wanted.asked.clone()));
    }
    Ok(success().with_body(held.to_json()))
}

/// Unlocks those of the requested queues that the client holds.
pub async fn unlock(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let asked = checked(&request)?;
    // The topics of any other member may be out of date.
    require_leader(&replica)?;
    for held in known(&replica, &asked).chunks(LOCKS_PER_COMMAND_MAX) {
        let command = Command::UnlockQueues(UnlockQueues {
            group: asked.consumer_group.clone(),
            client_id: asked.client_id.clone(),
            queues: held.iter().map(RequestedQueue::queue).collect(),
        });
        carry_out(&replica, command).await?;
    }
    Ok(success())
}

fn checked(request: &RemotingCommand) -> Result<LockBatchRequest, Refusal> {
    let asked: LockBatchRequest = body(request)?;
    let illegal = |remark: String| Refusal::new(ResponseCode::INVALID_PARAMETER, remark);
    names::check_group(&asked.consumer_group).map_err(|error| illegal(error.to_string()))?;
    if !(1..=LOCK_CLIENT_LEN_MAX).contains(&asked.client_id.len()) {
        let len = asked.client_id.len();
        return Err(illegal(format!(
            "clientId of {len} bytes is invalid: it must have 1 to {LOCK_CLIENT_LEN_MAX} bytes"
        )));
    }
    Ok(asked)
}

/// A queue of this broker, both as the request names it and as the key of its lock.
struct RequestedQueue<'a> {
    asked: &'a MessageQueue,
    key: GroupQueue,
}

impl RequestedQueue<'_> {
    fn queue(&self) -> QueueOfTopic {
        let GroupQueue { topic, queue, .. } = &self.key;
        QueueOfTopic { topic: topic.name.to_string(), incarnation: topic.incarnation, queue: *queue }
    }
}

/// Returns the requested queues that exist in this replica's applied state. Other queues cannot be
/// locked.
fn known<'a>(replica: &Replica, asked: &'a LockBatchRequest) -> Vec<RequestedQueue<'a>> {
    let group: Arc<str> = asked.consumer_group.as_str().into();
    let of_broker = asked.mq_set.iter().filter(|queue| queue.broker_name == replica.identity().broker_name);
    let found = of_broker.filter_map(|asked| {
        let topic = replica.tables().topic(&asked.topic)?;
        let queue = u32::try_from(asked.queue_id).ok().filter(|queue| *queue < topic.queue_count())?;
        Some(RequestedQueue { asked, key: GroupQueue { group: group.clone(), topic: topic.key().clone(), queue } })
    });
    found.collect()
}
