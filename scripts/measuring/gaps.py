"""Measures how long the official Remoting clients pause after a fault, with tests/tests/following.rs."""

import re
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from .report import Report, seconds
from .system_tests import OfTests, find_all

# The clients, by their names in the tests.
CLIENTS = {"java5": "Java 5.5", "java4": "Java 4.9.8", "go": "Go"}

# The last word of a program's role, and the name of its column.
ROLES = {"sends": "ordered sends", "consumer": "consumers"}

OUTCOME = r"(\d+) × (\w+), (\w+) \w+ (\w+): gap median (\S+), worst (\S+), (\d+) failed calls"
UNITS_S = {"s": 1, "ms": 1e-3, "µs": 1e-6, "ns": 1e-9}


class Line(NamedTuple):
    """One row of the manual's table."""

    # The name of the row's headlines.
    name: str
    fault: str
    setup: str
    # The kinds of fault that the row sums up, by their names in the test.
    kinds: tuple[str, ...]


class Test(NamedTuple):
    # The test multiplies its number of faults by this number.
    rounds: int
    lines: list[Line]


class Outcome(NamedTuple):
    """What one program has seen of one kind of fault."""

    faults: int
    kind: str
    client: str
    role: str
    median_s: float
    worst_s: float
    failed_calls: int


KILLED, VANISHES, PLANNED = "The process is killed", "The machine vanishes", "SIGTERM or a hand-over"
BOTH_CHANGES = ("Terminate", "HandOver")
APACHE = "Apache RocketMQ"

DIRECT = {
    "following::gaps_after_kills": Test(3, [Line("kill", KILLED, "none", ("Kill",))]),
    "following::a_machine_vanishes_without_stable_addresses": Test(3, [Line("vanish", VANISHES, "none", ("Vanish",))]),
    "following::gaps_after_planned_changes_without_stable_addresses": Test(
        3, [Line("planned", PLANNED, "none", BOTH_CHANGES)]
    ),
}
STABLE = {
    "following::gaps_after_vanished_machines_behind_haproxy": Test(
        2, [Line("haproxy", VANISHES, "HAProxy", ("Vanish",))]
    ),
    "following::gaps_after_vanished_machines_with_keepalived": Test(
        2, [Line("keepalived", VANISHES, "keepalived", ("Vanish",))]
    ),
    "following::gaps_after_planned_changes_behind_haproxy": Test(
        2, [Line("planned", PLANNED, "HAProxy", BOTH_CHANGES)]
    ),
}
ROCKETMQ = {
    "following::the_same_faults_with_apache_rocketmq": Test(
        6,
        [
            Line("kill", KILLED, APACHE, ("Kill",)),
            Line("vanish", VANISHES, APACHE, ("Vanish",)),
            Line("planned", "SIGTERM", APACHE, ("Terminate",)),
        ],
    )
}


@dataclass
class Gaps(OfTests):
    NAME = "gaps"
    PLAN: ClassVar[dict[str, Test]] = DIRECT
    TESTS = tuple(DIRECT)
    REHEARSAL: ClassVar[dict[str, Any]] = {"rounds": 1}

    # Replaces the rounds of all tests.
    rounds: int | None = None

    def measure(self, report: Report) -> None:
        columns = [f"{client} {role}" for client in CLIENTS.values() for role in ROLES.values()]
        rows = report.add_table(["Fault", "Set-up"], [*columns, "Faults", "Failed calls"])
        for test, (rounds, lines) in self.PLAN.items():
            output = self.output_of(test, self.rounds or rounds)
            for line in lines:
                outcomes = [outcome for outcome in read_outcomes(output) if outcome.kind in line.kinds]
                gaps = {(client, role): worse(outcomes, client, role) for client in CLIENTS for role in ROLES}
                cells = [", ".join(gap) for gap in gaps.values()]
                cells.append(str(sum({outcome.kind: outcome.faults for outcome in outcomes}.values())))
                failed = f"{sum(outcome.failed_calls for outcome in outcomes):,}"
                rows.append([line.fault, line.setup, *cells, failed])
                report.headlines |= {line.name: " | ".join(cells), f"{line.name}.failed": failed}
                report.headlines |= {f"{line.name}.{role}": gaps["java5", role][0] for role in ROLES}
            for program in re.findall(r", (\w+ \w+ consumer): stalled", output):
                report.figures.append(f"The {program} stalled for minutes, and the table leaves that program out.")


@dataclass
class StableGaps(Gaps):
    NAME = "stable-gaps"
    PLAN = STABLE
    TESTS = tuple(STABLE)


@dataclass
class RocketMqGaps(Gaps):
    NAME = "rocketmq-gaps"
    PLAN = ROCKETMQ
    TESTS = tuple(ROCKETMQ)


def read_outcomes(output: str) -> list[Outcome]:
    return [
        Outcome(int(line[1]), line[2], line[3], line[4], duration_s(line[5]), duration_s(line[6]), int(line[7]))
        for line in find_all(OUTCOME, output)
    ]


def duration_s(text: str) -> float:
    """Reads a duration as Rust prints it, such as `712.34ms`."""
    unit = text.lstrip("0123456789.")
    return float(text.removesuffix(unit)) * UNITS_S[unit]


def worse(outcomes: list[Outcome], client: str, role: str) -> tuple[str, str]:
    """Returns the longest median and the longest gap among a client's programs of one role."""
    own = [outcome for outcome in outcomes if (outcome.client, outcome.role) == (client, role)]
    # Both consumers of a client may stall with RocketMQ.
    if not own:
        return "-", "-"
    return seconds(max(outcome.median_s for outcome in own)), seconds(max(outcome.worst_s for outcome in own))
