#!/usr/bin/env python3
"""Measures how LedgerMQ's speed depends on the shape of the cluster and of the load.

Each row of the table compares two cases, such as six Raft groups and one. The cases alternate their five
turns, and `ledgermq bench` makes the loads. A full run takes about 12 minutes after its builds, and
needs an idle machine.

The part `backlog` measures five windows of each case in a row. It needs 20 GiB of free disk. It also needs
root, because it limits the nodes' memory.

  scripts/shapes.py                  measures everything
  scripts/shapes.py grpc queues      measures these parts
"""

import argparse
import os
import statistics
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import clusters
from comparison import machine, programs, tables
from processes import Figures, say, unwinding_on_signals

TURNS = 5
PORTS_PER_CLUSTER = 100
SEND_MESSAGE = 310

# Small logs start to reuse their segments after a short warm-up.
SMALL_LOGS = ("--segment-mib", "16", "--set", f"retention_bytes={48 << 20}")

Row = list[str]


class Lab:
    """Starts the clusters of one part, and ends them after it."""

    def __init__(self, args: argparse.Namespace, cleanup: ExitStack) -> None:
        self.args, self.cleanup, self.next_port = args, cleanup, args.base_port
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="shapes.", dir=args.dir))).resolve()

    def start(self, groups: int, *options: str, program: Path | None = None) -> clusters.LedgerMq:
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        cluster = clusters.LedgerMq(str(program or self.args.program), groups, folder, self.next_port, *options)
        self.cleanup.callback(cluster.stop)
        self.next_port += PORTS_PER_CLUSTER
        clusters.until("the elections", lambda: len(leaders(cluster)) == groups)
        spread_leaders(cluster)
        return cluster

    def start_warm(self, groups: int, *options: str) -> clusters.LedgerMq:
        cluster = self.start(groups, *SMALL_LOGS, *options)
        cluster.bench("produce --no-limits --warm-up 0 --in-flight 16 --batch 32 --count", str(80_000 * groups))
        return cluster

    def slow_disk(self) -> tuple[Callable[[float], None], list[str]]:
        """Returns a function that sets the seconds added to each sync, and the options of a cluster with that disk."""
        file = self.folder / "sync-delay"
        file.write_bytes(bytes(8))

        def set_delay(seconds: float) -> None:
            # The nodes have mapped the file, so it must not shrink.
            with file.open("r+b") as delay:
                delay.write(struct.pack("q", round(seconds * 1e6)))

        return set_delay, ["--under", f"env SYNC_DELAY_FILE={file} LD_PRELOAD={programs.slow_syncs()}"]

    def limit_memory(self, limit_bytes: int) -> list[str]:
        """Returns the options of a cluster whose nodes each run in a control group."""
        own = [
            line.split(":memory:")[1] for line in Path("/proc/self/cgroup").read_text().split() if ":memory:" in line
        ]
        # In version 2, only the children of the root can be limited while their parent has processes.
        parent, limit = (f"memory{own[0]}", "memory.limit_in_bytes") if own else ("", "memory.max")
        prefix = Path("/sys/fs/cgroup", parent, self.folder.name)
        for node in (1, 2, 3):
            group = Path(f"{prefix}-{node}")
            group.mkdir()
            self.cleanup.callback(group.rmdir)
            (group / limit).write_text(str(limit_bytes))
        script = self.folder / "confine.sh"
        script.write_text(f'echo $$ >"{prefix}-$1/cgroup.procs" && shift && exec "$@"')
        return ["--under", f"sh {script} {{node}}"]


def leaders(cluster: clusters.LedgerMq) -> dict[str, str]:
    return clusters.leaders(cluster.namesrv, clusters.DEFAULT_TOPIC)


def spread_leaders(cluster: clusters.LedgerMq) -> None:
    """Makes the preferred leaders lead. A gRPC route lists them first."""
    for number, name in enumerate(sorted(leaders(cluster))):
        cluster.transfer_leadership(name, 1 + number % 3)


def load(cluster: clusters.LedgerMq, *words: str, seconds: float = 1.5) -> Figures:
    """Runs one turn of a bench, and returns the figures of its last row."""
    window = cluster.bench(*words, f"--no-limits --warm-up 0.5 --duration {seconds}")["rows"][-1]["windows"][0]
    p50_ms, server_us = window["latency"]["p50_us"] / 1000, window["servers"]["cpu_us"]
    return {"messages/s": window["per_second"], "p50 ms": p50_ms, "server µs": server_us}


def alternate(*cases: Callable[[], Figures], count: int = TURNS) -> list[list[Figures]]:
    """Returns the turns of each case. The order alternates, so that a drift of the machine favours no case."""
    turns: dict[Callable[[], Figures], list[Figures]] = {case: [] for case in cases}
    for number in range(count):
        for case in reversed(cases) if number % 2 else cases:
            turns[case].append(case())
    return list(turns.values())


