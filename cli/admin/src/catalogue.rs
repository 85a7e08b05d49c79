//! The one way of a change of settings, consumer groups and topics.
//!
//! ```text
//! survey --> plan --> order, with an id and the survey's version --> outcome for each Raft group
//! ```
//! One node carries an order out. It also reaches the Raft groups that are down, or are added
//! later.

mod older;
mod survey;
mod unlisted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ledgermq_catalogue::Planned;
pub use ledgermq_catalogue::{Entry, Item, Order, Outcome, Refused, Value};
use ledgermq_client::{CallError, Cause};
use ledgermq_net::wait::Wait;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::topic::TopicConfig;
use tokio::time::sleep;

pub use self::older::OWN;
pub use self::survey::{Survey, survey};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Number of times that one order is sent, if its nodes do not answer.
const ATTEMPTS_MAX: usize = 4;

/// Number of plans for one change, if other changes keep coming first.
pub(crate) const PLANS_MAX: usize = 32;

/// Number of deletions in one order. Each order may wait for the lease of a silent Raft group.
const DELETIONS_MAX: usize = 1_000;

/// Time for which a reader waits for the catalogue of a new cluster.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause before an order is sent or planned again.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// Returns a topic's settings by Raft group, or `None` if no catalogue is within reach.
pub async fn topic(cluster: &Cluster, name: &str) -> Result<Option<BTreeMap<String, TopicConfig>>> {
    Ok(survey(cluster, &[name.to_owned()]).await?.copies_of(name))
}

/// Returns all entries of the catalogue. None of them is older than the survey.
pub async fn entries(cluster: &Cluster) -> Result<(Survey, BTreeMap<Item, Entry>)> {
    let mut wait = Wait::up_to(FOUNDING_TIMEOUT, "the catalogue");
    let survey = loop {
        let survey = survey(cluster, &[]).await?;
        // A new cluster serves a moment before it has founded its catalogue.
        if survey.topics.is_some() || !survey.checks_orders() || wait.pause().await.is_err() {
            break survey;
        }
    };
    let Some(node) = survey.node.as_deref().filter(|_| survey.topics.is_some()) else { return Err(Error::NoCatalogue) };
    let (mut entries, mut next) = (BTreeMap::new(), Some(String::new()));
    while let Some(after) = next {
        let (page, last) = cluster.admin.catalogue_rows(node, &after).await?;
        for (key, row) in String::from_utf8_lossy(&page).lines().filter_map(|line| line.split_once('\t')) {
            entries.extend(Item::of_key(key).map(|item| (item, Entry::decode(row.as_bytes()))));
        }
        next = last.filter(|last| *last > after);
    }
    Ok((survey, entries))
}

/// Carries out an order that is right whatever its items were before. Fails if a Raft group
/// refuses.
pub async fn order(cluster: &Cluster, order: &Order) -> Result<Outcome> {
    for _ in 0..PLANS_MAX {
        let outcome = carry_out(cluster, &survey(cluster, &[]).await?, order).await?;
        if outcome.outdated.is_empty() {
            return check(outcome);
        }
        sleep(PAUSE).await;
    }
    check(Outcome { outdated: order.items(), ..Outcome::default() })
}

/// Carries out deletions whose losses were shown after `survey`, and passes on each that is done.
/// An item that has changed since then stays, because it may be another generation.
pub(crate) async fn delete(
    cluster: &Cluster,
    survey: &Survey,
    deletions: &[Order],
    mut on_deleted: impl FnMut(&Order, &Outcome),
) -> Result<()> {
    for some in deletions.chunks(if survey.checks_orders() { DELETIONS_MAX } else { 1 }) {
        let order = if let [single] = some { single.clone() } else { Order::Several(some.to_vec()) };
        let outcome = carry_out(cluster, survey, &order).await?;
        let failed = BTreeSet::from_iter(outcome.outdated.iter().chain(outcome.refused.iter().map(|it| &it.item)));
        let is_done = |deletion: &&Order| !deletion.items().iter().any(|item| failed.contains(item));
        some.iter().filter(is_done).for_each(|deletion| on_deleted(deletion, &outcome));
        check(outcome)?;
    }
    Ok(())
}

/// Fails if the order has lost, or a Raft group has refused it.
pub(crate) fn check(outcome: Outcome) -> Result<Outcome> {
    match (outcome.outdated.first(), outcome.refused.first()) {
        (Some(item), _) => Err(Error::ChangedMeanwhile(item.clone())),
        (_, Some(Refused { group, remark, .. })) => {
            Err(Error::RefusedBy { group: group.clone(), remark: remark.clone(), done: outcome.done })
        }
        (None, None) => Ok(outcome),
    }
}

