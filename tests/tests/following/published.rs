//! Reads the gaps that the manual publishes, and derives the bounds of the drills from them.

use std::time::Duration;

use ledgermq_tests::gauge::Gauge;
use ledgermq_tests::machines::Setup;
use ledgermq_tests::peer::Library;

use super::Fault;
use super::applications::ROLES;
use crate::repository::in_repository;

const MANUAL: &str = "docs/failover-gaps.md";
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
    /// Returns the figures of one program, or `None` if the table cannot bound that program's gap.
    ///
    /// # Panics
    /// If the table has lost a row or changed its columns. The drills would then check nothing.
    pub(super) fn of(setup: Setup, fault: Fault, library: Library, role: &str) -> Option<Published> {
        let row = match (fault, setup) {
            (Fault::Kill, Setup::Direct) => "| The process is killed | none |",
            (Fault::Vanish, Setup::Direct) => "| The machine vanishes | none |",
            (Fault::Vanish, Setup::Haproxy) => "| The machine vanishes | HAProxy |",
            // Such a consumer often waits for a timer, which the table's few faults may miss.
            (Fault::Vanish, Setup::Keepalived) if role != ROLES[0] => return None,
            (Fault::Vanish, Setup::Keepalived) => "| The machine vanishes | keepalived |",
            (Fault::Terminate | Fault::HandOver, Setup::Direct) => "| SIGTERM or a hand-over | none |",
            (Fault::Terminate | Fault::HandOver, Setup::Haproxy) => "| SIGTERM or a hand-over | HAProxy |",
            _ => return None,
        };
        Published::in_row(row, library, role)
    }

    /// Returns the figures of one program in the table row that starts with `row`.
    fn in_row(row: &str, library: Library, role: &str) -> Option<Published> {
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

/// Parses a time such as `0.7` or `0.7 s`.
fn time(text: &str) -> Duration {
    Duration::from_secs_f64(text.trim_end_matches(" s").parse().unwrap())
}

/// Parses a cell such as `0.7, 1.3`.
fn two_times(cell: &str) -> [Duration; 2] {
    let times: [&str; 2] = cell.split_once(", ").unwrap_or_else(|| panic!("{cell:?} is not two times")).into();
    times.map(time)
}

/// The README must repeat the manual's medians, and a drill must bound each of its short gaps.
#[test]
fn the_readme_promises_only_gaps_that_the_drills_bound() {
    const SHORT_MAX: Duration = Duration::from_secs(10);
    let gauge = Gauge::start().unwrap();
    let check = |promised: &str, setup: Setup, fault: Fault, role: &str| {
        let published = Published::of(setup, fault, Library::Java5, role).unwrap();
        assert_eq!(time(promised), published.median, "{setup:?} {fault:?} {role}");
        assert_eq!(published.bound(&gauge).is_some(), time(promised) <= SHORT_MAX, "{setup:?} {fault:?} {role}");
    };

    assert_eq!(cells(README, "| With the official Java client 5 |"), ["LedgerMQ", "RocketMQ"]);
    for (pause, fault, role, fault_in_manual) in [
        ("ordered sends after the leader's crash", Fault::Kill, ROLES[0], "The process is killed"),
        ("push consumers after the leader's crash", Fault::Kill, ROLES[1], "The process is killed"),
        ("ordered sends in a planned restart", Fault::Terminate, ROLES[0], "SIGTERM"),
        ("ordered sends after the leader's machine vanishes", Fault::Vanish, ROLES[0], "The machine vanishes"),
    ] {
        let promised = cells(README, &format!("| Pause of {pause} |"));
        check(&promised[0], Setup::Direct, fault, role);
        let apache_row = format!("| {fault_in_manual} | Apache RocketMQ |");
        let apache = Published::in_row(&apache_row, Library::Java5, role).unwrap();
        assert_eq!(time(&promised[1]), apache.median, "RocketMQ's pause of {pause}");
    }

    // This figure ends a sentence below the table.
    let behind_haproxy = cells(README, "Behind HAProxy, a vanished machine pauses LedgerMQ's ordered sends for");
    check(behind_haproxy[0].trim_end_matches('.'), Setup::Haproxy, Fault::Vanish, ROLES[0]);
}
