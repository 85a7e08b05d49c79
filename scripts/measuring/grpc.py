"""Compares LedgerMQ with Apache RocketMQ's proxy under the official Java gRPC client."""

import ctypes
import functools
import itertools
import json
import os
import random
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar

import clusters
from clusters import DEFAULT_TOPIC, LedgerMq, until

from . import programs
from .lab import Lab
from .measurement import Measurement
from .processes import (
    FIXED_JIT,
    Figures,
    JavaConsole,
    class_path,
    eager_compilers,
    say,
    watch_compilers,
    watch_processor,
)
from .report import Report, Table, table
from .rocketmq import RocketMqProxies

METHOD = """\
The warm-up lasts {warm_up_s:g} s for LedgerMQ, and {rocketmq_warm_up_s:g} s for RocketMQ.
A window lasts {window_s:g} s. A longer warm-up may improve RocketMQ's rates."""

# The manual's rows: the title, and the case and name of the figure.
PUBLISHED = {
    "Messages/s sent at the leader": ("send", "per_second"),
    "The same sends through a follower": ("send via follower", "per_second"),
    "Messages/s received and acknowledged at the leader": ("receive", "per_second"),
    "The same receives through a follower": ("receive via follower", "per_second"),
    "Sends per processor second": ("send", "per_processor_second"),
    "Acknowledged receives per processor second": ("receive", "per_processor_second"),
    "p99 of a send, µs": ("send", "p99_us"),
    "p99 of a receive with its acknowledgements, µs": ("receive", "p99_us"),
    "The JIT compilers' share of the servers' time during sends, %": ("send", "server_jit_percent"),
    "Kills of the leader": ("fail-over", "kills"),
    "Median pause of sends after a kill, ms": ("fail-over", "median_send_gap_ms"),
    "Worst pause of sends after a kill, ms": ("fail-over", "worst_send_gap_ms"),
    "Worst pause of receives after a kill, ms": ("fail-over", "worst_receive_gap_ms"),
    "Receipts that are held across a kill": ("fail-over", "receipts"),
    "Those receipts that are accepted": ("fail-over", "receipts_accepted"),
    "Lost messages": ("fail-over", "lost"),
}

System = LedgerMq | RocketMqProxies

BROKER_NAME = "broker-a"
NODES = 3
WINDOWS = 3

# Threads of each load. A receiving thread has up to 32 acknowledgements in flight.
THREADS = {"send": 32, "receive": 4}

# The gRPC method that shows which node a load calls.
METHODS = {"send": "SendMessage", "receive": "ReceiveMessage"}

# A new client calls the leader with a chance of one in three.
RECONNECTS_MAX = 50

RATE_FIGURES = ("per_second", "per_processor_second", "p50_us", "p99_us", "client_us", "server_jit_percent")

# The flags of unshare(2).
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000

# The figures by system, and by case.
Results = dict[str, dict[str, Figures]]


@dataclass
class Plan:
    """The settings that differ between the two systems."""

    warm_up_s: float
    kills: int
    # Pause before each kill. RocketMQ's followers copy topics and offsets only every ten seconds.
    calm_s: float
    # Invisible time of the messages that are held across a kill. The time must outlast a fail-over.
    hold_s: int


@dataclass
class Grpc(Measurement):
    """Leaves this process in a network namespace without a way out. No other measurement can build after it."""

    NAME = "grpc"
    REHEARSAL: ClassVar[dict[str, Any]] = {"window_s": 0.5, "warm_up_s": 20, "kills": 2, "rocketmq_warm_up_s": 20}

    with_ledgermq: bool = True
    with_rocketmq: bool = True
    # The sends must leave a backlog for all windows of receives.
    window_s: float = 3
    warm_up_s: float = 60
    kills: int = 20
    rocketmq_warm_up_s: float = 180
    # Each kill of RocketMQ's leader takes minutes.
    rocketmq_kills: int = 0

    def measures_ledgermq(self) -> bool:
        return self.with_ledgermq

    def prepare(self) -> None:
        build_client()
        if self.with_rocketmq:
            programs.rocketmq()

    def measure(self, report: Report) -> None:
        # No build can download inside the namespace.
        self.prepare()
        build = build_client()
        enter_network_namespace()
        results: Results = {}
        # The data is the only evidence of a lost message.
        with Lab(self, keeps_failed_data=True) as lab:
            if self.with_ledgermq:
                plan = Plan(self.warm_up_s, self.kills, calm_s=0.5, hold_s=30)
                results[LedgerMq.name] = measure(lab.start(1, port=9876), plan, build, lab)
            if self.with_rocketmq:
                plan = Plan(self.rocketmq_warm_up_s, self.rocketmq_kills, calm_s=12, hold_s=180)
                results[RocketMqProxies.name] = measure(RocketMqProxies(lab), plan, build, lab)
            report.method = [METHOD.format_map(vars(self))]
            report.figures = [side_by_side(results, PUBLISHED)]
            report.headlines = headlines(results)
            report.details = [side_by_side(results, all_rows(results))]
            if self.json:
                self.json.write_text(json.dumps(results, indent=1))
            seen = results.get(LedgerMq.name, {}).get("fail-over")
            if seen and (seen["lost"] or seen["returned"] or seen["receipts_accepted"] < seen["receipts"]):
                sys.exit("error: LedgerMQ lost a message, refused a receipt or forgot an acknowledgement")


