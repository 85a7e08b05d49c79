"""Measures the memory of idle gRPC consumers, with tests/tests/grpc_idle.rs."""

import json
from dataclasses import dataclass

from .report import Report
from .system_tests import OfTests, find

PLACES = {place: f"grpc_idle::idle_consumers_cost_a_{place}_little_memory" for place in ("leader", "follower")}


@dataclass
class GrpcIdle(OfTests):
    NAME = "grpc-idle"
    TESTS = tuple(PLACES.values())

    def measure(self, report: Report) -> None:
        rows = report.add_table(["The consumers call"], ["Consumers", "Largest growth, MiB", "All nodes, MiB"])
        for place, test in PLACES.items():
            line = find(r"(\d+) idle gRPC consumers at .* add (\[.*?\]) MiB", self.output_of(test))
            count, growths_mib = f"{int(line[1]):,}", json.loads(line[2])
            rows.append([f"a {place}", count, str(max(growths_mib)), str(sum(growths_mib))])
            report.headlines |= {"count": count, place: str(max(growths_mib))}
