"""Writes a run as Markdown: its figures, their ratios and the method."""

import statistics

from ..report import Block, Table, markdown, median_and_range, number, table
from .results import (
    BACKLOG_MESSAGES,
    BACKLOG_TOPICS,
    BODY_BYTES,
    CATCH_UP,
    DELIVERY,
    DELIVERY_CASES,
    KEEP_UP_SHARE,
    REPLICAS,
    STEAL_PERCENT_MAX,
    TIE_SHARE,
    TRIES_MAX,
    Figure,
    Result,
    Run,
    Turn,
    delivery_case,
    fastest_step,
    is_disturbed,
    is_tie,
    keeps_up,
    median,
    sustained_steps,
    title,
)

PEERS = ("rocketmq", "kafka", "nats")

HEADINGS = {
    "64x1": "64 × 1: 64 synchronous senders",
    "1x1": "1 × 1: one send at a time",
    "16x32": "16 × 32: 16 senders of batches of 32",
}

CONSUMERS = {"rocketmq": "Remoting", "grpc": "gRPC", "kafka": "its own", "nats": "its own"}

CONSUMER_METHODS = {
    DELIVERY: """
- A delivery counts from the message's due time to the consumer's listener. Each consumer has its client's defaults,
  and is a push consumer where the client has one. RocketMQ serves gRPC through one proxy in cluster mode.
- A preloaded library makes the syncs longer, as on a cloud's network disk. It cannot slow NATS, which is a Go program.""",
    CATCH_UP: f"""
- For a catch-up, {BACKLOG_TOPICS} topics of one queue get {BACKLOG_MESSAGES:,} single messages each, in turn. Newer messages of another
  topic follow. All share one log, except in Kafka. The files then leave the page cache, and a new consumer reads
  one topic. Its first quarter is not timed, because clients fetch ahead.""",
}

# Follows each figure whose median turn the host has disturbed.
MARK = " †"
FOOTNOTE = "† A busy host took processor time from this system, so the figure is probably worse than the system can do."

COLUMNS: dict[Figure, str] = {
    "per_second": "Messages/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "server_us": "Server µs",
    "client_us": "Client µs",
    "steal_percent": "Steal %",
}


def in_full(run: Run) -> list[Block]:
    loads = [load for load in HEADINGS if load in run["plan"]["loads"]]
    parts = limits_of_machine(run)
    for load in loads:
        parts += [f"## {HEADINGS[load]}", load_table(run, load)]
    if loads and "ledgermq" in run["systems"]:
        parts += ratios(run, loads)
    if any(result["ladder"] for result in run["systems"].values()):
        parts += ["## Latency over rate", ladder_table(run)]
    for heading, cells in further_tables(run).items():
        parts += [f"## {heading}", cells]
    return [*with_footnote(parts), "## Systems", systems_table(run), "## Method", method(run)]


def for_the_manual(run: Run) -> list[Block]:
    parts = [*limits_of_machine(run), systems_table(run)]
    for load in (load for load in HEADINGS if load in run["plan"]["loads"]):
        parts += [f"**{HEADINGS[load]}**", load_table(run, load)]
    for heading, cells in further_tables(run).items():
        parts += [f"**{heading}**", cells]
    return with_footnote(parts)


def with_footnote(parts: list[Block]) -> list[Block]:
    return [*parts, FOOTNOTE] if MARK in markdown(parts) else parts


def headlines(run: Run) -> dict[str, str]:
    """Returns the medians that the README and the short page cite, by names such as `kafka.64x1`."""
    figures = {}
    for key in ("ledgermq", *PEERS):
        if not (result := run["systems"].get(key)):
            continue
        figures[key] = title(result)
        rates = result["loads"] | {"highest": fastest_step(result)}
        figures |= {
            f"{key}.{load}": number(median(turns, "per_second")) + mark(turns) for load, turns in rates.items() if turns
        }
        # The first protocol is the system's usual one.
        for cases in list(result.get("deliveries", {}).values())[:1]:
            figures[f"{key}.delivery"] = percentiles(cases[delivery_case(*DELIVERY_CASES[0])])
        if reads := result.get("catch_up"):
            figures[f"{key}.catch-up"] = number(statistics.median(turn["per_second"] for turn in reads))
    if run["limits"]:
        figures["sync"] = str(run["limits"]["sync_4_kib_us"])
    figures["footnote"] = FOOTNOTE if any(MARK in figure for figure in figures.values()) else ""
    figures["disturbed-points"] = disturbed_points(run)
    return figures


