//! Lists the moves that are under way or still to come.

use serde::Serialize;

use crate::layout::{Layout, NodeAddress, Reason};
use crate::model::{Model, Shift};
use crate::report::{ReplicaReport, Reports};

/// A move, as operators see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Transfer {
    /// The broker name of the group.
    pub group: String,
    /// The node that loses a voter.
    pub from: Option<NodeAddress>,
    /// The node that gains a voter.
    pub to: Option<NodeAddress>,
    /// Why the move is made.
    pub reason: Reason,
    /// Size of the whole copy.
    pub bytes: u64,
    /// Bytes that are still to be copied.
    pub missing_bytes: u64,
    /// Whether the move has started.
    pub is_under_way: bool,
}

/// Returns all moves until the cluster is balanced, those under way first. While balancing is off
/// or paused, only removals of nodes cause moves.
pub fn forecast(layout: &Layout, reports: &Reports) -> Vec<Transfer> {
    let model = Model::new(layout, reports);
    let transfer = |shift: Shift, is_under_way: bool| {
        let placed = &model.groups[shift.group];
        let bytes = shift.to.map_or(0, |_| placed.bytes);
        let newcomer = placed.group.newcomers().first().filter(|_| is_under_way);
        let copy = newcomer.and_then(|it| reports.replica(&it.node, it.replica));
        let members = placed.group.members.iter().filter_map(|it| reports.replica(&it.node, it.replica));
        let log_start = members.filter(|it| it.leads.is_some()).map(|it| it.log_start).max().unwrap_or(0);
        Transfer {
            group: placed.name.to_owned(),
            from: shift.from.map(|leaver| model.hosts[leaver.host].address.to_owned()),
            to: shift.to.map(|target| model.hosts[target].address.to_owned()),
            reason: shift.reason,
            bytes,
            missing_bytes: copy.map_or(bytes, |copy| missing_bytes(copy, bytes, log_start)),
            is_under_way,
        }
    };
    let under_way = (0..model.groups.len()).filter_map(|group| model.shift_under_way(group));
    let waiting = Model::after_moves(layout, reports).settle();
    under_way.map(|it| transfer(it, true)).chain(waiting.into_iter().map(|it| transfer(it, false))).collect()
}

/// Returns what a new replica lacks of a log that has `bytes` from `log_start` on. The log grows
/// during the copy, and retention may delete the copied part.
fn missing_bytes(copy: &ReplicaReport, bytes: u64, log_start: u64) -> u64 {
    let copied_bytes = match copy.copying {
        Some(snapshot) => snapshot.bytes.min(bytes).saturating_sub(snapshot.missing_bytes),
        None => copy.bytes.saturating_sub(log_start.saturating_sub(copy.log_start)),
    };
    bytes.saturating_sub(copied_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Progress;

    #[test]
    fn neither_growth_nor_deleted_bytes_count_as_copied() {
        let copying = Some(Progress { bytes: 100, missing_bytes: 40 });
        assert_eq!(missing_bytes(&ReplicaReport { copying, ..ReplicaReport::default() }, 250, 0), 190);
        let installed = ReplicaReport { bytes: 300, log_start: 1_000, ..ReplicaReport::default() };
        assert_eq!(missing_bytes(&installed, 200, 1_250), 150);
    }
}
