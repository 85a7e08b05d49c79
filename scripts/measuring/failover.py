"""Measures how long a queue takes no sends of the Rust client after a fault of its leader."""

from dataclasses import dataclass
from typing import Any, ClassVar

from .lab import Lab
from .measurement import Measurement
from .processes import say
from .report import Report

METHOD = """\
The cluster has three nodes and one Raft group. The Rust client sends 1,000 messages/s to 8 queues, and repeats
a failed call. The table shows the longest pause of a queue."""

FAULTS = {
    "kill": "the leader's process dies",
    "pause": "the leader freezes, like a dead machine",
    "transfer": "a planned hand-over",
}


@dataclass
class Failover(Measurement):
    NAME = "failover"
    REHEARSAL: ClassVar[dict[str, Any]] = {"count": 2}

    # The number of faults of each kind.
    count: int = 20

    def measure(self, report: Report) -> None:
        report.method = [METHOD]
        rows = report.add_table(["`ledgermq bench failover --fault`"], ["Faults", "Median", "Worst"])
        for fault, meaning in FAULTS.items():
            say(f"injecting the fault {fault} {self.count} times")
            with Lab(self) as lab:
                cluster = lab.start_spread(1)
                seen = cluster.bench(f"failover --fault {fault} --kills {self.count} --rate 1000 --queues 8")
            pauses = [f"{seen[figure]:,.0f} ms" for figure in ("median_ms", "worst_ms")]
            rows.append([f"`{fault}`: {meaning}", str(len(seen["kills"])), *pauses])
            report.headlines |= {fault: pauses[0], f"{fault}.worst": pauses[1]}
