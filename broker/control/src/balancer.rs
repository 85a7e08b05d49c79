//! The balancer: the leader of the ordering group turns the nodes' reports and the operators'
//! orders into new versions of the layout. The crate `placement` makes every decision. See
//! docs/internals/placement.md.

mod orders;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Planned, Verdict};
use ledgermq_net::beat;
use ledgermq_placement::{
    GroupState, LAYOUT_KEY, LAYOUT_LEVEL, Layout, OrderingGroup, Overview, Reports, Request, check_step, decide,
    first_layout, plan,
};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::Tables;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::spawn_blocking;

use self::orders::Marks;
use crate::ordering::Keeper;

/// Interval between two plans.
const PLAN_INTERVAL: Duration = Duration::from_millis(500);

/// Longest wait for the reports of the ordering group's members, before the first layout is made.
const FIRST_REPORTS_WAIT_MS: u64 = 5_000;

/// Number of times that an order is decided, if the layout changes meanwhile.
const ORDER_ATTEMPTS: usize = 8;

/// A Raft group's copy of the layout, as JSON. It is empty until the balancer has made one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredLayout(pub Bytes);

impl StoredLayout {
    /// Returns the copy in a group's applied state.
    pub fn of(tables: &Tables) -> Self {
        Self(tables.catalogue_row(LAYOUT_KEY).map(|row| row.value).unwrap_or_default())
    }

    /// Returns the checksum by which a node and the balancer tell that they have the same layout.
    pub fn checksum(&self) -> u64 {
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &self.0)
    }

    /// Returns the state of each Raft group. An unreadable layout has none.
    pub(crate) fn group_states(&self) -> BTreeMap<String, GroupState> {
        let groups = self.decode().ok().flatten().unwrap_or_default().groups;
        groups.into_iter().map(|(name, group)| (name, group.state)).collect()
    }

    /// Returns the layout, or `None` if there is none yet.
    ///
    /// # Errors
    /// The row is no layout. Nothing may then be concluded from it.
    pub fn decode(&self) -> Result<Option<Layout>, Refusal> {
        let decoded = (!self.0.is_empty()).then(|| serde_json::from_slice(&self.0)).transpose();
        decoded.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, format!("the layout is unreadable: {error}")))
    }
}

/// Returns the inputs of the planner at the balancer's `replica`.
///
/// # Errors
/// As [`StoredLayout::decode`].
pub fn inputs(replica: &Replica) -> Result<(StoredLayout, Option<Layout>, Reports), Refusal> {
    let stored = StoredLayout::of(replica.tables());
    let layout = stored.decode()?;
    let reports = replica.node_reports.read(replica.role().term, layout.as_ref());
    Ok((stored, layout, reports))
}

/// Plans whenever this node leads the ordering group. Runs until the task is aborted.
pub async fn run(keeper: Arc<Keeper>) {
    let mut logged = String::new();
    loop {
        beat::pause(PLAN_INTERVAL).await;
        let leading = keeper.ordering_leader();
        // `acl move` can take the role away and give it back within one term.
        let is_other = |replica: &&Arc<Replica>| leading.as_ref().is_none_or(|leading| !Arc::ptr_eq(leading, replica));
        keeper.replicas().iter().filter(is_other).for_each(|replica| replica.node_reports.clear());
        let Some(replica) = leading else { continue };
        match plan_once(&keeper, replica).await {
            Ok(()) => logged.clear(),
            Err(Refusal { remark, .. }) if remark != logged => {
                tracing::warn!(reason = remark, "the balancer cannot store its plan: retrying");
                logged = remark;
            }
            Err(_) => {}
        }
    }
}

async fn plan_once(keeper: &Keeper, replica: Arc<Replica>) -> Result<(), Refusal> {
    let planned = Arc::clone(&replica);
    let change = spawn_blocking(move || {
        let (stored, before, reports) = inputs(&planned)?;
        let after = match &before {
            Some(layout) => Some(plan(layout, &reports, &mut rand::random)),
            None => first(&planned, &reports),
        };
        let after = after.map(|layout| with_copy_mark(layout, &planned));
        Ok::<_, Refusal>(after.filter(|after| before.as_ref() != Some(after)).map(|after| (stored, before, after)))
    });
    let Some((stored, before, after)) = change.await.expect("a plan does not panic")? else { return Ok(()) };
    if replace(keeper, &replica, &stored, &after, None).await? {
        log_changes(&before.unwrap_or_default(), &after);
    }
    Ok(())
}

/// Returns a cluster's first layout, once enough nodes have reported.
fn first(replica: &Replica, reports: &Reports) -> Option<Layout> {
    let is_complete = reports.nodes.len() >= replica.log.handle.membership().members.len();
    let leaders = reports.nodes.values().flat_map(|heard| &heard.report.replicas).filter(|it| it.leads.is_some());
    let is_new_cluster = replica.tables().genesis()?.log_format >= LAYOUT_LEVEL;
    let is_due = is_complete || reports.listened_ms >= FIRST_REPORTS_WAIT_MS;
    (is_due && leaders.count() > 0).then(|| first_layout(reports, is_new_cluster))
}

