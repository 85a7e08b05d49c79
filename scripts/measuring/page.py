"""Keeps the result file, and generates the manual's page and its chart from that file."""

import json
import re
import sys
from pathlib import Path
from typing import NotRequired, TypedDict

from clusters import REPO

from . import chart
from .report import Block, markdown

RESULTS = REPO / "docs/performance.json"
PAGE = REPO / "docs/performance.md"
PICTURE = REPO / "docs/latency.svg"

# A line such as `{shapes}` in the template stands for the entry of that name.
TEMPLATE = Path(__file__).with_name("page.template")
SLOT = re.compile(r"^\{([a-z-]+)\}\n\n", re.MULTILINE)


class Entry(TypedDict):
    """The latest figures of one measurement."""

    program: str
    profile: str
    machine: str
    # The commit of the measuring clone, if it is known. The page leaves it out.
    commit: NotRequired[str]
    method: list[str]
    figures: list[Block]
    chart: NotRequired[chart.Chart]


def read_results() -> dict[str, Entry]:
    return dict(json.loads(RESULTS.read_text(encoding="utf-8")))


def replace_entry(name: str, entry: Entry) -> None:
    RESULTS.write_text(compact_json(read_results() | {name: entry}) + "\n", encoding="utf-8")
    write()


def write() -> None:
    for file, text in generate().items():
        file.write_text(text, encoding="utf-8")


def check() -> None:
    for file, text in generate().items():
        if not file.exists() or file.read_text(encoding="utf-8") != text:
            sources = f"{RESULTS.relative_to(REPO)} and {TEMPLATE.relative_to(REPO)}"
            mending = "make your change there, and run `scripts/measure.py --write-page`"
            sys.exit(f"error: {file.relative_to(REPO)} is not what {sources} generate: {mending}")


def generate() -> dict[Path, str]:
    """Returns the text of each generated file."""
    results = read_results()
    template = TEMPLATE.read_text(encoding="utf-8")
    if unshown := set(results) - set(SLOT.findall(template)):
        sys.exit(f"error: the page would lack an entry: add the line {{{min(unshown)}}} to {TEMPLATE}")
    # A measurement that has never run has no entry.
    page = SLOT.sub(lambda slot: section(results[slot[1]]) if slot[1] in results else "", template)
    # The sources cite pages from the repository's root, as the lints demand.
    return {PAGE: page.replace("](docs/", "]("), PICTURE: chart.svg(results["sending"]["chart"])}


def section(entry: Entry) -> str:
    origin = f"*Program: {entry['program']}. Build profile: {entry['profile']}. Machine: {entry['machine']}.*"
    return markdown([*entry["method"], *entry["figures"], origin]) + "\n\n"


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
