"""Compares cases that take turns."""

import statistics
from collections.abc import Callable, Iterator, Mapping
from typing import TypeVar

from . import machine
from .lab import Lab
from .measurement import Measurement
from .processes import Figures, say
from .report import Report, Row, median_and_range

TURNS = 5

T = TypeVar("T")
M = TypeVar("M", bound=Measurement)


def alternate(*cases: Callable[[], T], count: int = TURNS) -> list[list[T]]:
    """Returns the turns of each case. The order alternates, so that a drift of the machine favours no case."""
    turns: dict[Callable[[], T], list[T]] = {case: [] for case in cases}
    for number in range(count):
        for case in reversed(cases) if number % 2 else cases:
            turns[case].append(case())
    return list(turns.values())


def row(what: str, figure: str, case: list[Figures], base: list[Figures]) -> Row:
    sides = [[turn[figure] for turn in turns] for turns in (case, base)]
    medians = [statistics.median(values) for values in sides]
    return [what, figure, *map(median_and_range, sides), f"{medians[0] / medians[1]:.2f}"]


def compare_in_parts(options: M, parts: Mapping[str, Callable[[Lab[M]], Iterator[Row]]], report: Report) -> list[Row]:
    """Runs each part in a lab of its own, and adds one table to the report. Returns that table's rows."""
    rows = report.add_table(["Load: case, base", "Figure"], ["Case", "Base", "Ratio"])
    steals = []
    for name, part in parts.items():
        say(f"measuring {name}")
        read_steal = machine.watch_steal()
        with Lab(options) as lab:
            rows += part(lab)
        steals.append(f"{read_steal():.0f} % during `{name}`")
    report.figures.append(f"The host stole processor time: {', '.join(steals)}.")
    return rows