def row(what: str, figure: str, case: list[Figures], base: list[Figures]) -> Row:
    sides = [[turn[figure] for turn in turns] for turns in (case, base)]
    medians = [statistics.median(values) for values in sides]
    return [what, figure, *map(tables.median_and_range, sides), f"{medians[0] / medians[1]:.2f}"]


def slow_syncs(lab: Lab) -> Iterator[Row]:
    set_delay, disk = lab.slow_disk()
    both = [lab.start_warm(groups, *disk) for groups in (6, 1)]
    set_delay(0.002)
    for name, options, figure in (("64 × 1", "", "messages/s"), ("3,000/s", "--rate 3000", "p50 ms")):
        turns = alternate(*(partial(load, cluster, "produce -t slow --queues 3", options) for cluster in both))
        if any(turn["p50 ms"] < 2 for case in turns for turn in case):
            sys.exit("error: the preloaded library has not delayed the syncs")
        yield row(f"Syncs 2 ms longer, {name}: six groups, one group", figure, *turns)


def takes_send(cluster: clusters.LedgerMq, group: str) -> bool:
    header = {"a": "shapes", "b": "busy", "c": clusters.DEFAULT_TOPIC, "d": 1, "e": 0, "f": 0, "g": 0, "h": 0}
    return clusters.request(leaders(cluster)[group], SEND_MESSAGE, header, b"load")[0] == 0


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


def slow_failover(lab: Lab) -> Iterator[Row]:
    set_delay, disk = lab.slow_disk()

    def has_slow_send(times: list[tuple[float, float]]) -> bool:
        return any(ended - began >= 0.5 for began, ended in times)

    def prepare(groups: int) -> Callable[[], Figures]:
        cluster = lab.start(groups, *SMALL_LOGS, *disk)
        names = sorted(leaders(cluster))
        for name in names:
            clusters.create_topic(cluster.namesrv, name, "busy")
        return partial(kill_node_1, cluster, names)

    def kill_node_1(cluster: clusters.LedgerMq, names: list[str]) -> Figures:
        """Measures the time until each group has acknowledged a send that began after the kill."""
        spread_leaders(cluster)
        set_delay(0.5)
        # After a failure or a signal, the nodes should not stop on slow disks.
        lab.cleanup.callback(set_delay, 0)
        with sending(cluster, names) as sends:
            clusters.until("a slow send to each group", lambda: all(map(has_slow_send, sends.values())))
            cluster.kill(1)
            killed = time.monotonic()
            clusters.until("a fail-over", lambda: all(times[-1][0] > killed for times in sends.values()))
            seconds = max(next(end for began, end in times if began > killed) for times in sends.values()) - killed
        set_delay(0)
        cluster.restart(1)
        return {"fail-over s": seconds}

    yield row("Syncs 500 ms longer: eight groups, one group", "fail-over s", *alternate(prepare(8), prepare(1)))


def grpc(lab: Lab) -> Iterator[Row]:
    cluster = lab.start_warm(3)
    for name, options in (("64 × 1", ""), ("5,000/s", "--rate 5000")):
        ways = ("-t grpc --grpc", "-t grpc --grpc --via-follower", "-t remoting")
        *turns, remoting = alternate(*(partial(load, cluster, "produce --queues 3", options, way) for way in ways))
        for where, over_grpc in zip(("at the leader", "through a follower"), turns, strict=True):
            yield row(f"{name}: gRPC {where}, Remoting", "server µs", over_grpc, remoting)


def queues(lab: Lab) -> Iterator[Row]:
    turns = alternate(*(partial(load, lab.start_warm(3), f"produce -t many --queues {count}") for count in (1000, 8)))
    yield row("64 × 1: 1,000 queues per group, 8 queues", "server µs", *turns)


def consumer_groups(lab: Lab) -> Iterator[Row]:
    cluster = lab.start_warm(3)
    # The turns are long, because the kernel reports processor time in steps of 10 ms.
    light_load = partial(load, cluster, seconds=4)
    benches = [f"end-to-end -t g{count} --consumer-groups {count}" for count in (100, 10)] + ["produce -t unread"]
    *read, unread = alternate(*(partial(light_load, words, "--queues 3 --rate 100") for words in benches))
    # Without this, the case with more consumer groups would win by sharing the cost of each send.
    send_us = statistics.median(turn["server µs"] for turn in unread)
    for turns, count in zip(read, (100, 10), strict=True):
        for turn in turns:
            turn["server µs"] -= send_us / count
    yield row("A delivery without its send: 100 consumer groups, 10", "server µs", *read)


