"""Measures a standby site's lag, a switch of sites and a fail-over, with tests/tests/sites.rs."""

from dataclasses import dataclass

from .report import Report, seconds
from .system_tests import OfTests, find, find_all

METHOD = """\
Two sites of three nodes run in network namespaces, with a round trip of 30 ms between them. The cluster has three
Raft groups and users. The lag and the sends have a load of 1,000 messages/s. Five turns with that distance alternate
with five turns without it. The standbys' data are in memory then, because a real standby shares no disk with the
voters.

Five switches and five fail-overs have small logs, and Java clients of both protocols. A fail-over counts from the
last node's command until each Raft group takes sends."""

LAG = "sites::figures::the_lag_and_the_latency_at_1000_messages_a_second"
SWITCHES = "sites::five_switches_lose_and_reorder_nothing"
FAIL_OVERS = "sites::five_fail_overs_account_for_every_message"


@dataclass
class Sites(OfTests):
    NAME = "sites"
    TESTS = (LAG, SWITCHES, FAIL_OVERS)

    def measure(self, report: Report) -> None:
        report.method = [METHOD]
        rows = report.add_table(["Figure"], ["Result"])
        for test, read in ((LAG, read_lag), (SWITCHES, read_switches), (FAIL_OVERS, read_fail_overs)):
            for name, (title, figure) in read(self.output_of(test)).items():
                rows.append([title, figure])
                report.headlines[name] = figure


# The title and the value of each figure, by the name of its headline.
Found = dict[str, tuple[str, str]]


def read_lag(output: str) -> Found:
    lag = find(r"lag in (\d+) samples: p50 (\S+) s, p99 (\S+) s", output)
    return {
        "lag": (f"The standby's lag in the median of {lag[1]} samples, s", lag[2]),
        "lag.p99": ("The p99 of that lag, s", lag[3]),
        "send": ("The median send, divided by that with a standby nearby", find(r"ratio (\S+)", output)[1]),
    }


def read_switches(output: str) -> Found:
    sends = find(r"switches: (\d+) acknowledged, (\d+) failed, the longest send took (\S+) s", output)
    return {
        "switch": ("A switch, s", span(r"switch \d+ to \w+ took (\S+) s", output)),
        "switch.send": ("The longest send during the switches, s", sends[3]),
        "switch.failed": ("Failed sends during the switches", f"{sends[2]} of {int(sends[1]) + int(sends[2]):,}"),
    }


def read_fail_overs(output: str) -> Found:
    return {
        "fail-over": ("A fail-over, s", span(r"(?:Cut|Crash): sends after (\S+) s", output)),
        "fail-over.bound": ("The same with `--lag-max 12s`, s", span(r"CutWithBound: sends after (\S+) s", output)),
    }


def span(pattern: str, output: str) -> str:
    times_s = [float(line[1]) for line in find_all(pattern, output)]
    shortest, longest = seconds(min(times_s)), seconds(max(times_s))
    return shortest if shortest == longest else f"{shortest} to {longest}"
