"""Judges the shipped alerts by a real Prometheus during `ledgermq drill all`. alerts-test.sh starts this file."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from clusters import REPO, TIED, until

MONITORING = REPO / "deploy/monitoring"
PREFIX = "LedgerMQ"

# A fault lasts longer than one scrape, its timeout, one evaluation and a rule's wait of 15 s.
FAULT_S = 32
REST_S = 8
CALM_S = 30

# The interval of scrapes and evaluations in prometheus.yml.
STEP_S = 5

# The time that Prometheus may need to notice the end of a fault.
NOTICE_S = 15

# These alerts report an event, and keep firing for this time after it.
LINGER_S = {"LeaderLost": 120, "NodeCrashed": 120}

# For each fault: the alert that it must raise, and the further alerts that are true of it.
FAULTS: dict[str, tuple[str, set[str]]] = {
    "kill": ("NodeCrashed", {"LeaderLost"}),
    "pause": ("NodeHangs", {"LeaderLost"}),
    "partition": ("ReplicaCutOff", {"LeaderLost", "MemberUnheard"}),
    "one-way": ("MemberUnheard", {"LeaderLost"}),
    "slow-disk": ("DiskHangs", {"LeaderLost"}),
    "bad-disk": ("NodeCrashed", {"LeaderLost"}),
    "full-disk": ("DiskFull", set()),
    "clock": ("ClockWrong", set()),
    "namesrv": ("NameServerDown", set()),
}

# An operator's planned work, which must raise no alert.
PLANNED = ["transfer", "rolling-restart", "replace-node"]


@dataclass
class Phase:
    """One drill, or a calm period. Times are seconds since 1970."""

    name: str
    began: float
    struck: float | None = None
    healed: float | None = None
    victim: str = ""


@dataclass
class Episode:
    """A period in which one alert fired without a break."""

    alert: str
    instance: str | None
    began: float
    ended: float

    def is_true_of(self, phase: Phase) -> bool:
        own, others = FAULTS.get(phase.name, ("", set()))
        return self.alert in {own, *others} and self.instance in (None, phase.victim)

    def begins_with(self, phase: Phase) -> bool:
        """Whether the phase's fault can have raised this alert."""
        if phase.struck is None or phase.healed is None:
            return False
        # The drill reports a fault just after it has injected the fault.
        return self.is_true_of(phase) and phase.struck - 1 <= self.began <= phase.healed + NOTICE_S

    def is_explained(self, phases: list[Phase]) -> bool:
        """Whether a fault has raised this alert, and faults cover all the time in which it fired."""
        if not any(self.begins_with(phase) for phase in phases):
            return False
        covered = self.began
        for phase in filter(self.is_true_of, phases):
            if phase.struck is not None and phase.healed is not None and phase.struck - 1 <= covered:
                covered = max(covered, phase.healed + NOTICE_S + LINGER_S.get(self.alert, 0))
        return self.ended <= covered


