//! Shows and changes where the replicas of a cluster are: its nodes, its Raft groups and the moves
//! between them. The leader of the ordering group checks and carries out each order.

mod follow;
mod rows;
mod sites;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use ledgermq_client::CallError;
use ledgermq_net::wait::Wait;
pub use ledgermq_placement::{
    Balancing, Finding, FindingKind, GroupState, Layout, Order, Overview, Reason, Refusal, Settings, SiteLag, Sites,
    Transfer, find_node, findings, forecast,
};
use ledgermq_placement::{LAYOUT_LEVEL, Request, next_group_names};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::raft_status::RaftStatus;
use ledgermq_protocol::remoting::response_code::ResponseCode;

pub use self::follow::{Goal, Pending, follow};
pub use self::rows::{GroupRow, NodeRow, NodeState, groups, nodes};
pub use self::sites::{LossRow, StandbyRow, is_failing_over, losses, site_lag, standbys};
use crate::catalogue::{self, Survey};
use crate::checkup::{Checkup, Group};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::nodes::status_at;

/// Time for which a request waits for a balancer. An election and a first layout take less.
const BALANCER_TIMEOUT: Duration = Duration::from_secs(15);

/// Time for which a retirement waits for a leader's report. A large group's leader rests between
/// two looks at what the group holds.
const HOLDINGS_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the layout, and what the nodes report.
pub async fn overview(cluster: &Cluster) -> Result<Overview> {
    ask(cluster, &Request::default()).await
}

/// Carries out an order. The moves that follow from it take their time: see [`follow()`].
pub async fn order(cluster: &Cluster, order: Order) -> Result<Overview> {
    await_holdings(cluster, &order).await?;
    let id = RandomState::new().hash_one(Instant::now());
    ask(cluster, &Request { order: Some(order), id, ..Request::default() }).await
}

/// Returns what [`order`] would return, and changes nothing.
pub async fn preview(cluster: &Cluster, order: Order) -> Result<Overview> {
    await_holdings(cluster, &order).await?;
    ask(cluster, &Request { order: Some(order), is_dry_run: true, ..Request::default() }).await
}

/// Returns the next `count` free broker names.
pub async fn free_group_names(cluster: &Cluster, count: usize) -> Result<Vec<String>> {
    Ok(next_group_names(&overview(cluster).await?.layout, count))
}

/// Before a retirement, waits until the balancer knows all that the group holds at this moment. The
/// leader's last report may lack a new topic, or still list a deleted one.
async fn await_holdings(cluster: &Cluster, order: &Order) -> Result<()> {
    let Order::RetireGroup { group, .. } = order else { return Ok(()) };
    let mut wait = Wait::up_to(HOLDINGS_TIMEOUT, format!("a report of what {group} holds"));
    let mut wanted_index = None;
    loop {
        let Overview { layout, reports, .. } = overview(cluster).await?;
        // The order itself deals with a group that has no leader.
        let Some(view) = reports.views(&layout).remove(group.as_str()) else { return Ok(()) };
        if wanted_index.is_none()
            && let Some(leader) = view.members.iter().find(|member| member.raft_id == view.leader)
        {
            wanted_index = match status_at(&cluster.checkup.nodes, group, &leader.client).await {
                Ok(status) => Some(status.commit),
                Err(Error::Call(error)) if error.is_denied() => return Err(error.into()),
                Err(_) => None,
            };
        }
        if wanted_index.is_some_and(|index| index <= view.holds_index) {
            return Ok(());
        }
        wait.pause().await.map_err(|_| Error::HoldingsUnknown(group.clone()))?;
    }
}

/// Asks one node once, for commands that also work without the layout. Any failure gives `None`.
/// The overview has no reports if the node reaches no balancer.
pub async fn glance(checkup: &Checkup, address: &str) -> Option<Overview> {
    let request = Request { accepts_copy: true, ..Request::default() };
    serde_json::from_value(checkup.nodes.placement(address, &catalogue::json(&request)).await.ok()?).ok()
}

/// Like [`glance`], for a caller that has the addresses and statuses of the replicas. It asks only
/// if each group has a leader, because the request would otherwise wait for an election.
pub async fn glance_if_led(checkup: &Checkup, replicas: &[(&str, &RaftStatus)]) -> Option<Overview> {
    let mut leaders = BTreeMap::new();
    for (address, status) in replicas {
        let leader = leaders.entry(&status.broker_name).or_insert(None);
        *leader = leader.or((status.is_leader() && status.level >= LAYOUT_LEVEL).then_some(*address));
    }
    let addresses: Vec<&str> = leaders.into_values().collect::<Option<_>>()?;
    glance(checkup, addresses.first()?).await
}

