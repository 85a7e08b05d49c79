//! Waits until the cluster has carried out an order, and measures its progress.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ledgermq_net::wait::Wait;
use ledgermq_placement::{FindingKind, Group, GroupState, Overview, Transfer, find_node, findings, forecast, plan};

use super::rows::{NodeState, forwards, nodes};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Time without any progress after which the wait fails. The cluster itself keeps trying.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Longest wait for the name servers to forget a retired group.
const UNLISTING_TIMEOUT: Duration = Duration::from_secs(10);

/// Time over which the rate of copying is measured.
const RATE_WINDOW: Duration = Duration::from_secs(20);

/// The goal of a wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// No move is left, the old replicas are deleted, and the preferred leaders lead.
    Balanced,
    /// The leaving node with this name or Raft address may be switched off.
    NodeEmpty(String),
    /// These new Raft groups are founded.
    GroupsActive(Vec<String>),
    /// This Raft group is retired.
    GroupRetired(String),
    /// All voters and leaders are at this site.
    SiteActive(String),
}

/// The remaining work.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pending {
    /// The work in a few words, such as "2 moves".
    pub work: String,
    /// Bytes that are still to be copied.
    pub missing_bytes: u64,
    /// The recent rate of copying, or 0 if it is not known.
    pub bytes_per_second: u64,
}

impl Pending {
    /// Returns the time that the copies will take at the recent rate.
    pub fn remaining(&self) -> Option<Duration> {
        (self.bytes_per_second > 0).then(|| Duration::from_secs(self.missing_bytes.div_ceil(self.bytes_per_second)))
    }

    fn of(work: impl Into<String>) -> Option<Pending> {
        Some(Pending { work: work.into(), ..Pending::default() })
    }

    fn of_moves(transfers: impl Iterator<Item = Transfer>) -> Option<Pending> {
        let (count, missing_bytes) =
            transfers.fold((0, 0), |(n, sum), it| (n + 1, it.missing_bytes.saturating_add(sum)));
        let work = if count == 1 { "1 move".to_owned() } else { format!("{count} moves") };
        (count > 0).then_some(Pending { work, missing_bytes, bytes_per_second: 0 })
    }
}

/// Waits until `goal` is reached, and calls `on_progress` after each look until then. The wait
/// outlasts a change of the balancer, and fails after five minutes without progress.
pub async fn follow(cluster: &Cluster, goal: &Goal, mut on_progress: impl FnMut(&Pending)) -> Result<Overview> {
    // Nodes report once a second, so more looks would show nothing new.
    let mut wait = Wait::up_to(STALL_TIMEOUT, "the order to make progress").every(Duration::from_millis(500));
    let mut meter = Meter::default();
    let mut last = Pending::default();
    loop {
        let overview = match super::overview(cluster).await {
            Ok(overview) => overview,
            Err(error @ (Error::NoBalancer(_) | Error::NoBroker)) => {
                wait.pause().await.map_err(|_| error)?;
                continue;
            }
            Err(error) => return Err(error),
        };
        let Some(pending) = goal.pending(&overview)? else {
            if let Goal::GroupRetired(name) = goal {
                await_unlisted(cluster, name).await;
            }
            return Ok(overview);
        };
        // A stuck copy of a busy group lacks ever more bytes, which is no progress.
        if pending.work != last.work || pending.missing_bytes < last.missing_bytes {
            last = pending.clone();
            wait.restart();
        }
        let bytes_per_second = meter.rate(Instant::now(), pending.missing_bytes);
        on_progress(&Pending { bytes_per_second, ..pending.clone() });
        if wait.pause().await.is_err() {
            let causes = findings(&overview.layout, &overview.reports).into_iter().map(|finding| finding.text);
            return Err(Error::PlacementStalled {
                work: pending.work,
                waited: STALL_TIMEOUT,
                causes: causes.collect(),
            });
        }
    }
}

