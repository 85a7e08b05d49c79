//! The requests about the catalogue: LEDGER_CATALOGUE_COPY, LEDGER_CATALOGUE_ORDER,
//! LEDGER_CATALOGUE_TOPIC and LEDGER_CATALOGUE_REPORT (docs/internals/catalogue.md).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::admin::items::illegal;
use ledgermq_broker::handler::admin::{broker_config, items, subscription_group, topic};
use ledgermq_broker::handler::answer::{Handled, carry_out, carry_out_all, success};
use ledgermq_broker::handler::parse::header;
use ledgermq_broker::handler::raft::status::answer;
use ledgermq_broker::namesrv::topics::config_of;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{ConsumerGroupChange, Draft, Item, Order, Outcome, Report, Rows};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::{CreateTopic, TopicOnly};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;
use ledgermq_state::command::{CATALOGUE_LEVEL, Command, DEDUP};
use ledgermq_state::retention::Retention;
use ledgermq_state::stamp::{Refusal, check_level};
use serde::de::DeserializeOwned;

use crate::ordering::Keeper;

/// Maximum size of the body of an order or a report. Parsing needs several times this memory.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Responds with the head of this group's copy, and with the rows that the sender asks for.
pub async fn copy(keeper: Arc<Keeper>, replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    Ok(success().with_body(keeper.answer_poll(&replica, &request).await?))
}

/// Parses the JSON body of an order or a report.
pub fn parse<T: DeserializeOwned>(request: &RemotingCommand) -> Result<T, Refusal> {
    if request.body.len() > BODY_BYTES_MAX {
        return Err(illegal(format!("the body has {} bytes, the limit is {BODY_BYTES_MAX}", request.body.len())));
    }
    serde_json::from_slice(&request.body)
        .map_err(|error| illegal(format!("the body cannot be read: {:.200}", error.to_string())))
}

/// Responds with a topic's settings in all Raft groups, once the reachable groups have reported.
pub async fn topic(keeper: Arc<Keeper>, request: RemotingCommand, responder: &Responder) -> Handled {
    let (keeper, item) = (&keeper, &Item::Topic(header::<TopicOnly>(&request)?.topic));
    let serve = |replica: Arc<Replica>| async move {
        keeper.await_groups(&replica, "").await;
        Ok(answer(&StoredRows(replica.tables()).entry(item).topics()))
    };
    keeper.at_ordering_leader(&request, responder, serve).await
}

/// Carries out an operator's order, and responds once the reachable Raft groups have followed it.
pub async fn order(
    keeper: Arc<Keeper>,
    replica: Arc<Replica>,
    request: RemotingCommand,
    responder: &Responder,
) -> Handled {
    let (keeper, order) = (&keeper, &parse::<Order>(&request)?);
    check_level(replica.tables(), CATALOGUE_LEVEL)?;
    let serve = |leader: Arc<Replica>| async move { Ok(answer(&order_at(keeper, &leader, order).await?)) };
    match keeper.at_ordering_leader(&request, responder, serve).await {
        Err(refusal) if refusal.code == ResponseCode::SERVICE_NOT_AVAILABLE && responder.forwarded().is_none() => {
            order_here(&replica, order).await
        }
        handled => handled,
    }
}

async fn order_at(keeper: &Keeper, replica: &Replica, order: &Order) -> Result<Outcome, Refusal> {
    // A group's unreported change wins over the catalogue, so it must be reported before this
    // later order.
    keeper.await_groups(replica, "").await;
    let (rows, mut ordered) = (StoredRows(replica.tables()), None);
    let edit = |draft: &mut Draft<'_>| {
        let (item, order) = checked(replica, draft, order)?;
        draft.order(&order);
        let entry = draft.entry(&item);
        let topics = entry.topics();
        if topics.len() > 1 && topics.values().any(|topic| topic.attributes.get(DEDUP).is_some_and(|on| on == "true")) {
            return Err(illegal(format!("{item} uses dedup, so it may exist in one broker group only")));
        }
        ordered = Some((item, entry));
        Ok(())
    };
    change(keeper, replica, edit).await?;
    let Some((item, ordered)) = ordered else { return Ok(Outcome::default()) };
    let (mut done, led) = keeper.await_groups(replica, &item.key()).await;
    let now = rows.entry(&item);
    done.retain(|group| now.value_in(group) == ordered.value_in(group));
    let all: BTreeSet<_> = rows.groups().into_iter().chain(keeper.known_groups()).collect();
    Ok(Outcome { done: Vec::from_iter(done), down: all.difference(&led).cloned().collect() })
}

