"""Measures how fast `admin link create` copies a backlog, beside the official Java consumer on the same source."""

import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

import clusters

from . import programs, rocketmq
from .lab import HOST, PORTS_PER_CLUSTER, Lab
from .measurement import Measurement
from .processes import class_path, memory_mib, say, watch_processor
from .report import Report, Row, median_and_range, number, without_range

METHOD = """\
One broker of RocketMQ {version} holds {count:,} messages of 1 KiB in 8 queues. The official Java push consumer and
`admin link create` read them in turn, after one turn each that warms the source up. The target has three nodes,
three Raft groups, users and TLS, and is new in each turn. A second target has one node, so that no further replicas
share the processors. Each figure is the median of {turns} turns, with its range.
The last two rows are single copies."""

HEADLINES = {
    "copy": "Copy, messages/s",
    "consumer": "Java consumer, messages/s",
    "memory": "The copy's peak memory, MiB",
}

TOPIC, QUEUES = "Backlog", 8
LARGE_BYTES, SMALL_BYTES = 1024, 100
REPLICAS, DISK_SAMPLE_MIB = 3, 1024


@dataclass
class Migration(Measurement):
    NAME = "migration"
    PORT_COUNT = 2 * PORTS_PER_CLUSTER
    REHEARSAL: ClassVar[dict[str, Any]] = {"count": 10_000, "turns": 1}

    count: int = 1_000_000
    turns: int = 3

    def prepare(self) -> None:
        programs.rocketmq()
        programs.generator()

    def measure(self, report: Report) -> None:
        version = programs.jar_version(programs.rocketmq(), "rocketmq-broker")
        report.method = [METHOD.format(version=version, count=self.count, turns=self.turns)]
        rows = report.add_table(["Figure"], ["Median (range)"])
        for part in (rate_rows, memory_rows):
            with Lab(self) as lab:
                rows += part(Source(lab), self)
        medians = {title: without_range(cell) for title, cell in rows}
        report.headlines = {name: medians[title] for name, title in HEADLINES.items()}


@dataclass
class Turn:
    """One pass over the backlog, with the processor time of the source, the reader and the target's nodes."""

    seconds: float
    source_s: float
    reader_s: float
    nodes_s: float
    peak_mib: float


def measured(command: list[str], source: Source, nodes: list[int]) -> tuple[Turn, bytes]:
    """Runs a reader, and returns its costs and its output."""
    began = time.monotonic()
    read_source_s = watch_processor(source.pids)
    read_nodes_s = watch_processor(nodes)
    with tempfile.TemporaryFile() as output:
        reader = subprocess.Popen([*clusters.TIED, *command], stdout=output)
        peak_mib = await_end(reader.pid)
        _, status, usage = os.wait4(reader.pid, 0)
        if status != 0:
            sys.exit(f"error: {' '.join(command)} has failed")
        seconds, reader_s = time.monotonic() - began, usage.ru_utime + usage.ru_stime
        output.seek(0)
        return Turn(seconds, read_source_s(), reader_s, read_nodes_s(), peak_mib), output.read()


def await_end(pid: int) -> float:
    """Returns a child's peak memory. The peak of wait4(2) would include this script, which grows in a long run."""
    peak_mib = 0.0
    while not os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
        # A process that is ending has no memory any more.
        with suppress(IndexError):
            peak_mib = memory_mib(pid, "VmHWM")
        time.sleep(0.01)
    return peak_mib


