"""Measures what TLS and users cost a send."""

import statistics
from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar

from .lab import PORTS_PER_CLUSTER, Lab
from .measurement import Measurement
from .report import Report, median_and_range
from .shapes import SMALL_LOGS, load
from .turns import alternate

METHOD = """\
Each cluster has three nodes and one Raft group. `ledgermq bench` keeps 64 single sends in flight, and its signing and
encrypting shares the processors. The cases alternate in {turns} turns. Each turn is divided by the same turn of a
cluster without security. A figure is the median of those ratios, with its range."""

# The title of each case, and the options of its cluster and of its bench.
CASES = {
    "peers": ("TLS between the nodes", "--tls", ""),
    "users": ("Also users, with signed sends", "--secure", "--no-tls"),
    "clients": ("Also TLS for the client", "--secure --require-tls", ""),
}


@dataclass
class Security(Measurement):
    NAME = "security"
    PORT_COUNT = (len(CASES) + 1) * PORTS_PER_CLUSTER
    REHEARSAL: ClassVar[dict[str, Any]] = {"turns": 1}

    turns: int = 11

    def measure(self, report: Report) -> None:
        report.method = [METHOD.format(turns=self.turns)]
        rows = report.add_table(["Case"], ["Rate, %", "Servers' processor time per message, %"])
        with Lab(self) as lab:
            loads = []
            for _, of_cluster, of_bench in [("", "", ""), *CASES.values()]:
                cluster = lab.start(1, *SMALL_LOGS, *of_cluster.split())
                # This load fills the log, which then reuses its segments.
                cluster.bench("produce --no-limits --warm-up 0 --in-flight 16 --batch 32 --count 80000", of_bench)
                loads.append(partial(load, cluster, "produce -t secured", of_bench))
            plain, *secured = alternate(*loads, count=self.turns)
        for (name, (title, *_)), turns in zip(CASES.items(), secured, strict=True):
            rows.append([title])
            for key, figure in (("rate", "messages/s"), ("time", "server µs")):
                percents = [100 * turn[figure] / base[figure] for turn, base in zip(turns, plain, strict=True)]
                rows[-1].append(median_and_range(percents))
                report.headlines[f"{name}.{key}"] = f"{statistics.median(percents):.0f}"
