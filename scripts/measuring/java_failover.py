"""Measures how long the official Java client gets no acknowledgement after SIGKILL of a leader."""

import json
import random
import statistics
import subprocess
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any, ClassVar

import clusters
from clusters import LedgerMq, until

from . import programs
from .lab import HOST, Lab
from .measurement import Measurement
from .processes import class_path, say
from .report import Report

TOPIC = "failover"
CLIENT_VERSION = "5.4.0"

METHODS = {
    "pinned": "Each queue has one sending thread. The silence is that of the slowest queue that the killed node led.",
    "sync": "The senders use the client's own choice of a queue, and its own retries.",
}


class ScriptedRocketMq:
    """Apache RocketMQ in DLedger mode, steered by a script of the user."""

    name = "RocketMQ"
    groups = 1

    def __init__(self, script: str, lab: Lab[JavaFailover]) -> None:
        self.script = script
        self.dir = lab.folder / "cluster"
        self.port = lab.options.base_port
        self.namesrv = f"{HOST}:{self.port}"
        self.call("start", str(self.port))
        lab.cleanup.callback(self.call, "stop")

    def call(self, command: str, *words: str) -> None:
        subprocess.run([self.script, command, self.dir, *words], check=True)

    def node_of(self, address: str) -> int:
        return (int(address.rsplit(":", 1)[1]) - self.port - 100) // 10

    def kill(self, node: int) -> None:
        pids = subprocess.check_output([self.script, "pids", self.dir], text=True)
        clusters.kill_process(int(pids.strip().split(",")[node]))

    def restart(self, node: int) -> None:
        self.call("start-broker", str(node))


System = LedgerMq | ScriptedRocketMq


class Observer:
    """The Java producer of tests/java, and the times of its acknowledgements."""

    def __init__(self, build: Path, folder: Path, options: Mapping[str, object]) -> None:
        command = ["java", "-Xmx160m", "-XX:+UseSerialGC", f"-Drocketmq.log.root={folder}"]
        command += [f"-Drocketmq.client.logRoot={folder}", *class_path(build), "io.ledgermq.peer.Produce"]
        command += [word for key, value in options.items() for word in (f"--{key}", str(value))]
        self.times_ns_by_queue: dict[int, list[int]] = {}
        self.acknowledged_count = 0
        self.errors: list[str] = []
        self.java = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def read(self) -> None:
        for event in map(json.loads, self.java.stdout or []):
            if event["type"] == "ok":
                self.acknowledged_count += 1
                self.times_ns_by_queue.setdefault(event["queue"], []).append(event["t"])
            elif event["type"] in ("info", "fail"):
                self.errors.append(event["error"])

    def stop(self) -> None:
        if self.java.stdin:
            self.java.stdin.close()
        self.reader.join()
        self.java.wait()


@dataclass
class Kill:
    # The broker names that the killed node led.
    led: list[str]
    killed_ns: int
    recovered_ns: int

    def silence_ms(self, observers: list[Observer]) -> float:
        """Returns the longest gap between two acknowledgements of a queue that the killed node led."""
        # tests/java numbers the queues of broker-a from 0, those of broker-b from 1000, and so on.
        queues = [1000 * (ord(name[-1]) - ord("a")) + queue for name in self.led for queue in range(clusters.QUEUES)]
        gaps_ns = [
            later - earlier
            for observer in observers
            for queue in queues
            for earlier, later in pairwise(observer.times_ns_by_queue.get(queue, []))
            if later > self.killed_ns and earlier < self.recovered_ns
        ]
        return max(gaps_ns, default=0) / 1e6


