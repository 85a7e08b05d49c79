//! Compares a Raft group's items with the catalogue, and decides for each item which side follows.
//!
//! | The item | What happens |
//! |---|---|
//! | has an operator's change that the catalogue has not heard of | the group reports it |
//! | is a setting with a retention that the group hands over | the group keeps it |
//! | has a deletion for this group | the group deletes it once, and reports that |
//! | has been used since that deletion was ordered | the group keeps it, and reports the same |
//! | has got a retention unasked | the group takes the longer one, and reports its config file |
//! | has a value that the catalogue lacks | the group reports it |
//! | has another value in the catalogue | the group takes that value |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledgermq_bootstrap::config::LIVE_KEYS;
use ledgermq_broker::handler::admin::items;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Change, GroupRow, Item, Report, RetentionNote, RetentionOrder, RetentionReport, Rows, Value};
use ledgermq_state::command::{CATALOGUE_LEVEL, CatalogueHead, Command, GroupSettings, ItemNote, NotedChange};
use ledgermq_state::plant::{self, Bug};
use ledgermq_state::retention::Retention;

use super::deletion::deletion_step;
use super::handover::Handover;

/// A report is full once its changes have about this many bytes.
pub(super) const REPORT_BYTES_MAX: usize = 256 << 10;

/// Maximum number of choices of a retention in one report.
const CHOICES_MAX: usize = 1_024;

/// Returns the retention settings in this node's config file, by key.
pub(super) fn file_settings(replica: &Replica) -> BTreeMap<String, String> {
    let Retention { ms, bytes, forced } = replica.config().file_retention();
    BTreeMap::from([
        ("retention_ms".to_owned(), ms.to_string()),
        ("retention_bytes".to_owned(), bytes.to_string()),
        ("retention_forced".to_owned(), forced.to_string()),
    ])
}

/// The items that may differ from the catalogue. After a leader's first plan, only changed items
/// are looked at, so a plan costs nothing for the others.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    open: BTreeSet<Item>,
    /// The copy's round and number, and the number of the next change of a topic, at the last plan.
    seen: Option<(u64, u64, u64)>,
    /// The items in which the group differs from the others although nobody has asked for it.
    pub(super) differences: BTreeSet<Item>,
}

/// What a group's leader has to do next.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The applied index before anything was read.
    pub(super) index: u64,
    /// The live settings to change. They are checked together, because one can limit another.
    pub(super) settings: BTreeMap<String, String>,
    /// The other changes to propose, in order.
    pub(super) steps: Vec<(Item, NotedChange)>,
    /// The keys of the notes that have served their purpose.
    pub(super) settled: Vec<String>,
    /// Why an item cannot be followed, by its key.
    pub(super) refused: BTreeMap<String, String>,
    pub(super) report: Option<Report>,
    /// A report whose only news is the config file, and the choices that follow from that.
    pub(super) file_report: Option<Report>,
    pub(super) handover: Handover,
}

/// A report while it is being filled.
#[derive(Default)]
struct Changes {
    list: Vec<(Item, Change)>,
    bytes: usize,
    /// The items in which the group has chosen between retentions.
    choices: Vec<Item>,
}

impl Changes {
    fn is_full(&self) -> bool {
        self.bytes >= REPORT_BYTES_MAX
    }

    fn push(&mut self, item: &Item, change: Change) {
        let change = (item.clone(), change);
        self.bytes += serde_json::to_vec(&change).map_or(0, |json| json.len());
        self.list.push(change);
    }
}