class Prometheus:
    """A Prometheus with the shipped config, whose targets follow the local cluster."""

    def __init__(self, folder: Path, port: int, namesrv_http: str) -> None:
        self.folder, self.url = folder, f"http://127.0.0.1:{port}"
        # Only the targets differ from the shipped config.
        head = (MONITORING / "prometheus.yml").read_text().split("scrape_configs:")[0]
        jobs = [
            {"job_name": "ledgermq", "file_sd_configs": [{"files": ["nodes.json"], "refresh_interval": "2s"}]},
            {"job_name": "ledgermq-namesrv", "static_configs": [self.target(namesrv_http, "namesrv-1")]},
        ]
        (folder / "prometheus.yml").write_text(f"{head}scrape_configs: {json.dumps(jobs)}\n")
        shutil.copy(MONITORING / "alerts.yml", folder)
        self.command = [
            "prometheus",
            f"--config.file={folder}/prometheus.yml",
            f"--storage.tsdb.path={folder}/prometheus-data",
            f"--web.listen-address=127.0.0.1:{port}",
        ]

    @staticmethod
    def target(address: str, name: str) -> dict[str, object]:
        return {"targets": [address], "labels": {"cluster": "drill", "instance": name}}

    def follow(self, cluster_file: Path, stop: threading.Event) -> None:
        """Keeps the list of nodes up to date, as a service discovery would."""
        written = ""
        while not stop.wait(0.5):
            nodes = json.loads(cluster_file.read_text())["nodes"]
            text = json.dumps([self.target(node["http"], f"node-{node['id']}") for node in nodes])
            if text != written:
                (self.folder / "nodes.new").write_text(text)
                (self.folder / "nodes.new").replace(self.folder / "nodes.json")
                written = text

    def ask(self, path: str, **parameters: object) -> list[dict[str, Any]]:
        url = f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60) as answer:
            result: list[dict[str, Any]] = json.load(answer)["data"]["result"]
            return result

    def episodes(self) -> list[Episode]:
        """Returns all firings, from the series ALERTS that Prometheus writes at each evaluation."""
        episodes: list[Episode] = []
        for series in self.ask("query", query='ALERTS{alertstate="firing"}[1d]'):
            alert, last = series["metric"]["alertname"].removeprefix(PREFIX), 0.0
            for at, _ in series["values"]:
                # A busy Prometheus can skip one evaluation.
                if at - last > 2.5 * STEP_S:
                    episodes.append(Episode(alert, series["metric"].get("instance"), at, at))
                episodes[-1].ended = last = at
        return sorted(episodes, key=lambda episode: episode.began)

    def empty_panels(self, since: float) -> list[str]:
        """Returns the titles of the dashboard's panels that have a query without any result."""
        empty = []
        for panel in json.loads((MONITORING / "dashboard.json").read_text())["panels"]:
            for target in panel.get("targets", []):
                query = re.sub(r"\$(cluster|broker_name)", ".*", target["expr"]).replace("$__rate_interval", "20s")
                if not self.ask("query_range", query=query, start=since, end=time.time(), step=STEP_S):
                    empty.append(panel["title"])
        return empty


def start(stack: ExitStack, command: list[str], log: Path, variables: dict[str, str]) -> None:
    """Starts a process that runs until `stack` closes."""
    output = stack.enter_context(log.open("w"))
    process = subprocess.Popen([*TIED, *command], stdout=output, stderr=output, env={**os.environ, **variables})
    stack.callback(process.wait)
    stack.callback(process.terminate)


