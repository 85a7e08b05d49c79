"""Warms up and measures running systems with the Java load generator."""

import sys
import time
from contextlib import AbstractContextManager
from functools import partial

from .. import machine, processes, programs
from ..lab import Lab, require_running
from ..measurement import Measurement
from ..processes import FIXED_JIT, Figures, JavaConsole, class_path, say, watch_compilers, watch_processor
from ..turns import alternate
from .results import BODY_BYTES, QUEUES, REPLICAS, STEAL_PERCENT_MAX, TRIES_MAX, Plan, Turn, keeps_up, median
from .systems import TOPIC, Bare, LedgerMq, System

# A load is a command of the generator, and that command's numbers.
Load = tuple[str, str]

SENDERS: dict[str, Load] = {"1x1": ("senders", "1 1"), "64x1": ("senders", "64 1"), "16x32": ("senders", "16 32")}
LADDER = "ladder"

# The ladder's warm-up has a low rate, because an overloaded server would compile its refusals instead.
LADDER_WARM_UP: Load = ("paced", "3000")

# Longest time for LedgerMQ's logs to grow until retention starts.
FILL_PATIENCE_S = 300


class Generator:
    """One JVM with a client for each of some running systems. The systems take turns."""

    def __init__(self, systems: list[System], plan: Plan, lab: Lab[Measurement]) -> None:
        self.systems, self.plan = systems, plan
        command = ["java", "-Xms512m", "-Xmx512m", "-XX:+UseParallelGC", "-XX:-UsePerfData", FIXED_JIT]
        # The first use of a page of the heap would otherwise slow a turn down.
        command += ["-XX:+AlwaysPreTouch", f"-Drocketmq.log.root={lab.folder}", "-Drocketmq.log.level=ERROR"]
        command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", *class_path(programs.generator())]
        command += ["io.ledgermq.bench.Generator", str(BODY_BYTES)]
        self.java = JavaConsole(command, lab.folder / "generator.log", lab.cleanup)
        for system in systems:
            self.java.ask(f"connect {system.address} {system.driver}")
            self.create_topic(system, TOPIC, QUEUES)

    def create_topic(self, system: System, topic: str, queues: int) -> None:
        """Creates a topic, and sends one message to it."""
        system.create_topic(topic, queues)
        self.java.ask(f"topic {system.address} {topic} {queues}")

    def measure(self) -> None:
        """Runs the plan's loads of sends, and adds the turns to each system's result."""
        for system in self.systems:
            if isinstance(system, LedgerMq):
                self.fill(system)
        # A JVM compiles most of its code during the first load. A client needs less time than a server.
        extra_s = self.plan["jvm_warm_up_s"] / (1 if any(system.is_jvm for system in self.systems) else 4)
        for name in (name for name in self.plan["loads"] if name in (*SENDERS, LADDER)):
            self.warm_up(name, self.plan["warm_up_s"] + extra_s)
            extra_s = 0
            if name == LADDER:
                self.climb()
                continue
            for system, turns in self.take_turns(self.systems, name, SENDERS[name], self.plan["window_s"]).items():
                system.result["loads"][name] = turns

    def fill(self, system: LedgerMq) -> None:
        """Sends until retention has started. Before that, the log also fills each new segment with zeros."""
        say(f"{system.name}: filling the logs until retention starts")
        messages, before = 0.0, sum(system.log_bytes("end"))
        deadline = time.monotonic() + FILL_PATIENCE_S
        with self.eager_compilers():
            while not system.reuses_segments():
                if time.monotonic() > deadline:
                    sys.exit(f"error: retention did not start within {FILL_PATIENCE_S} s: lower --segment-mib")
                messages += self.run_unmeasured(system, SENDERS["16x32"], 0.5)["messages"]
        system.result["log_bytes_per_message"] = (sum(system.log_bytes("end")) - before) / REPLICAS / messages

    def warm_up(self, name: str, seconds: float) -> None:
        say(f"{' and '.join(system.name for system in self.systems)}, {name}: warming up for {seconds:g} s")
        # Short windows also warm up the code at a window's start and end.
        piece_s = min(self.plan["window_s"], seconds / len(self.systems))
        deadline = time.monotonic() + seconds
        with self.eager_compilers():
            while time.monotonic() < deadline:
                for system in self.systems:
                    self.run_unmeasured(system, SENDERS.get(name, LADDER_WARM_UP), piece_s)

    def eager_compilers(self) -> AbstractContextManager[None]:
        server_pids = [pid for system in self.systems for pid in system.pids]
        return processes.eager_compilers([self.java.process.pid, *server_pids])

    def climb(self) -> None:
        """Raises the rate step by step. A system leaves the ladder after the first rate that is too high."""
        climbers = [system for system in self.systems if not isinstance(system, Bare)]
        seconds = self.plan["window_s"] / 2
        for rate in self.plan["rates"]:
            load = ("paced", str(rate))
            for system in climbers:
                self.run_unmeasured(system, load, seconds)
            rung = self.take_turns(climbers, f"{rate:,}/s", load, seconds)
            for system, turns in rung.items():
                system.result["ladder"][str(rate)] = turns
            climbers = [system for system, turns in rung.items() if keeps_up(turns, rate)]

    def take_turns(self, systems: list[System], name: str, load: Load, seconds: float) -> dict[System, list[Turn]]:
        cases = [partial(self.take_turn, system, load, seconds) for system in systems]
        taken = dict(zip(systems, alternate(*cases, count=self.plan["turns"]), strict=True))
        for system, turns in taken.items():
            say(
                f"{system.name}, {name}: {median(turns, 'per_second'):,.0f}/s, p50 {median(turns, 'p50_ms'):.2f} ms, "
                f"servers {median(turns, 'server_us'):.1f} µs per message, steal {median(turns, 'steal_percent'):.0f} %"
            )
        return taken

    def take_turn(self, system: System, load: Load, seconds: float, address: str = "") -> Turn:
        """Returns the first try that the host has left alone or that has failed sends, or else the last one."""
        for _ in range(TRIES_MAX):
            turn = self.try_turn(system, load, seconds, address)
            if turn["steal_percent"] <= STEAL_PERCENT_MAX or turn["failed"] > 0:
                break
        return turn

    def try_turn(self, system: System, load: Load, seconds: float, address: str) -> Turn:
        sides = (system.pids, [self.java.process.pid])
        watches = [watch(pids) for pids in sides for watch in (watch_processor, watch_compilers)]
        read_steal = machine.watch_steal()
        window = self.run(system, load, seconds, address)
        steal_percent = read_steal()
        servers_s, servers_jit_s, client_s, client_jit_s = (read() for read in watches)
        messages = max(window["messages"], 1)
        return Turn(
            per_second=round(window["messages"] / window["elapsed_us"] * 1e6, 1),
            p50_ms=window["p50_us"] / 1000,
            p99_ms=window["p99_us"] / 1000,
            # A JVM that has run for hours no longer compiles, so the JIT's time does not count.
            server_us=round((servers_s - servers_jit_s) * 1e6 / messages, 2),
            client_us=round((client_s - client_jit_s) * 1e6 / messages, 2),
            jit_percent=round(100 * servers_jit_s / servers_s, 1) if servers_s else 0,
            steal_percent=round(steal_percent, 1),
            failed=int(window["failed"]),
        )

    def run_unmeasured(self, system: System, load: Load, seconds: float, address: str = "") -> Figures:
        window = self.run(system, load, seconds, address)
        system.result["warm_up_failed"] += int(window["failed"])
        return window

    def run(self, system: System, load: Load, seconds: float, address: str) -> Figures:
        """Runs one window. `address` selects a client other than the system's usual one."""
        command, numbers = load
        window = self.java.ask(f"{command} {address or system.address} {round(seconds * 1000)} {numbers}")
        require_running(system.name, system.pids)
        if window["failed"]:
            reason = self.java.log.read_text().rsplit("a send failed: ", 1)[-1].splitlines()[0]
            say(f"{system.name}: {window['failed']:,} messages failed, the first with {reason[:200]}")
        return window