/// Validates an order as RocketMQ's request would be. Returns its item, or the first of them, and
/// the order with the values that a group would store.
fn checked(replica: &Replica, draft: &Draft<'_>, order: &Order) -> Result<(Item, Order), Refusal> {
    let check_group = |name: &String| {
        draft.has_group(name).then_some(()).ok_or_else(|| illegal(format!("the cluster has no Raft group {name:.127}")))
    };
    let item = match order {
        Order::Settings { values } => {
            items::put_settings(replica, values)?;
            Item::Setting(values.keys().next().ok_or_else(|| illegal("the order names no setting".to_owned()))?.clone())
        }
        Order::PutConsumerGroup { group, change } => {
            subscription_group::prepare(changed(SubscriptionGroupConfig::new(group), change))?;
            Item::ConsumerGroup(group.clone())
        }
        Order::DeleteConsumerGroup { group } => {
            Item::ConsumerGroup(subscription_group::prepare_delete(group.clone(), true)?.group)
        }
        Order::DeleteTopic { topic, groups } => {
            groups.iter().try_for_each(check_group)?;
            check_not_group_name(draft, topic)?;
            Item::Topic(topic::prepare_delete(replica, topic)?.topic)
        }
        Order::WithdrawTopic { topic, group, copy } => {
            check_group(group)?;
            check_not_group_name(draft, topic)?;
            names::check_topic(topic).map_err(|error| illegal(error.to_string()))?;
            let copies = copy.iter().map(|copy| (group.clone(), copy.clone())).collect();
            let copy = checked_topic(replica, draft, topic, &copies)?.remove(group);
            let order = Order::WithdrawTopic { topic: topic.clone(), group: group.clone(), copy };
            return Ok((Item::Topic(topic.clone()), order));
        }
        Order::PutTopic { topic, groups, retention_for } => {
            groups.keys().chain(retention_for.iter().flatten()).try_for_each(check_group)?;
            check_not_group_name(draft, topic)?;
            let groups = checked_topic(replica, draft, topic, groups)?;
            check_retentions(replica, draft, topic, &groups)?;
            let retention_for = retention_for.clone();
            return Ok((Item::Topic(topic.clone()), Order::PutTopic { topic: topic.clone(), groups, retention_for }));
        }
    };
    Ok((item, order.clone()))
}

/// Each Raft group has a system topic with its own name.
fn check_not_group_name(draft: &Draft<'_>, topic: &str) -> Result<(), Refusal> {
    if draft.has_group(topic) { Err(illegal(format!("topic {topic} belongs to the system"))) } else { Ok(()) }
}

fn checked_topic(
    replica: &Replica,
    draft: &Draft<'_>,
    name: &str,
    groups: &BTreeMap<String, TopicConfig>,
) -> Result<BTreeMap<String, TopicConfig>, Refusal> {
    if names::is_group_topic(name) {
        return Err(illegal(format!(
            "the catalogue keeps no retry or dead-letter topics: change {name:.255} with updateTopic"
        )));
    }
    let mut known = draft.entry(&Item::Topic(name.to_owned())).topics();
    let check = |(group, config): (&String, &TopicConfig)| {
        let mut kept = known.remove(group).map(|known| known.attributes).unwrap_or_default();
        kept.retain(|key, _| config.attributes.contains_key(key));
        let wanted = CreateTopic { topic: name.to_owned(), ..CreateTopic::from(config) };
        Ok((group.clone(), config_of(name, &topic::prepare_from(replica, wanted, kept)?.settings)))
    };
    groups.iter().map(check).collect()
}