/// Carries out an order that was planned on `survey`. Items that have changed since then stay as
/// they are, and the outcome names them.
pub async fn carry_out(cluster: &Cluster, survey: &Survey, order: &Order) -> Result<Outcome> {
    let mut outcome = match survey.new_plan() {
        _ if !survey.checks_orders() && matches!(order, Order::SettingsIn { .. }) => Outcome::default(),
        None => older::send(cluster, order).await?,
        Some(planned) => match send(cluster, survey, order, planned).await {
            // RocketMQ's requests serve an older cluster, and say which right a user lacks.
            Err(Error::Call(error @ CallError::Refused { outcome_unknown: false, .. }))
                if !survey.checks_orders() || error.is_denied() =>
            {
                Outcome::default()
            }
            sent => sent?,
        },
    };
    if outcome.outdated.is_empty() {
        older::complete(cluster, survey, order, &mut outcome).await?;
    }
    Ok(outcome)
}

/// Sends an order to a node that has just answered. Each repeat has the same id and version, so the
/// order takes effect at most once.
async fn send(cluster: &Cluster, planned_on: &Survey, order: &Order, mut planned: Planned) -> Result<Outcome> {
    let (body, mut doubt, mut attempts) = (json(order), None::<CallError>, 0);
    loop {
        attempts += 1;
        let now = match attempts == 1 && planned_on.is_fresh() {
            true => Ok(planned_on.clone()),
            false => survey(cluster, &[]).await,
        };
        let now = now.map_err(|error| doubt.take().map_or(error, Error::Call))?;
        let Some(node) = &now.node else { return older::send(cluster, order).await };
        planned.windows.clone_from(&now.windows);
        let error = match cluster.admin.planned_order(node, code::LEDGER_CATALOGUE_ORDER, &body, &json(&planned)).await
        {
            Ok(answer) => {
                let malformed =
                    |why: serde_json::Error| CallError::Malformed { addr: node.clone(), why: why.to_string() };
                let mut outcome: Outcome = serde_json::from_value(answer.unwrap_or_default()).map_err(malformed)?;
                if order.deletes() && !outcome.outdated.is_empty() {
                    count_gone_as_done(cluster, order, &mut outcome).await;
                }
                // A repeat may have lost against its own first attempt.
                return doubt.filter(|_| !outcome.outdated.is_empty()).map_or(Ok(outcome), |doubt| Err(doubt.into()));
            }
            Err(error) => with_doubt(error),
        };
        if !may_pass(&error) || attempts == ATTEMPTS_MAX {
            return Err(doubt.unwrap_or(error).into());
        }
        doubt = doubt.or(error.outcome_unknown().then_some(error));
        sleep(PAUSE).await;
    }
}

/// Counts a deletion as done if it has lost against another deletion, which may be its first
/// attempt.
async fn count_gone_as_done(cluster: &Cluster, order: &Order, outcome: &mut Outcome) {
    let topic_of = |item: &Item| if let Item::Topic(name) = item { Some(name.clone()) } else { None };
    let topics = Vec::from_iter(outcome.outdated.iter().filter_map(topic_of));
    let Some(now) = survey(cluster, &topics).await.ok().filter(|now| now.missing_orderer.is_none()) else { return };
    let mut consumer_groups = BTreeSet::new();
    for group in now.up.iter().filter(|_| topics.len() < outcome.outdated.len()) {
        let Ok(listed) = cluster.admin.subscription_groups(group).await else { return };
        consumer_groups.extend(listed.into_keys());
    }
    outcome.outdated.retain(|item| match item {
        // The catalogue keeps no retry or dead-letter topics.
        Item::Topic(name) if !names::is_group_topic(name) => {
            now.copies_of(name).is_none_or(|copies| copies.keys().any(|group| order.concerns(group)))
        }
        Item::ConsumerGroup(name) => consumer_groups.contains(name),
        _ => true,
    });
    let is_open = |group: &&String| order.concerns(group) && !outcome.covers(group);
    let [up, down] = [&now.up, &now.down].map(|groups| Vec::from_iter(groups.iter().filter(is_open).cloned()));
    outcome.done.extend(up);
    outcome.down.extend(down);
}

/// A node refuses with these codes also when it has lost track of an order that it has passed on.
fn with_doubt(mut error: CallError) -> CallError {
    if let CallError::Refused { code, outcome_unknown, .. } = &mut error {
        *outcome_unknown |= matches!(*code, ResponseCode::SYSTEM_ERROR | ResponseCode::SERVICE_NOT_AVAILABLE);
    }
    error
}

/// Whether another node, or a later attempt, may get an answer.
pub(crate) fn may_pass(error: &CallError) -> bool {
    matches!(
        error,
        CallError::GaveUp { cause: Cause::Request(_), .. } | CallError::Refused { outcome_unknown: true, .. }
    ) || matches!(error.code(), Some(ResponseCode::SERVICE_NOT_AVAILABLE | ResponseCode::SYSTEM_BUSY))
}

pub(crate) fn json(body: &impl serde::Serialize) -> serde_json::Value {
    serde_json::to_value(body).expect("an order has only text keys")
}
