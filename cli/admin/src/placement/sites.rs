//! The standbys of a cluster with two sites, and what its recoveries have lost.

use ledgermq_placement::{GroupState, Loss, Member, Overview, SiteLag};
use serde::Serialize;

/// One Raft group's members at the standby site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StandbyRow {
    /// The group's broker name.
    pub group: String,
    /// The nodes of the voters.
    pub voters: Vec<String>,
    /// The nodes of the standbys, including those that are just being created.
    pub standbys: Vec<String>,
    /// The age of the newest log that the standby site has confirmed. `None` if the group has no
    /// leader.
    pub lag_ms: Option<u64>,
    /// False if the standby site has confirmed nothing to the present leader. The lag is then at
    /// least `lag_ms`.
    pub is_lag_exact: bool,
    /// Bytes of log that the standbys which answer still lack.
    pub missing_bytes: u64,
    /// Whether the leader refuses sends, because the lag exceeds its bound.
    pub refuses_sends: bool,
    /// Whether the bound rests, because no standby has caught up since a recovery.
    pub awaits_standby: bool,
}

impl StandbyRow {
    /// Returns the lag, if the group has a leader.
    pub fn lag(&self) -> Option<SiteLag> {
        Some(SiteLag { ms: self.lag_ms?, is_exact: self.is_lag_exact, refuses_sends: self.refuses_sends })
    }
}

/// The loss of one recovery of a Raft group. Times are in ms since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct LossRow {
    /// The group's broker name.
    pub group: String,
    /// Time of the recovery.
    pub at_ms: u64,
    /// The node with the files. `None` until an old replica has returned.
    pub node: Option<String>,
    /// Number of the messages in `file`.
    pub messages: u64,
    /// The file that `produce --from-json` can send again. `None` if no message was lost.
    pub file: Option<String>,
    /// Number of the half messages in `undecided_file`.
    pub undecided: u64,
    /// The file with the undecided transactions, if there are any.
    pub undecided_file: Option<String>,
    /// Whether enough old replicas have returned to show that nothing else is lost.
    pub is_exact: bool,
}

/// Returns a row for each Raft group, if the cluster has two sites.
pub fn standbys(Overview { layout, reports, .. }: &Overview) -> Vec<StandbyRow> {
    let views = reports.views(layout);
    let groups = layout.groups.iter().filter(|(_, it)| layout.sites.is_some() && it.state != GroupState::Retired);
    let rows = groups.map(|(name, group)| {
        let view = views.get(name.as_str());
        let (lag, name_of) = (view.and_then(|view| view.site_lag), |node: &String| layout.name_of(node).to_owned());
        let missing = |member: &Member| view?.lag_bytes.get(&member.raft_id).copied();
        let nodes = group.kept_standbys().map(|it| &it.node).chain(group.standby_orders().map(|it| &it.node));
        StandbyRow {
            group: name.clone(),
            voters: group.members.iter().filter(|it| it.votes).map(|it| name_of(&it.node)).collect(),
            standbys: nodes.map(name_of).collect(),
            lag_ms: lag.map(|lag| lag.ms),
            is_lag_exact: lag.is_some_and(|lag| lag.is_exact),
            missing_bytes: group.kept_standbys().filter_map(missing).fold(0, u64::saturating_add),
            // The leader's report may be from before the bound was lifted.
            refuses_sends: layout.lag_max_ms().is_some() && lag.is_some_and(|lag| lag.refuses_sends),
            awaits_standby: group.awaits_standby,
        }
    });
    rows.collect()
}

/// Whether a fail-over has moved all voters to the standby site. The balancer exchanges the sites'
/// roles only after it has waited for the old nodes.
pub fn is_failing_over(Overview { layout, .. }: &Overview) -> bool {
    let groups = || layout.groups.values().filter(|it| it.state != GroupState::Retired);
    let mut voters = groups().flat_map(|group| &group.members).filter(|it| it.votes);
    groups().any(|group| group.awaits_standby) && voters.all(|voter| layout.is_at_standby_site(&voter.node))
}

/// Returns the greatest lag of the standby site, if each Raft group has a leader.
pub fn site_lag(overview: &Overview) -> Option<SiteLag> {
    let lags: Option<Vec<_>> = standbys(overview).iter().map(StandbyRow::lag).collect();
    lags?.into_iter().max_by_key(|lag| (!lag.is_exact, lag.ms))
}

/// Returns what the latest recoveries have lost, the oldest first.
pub fn losses(overview: &Overview) -> Vec<LossRow> {
    let row = |group: &String, loss: &Loss| {
        let tail = loss.tail.clone().unwrap_or_default();
        LossRow {
            group: group.clone(),
            at_ms: loss.fork.at_ms,
            node: loss.tail.is_some().then_some(tail.node),
            messages: tail.messages,
            file: (tail.messages > 0).then_some(tail.file),
            undecided: tail.undecided,
            undecided_file: (tail.undecided > 0).then_some(tail.undecided_file),
            is_exact: loss.is_exact(),
        }
    };
    let groups = overview.layout.groups.iter();
    let mut rows = Vec::from_iter(groups.flat_map(|(name, group)| group.losses.iter().map(|loss| row(name, loss))));
    rows.sort_by_key(|row| row.at_ms);
    rows
}
