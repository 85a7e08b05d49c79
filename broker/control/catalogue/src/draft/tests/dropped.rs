//! Tries every short history of retention changes, and lets a new history drop its end.

use super::former::{choose, order_ms, report_of};
use super::retention::keeping;
use super::*;
use crate::retention::RetentionReport;

/// The Raft groups, each with the `retention_ms` of its config file. Group a hands over.
const FILES: [(&str, u64); 3] = [("a", GROUP_RETENTION_MS), ("b", 90_000), ("c", 300)];

#[derive(Debug, Clone, Copy)]
enum Step {
    /// An order of the cluster's `retention_ms`. An empty text resets it.
    Setting(&'static str),
    /// A change of one group's `retention_ms`.
    OwnSetting(&'static str, &'static str),
    /// An order of the topic's retention that reaches all groups.
    Topic(Option<i64>),
    /// A change of the topic's retention that is meant for all groups, and reaches only group b.
    TopicInB(Option<i64>),
}

const STEPS: [Step; 12] = [
    Step::Setting(""),
    Step::Setting("3000"),
    Step::Setting("30000"),
    Step::OwnSetting("a", "60000"),
    Step::OwnSetting("b", "4000"),
    Step::OwnSetting("c", "1000"),
    Step::Topic(None),
    Step::Topic(Some(7_000)),
    Step::Topic(Some(60_000)),
    Step::TopicInB(None),
    Step::TopicInB(Some(1_000)),
    Step::TopicInB(Some(10_000)),
];

/// Lets a group report a change, with the group's own config file.
fn report(stored: &mut Stored, group: &str, item: &Item, change: Change) {
    stored.file_ms = FILES.iter().find(|(name, _)| *name == group).map(|(_, file_ms)| *file_ms);
    stored.report(group, stored.number + 1, item, change);
}

fn after(stored: &Stored, steps: &[Step]) -> Stored {
    let mut stored = stored.clone();
    for step in steps {
        let now = stored.number + 1;
        match *step {
            Step::Setting(text) => order_ms(&mut stored, text),
            Step::OwnSetting(group, text) => {
                report(&mut stored, group, &Item::Setting("retention_ms".to_owned()), asked(text, now, now, false));
            }
            Step::Topic(retention_ms) => {
                let copy = keeping(retention_ms);
                put_retention(&mut stored, &FILES.map(|(group, _)| (group, &copy)), Some(&[]));
            }
            Step::TopicInB(retention_ms) => {
                let copy = keeping(retention_ms);
                let retention = Some(RetentionReport { set_ms: now, for_all: Some(RetentionOrder::of(&copy, now)) });
                let value = Some(Value::Topic(copy));
                let change = Change::Asked(Asked {
                    value,
                    index: now,
                    for_all_ms: now,
                    asked_ms: now,
                    retention,
                    ..Asked::default()
                });
                report(&mut stored, "b", &Item::Topic("T".to_owned()), change);
            }
        }
        for (group, file_ms) in FILES {
            choose(&mut stored, group, file_ms);
        }
        // No two steps share a millisecond, nor follow each other within one.
        stored.number += 10;
    }
    stored
}

/// How long a Raft group keeps messages.
#[derive(Debug, Clone, Copy)]
struct Kept {
    by_default_ms: u64,
    of_topic_ms: u64,
}

impl Kept {
    /// Returns what a group keeps once it has chosen by a config file with `file_ms`.
    fn in_group(stored: &Stored, (group, file_ms): (&str, u64)) -> Self {
        let mut stored = stored.clone();
        choose(&mut stored, group, file_ms);
        let by_default_ms = stored.retention_ms_in(group, file_ms);
        let own_ms = retention_of(&stored.entry(&Item::Topic("T".to_owned())).topics()[group]).map(|it| it.parse());
        Self { by_default_ms, of_topic_ms: own_ms.map_or(by_default_ms, Result::unwrap) }
    }

    fn covers(self, other: Self) -> bool {
        self.by_default_ms >= other.by_default_ms && self.of_topic_ms >= other.of_topic_ms
    }
}

/// Returns all lists of at most two steps.
fn short_histories() -> Vec<Vec<Step>> {
    let pairs = STEPS.iter().flat_map(|first| STEPS.map(|second| vec![*first, second]));
    [Vec::new()].into_iter().chain(STEPS.map(|step| vec![step])).chain(pairs).collect()
}

/// Returns a cluster whose groups have all reported their config files and the topic.
fn first_history() -> Stored {
    let mut stored = Stored::default();
    for (group, _) in FILES {
        report(&mut stored, group, &Item::Topic("T".to_owned()), Change::Found(Some(Value::Topic(keeping(None)))));
    }
    stored
}

/// Lets group a hand `old` over to `new`. No group may keep less than `new` has said, whichever
/// config file its leader has by now. Group a may not keep less than `old` has said either. Returns
/// the rows afterwards.
#[track_caller]
fn check_handover(old: &Stored, new: &Stored, case: std::fmt::Arguments<'_>) -> Stored {
    let handover = report_of(old, new);
    let mut merged = new.clone();
    if !handover.former.is_empty() {
        merged.edit(|draft| draft.report(&handover, GROUP_RETENTION_MS));
    }
    assert_eq!(report_of(old, &merged).former, [], "one report ends the handover: {case}");
    if !handover.former.is_empty() {
        for group in FILES.iter().flat_map(|(name, _)| FILES.map(|(_, file_ms)| (*name, file_ms))) {
            let kept = Kept::in_group(&merged, group);
            assert!(kept.covers(Kept::in_group(new, group)), "{group:?} falls to {kept:?}: {case}");
        }
    }
    let kept = Kept::in_group(&merged, FILES[0]);
    assert!(kept.covers(Kept::in_group(old, FILES[0])), "a falls to {kept:?}: {case}");
    merged
}

#[test]
fn no_group_keeps_less_after_a_handover() {
    let histories = short_histories();
    for shared in &histories {
        let new = after(&first_history(), shared);
        assert_eq!(report_of(&new, &new).former, [], "{shared:?} needs no handover");
        for dropped in &histories {
            check_handover(&after(&new, dropped), &new, format_args!("{shared:?}, then dropped {dropped:?}"));
        }
    }
}

#[test]
fn a_later_order_that_a_group_has_missed_does_not_shorten_its_retention() {
    let shared = after(&first_history(), &[Step::Topic(Some(7_000))]);
    let old = after(&shared, &[Step::Topic(Some(60_000))]);
    let new = after(&Stored { number: old.number, ..shared }, &[Step::TopicInB(Some(1_000))]);
    let merged = check_handover(&old, &new, format_args!("only b has taken the later order"));
    assert!(merged.entry(&Item::Topic("T".to_owned())).differs_unasked("a"));
}
