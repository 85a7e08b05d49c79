"""Keeps the result file, which has the latest figures of each measurement and their origin."""

import json
import sys
from pathlib import Path
from typing import NotRequired, TypedDict

from clusters import REPO

from . import programs
from .chart import Chart
from .report import Block

FILE = REPO / "docs/performance.json"


class Origin(TypedDict):
    """What was measured, and where."""

    program: str
    # Older entries lack the program's checksum.
    sha256: NotRequired[str]
    profile: str
    machine: str


class Entry(TypedDict):
    origin: Origin
    # The commit of the measuring clone, if it is known. The pages leave it out.
    commit: NotRequired[str]
    headlines: dict[str, str]
    method: list[str]
    figures: list[Block]
    chart: NotRequired[Chart]


def read() -> dict[str, Entry]:
    return dict(json.loads(FILE.read_text(encoding="utf-8")))


def replace(name: str, entry: Entry) -> None:
    FILE.write_text(compact_json(read() | {name: entry}) + "\n", encoding="utf-8")


def shared_origin(entries: dict[str, Entry]) -> Origin | None:
    """Returns the origin of all entries, if they have the same. Only a checksum tells two builds apart."""
    first, *others = (entry["origin"] for entry in entries.values())
    return first if "sha256" in first and all(other == first for other in others) else None


def check_one_run(names: list[str], program: Path | None) -> None:
    """Exits unless each measurement has an entry, and all entries are of one packaged program and one machine."""
    entries = read()
    mending = "run `scripts/measure.py --resume` with the final program"
    if missing := [name for name in names if name not in entries]:
        sys.exit(f"error: {FILE.name} lacks these measurements: {', '.join(missing)}; {mending}")
    if not (origin := shared_origin(entries)):
        lines = [f"  {name}: {describe(entry['origin'])}" for name, entry in entries.items()]
        sys.exit("\n".join([f"error: the entries of {FILE.name} are not of one run: {mending}", *lines]))
    if origin["profile"] != f"`{programs.PROFILE}`":
        sys.exit(f"error: the measured profile is {origin['profile']}, but users get `{programs.PROFILE}`: {mending}")
    if program and programs.checksum(program) != origin["sha256"]:
        sys.exit(f"error: the figures are of another program than {program}: {mending}")


def describe(origin: Origin) -> str:
    checksum = f", whose SHA-256 begins with {origin['sha256'][:12]}" if "sha256" in origin else ""
    return f"Program: {origin['program']}{checksum}. Build profile: {origin['profile']}. Machine: {origin['machine']}."


def compact_json(value: object, indent: str = "") -> str:
    """Gives each table row and each paragraph one line, so that a diff shows what a run has changed."""
    flat = json.dumps(value, ensure_ascii=False)
    inner = indent + "  "
    if isinstance(value, dict):
        members = [f"{inner}{json.dumps(key)}: {compact_json(item, inner)}" for key, item in value.items()]
        return "{\n" + ",\n".join(members) + f"\n{indent}}}"
    if isinstance(value, list) and len(flat) > 160:
        return "[\n" + ",\n".join(inner + compact_json(item, inner) for item in value) + f"\n{indent}]"
    return flat
