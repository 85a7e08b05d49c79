"""The figures of one measurement, and their form in Markdown."""

import statistics
from dataclasses import dataclass, field
from typing import TypedDict

from .chart import Chart

Row = list[str]


class Table(TypedDict):
    text_columns: list[str]
    number_columns: list[str]
    rows: list[Row]


# A text is a paragraph of Markdown.
Block = str | Table


@dataclass
class Report:
    method: list[str] = field(default_factory=list)
    figures: list[Block] = field(default_factory=list)
    # The figures that the templates cite, by name.
    headlines: dict[str, str] = field(default_factory=dict)
    chart: Chart | None = None
    # If set, the terminal shows these blocks instead. Only they may have figures of an earlier release.
    details: list[Block] = field(default_factory=list)
    # The reasons that make the figures unfit for the manual.
    objections: list[str] = field(default_factory=list)

    def add_table(self, text_columns: list[str], number_columns: list[str]) -> list[Row]:
        """Adds an empty table to the figures, and returns its rows."""
        rows: list[Row] = []
        self.figures.append(table(text_columns, number_columns, rows))
        return rows


def table(text_columns: list[str], number_columns: list[str], rows: list[Row]) -> Table:
    return Table(text_columns=text_columns, number_columns=number_columns, rows=rows)


def markdown(blocks: list[Block]) -> str:
    return "\n\n".join(block if isinstance(block, str) else table_markdown(block) for block in blocks)


def table_markdown(cells: Table) -> str:
    rule = "|" + "---|" * len(cells["text_columns"]) + "---:|" * len(cells["number_columns"])
    head, *body = (
        f"| {' | '.join(row)} |" for row in [cells["text_columns"] + cells["number_columns"], *cells["rows"]]
    )
    return "\n".join([head, rule, *body])


def median_and_range(values: list[float]) -> str:
    spread = f" ({number(min(values))}–{number(max(values))})" if len(values) > 1 else ""
    return number(statistics.median(values)) + spread


def without_range(cell: str) -> str:
    return cell.split(" (")[0]


def seconds(value: float) -> str:
    """Shows a pause. The tenths of a long pause would be chance."""
    return f"{value:.{1 if value < 9.95 else 0}f}"


def number(value: float) -> str:
    """Shows at least three digits."""
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"