/// Refuses a retention that a Raft group cannot keep. A group that gets the topic may take the
/// value that the topic already has.
fn check_retentions(
    replica: &Replica,
    draft: &Draft<'_>,
    name: &str,
    groups: &BTreeMap<String, TopicConfig>,
) -> Result<(), Refusal> {
    let known = draft.entry(&Item::Topic(name.to_owned())).topics();
    groups.iter().try_for_each(|(group, config)| {
        let Some(value) = config.attributes.get(RETENTION_MS) else { return Ok(()) };
        let has_value = |copy: &TopicConfig| copy.attributes.get(RETENTION_MS) == Some(value);
        let is_old = known.get(group).map_or_else(|| known.values().any(has_value), has_value);
        if is_old { Ok(()) } else { topic::check_retention(replica, name, value, retention_in(replica, draft, group)) }
    })
}

/// Returns retention settings with the limit of age that the catalogue has for a Raft group.
fn retention_in(replica: &Replica, draft: &Draft<'_>, group: &str) -> Retention {
    Retention { ms: draft.retention_ms_in(group, replica.config().file_retention().ms), ..Retention::OFF }
}

fn changed(mut config: SubscriptionGroupConfig, change: &ConsumerGroupChange) -> SubscriptionGroupConfig {
    change.apply(&mut config);
    config
}

/// Carries out an order in this Raft group alone, while the ordering group is out of reach. The
/// change becomes the cluster's once it is reported, and so reaches the groups that are down now.
async fn order_here(replica: &Replica, order: &Order) -> Handled {
    let now_ms = replica.log.time_ms();
    match order {
        Order::Settings { values } => broker_config::change(replica, &items::live(values)?, now_ms).await?,
        Order::PutConsumerGroup { group, change } => {
            let known = replica.tables().group(group).map(|settings| subscription_group::config_of(group, &settings));
            let config = changed(known.unwrap_or_else(|| SubscriptionGroupConfig::new(group)), change);
            let mut commands = subscription_group::commands_for(replica, vec![config])?;
            let is_put = |command: &mut Command| matches!(command, Command::PutSubscriptionGroup(_));
            for put in commands.extract_if(.., is_put).collect::<Vec<_>>() {
                carry_out(replica, replica.noted_as(put, &[Item::ConsumerGroup(group.clone())], now_ms)).await?;
            }
            carry_out_all(replica, commands).await?;
        }
        // A late deletion could hit what has been created since, and a topic's order names groups.
        Order::DeleteConsumerGroup { .. }
        | Order::PutTopic { .. }
        | Order::WithdrawTopic { .. }
        | Order::DeleteTopic { .. } => {
            return Ok(answer(&Outcome::default()));
        }
    }
    Ok(answer(&Outcome { done: vec![replica.identity().broker_name.clone()], down: Vec::new() }))
}

/// Takes another node's report.
pub async fn report(keeper: Arc<Keeper>, request: RemotingCommand, _: &Responder) -> Handled {
    take_report(&keeper, &*keeper.ordering_leader_for(&request)?, &parse(&request)?).await
}

/// Takes a Raft group's report, as the leader of the ordering group.
///
/// # Errors
/// As [`Keeper::edit_catalogue`].
pub async fn take_report(keeper: &Keeper, replica: &Replica, report: &Report) -> Handled {
    let take = |draft: &mut Draft<'_>| {
        draft.report(report, replica.config().file_retention().ms);
        Ok(())
    };
    change(keeper, replica, take).await.map(|()| success())
}

/// Commits what `edit` does to the catalogue's items, as the leader of the ordering group.
///
/// # Errors
/// As [`Keeper::edit_catalogue`].
pub async fn change(
    keeper: &Keeper,
    replica: &Replica,
    edit: impl FnOnce(&mut Draft<'_>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let edited = keeper.edit_catalogue(replica, |tables| {
        let rows = StoredRows(tables);
        let mut draft = Draft::new(&rows, keeper.known_groups(), replica.log.time_ms());
        edit(&mut draft).map(|()| draft.into_changes())
    });
    edited.await
}
