#!/usr/bin/env python3
"""Measures how fast `admin link create` copies a backlog, beside the official Java consumer on the same source.

The source is one broker of Apache RocketMQ. The target has three nodes, three Raft groups and users, and is
new in each turn. A second target has one node, so that no further replicas share the processors. The readers
alternate their turns, after one turn each that warms the source up. A run takes about 15 minutes after its
build, and needs an idle machine with 20 GB of free disk.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import clusters
from comparison import machine, programs, tables
from processes import processor_s, say, unwinding_on_signals

HOST, TOPIC, QUEUES = "127.0.0.1", "Backlog", 8
LARGE_BYTES, SMALL_BYTES = 1024, 100
REPLICAS, DISK_SAMPLE_MIB = 3, 1024


@dataclass
class Turn:
    """One pass over the backlog, with the processor time of the source, the reader and the target's nodes."""

    seconds: float
    source_s: float
    reader_s: float
    nodes_s: float
    peak_mib: float


def processors_s(pids: list[int]) -> float:
    return processor_s([Path(f"/proc/{pid}") for pid in pids])


def measured(command: list[str], source: "Source", nodes: list[int]) -> tuple[Turn, bytes]:
    """Runs a reader, and returns its costs and its output."""
    began, source_s, nodes_s = time.monotonic(), processors_s(source.pids), processors_s(nodes)
    with tempfile.TemporaryFile() as output:
        reader = subprocess.Popen([*clusters.TIED, *command], stdout=output)
        _, status, usage = os.wait4(reader.pid, 0)
        if status != 0:
            sys.exit(f"error: {' '.join(command)} has failed")
        seconds, reader_s = time.monotonic() - began, usage.ru_utime + usage.ru_stime
        source_s, nodes_s = processors_s(source.pids) - source_s, processors_s(nodes) - nodes_s
        output.seek(0)
        return Turn(seconds, source_s, reader_s, nodes_s, usage.ru_maxrss / 1024), output.read()


class Source:
    """A name server and a broker of Apache RocketMQ, with one topic."""

    def __init__(self, folder: Path, port: int, cleanup: ExitStack) -> None:
        build, self.folder, self.namesrv = clusters.RocketMqProxies.build(), folder, f"{HOST}:{port}"
        self.count = 0
        self.pids: list[int] = []
        namesrv: dict[str, object] = {"listenPort": port}
        broker: dict[str, object] = {"brokerName": "broker-a", "brokerIP1": HOST, "listenPort": port + 10}
        broker |= {"namesrvAddr": self.namesrv, "storePathRootDir": folder / "broker/store"}
        # By default, a broker deletes its log when its disk is three quarters full.
        broker |= {"diskMaxUsedSpaceRatio": 95}
        for name, heap, settings in [("namesrv", "256m", namesrv), ("broker", "2g", broker)]:
            home, main_class = folder / name, f"{name}.{name.capitalize()}Startup"
            home.mkdir(parents=True)
            clusters.write_properties(home / "config", settings)
            server = clusters.start_rocketmq(build, home, HOST, heap, main_class, "-c", str(home / "config"))
            cleanup.callback(server.wait)
            cleanup.callback(server.kill)
            self.pids.append(server.pid)
        clusters.until("the start of RocketMQ", lambda: clusters.leaders(self.namesrv, clusters.DEFAULT_TOPIC))
        clusters.create_topic(self.namesrv, "broker-a", TOPIC, QUEUES)

    def java(self, action: str, count: int, last: object) -> list[str]:
        built = programs.generator()
        java = ["java", "-Xmx1g", f"-Duser.home={self.folder}", "-cp", f"{built}/classes:{built}/lib/*"]
        return [*java, "io.ledgermq.bench.Backlog", action, self.namesrv, TOPIC, str(count), str(last)]

    def fill(self, count: int, body_bytes: int) -> None:
        say(f"storing {count} messages of {body_bytes} bytes")
        measured(self.java("fill", count, body_bytes), self, [])
        self.count += count

    def consume(self, group: str) -> Turn:
        turn, output = measured(self.java("read", self.count, group), self, [])
        turn.seconds = float(output.splitlines()[-1])
        return turn

    def copy(self, program: Path, port: int, node_count: int = REPLICAS) -> Turn:
        """Copies into a new cluster. The time excludes the command's check, which a second run measures."""
        folder = self.folder / "target"
        folder.mkdir()
        with ExitStack() as cleanup:
            cleanup.callback(shutil.rmtree, folder)
            target = clusters.LedgerMq(str(program), 3, folder, port, "--secure", "--nodes", str(node_count))
            cleanup.callback(target.stop)
            nodes, credentials = target.pids(), str(target.dir / "credentials.toml")
            clusters.until("a quiet disk", lambda: not any(target.dir.glob("**/log/spare-*.new")))
            admin = [str(program), "admin", "-n", target.namesrv, "--credentials", credentials, "--json"]
            create = [*admin, "link", "create", "--source", self.namesrv, "--rate-mib", "0"]
            (turn, output), (again, _) = measured(create, self, nodes), measured(create, self, nodes)
        if (copied := json.loads(output)["broker-a"]["progress"]["messages"]) != self.count:
            sys.exit(f"error: {copied} of {self.count} messages were copied")
        turn.seconds -= again.seconds
        return turn


