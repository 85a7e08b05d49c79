//! Carries a Raft group's retentions into a new history of the catalogue.
//!
//! The leader saves them as notes in the group's log before it copies that history. A note stays
//! until the copy has its retention or a later one. So a crash loses none, and neither does an
//! ordering leader of release 0.3.0, which confirms the reports but ignores them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Draft, Former, GroupRow, Item, Report};
use ledgermq_state::command::{ItemNote, ROW_KEY_LEN_MAX};

use super::plan::{REPORT_BYTES_MAX, file_settings};

const _: () = assert!(Former::KEY_LEN_MAX <= ROW_KEY_LEN_MAX);

/// What the saved retentions ask of a leader.
#[derive(Debug, Default)]
pub(super) struct Handover {
    /// The items that have a saved retention.
    pub(super) items: BTreeSet<Item>,
    /// The keys of the notes whose retentions the copy has.
    pub(super) settled: Vec<String>,
    /// The first of the retentions that the copy lacks.
    pub(super) report: Option<Report>,
}

impl Handover {
    /// Compares the saved retentions among `notes` with the group's whole copy.
    pub(super) fn plan(replica: &Replica, notes: &BTreeMap<Arc<str>, ItemNote>) -> Self {
        let mut saved = notes.keys().filter_map(|key| Some((key, Former::of_key(key)?))).peekable();
        let mut handover = Self::default();
        if saved.peek().is_none() {
            return handover;
        }
        let rows = StoredRows(replica.tables());
        // The draft shows what the ordering leader would take, and is never committed.
        let mut draft = Draft::new(&rows, BTreeSet::new(), 0);
        let (mut report, mut bytes) = (empty_report(replica), 0);
        // The keys of the settings sort first, as the ordering leader needs them.
        for (key, former) in saved {
            handover.items.insert(former.item().clone());
            if !draft.inherit(&former, &report) {
                handover.settled.push(key.to_string());
            } else if bytes < REPORT_BYTES_MAX {
                bytes += key.len();
                report.former.push(former);
            }
        }
        handover.report = (!report.former.is_empty()).then_some(report);
        handover
    }
}

/// Returns the keys of the notes that save the retentions of `replica`'s copy.
pub(super) async fn notes_for(replica: &Arc<Replica>) -> Vec<String> {
    let replica = Arc::clone(replica);
    let read = move || {
        let rows = StoredRows(replica.tables());
        let saved = Draft::new(&rows, BTreeSet::new(), 0).retentions_to_save(&empty_report(&replica));
        saved.iter().map(Former::key).collect()
    };
    tokio::task::spawn_blocking(read).await.expect("reading the rows does not panic")
}

fn empty_report(replica: &Replica) -> Report {
    // An ordering leader of release 0.3.0 reads only the row, and needs the right id in it.
    let id = replica.log.handle.group().to_string();
    let row = GroupRow { id, file_settings: file_settings(replica), ..GroupRow::default() };
    Report { group: replica.identity().broker_name.clone(), row, ..Report::default() }
}
