//! Orders and reports, on rows in memory.

mod dropped;
mod former;
mod retention;

use super::*;
use crate::report::{Asked, Change, Report};
use crate::version::Basis;

const GROUP_RETENTION_MS: u64 = 5_000;

/// The rows of a cluster with the Raft groups a, b and c.
#[derive(Clone, Default)]
struct Stored {
    rows: BTreeMap<String, Bytes>,
    number: u64,
    /// The `retention_ms` that the next report names as its config file's.
    file_ms: Option<u64>,
}

impl Rows for Stored {
    fn get(&self, key: &str) -> Option<Bytes> {
        self.rows.get(key).cloned()
    }

    fn keys_under(&self, prefix: &str) -> Vec<String> {
        self.rows.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
    }

    fn version(&self) -> Version {
        Version { number: self.number, ..Version::default() }
    }

    fn number_of(&self, _: &str) -> u64 {
        self.number
    }
}

impl Stored {
    fn edit(&mut self, edit: impl FnOnce(&mut Draft<'_>)) {
        self.number += 1;
        let mut draft = Draft::new(self, ["a", "b", "c"].map(String::from).into(), self.number);
        edit(&mut draft);
        for (key, value) in draft.into_changes() {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }

    fn order(&mut self, order: &Order) {
        let time_ms = self.number + 1;
        let planned = Planned { id: time_ms, basis: Basis { time_ms, ..Basis::default() }, ..Planned::default() };
        self.edit(|draft| draft.order(order, &planned));
    }

    fn report(&mut self, group: &str, heard_index: u64, item: &Item, change: Change) {
        let file_settings = self.file_ms.map(file_with).unwrap_or_default();
        let row = GroupRow { id: "id".to_owned(), heard_index, is_imported: true, file_settings, inheritance: None };
        let changes = vec![(item.clone(), change)];
        let report = Report { group: group.to_owned(), row, is_import: true, changes, ..Report::default() };
        self.edit(|draft| draft.report(&report, GROUP_RETENTION_MS));
    }

    /// Returns the setting in a, b, c and a new group. A dash stands for none.
    fn values(&self) -> String {
        let entry = self.entry(&setting());
        let text = |group| if let Some(Value::Setting(text)) = entry.value_in(group) { text.as_str() } else { "-" };
        ["a", "b", "c", "new"].map(text).concat()
    }
}

/// Returns the retention settings of a config file with this `retention_ms`.
fn file_with(retention_ms: u64) -> BTreeMap<String, String> {
    let retention_ms = retention_ms.to_string();
    let settings = [("retention_ms", retention_ms.as_str()), ("retention_bytes", "100"), ("retention_forced", "true")];
    settings.map(|(key, text)| (key.to_owned(), text.to_owned())).into()
}

fn setting() -> Item {
    Item::Setting("k".to_owned())
}

fn asked(text: &str, index: u64, asked_ms: u64, is_for_all: bool) -> Change {
    let for_all_ms = if is_for_all { asked_ms } else { 0 };
    Change::Asked(Asked {
        value: Some(Value::Setting(text.to_owned())),
        index,
        for_all_ms,
        asked_ms,
        ..Asked::default()
    })
}

/// One group's change must stay its own until all agree. A repeated report must not undo a
/// later order, and neither may an older change that is reported late.
#[test]
fn a_change_becomes_the_clusters_once_all_groups_agree() {
    let mut stored = Stored::default();
    for (group, values) in [("a", "1---"), ("b", "11--"), ("c", "1111")] {
        stored.report(group, 5, &setting(), asked("1", 5, 1, false));
        assert_eq!(stored.values(), values);
        assert!(!stored.entry(&setting()).differs_unasked(group));
    }
    stored.order(&Order::Settings { values: [("k".to_owned(), "2".to_owned())].into(), keeps_pause: false });
    stored.report("a", 6, &setting(), asked("1", 5, 1, false));
    assert_eq!(stored.values(), "2222");
    stored.report("a", 7, &setting(), asked("3", 7, 1, true));
    stored.report("a", 8, &setting(), asked("3", 8, 2, false));
    assert_eq!((stored.values().as_str(), stored.group_row("a").unwrap().heard_index), ("2222", 8));
    stored.report("a", 9, &setting(), asked("3", 9, 98, false));
    assert_eq!(stored.values(), "3222");
    stored.report("b", 7, &setting(), asked("3", 7, 99, true));
    assert_eq!(stored.values(), "3333");
}

/// A new group must get the value that only a retired group has lacked.
#[test]
fn a_change_becomes_the_clusters_once_the_differing_group_is_retired() {
    let mut stored = Stored::default();
    for group in ["a", "b"] {
        stored.report(group, 5, &setting(), asked("1", 5, 1, false));
    }
    stored.edit(|draft| draft.forget("c"));
    assert_eq!(stored.values(), "1111");
}

/// `topic spread` writes all copies, and must not hide that one of them lacks the type.
#[test]
fn a_repeated_difference_stays_unasked() {
    let (mut stored, topic) = (Stored::default(), Item::Topic("T".to_owned()));
    let plain = TopicConfig::new("T", 4, 6);
    let fifo = with_attribute(&plain, "message.type", "FIFO");
    stored.report("b", 5, &topic, Change::Found(Some(Value::Topic(plain.clone()))));
    for (in_b, differs) in [(plain, true), (fifo.clone(), false)] {
        put(&mut stored, &[("a", &fifo), ("b", &in_b)]);
        assert_eq!(stored.entry(&topic).differs_unasked("b"), differs);
    }
}

fn put(stored: &mut Stored, copies: &[(&str, &TopicConfig)]) {
    put_retention(stored, copies, None);
}

fn put_retention(stored: &mut Stored, copies: &[(&str, &TopicConfig)], retention_for: Option<&[&str]>) {
    let retention_for = retention_for.map(|named| named.iter().map(|group| (*group).to_owned()).collect());
    let groups = copies.iter().map(|(group, copy)| ((*group).to_owned(), (*copy).clone())).collect();
    stored.order(&Order::PutTopic { topic: "T".to_owned(), groups, retention_for, names_groups: false });
}

fn with_attribute(copy: &TopicConfig, key: &str, value: &str) -> TopicConfig {
    let mut changed = copy.clone();
    changed.attributes.insert(key.to_owned(), value.to_owned());
    changed
}

/// The ordering group returns between a tool's plan and its order. The other groups have nothing to
/// report, so no later step would lengthen their copies.
#[test]
fn a_longer_retention_reaches_the_groups_that_its_order_leaves_out() {
    let lasting = |ms: &str| with_attribute(&TopicConfig::new("T", 1, 6), RETENTION_MS, ms);
    for (ordered_ms, expected_ms) in [("9000", "9000"), ("1000", "5000")] {
        let mut stored = Stored::default();
        put_retention(&mut stored, &[("a", &lasting("5000")), ("b", &lasting("5000"))], Some(&[]));
        put_retention(&mut stored, &[("a", &lasting(ordered_ms))], Some(&[]));
        assert_eq!(stored.entry(&Item::Topic("T".to_owned())).topics()["b"], lasting(expected_ms));
    }
}

/// A mark must last until the missed part itself changes, whatever else differs or changes.
#[test]
fn a_missed_change_is_reported_until_it_is_repeated() {
    let (topic, narrow, wide) = (Item::Topic("T".to_owned()), TopicConfig::new("T", 1, 6), TopicConfig::new("T", 2, 6));
    let fifo = |copy: &TopicConfig| with_attribute(copy, "message.type", "FIFO");
    let tagged = |copy: &TopicConfig| with_attribute(copy, "tag", "x");
    // The copy of b before the outage, the change in a, another change in b, and the repeat.
    let cases = [
        (fifo(&narrow), wide.clone(), tagged(&fifo(&narrow)), fifo(&wide)),
        (narrow.clone(), fifo(&narrow), tagged(&wide), fifo(&wide)),
    ];
    for (before, missed, other_change, repeated) in cases {
        let mut stored = Stored::default();
        put(&mut stored, &[("a", &narrow), ("b", &before)]);
        let change = Change::Asked(Asked {
            value: Some(Value::Topic(missed)),
            index: 5,
            for_all_ms: 9,
            asked_ms: 9,
            ..Asked::default()
        });
        stored.report("a", 5, &topic, change);
        for (copy, differs) in [(before, true), (other_change, true), (repeated, false)] {
            put(&mut stored, &[("b", &copy)]);
            assert_eq!(stored.entry(&topic).differs_unasked("b"), differs, "{copy:?}");
        }
    }
}

/// A group that misses the removal of a retention goes on deleting messages.
#[test]
fn a_missed_removal_of_an_attribute_is_reported() {
    let (mut stored, topic, plain) = (Stored::default(), Item::Topic("T".to_owned()), TopicConfig::new("T", 1, 6));
    let short = with_attribute(&plain, "retention.ms", "1000");
    put(&mut stored, &[("a", &short), ("b", &short)]);
    let change = Change::Asked(Asked {
        value: Some(Value::Topic(plain)),
        index: 5,
        for_all_ms: 9,
        asked_ms: 9,
        ..Asked::default()
    });
    stored.report("a", 5, &topic, change);
    assert!(stored.entry(&topic).differs_unasked("b"));
}

/// A group that has refused a change differs unasked, unless no other group has that change.
#[test]
fn a_refused_change_is_reported_as_missed() {
    let (topic, plain) = (Item::Topic("T".to_owned()), TopicConfig::new("T", 4, 6));
    let fifo = with_attribute(&plain, "message.type", "FIFO");
    for (in_a, differs) in [(&fifo, true), (&plain, false)] {
        let mut stored = Stored::default();
        put(&mut stored, &[("a", in_a), ("b", &fifo)]);
        let (name, group, copy) = ("T".to_owned(), "b".to_owned(), Some(plain.clone()));
        stored.order(&Order::WithdrawTopic { topic: name, group, copy });
        let entry = stored.entry(&topic);
        assert_eq!((&entry.topics()["b"], entry.differs_unasked("b")), (&plain, differs));
    }
}

/// The order in which upgraded groups report must change neither their values nor the blame.
#[test]
fn an_upgrade_takes_the_most_frequent_value() {
    for order in ["abc", "bca", "cab", "cba"] {
        let mut stored = Stored::default();
        for group in order.chars().map(String::from) {
            let value = Value::Setting(if group == "b" { "1" } else { "9" }.to_owned());
            stored.report(&group, 5, &setting(), Change::Found(Some(value)));
        }
        assert_eq!(stored.values(), "9199", "{order}");
        assert_eq!(["a", "b", "c"].map(|group| stored.entry(&setting()).differs_unasked(group)), [false, true, false]);
    }
}

/// A report from before a deletion must not bring the topic back, however late it comes. The
/// row must go once every group has confirmed the deletion or is retired.
#[test]
fn a_late_report_resurrects_nothing() {
    let (mut stored, topic) = (Stored::default(), Item::Topic("T".to_owned()));
    let found = || Change::Found(Some(Value::Topic(TopicConfig::new("T", 4, 6))));
    stored.report("a", 5, &topic, found());
    assert_eq!(stored.entry(&topic).topics().len(), 1);
    stored.order(&Order::DeleteTopic { topic: "T".to_owned(), groups: Vec::new() });
    let deletion = stored.entry(&topic).deletion_in("a").unwrap();
    stored.report("a", 5, &topic, found());
    stored.report("a", 6, &topic, Change::Deleted(deletion));
    stored.report("b", 6, &topic, Change::Deleted(deletion));
    stored.report("c", 6, &topic, Change::Deleted(deletion - 1));
    stored.report("a", 5, &topic, found());
    let left = Entry { order: None, ..stored.entry(&topic) };
    assert_eq!(left, Entry { deletions: [("c".to_owned(), deletion)].into(), ..Entry::default() });
    stored.edit(|draft| draft.forget("c"));
    assert_eq!(Vec::from_iter(stored.rows.keys()), ["group/a", "group/b"]);
}