/// Waits a moment for the end of a retired group's replicas. Until then, the next command would
/// count the group's accounts twice.
async fn await_unlisted(cluster: &Cluster, name: &String) {
    let mut wait = Wait::up_to(UNLISTING_TIMEOUT, "the name servers to forget the group");
    while cluster.broker_names().await.is_ok_and(|names| names.contains(name)) && wait.pause().await.is_ok() {}
}

impl Goal {
    /// Returns `None` once the goal is reached. Fails if it has become unreachable.
    fn pending(&self, overview: &Overview) -> Result<Option<Pending>> {
        let (layout, reports) = (&overview.layout, &overview.reports);
        let state = |name: &String| layout.groups.get(name).map(|group| &group.state);
        match self {
            Goal::Balanced => Ok(unbalanced(overview)),
            Goal::NodeEmpty(node) => node_not_empty(overview, node),
            Goal::SiteActive(site) => site_not_active(overview, site),
            Goal::GroupsActive(names) => {
                let is_founding = |name: &&String| matches!(state(name), Some(GroupState::Founding(_)));
                let Some(name) = names.iter().find(is_founding) else { return Ok(None) };
                let is_stuck =
                    |kind, text: &str| kind == FindingKind::StuckFounding && text.split(' ').next() == Some(name);
                match findings(layout, reports).into_iter().find(|it| is_stuck(it.kind, &it.text)) {
                    Some(finding) => Err(Error::NotFounded(finding.text)),
                    None => Ok(Pending::of(format!("the founding of {name}"))),
                }
            }
            Goal::GroupRetired(name) => match state(name) {
                Some(GroupState::Draining) => Ok(match reports.views(layout).get(name.as_str()) {
                    Some(view) if !view.holds.is_empty() => Pending::of(view.holds.join(", ")),
                    _ => Pending::of("the clients' old routes"),
                }),
                Some(GroupState::Retired) => Ok(None),
                _ => Err(Error::OrderTakenBack(name.clone())),
            },
        }
    }
}

fn unbalanced(overview: &Overview) -> Option<Pending> {
    let (layout, reports) = (&overview.layout, &overview.reports);
    if let Some(moves) = Pending::of_moves(forecast(layout, reports).into_iter()) {
        return Some(moves);
    }
    if !reports.covers(layout) || plan(layout, reports, &mut || 0) != *layout {
        return Pending::of("the balancer's next plan");
    }
    let views = reports.views(layout);
    for (name, group) in layout.groups.iter().filter(|(_, group)| group.state != GroupState::Retired) {
        let leader = views.get(name.as_str()).and_then(|view| group.member(view.leader));
        let wish = group.preferred_leader.as_ref().filter(|address| !reports.is_silent(address));
        if leader.is_none_or(|leader| wish.is_some_and(|address| *address != leader.node)) {
            return Pending::of(format!("the leader of {name}"));
        }
        if group.members.iter().any(|member| group.is_passing_learner(member)) {
            return Pending::of(format!("the removal of a learner of {name}"));
        }
        if group.switch.is_some() || group.standby_orders().next().is_some() {
            return Pending::of(format!("the standbys of {name}"));
        }
    }
    let mut running = layout.nodes.keys().filter_map(|address| reports.fresh(address));
    running.any(|report| forwards(overview, report)).then(|| Pending::of("the clients' old routes"))?
}

fn site_not_active(overview: &Overview, site: &str) -> Result<Option<Pending>> {
    let (layout, views) = (&overview.layout, overview.reports.views(&overview.layout));
    let sites = layout.sites.as_ref().ok_or(ledgermq_placement::Refusal::OneSite)?;
    if sites.active != site {
        if !sites.is_switch_asked {
            return Err(Error::OrderTakenBack(format!("site {site}")));
        }
        let missing_bytes = super::standbys(overview).iter().map(|row| row.missing_bytes).fold(0, u64::saturating_add);
        return Ok(Some(Pending { work: format!("the standbys at site {site}"), missing_bytes, bytes_per_second: 0 }));
    }
    let is_switched = |(name, group): &(&String, &Group)| {
        let has_far_voter = group.members.iter().any(|member| member.votes && layout.is_far(&member.node));
        group.state == GroupState::Retired || (!has_far_voter && views.contains_key(name.as_str()))
    };
    let waiting = Vec::from_iter(layout.groups.iter().filter(|it| !is_switched(it)).map(|(name, _)| name.as_str()));
    Ok(Pending::of(format!("the voters of {}", waiting.join(", "))).filter(|_| !waiting.is_empty()))
}

