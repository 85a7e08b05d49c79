//! LEDGER_PRUNE_GROUPS: lists the unused consumer groups that may be deleted, or deletes some of
//! them.
//!
//! Before a consumer group counts as unused, this handler checks what the replicated state does not
//! show: current members, recent requests, and delayed retries that are not due yet.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use ledgermq_catalogue::Item;
use ledgermq_protocol::delay_levels::DelayLevels;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_protocol::prune::{MAX_LISTED_GROUPS, PruneAnswer, PruneRequest};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{Command, GROUP_USE_LEVEL, NotedChange, PruneGroups, TimerRef};
use ledgermq_state::delay::moves::WaitingMessages;
use ledgermq_state::stamp::{Refusal, check_level};
use ledgermq_state::store::KvError;
use ledgermq_state::wait::Delay;

use crate::connection::responder::Responder;
use crate::connection::ticket::failed;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader, success};
use crate::handler::parse::body;
use crate::reading::from_disk;
use crate::replica::Replica;

/// Maximum number of delayed messages that one request reads to find consumer groups with pending
/// retries.
const TIMERS_READ_MAX: usize = 16_384;

/// Lists or deletes unused consumer groups on the leader, after a quorum has confirmed its
/// leadership. With `used_here`, any replica lists the groups that it has seen in use.
pub async fn prune(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let request: PruneRequest = body(&request)?;
    if request.used_here {
        return answer_from_disk(move || Ok(success().with_body(used_here(&replica, &request).to_json()))).await;
    }
    confirm_leader(&replica).await?;
    Ok(success().with_body(list_or_delete(&replica, request).await?.to_json()))
}

fn used_here(replica: &Replica, request: &PruneRequest) -> PruneAnswer {
    let (cutoff_ms, polling) =
        (replica.log.time_ms().saturating_sub(request.unused_for_ms), replica.clients.polling_groups());
    let groups = replica.tables().groups_after(&request.after, usize::MAX).into_iter();
    let used = groups.filter(|(group, _)| is_used(replica, &polling, group, cutoff_ms));
    PruneAnswer { groups: used.take(MAX_LISTED_GROUPS).map(|(group, _)| (group.to_string(), None)).collect() }
}

fn is_used(replica: &Replica, polling: &HashSet<String>, group: &str, since_ms: u64) -> bool {
    replica.clients.consumers.consumption(group).is_some()
        || polling.contains(group)
        || replica.clients.last_uses.is_used_since(group, since_ms)
}

async fn list_or_delete(replica: &Arc<Replica>, request: PruneRequest) -> Result<PruneAnswer, Refusal> {
    let tables = replica.tables();
    check_level(tables, GROUP_USE_LEVEL)?;
    let PruneRequest { unused_for_ms, after, delete, .. } = request;
    let cutoff_ms = replica.log.time_ms().saturating_sub(unused_for_ms);
    let groups = if delete.is_empty() {
        let page: Vec<_> =
            tables.groups_after(&after, MAX_LISTED_GROUPS).iter().map(|(group, _)| group.to_string()).collect();
        let unused = prunable(replica, page.clone(), cutoff_ms, u64::MAX).await?;
        page.iter().map(|group| (group.clone(), unused.get(group).copied())).collect()
    } else {
        // Search only the delayed retries that were sent back before `cutoff_ms`. The earlier
        // request that listed these groups searched all retries, and a retry added since then would
        // have marked its group as used.
        let due_until_ms = last_retry_due_ms(replica, cutoff_ms);
        let unused: Vec<_> = prunable(replica, delete.clone(), cutoff_ms, due_until_ms).await?.into_keys().collect();
        let prune = |groups| Command::PruneGroups(PruneGroups { groups, cutoff_ms });
        replica.call_for_groups(&unused, prune).await.map_err(|failure| failed(failure, replica.identity()))?;
        note_deletions(replica, &unused).await?;
        delete.into_iter().filter(|group| tables.group(group).is_some()).map(|group| (group, None)).collect()
    };
    Ok(PruneAnswer { groups })
}

