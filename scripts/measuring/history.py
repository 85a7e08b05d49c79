"""Measures what backup and history cost, with a bucket of SeaweedFS on this machine."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import product
from typing import Any, ClassVar
from xml.etree import ElementTree

import clusters

from . import programs
from .lab import PORTS_PER_CLUSTER, Lab, await_start, require_running
from .measurement import Measurement
from .processes import Figures, memory_mib, watch_processor
from .report import Report, Row
from .turns import alternate, compare_in_parts, row, sides

METHOD = """\
Each cluster has three nodes, one Raft group and no users. Its store is SeaweedFS on the same processors and the
same disk. `ledgermq bench` sends random bodies to a topic that is kept for ever. A figure is the median of {turns}
alternating turns, with its range.

The rows with curl show what the machine allows. There, the cluster has no store, and curl uploads as many bytes
beside it. The machine's speed can drift between two turns by more than the store costs. As many further turns
therefore load both clusters at once, so that the drift and the store's own work slow both down alike.

Each node then starts {turns} times at two sizes of the history. Memory leaves out the mapped log. In the end, the
Rust client replays messages that only the store has. The base of a replay is curl, with ranged reads."""

HEADLINES = {
    "cost": ("64 × 1, both at once", "% per turn"),
    "rate": ("64 × 1: backup and history", "messages/s"),
    "replay": ("A replay of", "MB/s"),
    "small-pulls": ("A replay in pulls", "MB/s"),
}

MIB = 1 << 20
BODY_BYTES = 1024
TOPIC = "kept"

BATCHES = "--in-flight 16 --batch 32"

# The loads of the part `cost`, with the number of messages in one turn.
LOADS = {"64 × 1": ("--in-flight 64", 220_000)}

# The default size of a segment. Smaller segments give smaller packs, and shorter reads.
SEGMENT_MIB = 64

# Size of the local log in the part `cost`. A smaller log would lose messages before their backup,
# and would save those uploads.
LOG_MIB = 512

# Number of messages in the smaller history of the part `growth`.
HISTORY_MESSAGES = 200_000

# A time without uploads that exceeds the pause between two rounds of the backup.
QUIET_S = 6

# Messages per pull of a replay. The second number is the default of RocketMQ's clients.
PULL_BATCH, SMALL_PULL_BATCH = 256, 32

# The size of a node's ranged read during a replay.
RANGE_BYTES = 4 * MIB

# The size of a piece of the backup, and the number of pieces that a leader uploads at a time.
PIECE_BYTES, PIECES_AT_A_TIME = 8 * MIB, 4


@dataclass
class History(Measurement):
    NAME = "history"
    PORT_COUNT = 3 * PORTS_PER_CLUSTER
    REHEARSAL: ClassVar[dict[str, Any]] = {"shrink": 16, "turns": 1}

    only: str | None = None
    # Divides all sizes, for a trial.
    shrink: int = 1
    turns: int = 3

    def prepare(self) -> None:
        programs.shell("setup_seaweedfs >&2 || fail 'SeaweedFS cannot be installed: put micromamba or weed into PATH'")

    def measure(self, report: Report) -> None:
        report.method = [METHOD.format(turns=self.turns)]
        parts = {name: part for name, part in PARTS.items() if self.only in (None, name)}
        report.headlines = sides(compare_in_parts(self, parts, report), HEADLINES)


class Bucket:
    """The server of scripts/lib/seaweedfs.sh, with its bucket and its made-up key."""

    NAME, KEY_ID, SECRET = "ledgermq", "testkey", "testsecret"

    def __init__(self, lab: Lab[History]) -> None:
        self.folder = lab.folder / "store"
        port = lab.options.base_port + 2 * PORTS_PER_CLUSTER
        self.endpoint = f"http://127.0.0.1:{port}"
        script = 'cd "$0" && . scripts/lib/setup.sh && setup_seaweedfs && exec scripts/lib/seaweedfs.sh "$@"'
        self.pid = lab.spawn(["bash", "-c", script, str(clusters.REPO), str(self.folder), str(port)], self.folder).pid
        await_start("SeaweedFS (which needs micromamba or weed in PATH)", [self.pid], (self.folder / "ready").exists)

    def options(self) -> list[str]:
        keys = {"endpoint": self.endpoint, "access_key_id": self.KEY_ID, "secret_access_key": self.SECRET}
        return [f"--store=s3://{self.NAME}/bench", *(f"--set=store.{key}={value}" for key, value in keys.items())]

    def curl(self, requests: list[tuple[str, str]], at_a_time: int) -> tuple[bytes, float]:
        """Returns the responses, and curl's processor time in seconds. A request is a path and lines of config."""
        shared = f'fail\nnoproxy "*"\naws-sigv4 "aws:amz:us-east-1:s3"\nuser "{self.KEY_ID}:{self.SECRET}"\n'
        shared += 'header "x-amz-content-sha256: UNSIGNED-PAYLOAD"'
        config = "next\n".join(f'url "{self.endpoint}/{self.NAME}{path}"\n{shared}\n{own}\n' for path, own in requests)
        (self.folder / "requests").write_text(config)
        words = f"curl --no-progress-meter --fail-early --parallel --parallel-immediate --parallel-max {at_a_time}"
        with subprocess.Popen([*words.split(), "--config", self.folder / "requests"], stdout=subprocess.PIPE) as curl:
            output = curl.stdout.read() if curl.stdout else b""
            _, status, usage = os.wait4(curl.pid, 0)
        if status != 0:
            sys.exit("error: a request of curl has failed at the store")
        return output, usage.ru_utime + usage.ru_stime

    def upload(self, total_bytes: float) -> float:
        """Uploads a file again and again, without a checksum. Returns curl's processor time in seconds."""
        piece = self.folder / "piece"
        piece.write_bytes(os.urandom(PIECE_BYTES))
        names = [f"/bare/{time.time_ns()}-{number}" for number in range(round(total_bytes / PIECE_BYTES))]
        return self.curl([(name, f'upload-file "{piece}"') for name in names], PIECES_AT_A_TIME)[1]

    def packs(self) -> dict[str, int]:
        """Returns the size in bytes of each pack among the first 1,000 objects."""
        listing = ElementTree.fromstring(self.curl([("?list-type=2", "")], 1)[0]).findall("{*}Contents")
        sizes = {entry.findtext("{*}Key", ""): int(entry.findtext("{*}Size", "0")) for entry in listing}
        packs = {name: size for name, size in sizes.items() if "/packs/" in name}
        if not packs:
            sys.exit("error: the bucket holds no history")
        return packs

    def read_packs(self) -> Figures:
        """Reads the packs in ranges, and discards the bytes."""
        packs = self.packs()
        ranges = [(name, at) for name, size in packs.items() for at in range(0, size, RANGE_BYTES)]
        reads = [(f"/{name}", f"range {at}-{at + RANGE_BYTES - 1}\noutput /dev/null") for name, at in ranges]
        began = time.monotonic()
        self.curl(reads, clusters.QUEUES)
        return {"MB/s": sum(packs.values()) / 1e6 / (time.monotonic() - began)}