fn node_not_empty(overview: &Overview, node: &str) -> Result<Option<Pending>> {
    let layout = &overview.layout;
    let address = match find_node(layout, node) {
        Ok(address) => address,
        // The cluster forgets a removed node that is silent.
        Err(ledgermq_placement::Refusal::UnknownNode(_)) => return Ok(None),
        Err(refusal) => return Err(refusal.into()),
    };
    let Some(row) = nodes(overview).into_iter().find(|row| row.address == address) else { return Ok(None) };
    if layout.nodes.get(&address).is_some_and(|node| !node.is_leaving) {
        return Err(Error::OrderTakenBack(row.name));
    }
    let own = forecast(layout, &overview.reports).into_iter().filter(|it| it.from.as_ref() == Some(&address));
    Ok(Pending::of_moves(own).or_else(|| match row.state {
        NodeState::Removed => None,
        _ if row.replicas.is_empty() => Pending::of("the clients' old routes"),
        _ => Pending::of(format!("a place for {}", row.replicas.join(", "))),
    }))
}

/// Measures how fast the missing bytes shrink.
#[derive(Default)]
struct Meter {
    samples: VecDeque<(Instant, u64)>,
}

impl Meter {
    fn rate(&mut self, now: Instant, missing_bytes: u64) -> u64 {
        self.samples.retain(|(at, _)| now.duration_since(*at) <= RATE_WINDOW);
        self.samples.push_back((now, missing_bytes));
        let (since, before) = self.samples[0];
        let millis = now.duration_since(since).as_millis() as u64;
        before.saturating_sub(missing_bytes).saturating_mul(1_000).checked_div(millis).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_rate_follows_the_recent_progress() {
        let (start, mut meter) = (Instant::now(), Meter::default());
        let rates = [(0, 9_000), (10, 8_000), (30, 2_000), (40, 5_000)]
            .map(|(seconds, missing)| meter.rate(start + Duration::from_secs(seconds), missing));
        assert_eq!(rates, [0, 100, 300, 0]);
        let pending = Pending { missing_bytes: 1_000, bytes_per_second: 300, ..Pending::default() };
        assert_eq!((pending.remaining(), Pending::default().remaining()), (Some(Duration::from_secs(4)), None));
    }

    /// Clients with old routes would fail if the node were switched off too early.
    #[test]
    fn a_node_is_empty_only_when_it_forwards_nothing() {
        let id = "00000000-0000-4000-8000-000000000001";
        let pending = |is_leaving: bool, report: Option<serde_json::Value>| {
            let heard = report.map_or(json!({}), |open| json!({"n:1": {"report": {"folder": id, "replicas": open}}}));
            let layout = json!({
                "nodes": {"n:1": {"name": "n", "isLeaving": is_leaving}},
                "groups": {"a": {"id": id, "highestRaftId": 4}},
            });
            let overview = serde_json::from_value(json!({"layout": layout, "reports": {"nodes": heard}})).unwrap();
            Goal::NodeEmpty("n".to_owned()).pending(&overview).map(|it| it.is_some()).map_err(|it| it.to_string())
        };
        assert_eq!(pending(true, Some(json!([{"group": "a", "groupId": id, "raftId": 1}]))), Ok(true));
        assert_eq!(pending(true, None), Ok(true));
        assert_eq!(pending(true, Some(json!([]))), Ok(false));
        assert!(pending(false, Some(json!([]))).unwrap_err().contains("taken back"));
    }
}