class Java(JavaConsole):
    """A program of tests/grpc/bench. Its topic and its consumer group have its name, in lower case."""

    def __init__(self, program: str, build: Path, system: System, lab: Lab[Grpc]) -> None:
        topic = program.lower()
        clusters.await_topic_on_followers(system.namesrv, topic)
        command = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC", FIXED_JIT, f"-Drocketmq.log.root={lab.folder}"]
        command += ["-Drocketmq.log.level=ERROR", *class_path(build)]
        command += [f"io.ledgermq.bench.{program}", ";".join(system.access_points()), topic]
        super().__init__(command, lab.folder / f"{system.name}-{topic}.log", lab.cleanup)


def build_client() -> Path:
    return programs.maven_build("tests/grpc/bench", "grpc-bench")


def await_all_nodes(system: System) -> int:
    """Waits until every node is registered and listens for gRPC. Returns the leader's node."""

    def leader() -> int | None:
        addresses = clusters.members(system.namesrv, DEFAULT_TOPIC)[BROKER_NAME]
        clusters.all_listen(system.access_points())
        return system.node_of(addresses["0"]) if len(set(addresses.values())) == NODES else None

    return until(f"the start of all nodes of {system.name}", leader, patience_s=300)


def called_nodes(system: LedgerMq, loads: Iterable[str], action: Callable[[], object]) -> set[int]:
    """Returns the nodes that get the calls of the loads during an action."""
    before = {load: system.calls(METHODS[load]) for load in loads}
    action()
    grown = [{node: n - old[node] for node, n in system.calls(METHODS[load]).items()} for load, old in before.items()]
    return {max(calls, key=calls.__getitem__) for calls in grown if any(calls.values())}


def steer(system: LedgerMq, client: Java, load: str, to_leader: bool) -> None:
    """Reconnects until a load calls the leader, or a follower. The client shuffles a route's addresses."""
    for _ in range(RECONNECTS_MAX):
        called = called_nodes(system, [load], lambda: client.ask(f"{load} 1 100"))
        # A load without calls has used up its backlog, and gets no figures anyway.
        if not called or (await_all_nodes(system) in called) == to_leader:
            return
        client.ask("reconnect")
    sys.exit(f"error: the client chose the wrong node {RECONNECTS_MAX} times")


def run_window(system: System, client: Java, load: str, seconds: float) -> Figures:
    """Runs a load once, and adds the processor time of the servers and the client to its figures."""
    watches = [watch_processor(system.pids()), watch_compilers(system.pids()), watch_processor([client.process.pid])]
    window = client.ask(f"{load} {THREADS[load]} {round(seconds * 1000)}")
    servers_s, jit_s, client_s = (read() for read in watches)
    window["per_second"] = window["messages"] / window["elapsed_us"] * 1e6
    # A server that has run for hours no longer compiles, so the JIT's time does not count.
    window["per_processor_second"] = window["messages"] / (servers_s - jit_s) if servers_s > jit_s else 0
    window["server_jit_percent"] = 100 * jit_s / servers_s if servers_s else 0
    window["client_us"] = client_s * 1e6 / max(window["messages"], 1)
    say(
        f"{system.name} {load}: {window['per_second']:,.0f}/s for {window['elapsed_us'] / 1e6:.1f} s, "
        f"{window['per_processor_second']:,.0f} per processor second, p99 {window['p99_us'] / 1000:.1f} ms, "
        f"servers' JIT {window['server_jit_percent']:.0f} %, client {window['client_us']:.0f} µs per message"
    )
    return window


def measure_rates(system: System, client: Java, plan: Plan, window_s: float) -> dict[str, Figures]:
    """Warms up, and returns for each load the median of each figure over the windows."""
    with eager_compilers([*system.pids(), client.process.pid]):
        began = time.monotonic()
        while time.monotonic() - began < plan.warm_up_s * 3 / 4:
            for load in THREADS:
                run_window(system, client, load, window_s)
        # The warm-up ends with sends only. RocketMQ does part of a receive's work later, and that work
        # would otherwise count as the cost of sends. The sends also build the backlog for the receives.
        run_window(system, client, "send", plan.warm_up_s / 4)
    say(f"{system.name}: the warm-up is over")
    rates: dict[str, Figures] = {}
    # RocketMQ's routes name only the leader.
    ways = (True, False) if isinstance(system, LedgerMq) else (True,)
    for load, to_leader in itertools.product(THREADS, ways):
        case = load if to_leader else f"{load} via follower"
        if isinstance(system, LedgerMq):
            steer(system, client, load, to_leader)
        say(f"{system.name}: {case}")
        windows = [run_window(system, client, load, window_s) for _ in range(WINDOWS)]
        # A window of receives ends early when the backlog is used up.
        full = [window for window in windows if window["elapsed_us"] >= window_s * 1e6 / 2 and window["messages"]]
        if not full:
            say(f"{system.name} has no figures for {case}: choose a longer warm-up, and an idle machine")
            continue
        rates[case] = {name: statistics.median(window[name] for window in full) for name in RATE_FIGURES}
        rates[case] |= {"windows": len(full), "failed_calls": sum(window["failed_calls"] for window in windows)}
    return rates


