//! Collects a Raft group's own changes for its next report.

use std::collections::BTreeMap;

use super::{Group, is_created_by_send};
use crate::item::Item;
use crate::note::Note;
use crate::report::{Asked, Change, GroupRow, Report};
use crate::retention::{RetentionNote, RetentionOrder, RetentionReport};

/// A report is full once its changes have about this many bytes.
pub(super) const REPORT_BYTES_MAX: usize = 256 << 10;

/// Maximum number of choices of a retention in one report.
const CHOICES_MAX: usize = 1_024;

/// A report while it is being filled. [`Report`] explains the lists.
#[derive(Default)]
pub(super) struct Changes {
    list: Vec<(Item, Change)>,
    bytes: usize,
    pub(super) choices: Vec<Item>,
    pub(super) created: Vec<Item>,
    pub(super) kept: Vec<Item>,
}

impl Changes {
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= REPORT_BYTES_MAX
    }

    pub(super) fn push(&mut self, item: &Item, change: Change) {
        let change = (item.clone(), change);
        self.bytes += serde_json::to_vec(&change).map_or(0, |json| json.len());
        self.list.push(change);
    }

    /// Adds the operators' changes after `heard_index`, oldest first. Returns the Raft index up to
    /// which the report is complete.
    pub(super) fn add_asked(
        &mut self,
        group: &dyn Group,
        notes: &BTreeMap<String, Note>,
        retentions: &BTreeMap<Item, RetentionReport>,
        heard_index: u64,
        applied_index: u64,
    ) -> u64 {
        let is_due = |note: &Note| heard_index < note.asked_index && note.asked_index <= applied_index;
        let due = notes.iter().filter(|(_, note)| is_due(note));
        let mut due = Vec::from_iter(due.filter_map(|(key, note)| Some((Item::of_key(key)?, note))));
        due.sort_by_key(|(_, note)| note.asked_index);
        let mut last_index = heard_index;
        for (item, note) in due {
            if self.is_full() && note.asked_index > last_index {
                return last_index;
            }
            let asked = Asked {
                value: group.value(&item),
                index: note.asked_index,
                for_all_ms: note.for_all_ms,
                asked_ms: note.asked_ms,
                retention: matches!(item, Item::Topic(_)).then(|| retentions.get(&item).cloned().unwrap_or_default()),
                order_id: Some(note.order_id).filter(|id| *id != 0),
                known_number: note.known_number,
            };
            self.push(&item, Change::Asked(asked));
            // The first send in a namespace changes its new topic at once.
            self.created.extend(is_created_by_send(group, notes, &item).then_some(item));
            last_index = note.asked_index;
        }
        applied_index
    }

    pub(super) fn into_report(self, group: &str, row: GroupRow, is_import: bool) -> Report {
        let Changes { list: changes, mut choices, created, kept, .. } = self;
        choices.truncate(CHOICES_MAX);
        Report { group: group.to_owned(), row, is_import, changes, choices, created, kept, former: Vec::new() }
    }
}

/// Returns the noted retentions of the topics that the catalogue has yet to hear of. Adds the keys
/// of the other topics' retention notes to `settled`.
pub(super) fn unreported_retentions(
    notes: &BTreeMap<String, Note>,
    is_unheard: impl Fn(&Item) -> bool,
    settled: &mut Vec<String>,
) -> BTreeMap<Item, RetentionReport> {
    let mut noted = Vec::from_iter(notes.iter().filter_map(|(key, note)| Some((RetentionNote::of_key(key)?, note))));
    noted.sort_by_key(|(_, note)| note.asked_index);
    let mut reports = BTreeMap::<Item, RetentionReport>::new();
    for (subject, note) in noted {
        let topic = Item::Topic(subject.topic().to_owned());
        if !is_unheard(&topic) {
            settled.push(subject.key());
            continue;
        }
        let report = reports.entry(topic).or_default();
        match subject {
            RetentionNote::Own { .. } => report.set_ms = note.asked_ms,
            RetentionNote::ForAll { value, .. } => {
                report.for_all = Some(RetentionOrder { ordered_ms: note.asked_ms, value: value.map(str::to_owned) });
            }
        }
    }
    reports
}
