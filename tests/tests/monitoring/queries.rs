//! Checks the metrics and labels in a PromQL query against the pages that the servers export.

use std::collections::{BTreeMap, BTreeSet};

/// The labels that the scrape config gives every series.
const TARGET_LABELS: [&str; 3] = ["cluster", "instance", "job"];

/// The labels whose values the program chooses. A query must use only values that exist.
const CLOSED_LABELS: [&str; 4] = ["cause", "list", "reason", "standing"];

/// The words before a list of labels, and PromQL's other words that are no functions.
const LISTS: [&str; 4] = ["by", "without", "on", "ignoring"];
const KEYWORDS: [&str; 9] = ["and", "or", "unless", "bool", "offset", "sum", "min", "max", "count"];

/// The values of each label, by series name.
pub(super) struct Exported(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

/// Splits `a="x", b=~"y|z"` into names and values.
fn matchers(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut parts = text.split('"');
    std::iter::from_fn(move || Some((parts.next()?.trim_matches([',', ' ', '=', '~', '!']), parts.next()?)))
}

impl Exported {
    /// Reads scraped pages. Superseded metrics are left out, because new queries must not use them.
    pub(super) fn of(pages: &str) -> Exported {
        let mut series = BTreeMap::from(["up", "scrape_duration_seconds"].map(|it| (it.to_owned(), BTreeMap::new())));
        let mut is_superseded = false;
        for line in pages.lines() {
            if line.starts_with("# HELP") {
                is_superseded = line.contains(" Superseded by ");
            } else if !line.starts_with('#') && !is_superseded {
                let (name, rest) = line.split_once(['{', ' ']).unwrap();
                let labels: &mut BTreeMap<_, BTreeSet<_>> = series.entry(name.to_owned()).or_default();
                for (label, value) in matchers(rest) {
                    labels.entry(label.to_owned()).or_default().insert(value.to_owned());
                }
            }
        }
        Exported(series)
    }

    /// Returns the mistakes in a query, and in `shown`, a text with labels such as `{{ topic }}`.
    pub(super) fn mistakes(&self, query: &str, shown: &str) -> Vec<String> {
        let is_word = |letter: char| letter.is_ascii_alphanumeric() || "_$.".contains(letter);
        let (mut mistakes, mut available) = (Vec::new(), BTreeSet::from(TARGET_LABELS));
        let templates = shown.split("{{").skip(1).map(|rest| rest.split_once("}}").unwrap().0);
        let templates = templates.filter(|template| !template.contains("$value"));
        let mut wanted: Vec<&str> = templates.map(|label| label.trim().trim_start_matches("$labels.")).collect();
        let mut rest = query;
        while let Some(start) = rest.find(is_word) {
            let (word, after) =
                rest[start..].split_at(rest[start..].find(|it| !is_word(it)).unwrap_or(rest.len() - start));
            rest = after.trim_start();
            if LISTS.contains(&word) {
                let list;
                (list, rest) = rest[1..].split_once(')').unwrap();
                wanted.extend(list.split(',').map(str::trim));
            } else if word.starts_with(char::is_alphabetic) && !KEYWORDS.contains(&word) && !rest.starts_with('(') {
                let selector;
                (selector, rest) = rest.strip_prefix('{').map_or(("", rest), |it| it.split_once('}').unwrap());
                let Some(labels) = self.0.get(word) else {
                    mistakes.push(format!("no metric {word}"));
                    continue;
                };
                available.extend(labels.keys().map(String::as_str));
                for (label, pattern) in matchers(selector).filter(|(label, _)| !TARGET_LABELS.contains(label)) {
                    let exists = |values: &BTreeSet<String>| pattern.split('|').all(|value| values.contains(value));
                    if !labels.get(label).is_some_and(|values| !CLOSED_LABELS.contains(&label) || exists(values)) {
                        mistakes.push(format!("no {word} with {label}={pattern}"));
                    }
                }
            }
        }
        mistakes.extend(wanted.iter().filter(|label| !available.contains(*label)).map(|it| format!("no label {it}")));
        mistakes
    }
}

/// The check must find each kind of mistake, or it would pass any dashboard.
#[test]
fn a_misspelt_query_is_found() {
    let page = "# HELP a A.\na{topic=\"T\",cause=\"clock\"} 1\n# HELP old Superseded by a.\nold 1\n";
    let mistakes = |query, shown| Exported::of(page).mistakes(query, shown).join(", ");
    let good = r#"sum by (job, topic) (rate(a{cause="clock", topic=~"$t"}[$__interval])) > 0.5 and on (job) up"#;
    assert_eq!(mistakes(good, "{{topic}} of {{ $labels.instance }}"), "");
    assert_eq!(mistakes("rate(b[5m]) + old", ""), "no metric b, no metric old");
    assert_eq!(mistakes(r#"a{cause=~"clock|disk", kind="x"}"#, ""), "no a with cause=clock|disk, no a with kind=x");
    assert_eq!(mistakes("max by (group) (a)", "{{ $labels.name }}"), "no label name, no label group");
}
