//! A longer retention survives the replacement of the history that has it.

use super::retention::keeping;
use super::*;
use crate::former::Former;

pub(super) fn order_ms(stored: &mut Stored, text: &str) {
    let values = [("retention_ms".to_owned(), text.to_owned())].into();
    stored.order(&Order::Settings { values, keeps_pause: false });
}

fn set_own_ms(stored: &mut Stored, group: &str, text: &str) {
    stored.report(group, 5, &Item::Setting("retention_ms".to_owned()), asked(text, 5, stored.number + 1, false));
}

/// Returns a report of group a that has only its config file.
fn empty_report() -> Report {
    let row = GroupRow { file_settings: file_with(GROUP_RETENTION_MS), ..GroupRow::default() };
    Report { group: "a".to_owned(), row, ..Report::default() }
}

/// Returns the retentions that group `a` saves from `old`, decoded from the keys of its notes.
fn saved(old: &Stored) -> Vec<Former> {
    let parts = Draft::new(old, BTreeSet::new(), 0).retentions_to_save(&empty_report());
    parts.iter().map(|former| Former::of_key(&former.key()).unwrap()).collect()
}

/// Returns group a's report of the `old` retentions that the `new` history lacks.
pub(super) fn report_of(old: &Stored, new: &Stored) -> Report {
    let report = empty_report();
    let (mut draft, mut former) = (Draft::new(new, BTreeSet::new(), 0), saved(old));
    former.retain(|former| draft.inherit(former, &report));
    Report { former, ..report }
}

/// Lets a group report its choices of a retention, by a config file with `file_ms`.
pub(super) fn choose(stored: &mut Stored, group: &str, file_ms: u64) {
    let items = [Item::Setting("retention_ms".to_owned()), Item::Topic("T".to_owned())];
    let choices = Vec::from_iter(items.into_iter().filter(|item| stored.entry(item).awaits_choice(group)));
    if choices.is_empty() {
        return;
    }
    let row = GroupRow { file_settings: file_with(file_ms), ..stored.group_row(group).unwrap_or_default() };
    let report = Report { group: group.to_owned(), row, choices, ..Report::default() };
    stored.edit(|draft| draft.report(&report, GROUP_RETENTION_MS));
    assert!(report.choices.iter().all(|item| !stored.entry(item).awaits_choice(group)));
}

/// Lets group a hand over what the `old` history says, and returns the retentions of a, b and c.
fn hand_over(old: &Stored, new: &mut Stored) -> [u64; 3] {
    let report = report_of(old, new);
    if !report.former.is_empty() {
        new.edit(|draft| draft.report(&report, GROUP_RETENTION_MS));
    }
    assert_eq!(report_of(old, new).former, [], "one report ends the handover");
    ["a", "b", "c"].map(|group| new.retention_ms_in(group, GROUP_RETENTION_MS))
}

/// An ordering leader of release 0.3.0 takes no handover, so a needless one would never end.
#[test]
fn a_history_that_has_dropped_nothing_needs_no_handover() {
    let mut old = Stored::default();
    order_ms(&mut old, "9000");
    set_own_ms(&mut old, "a", "20000");
    put_retention(&mut old, &[("b", &keeping(Some(9_000)))], Some(&[]));
    assert_eq!(saved(&old).len(), 2);
    assert_eq!(report_of(&old, &old).former, []);
    assert_eq!(report_of(&old, &Stored::default()).former, saved(&old));
}

#[test]
fn the_choices_for_many_groups_fit_into_notes() {
    let order = RetentionOrder { ordered_ms: u64::MAX, value: Some(u64::MAX.to_string()) };
    for name_len in [1, 8, 127] {
        let retention_orders = (0..100).map(|n| (format!("{n:0name_len$}"), order.clone())).collect();
        let entry = Entry { retention_orders, ..Entry::default() };
        let parts = Former::split(&Item::Topic("t".repeat(127)), &entry, "a", |_| GROUP_RETENTION_MS);
        assert!(parts.iter().all(|part| part.key().len() <= Former::KEY_LEN_MAX));
        let joined: BTreeMap<_, _> = parts.into_iter().flat_map(|part| part.1.retention_orders).collect();
        assert_eq!(joined, entry.retention_orders);
    }
}