def start(lab: Lab[History], log_mib: int, bucket: Bucket | None) -> clusters.LedgerMq:
    """Starts a cluster with the topic. With a bucket, the topic is kept for ever."""
    segment_mib = SEGMENT_MIB // lab.options.shrink
    log = ["--segment-mib", str(segment_mib), "--set", f"retention_bytes={log_mib * MIB // lab.options.shrink}"]
    cluster = lab.start_spread(1, *log, *(bucket.options() if bucket else []))
    create = f"admin -n {cluster.namesrv} topic create {TOPIC} --queues {clusters.QUEUES}"
    subprocess.check_output([cluster.program, *create.split(), *(["--retention", "forever"] if bucket else [])])
    return cluster


def store_bytes(cluster: clusters.LedgerMq, operation: str) -> int:
    return sum(map(sum, cluster.metric(f'ledgermq_archive_bytes_total{{operation="{operation}"}}').values()))


def await_uploads(cluster: clusters.LedgerMq) -> None:
    """Waits until the uploads have ended. A cluster without a store idles too."""
    samples: list[int] = []

    def is_drained() -> bool:
        time.sleep(1)
        samples.append(store_bytes(cluster, "put"))
        return len(samples) > QUIET_S and samples[-1] == samples[-1 - QUIET_S]

    clusters.until("the end of the uploads", is_drained)
    if any(map(any, cluster.metric("ledgermq_archive_failures_total{.*}").values())):
        sys.exit("error: a request to the store has failed, so some uploads may be missing")


