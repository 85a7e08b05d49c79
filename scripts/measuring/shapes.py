"""Measures how LedgerMQ's speed depends on the shape of the cluster and of the load."""

import os
import statistics
import struct
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import clusters

from .disk import SlowSyncs
from .lab import PORTS_PER_CLUSTER, Lab
from .measurement import Measurement
from .processes import Figures, memory_mib
from .report import Report, Row, median_and_range
from .turns import TURNS, alternate, compare_in_parts, row, sides

METHOD = """\
Each row compares two cases. `ledgermq bench` makes the loads, and the clusters have no users. A figure is the median
of {turns} alternating turns, with its range. Only the five turns beside a replay follow each other. A preloaded
library makes each `fdatasync` and `fsync` longer, as on a cloud's network disk. The other rows have three Raft
groups. Server µs is the processor time of all servers per message."""

IDLE_CASES = "An idle node: this program, the last release"

HEADLINES = {
    "slow-syncs": ("Syncs 2 ms longer", "messages/s"),
    "replay": ("beside a replay", "p99 ms"),
    "idle-time": ("An idle node", "processor ms/s"),
    "idle-memory": ("An idle node", "resident MiB"),
}

SEND_MESSAGE = 310

# Small logs start to reuse their segments after a short warm-up.
SMALL_LOGS = ("--segment-mib", "16", "--set", f"retention_bytes={48 << 20}")


@dataclass
class Shapes(Measurement):
    NAME = "shapes"
    PORT_COUNT = 2 * PORTS_PER_CLUSTER
    REHEARSAL: ClassVar[dict[str, Any]] = {"turns": 1, "backlog_gib": 1}

    # The manual leaves out the other parts, which matter only for the design.
    parts: tuple[str, ...] = ("idle", "slow-syncs", "backlog")
    turns: int = TURNS
    backlog_gib: int = 2

    def measure(self, report: Report) -> None:
        parts = {name: PARTS[name] for name in self.parts}
        if "backlog" in parts and os.geteuid() != 0:
            sys.exit("error: the part backlog needs root: name the other parts after scripts/shapes.py")
        report.method = [METHOD.format(turns=self.turns)]
        rows = compare_in_parts(self, parts, report)
        report.details = [*report.method, *deepcopy(report.figures)]
        # The manual shows one release.
        rows[:] = [["An idle node", *cells[1:3], "", ""] if cells[0] == IDLE_CASES else cells for cells in rows]
        report.headlines = sides(rows, HEADLINES)

    def alternate(self, *cases: Callable[[], Figures]) -> list[list[Figures]]:
        return alternate(*cases, count=self.turns)


def start_warm(lab: Lab[Shapes], groups: int, *options: str) -> clusters.LedgerMq:
    cluster = lab.start_spread(groups, *SMALL_LOGS, *options)
    cluster.bench("produce --no-limits --warm-up 0 --in-flight 16 --batch 32 --count", str(80_000 * groups))
    return cluster


def limit_memory(lab: Lab[Shapes], limit_bytes: int) -> list[str]:
    """Returns the options of a cluster whose nodes each run in a control group."""
    own = [line.split(":memory:")[1] for line in Path("/proc/self/cgroup").read_text().split() if ":memory:" in line]
    # In version 2, only the children of the root can be limited while their parent has processes.
    parent, limit = (f"memory{own[0]}", "memory.limit_in_bytes") if own else ("", "memory.max")
    prefix = Path("/sys/fs/cgroup", parent, lab.folder.name)
    for node in (1, 2, 3):
        group = Path(f"{prefix}-{node}")
        group.mkdir()
        lab.cleanup.callback(group.rmdir)
        (group / limit).write_text(str(limit_bytes))
    script = lab.folder / "confine.sh"
    script.write_text(f'echo $$ >"{prefix}-$1/cgroup.procs" && shift && exec "$@"')
    return ["--under", f"sh {script} {{node}}"]