#[test]
fn a_padded_number_fits_into_a_note() {
    let (mut old, padded) = (Stored::default(), format!("{:01000}", 9_000));
    order_ms(&mut old, &padded);
    put_retention(&mut old, &[("b", &with_attribute(&keeping(None), RETENTION_MS, &padded))], Some(&[]));
    assert!(saved(&old).iter().all(|former| former.key().len() <= Former::KEY_LEN_MAX));
    assert_eq!(hand_over(&old, &mut Stored::default()), [9_000; 3]);
}

/// An ordering leader of release 0.3.0 records no choice, and drops those in each row it changes.
#[test]
fn a_retention_without_a_recorded_choice_is_handed_over_only_if_it_is_longer() {
    let topic = Item::Topic("T".to_owned());
    let of_release = |retention_ms, number| {
        let mut stored = Stored { number, ..Stored::default() };
        put_retention(&mut stored, &[("b", &keeping(Some(retention_ms)))], None);
        assert_eq!(stored.entry(&topic).retention_orders, BTreeMap::new());
        stored
    };
    let (old, mut new) = (of_release(9_000, 10), of_release(1_000, 0));
    assert_eq!(report_of(&old, &old).former, []);
    assert_eq!(report_of(&new, &old).former, []);
    hand_over(&old, &mut new);
    assert_eq!(new.entry(&topic).topics()["b"], keeping(Some(9_000)));
}

#[test]
fn a_reset_without_a_recorded_choice_is_handed_over() {
    let topic = Item::Topic("T".to_owned());
    let put_as_release = |stored: &mut Stored, retention_ms| {
        put_retention(stored, &[("a", &keeping(retention_ms)), ("b", &keeping(retention_ms))], None);
        let entry = Entry { retention_orders: BTreeMap::new(), ..stored.entry(&topic) };
        stored.rows.insert(topic.key(), entry.encode().unwrap());
    };
    let mut old = Stored::default();
    put_as_release(&mut old, Some(1_000));
    let mut new = old.clone();
    put_as_release(&mut old, None);
    assert_eq!(report_of(&old, &old).former, []);

    let mut later = Stored { number: old.number, ..new.clone() };
    put_retention(&mut later, &[("a", &keeping(Some(500))), ("b", &keeping(Some(500)))], Some(&[]));
    assert_eq!(report_of(&old, &later).former, [], "a later order wins");
    hand_over(&old, &mut new);
    assert_eq!(Vec::from_iter(new.entry(&topic).topics().into_values()), [keeping(None), keeping(None)]);
}

#[test]
fn a_topic_follows_a_dropped_retention_of_its_group() {
    let mut old = Stored::default();
    put_retention(&mut old, &[("a", &keeping(Some(7_000)))], Some(&["a"]));
    let mut new = old.clone();
    set_own_ms(&mut old, "a", "9000");
    put_retention(&mut old, &[("a", &keeping(None))], Some(&["a"]));
    hand_over(&old, &mut new);
    assert_eq!(new.entry(&Item::Topic("T".to_owned())).topics()["a"], keeping(None));
}

#[test]
fn a_dropped_retention_waits_for_the_report_of_a_dropped_topic() {
    let (mut old, mut new, topic) = (Stored::default(), Stored::default(), Item::Topic("T".to_owned()));
    put_retention(&mut old, &[("b", &keeping(Some(9_000)))], Some(&[]));
    hand_over(&old, &mut new);
    new.report("b", 5, &topic, Change::Found(Some(Value::Topic(keeping(Some(1_000))))));
    assert_eq!(new.entry(&topic).topics()["b"], keeping(Some(9_000)));
}

#[test]
fn a_later_deletion_ends_a_dropped_retention() {
    let (mut old, mut new) = (Stored::default(), Stored { number: 10, ..Stored::default() });
    put_retention(&mut old, &[("b", &keeping(Some(9_000)))], Some(&[]));
    new.order(&Order::DeleteTopic { topic: "T".to_owned(), groups: Vec::new() });
    assert_eq!(report_of(&old, &new).former, []);
}

#[test]
fn a_dropped_order_reaches_the_other_groups_unless_it_is_shorter() {
    for (dropped, expected) in
        [("9000", [9_000; 3]), ("0", [0; 3]), ("00", [0; 3]), ("", [5_000; 3]), ("10", [1_000; 3])]
    {
        let mut old = Stored::default();
        order_ms(&mut old, "1000");
        let mut new = old.clone();
        order_ms(&mut old, dropped);
        assert_eq!(hand_over(&old, &mut new), expected, "{dropped}");
        assert_eq!(hand_over(&old, &mut new), expected, "{dropped}, repeated");
    }
}

