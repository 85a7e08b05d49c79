#!/usr/bin/env python3
"""Measures what backup and history cost, with a bucket of SeaweedFS on this machine.

The part `cost` compares the nodes' processor time per message with and without a store. The part
`growth` compares the nodes' memory and start time at two sizes of the history. That part also compares
a replay with the store's own rate for ranged reads.

The store shares the processors with the nodes, so each part also shows what this machine allows. For the
cost, that is a cluster without a store, beside which curl uploads as many bytes. For the replay, that is
the rate at which the store and the consumer alone would use up the processors.

Each cluster has three nodes and one Raft group. The bodies are 1 KiB of random bytes. A full run takes
about 12 minutes after its build, and needs an idle machine and 20 GiB of free disk.

  scripts/history-bench.py                                measures everything
  scripts/history-bench.py --program PATH --shrink 16     tries the script with any build
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import clusters
from comparison import machine, programs
from processes import Figures, processor_s
from shapes import PORTS_PER_CLUSTER, Lab, Row, alternate, measure, row, spread_leaders

MIB = 1 << 20
BODY_BYTES = 1024
TOPIC = "kept"

# The README's loads, with the number of messages in one turn.
BATCHES = "--in-flight 16 --batch 32"
LOADS = {"64 × 1": ("--in-flight 64", 220_000), "16 × 32": (BATCHES, 660_000)}

TURNS = 3

# The default size of a segment. Smaller segments give smaller packs, and shorter reads.
SEGMENT_MIB = 64

# Size of the local log in the part `cost`. A smaller log would lose messages before their backup,
# and would save those uploads.
LOG_MIB = 512

# Number of messages in the smaller history of the part `growth`.
HISTORY_MESSAGES = 200_000

# A time without uploads that exceeds the pause between two rounds of the backup.
QUIET_S = 6

# The size of a node's ranged read during a replay.
RANGE_BYTES = 4 * MIB

# The size of a piece of the backup, and the number of pieces that a leader uploads at a time.
PIECE_BYTES, PIECES_AT_A_TIME = 8 * MIB, 4


class Bucket:
    """The server of scripts/lib/seaweedfs.sh, with its bucket and its made-up key."""

    NAME, KEY_ID, SECRET = "ledgermq", "testkey", "testsecret"

    def __init__(self, lab: Lab) -> None:
        folder, port = lab.folder / "store", lab.args.base_port + 2 * PORTS_PER_CLUSTER
        folder.mkdir()
        self.endpoint = f"http://127.0.0.1:{port}"
        start = '. scripts/lib/setup.sh && setup_seaweedfs && exec scripts/lib/seaweedfs.sh "$0" "$1"'
        with open(folder / "weed.log", "wb") as log:
            command = [*clusters.TIED, "bash", "-c", start, str(folder), str(port)]
            server = subprocess.Popen(command, cwd=clusters.REPO, stdout=log, stderr=log)
        self.folder, self.server = folder, Path(f"/proc/{server.pid}")
        lab.cleanup.callback(server.wait)
        lab.cleanup.callback(server.kill)
        clusters.until("the start of SeaweedFS", lambda: (folder / "ready").exists() or server.poll() is not None)
        if server.poll() is not None:
            output = (folder / "weed.log").read_text()[-1000:]
            sys.exit(f"error: SeaweedFS does not run: put micromamba or weed into PATH\n{output}")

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

    def read_packs(self) -> Figures:
        """Reads the packs among the first 1,000 objects in ranges, and discards the bytes."""
        listing = ElementTree.fromstring(self.curl([("?list-type=2", "")], 1)[0]).findall("{*}Contents")
        sizes = {entry.findtext("{*}Key", ""): int(entry.findtext("{*}Size", "0")) for entry in listing}
        packs = {name: size for name, size in sizes.items() if "/packs/" in name}
        if not packs:
            sys.exit("error: the bucket holds no history")
        ranges = [(name, at) for name, size in packs.items() for at in range(0, size, RANGE_BYTES)]
        began = time.monotonic()
        reads = [(f"/{name}", f"range {at}-{at + RANGE_BYTES - 1}\noutput /dev/null") for name, at in ranges]
        self.curl(reads, clusters.QUEUES)
        return {"MB/s": sum(packs.values()) / 1e6 / (time.monotonic() - began)}


def start(lab: Lab, log_mib: int, bucket: Bucket | None) -> clusters.LedgerMq:
    """Starts a cluster with the topic. With a bucket, the topic is kept for ever."""
    segment_mib = SEGMENT_MIB // lab.args.shrink
    log = ["--segment-mib", str(segment_mib), "--set", f"retention_bytes={log_mib * MIB // lab.args.shrink}"]
    cluster = lab.start(1, *log, *(bucket.options() if bucket else []))
    create = f"admin -n {cluster.namesrv} topic create {TOPIC} --queues {clusters.QUEUES}"
    subprocess.check_output([cluster.program, *create.split(), *(["--retention", "forever"] if bucket else [])])
    return cluster


def nodes(cluster: clusters.LedgerMq) -> list[Path]:
    return [Path(f"/proc/{node['pid']}") for node in cluster.cluster_file()["nodes"]]


def store_bytes(cluster: clusters.LedgerMq, operation: str) -> int:
    return sum(map(sum, cluster.metric(f'ledgermq_archive_bytes_total{{operation="{operation}"}}').values()))


def send(cluster: clusters.LedgerMq, load: str, count: int) -> Figures:
    """Sends messages, and waits until the uploads have ended. A cluster without a store idles too."""
    before_s, before_bytes = processor_s(nodes(cluster)), store_bytes(cluster, "put")
    report = cluster.bench(f"produce -t {TOPIC} --size {BODY_BYTES} --no-limits --warm-up 0 --count {count}", load)
    samples: list[int] = []

    def is_drained() -> bool:
        time.sleep(1)
        samples.append(store_bytes(cluster, "put"))
        return len(samples) > QUIET_S and samples[-1] == samples[-1 - QUIET_S]

    clusters.until("the end of the uploads", is_drained)
    if any(map(any, cluster.metric("ledgermq_archive_failures_total{.*}").values())):
        sys.exit("error: a request to the store has failed, so some uploads may be missing")
    return {
        "node µs": (processor_s(nodes(cluster)) - before_s) * 1e6 / count,
        "messages/s": report["rows"][-1]["windows"][0]["per_second"],
        "bytes": (samples[-1] - before_bytes) / count,
    }


def send_beside_uploads(
    cluster: clusters.LedgerMq, bucket: Bucket, load: str, count: int, each_bytes: float
) -> Figures:
    """Sends to a cluster without a store, while curl uploads. Counts curl's time as the nodes' time."""
    with ThreadPoolExecutor() as threads:
        uploads = threads.submit(bucket.upload, count * each_bytes)
        figures = send(cluster, load, count)
        return figures | {"node µs": figures["node µs"] + uploads.result() * 1e6 / count}


def cost(lab: Lab) -> Iterator[Row]:
    bucket = Bucket(lab)
    stored, plain = (start(lab, LOG_MIB, store) for store in (bucket, None))
    # A full log reuses its segments, and passes as many bytes to the history as it takes in.
    each_bytes, _ = (
        send(cluster, BATCHES, LOG_MIB * MIB // BODY_BYTES // lab.args.shrink)["bytes"] for cluster in (stored, plain)
    )
    for name, (load, count) in LOADS.items():
        count //= lab.args.shrink
        case, base, bound = alternate(
            partial(send, stored, load, count),
            partial(send, plain, load, count),
            partial(send_beside_uploads, plain, bucket, load, count, each_bytes),
            count=TURNS,
        )
        for figure in ("node µs", "messages/s"):
            yield row(f"{name}: backup and history, no store", figure, case, base)
            yield row(f"{name}: no store with curl's uploads, no store", figure, bound, base)
        yield row(f"{name}: uploads per message, one body", "bytes", case, [{"bytes": BODY_BYTES}])


def heap_mib(node: Path) -> float:
    """Returns a node's memory without the mapped log, which belongs to the page cache."""
    return int((node / "status").read_text().split("RssAnon:")[1].split()[0]) / 1024


