"""Measures the clients' pause when their broker moves from RocketMQ, with tests/tests/link/live.rs."""

from dataclasses import dataclass
from typing import Any, ClassVar

from .report import Report, median_and_range, without_range
from .system_tests import OfTests, find, find_all

METHOD = """\
One broker moves {moves} times, while Java and Go clients send every kind of message. A move's pause is the longest one
of any client of the plain and ordered messages. The load is that of `tests/tests/link/live.rs`."""

TEST = "link::live::the_pause_of_a_cut_over_is_measured_with_apache_rocketmq"


@dataclass
class MigrationPause(OfTests):
    NAME = "migration-pause"
    TESTS = (TEST,)
    REHEARSAL: ClassVar[dict[str, Any]] = {"moves": 1}

    moves: int = 3

    def measure(self, report: Report) -> None:
        report.method = [METHOD.format(moves=self.moves)]
        lines = [find(r"pauses at the cut-over: (.*); held", self.output_of(TEST))[1] for _ in range(self.moves)]
        pause = median_and_range([max(int(ms[1]) for ms in find_all(r"(\d+) ms \(", line)) / 1000 for line in lines])
        report.add_table(["Figure"], ["Median (range)"]).append(["The pause, s", pause])
        report.headlines["median"] = without_range(pause)
