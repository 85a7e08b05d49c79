//! Carries a Raft group's retentions into a new history of the catalogue.
//!
//! The leader saves them as notes in the group's log before it copies that history. A note stays
//! until the copy has its retention or a later one. So a crash loses none, and neither does an
//! ordering leader of release 0.3.0, which confirms the reports but ignores them.

use std::collections::{BTreeMap, BTreeSet};

use super::Group;
use super::changes::REPORT_BYTES_MAX;
use crate::draft::Draft;
use crate::former::Former;
use crate::item::Item;
use crate::note::Note;
use crate::report::{GroupRow, Report};

/// What the saved retentions ask of a leader.
#[derive(Debug, Default)]
pub struct Handover {
    /// The items that have a saved retention.
    pub items: BTreeSet<Item>,
    /// The keys of the notes whose retentions the copy has.
    pub settled: Vec<String>,
    /// The first of the retentions that the copy lacks.
    pub report: Option<Report>,
}

impl Handover {
    /// Compares the saved retentions among `notes` with the group's whole copy.
    pub(super) fn plan(group: &dyn Group, notes: &BTreeMap<String, Note>) -> Self {
        let mut saved = notes.keys().filter_map(|key| Some((key, Former::of_key(key)?))).peekable();
        let mut handover = Self::default();
        if saved.peek().is_none() {
            return handover;
        }
        // The draft shows what the ordering leader would take, and is never committed.
        let mut draft = Draft::new(group.rows(), BTreeSet::new(), 0);
        let (mut report, mut bytes) = (empty_report(group), 0);
        // The keys of the settings sort first, as the ordering leader needs them.
        for (key, former) in saved {
            handover.items.insert(former.item().clone());
            if !draft.inherit(&former, &report) {
                handover.settled.push(key.clone());
            } else if bytes < REPORT_BYTES_MAX {
                bytes += key.len();
                report.former.push(former);
            }
        }
        handover.report = (!report.former.is_empty()).then_some(report);
        handover
    }

    /// Returns the keys of the notes that save the retentions of a group's copy.
    pub fn notes_for(group: &dyn Group) -> Vec<String> {
        let saved = Draft::new(group.rows(), BTreeSet::new(), 0).retentions_to_save(&empty_report(group));
        saved.iter().map(Former::key).collect()
    }
}

fn empty_report(group: &dyn Group) -> Report {
    // An ordering leader of release 0.3.0 reads only the row, and needs the right id in it.
    let row = GroupRow { id: group.id(), file_settings: group.file_settings(), ..GroupRow::default() };
    Report { group: group.name().to_owned(), row, ..Report::default() }
}