def load(cluster: clusters.LedgerMq, *words: str, seconds: float = 1.5) -> Figures:
    """Runs one turn of a bench, and returns the figures of its last row."""
    window = cluster.bench_window(*words, f"--warm-up 0.5 --duration {seconds}")
    p50_ms, server_us = window["latency"]["p50_us"] / 1000, window["servers"]["cpu_us"]
    return {"messages/s": window["per_second"], "p50 ms": p50_ms, "server µs": server_us}


def slow_syncs(lab: Lab[Shapes]) -> Iterator[Row]:
    disk = SlowSyncs(lab.folder)
    both = [start_warm(lab, groups, *disk.dev_options()) for groups in (6, 1)]
    disk.set_delay(0.002)
    for name, options, figure in (("64 × 1", "", "messages/s"), ("3,000/s", "--rate 3000", "p50 ms")):
        cases = [partial(load, cluster, "produce -t slow --queues 3", options) for cluster in both]
        turns = lab.options.alternate(*cases)
        if any(turn["p50 ms"] < 2 for case in turns for turn in case):
            sys.exit("error: the preloaded library has not delayed the syncs")
        yield row(f"Syncs 2 ms longer, {name}: six Raft groups, one", figure, *turns)


def takes_send(cluster: clusters.LedgerMq, group: str) -> bool:
    header = {"a": "shapes", "b": "busy", "c": clusters.DEFAULT_TOPIC, "d": 1, "e": 0, "f": 0, "g": 0, "h": 0}
    return clusters.request(cluster.leaders()[group], SEND_MESSAGE, header, b"load")[0] == 0


@contextmanager
def sending(cluster: clusters.LedgerMq, groups: list[str]) -> Iterator[dict[str, list[tuple[float, float]]]]:
    """Keeps sending to each group. Yields, by group, when each acknowledged send began and ended."""
    done = threading.Event()
    acknowledged: dict[str, list[tuple[float, float]]] = {group: [] for group in groups}

    def send(group: str) -> None:
        while not done.wait(0.02):
            began = time.monotonic()
            with suppress(OSError, KeyError, struct.error):
                if takes_send(cluster, group):
                    acknowledged[group].append((began, time.monotonic()))

    for group in groups:
        threading.Thread(target=send, args=[group], daemon=True).start()
    try:
        yield acknowledged
    finally:
        done.set()


def slow_failover(lab: Lab[Shapes]) -> Iterator[Row]:
    disk = SlowSyncs(lab.folder)

    def has_slow_send(times: list[tuple[float, float]]) -> bool:
        return any(ended - began >= 0.5 for began, ended in times)

    def prepare(groups: int) -> Callable[[], Figures]:
        cluster = lab.start_spread(groups, *SMALL_LOGS, *disk.dev_options())
        names = sorted(cluster.leaders())
        for name in names:
            clusters.create_topic(cluster.namesrv, name, "busy")
        return partial(kill_node_1, cluster, names)

    def kill_node_1(cluster: clusters.LedgerMq, names: list[str]) -> Figures:
        """Measures the time until each group has acknowledged a send that began after the kill."""
        cluster.spread_leaders()
        disk.set_delay(0.5)
        # After a failure or a signal, the nodes should not stop on slow disks.
        lab.cleanup.callback(disk.set_delay, 0)
        with sending(cluster, names) as sends:
            clusters.until("a slow send to each group", lambda: all(map(has_slow_send, sends.values())))
            cluster.kill(1)
            killed = time.monotonic()
            clusters.until("a fail-over", lambda: all(times[-1][0] > killed for times in sends.values()))
            seconds = max(next(end for began, end in times if began > killed) for times in sends.values()) - killed
        disk.set_delay(0)
        cluster.restart(1)
        return {"fail-over s": seconds}

    turns = lab.options.alternate(prepare(8), prepare(1))
    yield row("Syncs 500 ms longer: eight Raft groups, one", "fail-over s", *turns)


