"""Draws latency over rate as an SVG image, with one panel for p50 and one for p99."""

import math
from dataclasses import dataclass
from html import escape
from typing import Literal, TypedDict

Percentile = Literal["p50_ms", "p99_ms"]


class Series(TypedDict):
    """The latencies of one system, at each rate that the system has sustained."""

    title: str
    acknowledges_from: str
    rates: list[int]
    p50_ms: list[float]
    p99_ms: list[float]


# The series by the key of their pen.
Chart = dict[str, Series]


WIDTH, HEIGHT = 880, 440
TOP, BOTTOM = 36, 316
PANEL_WIDTH = 360
PANELS: list[tuple[Percentile, str, int]] = [
    ("p50_ms", "Median latency, ms", 50),
    ("p99_ms", "99th percentile, ms", 495),
]

# The image has no background, and cannot know the theme of its page. All colours are therefore of
# middle brightness, which shows on white and on black.
INK = "#747d89"


@dataclass
class Pen:
    colour: str
    # The shape of a point, around the origin. The shapes tell the lines apart without their colours.
    marker: str
    width: float = 1.8
    dashes: str = "none"


CIRCLE = "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0"
PENS = {
    "ledgermq": Pen("#e8590c", CIRCLE, width=3.2),
    "released": Pen("#b8860b", CIRCLE, dashes="5 4"),
    "rocketmq": Pen("#2f81f7", "M-3.5-3.5h7v7h-7z"),
    "kafka": Pen("#b455d6", "M0-5l4.5 8h-9z"),
    "nats": Pen("#1f9d55", "M0-5l5 5l-5 5l-5-5z"),
}


class Axis:
    """A logarithmic scale. Its ticks are 1, 2 and 5 times the powers of ten, and enclose all values."""

    def __init__(self, values: list[float], start: float, end: float) -> None:
        steps = [digit * 10.0**power for power in range(-3, 9) for digit in (1, 2, 5)]
        low = max(step for step in steps if step <= min(values))
        high = min(step for step in steps if step >= max(values) and step > low)
        self.ticks = [step for step in steps if low <= step <= high]
        self.start, self.end = start, end

    def position(self, value: float) -> float:
        share = math.log(value / self.ticks[0]) / math.log(self.ticks[-1] / self.ticks[0])
        return round(self.start + share * (self.end - self.start), 1)


def svg(systems: Chart) -> str:
    drawn = [point for series in systems.values() for figure, _, _ in PANELS for point in points(series, figure)]
    latencies = Axis([ms for _, ms in drawn], BOTTOM, TOP)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}"',
        f' role="img" font-family="sans-serif" font-size="13" fill="{INK}">',
        "<title>Latency of sends over their rate</title>",
    ]
    for figure, heading, left in PANELS:
        rates = Axis([rate for rate, _ in drawn], left, left + PANEL_WIDTH)
        parts += [text(left, TOP - 16, heading, 'font-size="15" font-weight="bold"'), *grid(rates, latencies)]
        # LedgerMQ's line is drawn last, so that no other line covers it.
        for key, series in reversed(systems.items()):
            places = [(rates.position(rate), latencies.position(ms)) for rate, ms in points(series, figure)]
            parts += line(PENS[key], places, places)
    note = "Three replicas, bodies of 1 KiB. Lower is better. A line ends at the last rate that its system sustained."
    return "\n".join([*parts, *legend(systems), text(20, HEIGHT - 10, note), "</svg>"]) + "\n"


def points(series: Series, figure: Percentile) -> list[tuple[float, float]]:
    return list(zip(series["rates"], series[figure], strict=True))


def grid(rates: Axis, latencies: Axis) -> list[str]:
    parts = [text((rates.start + rates.end) / 2, BOTTOM + 38, "Messages per second", 'text-anchor="middle"')]
    rules = ""
    for rate in rates.ticks:
        x = rates.position(rate)
        rules += f"M{x} {TOP}V{BOTTOM}"
        parts.append(text(x, BOTTOM + 19, f"{rate / 1000:g}k" if rate >= 1000 else f"{rate:g}", 'text-anchor="middle"'))
    for ms in latencies.ticks:
        y = latencies.position(ms)
        rules += f"M{rates.start} {y}H{rates.end}"
        parts.append(text(rates.start - 9, y + 4, f"{ms:g}", 'text-anchor="end"'))
    return [f'<path d="{rules}" fill="none" stroke="{INK}" stroke-opacity="0.25"/>', *parts]


def legend(systems: Chart) -> list[str]:
    parts = []
    x, y = 20, BOTTOM + 68
    for key, series in systems.items():
        name, remark = series["title"], f"acks from {series['acknowledges_from']}"
        parts += line(PENS[key], [(x, y), (x + 28, y)], [(x + 14, y)])
        parts += [text(x + 34, y + 4, name), text(x + 34, y + 20, remark, 'font-size="11"')]
        # An image cannot measure its text. These widths per letter suit the common fonts.
        x += 46 + round(max(7.2 * len(name), 5.8 * len(remark)))
    return parts


def line(pen: Pen, corners: list[tuple[float, float]], markers: list[tuple[float, float]]) -> list[str]:
    path = " ".join(f"{x},{y}" for x, y in corners)
    stroke = f'stroke="{pen.colour}" stroke-width="{pen.width}" stroke-dasharray="{pen.dashes}"'
    shapes = [f'<path transform="translate({x} {y})" d="{pen.marker}" fill="{pen.colour}"/>' for x, y in markers]
    return [f'<polyline points="{path}" fill="none" {stroke}/>', *shapes]


def text(x: float, y: float, words: str, attributes: str = "") -> str:
    return f'<text x="{x:g}" y="{y:g}" {attributes}>{escape(words)}</text>'