impl Agenda {
    /// Plans the next steps of a leader whose copy is whole, and has this `head`.
    pub(super) fn plan(&mut self, replica: &Replica, head: &CatalogueHead) -> Plan {
        let (tables, own) = (replica.tables(), &replica.identity().broker_name);
        let mut plan = Plan { index: tables.applied_index(), ..Plan::default() };
        self.add_changed(replica, head);
        let (id, row) = (replica.log.handle.group().to_string(), StoredRows(tables).group_row(own));
        let heard_index = row.as_ref().map_or(0, |row| row.heard_from(&id));
        let is_import = tables.genesis().is_some_and(|genesis| genesis.log_format < CATALOGUE_LEVEL)
            && row.as_ref().is_none_or(|row| !row.is_imported);
        let all_notes = tables.with_notes(Clone::clone);
        let notes: BTreeMap<Item, ItemNote> =
            all_notes.iter().filter_map(|(key, note)| Some((Item::of_key(key)?, *note))).collect();
        self.open.extend(notes.keys().cloned());
        let is_unheard = |item: &Item| notes.get(item).is_some_and(|note| note.asked_index > heard_index);
        let retentions = unreported_retentions(&all_notes, is_unheard, &mut plan.settled);
        let handover = Handover::plan(replica, &all_notes);
        // The group keeps such a setting, because the gate does not hold forced deletion back.
        let is_held = |item: &Item| item.is_retention_setting() && handover.items.contains(item);
        // A topic's choice depends on the group's retention, which the copy must have first.
        let group_retention = Item::Setting("retention_ms".to_owned());
        let is_choice_early = is_unheard(&group_retention) || is_held(&group_retention);
        let must_wait = |item: &Item| is_choice_early && StoredRows(tables).entry(item).awaits_choice(own);

        let mut changes = Changes::default();
        let reported_index = report_asked(replica, &notes, &retentions, heard_index, plan.index, &mut changes);
        let mut open = std::mem::take(&mut self.open);
        open.retain(|item| {
            is_unheard(item)
                || is_held(item)
                || must_wait(item)
                || self.decide(replica, item, notes.get(item), is_import, &mut plan, &mut changes)
        });
        open.extend(changes.choices.iter().cloned());
        (self.open, plan.handover) = (open, handover);
        let file_settings = file_settings(replica);
        let has_news = !changes.list.is_empty() || !row.as_ref().is_some_and(|row| row.id == id && row.is_imported);
        let has_other_file = row.is_some_and(|row| row.file_settings != file_settings);
        let is_imported = !is_import || !changes.is_full();
        let row = GroupRow { id, heard_index: reported_index, is_imported, file_settings };
        let Changes { list: changes, mut choices, .. } = changes;
        choices.truncate(CHOICES_MAX);
        let report = Report { group: own.clone(), row, is_import, changes, choices, ..Report::default() };
        if has_news {
            plan.report = Some(report);
        } else if has_other_file || !report.choices.is_empty() {
            plan.file_report = Some(report);
        }
        plan
    }

    /// Adds the items that have changed on either side since the last plan.
    fn add_changed(&mut self, replica: &Replica, head: &CatalogueHead) {
        let tables = replica.tables();
        let next_topic = tables.topic_changes.read().next_number();
        let since = self.seen.replace((head.round, head.number, next_topic));
        if since.is_none() && plant::on(Bug::CatalogueBacklogSkipped) {
            return;
        }
        let since = since.filter(|(round, number, _)| *round == head.round && *number >= head.forgotten);
        let since = since.and_then(|(_, number, topic)| Some((number, tables.topic_changes.read().since(topic)?)));
        let number = since.as_ref().map_or(0, |(number, _)| *number);
        let keys: Vec<_> = tables.with_catalogue(|rows| rows.keys_after(number).cloned().collect());
        self.open.extend(keys.iter().filter_map(|key| Item::of_key(key)));
        let Some((_, topics)) = since else {
            self.open.extend(all_items(replica));
            return self.open.append(&mut self.differences);
        };
        for topic in topics.iter().filter(|topic| replica.is_catalogued(topic)) {
            let modes = StoredRows(tables).keys_under(&Item::modes_of(topic));
            self.open.extend(modes.iter().filter_map(|key| Item::of_key(key)));
            self.open.insert(Item::Topic(topic.to_string()));
        }
    }

