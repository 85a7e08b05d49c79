"""Measures one system after the other, and reports all of them."""

import json
import os
import sys
import time
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, ClassVar

from .. import chart, machine, programs
from ..lab import PORTS_PER_CLUSTER, Lab
from ..measurement import Measurement
from ..processes import say
from ..report import Report, markdown
from . import consumers, tables
from .generator import LADDER, Generator
from .results import CATCH_UP, DELIVERY, Plan, Run, disturbed_loads, latency_chart
from .systems import Bare, Kafka, LedgerMq, Nats, RocketMq, System

SYSTEMS = ("ledgermq", "released", "bare", "bare-rounds", "rocketmq", "kafka", "nats")

# The batches are the last sends, because a disk may stall for a while after their many GiB.
LOADS = ("64x1", "1x1", LADDER, "16x32", DELIVERY, CATCH_UP)

# The ladder must end above the rate of every system.
RATES = (
    1000,
    2000,
    3000,
    5000,
    7000,
    10_000,
    15_000,
    20_000,
    30_000,
    50_000,
    70_000,
    100_000,
    150_000,
    200_000,
    300_000,
    500_000,
)


@dataclass
class Sending(Measurement):
    NAME = "sending"
    PORT_COUNT = PORTS_PER_CLUSTER * len(SYSTEMS)
    REHEARSAL: ClassVar[dict[str, Any]] = {
        "rates": (1000,),
        "turns": 1,
        "window_s": 1,
        "warm_up_s": 1,
        "jvm_warm_up_s": 4,
        "segment_mib": 8,
    }

    base_port: int = 26000
    json: Path = Path("target/compare.json")
    systems: tuple[str, ...] = SYSTEMS
    loads: tuple[str, ...] = LOADS
    rates: tuple[int, ...] = RATES
    turns: int = 5
    window_s: float = 3
    warm_up_s: float = 20
    jvm_warm_up_s: float = 120
    segment_mib: int = 64

    def measures_ledgermq(self) -> bool:
        return "ledgermq" in self.systems

    def changed_options(self) -> list[str]:
        # The manual does not show the last release, so a run without it is complete.
        has_all_shown = {*self.systems, "released"} == set(SYSTEMS)
        return [name for name in super().changed_options() if not (name == "systems" and has_all_shown)]

    @cached_property
    def built(self) -> dict[str, System]:
        programs.require_commands("java", "mvn", "setpriv")
        return {key: self.build(key) for key in self.systems if key != "released" or self.with_released}

    def prepare(self) -> None:
        say(f"{len(self.built)} systems are ready")

    def measure(self, report: Report) -> None:
        systems = self.built
        self.json.parent.mkdir(parents=True, exist_ok=True)
        if CATCH_UP in self.loads and os.geteuid() != 0:
            say(f"this run leaves out {CATCH_UP}, which needs root to empty the page cache, and records nothing")
            self.loads = tuple(load for load in self.loads if load != CATCH_UP)
        plan = Plan(
            loads=list(self.loads),
            rates=list(self.rates),
            turns=self.turns,
            window_s=self.window_s,
            warm_up_s=self.warm_up_s,
            jvm_warm_up_s=self.jvm_warm_up_s,
        )
        host = f"{machine.description(self.dir)}, Java {machine.java_version()}"
        run = Run(date=time.strftime("%F"), commit=machine.commit(), machine=host, limits=None, plan=plan, systems={})
        # Our own servers cost almost nothing while idle, so they can alternate. An idle JVM would disturb.
        ours: dict[str, System] = {key: it for key, it in systems.items() if isinstance(it, LedgerMq | Bare)}
        peers = [{key: system} for key, system in systems.items() if key not in ours]
        for together in filter(None, [ours, *peers]):
            # The writes of a build or of the previous system must not delay this system's syncs.
            os.sync()
            self.measure_together(together, run)
        write_beside(self.json, run)
        report.details = tables.in_full(run)
        # The manual shows one release.
        run["systems"].pop("released", None)
        report.method = [tables.method(run)]
        report.figures = tables.for_the_manual(run)
        report.headlines = tables.headlines(run)
        report.chart = latency_chart(run)
        if disturbed := disturbed_loads(run):
            report.objections.append(f"a busy host has slowed down {'; '.join(disturbed)}")
        if not report.chart and not self.changed_options():
            sys.exit("error: no system has kept up with the ladder, so the manual would lack its chart")

    def build(self, key: str) -> System:
        say(f"preparing {key}")
        match key:
            case "ledgermq":
                return LedgerMq("LedgerMQ", self.ledgermq, self.segment_mib)
            case "released":
                return LedgerMq("Released LedgerMQ", self.released_ledgermq, self.segment_mib)
            case "bare":
                return Bare(round_ms=0)
            case "bare-rounds":
                return Bare(round_ms=5)
            case "rocketmq":
                return RocketMq()
            case "kafka":
                return Kafka()
            case _:
                return Nats()

    def measure_together(self, systems: dict[str, System], run: Run) -> None:
        with Lab(self) as lab:
            for key, system in systems.items():
                say(f"starting {system.name}")
                system.start(lab, lab.folder / key, self.base_port + PORTS_PER_CLUSTER * SYSTEMS.index(key))
            generator = Generator(list(systems.values()), run["plan"], lab)
            for system in systems.values():
                if isinstance(system, LedgerMq) and not run["limits"]:
                    run["limits"] = system.measure_limits()
            for part in (Generator.measure, consumers.measure):
                part(generator)
                # The figures must survive a later failure.
                run["systems"] |= {key: system.result for key, system in systems.items()}
                self.json.write_text(json.dumps(run, indent=1) + "\n")


def write_beside(json_file: Path, run: Run) -> None:
    """Writes the full tables and the chart beside the file that has all turns."""
    blocks = ["# Brokers, side by side", tables.origin(run), *tables.in_full(run)]
    json_file.with_suffix(".md").write_text(markdown(blocks) + "\n", encoding="utf-8")
    # The chart of an earlier run would be taken for this run's chart.
    json_file.with_suffix(".svg").unlink(missing_ok=True)
    if lines := latency_chart(run):
        json_file.with_suffix(".svg").write_text(chart.svg(lines), encoding="utf-8")
    say(f"the tables {'and the chart ' if lines else ''}are beside {json_file}")
