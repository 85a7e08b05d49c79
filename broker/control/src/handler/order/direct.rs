//! Brings an order to each Raft group's leader while the ordering group is down. A group checks the
//! order against its own log, and reports the change to the catalogue later.

use std::sync::Arc;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::admin::items::{self, illegal};
use ledgermq_broker::handler::admin::{broker_config, subscription_group, topic};
use ledgermq_broker::handler::answer::{Handled, carry_out_all, confirm_leader};
use ledgermq_broker::handler::raft::status::answer;
use ledgermq_broker::namesrv::topics::config_of;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_broker::replica::notes::Origin;
use ledgermq_catalogue::{
    ConsumerGroupChange, Draft, Item, LEASE_WAIT, Order, Outcome, Planned, Refused, Rows, Value, Verdict, Window,
    admit_in_group, keeping_readable, with_removals,
};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::CreateTopic;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_state::stamp::Refusal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::changes_group_topic;
use super::checks::checked;
use crate::handler::catalogue::parse;
use crate::handler::planned;
use crate::handler::survey::all_groups;
use crate::ordering::Keeper;

/// Number of times that a group checks an order, if other changes enter its log meanwhile.
const CHECKS_MAX: usize = 8;

/// One Raft group's response to an order.
enum Reply {
    Outcome(Outcome),
    /// The group is too old for such an order. The tool must ask it with RocketMQ's requests.
    TooOld,
    Silent,
}

/// Carries out an order from the node of `replica`.
///
/// # Errors
/// The order is invalid, or no Raft group that it concerns answers.
pub(super) async fn carry_out(
    keeper: &Arc<Keeper>,
    replica: &Replica,
    order: &Order,
    planned: &Planned,
) -> Result<Outcome, Refusal> {
    let (began, mut groups) = (Instant::now(), all_groups(keeper, replica));
    if !changes_group_topic(order) {
        let rows = StoredRows(replica.tables());
        let draft = Draft::new(&rows, groups.clone(), 0);
        order.parts().iter().try_for_each(|part| checked(replica, &draft, part).map(drop))?;
    }
    groups.retain(|group| order.concerns(group));
    let (plan, mut asked) = (Arc::new((order.clone(), planned.clone())), JoinSet::new());
    for group in groups {
        let (keeper, plan) = (Arc::clone(keeper), Arc::clone(&plan));
        asked.spawn(async move { (ask(&keeper, &group, &plan.0, &plan.1).await, group) });
    }
    let (mut outcome, mut silent, mut has_answer) = (Outcome::default(), Vec::new(), false);
    for (reply, group) in asked.join_all().await {
        has_answer |= !matches!(reply, Reply::Silent);
        match reply {
            Reply::Outcome(Outcome { done, refused, outdated, .. }) => {
                outcome.done.extend(done);
                outcome.refused.extend(refused);
                outcome.outdated.extend(outdated);
            }
            Reply::TooOld => {}
            Reply::Silent => silent.push(group),
        }
    }
    if !has_answer {
        let remark = format!("no leader of {} answers, and neither does the ordering group", silent.join(", "));
        return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
    }
    if order.deletes() && !silent.is_empty() {
        // The deletion may still reach a silent group, until its window or its lease has ended
        // (C5).
        sleep_until(began + LEASE_WAIT).await;
    }
    silent.sort();
    outcome.done.sort();
    *(if order.travels_by_report() { &mut outcome.down } else { &mut outcome.missed }) = silent;
    Ok(outcome)
}

async fn ask(keeper: &Keeper, group: &str, order: &Order, planned: &Planned) -> Reply {
    if let Some(leader) = keeper.leader_of(group) {
        return apply(&leader, order, planned).await.map_or(Reply::Silent, Reply::Outcome);
    }
    // A group that has missed the survey may be frozen, and would only keep the order in a socket.
    if !planned.windows.contains_key(group) {
        return Reply::Silent;
    }
    let body = serde_json::to_vec(order).expect("an order has only text keys");
    let request = planned::add(&RemotingCommand::request(code::LEDGER_GROUP_ORDER, 0).with_body(body), planned);
    let Ok(request) = request else { return Reply::Silent };
    match keeper.ask_group(group, &request).await {
        Some(response) if response.code == ResponseCode::SUCCESS => {
            serde_json::from_slice(&response.body).map_or(Reply::Silent, Reply::Outcome)
        }
        Some(_) => Reply::TooOld,
        None => Reply::Silent,
    }
}

/// Serves LEDGER_GROUP_ORDER.
pub async fn in_group(keeper: Arc<Keeper>, replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    keeper.check_sender(&request)?;
    let planned = planned::read(&request)?.ok_or_else(|| illegal("the order names no version".to_owned()))?;
    Ok(answer(&apply(&replica, &parse(&request)?, &planned).await?))
}

