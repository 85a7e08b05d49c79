//! The reports with which a Raft group saves the retentions of its copy of the catalogue, before
//! another history replaces that copy.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{GroupRow, Report, retentions_in};
use ledgermq_state::retention::Retention;

use super::plan::REPORT_BYTES_MAX;

/// Returns the reports for `replica`'s copy, in the order in which they must be sent.
pub(super) async fn reports_of(replica: &Arc<Replica>) -> VecDeque<Report> {
    let replica = Arc::clone(replica);
    tokio::task::spawn_blocking(move || read(&replica)).await.expect("reading the rows does not panic")
}

fn read(replica: &Replica) -> VecDeque<Report> {
    // An ordering leader of release 0.3.0 reads only the row, and needs the right id in it.
    let row = GroupRow { id: replica.log.handle.group().to_string(), ..GroupRow::default() };
    let Retention { ms, bytes, forced } = replica.config().file_retention();
    let file_settings = BTreeMap::from([
        ("retention_ms".to_owned(), ms.to_string()),
        ("retention_bytes".to_owned(), bytes.to_string()),
        ("retention_forced".to_owned(), forced.to_string()),
    ]);
    let empty = Report { group: replica.identity().broker_name.clone(), row, file_settings, ..Report::default() };
    let (mut reports, mut report, mut bytes) = (VecDeque::new(), empty.clone(), 0);
    for retention in retentions_in(&StoredRows(replica.tables())) {
        if bytes >= REPORT_BYTES_MAX {
            reports.push_back(std::mem::replace(&mut report, empty.clone()));
            bytes = 0;
        }
        bytes += serde_json::to_vec(&retention).map_or(0, |json| json.len());
        report.former.push(retention);
    }
    reports.extend((report != empty).then_some(report));
    reports
}
