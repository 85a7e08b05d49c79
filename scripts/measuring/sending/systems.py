"""Starts each system with three replicas on loopback, and describes the system for the report."""

import json
import subprocess
import time
from abc import ABC, abstractmethod
from pathlib import Path

import clusters

from .. import programs, rocketmq
from ..disk import SlowSyncs
from ..lab import HOST, Lab, await_start, require_running
from ..measurement import Measurement
from ..processes import FIXED_JIT, write_properties
from .results import QUEUES, REPLICAS, Limits, Result, title

NODES = range(1, REPLICAS + 1)

# The topic of the generator's senders.
TOPIC = "compare"

# The library behind each of the generator's drivers.
CLIENTS = {"rocketmq": "rocketmq-client", "kafka": "kafka-clients", "nats": "jnats"}


class System(ABC):
    """A cluster under test. The constructor builds the programs, so that no build runs beside a measurement."""

    driver: str
    is_jvm = False
    # Whether the servers' syncs pass through the C library, where `syncs` can delay them.
    has_slow_syncs = True
    # The time for which the servers keep read messages in their own memory.
    own_cache_s = 0

    def __init__(self, name: str, version: str, setup: str, acknowledges_from: str, acknowledgement: str) -> None:
        library = CLIENTS[self.driver]
        self.result = Result(
            name=name,
            version=version,
            client=f"{library} {programs.jar_version(programs.generator(), library)}",
            setup=setup,
            acknowledges_from=acknowledges_from,
            acknowledgement=acknowledgement,
            warm_up_failed=0,
            log_bytes_per_message=0,
            loads={},
            ladder={},
            deliveries={},
            catch_up=[],
        )
        self.name = name
        self.address = ""
        self.pids: list[int] = []

    def start(self, lab: Lab[Measurement], folder: Path, port: int) -> None:
        self.lab, self.folder, self.port = lab, folder, port
        self.syncs = SlowSyncs(lab.folder / f"syncs-{port}")
        self.start_servers(lab, folder, port)

    @abstractmethod
    def start_servers(self, lab: Lab[Measurement], folder: Path, port: int) -> None:
        """Starts the servers on the 100 ports from `port`, and sets the client's address."""

    def create_topic(self, topic: str, queues: int) -> None:
        """Creates a topic and its consumer group, unless the system's client does that."""

    def open_protocols(self) -> dict[str, str]:
        """Returns the address for each driver whose consumers the system serves."""
        return {self.driver: self.address}

    def keep_all_messages(self) -> None:
        """Ends any retention."""

    def await_ports(self, ports: list[int]) -> None:
        await_start(self.name, self.pids, lambda: clusters.all_listen([f"{HOST}:{port}" for port in ports]))


