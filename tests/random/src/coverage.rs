//! Tells how often each item has run in a series, and which pairs of items have overlapped.

use std::collections::{BTreeMap, BTreeSet};

use crate::finding::{Effect, Played, Verdict};

#[derive(Debug, Default)]
struct Row<'a> {
    done: usize,
    failed: usize,
    skipped: usize,
    /// The items that have run at the same time as this one.
    partners: BTreeSet<&'a str>,
}

/// Returns a table with one row for each item. Its right half has one column for each item too.
pub(crate) fn table(verdicts: &[Verdict]) -> String {
    let mut rows: BTreeMap<&str, Row<'_>> = BTreeMap::new();
    for steps in verdicts.iter().map(|verdict| &verdict.played) {
        for (index, step) in steps.iter().enumerate() {
            let row = rows.entry(&step.name).or_default();
            match step.effect {
                Effect::Done => row.done += 1,
                Effect::Failed => row.failed += 1,
                Effect::Skipped => row.skipped += 1,
            }
            let others = steps.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, other)| other);
            row.partners.extend(others.filter(|other| overlap(step, other)).map(|other| other.name.as_str()));
        }
    }
    let tens = String::from_iter(
        (1..=rows.len()).map(|number| if number < 10 { " ".into() } else { (number / 10).to_string() }),
    );
    let units = String::from_iter((1..=rows.len()).map(|number| (number % 10).to_string()));
    let mut text =
        format!("{:43}  {tens}\n{:22} {:>5} {:>6} {:>7}  {units}\n", "", "item", "done", "failed", "skipped");
    let mut pair_count = 0;
    for (number, (name, row)) in (1..).zip(&rows) {
        let marks = String::from_iter(rows.keys().map(|other| if row.partners.contains(other) { 'x' } else { '.' }));
        text += &format!("{number:2} {name:19} {:5} {:6} {:7}  {marks}\n", row.done, row.failed, row.skipped);
        pair_count += row.partners.iter().filter(|partner| *partner >= name).count();
    }
    let possible_count = rows.len() * (rows.len() + 1) / 2;
    text + &format!("x: the two items have overlapped, in {pair_count} of {possible_count} pairs")
}

fn overlap(one: &Played, other: &Played) -> bool {
    let have_acted = one.effect != Effect::Skipped && other.effect != Effect::Skipped;
    have_acted && one.began < other.ended && other.began < one.ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_steps_that_act_at_the_same_time_overlap() {
        let step = |name: &str, began, ended, effect| Played { name: name.into(), began, ended, effect };
        let played = vec![
            step("a", 0, 10, Effect::Done),
            step("b", 5, 20, Effect::Failed),
            step("c", 6, 7, Effect::Skipped),
            step("a", 30, 40, Effect::Done),
        ];
        let table = table(&[Verdict { played, ..Verdict::default() }]);
        let rows = Vec::from_iter(table.lines().skip(2).map(|row| Vec::from_iter(row.split_whitespace()).join(" ")));
        assert_eq!(rows[..3], ["1 a 2 0 0 .x.", "2 b 0 1 0 x..", "3 c 0 0 1 ..."]);
        assert!(rows[3].ends_with("1 of 6 pairs"), "{table}");
    }
}