class Source:
    """A name server and a broker of Apache RocketMQ, with one topic."""

    def __init__(self, lab: Lab[Migration]) -> None:
        port = lab.options.base_port
        self.options = lab.options
        self.folder = lab.folder
        self.namesrv = f"{HOST}:{port}"
        self.count = 0
        broker: dict[str, object] = {"brokerName": "broker-a", "brokerIP1": HOST, "listenPort": port + 10}
        broker |= {"namesrvAddr": self.namesrv, "storePathRootDir": self.folder / "broker/store"}
        # By default, a broker deletes its log when its disk is three quarters full.
        broker |= {"diskMaxUsedSpaceRatio": 95}
        self.pids = [rocketmq.start_namesrv(lab, self.folder / "namesrv", port)]
        self.pids.append(rocketmq.start_broker(lab, self.folder / "broker", "2g", broker))
        clusters.until("the start of RocketMQ", lambda: clusters.leaders(self.namesrv, clusters.DEFAULT_TOPIC))
        clusters.create_topic(self.namesrv, "broker-a", TOPIC, QUEUES)

    def java(self, action: str, count: int, last: object) -> list[str]:
        java = ["java", "-Xmx1g", f"-Duser.home={self.folder}", *class_path(programs.generator())]
        return [*java, "io.ledgermq.bench.Backlog", action, self.namesrv, TOPIC, str(count), str(last)]

    def fill(self, count: int, body_bytes: int) -> None:
        say(f"storing {count} messages of {body_bytes} bytes")
        measured(self.java("fill", count, body_bytes), self, [])
        self.count += count

    def consume(self, group: str) -> Turn:
        turn, output = measured(self.java("read", self.count, group), self, [])
        turn.seconds = float(output.splitlines()[-1])
        return turn

    def copy(self, node_count: int = REPLICAS) -> Turn:
        """Copies into a new cluster. The time excludes the command's check, which a second run measures."""
        with Lab(self.options) as lab:
            target = lab.start(3, "--secure", "--nodes", str(node_count), port=lab.next_port + PORTS_PER_CLUSTER)
            nodes, credentials = target.pids(), str(target.dir / "credentials.toml")
            clusters.until("a quiet disk", lambda: not target.is_filling_segments())
            admin = [target.program, "admin", "-n", target.namesrv, "--credentials", credentials, "--json"]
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


def rate_rows(source: Source, options: Migration) -> list[Row]:
    source.fill(options.count, LARGE_BYTES)
    turns = [(source.copy(), source.consume(f"g{n}"), source.copy(1)) for n in range(options.turns + 1)]
    copies, reads, singles = zip(*turns[1:], strict=True)
    disk_limits = [synced_bytes_per_second(source.folder) / REPLICAS / LARGE_BYTES for _ in copies]
    busy_s = [(turn.source_s + turn.reader_s + turn.nodes_s) / len(os.sched_getaffinity(0)) for turn in copies]

    def percents(all_seconds: list[float]) -> list[float]:
        return [100 * read.seconds / seconds for read, seconds in zip(reads, all_seconds, strict=True)]

    figures = {
        "Java consumer, messages/s": [options.count / turn.seconds for turn in reads],
        "Copy, messages/s": [options.count / turn.seconds for turn in copies],
        "Copy, % of the Java consumer": percents([turn.seconds for turn in copies]),
        "Copy to one node, messages/s": [options.count / turn.seconds for turn in singles],
        "Copy to one node, % of the Java consumer": percents([turn.seconds for turn in singles]),
        "Limit of the disk for three copies of each body, messages/s": disk_limits,
        "Limit of the processors for the copy's work, messages/s": [options.count / seconds for seconds in busy_s],
        "That limit, % of the Java consumer": percents(busy_s),
        "Processor time of the Java consumer, s": [turn.reader_s for turn in reads],
        "Processor time of the source for it, s": [turn.source_s for turn in reads],
        "Processor time of the copying process, s": [turn.reader_s for turn in copies],
        "Processor time of the source for the copy, s": [turn.source_s for turn in copies],
        "Processor time of the three nodes, s": [turn.nodes_s for turn in copies],
        "The copy's peak memory, MiB": [turn.peak_mib for turn in copies],
    }
    return [[name, median_and_range(values)] for name, values in figures.items()]


def memory_rows(source: Source, options: Migration) -> list[Row]:
    rows = []
    for count in (options.count // 5, 2 * options.count):
        source.fill(count - source.count, SMALL_BYTES)
        peak_mib = source.copy().peak_mib
        rows.append([f"Peak memory for {count:,} messages of {SMALL_BYTES} bytes, MiB", number(peak_mib)])
    return rows