#[test]
fn a_dropped_size_limit_or_forced_deletion_is_taken_only_if_it_keeps_more() {
    let cases = [
        ("retention_bytes", "", "99", false),
        ("retention_bytes", "", "101", true),
        ("retention_bytes", "0", "101", false),
        ("retention_forced", "", "false", true),
        ("retention_forced", "false", "true", false),
        ("retention_forced", "false", "", false),
    ];
    for (key, before, dropped, is_taken) in cases {
        let order =
            |text: &str| Order::Settings { values: [(key.to_owned(), text.to_owned())].into(), keeps_pause: false };
        let mut old = Stored::default();
        old.order(&order(before));
        let (mut new, item) = (old.clone(), Item::Setting(key.to_owned()));
        old.order(&order(dropped));
        let expected = if is_taken { old.entry(&item) } else { new.entry(&item) };
        hand_over(&old, &mut new);
        let entry = Entry { earlier: BTreeMap::new(), order: expected.order, ..new.entry(&item) };
        assert_eq!(entry, expected, "{key}: {before:?}, then {dropped:?}");
    }
}

/// Release 0.3.0 reports no config file, and a group's new leader may have another one.
#[test]
fn a_group_stays_with_a_longer_config_file_that_the_catalogue_does_not_know() {
    let (setting, topic) = (Item::Setting("retention_ms".to_owned()), Item::Topic("T".to_owned()));
    let mut old = Stored::default();
    put_retention(&mut old, &[("a", &keeping(None)), ("b", &keeping(None))], None);
    let mut new = old.clone();
    order_ms(&mut old, "9000");
    put_retention(&mut old, &[("a", &keeping(Some(10_000))), ("b", &keeping(Some(10_000)))], Some(&[]));
    hand_over(&old, &mut new);
    assert_eq!(new.retention_ms_in("b", 20_000), 20_000, "the choice holds before it is reported");

    let mut confirmed = new.clone();
    choose(&mut new, "b", 20_000);
    assert_eq!(new.retention_ms_in("b", 20_000), 20_000);
    assert_eq!(new.entry(&topic).topics()["b"], keeping(None));
    assert!(new.entry(&setting).differs_unasked("b") && new.entry(&topic).differs_unasked("b"));
    assert_eq!(report_of(&old, &new).former, [], "the handover does not undo the choice");
    assert!(!new.entry(&setting).takes_found("b", false), "nor does a value that the group has from before");

    let mut changed = confirmed.clone();
    put_retention(&mut changed, &[("a", &keeping(Some(10_000)))], None);
    let value = Some(Value::Topic(keeping(Some(500))));
    changed.report(
        "b",
        9,
        &topic,
        Change::Asked(Asked { value, index: 9, for_all_ms: 0, asked_ms: 1, ..Asked::default() }),
    );
    choose(&mut changed, "b", 20_000);
    assert_ne!(changed.entry(&topic).topics()["b"], keeping(None), "a late report of a change ends the choice");

    order_ms(&mut confirmed, "9000");
    put_retention(&mut confirmed, &[("b", &keeping(Some(10_000)))], Some(&[]));
    assert!(!confirmed.entry(&setting).awaits_choice("b") && !confirmed.entry(&topic).awaits_choice("b"));
}

/// The groups of a restore end at different times, so the reporting group's copy may be the older.
#[test]
fn an_older_copy_does_not_shorten_the_groups_own_retention() {
    let mut old = Stored::default();
    order_ms(&mut old, "1000");
    let mut new = old.clone();
    set_own_ms(&mut new, "a", "9000");
    assert_eq!(hand_over(&old, &mut new), [9_000, 1_000, 1_000]);
}

#[test]
fn a_later_order_wins_over_a_dropped_one() {
    let (mut old, mut new) = (Stored::default(), Stored { number: 10, ..Stored::default() });
    order_ms(&mut old, "9000");
    put_retention(&mut old, &[("b", &keeping(Some(9_000)))], Some(&[]));
    order_ms(&mut new, "1000");
    put_retention(&mut new, &[("b", &keeping(Some(1_000)))], Some(&[]));
    assert_eq!(hand_over(&old, &mut new), [1_000; 3]);
    assert_eq!(new.entry(&Item::Topic("T".to_owned())).topics()["b"], keeping(Some(1_000)));
}

