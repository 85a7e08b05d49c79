"""Tries each drill once, and starts the next one whenever the machine has room.

    side_by_side.py LOG NEXTEST_OPTION... <DRILLS

Each line of DRILLS has an executable and a name. The log gets the output of each finished drill in one piece.
Most drills wait for timers, and others load every processor, so no fixed number of jobs suits them all.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import deque
from pathlib import Path
from statistics import mean

# A drill starts only while fewer threads want each processor, on average.
RUNNABLE_PER_PROCESSOR_MAX = 4

# Limits the memory, and the load of drills that end their waits at the same time.
DRILLS_MAX = 8

# The average covers these samples. The pause after a start is as long, so that the new drill's load shows.
SAMPLES, SAMPLE_INTERVAL_S = 40, 0.1


class Drill:
    """A running drill."""

    def __init__(self, line: str, options: list[str]) -> None:
        executable, name = line.split()
        command = ["cargo", "nextest", "run", *options, "--profile=drills", "--run-ignored=only", "--retries=0"]
        self.output = tempfile.TemporaryFile()  # noqa: SIM115 (`finish` closes the file.)
        self.process = subprocess.Popen(
            [*command, "-E", f"binary_id(={executable}) & test(={name})"],
            env=os.environ | {"LEDGERMQ_TEST_SIDE_BY_SIDE": "1"},
            stdin=subprocess.DEVNULL,
            stdout=self.output,
            stderr=self.output,
            # Linux shares the processors equally among sessions, so a drill with many threads starves no other.
            start_new_session=True,
        )

    def finish(self, log: Path) -> None:
        """Waits for the drill's end, appends its output to the log, and prints its result."""
        self.process.wait()
        with self.output, log.open("ab") as file:
            self.output.seek(0)
            output = self.output.read()
            file.write(output)
        if result := re.search(rb"^(?! *SLOW)([ A-Z]{12} \[|error).*", output, re.MULTILINE):
            print(result[0].decode(errors="replace"), flush=True)


def runnable_threads() -> int:
    """Returns the number of other threads that use a processor or wait for one."""
    return int(Path("/proc/loadavg").read_text().split()[3].split("/")[0]) - 1


def has_room(running_count: int, samples: deque[int]) -> bool:
    is_calm = len(samples) == SAMPLES and mean(samples) < RUNNABLE_PER_PROCESSOR_MAX * len(os.sched_getaffinity(0))
    return running_count == 0 or running_count < DRILLS_MAX and is_calm


def run(waiting: deque[str], log: Path, options: list[str]) -> None:
    running: list[Drill] = []
    samples: deque[int] = deque(maxlen=SAMPLES)
    try:
        while waiting or running:
            if waiting and has_room(len(running), samples):
                running.append(Drill(waiting.popleft(), options))
                samples.clear()
            time.sleep(SAMPLE_INTERVAL_S)
            samples.append(runnable_threads())
            for drill in [drill for drill in running if drill.process.poll() is not None]:
                running.remove(drill)
                drill.finish(log)
    finally:
        # The terminal's signals do not reach other sessions.
        for drill in running:
            drill.process.terminate()
        for drill in running:
            drill.finish(log)


if __name__ == "__main__":
    for ending in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    run(deque(sys.stdin), Path(sys.argv[1]), sys.argv[2:])
