"""The launcher. Every server of a measurement starts here, and ends here with its data."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Final, Self

import clusters

from .measurement import Measurement
from .processes import say

HOST = "127.0.0.1"
PORTS_PER_CLUSTER = 100


class Lab[M: Measurement]:
    """A folder, and the servers that run in it until the end of a `with` block."""

    def __init__(self, options: M, keeps_failed_data: bool = False) -> None:
        self.options: Final = options
        self.keeps_failed_data = keeps_failed_data
        self.cleanup = ExitStack()
        self.next_port = options.base_port
        self.folder = Path(tempfile.mkdtemp(prefix=f"{options.NAME}.", dir=options.dir)).resolve()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        has_failed = failure not in (None, KeyboardInterrupt)
        with ExitStack() as steps:
            if has_failed and self.keeps_failed_data:
                say(f"the data and the logs stay in {self.folder}")
            else:
                # The second removal finishes a first one that Ctrl-C has interrupted.
                for _attempt in range(2):
                    steps.callback(shutil.rmtree, self.folder, ignore_errors=True)
            steps.callback(self.cleanup.close)
            if has_failed:
                self.print_log_tails()

    def print_log_tails(self) -> None:
        for log in sorted([*self.folder.glob("*/output.log"), *self.folder.glob("*/*/output.log")]):
            lines = [line for line in log.read_text(errors="replace").splitlines() if not line.startswith("\t")]
            print(f"--- {log.relative_to(self.folder)}", *lines[-5:], sep="\n", file=sys.stderr)

    def spawn(self, command: list[str], home: Path, variables: Mapping[str, str] = {}) -> subprocess.Popen[bytes]:
        """Starts a server whose output goes into the folder `home`."""
        home.mkdir(parents=True, exist_ok=True)
        with open(home / "output.log", "ab") as log:
            server = subprocess.Popen([*clusters.TIED, *command], env=os.environ | variables, stdout=log, stderr=log)
        # SIGKILL saves the time of an orderly stop. The data is deleted anyway.
        self.cleanup.callback(server.wait)
        self.cleanup.callback(server.kill)
        return server

    def start(self, groups: int, *options: str, program: Path | None = None, port: int = 0) -> clusters.LedgerMq:
        """Starts `ledgermq dev`. By default, the cluster runs the measured program on the next free ports."""
        ledgermq = str(program or self.options.ledgermq)
        port = port or self.next_port
        self.next_port = port + PORTS_PER_CLUSTER
        home = self.folder / f"ledgermq-{port}"
        command = [ledgermq, "dev", "--dir", str(home / "cluster"), "--groups", str(groups), "--base-port", str(port)]
        # Releases before 0.3.0 restart nothing, and lack the option.
        if b"--no-restart" in subprocess.check_output([ledgermq, "dev", "--help"]):
            command.append("--no-restart")
        dev = self.spawn([*command, *options], home)
        cluster = clusters.LedgerMq(ledgermq, groups, home / "cluster", f"{HOST}:{port}", dev)
        self.cleanup.callback(cluster.stop)
        await_start("LedgerMQ", [dev.pid], (cluster.dir / "cluster.json").exists)
        return cluster

    def start_spread(self, groups: int, *options: str, program: Path | None = None) -> clusters.LedgerMq:
        """Starts a cluster, and waits until the preferred leaders lead."""
        cluster = self.start(groups, *options, program=program)
        clusters.until("the elections", lambda: len(cluster.leaders()) == groups)
        cluster.spread_leaders()
        return cluster


def require_running(name: str, pids: list[int]) -> None:
    """Exits if a server has ended. Two replicas would go on, with figures that look too good."""
    for pid in pids:
        stat = Path(f"/proc/{pid}/stat")
        if not stat.exists() or stat.read_text().rsplit(") ", 1)[1].startswith("Z"):
            sys.exit(f"error: a process of {name} has ended")


def await_start(name: str, pids: list[int], check: Callable[[], object]) -> None:
    """Polls `check`, but gives up as soon as one of the servers ends."""

    def has_started() -> bool:
        require_running(name, pids)
        return bool(check())

    clusters.until(f"the start of {name}", has_started)
