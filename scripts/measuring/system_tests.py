"""Takes figures from the system tests of tests/tests, which have the networks and the official clients."""

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import ClassVar

from clusters import REPO

from . import programs
from .lab import Lab
from .measurement import Measurement
from .processes import say

PATIENCE_S = 3600
SHOWN_LINES = 20


@dataclass
class OfTests(Measurement):
    """A measurement that runs ignored tests on the measured program, and reads their lines."""

    # The full names of the tests.
    TESTS: ClassVar[tuple[str, ...]]

    @cached_property
    def tests(self) -> Path:
        return self.test_program or programs.system_tests()

    def prepare(self) -> None:
        if os.geteuid() != 0:
            sys.exit(f"error: the measurement {self.NAME} needs root, as the system tests do")
        listed = subprocess.check_output([self.tests, "--list", "--ignored"], text=True).splitlines()
        if missing := [test for test in self.TESTS if f"{test}: test" not in listed]:
            sys.exit(f"error: {self.tests} has no ignored test {missing[0]}: correct the measurement {self.NAME}")

    def output_of(self, test: str, rounds: int = 1) -> str:
        """Runs a test, which must pass. Returns the lines with its figures."""
        say(f"running {test}")
        with Lab(self) as lab:
            variables = {"LEDGERMQ_BIN": str(self.ledgermq.resolve()), "LEDGERMQ_DRILL_ROUNDS": str(rounds)}
            # The tests keep their data in the folder of temporary files, which may be in memory.
            variables |= {"TMPDIR": str(lab.folder), "PATH": programs.shell('say "$PATH"')}
            command = ["env", "--chdir", str(REPO / "tests"), str(self.tests.resolve())]
            run = lab.spawn([*command, "--ignored", "--nocapture", "--exact", test], lab.folder / "test", variables)
            status = run.wait(PATIENCE_S)
            output = (lab.folder / "test/output.log").read_text(errors="replace")
        if status != 0:
            # The logs of the servers follow the reason of a failure.
            reason = re.search(r"^(Error: |thread .* panicked).*", output, re.MULTILINE | re.DOTALL)
            lines = reason[0].splitlines()[:SHOWN_LINES] if reason else output.splitlines()[-SHOWN_LINES:]
            sys.exit("\n".join([f"error: the test {test} has failed:", *lines]))
        figures = "\n".join(re.findall(r"drill: (.*)", output))
        print(figures, file=sys.stderr, flush=True)
        return figures


def find_all(pattern: str, output: str) -> list[re.Match[str]]:
    if not (found := list(re.finditer(pattern, output))):
        sys.exit(f"error: no line of the test matches `{pattern}`: adapt that pattern to the test's words")
    return found


def find(pattern: str, output: str) -> re.Match[str]:
    return find_all(pattern, output)[0]
