"""Runs one measurement, prints its figures, and records them if they are fit for the manual."""

import argparse
import math
import sys
import time
import traceback
from collections.abc import Callable

from . import entries, machine, page, programs
from .measurement import Measurement
from .processes import Interrupted, say, unwinding_on_signals
from .report import Report, markdown


def run_all(measurements: list[Measurement], is_trial: bool) -> None:
    """Goes on after a failure, so that an unattended run loses only the failed measurement."""
    with unwinding_on_signals():
        # A broken template should end the run at its start.
        page.generate()
        for measurement in measurements:
            check_options(measurement)
            if not is_trial and (flaws := flaws_of_setup(measurement)):
                sys.exit(f"error: {flaws[0]}")
            measurement.prepare()
    lines, failed = [], []
    for measurement in measurements:
        began = time.monotonic()
        say(f"the measurement {measurement.NAME} begins")
        try:
            run(measurement, is_trial)
        except Interrupted:
            raise
        except SystemExit as failure:
            print(failure, file=sys.stderr)
            failed.append(measurement.NAME)
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            failed.append(measurement.NAME)
        verdict = "FAILED" if measurement.NAME in failed else "ok"
        lines.append(f"{measurement.NAME:<20}{(time.monotonic() - began) / 60:6.1f} min   {verdict}")
    print("", *lines, sep="\n", file=sys.stderr)
    if failed:
        hint = "" if is_trial else "; --resume runs only those that are not recorded"
        sys.exit(f"error: these measurements have failed: {', '.join(failed)}{hint}")


def run(measurement: Measurement, is_trial: bool = False) -> None:
    """A trial records nothing. It therefore accepts an unoptimised program, and a folder in memory."""
    with unwinding_on_signals():
        check_options(measurement)
        flaws = flaws_of_setup(measurement)
        if flaws and not is_trial:
            sys.exit(f"error: {flaws[0]}")
        objections = flaws + objections_to_recording(measurement)
        for objection in objections:
            say(f"this run is a trial, and records nothing: {objection}")
        host = machine.description(measurement.dir)
        commit = machine.commit()
        origin = None if is_trial or objections else origin_of(measurement)
        report = Report()
        try:
            measurement.measure(report)
        finally:
            heading = f"Measured in a clone at commit {commit}. The machine has {host}."
            print(markdown([heading, *(report.details or [*report.method, *report.figures])]), flush=True)
        if origin and report.objections:
            sys.exit(f"error: this run records nothing: {'; '.join(report.objections)}")
        for objection in report.objections:
            say(f"warning: {objection}")
        # A measurement may have left out a part that this machine cannot run.
        if origin and not objections_to_recording(measurement):
            record(measurement, report, origin, commit)
        elif is_rehearsal(measurement):
            page.require_headlines(measurement.NAME, report.headlines)


def is_rehearsal(measurement: Measurement) -> bool:
    """Whether the run must reach every published figure. The older scripts can leave out parts."""
    changed = measurement.changed_options()
    return all(getattr(measurement, name) == measurement.REHEARSAL.get(name) for name in changed)


def run_leniently(measurement: Measurement) -> None:
    """Turns a run with a flawed set-up into a trial, because a released script has accepted such a set-up."""
    with unwinding_on_signals():
        check_options(measurement)
        run(measurement, is_trial=bool(flaws_of_setup(measurement)))


def check_options(measurement: Measurement) -> None:
    port_max = 65535 - measurement.PORT_COUNT
    if not 1024 <= measurement.base_port <= port_max:
        sys.exit(f"error: --base-port is {measurement.base_port}: expected 1024 to {port_max}")
    if not measurement.dir.is_dir():
        sys.exit(f"error: --dir: {measurement.dir} is not a folder")


def flaws_of_setup(measurement: Measurement) -> list[str]:
    flaws = []
    if machine.file_system(measurement.dir) in ("tmpfs", "ramfs"):
        flaws.append(f"{measurement.dir} is in memory, where a sync costs nothing: choose a folder on a disk")
    measured = [measurement.ledgermq] if measurement.measures_ledgermq() else []
    # A slow build of the last release would flatter every ratio.
    measured += [measurement.released] if measurement.released else []
    for program in measured:
        if not programs.is_optimised(program):
            flaws.append(f"{program} is not a release build: build it with `cargo build --release`")
    return flaws


def objections_to_recording(measurement: Measurement) -> list[str]:
    objections = []
    if changed := measurement.changed_options():
        objections.append(f"the published method has other values for {', '.join(changed)}")
    if measurement.program and not measurement.profile:
        objections.append("the program's build profile is unknown: name it with `scripts/measure.py --profile`")
    return objections


def origin_of(measurement: Measurement) -> entries.Origin:
    profile = measurement.profile or programs.current_profile()
    return entries.Origin(
        program=f"LedgerMQ {programs.version(measurement.ledgermq)}",
        sha256=programs.checksum(measurement.ledgermq),
        profile=f"`{profile}`" if profile.isidentifier() else profile,
        machine=machine.description(measurement.dir),
    )


def is_recorded(measurement: Measurement) -> bool:
    """Whether the result file has this measurement from the same program and machine."""
    entry = entries.read().get(measurement.NAME)
    return entry is not None and entry["origin"] == origin_of(measurement)


def record(measurement: Measurement, report: Report, origin: entries.Origin, commit: str) -> None:
    if origin != origin_of(measurement):
        sys.exit(f"error: {measurement.ledgermq} has changed during the measurement: measure a copy with --program")
    entry = entries.Entry(
        origin=origin, commit=commit, headlines=report.headlines, method=report.method, figures=report.figures
    )
    if report.chart:
        entry["chart"] = report.chart
    entries.replace(measurement.NAME, entry)
    say(f"the entry {measurement.NAME} of {entries.FILE} is replaced")
    page.write()


def parser(description: str | None) -> argparse.ArgumentParser:
    """Returns a parser that leaves out absent options, so that the measurement's own defaults apply."""
    return argparse.ArgumentParser(
        description=description,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        argument_default=argparse.SUPPRESS,
    )


def at_least(least: float, kind: Callable[[str], float]) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not least <= kind(text) < math.inf:
            raise argparse.ArgumentTypeError(f"{text} is not a number of at least {least}")
        return kind(text)

    return number
