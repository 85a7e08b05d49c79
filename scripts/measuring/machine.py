"""Names the commit and the machine of a run."""

import os
import platform
import re
import subprocess
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path

import clusters

# The place of the steal time among a processor's numbers in /proc/stat.
STEAL_COLUMN = 7


@cache
def commit() -> str:
    """Answers once for the whole run, because a recorded measurement changes the clone."""
    describe = ["git", "describe", "--always", "--abbrev=8", "--exclude=*", "--dirty= with uncommitted changes"]
    done = subprocess.run(describe, cwd=clusters.REPO, capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"


def file_system(folder: Path) -> str:
    # With several mounts on one folder, the last mount is the visible one.
    return subprocess.check_output(["findmnt", "-no", "FSTYPE", "--target", folder], text=True).split()[-1]


def description(folder: Path) -> str:
    model = re.search(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    processors = f"{len(os.sched_getaffinity(0))} processors ({model[1] if model else platform.machine()})"
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    linux = platform.release().split("-")[0]
    return f"{processors}, {memory_gib:.0f} GiB of memory, {file_system(folder)}, Linux {linux}"


def steal_s() -> float:
    """Returns how long an average virtual processor has waited for its host since the boot."""
    lines = re.findall(r"^cpu\d+ (.*)$", Path("/proc/stat").read_text(), re.MULTILINE)
    return sum(int(line.split()[STEAL_COLUMN]) for line in lines) / len(lines) / os.sysconf("SC_CLK_TCK")


def watch_steal() -> Callable[[], float]:
    """Returns a function that gives the stolen share of the processors' time since this call, in percent."""
    began, before_s = time.monotonic(), steal_s()
    return lambda: 100 * (steal_s() - before_s) / (time.monotonic() - began)


def java_version() -> str:
    return subprocess.check_output(["java", "--version"], text=True).split()[1]
