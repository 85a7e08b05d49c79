#!/usr/bin/env python3
"""Runs the measurements, and generates the figures of the README and the manual from docs/performance.json.

  scripts/measure.py                     runs all measurements, as root on an idle machine: two hours on two cores
  scripts/measure.py --resume            runs those that this program and this machine have not recorded
  scripts/measure.py shapes console      runs these measurements
  scripts/measure.py --tests [NAME...]   runs the tests that only print figures, or those whose names contain a NAME

A finished measurement replaces its entry in the result file. A trial only prints its figures.
More: docs/internals/contributing.md.
"""

import os
import signal
from pathlib import Path
from typing import Any

from clusters import REPO
from measuring import entries, page, programs, runner
from measuring.console import Console
from measuring.failover import Failover
from measuring.gaps import Gaps, RocketMqGaps, StableGaps
from measuring.grpc import Grpc
from measuring.grpc_idle import GrpcIdle
from measuring.history import History
from measuring.java_failover import JavaFailover
from measuring.measurement import Measurement
from measuring.migration import Migration
from measuring.migration_pause import MigrationPause
from measuring.processes import say
from measuring.security import Security
from measuring.sending.comparison import Sending
from measuring.shapes import Shapes
from measuring.sites import Sites

# The README's figures come first. Grpc comes last, because it cuts this process off from the network.
MEASUREMENTS: list[type[Measurement]] = [Sending, Gaps, StableGaps, RocketMqGaps, Failover, JavaFailover, Shapes]
MEASUREMENTS += [Security, Console, Migration, MigrationPause, History, Sites, GrpcIdle, Grpc]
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
    add("--program", type=programs.executable, metavar="PATH", help="program to measure (this clone's packaged build)")
    add("--profile", metavar="TEXT", help="build profile of that program; without it, the run is a trial")
    add("--released", type=programs.executable, metavar="PATH", help="last release, to print a comparison (none)")
    add("--test-program", type=programs.executable, metavar="PATH", help="executable of tests/tests (built here)")
    add("--dir", type=Path, help="folder on the disk to measure (/var/tmp)")
    add("--base-port", type=int, metavar="PORT", help="first of up to 700 ports (differs by measurement)")
    add("--times", type=runner.at_least(1, int), metavar="N", help="with --tests: multiplies the rounds of faults (2)")
    job = parser.add_mutually_exclusive_group().add_argument
    job("--resume", action="store_true", help="skip what this program and this machine have recorded")
    job("--rehearse", action="store_true", help="run a trial with the smallest sizes that reach every figure")
    job("--trial", action="store_true", help="record nothing, and accept any build and any folder")
    job("--tests", action="store_true", help="run the tests that only print figures, on the release build")
    job("--write-page", action="store_true", help="only generate the pages and the chart")
    job("--check-page", action="store_true", help="only fail if a page or the chart is not the generated one")
    job("--check-one-run", action="store_true", help="only fail unless all figures are of one program, or of --program")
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
    elif "check_one_run" in options:
        page.check()
        entries.check_one_run(NAMES, options.get("program"))
    elif "resume" in options and "program" in options and "profile" not in options:
        parser.error("--resume needs the --profile of --program, because a trial records nothing")
    else:
        measure([kind for kind in MEASUREMENTS if kind.NAME in (names or NAMES)], options)


def measure(kinds: list[type[Measurement]], options: dict[str, Any]) -> None:
    resumes, rehearses, is_trial = (options.pop(job, False) for job in ("resume", "rehearse", "trial"))
    options["with_released"] = "released" in options
    chosen = [kind(**options, **(kind.REHEARSAL if rehearses else {})) for kind in kinds]
    if resumes:
        chosen = [measurement for measurement in chosen if not runner.is_recorded(measurement)]
        say(f"left to measure: {', '.join(measurement.NAME for measurement in chosen) or 'nothing'}")
    runner.run_all(chosen, is_trial or rehearses)


main()