def grpc(lab: Lab[Shapes]) -> Iterator[Row]:
    cluster = start_warm(lab, 3)
    for name, options in (("64 × 1", ""), ("5,000/s", "--rate 5000")):
        ways = ("-t grpc --grpc", "-t grpc --grpc --via-follower", "-t remoting")
        cases = [partial(load, cluster, "produce --queues 3", options, way) for way in ways]
        *turns, remoting = lab.options.alternate(*cases)
        for where, over_grpc in zip(("at the leader", "through a follower"), turns, strict=True):
            yield row(f"{name}: gRPC {where}, Remoting", "server µs", over_grpc, remoting)


def queues(lab: Lab[Shapes]) -> Iterator[Row]:
    cases = [partial(load, start_warm(lab, 3), f"produce -t many --queues {count}") for count in (1000, 8)]
    turns = lab.options.alternate(*cases)
    yield row("64 × 1: 1,000 queues per Raft group, 8 queues", "server µs", *turns)


def consumer_groups(lab: Lab[Shapes]) -> Iterator[Row]:
    cluster = start_warm(lab, 3)
    # The turns are long, because the kernel reports processor time in steps of 10 ms.
    light_load = partial(load, cluster, seconds=4)
    benches = [f"end-to-end -t g{count} --consumer-groups {count}" for count in (100, 10)] + ["produce -t unread"]
    *read, unread = lab.options.alternate(*(partial(light_load, words, "--queues 3 --rate 100") for words in benches))
    # Without this, the case with more consumer groups would win by sharing the cost of each send.
    send_us = statistics.median(turn["server µs"] for turn in unread)
    for turns, count in zip(read, (100, 10), strict=True):
        for turn in turns:
            turn["server µs"] -= send_us / count
    yield row("A delivery without its send: 100 consumer groups, 10", "server µs", *read)


def backlog(lab: Lab[Shapes]) -> Iterator[Row]:
    gib = lab.options.backlog_gib
    report = lab.start_spread(3, *limit_memory(lab, 512 << 20)).bench(f"backlog --gib {gib} --duration 2")
    alone, beside, stand_in = (
        [{"p99 ms": report[f"send_{case}"]["p99_us"] / 1000}] for case in ("alone", "beside", "beside_stand_in")
    )
    replay = f"a replay of over {gib} GiB at {report['read_beside_mb_s']:.0f} MB/s"
    yield row(f"1,000/s on nodes with 512 MiB: beside {replay}, alone", "p99 ms", beside, alone)
    yield row("The same beside as much disk and processor load without a broker, alone", "p99 ms", stand_in, alone)


def idle(lab: Lab[Shapes]) -> Iterator[Row]:
    compared = [lab.options.ledgermq, *([lab.options.released_ledgermq] if lab.options.with_released else [])]

    def turn(program: Path) -> Figures:
        # Each turn has a new cluster, because the phases of the nodes' timers change the result.
        with Lab(lab.options) as own_lab:
            nodes = own_lab.start_spread(3, "--segment-mib", "8", program=program).node_pids()
            time.sleep(3)
            before_ns = processor_ns(nodes)
            time.sleep(3)
            spent_ns = sum(ns - before_ns.get(thread, 0) for thread, ns in processor_ns(nodes).items())
            resident_mib = statistics.mean(memory_mib(node, "VmRSS") for node in nodes)
            return {"processor ms/s": spent_ns / 3e6 / len(nodes), "resident MiB": resident_mib}

    own, *released = lab.options.alternate(*(partial(turn, program) for program in compared))
    for figure in own[0]:
        alone = ["An idle node", figure, median_and_range([figures[figure] for figures in own]), "", ""]
        yield row(IDLE_CASES, figure, own, *released) if released else alone


def processor_ns(pids: list[int]) -> dict[Path, int]:
    """Returns the time of each thread. The clock ticks in /proc/PID/stat are too coarse for an idle process."""
    times = {}
    for thread in (thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(OSError):
            times[thread] = int((thread / "schedstat").read_text().split()[0])
    return times


PARTS = {
    part.__name__.replace("_", "-"): part
    for part in (idle, slow_syncs, slow_failover, grpc, queues, consumer_groups, backlog)
}