def time_of_last(log: list[str], text: str) -> datetime:
    return datetime.fromisoformat(next(line for line in reversed(log) if text in line).split()[0])


def restart_all(cluster: clusters.LedgerMq) -> list[Figures]:
    """Stops and starts one node after the other, and returns each node's figures."""

    def restart(number: int, node: Path, loaded_mib: float) -> Figures:
        os.kill(int(node.name), signal.SIGINT)
        clusters.until("the end of a node", lambda: node not in nodes(cluster))
        cluster.restart(number)
        # The supervisor looks only every 100 ms, so the node's own log times the start.
        log = (cluster.dir / f"node-{number}" / "broker.log").read_text().splitlines()
        began, ended = (time_of_last(log, text) for text in ("effective config", "broker node started"))
        started_mib, start_ms = heap_mib(nodes(cluster)[number - 1]), (ended - began).total_seconds() * 1000
        return {"MiB after the load": loaded_mib, "MiB after a start": started_mib, "start ms": start_ms}

    loaded = [(node, heap_mib(node)) for node in nodes(cluster)]
    figures = [restart(number, *node) for number, node in enumerate(loaded, 1)]
    spread_leaders(cluster)
    return figures


def replay(cluster: clusters.LedgerMq, bucket: Bucket, stored_bytes: float) -> Figures:
    """Reads the whole topic. Counts only the bodies, and only the share that has come from the store."""
    before_bytes, before_s = store_bytes(cluster, "get"), processor_s([bucket.server]) + sum(os.times()[2:4])
    window = cluster.bench(f"consume -t {TOPIC} --runs 1 --no-limits --pull-batch 256")["rows"][-1]["windows"][0]
    others_s = processor_s([bucket.server]) + sum(os.times()[2:4]) - before_s
    fetched_bytes = store_bytes(cluster, "get") - before_bytes
    share, seconds = min(1, fetched_bytes / stored_bytes), stored_bytes / BODY_BYTES / window["per_second"]
    return {
        "MB/s": share * stored_bytes / 1e6 / seconds,
        "fetched": fetched_bytes / 1e6 / seconds,
        "bound": share * stored_bytes / 1e6 / others_s * len(os.sched_getaffinity(0)),
    }


