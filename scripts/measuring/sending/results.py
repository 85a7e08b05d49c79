"""All turns of a comparison, as its JSON file has them. The tables and the chart are made from these alone."""

import statistics
from typing import Literal, NotRequired, TypedDict

from ..chart import Chart, Series

BODY_BYTES = 1024
REPLICAS = 3

# Queues or partitions of the topic. The number divides evenly among three groups or brokers.
QUEUES = 9

# A system keeps up with a rate if its median turn reaches this share of the rate. The rest allows
# for the wait for a turn's last acknowledgement.
KEEP_UP_SHARE = 0.9

# The names of the consumers' loads.
DELIVERY = "delivery"
CATCH_UP = "catch-up"

# The cases of a delivery: messages per second, and the milliseconds that each sync takes longer.
DELIVERY_CASES = ((200, 0), (200, 2), (1000, 2))

# The topics that share the log of a catch-up, and the messages of each one.
BACKLOG_TOPICS = 50
BACKLOG_MESSAGES = 6000

# Two medians are a tie if the ranges of their turns overlap, or if they differ by less than this share.
TIE_SHARE = 0.1

# Above this share of steal time, the host has disturbed a turn. Such a turn is taken up to this many times.
STEAL_PERCENT_MAX = 2
TRIES_MAX = 3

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


class CatchUpTurn(TypedDict):
    """One consumer's read of one topic, from a cold cache."""

    per_second: float
    # The bytes that all servers have read from the disk, for each byte of a delivered body.
    disk_bytes_per_byte: float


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
    # The turns by driver, and by `delivery_case`. The files of release 0.3.0 lack this field and the next.
    deliveries: NotRequired[dict[str, dict[str, list[Turn]]]]
    catch_up: NotRequired[list[CatchUpTurn]]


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


def fails_mostly(turns: list[Turn]) -> bool:
    return statistics.median(turn["failed"] for turn in turns) > 0


def keeps_up(turns: list[Turn], rate: int) -> bool:
    return not fails_mostly(turns) and median(turns, "per_second") >= KEEP_UP_SHARE * rate


def sustained_steps(result: Result) -> dict[int, list[Turn]]:
    """Returns the turns of each rate of the ladder with which the system has kept up."""
    return {int(rate): turns for rate, turns in result["ladder"].items() if keeps_up(turns, int(rate))}


def fastest_step(result: Result) -> list[Turn]:
    """Returns the turns of the ladder's step with the most acknowledgements and no usual failure."""
    steps = [turns for turns in result["ladder"].values() if not fails_mostly(turns)]
    return max(steps, key=lambda turns: median(turns, "per_second"), default=[])


def is_disturbed(turns: list[Turn]) -> bool:
    return median(turns, "steal_percent") > STEAL_PERCENT_MAX


def disturbed_loads(run: Run) -> list[str]:
    """Names each load of sends whose median turn the host has disturbed."""
    return [
        f"{result['name']}, {load}"
        for result in run["systems"].values()
        for load, turns in result["loads"].items()
        if is_disturbed(turns)
    ]


def is_tie(first: list[float], second: list[float]) -> bool:
    low, high = sorted([statistics.median(first), statistics.median(second)])
    ranges_overlap = min(first) <= max(second) and min(second) <= max(first)
    return ranges_overlap or high < low * (1 + TIE_SHARE)


def delivery_case(rate: int, delay_ms: int) -> str:
    return f"{rate:,}/s, syncs {delay_ms} ms longer" if delay_ms else f"{rate:,}/s"


def title(result: Result) -> str:
    return f"{result['name']} {result['version']}"


def latency_chart(run: Run) -> Chart:
    """Leaves out each system that has kept up with no rate of the ladder."""
    chart = {}
    for key, result in run["systems"].items():
        if sustained := sustained_steps(result):
            chart[key] = Series(
                title=title(result),
                acknowledges_from=result["acknowledges_from"],
                rates=list(sustained),
                p50_ms=[median(turns, "p50_ms") for turns in sustained.values()],
                p99_ms=[median(turns, "p99_ms") for turns in sustained.values()],
            )
    return chart