def send(cluster: clusters.LedgerMq, load: str, count: int) -> Figures:
    """Sends messages to the topic. The figures include their uploads."""
    read_nodes_s = watch_processor(cluster.node_pids())
    before_bytes = store_bytes(cluster, "put")
    window = cluster.bench_window(f"produce -t {TOPIC} --size {BODY_BYTES} --warm-up 0 --count {count}", load)
    await_uploads(cluster)
    return {
        "node µs": read_nodes_s() * 1e6 / count,
        "messages/s": window["per_second"],
        "bytes": (store_bytes(cluster, "put") - before_bytes) / count,
    }


def send_beside_uploads(
    cluster: clusters.LedgerMq, bucket: Bucket, load: str, count: int, each_bytes: float
) -> Figures:
    """Sends to a cluster without a store, while curl uploads. Counts curl's time as the nodes' time."""
    with ThreadPoolExecutor() as threads:
        uploads = threads.submit(bucket.upload, count * each_bytes)
        figures = send(cluster, load, count)
        return figures | {"node µs": figures["node µs"] + uploads.result() * 1e6 / count}


def send_to_both(stored: clusters.LedgerMq, plain: clusters.LedgerMq, load: str, count: int) -> tuple[Figures, Figures]:
    """Sends to both clusters at once. Adds the nodes' time as a percentage of that without a store."""
    with ThreadPoolExecutor() as threads:
        case, base = threads.map(partial(send, load=load, count=count), (stored, plain))
    return case | {"% per turn": 100 * case["node µs"] / base["node µs"]}, base | {"% per turn": 100}