@dataclass
class JavaFailover(Measurement):
    NAME = "java-failover"
    REHEARSAL: ClassVar[dict[str, Any]] = {"kills": 2}

    base_port: int = 38000
    rocketmq_script: str | None = None
    groups: int = 1
    mode: str = "pinned"
    threads: int = 4
    poll_ms: int = 1000
    kills: int = 20
    calm_s: float = 3

    def measures_ledgermq(self) -> bool:
        return not self.rocketmq_script

    def prepare(self) -> None:
        build_client()

    def measure(self, report: Report) -> None:
        build = build_client()
        with Lab(self) as lab:
            system = ScriptedRocketMq(self.rocketmq_script, lab) if self.rocketmq_script else lab.start(self.groups)
            for name in await_leaders(system, clusters.DEFAULT_TOPIC):
                clusters.create_topic(system.namesrv, name, TOPIC)
            options = {"group": "java-failover", "namesrv": system.namesrv, "topic": TOPIC, "mode": self.mode}
            numbers = {"poll-ms": self.poll_ms, "size": 1024, "pause-ms": 20}
            # Two retries are the client's default.
            numbers |= {"retries": 2} if self.mode == "sync" else {}
            observers = []
            for number in range(self.threads if self.mode == "sync" else 1):
                observers.append(Observer(build, lab.folder, {"process": f"observer-{number}", **options, **numbers}))
                lab.cleanup.callback(observers[-1].stop)
            until("the first acknowledgements", lambda: all(it.acknowledged_count > 100 for it in observers))
            # RocketMQ's followers copy topics every ten seconds. An earlier kill would lose the topic.
            time.sleep(30 if self.rocketmq_script else self.calm_s)
            kills = [self.kill_leader(system, observers, number) for number in range(self.kills)]
        self.describe(system, observers, [kill.silence_ms(observers) for kill in kills], report)

    def kill_leader(self, system: System, observers: list[Observer], number: int) -> Kill:
        """Kills the leader of the group whose turn it is, and waits until that node serves again."""
        nodes = {name: system.node_of(address) for name, address in sorted(await_leaders(system, TOPIC).items())}
        victim = list(nodes.values())[number % len(nodes)]
        counts_before = [(times, len(times)) for it in observers for times in list(it.times_ns_by_queue.values())]
        killed_ns = time.monotonic_ns()
        system.kill(victim)

        def every_queue_takes_sends() -> bool:
            return all(times[-1] > killed_ns + 1e6 and len(times) > count + 2 for times, count in counts_before)

        if self.mode == "pinned":
            until("an acknowledgement of every queue", every_queue_takes_sends)
        else:
            time.sleep(self.calm_s)
        system.restart(victim)
        await_leaders(system, TOPIC)
        kill = Kill([name for name, node in nodes.items() if node == victim], killed_ns, time.monotonic_ns())
        # The random part keeps the kills out of step with the client's polls.
        time.sleep(max(self.calm_s, 10 if self.rocketmq_script else 0) + random.random())
        silence = f", silence {kill.silence_ms(observers):.0f} ms" if self.mode == "pinned" else ""
        say(f"kill {number + 1} of {self.kills}: node {victim}, which led {', '.join(kill.led)}{silence}")
        return kill

    def describe(self, system: System, observers: list[Observer], silences_ms: list[float], report: Report) -> None:
        errors = [error for observer in observers for error in observer.errors]
        acknowledged = sum(observer.acknowledged_count for observer in observers)
        summary_ms = {"median": statistics.median(silences_ms), "worst": max(silences_ms)}
        client = f"The official Java client {CLIENT_VERSION} polls its routes every {self.poll_ms:,} ms."
        report.method = [f"{client} Its default is 30 s.\n{METHODS[self.mode]}"]
        cells = {"Raft groups": system.groups, "Kills": self.kills, "Acknowledged": acknowledged}
        cells |= {"Failed calls": len(errors)}
        if self.mode == "pinned":
            cells |= {f"Silence, {name} ms": round(value) for name, value in summary_ms.items()}
        report.add_table(["System"], list(cells)).append([system.name, *(f"{cell:,}" for cell in cells.values())])
        report.details = [*report.method, *report.figures, *(f"failed: {error[:200]}" for error in errors[:3])]
        if self.json:
            setup = {"system": system.name, "groups": system.groups, "mode": self.mode, "poll_ms": self.poll_ms}
            counts = {"kills": self.kills, "acknowledged": acknowledged, "failed_calls": len(errors)}
            silence = {**summary_ms, "all": [round(each) for each in silences_ms]}
            figures = {**setup, **counts, "silence_ms": silence, "first_errors": errors[:3]}
            self.json.write_text(json.dumps(figures, indent=1))


def build_client() -> Path:
    return programs.maven_build("tests/java", "java-failover", f"-Dclient.version={CLIENT_VERSION}")


def await_leaders(system: System, topic: str) -> dict[str, str]:
    def all_leaders() -> dict[str, str] | None:
        leaders = clusters.leaders(system.namesrv, topic)
        return leaders if len(leaders) == system.groups else None

    return until("the election of a leader in every group", all_leaders)
