//! LEDGER_RESET_OFFSETS, for `ledgermq admin offset`: resets offsets as [`super::reset_offset`]
//! does, to a time, an offset or a message. Supports a dry run.

use std::sync::Arc;

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::ResetOffset;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::{GroupQueue, Statement, reset_keeps_pops};
use serde::{Deserialize, Serialize};

use super::reset_offset::{Target, Targets, carry_out, targets};
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::pull::offset::flush_group_offsets;
use crate::reading::from_disk;
use crate::replica::Replica;

/// The body of a LEDGER_RESET_OFFSETS request.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResetRequest {
    /// The topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// Resets every queue to its first message stored at or after this time, in ms since 1970. A
    /// negative value means the end of the queue.
    time_ms: Option<i64>,
    /// An exact offset for one queue, which overrides `time_ms` there. Without `time_ms`, only this
    /// queue is reset.
    queue: Option<QueueOffset>,
    /// Whether to report the changes without making them.
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
struct QueueOffset {
    id: u32,
    offset: u64,
}

/// The body of the response to LEDGER_RESET_OFFSETS.
#[derive(Debug, Serialize)]
struct Resets {
    queues: Vec<Reset>,
}

/// The change to one queue's offset.
#[derive(Debug, Serialize)]
struct Reset {
    queue: u32,
    /// The consumer group's offset before the reset, at least the queue's minimum offset. `None`
    /// means that the consumer group had no offset, and skips no message that it is owed.
    from: Option<u64>,
    to: u64,
    /// The offset after the queue's last message.
    end: u64,
    #[serde(flatten)]
    unacknowledged: Option<Unacknowledged>,
}

/// The effect of a reset on a queue that has popped, unacknowledged messages.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Unacknowledged {
    /// The first message that the group had not consumed before the reset.
    first_unconsumed: u64,
    /// Number of popped, unacknowledged messages before both offsets that never come again.
    dropped: u64,
    /// Number of popped, unacknowledged messages before `to` that still come again.
    kept: u64,
}

impl Reset {
    fn of(replica: &Replica, group: &str, account: Option<&Statement>, targets: &Targets, (queue, to): Target) -> Self {
        let (tables, topic) = (replica.tables(), &targets.topic);
        let from = tables.offset(group, topic.key(), queue);
        let key = GroupQueue { group: group.into(), topic: topic.key().clone(), queue };
        let before = tables.unacknowledged_before(&key, to.min(from.unwrap_or(to)));
        let keeps = reset_keeps_pops(tables.level(), from, to, targets.skipping.contains(&queue));
        let (kept, dropped) = if keeps { (before, 0) } else { (0, before) };
        let first = tables.first_unconsumed(group, topic.key(), queue).filter(|first| Some(*first) != from);
        let unacknowledged = first.map(|first_unconsumed| Unacknowledged { first_unconsumed, dropped, kept });
        // An account also waits for the messages of a queue in which the group has no offset.
        let first_skipped = account.and_then(|account| account.consumed_end(queue)).filter(|first| *first < to);
        let from = from.or(first_skipped).map(|from| from.max(topic.min_offset(queue)));
        Reset { queue, from, to, end: topic.next_offset(queue), unacknowledged }
    }
}

/// Resets the offsets, unless this is a dry run, and responds with the change for each queue.
pub async fn reset_offsets(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let asked = parse(&request)?;
    flush_group_offsets(&replica, &asked.group).await?;
    let (for_targets, target_of) = (Arc::clone(&replica), asked.clone());
    let targets = from_disk("a reset of offsets", move || find(&for_targets, &target_of)).await??;
    let (tables, group) = (replica.tables(), asked.group.as_str().into());
    let account =
        tables.readers(targets.topic.key()).contains(&group).then(|| tables.statement(&group, &targets.topic, 0));
    let of_queue = |target: &Target| Reset::of(&replica, &group, account.as_ref(), &targets, *target);
    let resets = Resets { queues: targets.all.iter().map(of_queue).collect() };
    if !asked.dry_run {
        carry_out(&replica, &by_time(&asked, asked.time_ms.unwrap_or(0)), &targets).await?;
    }
    Ok(success().with_body(serde_json::to_vec(&resets).expect("numbers serialize to JSON")))
}

/// Parses the body of the request.
pub fn parse(request: &RemotingCommand) -> Result<ResetRequest, Refusal> {
    serde_json::from_slice(&request.body)
        .map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, format!("the body cannot be read: {error}")))
}

fn find(replica: &Replica, asked: &ResetRequest) -> Result<Targets, Refusal> {
    let of_queue = |queue: QueueOffset| {
        let exactly = ResetOffset {
            queue_id: i32::try_from(queue.id).ok(),
            offset: i64::try_from(queue.offset).ok(),
            ..by_time(asked, 0)
        };
        if exactly.queue_id.is_none() || exactly.offset.is_none() {
            return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, "queue or offset is out of range"));
        }
        targets(replica, &exactly)
    };
    match (asked.time_ms, asked.queue) {
        (None, None) => Err(Refusal::new(
            ResponseCode::INVALID_PARAMETER,
            "the reset needs a time or a queue offset, but the request has neither",
        )),
        (None, Some(queue)) => of_queue(queue),
        (Some(time_ms), None) => targets(replica, &by_time(asked, time_ms)),
        (Some(time_ms), Some(queue)) => {
            let mut all = targets(replica, &by_time(asked, time_ms))?;
            let exact = of_queue(queue)?;
            for (_, offset) in all.all.iter_mut().chain(&mut all.moved).filter(|(id, _)| *id == queue.id) {
                *offset = exact.all[0].1;
            }
            all.skipping.extend(exact.skipping);
            Ok(all)
        }
    }
}

fn by_time(asked: &ResetRequest, timestamp_ms: i64) -> ResetOffset {
    let ResetRequest { topic, group, .. } = asked.clone();
    ResetOffset { topic, group, timestamp_ms, force: Some(true), queue_id: None, offset: None }
}