class LedgerMq(System):
    driver = "rocketmq"
    GROUPS = 3
    SEGMENTS_KEPT = 2

    def __init__(self, name: str, program: Path, segment_mib: int) -> None:
        self.program = program
        self.segment_mib = segment_mib
        digest = programs.checksum(program)[:8]
        setup = (
            f"`ledgermq dev`: {self.GROUPS} Raft groups, {QUEUES} queues in all. Each group keeps "
            f"{self.SEGMENTS_KEPT} segments of {segment_mib} MiB. The program's SHA-256 begins with {digest}"
        )
        super().__init__(name, programs.version(program), setup, "disks", "A majority has synced the message")

    def start_servers(self, lab: Lab[Measurement], folder: Path, port: int) -> None:
        retention_bytes = self.SEGMENTS_KEPT * self.segment_mib << 20
        options = ["--segment-mib", str(self.segment_mib), "--set", f"retention_bytes={retention_bytes}"]
        self.cluster = lab.start(self.GROUPS, *options, *self.syncs.dev_options(), program=self.program, port=port)
        self.folder = self.cluster.dir
        self.address = self.cluster.namesrv
        # The supervisor serves no message, so its time does not count.
        self.pids = self.cluster.pids()
        await_start(self.name, self.pids, lambda: len(self.cluster.leaders()) == self.GROUPS)

    def create_topic(self, topic: str, queues: int) -> None:
        groups = sorted(self.cluster.leaders())[:queues]
        for group in groups:
            clusters.create_topic(self.address, group, topic, queues // len(groups))
            clusters.create_consumer_group(self.address, group, topic)

    def open_protocols(self) -> dict[str, str]:
        return {"rocketmq": self.address, "grpc": ";".join(self.cluster.access_points())}

    def keep_all_messages(self) -> None:
        command = [str(self.program), "admin", "-n", self.address, "config", "retention_bytes=0", "--yes"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def log_bytes(self, kind: str) -> list[int]:
        """Returns the metric `ledgermq_log_KIND_bytes` of each replica of each group."""
        return [size for node in self.cluster.metric(f"ledgermq_log_{kind}_bytes{{.*}}").values() for size in node]

    def reuses_segments(self) -> bool:
        """Whether retention has freed two segments of each log. The next segments are then reused files."""
        sizes = zip(self.log_bytes("end"), self.log_bytes("retained"), strict=True)
        # The two metrics are read at different times, so the threshold lies between one and two segments.
        return min(end - retained for end, retained in sizes) > 1.5 * (self.segment_mib << 20)

    def measure_limits(self) -> Limits:
        while self.cluster.is_filling_segments():
            require_running(self.name, self.pids)
            time.sleep(0.2)
        limits = self.cluster.bench(f"produce --topic {TOPIC} --warm-up 0 --duration 0.1 --rate 100")["limits"]
        disk = {writes["bytes"]: writes for writes in limits["disk"]}
        return Limits(
            sync_4_kib_us=disk[4 << 10]["latency"]["p50_us"],
            round_trip_us=limits["loopback"]["p50_us"],
            disk_mb_per_second=disk[1 << 20]["megabytes_per_second"],
        )


class Bare(System):
    """A server that only copies and syncs. Its figures show what the machine allows."""

    driver = "rocketmq"

    def __init__(self, round_ms: int) -> None:
        self.program, self.round_ms = programs.bare_server(), round_ms
        setup = f"`tests/compare/bare.rs`: {LedgerMq.GROUPS} groups in one process, without Raft, checksums or queues"
        version = f"with rounds of {round_ms} ms" if round_ms else "without waiting"
        super().__init__("Bare server", version, setup, "disks", "A majority has synced the request")
        self.name = title(self.result)

    def start_servers(self, lab: Lab[Measurement], folder: Path, port: int) -> None:
        self.address = f"{HOST}:{port}"
        self.pids = [lab.spawn([str(self.program), str(folder), str(port), str(self.round_ms * 1000)], folder).pid]
        self.await_ports([port + group for group in range(LedgerMq.GROUPS + 1)])


class RocketMq(System):
    driver = "rocketmq"
    is_jvm = True

    def __init__(self) -> None:
        version = programs.jar_version(programs.rocketmq(), "rocketmq-broker")
        setup = f"One DLedger group, {QUEUES} queues, 16 send threads, heaps of 1 GiB"
        meaning = "A majority has the message in memory. DLedger has no setting that waits for a sync"
        super().__init__("RocketMQ", version, setup, "page caches", meaning)

    def start_servers(self, lab: Lab[Measurement], folder: Path, port: int) -> None:
        self.address = f"{HOST}:{port}"
        self.pids = [rocketmq.start_namesrv(lab, folder / "namesrv", port)]
        peers = {node: f"{HOST}:{port + node}" for node in NODES}
        for node in NODES:
            home = folder / f"node-{node}"
            # A broker also listens two ports below its own.
            settings = rocketmq.dledger_settings(home, self.address, peers, node) | {"listenPort": port + 10 * node}
            self.pids.append(rocketmq.start_broker(lab, home, "1g", settings, self.syncs))

        def all_registered() -> bool:
            addresses = clusters.members(self.address, clusters.DEFAULT_TOPIC)["broker-a"]
            return "0" in addresses and len(set(addresses.values())) == REPLICAS

        await_start(self.name, self.pids, all_registered)

    def create_topic(self, topic: str, queues: int) -> None:
        clusters.create_topic(self.address, "broker-a", topic, queues)
        clusters.create_consumer_group(self.address, "broker-a", topic)

    def open_protocols(self) -> dict[str, str]:
        # The proxy starts only now, because an idle JVM would disturb the other loads.
        grpc_port = self.port + 50
        self.pids.append(rocketmq.start_proxy(self.lab, self.folder / "proxy", self.address, grpc_port))
        self.await_ports([grpc_port])
        return {"rocketmq": self.address, "grpc": f"{HOST}:{grpc_port}"}


class Kafka(System):
    driver = "kafka"
    is_jvm = True

    # Any UUID in Base64 will do, if all nodes have the same.
    CLUSTER_ID = "TGVkZ2VyTVEgY29tcGFyZQ"

    def __init__(self) -> None:
        self.build = programs.kafka()
        version = programs.jar_version(self.build, "kafka_2.13")
        setup = f"KRaft, {QUEUES} partitions, `acks=all`, `min.insync.replicas=2`, `linger.ms=0`, "
        setup += "`batch.size=65536`, heaps of 1 GiB"
        super().__init__("Kafka", version, setup, "page caches", "All in-sync replicas have the message in memory")

    def start_servers(self, lab: Lab[Measurement], folder: Path, port: int) -> None:
        self.address = f"{HOST}:{port + 1}"
        java = ["java", "-XX:-UsePerfData", f"-Djava.io.tmpdir={folder}", "-cp", f"{self.build}/lib/*"]
        java += ["-Djava.net.preferIPv4Stack=true", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        # Kafka's own start script chooses this heap and this collector.
        tuning = ["-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"]
        tuning += ["-XX:InitiatingHeapOccupancyPercent=35", FIXED_JIT]
        homes = [folder / f"node-{node}" for node in NODES]
        for node, home in zip(NODES, homes, strict=True):
            write_properties(home / "config", self.settings(home, port, node))
            storage = ["kafka.tools.StorageTool", "format", "-t", self.CLUSTER_ID, "-c", str(home / "config")]
            subprocess.run([*java, "-XX:TieredStopAtLevel=1", *storage], check=True, stdout=subprocess.DEVNULL)
        for home in homes:
            self.pids.append(
                lab.spawn([*java, *tuning, "kafka.Kafka", str(home / "config")], home, self.syncs.variables).pid
            )
        self.await_ports([port + node for node in NODES])

    @staticmethod
    def settings(home: Path, port: int, node: int) -> dict[str, object]:
        return {
            "process.roles": "broker,controller",
            "node.id": node,
            "listeners": f"PLAINTEXT://{HOST}:{port + node},CONTROLLER://{HOST}:{port + 10 + node}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{peer}@{HOST}:{port + 10 + peer}" for peer in NODES),
            "log.dirs": home / "data",
            "min.insync.replicas": 2,
            # A topic that a send creates would have one replica.
            "auto.create.topics.enable": "false",
        }


class Nats(System):
    driver = "nats"
    # A Go program makes its system calls itself.
    has_slow_syncs = False
    own_cache_s = 12

    def __init__(self) -> None:
        self.program = programs.nats_server()
        setup = "JetStream, one file stream, `sync_interval: always`. A stream is one Raft group, without partitions"
        super().__init__("NATS", programs.NATS_VERSION, setup, "disks", "A majority has synced the message")

    def start_servers(self, lab: Lab[Measurement], folder: Path, port: int) -> None:
        self.address = f"{HOST}:{port + 1}"
        routes = [f"nats://{HOST}:{port + 10 + node}" for node in NODES]
        for node in NODES:
            home = folder / f"node-{node}"
            home.mkdir(parents=True)
            settings = {
                # The driver derives the address of the stream's leader from this name.
                "server_name": str(port + node),
                "listen": f"{HOST}:{port + node}",
                "jetstream": {"store_dir": str(home / "data"), "sync_interval": "always"},
                "cluster": {"name": "compare", "listen": f"{HOST}:{port + 10 + node}", "routes": routes},
            }
            (home / "config").write_text(json.dumps(settings, indent=1, ensure_ascii=False))
            self.pids.append(lab.spawn([str(self.program), "-c", str(home / "config")], home).pid)
        self.await_ports([port + node for node in NODES])
