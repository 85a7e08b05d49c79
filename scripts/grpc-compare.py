#!/usr/bin/env python3
"""Compares LedgerMQ with Apache RocketMQ's proxy under the official Java gRPC client.

The script measures rates and latencies, then kills leaders, for one system after the other. Each
system has three nodes and one Raft group. The exit status is 0 only if LedgerMQ lost no message and
accepted every receipt. docs/internals/grpc-comparison.md explains the method.
"""

import argparse
import functools
import itertools
import json
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

import clusters
from clusters import DEFAULT_TOPIC, LedgerMq, RocketMqProxies, until
from processes import Figures, JavaConsole, compiler_threads, processor_s, say, set_niceness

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

# This variable holds the folders of the builds, once the script runs inside its network namespace.
BUILDS = "LEDGERMQ_COMPARE_BUILDS"


@dataclass
class Plan:
    """The settings that differ between the two systems."""

    warm_up_s: float
    kills: int
    # Pause before each kill. RocketMQ's followers copy topics and offsets only every ten seconds.
    calm_s: float
    # Invisible time of the messages that are held across a kill. The time must outlast a fail-over.
    hold_s: int


class Java(JavaConsole):
    """A program of tests/grpc/bench. Its topic and its consumer group have its name, in lower case."""

    def __init__(self, program: str, build: Path, system: System, folder: Path) -> None:
        topic = program.lower()
        clusters.await_topic_on_followers(system.namesrv, topic)
        command = [
            "java",
            "-Xms1g",
            "-Xmx1g",
            "-XX:+UseParallelGC",
            clusters.FIXED_JIT,
            f"-Drocketmq.log.root={folder}",
        ]
        command += ["-Drocketmq.log.level=ERROR", "-cp", f"{build}/classes:{build}/lib/*"]
        command += [f"io.ledgermq.bench.{program}", ";".join(system.access_points()), topic]
        super().__init__(command, folder / f"{topic}.log")


def await_all_nodes(system: System) -> int:
    """Waits until every node is registered and listens for gRPC. Returns the leader's node."""

    def leader() -> int | None:
        addresses = clusters.members(system.namesrv, DEFAULT_TOPIC)[BROKER_NAME]
        for host, port in (address.rsplit(":", 1) for address in system.access_points()):
            socket.create_connection((host, int(port)), timeout=3).close()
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
    servers = [Path(f"/proc/{pid}") for pid in system.pids()]
    parts = [servers, compiler_threads(system.pids()), [Path(f"/proc/{client.process.pid}")]]
    before_s = [processor_s(part) for part in parts]
    window = client.ask(f"{load} {THREADS[load]} {round(seconds * 1000)}")
    servers_s, jit_s, client_s = (processor_s(part) - before for part, before in zip(parts, before_s, strict=True))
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
    # Among dozens of busy threads, the JIT compilers would need many minutes for their work.
    compilers = compiler_threads([*system.pids(), client.process.pid])
    set_niceness(compilers, -10)
    began = time.monotonic()
    while time.monotonic() - began < plan.warm_up_s * 3 / 4:
        for load in THREADS:
            run_window(system, client, load, window_s)
    # The warm-up ends with sends only. RocketMQ does part of a receive's work later, and that work
    # would otherwise count as the cost of sends. The sends also build the backlog for the receives.
    run_window(system, client, "send", plan.warm_up_s / 4)
    set_niceness(compilers, 0)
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


def measure(system: System, plan: Plan, window_s: float, build: Path, folder: Path) -> dict[str, Figures]:
    """Measures one system, and stops that system."""
    results: dict[str, Figures] = {}
    try:
        await_all_nodes(system)
        for name in ("rates", "witness"):
            clusters.create_topic(system.namesrv, BROKER_NAME, name)
            clusters.create_consumer_group(system.namesrv, BROKER_NAME, name)
        if window_s > 0:
            client = Java("Rates", build, system, folder)
            results |= measure_rates(system, client, plan, window_s)
            client.stop()
        if plan.kills > 0:
            witness = Java("Witness", build, system, folder)
            results["fail-over"] = measure_failover(system, witness, plan)
            witness.stop()
    finally:
        system.stop()
    # The figures must survive a failure of the other system.
    say(f"{system.name}: {json.dumps(results)}")
    return results