def drill(ledgermq: str, cluster: Path) -> tuple[list[Phase], bool]:
    """Runs all drills. Returns their times, taken from their output, and whether they all passed."""
    options = ["--dir", str(cluster), "--repeat", "1", "--rate", "200", "--for", str(FAULT_S), "--rest", str(REST_S)]
    phases: list[Phase] = []
    with subprocess.Popen([*TIED, ledgermq, "drill", "all", *options], stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        for line in process.stderr:
            print(line, end="", flush=True)
            if line.startswith("=== "):
                phases.append(Phase(line.split()[1], time.time()))
            elif phases and line.startswith("waiting for delayed"):
                phases[-1].healed = time.time()
            elif phases and phases[-1].struck is None and (found := re.search(r"(node|server|member) (\d+)", line)):
                kind = "namesrv" if found[1] == "server" else "node"
                phases[-1].struck, phases[-1].victim = time.time(), f"{kind}-{found[2]}"
    return phases, process.returncode == 0


def judge(phases: list[Phase], episodes: list[Episode]) -> tuple[list[list[str]], list[str]]:
    """Returns the rows of the table, and the reasons why the run fails."""
    rows = [["FAULT", "ALERT", "SECONDS", "ALSO", "FALSE ALARMS"]]
    ran = {phase.name for phase in phases if phase.struck and phase.healed}
    problems = [f"the drill {name} did not run to its end" for name in [*FAULTS, *PLANNED] if name not in ran]
    problems += [f"this script does not know the drill {name}" for name in ran - {*FAULTS, *PLANNED}]
    for phase, end in zip(phases, [later.began for later in phases[1:]] + [float("inf")]):
        raised = [episode for episode in episodes if episode.begins_with(phase)]
        wrong = [it for it in episodes if phase.began <= it.began < end and not it.is_explained(phases)]
        alarms = [f"{it.alert} ({it.instance or 'a group'}, {it.ended - it.began + STEP_S:.0f} s)" for it in wrong]
        problems += [f"false alarm during {phase.name}: {alarm}" for alarm in alarms]
        own, seconds = "none expected", "-"
        if phase.name in FAULTS:
            own = FAULTS[phase.name][0]
            delays = [it.began - phase.struck for it in raised if it.alert == own and phase.struck]
            seconds = f"{max(delays[0], 0):.0f}" if delays else "NEVER"
            problems += [] if delays else [f"{phase.name} did not raise {own}"]
        also = ", ".join(sorted({episode.alert for episode in raised} - {own}))
        rows.append([phase.name, own, seconds, also or "-", ", ".join(alarms) or "none"])
    return rows, problems


def run(ledgermq: str, port: int, folder: Path) -> list[str]:
    """Runs the drills under Prometheus' eyes, prints the table, and returns the problems."""
    cluster, namesrv_http = folder / "cluster", f"127.0.0.1:{port + 2}"
    prometheus, stop = Prometheus(folder, port + 99, namesrv_http), threading.Event()
    with ExitStack() as stack:
        dev = [ledgermq, "dev", "--dir", str(cluster), "--base-port", str(port), "--segment-mib", "4"]
        dev += ["--store", str(folder / "store")]
        start(stack, dev, folder / "dev.log", {"LEDGERMQ_NAMESRV_HTTP_LISTEN": namesrv_http})
        until("the start of the cluster", (cluster / "cluster.json").exists)
        # The dashboard shows only consumer groups that exist.
        admin = [ledgermq, "admin", "--namesrv", f"127.0.0.1:{port}"]
        subprocess.run([*admin, "health", "--all-members", "--wait", "2m"], check=True)
        subprocess.run([*admin, "subscription", "set", "ledgermq-drill"], check=True)

        follower = threading.Thread(target=prometheus.follow, args=(cluster / "cluster.json", stop))
        follower.start()
        stack.callback(follower.join)
        stack.callback(stop.set)
        before = Phase("calm before", time.time())
        start(stack, prometheus.command, folder / "prometheus.log", {})
        until("a scrape of all four servers", lambda: len(prometheus.ask("query", query="up == 1")) == 4)
        time.sleep(CALM_S)
        phases, is_green = drill(ledgermq, cluster)
        after = Phase("calm after", time.time())
        time.sleep(CALM_S)

        rows, problems = judge([before, *phases, after], prometheus.episodes())
        problems += [f'the panel "{title}" has a query without data' for title in prometheus.empty_panels(before.began)]
    widths = [max(map(len, column)) for column in zip(*rows)]
    print("", *("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows), "", sep="\n")
    return problems + ([] if is_green else ["`ledgermq drill all` has failed"])


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/alerts-test.sh")
    parser.add_argument("ledgermq")
    parser.add_argument("--base-port", type=int, default=9876)
    parser.add_argument("--dir", type=Path)
    arguments, began = parser.parse_args(), time.monotonic()
    if arguments.dir and arguments.dir.exists():
        sys.exit(f"error: {arguments.dir} exists: name a new folder")
    folder = (arguments.dir or Path(tempfile.mkdtemp(prefix="ledgermq-alerts-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    print(f"the logs are in {folder}", flush=True)
    if problems := run(arguments.ledgermq, arguments.base_port, folder):
        sys.exit("\n".join(f"error: {problem}" for problem in problems))
    if not arguments.dir:
        shutil.rmtree(folder)
    print(f"{len(FAULTS)} faults raised their alerts in {time.monotonic() - began:.0f} s, with no false alarm")


if __name__ == "__main__":
    main()
