//! Reads the gaps that the manual publishes, and derives the bounds of the drills from them.

use std::time::Duration;

use ledgermq_tests::gauge::Gauge;
use ledgermq_tests::machines::Setup;
use ledgermq_tests::peer::Library;

use super::applications::ROLES;
use super::{Fault, LIBRARIES};
use crate::repository::in_repository;

const MANUAL: &str = "docs/failover.md";
const README: &str = "README.md";

/// A gap may exceed the worst published one by this time. The drills run an unoptimised program
/// beside other drills.
const SLACK: Duration = Duration::from_secs(10);

/// The widest bound, however busy the machine is. A client's timer of 30 s must exceed every bound.
const BOUND_MAX: Duration = Duration::from_secs(25);

/// One cell of the manual's table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Published {
    median: Duration,
    worst: Duration,
}

impl Published {
    /// Returns the figures of one program, or `None` if the table has no row for the fault.
    ///
    /// # Panics
    /// If the table has lost a row or changed its columns. The drills would then check nothing.
    pub(super) fn of(setup: Setup, fault: Fault, library: Library, role: &str) -> Option<Published> {
        let row = match (fault, setup) {
            (Fault::Kill, Setup::Direct) => "| The process is killed | none |",
            (Fault::Vanish, Setup::Direct) => "| The machine vanishes | none |",
            (Fault::Vanish, Setup::Haproxy) => "| The machine vanishes | HAProxy |",
            (Fault::Vanish, Setup::Keepalived) => "| The machine vanishes | keepalived |",
            (Fault::Terminate | Fault::HandOver, Setup::Direct) => "| SIGTERM or a hand-over | none |",
            (Fault::Terminate | Fault::HandOver, Setup::Haproxy) => "| SIGTERM or a hand-over | HAProxy |",
            _ => return None,
        };
        let client = match library {
            Library::Java5 => "Java 5.5",
            Library::Java4 => "Java 4.9.8",
            Library::Go => "Go",
            _ => return None,
        };
        let heading = format!("{client} {}", if role == ROLES[0] { "ordered sends" } else { "consumers" });
        let headings = cells(MANUAL, "| Fault | Set-up |");
        let column = headings.iter().position(|it| *it == heading).expect("the manual's table lacks a column");
        let [median, worst] = two_times(&cells(MANUAL, row)[column]);
        Some(Published { median, worst })
    }

    /// Returns the longest median gap that a drill accepts. A program that waits for a timer in the
    /// published figures has no bound.
    pub(super) fn bound(self, gauge: &Gauge) -> Option<Duration> {
        let idle_bound = self.worst + SLACK;
        (idle_bound <= BOUND_MAX).then(|| gauge.stretch(idle_bound).min(BOUND_MAX))
    }
}

/// Returns the cells that follow `start` in the table row that starts with it.
fn cells(page: &str, start: &str) -> Vec<String> {
    let text = std::fs::read_to_string(in_repository(page)).unwrap();
    let rest = text.lines().find_map(|line| line.strip_prefix(start));
    let rest = rest.unwrap_or_else(|| panic!("no table row of {page} starts with {start:?}"));
    rest.split_terminator('|').map(|cell| cell.trim().to_owned()).collect()
}

/// Parses a cell such as `0.7, 1.3` or `0.7 s, 1.2 s`.
fn two_times(cell: &str) -> [Duration; 2] {
    let times: [&str; 2] = cell.split_once(", ").unwrap_or_else(|| panic!("{cell:?} is not two times")).into();
    times.map(|seconds| Duration::from_secs_f64(seconds.trim_end_matches(" s").parse().unwrap()))
}

/// The README must repeat the manual's medians, and a drill must bound each of its short gaps.
#[test]
fn the_readme_promises_only_gaps_that_the_drills_bound() {
    const SHORT_MAX: Duration = Duration::from_secs(10);
    let gauge = Gauge::start().unwrap();
    assert_eq!(cells(README, "| Ordered sends, push consumers |"), ["Java 5", "Java 4.9", "Go"]);
    for (row, setup, fault) in [
        ("| The leader's process is killed |", Setup::Direct, Fault::Kill),
        ("| Its machine vanishes |", Setup::Direct, Fault::Vanish),
        ("| Its machine vanishes, behind HAProxy |", Setup::Haproxy, Fault::Vanish),
    ] {
        for (library, cell) in LIBRARIES.into_iter().zip(cells(README, row)) {
            for (role, promised) in ROLES.into_iter().zip(two_times(&cell)) {
                let published = Published::of(setup, fault, library, role).unwrap();
                assert_eq!(promised, published.median, "{row} {library:?} {role}");
                assert_eq!(published.bound(&gauge).is_some(), promised <= SHORT_MAX, "{row} {library:?} {role}");
            }
        }
    }
}
