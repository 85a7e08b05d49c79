//! The last choice of a topic's retention wins, in whatever order the Raft groups report.

use super::*;
use crate::retention::RetentionReport;

pub(super) fn keeping(retention_ms: Option<i64>) -> TopicConfig {
    let plain = TopicConfig::new("T", 1, 6);
    retention_ms.map_or(plain.clone(), |ms| with_attribute(&plain, "retention.ms", &ms.to_string()))
}

/// Lets group b report a change, and returns the entry afterwards.
fn report_copy(stored: &mut Stored, copy: TopicConfig, asked_ms: u64) -> Entry {
    let (topic, value) = (Item::Topic("T".to_owned()), Some(Value::Topic(copy)));
    stored.report(
        "b",
        5,
        &topic,
        Change::Asked(Asked { value, index: 5, for_all_ms: 0, asked_ms, ..Asked::default() }),
    );
    stored.entry(&topic)
}

/// A group may go down before it reports its copy, and so the order may have no copy for it.
/// It must take a longer retention, and be blamed for missing a shorter one.
#[test]
fn a_late_report_undoes_no_longer_retention() {
    // The retention in the report, the ordered one, and whether that is longer.
    let cases = [
        (Some(1_000), Some(2_000), true),
        (Some(1_000), None, true),
        (None, Some(9_000), true),
        (Some(9_000), Some(-1), true),
        (Some(2_000), Some(1_000), false),
        (None, Some(1_000), false),
        (Some(9_000), None, false),
    ];
    for known in [&["a"][..], &["a", "b"]] {
        for (reported, ordered, is_longer) in cases {
            let (mut stored, copy) = (Stored::default(), keeping(ordered));
            put_retention(&mut stored, &Vec::from_iter(known.iter().map(|group| (*group, &copy))), Some(&[]));
            let entry = report_copy(&mut stored, keeping(reported), 0);
            assert_eq!(entry.topics()["b"], keeping(if is_longer { ordered } else { reported }));
            assert_eq!(entry.differs_unasked("b"), !is_longer, "{reported:?}, {ordered:?}");
        }
    }
}

/// A copy that a send has created must get a history that was ordered before its report.
#[test]
fn a_found_copy_takes_a_longer_retention() {
    let (mut stored, topic, forever) = (Stored::default(), Item::Topic("T".to_owned()), keeping(Some(-1)));
    put_retention(&mut stored, &[("a", &forever)], Some(&[]));
    stored.report("b", 5, &topic, Change::Found(Some(Value::Topic(keeping(None)))));
    assert_eq!(stored.entry(&topic).topics()["b"], forever);
}

/// A group's own retention must stay, unless an operator has ordered another for it since.
#[test]
fn only_a_later_order_for_the_group_replaces_its_retention() {
    let (short, long) = (keeping(Some(1_000)), keeping(Some(2_000)));
    for (retention_for, asked_ms) in [(None, 0), (Some(&["a"][..]), 0), (Some(&[]), 9)] {
        let mut stored = Stored::default();
        put_retention(&mut stored, &[("a", &long), ("b", &long)], retention_for);
        assert_eq!(report_copy(&mut stored, short.clone(), asked_ms).topics()["b"], short, "{retention_for:?}");
    }
}

/// A topic's change in one Raft group, made while the ordering group was down.
#[derive(Clone, Copy)]
struct Direct {
    group: &'static str,
    /// The retention of the group's copy afterwards.
    retention_ms: Option<i64>,
    asked_ms: u64,
    /// When the copy has got that retention, or 0 if it had it before.
    set_ms: u64,
    /// The time and the value of a retention for all groups.
    for_all: Option<(u64, Option<i64>)>,
}

/// Returns what `topic create --retention` leaves in a group that it reaches.
fn for_all(group: &'static str, retention_ms: Option<i64>, at_ms: u64) -> Direct {
    Direct { group, retention_ms, asked_ms: at_ms, set_ms: at_ms, for_all: Some((at_ms, retention_ms)) }
}

/// Returns what `mqadmin updateTopic -b` leaves if it changes the retention.
fn own(group: &'static str, retention_ms: Option<i64>, at_ms: u64) -> Direct {
    Direct { for_all: None, ..for_all(group, retention_ms, at_ms) }
}

/// Begins with a retention of 2 s in the `known` groups, and takes the reports in both orders.
/// Expects these retentions in a, b and c, and that the `blamed` groups differ unasked.
#[track_caller]
fn check(known: &[&str], changes: &[Direct], expected: [Option<i64>; 3], blamed: &str) {
    let (topic, first) = (Item::Topic("T".to_owned()), keeping(Some(2_000)));
    for changes in [changes.to_vec(), changes.iter().rev().copied().collect()] {
        let mut stored = Stored::default();
        put(&mut stored, &Vec::from_iter(known.iter().map(|group| (*group, &first))));
        for Direct { group, retention_ms, asked_ms, set_ms, for_all } in changes {
            let for_all_ms = if for_all.is_some() { asked_ms } else { 0 };
            let for_all = for_all.map(|(at_ms, value)| RetentionOrder::of(&keeping(value), at_ms));
            let (value, retention) =
                (Some(Value::Topic(keeping(retention_ms))), Some(RetentionReport { set_ms, for_all }));
            stored.report(
                group,
                5,
                &topic,
                Change::Asked(Asked { value, index: 5, for_all_ms, asked_ms, retention, ..Asked::default() }),
            );
        }
        let entry = stored.entry(&topic);
        assert_eq!(Vec::from_iter(entry.topics().into_values()), expected.map(keeping));
        assert_eq!(String::from_iter(["a", "b", "c"].into_iter().filter(|it| entry.differs_unasked(it))), blamed);
    }
}