/// Carries out the parts of an order that concern the group of `leader`.
///
/// # Errors
/// SERVICE_NOT_AVAILABLE if the replica does not lead, or if the outcome is unknown.
async fn apply(leader: &Replica, order: &Order, planned: &Planned) -> Result<Outcome, Refusal> {
    let (group, mut outcome) = (&leader.identity().broker_name, Outcome::default());
    let unavailable = |remark| Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark);
    if leader.is_new() {
        return Err(unavailable("this Raft group is new".to_owned()));
    }
    for part in order.parts().iter().filter(|part| part.concerns(group)) {
        match apply_part(leader, part, planned).await {
            Ok(Verdict::Fresh | Verdict::Repeated) => {}
            Ok(Verdict::Outdated) => outcome.outdated.extend(part.items()),
            Err(refusal) if may_pass(&refusal) => return Err(unavailable(refusal.remark)),
            Err(Refusal { remark, .. }) => {
                let refused = |item| Refused { group: group.clone(), item, remark: remark.clone() };
                outcome.refused.extend(part.items().into_iter().map(refused));
            }
        }
    }
    if outcome == Outcome::default() {
        outcome.done.push(group.clone());
    }
    Ok(outcome)
}

fn may_pass(refusal: &Refusal) -> bool {
    use ResponseCode as Code;
    matches!(refusal.code, Code::SERVICE_NOT_AVAILABLE | Code::SYSTEM_BUSY | Code::SYSTEM_ERROR)
}

/// Checks a single order against the applied state. The log takes its commands only if no
/// operator's change has entered since that check.
async fn apply_part(leader: &Replica, order: &Order, planned: &Planned) -> Result<Verdict, Refusal> {
    let (rows, group) = (StoredRows(leader.tables()), &leader.identity().broker_name);
    let mut checks = 0;
    loop {
        confirm_leader(leader).await?;
        let index = leader.tables().applied_index();
        let now = Window { term: leader.role().term, uptime_ms: leader.now_ms() };
        let verdict = admit_in_group(&rows, group, |item| leader.note_on(item), order, planned, now);
        if verdict != Verdict::Fresh {
            return Ok(verdict);
        }
        checks += 1;
        match change(leader, order, Origin { order: Some((planned, index)), ..Origin::default() }).await {
            Err(refusal) if refusal.code == ResponseCode::SYSTEM_BUSY && checks < CHECKS_MAX => leader.catch_up().await,
            changed => return changed.map(|()| verdict),
        }
    }
}

async fn change(leader: &Replica, order: &Order, own: Origin<'_>) -> Result<(), Refusal> {
    let for_all = Origin { is_for_all: true, ..own };
    match order {
        Order::Settings { values, keeps_pause } => {
            broker_config::change(leader, &items::live(values)?, Origin { keeps_pause: *keeps_pause, ..for_all }).await
        }
        Order::SettingsIn { values, .. } => broker_config::change(leader, &items::live(values)?, own).await,
        Order::PutConsumerGroup { group, change } => put_consumer_group(leader, group, change, for_all).await,
        Order::PutTopic { topic, groups, retention_for, names_groups } => {
            let known = leader.tables().topic(topic).map(|known| config_of(topic, known.settings()));
            let wanted = keeping_readable(&groups[&leader.identity().broker_name], known.as_ref());
            let request =
                CreateTopic { topic: topic.clone(), ..CreateTopic::from(&with_removals(&wanted, known.as_ref())) };
            let sets_all_retentions = retention_for.as_ref().is_some_and(Vec::is_empty);
            topic::put(leader, request, Origin { is_for_all: !names_groups, sets_all_retentions, ..own }).await
        }
        Order::DeleteTopic { topic, .. } => {
            let _change = leader.topic_locks.lock(&[topic.as_str()]).await;
            delete(leader, &Item::Topic(topic.clone()), own).await
        }
        Order::DeleteConsumerGroup { group } => delete(leader, &Item::ConsumerGroup(group.clone()), own).await,
        // Only the catalogue has something to take back.
        Order::WithdrawTopic { .. } | Order::Several(_) => Ok(()),
    }
}

async fn put_consumer_group(
    leader: &Replica,
    group: &str,
    change: &ConsumerGroupChange,
    origin: Origin<'_>,
) -> Result<(), Refusal> {
    let item = Item::ConsumerGroup(group.to_owned());
    // A Raft group that lacks the consumer group starts from the cluster's settings, such as its
    // order.
    let known = items::value(leader, &item).or_else(|| StoredRows(leader.tables()).entry(&item).common().cloned());
    let mut config = match known {
        Some(Value::ConsumerGroup(config)) => *config,
        _ => SubscriptionGroupConfig::new(group),
    };
    change.apply(&mut config);
    let commands = subscription_group::commands_for(leader, vec![config])?;
    carry_out_all(leader, commands.into_iter().map(|command| leader.noted(command, origin)).collect()).await.map(drop)
}

async fn delete(leader: &Replica, item: &Item, origin: Origin<'_>) -> Result<(), Refusal> {
    let command = items::delete(leader, item).ok_or_else(|| illegal(format!("{item} belongs to the system")))?;
    carry_out_all(leader, vec![leader.noted(command, origin)]).await.map(drop)
}