#[test]
fn a_dropped_order_ends_only_the_shorter_differences() {
    let mut old = Stored::default();
    set_own_ms(&mut old, "b", "10");
    let mut new = old.clone();
    order_ms(&mut old, "9000");
    set_own_ms(&mut new, "c", "20000");
    assert_eq!(hand_over(&old, &mut new), [9_000, 9_000, 20_000]);
}

#[test]
fn a_groups_later_change_wins_over_a_dropped_order() {
    let mut old = Stored::default();
    order_ms(&mut old, "9000");
    let mut new = Stored { number: old.number, ..Stored::default() };
    set_own_ms(&mut new, "c", "10");
    assert_eq!(hand_over(&old, &mut new), [9_000, 9_000, 10]);
}

#[test]
fn a_dropped_order_ends_an_earlier_change_whose_clock_was_ahead() {
    let ahead_ms = 60_000;
    let mut old = Stored { number: ahead_ms, ..Stored::default() };
    set_own_ms(&mut old, "c", "10");
    put_retention(&mut old, &[("b", &keeping(Some(10)))], Some(&[]));
    old.number -= ahead_ms;
    let mut new = old.clone();
    order_ms(&mut old, "9000");
    put_retention(&mut old, &[("b", &keeping(Some(20_000)))], Some(&[]));
    assert_eq!(hand_over(&old, &mut new), [9_000; 3]);
    assert_eq!(new.entry(&Item::Topic("T".to_owned())).topics()["b"], keeping(Some(20_000)));
}

#[test]
fn a_dropped_order_ends_a_shorter_difference_although_it_keeps_no_more_than_the_cluster() {
    for (dropped, expected) in [("9000", [9_000; 3]), ("8000", [9_000; 3]), ("5", [9_000, 9_000, 10])] {
        let mut old = Stored::default();
        order_ms(&mut old, "9000");
        set_own_ms(&mut old, "c", "10");
        let mut new = old.clone();
        order_ms(&mut old, dropped);
        assert_eq!(hand_over(&old, &mut new), expected, "{dropped}");
    }
}

#[test]
fn a_topic_that_was_created_again_does_not_get_the_retention_of_the_deleted_one() {
    let mut old = Stored::default();
    put_retention(&mut old, &[("a", &keeping(Some(1_000)))], Some(&[]));
    let mut new = old.clone();
    old.order(&Order::DeleteTopic { topic: "T".to_owned(), groups: Vec::new() });
    put_retention(&mut old, &[("a", &keeping(None))], None);
    hand_over(&old, &mut new);
    assert_eq!(new.entry(&Item::Topic("T".to_owned())).topics()["a"], keeping(None));
}

/// The group and the ordering leader must agree on what is longer, or the handover never ends.
#[test]
fn the_ordering_leaders_config_file_does_not_matter() {
    let mut old = Stored::default();
    put_retention(&mut old, &[("a", &keeping(None))], Some(&[]));
    let mut new = old.clone();
    put_retention(&mut old, &[("a", &keeping(Some(7_000)))], Some(&[]));
    let report = report_of(&old, &new);
    assert_eq!(report.former.len(), 1);
    new.edit(|draft| draft.report(&report, 30_000));
    assert_eq!(report_of(&old, &new).former, []);
}

#[test]
fn a_group_keeps_its_own_dropped_retention() {
    let (mut old, mut new) = (Stored::default(), Stored::default());
    set_own_ms(&mut old, "a", "9000");
    assert_eq!(hand_over(&old, &mut new), [9_000, 5_000, 5_000]);
}

#[test]
fn a_topic_takes_a_dropped_retention_unless_it_is_shorter() {
    for (dropped, expected) in [(3_000, 3_000), (1_000, 2_000)] {
        let mut old = Stored::default();
        put_retention(&mut old, &[("b", &keeping(Some(2_000)))], Some(&[]));
        let mut new = old.clone();
        put_retention(&mut old, &[("b", &keeping(Some(dropped)))], Some(&[]));
        hand_over(&old, &mut new);
        assert_eq!(new.entry(&Item::Topic("T".to_owned())).topics()["b"], keeping(Some(expected)));
    }
}