/// Like [`glance_if_led`], for the groups of a checkup.
pub async fn glance_at_groups(checkup: &Checkup, groups: &[Group]) -> Option<Overview> {
    let leaders = groups.iter().map(|group| group.leader().and_then(|it| Some((it.address.as_str(), it.status()?))));
    glance_if_led(checkup, &leaders.collect::<Option<Vec<_>>>()?).await
}

/// Returns the name of the node that holds a member, if the node has told its name.
pub fn node_name<'a>(layout: &'a Layout, group: &str, raft_id: u64) -> Option<&'a str> {
    let address = &layout.groups.get(group)?.member(raft_id)?.node;
    Some(layout.name_of(address)).filter(|name| name != address)
}

/// Returns a group with a member at the node `address`, if all that group's nodes are silent. No
/// move can take such a replica away.
pub fn lost_group_at<'a>(Overview { layout, reports, .. }: &'a Overview, address: &str) -> Option<&'a str> {
    let mut held = layout.groups.iter().filter(|(_, group)| group.members.iter().any(|it| it.node == address));
    held.find(|(_, group)| group.members.iter().all(|it| reports.is_silent(&it.node))).map(|(name, _)| name.as_str())
}

/// Returns the number of voters that balancing would delete, because their groups have too many.
pub fn surplus_voters(layout: &Layout) -> usize {
    let voters = layout.groups.values().map(|group| group.members.iter().filter(|member| member.votes).count());
    voters.map(|count| count.saturating_sub(layout.settings.voters)).sum()
}

/// Sends the request until a balancer answers. An order that another one has overtaken is planned
/// again, because the balancer checks it against the newest layout.
async fn ask(cluster: &Cluster, request: &Request) -> Result<Overview> {
    for _ in 0..catalogue::PLANS_MAX {
        // A node supplies the version of an order that names none.
        let survey = if changes(request) { catalogue::survey(cluster, &[]).await.ok() } else { None };
        if let Some(overview) = ask_members(cluster, request, survey.filter(Survey::checks_orders)).await? {
            return Ok(overview);
        }
        tokio::time::sleep(catalogue::PAUSE).await;
    }
    Err(Error::OrderOvertaken)
}

fn changes(request: &Request) -> bool {
    request.order.is_some() && !request.is_dry_run
}

/// Asks one listed member after the other. Returns `None` if a later order has come first.
async fn ask_members(cluster: &Cluster, request: &Request, survey: Option<Survey>) -> Result<Option<Overview>> {
    let mut for_balancer = Wait::up_to(BALANCER_TIMEOUT, "a balancer");
    let mut for_broker = Wait::up_to(2 * BALANCER_TIMEOUT, "a listed broker");
    let (body, planned) =
        (catalogue::json(request), survey.as_ref().and_then(Survey::new_plan).map(|it| catalogue::json(&it)));
    let (awake, mut doubt) = (survey.and_then(|survey| survey.node), None::<CallError>);
    loop {
        let mut listed: Vec<_> = cluster.brokers().await?.into_values().flat_map(|it| it.broker_addrs).collect();
        // Leaders have the lowest broker id, and are the most likely to run.
        listed.sort_by_key(|(id, address)| (Some(address) != awake.as_ref(), *id, address.clone()));
        for (_, address) in listed {
            let answer = match &planned {
                Some(planned) => cluster.admin.planned_order(&address, code::LEDGER_PLACEMENT, &body, planned).await,
                None if changes(request) => cluster.admin.change_placement(&address, &body).await.map(Some),
                None => cluster.admin.placement(&address, &body).await.map(Some),
            };
            let malformed = |why: serde_json::Error| CallError::Malformed { addr: address, why: why.to_string() };
            match answer {
                Ok(Some(overview)) => return Ok(Some(serde_json::from_value(overview).map_err(malformed)?)),
                Ok(None) => return doubt.map_or(Ok(None), |doubt| Err(doubt.into())),
                Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                    return Err(Error::TooOldToPlace);
                }
                // Only an order with a plan may be repeated.
                Err(error) if error.is_denied() || (error.outcome_unknown() && planned.is_none()) => {
                    return Err(error.into());
                }
                Err(error) if !catalogue::may_pass(&error) => return Err(Error::of_order(error)),
                Err(error) => {
                    let has_time = for_balancer.pause().await.is_ok();
                    match (has_time, error.outcome_unknown()) {
                        (true, true) => doubt = Some(error),
                        (true, false) => {}
                        (false, _) => return Err(Error::NoBalancer(doubt.unwrap_or(error))),
                    }
                }
            }
        }
        for_broker.pause().await.map_err(|_| Error::NoBroker)?;
    }
}