def growth(lab: Lab) -> Iterator[Row]:
    bucket, count = Bucket(lab), HISTORY_MESSAGES // lab.args.shrink
    stored, plain = (start(lab, 2 * SEGMENT_MIB, store) for store in (bucket, None))
    # A node also grows without a history, until its buffers and caches are full.
    for name, cluster in (("with a history", stored), ("without a store", plain)):
        send(cluster, BATCHES, count)
        small = restart_all(cluster)
        send(cluster, BATCHES, 9 * count)
        large = restart_all(cluster)
        for figure in small[0]:
            yield row(f"A node {name} after {10 * count:,} messages, after {count:,}", figure, large, small)
    turns = alternate(partial(replay, stored, bucket, 10 * count * BODY_BYTES), bucket.read_packs, count=TURNS)
    yield row(f"A replay of {clusters.QUEUES} queues, as many concurrent reads of 4 MiB", "MB/s", *turns)
    for figure, name in (("fetched", "in bytes from the store"), ("bound", "if the nodes took no processor time")):
        yield row(f"The same replay {name}", "MB/s", [{"MB/s": turn[figure]} for turn in turns[0]], turns[1])


PARTS = {"cost": cost, "growth": growth}


def parse_options() -> argparse.Namespace:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = options.add_argument
    add("--only", choices=PARTS, help="measure only this part")
    add("--program", type=programs.executable, metavar="PATH", help="program to measure (built from this clone)")
    add("--shrink", type=int, choices=(1, 4, 16), default=1, help="divide all sizes by this number, for a trial (1)")
    add("--dir", type=Path, default=Path("/var/tmp"), help="folder on the disk to measure (/var/tmp)")
    add("--base-port", type=int, default=27000, metavar="PORT", help="first of 300 ports (27000)")
    args = options.parse_args()
    if not 1024 <= args.base_port <= 65535 - 3 * PORTS_PER_CLUSTER:
        options.error(f"--base-port is {args.base_port}: expected 1024 to {65535 - 3 * PORTS_PER_CLUSTER}")
    return args


def main() -> None:
    args = parse_options()
    machine.require_disk(args.dir)
    args.program = args.program or programs.current_ledgermq()
    if args.shrink == 1:
        programs.require_release_build(args.program)
    measure(args, {name: part for name, part in PARTS.items() if args.only in (None, name)})


main()
