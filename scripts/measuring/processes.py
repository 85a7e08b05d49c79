"""The processes of the measuring scripts: their Java programs, their processor time and their end."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import clusters

Figures = dict[str, float]

# With this option, a JVM keeps its compiler threads, so that their processor time can be read.
FIXED_JIT = "-XX:-UseDynamicNumberOfCompilerThreads"


class Interrupted(SystemExit):
    """Ends the whole run. Any other failure ends only its measurement."""


def say(text: str) -> None:
    print(f"{time.strftime('%T')} {text}", file=sys.stderr, flush=True)


@contextlib.contextmanager
def unwinding_on_signals() -> Iterator[None]:
    """Lets a signal or a failed command unwind the script, which ends the servers and removes their data."""
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

    def interrupt(*_: object) -> None:
        # A second signal must not stop the unwinding.
        for number in numbers:
            signal.signal(number, signal.SIG_IGN)
        say("stopping the servers")
        raise KeyboardInterrupt

    for number in numbers:
        signal.signal(number, interrupt)
    try:
        yield
    except KeyboardInterrupt:
        raise Interrupted("error: interrupted") from None
    except (OSError, subprocess.SubprocessError) as error:
        sys.exit(f"error: {error}")


def class_path(build: Path) -> list[str]:
    return ["-cp", f"{build}/classes:{build}/lib/*"]


def write_properties(file: Path, settings: Mapping[str, object]) -> str:
    """Writes the config of a Java server, and returns its path."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return str(file)


class JavaConsole:
    """A Java program that answers each line of input with one JSON object, as Console.java describes."""

    def __init__(self, command: list[str], log_file: Path, cleanup: contextlib.ExitStack) -> None:
        self.log = log_file
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [*clusters.TIED, *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        cleanup.callback(self.process.wait)
        cleanup.callback(self.process.kill)
        self.answer()

    def ask(self, command: str) -> Figures:
        print(command, file=self.process.stdin, flush=True)
        return self.answer()

    def answer(self) -> Figures:
        line = self.process.stdout.readline() if self.process.stdout else ""
        if not line:
            lines = [line for line in self.log.read_text().splitlines() if not line.startswith("\t")]
            sys.exit("\n".join(["error: the Java client has ended:", *lines[-20:]]))
        return dict(json.loads(line))

    def stop(self) -> None:
        self.process.communicate()


def processor_s(tasks: list[Path]) -> float:
    """Returns the user and system time of the processes or threads with these folders in /proc."""
    fields = [(task / "stat").read_text().rsplit(")", 1)[1].split() for task in tasks]
    return sum(int(stat[11]) + int(stat[12]) for stat in fields) / os.sysconf("SC_CLK_TCK")


def watch_tasks(tasks: list[Path]) -> Callable[[], float]:
    before_s = processor_s(tasks)
    return lambda: processor_s(tasks) - before_s


def watch_processor(pids: list[int]) -> Callable[[], float]:
    """Returns a function that gives the processor time of the processes since this call, in seconds."""
    return watch_tasks([Path(f"/proc/{pid}") for pid in pids])


def watch_compilers(pids: list[int]) -> Callable[[], float]:
    """Like `watch_processor`, but counts only the threads of JIT compilers."""
    return watch_tasks(compiler_threads(pids))


def memory_mib(pid: int, field: str) -> float:
    """Returns a field of /proc/PID/status, such as VmRSS."""
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) / 1024


def compiler_threads(pids: list[int]) -> list[Path]:
    """Returns the folders in /proc of the JIT compiler threads of the processes."""
    found = []
    for thread in (thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()):
        # Another thread may end while the list is read.
        with contextlib.suppress(OSError):
            found += [thread] if "CompilerThre" in (thread / "comm").read_text() else []
    return found


@contextlib.contextmanager
def eager_compilers(pids: list[int]) -> Iterator[None]:
    """Gives the JIT compilers priority. Among dozens of busy threads, their work would take many minutes."""
    compilers = compiler_threads(pids)
    set_niceness(compilers, -10)
    yield
    set_niceness(compilers, 0)


def set_niceness(threads: list[Path], niceness: int) -> None:
    """Changes the priority of threads. Without root, the priority stays as it is."""
    with contextlib.suppress(PermissionError):
        for thread in threads:
            os.setpriority(os.PRIO_PROCESS, int(thread.name), niceness)