def backlog(lab: Lab) -> Iterator[Row]:
    report = lab.start(3, *lab.limit_memory(512 << 20)).bench("backlog --gib 2 --duration 2")
    alone, beside, stand_in = (
        [{"p99 ms": report[f"send_{case}"]["p99_us"] / 1000}] for case in ("alone", "beside", "beside_stand_in")
    )
    replay = f"a replay of over 2 GiB at {report['read_beside_mb_s']:.0f} MB/s"
    yield row(f"1,000/s on nodes with 512 MiB: beside {replay}, alone", "p99 ms", beside, alone)
    yield row("The same beside as much disk and processor load without a broker, alone", "p99 ms", stand_in, alone)


def idle(lab: Lab) -> Iterator[Row]:
    both = [lab.args.program, lab.args.released or programs.released_ledgermq()]

    def turn(program: Path) -> Figures:
        # Each turn has a new cluster, because the phases of the nodes' timers change the result.
        with ExitStack() as cleanup:
            cluster = Lab(lab.args, cleanup).start(3, "--segment-mib", "8", program=program)
            nodes = [Path(f"/proc/{node['pid']}") for node in cluster.cluster_file()["nodes"]]
            time.sleep(3)
            before_ns = processor_ns(nodes)
            time.sleep(3)
            spent_ns = sum(ns - before_ns.get(thread, 0) for thread, ns in processor_ns(nodes).items())
            kib = sum(int((node / "status").read_text().split("VmRSS:")[1].split()[0]) for node in nodes)
            return {"processor ms/s": spent_ns / 3e6 / len(nodes), "resident MiB": kib / 1024 / len(nodes)}

    turns = alternate(*(partial(turn, program) for program in both))
    for figure in turns[0][0]:
        yield row("An idle node: this program, the last release", figure, *turns)


def processor_ns(processes: list[Path]) -> dict[Path, int]:
    """Returns the time of each thread. The clock ticks in /proc/PID/stat are too coarse for an idle process."""
    times = {}
    for thread in (thread for process in processes for thread in (process / "task").iterdir()):
        with suppress(OSError):
            times[thread] = int((thread / "schedstat").read_text().split()[0])
    return times


PARTS = {
    part.__name__.replace("_", "-"): part
    for part in (idle, slow_syncs, slow_failover, grpc, queues, consumer_groups, backlog)
}


def parse_options() -> argparse.Namespace:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = options.add_argument
    add("parts", nargs="*", metavar="PART", help=f"some of {', '.join(PARTS)} (all)")
    add("--program", type=programs.executable, metavar="PATH", help="program to measure (built from this clone)")
    add("--released", type=programs.executable, metavar="PATH", help="last release (built from git's history)")
    add("--dir", type=Path, default=Path("/var/tmp"), help="folder on the disk to measure (/var/tmp)")
    add("--base-port", type=int, default=27000, metavar="PORT", help="first of 200 ports (27000)")
    args = options.parse_args()
    if unknown := set(args.parts) - set(PARTS):
        options.error(f"'{min(unknown)}' is not one of {', '.join(PARTS)}")
    if not 1024 <= args.base_port <= 65535 - 2 * PORTS_PER_CLUSTER:
        options.error(f"--base-port is {args.base_port}: expected 1024 to {65535 - 2 * PORTS_PER_CLUSTER}")
    if "backlog" in (args.parts or PARTS) and os.geteuid() != 0:
        options.error("the part backlog needs root: name the other parts")
    return args


def main() -> None:
    args = parse_options()
    machine.require_disk(args.dir)
    args.program = args.program or programs.current_ledgermq()
    programs.require_release_build(args.program)
    measure(args, {name: PARTS[name] for name in args.parts or PARTS})


def measure(args: argparse.Namespace, parts: Mapping[str, Callable[[Lab], Iterator[Row]]]) -> None:
    """Runs each part in a lab of its own, and prints the table of all rows."""
    rows: list[Row] = []
    steals: list[str] = []
    try:
        with unwinding_on_signals():
            for name, part in parts.items():
                say(f"measuring {name}")
                read_steal = machine.watch_steal()
                with ExitStack() as cleanup:
                    rows += part(Lab(args, cleanup))
                steals.append(f"{read_steal():.0f} % during {name}")
    finally:
        # The figures must survive a failure of a later part.
        print(f"Commit {machine.commit()}. The machine has {machine.description(args.dir)}.")
        print(f"The host stole processor time: {', '.join(steals) or 'unknown'}.\n")
        print(tables.table(["Load: case, base", "Figure"], ["Case", "Base", "Ratio"], rows))


if __name__ == "__main__":
    main()