/// Tells the catalogue of the pruned groups that it has. It would otherwise create them again.
async fn note_deletions(replica: &Replica, groups: &[String]) -> Result<(), Refusal> {
    let tables = replica.tables();
    let gone = groups.iter().filter(|group| tables.group(group).is_none());
    let keys = gone.map(|group| Item::ConsumerGroup(group.clone()).key());
    let keys: Vec<_> = keys.filter(|key| tables.catalogue_row(key).is_some()).collect();
    let note = |items| Command::NotedChange(NotedChange { items, ..NotedChange::default() });
    replica.call_for_groups(&keys, note).await.map_err(|failure| failed(failure, replica.identity()))
}

/// Returns those of `groups` that may be deleted, each with the time since which it has been
/// unused.
async fn prunable(
    replica: &Arc<Replica>,
    groups: Vec<String>,
    cutoff_ms: u64,
    due_until_ms: u64,
) -> Result<BTreeMap<String, u64>, Refusal> {
    let replica = Arc::clone(replica);
    let search = move || {
        let retries = WaitingRetries::find(&replica.applied.waiting, due_until_ms)
            .map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
        let (tables, polling) = (replica.tables(), replica.clients.polling_groups());
        let judge = |group: String| {
            let since_ms = tables.unused_since_ms(&group)?;
            let goes = !is_used(&replica, &polling, &group, since_ms)
                && !retries.may_wait_for(&group, last_retry_due_ms(&replica, since_ms))
                && tables.is_prunable(&group, cutoff_ms);
            goes.then_some((group, since_ms))
        };
        Ok(groups.into_iter().filter_map(judge).collect())
    };
    from_disk("a search for unused groups", search).await?
}

/// Returns the latest possible due time of a retry for a consumer group that has been unused since
/// `unused_since_ms`. Such a retry was sent back before that time, and waits at most the longest
/// delay level.
fn last_retry_due_ms(replica: &Replica, unused_since_ms: u64) -> u64 {
    // The retry may be older than a change to a list of shorter levels.
    let longest_ms = replica.config().delay_levels().longest_ms().max(DelayLevels::default().longest_ms());
    Delay::After(longest_ms).due_ms(unused_since_ms)
}

/// The consumer groups that have delayed retry messages which have not reached the group's retry
/// topic yet.
#[derive(Default)]
struct WaitingRetries {
    groups: BTreeSet<String>,
    /// The due time at which the search of delayed messages stopped early. Any group may have
    /// retries that are due from then on.
    unknown_from_ms: Option<u64>,
}

impl WaitingRetries {
    fn find(waiting: &WaitingMessages, due_until_ms: u64) -> Result<Self, KvError> {
        let (mut found, mut read) = (Self::default(), 0);
        waiting.rows.each_due(TimerRef::default(), &mut |timer, place| {
            if timer.due_ms > due_until_ms {
                return ControlFlow::Break(());
            }
            read += 1;
            let bytes = waiting.record(names::TIMER_TOPIC, place).filter(|_| read < TIMERS_READ_MAX);
            let Some(record) = bytes.as_deref().and_then(|bytes| RecordRef::decode(bytes).ok()) else {
                found.unknown_from_ms = Some(timer.due_ms);
                return ControlFlow::Break(());
            };
            let group = properties::get(record.properties(), name::REAL_TOPIC).and_then(names::topic_group);
            found.groups.extend(group.map(str::to_owned));
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// Whether `group` may have a waiting retry, if none of its retries is due after `last_due_ms`.
    fn may_wait_for(&self, group: &str, last_due_ms: u64) -> bool {
        self.groups.contains(group) || self.unknown_from_ms.is_some_and(|from_ms| from_ms <= last_due_ms)
    }
}
