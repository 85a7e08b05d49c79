//! The tables of docs/metrics.md, made from the `/metrics` pages of running servers.

use std::collections::{BTreeMap, BTreeSet};

use super::{in_repository, read_all, row, words};

/// The tables, in their order.
const HEADINGS: [&str; 6] = [
    "Metrics of each replica",
    "Metrics that the leader exports",
    "Metrics of the node",
    "Metrics of the name server",
    "Metrics of both kinds of server",
    "Superseded names",
];

/// Returns the pages of several servers, joined into one.
pub(super) fn scrape() -> String {
    crate::monitoring::pages().concat()
}

/// The string literals of a source text that are the whole name of a metric.
pub(super) fn literals(source: &str) -> impl Iterator<Item = &str> {
    source.split('"').filter(|text| text.starts_with("ledgermq_") && words(text).next() == Some(*text))
}

/// Returns the generated tables of docs/metrics.md.
pub(super) fn tables(scraped: &str) -> String {
    let comment = |kind: &str, name: &str| {
        let prefix = format!("# {kind} {name} ");
        scraped.lines().find_map(|line| line.strip_prefix(&prefix))
    };
    let mut labels_of = BTreeMap::<&str, BTreeSet<&str>>::new();
    for sample in scraped.lines().filter(|line| !line.starts_with('#')) {
        let series = words(sample).next().unwrap();
        // Strip the suffix, such as `_bucket`, that a histogram's series add to the metric's name.
        let name = match series.rsplit_once('_') {
            Some((name, _)) if comment("TYPE", name) == Some("histogram") => name,
            _ => series,
        };
        let labels = sample.split(['{', ',']).filter_map(|label| Some(label.split_once('=')?.0));
        labels_of.entry(name).or_default().extend(labels.filter(|label| *label != "le"));
    }

    // Check that every metric named in the source was scraped. One that only some servers export
    // would otherwise be missing from the manual unnoticed.
    let sources = ["broker", "cli/src/telemetry"].map(|folder| read_all(&in_repository(folder))).concat();
    for name in literals(&sources) {
        assert!(labels_of.contains_key(name), "no server of tests/tests/monitoring.rs exports {name}");
    }

    let mut tables =
        HEADINGS.map(|it| format!("\n## {it}\n\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n"));
    let shared = ledgermq_net::metrics::process::metrics();
    for (name, labels) in labels_of {
        let [kind, help] = ["TYPE", "HELP"].map(|it| comment(it, name).unwrap_or_else(|| panic!("{name} has no {it}")));
        let (table, help) = match help.strip_suffix(" Exported by the leader.") {
            Some(help) => (1, help),
            None if help.starts_with("Superseded by ") => (5, help),
            None if name.starts_with("ledgermq_namesrv_") => (3, help),
            None if labels.contains("broker_name") => (0, help),
            None if name.contains("tls_certificate") || shared.families().iter().any(|it| it.name == name) => (4, help),
            None => (2, help),
        };
        let labels: Vec<&str> = labels.into_iter().collect();
        tables[table] += &row(&[&format!("`{name}`"), kind, &labels.join(", "), help]);
    }
    tables.concat() + "\n"
}