def measure_failover(system: System, witness: Java, plan: Plan) -> Figures:
    """Kills the leader again and again, and returns what the clients saw."""
    kills = []
    for n in range(plan.kills):
        await_all_nodes(system)
        # LedgerMQ's clients would settle on a node that no kill hits. New clients pick a random node.
        if isinstance(system, LedgerMq) and n % 2 == 0:
            system.transfer_leadership(BROKER_NAME, 1)
            witness.ask("reconnect")
        # The random part keeps the kills out of step with the timers of clients and servers.
        calm = functools.partial(time.sleep, plan.calm_s * random.uniform(1, 1.5))
        called = None
        if isinstance(system, LedgerMq):
            called = called_nodes(system, THREADS, calm)
        else:
            calm()
        witness.ask(f"hold {plan.hold_s}")
        leader = await_all_nodes(system)
        system.kill(leader)
        kills.append(witness.ask("recover") | {"kills_of_called_node": int(called is None or leader in called)})
        say(f"{system.name} kill {n + 1} of {plan.kills}, node {leader}: {kills[-1]}")
        if n + 1 < plan.kills:
            system.restart(leader)
    figures = witness.ask("finish") | {"kills": len(kills)}
    for name in ("kills_of_called_node", "receipts", "receipts_accepted"):
        figures[name] = sum(kill[name] for kill in kills)
    for name in ("send_gap_ms", "receive_gap_ms"):
        figures[f"median_{name}"] = statistics.median(kill[name] for kill in kills)
        figures[f"worst_{name}"] = max(kill[name] for kill in kills)
        if direct := [kill[name] for kill in kills if kill["kills_of_called_node"]]:
            figures[f"median_{name}_called_node"] = statistics.median(direct)
    return figures


def measure(system: System, plan: Plan, build: Path, lab: Lab[Grpc]) -> dict[str, Figures]:
    results: dict[str, Figures] = {}
    await_all_nodes(system)
    for name in ("rates", "witness"):
        clusters.create_topic(system.namesrv, BROKER_NAME, name)
        clusters.create_consumer_group(system.namesrv, BROKER_NAME, name)
    if lab.options.window_s > 0:
        client = Java("Rates", build, system, lab)
        results |= measure_rates(system, client, plan, lab.options.window_s)
        client.stop()
    if plan.kills > 0:
        witness = Java("Witness", build, system, lab)
        results["fail-over"] = measure_failover(system, witness, plan)
        witness.stop()
    # The next system needs the ports and the processors.
    lab.cleanup.close()
    # The figures must survive a failure of the other system.
    say(f"{system.name}: {json.dumps(results)}")
    return results


def headlines(results: Results) -> dict[str, str]:
    figures = {}
    for system, cases in results.items():
        for case in (*THREADS, *(f"{load} via follower" for load in THREADS)):
            # A backlog that ends too soon leaves a case without figures.
            rate = f"{cases[case]['per_second']:,.0f}" if case in cases else "-"
            figures[f"{system}.{case}".lower().replace(" ", "-")] = rate
    if seen := results.get(LedgerMq.name, {}).get("fail-over"):
        figures |= {"kills": str(seen["kills"]), "worst-pause": f"{seen['worst_send_gap_ms'] / 1000:.2f}"}
    return figures


def all_rows(results: Results) -> dict[str, tuple[str, str]]:
    return {f"{case} {name}": (case, name) for cases in results.values() for case in cases for name in cases[case]}


def side_by_side(results: Results, figures: dict[str, tuple[str, str]]) -> Table:
    """Returns one row per figure, with a column per system and the ratio between two systems."""
    rows = []
    for title, (case, name) in figures.items():
        values = [cases.get(case, {}).get(name) for cases in results.values()]
        cells = ["-" if value is None else f"{value:,.0f}" for value in values]
        ratio = ""
        if len(values) == 2 and values[0] and values[1] and name.startswith(("per_", "p50", "p99", "median", "worst")):
            ratio = f"{values[0] / values[1]:.3g}"
        rows.append([title, *cells, ratio])
    return table(["Figure"], [*results, "Ratio"], rows)


def enter_network_namespace() -> None:
    """Moves this process into a network that has only loopback. RocketMQ's fixed ports are free there."""
    user = os.geteuid()
    group = os.getegid()
    # Only root may create a network, so another user becomes the root of a user namespace.
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET | (CLONE_NEWUSER if user else 0)) != 0:
        sys.exit(f"error: no network namespace can be created: {os.strerror(ctypes.get_errno())}; run as root")
    if user:
        for file, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
            Path("/proc/self", file).write_text(text)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