def print_table(results: dict[str, dict[str, Figures]]) -> None:
    """Prints one row per figure, with a column per system and the ratio between two systems."""
    print(f"{'':<46}" + "".join(f"{name:>12}" for name in results) + ("       ratio" if len(results) == 2 else ""))
    rows = [(part, name) for parts in results.values() for part, figures in parts.items() for name in figures]
    for part, name in dict.fromkeys(rows):
        values = [parts.get(part, {}).get(name) for parts in results.values()]
        cells = ["-" if value is None else f"{value:,.0f}" for value in values]
        if len(values) == 2 and values[0] and values[1] and name.startswith(("per_", "p50", "p99", "median", "worst")):
            cells.append(f"{values[0] / values[1]:.3g}")
        print(f"{part + ' ' + name:<46}" + "".join(f"{cell:>12}" for cell in cells))


def enter_namespace(with_rocketmq: bool) -> list[Path]:
    """Builds the Java programs, then restarts this script in a network namespace that has only loopback."""
    if BUILDS not in os.environ:
        builds = [clusters.maven_build("tests/grpc/bench", "grpc-bench")]
        builds += [RocketMqProxies.build()] if with_rocketmq else []
        unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
        variables = os.environ | {BUILDS: os.pathsep.join(map(str, builds))}
        os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], variables)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    return [Path(build) for build in os.environ[BUILDS].split(os.pathsep)]


def parse_options() -> argparse.Namespace:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = options.add_argument
    add("--ledgermq", metavar="PROGRAM", help="measure this ledgermq program, which should be a release build")
    add("--rocketmq", action="store_true", help="measure Apache RocketMQ 5.4.0")
    add("--window", type=float, default=5, metavar="S", help="length of a window; 0 skips the rates (5)")
    add("--warm-up", type=float, default=45, metavar="S", help="warm-up of the client on LedgerMQ (45)")
    add("--kills", type=int, default=50, metavar="N", help="kills of LedgerMQ's leader; 0 skips them (50)")
    add("--rocketmq-warm-up", type=float, default=180, metavar="S", help="warm-up of RocketMQ and its client (180)")
    add("--rocketmq-kills", type=int, default=5, metavar="N", help="kills of RocketMQ's leader; 0 skips them (5)")
    add("--json", type=Path, metavar="FILE", help="also write the figures to this file")
    args = options.parse_args()
    if not args.ledgermq and not args.rocketmq:
        options.error("give --ledgermq PROGRAM, --rocketmq, or both")
    return args


def main() -> None:
    args = parse_options()
    builds = enter_namespace(args.rocketmq)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("error: stopped by SIGTERM"))
    folder = Path(tempfile.mkdtemp(prefix="grpc-compare."))
    say(f"data and logs are in {folder}, which stays only after a failure")
    results = {}
    if args.ledgermq:
        ours = LedgerMq(args.ledgermq, 1, folder, port=9876)
        plan = Plan(args.warm_up, args.kills, calm_s=0.5, hold_s=30)
        results[ours.name] = measure(ours, plan, args.window, builds[0], folder)
    if args.rocketmq:
        (folder / "rocketmq").mkdir()
        theirs = RocketMqProxies(builds[1], folder / "rocketmq")
        plan = Plan(args.rocketmq_warm_up, args.rocketmq_kills, calm_s=12, hold_s=180)
        results[theirs.name] = measure(theirs, plan, args.window, builds[0], theirs.folder)
    print_table(results)
    if args.json:
        args.json.write_text(json.dumps(results, indent=1))
    seen = results.get(LedgerMq.name, {}).get("fail-over")
    if seen and (seen["lost"] or seen["returned"] or seen["receipts_accepted"] < seen["receipts"]):
        sys.exit("error: LedgerMQ lost a message, refused a receipt or forgot an acknowledgement")
    shutil.rmtree(folder)


main()