def disturbed_points(run: Run) -> str:
    """Names the chart's points whose median turn the host has disturbed."""
    named = []
    for result in run["systems"].values():
        if rates := [f"{rate:,}/s" for rate, turns in sustained_steps(result).items() if is_disturbed(turns)]:
            named.append(f"{result['name']} at {', '.join(rates)}")
    return f"A busy host has raised these points: {'; '.join(named)}." if named else ""


def mark(turns: list[Turn]) -> str:
    return MARK if is_disturbed(turns) else ""


def further_tables(run: Run) -> dict[str, Table]:
    """Returns, by their headings, those further tables for which the run has figures."""
    tables = {
        "The highest sustained rate of single sends": highest_rates_table(run),
        "From send to consumer, p50 / p99 in ms": delivery_table(run),
        f"Catch-up on one topic of {BACKLOG_TOPICS}": catch_up_table(run),
    }
    return {heading: cells for heading, cells in tables.items() if cells["rows"]}


def origin(run: Run) -> str:
    return f"Measured on {run['date']}, in a clone at commit {run['commit']}. The machine has {run['machine']}."


def limits_of_machine(run: Run) -> list[Block]:
    lines: list[Block] = []
    if limits := run["limits"]:
        lines.append(
            f"A write and sync of 4 KiB took {limits['sync_4_kib_us']} µs, and a loopback round trip "
            f"{limits['round_trip_us']} µs. The disk took {limits['disk_mb_per_second']:.0f} MB/s in synced writes of 1 MiB."
        )
    return lines


def load_table(run: Run, load: str) -> Table:
    rows = []
    rates = {key: [turn["per_second"] for turn in it["loads"][load]] for key, it in run["systems"].items()}
    for key, result in run["systems"].items():
        turns = result["loads"][load]
        rate, *others = (with_range(turns, figure) for figure in COLUMNS)
        jit = f"{median(turns, 'jit_percent'):.0f}"
        rows.append([title(result), rate, verdict(rates, key), *others, jit, failed(turns)])
    rate_column, *other_columns = COLUMNS.values()
    return table(["System"], [rate_column, "LedgerMQ has", *other_columns, "JIT %", "Failed"], rows)


def verdict(rates: dict[str, list[float]], key: str) -> str:
    """Compares LedgerMQ's turns with those of another system."""
    if key == "ledgermq" or "ledgermq" not in rates or not statistics.median(rates[key]):
        return ""
    if is_tie(rates["ledgermq"], rates[key]):
        return "a tie"
    return f"{statistics.median(rates['ledgermq']) / statistics.median(rates[key]):#.2g} ×".replace(". ", " ")


def highest_rates_table(run: Run) -> Table:
    steps = {key: turns for key, result in run["systems"].items() if (turns := fastest_step(result))}
    rates = {key: [turn["per_second"] for turn in turns] for key, turns in steps.items()}
    rows = []
    for key, turns in steps.items():
        figures = [median_and_range(rates[key]) + mark(turns), verdict(rates, key), number(median(turns, "server_us"))]
        rows.append([title(run["systems"][key]), *figures])
    return table(["System"], ["Messages/s", "LedgerMQ has", "Server µs"], rows)


def delivery_table(run: Run) -> Table:
    cases = [delivery_case(*case) for case in DELIVERY_CASES]
    rows = []
    for result in run["systems"].values():
        for driver, turns in result.get("deliveries", {}).items():
            cells = [percentiles(turns[case]) if case in turns else "-" for case in cases]
            all_turns = [turn for case in turns.values() for turn in case]
            rows.append([title(result), CONSUMERS[driver], *cells, failed(all_turns)])
    return table(["System", "Protocol"], [*cases, "Failed"], rows)


def catch_up_table(run: Run) -> Table:
    measured = {key: result for key, result in run["systems"].items() if result.get("catch_up")}
    rates = {key: [turn["per_second"] for turn in result["catch_up"]] for key, result in measured.items()}
    rows = []
    for key, result in measured.items():
        read = median_and_range([turn["disk_bytes_per_byte"] for turn in result["catch_up"]])
        rows.append([title(result), median_and_range(rates[key]), verdict(rates, key), read])
    return table(["System"], ["Messages/s", "LedgerMQ has", "Disk bytes per delivered byte"], rows)


def ladder_table(run: Run) -> Table:
    rows = []
    for result in run["systems"].values():
        for rate, turns in result["ladder"].items():
            figures = [with_range(turns, figure) for figure in COLUMNS]
            remark = "" if keeps_up(turns, int(rate)) else ", too high"
            rows.append([title(result), f"{int(rate):,}{remark}", *figures, failed(turns)])
    return table(["System"], ["Offered/s", *COLUMNS.values(), "Failed"], rows)