/// Records whether the cluster is a copy, as the origin of the balancer's own group says. A group
/// without an origin may have been born in a copy, so it leaves the mark as it is.
fn with_copy_mark(layout: Layout, replica: &Replica) -> Layout {
    let is_copy = replica.log.handle.lineage().origin().map_or(layout.is_copy, |origin| origin.is_copy);
    Layout { is_copy, ..layout }
}

/// Commits `layout`, unless the stored one is no longer `before`. Returns whether it did. An
/// operator's order has `marks`, which must still be fresh then.
async fn replace(
    keeper: &Keeper,
    replica: &Replica,
    before: &StoredLayout,
    layout: &Layout,
    marks: Option<&Marks<'_>>,
) -> Result<bool, Refusal> {
    check_step(&before.decode()?.unwrap_or_default(), layout)
        .map_err(|broken| Refusal::new(ResponseCode::SYSTEM_ERROR, broken.to_string()))?;
    let value = Bytes::from(serde_json::to_vec(layout).expect("a layout serializes to JSON"));
    let mut is_current = false;
    let edit = |tables: &Tables| {
        let is_fresh = marks.is_none_or(|marks| marks.admit(&StoredRows(tables)) == Verdict::Fresh);
        is_current = is_fresh && StoredLayout::of(tables) == *before;
        // The marks come first, so that they share the layout's entry of the log.
        let rows = marks.into_iter().flat_map(Marks::rows).chain([(LAYOUT_KEY.into(), Some(value))]);
        Ok(rows.filter(|_| is_current).collect())
    };
    keeper.edit_catalogue(replica, edit).await?;
    Ok(is_current)
}

/// Carries out an operator's request at the balancer's `replica`. Returns `None` if the order's
/// subject has changed since its plan.
///
/// # Errors
/// The order is impossible, the cluster has no layout yet, or the replica has ceased to lead.
pub(crate) async fn serve(
    keeper: &Keeper,
    replica: &Replica,
    request: &Request,
    planned: Option<&Planned>,
) -> Result<Option<Overview>, Refusal> {
    let ordering_group = replica.identity().broker_name.clone();
    let again = |why: &str| Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, format!("{why}: try again"));
    for _ in 0..ORDER_ATTEMPTS {
        let (stored, before, reports) = inputs(replica)?;
        let before = before.ok_or_else(|| again("the balancer still waits for the nodes' first reports"))?;
        let Some(order) = &request.order else { return Ok(Some(Overview { ordering_group, layout: before, reports })) };
        let marks = planned.map(|planned| Marks::of(order, &before, planned));
        match marks.as_ref().map_or(Verdict::Fresh, |marks| marks.admit(&StoredRows(replica.tables()))) {
            Verdict::Fresh => orders::check_names(replica, order, &before)?,
            Verdict::Repeated => return Ok(Some(Overview { ordering_group, layout: before, reports })),
            Verdict::Outdated => return Ok(None),
        }
        let own = OrderingGroup { name: &ordering_group, level: replica.tables().level() };
        let mut ids = StdRng::seed_from_u64(seed_of(request));
        let layout = decide(&before, &reports, own, order, &mut || ids.random()).map_err(|refusal| {
            let is_brief = matches!(refusal, ledgermq_placement::Refusal::StillListening);
            let code = if is_brief { ResponseCode::SERVICE_NOT_AVAILABLE } else { ResponseCode::ILLEGAL_OPERATION };
            Refusal::new(code, refusal.to_string())
        })?;
        let layout = with_copy_mark(layout, replica);
        if request.is_dry_run || replace(keeper, replica, &stored, &layout, marks.as_ref()).await? {
            if !request.is_dry_run {
                log_changes(&before, &layout);
            }
            return Ok(Some(Overview { ordering_group, layout, reports }));
        }
    }
    Err(again("the layout keeps changing"))
}

/// Returns the seed for the ids that an order needs. Only a repeated request has the same seed.
fn seed_of(request: &Request) -> u64 {
    let body = serde_json::to_vec(request).expect("a request serializes to JSON");
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &body)
}

fn log_changes(before: &Layout, after: &Layout) {
    if before.balancing != after.balancing {
        tracing::info!(balancing = ?after.balancing, "balancing has changed");
    }
    if let Some(sites) = after.sites.as_ref().filter(|_| before.sites != after.sites) {
        tracing::info!(?sites, "the sites have changed");
    }
    for (name, group) in &after.groups {
        let moved = before.groups.get(name).and_then(|group| group.moving.as_ref());
        match &group.moving {
            Some(next) if moved != Some(next) => {
                let to = next.joins.as_ref().map(|newcomer| newcomer.node.as_str());
                let from = group.members.iter().find(|it| Some(it.raft_id) == next.leaves).map(|it| it.node.as_str());
                tracing::info!(group = name, from, to, reason = ?next.reason, "a move begins");
            }
            None if moved.is_some() => tracing::info!(group = name, "a move has ended"),
            _ => {}
        }
    }
}
