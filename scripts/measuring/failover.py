"""Measures how long a queue takes no sends of the Rust client after a fault of its leader."""

from dataclasses import dataclass

from .lab import Lab
from .measurement import Measurement
from .processes import say
from .report import Report

METHOD = """\
The cluster has three nodes and one Raft group. The Rust client sends 1,000 messages/s to 8 queues, and repeats
a failed call. The table shows the longest pause of a queue."""

# The meaning of each fault, and how often it is injected.
FAULTS = {
    "kill": ("the leader's process dies", 100),
    "pause": ("the leader freezes, like a dead machine", 50),
    "transfer": ("a planned hand-over", 50),
}


@dataclass
class Failover(Measurement):
    NAME = "failover"

    def measure(self, report: Report) -> None:
        report.method = [METHOD]
        rows = report.add_table(["`ledgermq bench failover --fault`"], ["Faults", "Median", "Worst"])
        for fault, (meaning, count) in FAULTS.items():
            say(f"injecting the fault {fault} {count} times")
            with Lab(self) as lab:
                seen = lab.start_spread(1).bench(f"failover --fault {fault} --kills {count} --rate 1000 --queues 8")
            pauses = [f"{seen[figure]:,.0f} ms" for figure in ("median_ms", "worst_ms")]
            rows.append([f"`{fault}`: {meaning}", str(len(seen["kills"])), *pauses])