def synced_bytes_per_second(folder: Path) -> float:
    """Appends to a new file, and syncs each MiB, as the log of one replica does."""
    block, began = os.urandom(1 << 20), time.monotonic()
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        for _ in range(DISK_SAMPLE_MIB):
            file.write(block)
            os.fdatasync(file.fileno())
        return (DISK_SAMPLE_MIB << 20) / (time.monotonic() - began)


def rate_rows(source: Source, program: Path, args: argparse.Namespace) -> list[list[str]]:
    source.fill(args.count, LARGE_BYTES)
    port = args.base_port + 100
    turns = [
        (source.copy(program, port), source.consume(f"g{n}"), source.copy(program, port, 1))
        for n in range(args.turns + 1)
    ]
    copies, reads, singles = zip(*turns[1:], strict=True)
    disk_limits = [synced_bytes_per_second(source.folder) / REPLICAS / LARGE_BYTES for _ in copies]
    busy_s = [(turn.source_s + turn.reader_s + turn.nodes_s) / len(os.sched_getaffinity(0)) for turn in copies]

    def percents(all_seconds: list[float]) -> list[float]:
        return [100 * read.seconds / seconds for read, seconds in zip(reads, all_seconds, strict=True)]

    figures = {
        "Java consumer, messages/s": [args.count / turn.seconds for turn in reads],
        "Copy, messages/s": [args.count / turn.seconds for turn in copies],
        "Copy, % of the Java consumer": percents([turn.seconds for turn in copies]),
        "Copy to one node, messages/s": [args.count / turn.seconds for turn in singles],
        "Copy to one node, % of the Java consumer": percents([turn.seconds for turn in singles]),
        "Limit of the disk for three copies of each body, messages/s": disk_limits,
        "Limit of the processors for the copy's work, messages/s": [args.count / seconds for seconds in busy_s],
        "That limit, % of the Java consumer": percents(busy_s),
        "Processor time of the Java consumer, s": [turn.reader_s for turn in reads],
        "Processor time of the source for it, s": [turn.source_s for turn in reads],
        "Processor time of the copying process, s": [turn.reader_s for turn in copies],
        "Processor time of the source for the copy, s": [turn.source_s for turn in copies],
        "Processor time of the three nodes, s": [turn.nodes_s for turn in copies],
        "The copy's peak memory, MiB": [turn.peak_mib for turn in copies],
    }
    return [[name, tables.median_and_range(values)] for name, values in figures.items()]


def memory_rows(source: Source, program: Path, args: argparse.Namespace) -> list[list[str]]:
    rows = []
    for count in (args.count, 10 * args.count):
        source.fill(count - source.count, SMALL_BYTES)
        peak_mib = source.copy(program, args.base_port + 100).peak_mib
        rows.append([f"Peak memory for {count:,} messages of {SMALL_BYTES} bytes, MiB", tables.number(peak_mib)])
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=programs.executable, help="the ledgermq to measure; default: a release build")
    parser.add_argument("--count", type=int, default=1_000_000, help="number of messages of 1 KiB")
    parser.add_argument("--turns", type=int, default=5, help="number of turns of each reader")
    parser.add_argument("--dir", type=Path, default=Path("/var/tmp"), help="folder for the data of both sides")
    parser.add_argument("--base-port", type=int, default=27_000, help="first of 200 ports")
    args = parser.parse_args()
    program, rows = args.program or programs.current_ledgermq(), []
    try:
        for part in (rate_rows, memory_rows):
            with unwinding_on_signals(), ExitStack() as cleanup:
                folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="migration.", dir=args.dir))
                rows += part(Source(Path(folder).resolve(), args.base_port, cleanup), program, args)
    finally:
        print(f"{program}, in a clone at commit {machine.commit()}. The machine has {machine.description(args.dir)}.\n")
        print(tables.table(["Figure"], ["Median (range)"], rows))


main()