    /// Plans an item that has no unreported change by an operator. Returns whether it stays open.
    fn decide(
        &mut self,
        replica: &Replica,
        item: &Item,
        note: Option<&ItemNote>,
        is_import: bool,
        plan: &mut Plan,
        changes: &mut Changes,
    ) -> bool {
        let own = &replica.identity().broker_name;
        let rows = StoredRows(replica.tables());
        let mut entry = rows.entry(item);
        if entry.awaits_choice(own) {
            let row = GroupRow { file_settings: file_settings(replica), ..GroupRow::default() };
            rows.choose(item, &mut entry, own, &row);
            changes.choices.push(item.clone());
        }
        let planned_index = Some(plan.index);
        let step =
            |command: Command| NotedChange { command: command.encode(), planned_index, ..NotedChange::default() };
        let deletion = entry.deletion_in(own);
        match deletion {
            // The note keeps a second deletion from hitting what a client has created since.
            Some(deletion) if note.is_none_or(|note| note.deletion != deletion) => {
                let step = deletion_step(replica, item, deletion, entry.value_in(own).is_some(), is_import);
                plan.steps.push((item.clone(), NotedChange { planned_index, ..step }));
                return true;
            }
            Some(deletion) if !changes.is_full() => changes.push(item, Change::Deleted(deletion)),
            None if note.is_some() => plan.settled.push(item.key()),
            _ => {}
        }
        let has_no_topic = matches!(item, Item::Mode { topic, .. } if replica.tables().topic(topic).is_none());
        if entry.differs_unasked(own) && !has_no_topic {
            self.differences.insert(item.clone());
        } else {
            self.differences.remove(item);
        }
        let (value, wanted) = (items::value(replica, item), entry.value_in(own));
        if has_no_topic || value.as_ref() == wanted {
            return deletion.is_some();
        }
        let found = value.filter(|value| !items::is_default(value));
        if found.as_ref() != wanted && entry.takes_found(own, is_import) {
            if !changes.is_full() {
                changes.push(item, Change::Found(found));
            }
            return true;
        }
        match (item, wanted) {
            (Item::Setting(key), Some(Value::Setting(text))) => _ = plan.settings.insert(key.clone(), text.clone()),
            (Item::Setting(key), None) => _ = plan.settings.insert(key.clone(), String::new()),
            (_, Some(wanted)) => match items::put(replica, item, wanted) {
                Ok(commands) => plan.steps.extend(commands.into_iter().map(|command| (item.clone(), step(command)))),
                Err(refusal) => _ = plan.refused.insert(item.key(), refusal.remark),
            },
            (_, None) => return deletion.is_some(),
        }
        true
    }
}

/// Returns the noted retentions of the topics that the catalogue has yet to hear of. Adds the keys
/// of the other topics' retention notes to `settled`.
fn unreported_retentions(
    notes: &BTreeMap<Arc<str>, ItemNote>,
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

/// Reports the operators' changes after `heard_index`, oldest first. Returns the Raft index up to
/// which the report is complete.
fn report_asked(
    replica: &Replica,
    notes: &BTreeMap<Item, ItemNote>,
    retentions: &BTreeMap<Item, RetentionReport>,
    heard_index: u64,
    applied_index: u64,
    changes: &mut Changes,
) -> u64 {
    let is_due = |note: &ItemNote| heard_index < note.asked_index && note.asked_index <= applied_index;
    let mut asked: Vec<_> = notes.iter().filter(|(_, note)| is_due(note)).collect();
    asked.sort_by_key(|(_, note)| note.asked_index);
    let mut last_index = heard_index;
    for (item, &ItemNote { asked_index: index, for_all_ms, asked_ms, .. }) in asked {
        if changes.is_full() && index > last_index {
            return last_index;
        }
        let retention = matches!(item, Item::Topic(_)).then(|| retentions.get(item).cloned().unwrap_or_default());
        let value = items::value(replica, item);
        changes.push(item, Change::Asked { value, index, for_all_ms, asked_ms, retention });
        last_index = index;
    }
    applied_index
}

/// Returns all items for which the Raft group has a value that the catalogue should know.
fn all_items(replica: &Replica) -> Vec<Item> {
    let tables = replica.tables();
    let settings = LIVE_KEYS.into_iter().map(|key| Item::Setting(key.to_owned()));
    let groups = tables.groups().into_iter().filter(|(_, settings)| **settings != GroupSettings::standard());
    let topics = tables.topics().into_iter().filter(|topic| replica.is_catalogued(topic.name()));
    let modes = tables.modes().into_iter().filter(|(of, _)| replica.is_catalogued(&of.topic.name));
    settings
        .chain(groups.map(|(group, _)| Item::ConsumerGroup(group.to_string())))
        .chain(topics.map(|topic| Item::Topic(topic.name().to_string())))
        .chain(modes.map(|(of, _)| Item::Mode { topic: of.topic.name.to_string(), group: of.group.to_string() }))
        .collect()
}