def ratios(run: Run, loads: list[str]) -> list[Block]:
    """Divides LedgerMQ's medians by those of each other system, and by the disk's limit."""
    ours = run["systems"]["ledgermq"]
    others = {key: result for key, result in run["systems"].items() if key != "ledgermq"}

    def ratio(other: Result, load: str, figure: Figure) -> str:
        theirs = median(other["loads"][load], figure)
        return f"{median(ours['loads'][load], figure) / theirs:#.3g}" if theirs else "-"

    parts: list[Block] = []
    if others:
        figures: dict[Figure, str] = {"per_second": "rate", "server_us": "server time"}
        columns = [f"{load.replace('x', ' × ')}: {name}" for load in loads for name in figures.values()]
        rows = [
            [title(other), *(ratio(other, load, figure) for load in loads for figure in figures)]
            for other in others.values()
        ]
        parts.append(table(["LedgerMQ divided by"], columns, rows))
    facts = []
    peers = [others[key] for key in PEERS if key in others]
    for load in loads if peers else []:
        fastest = max(peers, key=lambda peer: median(peer["loads"][load], "per_second"))
        times = ratio(fastest, load, "per_second")
        facts.append(
            f"- {load.replace('x', ' × ')}: LedgerMQ has {times} times the rate of the fastest peer, {fastest['name']}."
        )
    if run["limits"] and "16x32" in loads:
        written_mb = median(ours["loads"]["16x32"], "per_second") * ours["log_bytes_per_message"] * REPLICAS / 1e6
        share = 100 * written_mb / run["limits"]["disk_mb_per_second"]
        facts.append(
            f"- 16 × 32: LedgerMQ's replicas write {written_mb:.0f} MB/s of log, {share:.0f} % of the disk's limit."
        )
    parts += ["\n".join(facts)] if facts else []
    return ["## Ratios", *parts] if parts else []


def systems_table(run: Run) -> Table:
    rows = [
        [title(result), result["client"], result["setup"], result["acknowledgement"], f"{result['warm_up_failed']:,}"]
        for result in run["systems"].values()
    ]
    return table(["System", "Java client", "Set-up", "An acknowledgement means"], ["Failed in warm-up"], rows)


def method(run: Run) -> str:
    plan = run["plan"]
    return f"""\
- One machine runs the {REPLICAS} replicas of a system and the client. Bodies have {BODY_BYTES:,} random bytes.
- The systems run one after the other. The LedgerMQ programs and the bare servers stay up together, and
  alternate their turns.
- LedgerMQ is measured after retention has started, so its disk use is bounded and its logs reuse their
  segments. That favours it: a growing log writes each byte twice. The other systems keep all messages.
- Each load has {plan["warm_up_s"]:g} s of warm-up, which alternating systems share. Before their first sends,
  RocketMQ and Kafka get {plan["jvm_warm_up_s"]:g} s more, and the other systems a quarter of that for their clients.
- The disk's limit is that of one writer. Several logs that sync at the same time can exceed it.
- A figure is the median of {plan["turns"]} turns of {plan["window_s"]:g} s, with the range in brackets. A turn of the ladder is half as long.
- A batch is one call of RocketMQ's client. The clients of Kafka and NATS start 32 sends, and wait for all.
  A latency covers the whole batch.
- The ladder sends single messages asynchronously, and counts each latency from the message's due time.
  A rate is too high if the system acknowledges less than {100 * KEEP_UP_SHARE:.0f} % of it, or fails sends in most turns.
  The system then leaves the ladder. Its highest sustained rate is the most that it acknowledges at a step without such failures.
- Two rates are a tie if the ranges of their turns overlap, or if their medians differ by less than {100 * TIE_SHARE:.0f} %.
- Server µs is the processor time of all nodes and name servers per message. Client µs is that of the Java client.
  Neither includes the JIT compilers. JIT % is the compilers' share of the servers' time.
- Steal % is the share of a turn in which the virtual processors waited for their host. A turn with more
  than {STEAL_PERCENT_MAX} % is taken again, up to {TRIES_MAX} times in all. Compare two systems only if their shares are similar.
- Failed counts the messages without an acknowledgement, in all turns. Only Kafka's client retries, as its
  default idempotence requires.""" + "".join(text for load, text in CONSUMER_METHODS.items() if load in plan["loads"])


def with_range(turns: list[Turn], figure: Figure) -> str:
    return median_and_range([turn[figure] for turn in turns])


def percentiles(turns: list[Turn]) -> str:
    return f"{number(median(turns, 'p50_ms'))} / {number(median(turns, 'p99_ms'))}{mark(turns)}"


def failed(turns: list[Turn]) -> str:
    return f"{sum(turn['failed'] for turn in turns):,}"