const ALL: &[&str] = &["a", "b", "c"];

#[test]
fn a_longer_retention_reaches_the_groups_that_were_down() {
    for longer in [Some(3_000), Some(-1), None] {
        check(ALL, &[for_all("a", longer, 10)], [longer; 3], "");
        // The catalogue has never heard of the copy in c.
        check(&["a", "b"], &[for_all("a", longer, 10), own("c", Some(1_000), 9)], [longer; 3], "");
    }
}

/// No operator has seen which messages a shorter retention would delete in a group that was down.
#[test]
fn a_shorter_retention_counts_as_missed() {
    let (short, first) = (Some(1_000), Some(2_000));
    check(ALL, &[for_all("a", short, 10), for_all("b", short, 11)], [short, short, first], "c");
}

/// A later change of the queues replaces the topic's note, and repeats the group's old retention.
#[test]
fn a_later_change_of_another_setting_undoes_no_longer_retention() {
    let long = Some(3_000);
    let in_a = Direct { asked_ms: 20, ..for_all("a", long, 10) };
    let in_c = Direct { set_ms: 0, ..own("c", Some(2_000), 20) };
    check(ALL, &[in_a, in_c], [long; 3], "");
}

#[test]
fn a_later_choice_for_one_group_stays() {
    let (short, long) = (Some(1_000), Some(3_000));
    check(ALL, &[for_all("a", long, 10), own("c", short, 20)], [long, long, short], "");
    let in_a = Direct { for_all: Some((10, long)), ..own("a", short, 20) };
    check(ALL, &[in_a], [short, long, long], "");
}

#[test]
fn the_later_of_two_longer_retentions_wins() {
    check(ALL, &[for_all("a", Some(3_000), 10), for_all("b", Some(4_000), 20)], [Some(4_000); 3], "");
}

#[test]
fn a_late_report_undoes_no_later_order() {
    let (mut stored, topic, short) =
        (Stored { number: 50, ..Stored::default() }, Item::Topic("T".to_owned()), keeping(Some(1_000)));
    put_retention(&mut stored, &[("b", &short)], Some(&["b"]));
    let forever = keeping(Some(-1));
    let retention = Some(RetentionReport { set_ms: 10, for_all: Some(RetentionOrder::of(&forever, 10)) });
    let value = Some(Value::Topic(forever.clone()));
    stored.report(
        "a",
        5,
        &topic,
        Change::Asked(Asked { value, index: 5, for_all_ms: 10, asked_ms: 10, retention, ..Asked::default() }),
    );
    assert_eq!(Vec::from_iter(stored.entry(&topic).topics().into_values()), [forever, short]);
}

/// `admin health` names `mqadmin updateTopic -b` as the way to keep a difference.
#[test]
fn a_missed_shorter_retention_can_be_kept_on_purpose() {
    let (mut stored, topic, first) = (Stored::default(), Item::Topic("T".to_owned()), keeping(Some(2_000)));
    put_retention(&mut stored, &[("a", &keeping(Some(1_000)))], Some(&[]));
    assert!(report_copy(&mut stored, first.clone(), 0).differs_unasked("b"));
    let (value, retention) = (Some(Value::Topic(first.clone())), Some(RetentionReport::default()));
    stored.report(
        "b",
        6,
        &topic,
        Change::Asked(Asked { value, index: 6, for_all_ms: 0, asked_ms: 99, retention, ..Asked::default() }),
    );
    let entry = stored.entry(&topic);
    assert_eq!((&entry.topics()["b"], entry.differs_unasked("b")), (&first, false));
}

/// A copy without a retention keeps its messages for as long as its own group's config file says.
#[test]
fn a_group_with_a_longer_retention_in_its_file_takes_no_shorter_one() {
    let (topic, ordered) = (Item::Topic("T".to_owned()), keeping(Some(9_000)));
    let mut stored = Stored { file_ms: Some(30_000), ..Stored::default() };
    stored.report("b", 5, &topic, Change::Found(Some(Value::Topic(keeping(None)))));
    stored.file_ms = None;
    let retention = Some(RetentionReport { set_ms: 10, for_all: Some(RetentionOrder::of(&ordered, 10)) });
    let value = Some(Value::Topic(ordered));
    stored.report(
        "a",
        5,
        &topic,
        Change::Asked(Asked { value, index: 5, for_all_ms: 10, asked_ms: 10, retention, ..Asked::default() }),
    );
    let entry = stored.entry(&topic);
    assert_eq!((&entry.topics()["b"], entry.differs_unasked("b")), (&keeping(None), true));
}

#[test]
fn a_spread_replaces_an_older_choice_for_all_groups() {
    let (mut stored, topic, short) = (Stored::default(), Item::Topic("T".to_owned()), keeping(Some(1_000)));
    put_retention(&mut stored, &[("a", &keeping(Some(-1)))], Some(&[]));
    put_retention(&mut stored, &[("a", &short)], Some(&["a"]));
    put(&mut stored, &[("a", &short), ("b", &short)]);
    let (value, retention) = (Some(Value::Topic(short.clone())), Some(RetentionReport::default()));
    stored.report(
        "b",
        5,
        &topic,
        Change::Asked(Asked { value, index: 5, for_all_ms: 0, asked_ms: 99, retention, ..Asked::default() }),
    );
    assert_eq!(stored.entry(&topic).topics()["b"], short);
}
