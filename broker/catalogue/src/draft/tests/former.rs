//! A longer retention survives the replacement of the history that has it.

use super::retention::keeping;
use super::*;

fn order_ms(stored: &mut Stored, text: &str) {
    let values = [("retention_ms".to_owned(), text.to_owned())].into();
    stored.edit(|draft| draft.order(&Order::Settings { values }));
}

fn set_own_ms(stored: &mut Stored, group: &str, text: &str) {
    stored.report(group, 5, &Item::Setting("retention_ms".to_owned()), asked(text, 5, stored.number + 1, false));
}

/// Lets group a hand over what the `old` history says, and returns the retentions of a, b and c.
fn hand_over(old: &Stored, new: &mut Stored) -> [u64; 3] {
    let in_file = [("retention_ms", "5000"), ("retention_bytes", "100"), ("retention_forced", "true")];
    let file_settings = in_file.map(|(key, text)| (key.to_owned(), text.to_owned())).into();
    let report = Report { group: "a".to_owned(), former: retentions_in(old), file_settings, ..Report::default() };
    new.edit(|draft| draft.report(&report, GROUP_RETENTION_MS));
    ["a", "b", "c"].map(|group| new.retention_ms_in(group, GROUP_RETENTION_MS))
}

#[test]
fn a_dropped_order_reaches_the_other_groups_unless_it_is_shorter() {
    for (dropped, expected) in [("9000", [9_000; 3]), ("0", [0; 3]), ("", [5_000; 3]), ("10", [1_000; 3])] {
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
        let order = |text: &str| Order::Settings { values: [(key.to_owned(), text.to_owned())].into() };
        let mut old = Stored::default();
        old.edit(|draft| draft.order(&order(before)));
        let (mut new, item) = (old.clone(), Item::Setting(key.to_owned()));
        old.edit(|draft| draft.order(&order(dropped)));
        let expected = if is_taken { old.entry(&item) } else { new.entry(&item) };
        hand_over(&old, &mut new);
        assert_eq!(new.entry(&item), expected, "{key}: {before:?}, then {dropped:?}");
    }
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
