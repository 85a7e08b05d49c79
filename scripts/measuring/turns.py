"""Compares cases that take turns."""

import statistics
from collections.abc import Callable, Iterator, Mapping

from . import machine
from .lab import Lab
from .measurement import Measurement
from .processes import Figures, say
from .report import Report, Row, median_and_range, without_range

TURNS = 5


def alternate[T](*cases: Callable[[], T], count: int = TURNS) -> list[list[T]]:
    """Returns the turns of each case. The order alternates, so that a drift of the machine favours no case."""
    turns: dict[Callable[[], T], list[T]] = {case: [] for case in cases}
    for number in range(count):
        for case in reversed(cases) if number % 2 else cases:
            turns[case].append(case())
    return list(turns.values())


def row(what: str, figure: str, case: list[Figures], base: list[Figures]) -> Row:
    both = [[turn[figure] for turn in turns] for turns in (case, base)]
    medians = [statistics.median(values) for values in both]
    return [what, figure, *map(median_and_range, both), f"{medians[0] / medians[1]:.2f}"]


def sides(rows: list[Row], places: Mapping[str, tuple[str, str]]) -> dict[str, str]:
    """Returns the medians of some rows as headlines. A place is a part of a row's title, and the row's figure."""
    headlines: dict[str, str] = {}
    for name, (words, figure) in places.items():
        # A run of some parts lacks the rows of the others.
        if cells := next((cells for cells in rows if words in cells[0] and cells[1] == figure), None):
            headlines |= {name: without_range(cells[2]), f"{name}.base": without_range(cells[3])}
    return headlines


def compare_in_parts[M: Measurement](
    options: M, parts: Mapping[str, Callable[[Lab[M]], Iterator[Row]]], report: Report
) -> list[Row]:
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