def cost(lab: Lab[History]) -> Iterator[Row]:
    bucket = Bucket(lab)
    stored, plain = (start(lab, LOG_MIB, store) for store in (bucket, None))
    # A full log reuses its segments, and passes as many bytes to the history as it takes in.
    each_bytes, _ = (
        send(cluster, BATCHES, LOG_MIB * MIB // BODY_BYTES // lab.options.shrink)["bytes"]
        for cluster in (stored, plain)
    )
    for name, (load, count) in LOADS.items():
        count //= lab.options.shrink
        case, base, bound = alternate(
            partial(send, stored, load, count),
            partial(send, plain, load, count),
            partial(send_beside_uploads, plain, bucket, load, count, each_bytes),
            count=lab.options.turns,
        )
        for figure in ("node µs", "messages/s"):
            yield row(f"{name}: backup and history, no store", figure, case, base)
            yield row(f"{name}: no store with curl's uploads, no store", figure, bound, base)
        yield row(f"{name}: uploads per message, one body", "bytes", case, [{"bytes": BODY_BYTES}])
        pairs = [send_to_both(stored, plain, load, count) for _ in range(lab.options.turns)]
        case, base = ([pair[side] for pair in pairs] for side in (0, 1))
        for figure in ("node µs", "% per turn"):
            yield row(f"{name}, both at once: backup and history, no store", figure, case, base)
        yield row(f"{name}, both at once: uploads per message, one body", "bytes", case, [{"bytes": BODY_BYTES}])


def heap_mib(pid: int) -> float:
    """Returns a node's memory without the mapped log, which belongs to the page cache."""
    return memory_mib(pid, "RssAnon")


def time_of_last(log: list[str], text: str) -> datetime:
    return datetime.fromisoformat(next(line for line in reversed(log) if text in line).split()[0])


def restart(cluster: clusters.LedgerMq, number: int) -> Figures:
    node = cluster.node_pids()[number - 1]
    # A node that is down has the pid 0, and a signal to that pid would hit this process group.
    require_running("LedgerMQ", [node])
    os.kill(node, signal.SIGINT)
    clusters.until("the end of a node", lambda: node not in cluster.node_pids())
    cluster.restart(number)
    # The supervisor looks only every 100 ms, so the node's own log times the start.
    log = (cluster.dir / f"node-{number}" / "broker.log").read_text().splitlines()
    began, ended = (time_of_last(log, text) for text in ("effective config", "broker node started"))
    return {
        "MiB after a start": heap_mib(cluster.node_pids()[number - 1]),
        "start ms": (ended - began).total_seconds() * 1e3,
        "MiB of log read at a start": sum(cluster.metric("ledgermq_log_start_read_bytes_total{.*}")[number]) / MIB,
    }


def fill_and_restart(both: list[clusters.LedgerMq], count: int, turns: int) -> list[list[Figures]]:
    """Sends to each cluster, and restarts every node several times. Returns each cluster's figures per start."""
    loaded_mib = []
    for cluster in both:
        send(cluster, BATCHES, count)
        loaded_mib.append([heap_mib(node) for node in cluster.node_pids()])
    starts: list[list[Figures]] = [[] for _ in both]
    # The clusters alternate, so that the machine's drift slows both down alike.
    for _, node, side in product(range(turns), range(len(both[0].node_pids())), range(len(both))):
        starts[side].append({"MiB after the load": loaded_mib[side][node]} | restart(both[side], node + 1))
    for cluster in both:
        cluster.spread_leaders()
    return starts


def push_out_of_log(cluster: clusters.LedgerMq, log_bytes: int, count: int) -> None:
    """Fills the log with another topic, until only the store has the `count` messages of the kept topic."""
    cluster.bench(f"produce --size {BODY_BYTES} --no-limits --warm-up 0 --count {2 * log_bytes // BODY_BYTES}", BATCHES)
    clusters.until(
        "the topic's removal from the log",
        lambda: min(map(sum, cluster.metric("ledgermq_history_messages{.*}").values())) >= count,
    )
    await_uploads(cluster)


def children_s() -> float:
    """Returns the processor time of the commands that have ended, such as a bench."""
    return os.times().children_user + os.times().children_system


def replay(cluster: clusters.LedgerMq, bucket: Bucket, count: int, batch: int) -> Figures:
    """Reads the whole topic from the store. The rate counts only the bodies."""
    before_bytes = store_bytes(cluster, "get")
    read_store_s = watch_processor([bucket.pid])
    before_children_s = children_s()
    window = cluster.bench_window(f"consume -t {TOPIC} --runs 1 --pull-batch {batch}")
    others_s = read_store_s() + children_s() - before_children_s
    bodies_mb, seconds = count * BODY_BYTES / 1e6, count / window["per_second"]
    # A block that is fetched twice is no progress.
    fetched_bytes = min(store_bytes(cluster, "get") - before_bytes, sum(bucket.packs().values()))
    return {
        "MB/s": bodies_mb / seconds,
        "fetched": fetched_bytes / 1e6 / seconds,
        "bound": bodies_mb / others_s * len(os.sched_getaffinity(0)),
    }


def growth(lab: Lab[History]) -> Iterator[Row]:
    bucket, count, log_mib = Bucket(lab), HISTORY_MESSAGES // lab.options.shrink, 2 * SEGMENT_MIB
    stored, plain = (start(lab, log_mib, store) for store in (bucket, None))
    # A node also grows without a history, until its buffers and caches are full.
    sizes = [fill_and_restart([stored, plain], added, lab.options.turns) for added in (count, 9 * count)]
    for name, small, large in zip(("with a history", "without a store"), *sizes):
        what, first_round = f"A node {name} after {10 * count:,} messages, after {count:,}", len(stored.node_pids())
        for figure in small[0]:
            yield row(what, figure, large, small)
        yield row("The same, for each node's first start", "start ms", large[:first_round], small[:first_round])
    push_out_of_log(stored, log_mib * MIB // lab.options.shrink, 10 * count)
    replays = [partial(replay, stored, bucket, 10 * count, batch) for batch in (PULL_BATCH, SMALL_PULL_BATCH)]
    turns, small_pulls, ranged = alternate(*replays, bucket.read_packs, count=lab.options.turns)
    what = f"A replay of {clusters.QUEUES} queues in pulls of {PULL_BATCH}, as many concurrent reads of 4 MiB"
    yield row(what, "MB/s", turns, ranged)
    for figure, name in (("fetched", "in bytes from the store"), ("bound", "if the nodes took no processor time")):
        yield row(f"The same replay {name}", "MB/s", [{"MB/s": turn[figure]} for turn in turns], ranged)
    yield row(f"A replay in pulls of {SMALL_PULL_BATCH}", "MB/s", small_pulls, ranged)


PARTS = {"cost": cost, "growth": growth}
