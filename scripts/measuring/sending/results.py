"""All turns of a comparison, as its JSON file has them. The tables and the chart are made from these alone."""

import statistics
from typing import Literal, TypedDict

from ..chart import Chart, Series

BODY_BYTES = 1024
REPLICAS = 3

# Queues or partitions of the topic. The number divides evenly among three groups or brokers.
QUEUES = 9

# A system keeps up with a rate if its median turn reaches this share of the rate. The rest allows
# for the wait for a turn's last acknowledgement.
KEEP_UP_SHARE = 0.9

Figure = Literal["per_second", "p50_ms", "p99_ms", "server_us", "client_us", "jit_percent", "steal_percent"]


class Turn(TypedDict):
    """One window of one load on one system."""

    per_second: float
    p50_ms: float
    p99_ms: float
    # Processor time per acknowledged message, without the time of JIT compilers.
    server_us: float
    client_us: float
    # The JIT compilers' share of the servers' time. A high share means that the warm-up was too short.
    jit_percent: float
    # The share of the turn in which the virtual processors waited for their host.
    steal_percent: float
    # Messages without an acknowledgement.
    failed: int


class Result(TypedDict):
    """One system, and all its turns."""

    name: str
    version: str
    client: str
    setup: str
    acknowledges_from: str
    acknowledgement: str
    warm_up_failed: int
    # Size of a batched message in LedgerMQ's log, with its headers. Other systems have 0.
    log_bytes_per_message: float
    # The turns by load, such as "64x1", and by messages per second.
    loads: dict[str, list[Turn]]
    ladder: dict[str, list[Turn]]


class Limits(TypedDict):
    """The speed of the idle machine."""

    sync_4_kib_us: int
    round_trip_us: int
    disk_mb_per_second: float


class Plan(TypedDict):
    """The options that shape the measurement."""

    loads: list[str]
    rates: list[int]
    turns: int
    window_s: float
    warm_up_s: float
    jvm_warm_up_s: float


class Run(TypedDict):
    date: str
    commit: str
    machine: str
    # LedgerMQ's program measures the limits, so a run without LedgerMQ has none.
    limits: Limits | None
    plan: Plan
    # The results by the system's name in --systems.
    systems: dict[str, Result]


def median(turns: list[Turn], figure: Figure) -> float:
    return statistics.median(turn[figure] for turn in turns)


def keeps_up(turns: list[Turn], rate: int) -> bool:
    failed = statistics.median(turn["failed"] for turn in turns)
    return failed == 0 and median(turns, "per_second") >= KEEP_UP_SHARE * rate


def title(result: Result) -> str:
    return f"{result['name']} {result['version']}"


def latency_chart(run: Run) -> Chart:
    """Leaves out each system that has kept up with no rate of the ladder."""
    chart = {}
    for key, result in run["systems"].items():
        if sustained := {int(rate): turns for rate, turns in result["ladder"].items() if keeps_up(turns, int(rate))}:
            chart[key] = Series(
                title=title(result),
                acknowledges_from=result["acknowledges_from"],
                rates=list(sustained),
                p50_ms=[median(turns, "p50_ms") for turns in sustained.values()],
                p99_ms=[median(turns, "p99_ms") for turns in sustained.values()],
            )
    return chart
