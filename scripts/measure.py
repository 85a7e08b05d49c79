#!/usr/bin/env python3
"""Runs the measurements of docs/performance.md, and generates that page from docs/performance.json.

  scripts/measure.py                     runs all measurements, which takes hours on an idle machine
  scripts/measure.py shapes console      runs these measurements
  scripts/measure.py --tests [NAME...]   runs the tests that only print figures, or those whose names contain a NAME

A finished measurement replaces its entry in the result file. A trial only prints its figures.
More: docs/internals/contributing.md.
"""

import os
import signal
from pathlib import Path

from clusters import REPO
from measuring import page, programs, runner
from measuring.console import Console
from measuring.failover import Failover
from measuring.grpc import Grpc
from measuring.history import History
from measuring.java_failover import JavaFailover
from measuring.measurement import Measurement
from measuring.migration import Migration
from measuring.sending.comparison import Sending
from measuring.shapes import Shapes

# Grpc comes last, because it cuts this process off from the network.
MEASUREMENTS: list[type[Measurement]] = [Sending, Shapes, Failover, JavaFailover, Console, Migration, History, Grpc]
NAMES = [kind.NAME for kind in MEASUREMENTS]

# These tests share their build and their table with the drills.
RUN_TESTS = """set -uo pipefail
for library in setup suite release runs; do . "scripts/lib/$library.sh"; done
begin_run "${@:2}"
chosen measurement >/dev/null || fail "no measurement has such a name: ${*:2}"
run_measurements "$1"
finish"""


def main() -> None:
    parser = runner.parser(__doc__)
    add = parser.add_argument
    add("names", nargs="*", default=[], metavar="NAME", help=f"some of {', '.join(NAMES)} (all)")
    add("--program", type=programs.executable, metavar="PATH", help="program to measure (built from this clone)")
    add("--profile", metavar="TEXT", help="build profile of that program; without it, the run is a trial")
    add("--released", type=programs.executable, metavar="PATH", help="last release (built from git's history)")
    add("--dir", type=Path, help="folder on the disk to measure (/var/tmp)")
    add("--base-port", type=int, metavar="PORT", help="first of up to 700 ports (differs by measurement)")
    add("--times", type=runner.at_least(1, int), metavar="N", help="with --tests: multiplies the rounds of faults (2)")
    job = parser.add_mutually_exclusive_group().add_argument
    job("--trial", action="store_true", help="record nothing, and accept any build and any folder")
    job("--tests", action="store_true", help="run the tests that only print figures, on the release build")
    job("--write-page", action="store_true", help="only generate the page and its chart")
    job("--check-page", action="store_true", help="only fail if the page or its chart is not the generated one")
    options = vars(parser.parse_intermixed_args())
    names = options.pop("names")
    if "tests" in options:
        if unused := set(options) - {"tests", "times"}:
            parser.error(f"--{min(unused).replace('_', '-')} does not go with --tests")
        os.chdir(REPO)
        # Python ignores this signal. The shell's pipelines would inherit that, and report broken pipes.
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        os.execvp("bash", ["bash", "-c", RUN_TESTS, "scripts/measure.sh", str(options.get("times", "")), *names])
    elif "times" in options:
        parser.error("--times needs --tests")
    elif "profile" in options and "program" not in options:
        parser.error("--profile needs --program")
    elif unknown := set(names) - set(NAMES):
        parser.error(f"'{min(unknown)}' is not one of {', '.join(NAMES)}")
    elif "write_page" in options:
        page.write()
    elif "check_page" in options:
        page.check()
    else:
        is_trial = options.pop("trial", False)
        for kind in MEASUREMENTS:
            if kind.NAME in (names or NAMES):
                runner.run(kind(**options), is_trial)


main()
