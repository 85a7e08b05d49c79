"""Writes a run as Markdown: its figures, their ratios and the method."""

from ..report import Block, Table, median_and_range, table
from .results import BODY_BYTES, KEEP_UP_SHARE, REPLICAS, Figure, Result, Run, Turn, keeps_up, median, title

PEERS = ("rocketmq", "kafka", "nats")

HEADINGS = {
    "64x1": "64 × 1: 64 synchronous senders",
    "1x1": "1 × 1: one send at a time",
    "16x32": "16 × 32: 16 senders of batches of 32",
}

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
    return [*parts, "## Systems", systems_table(run), "## Method", method(run)]


def for_the_manual(run: Run) -> list[Block]:
    parts = [*limits_of_machine(run), systems_table(run)]
    for load in (load for load in HEADINGS if load in run["plan"]["loads"]):
        parts += [f"**{HEADINGS[load]}**", load_table(run, load)]
    return [*parts, "![The p50 and p99 of single sends over the rate, for each system](docs/latency.svg)"]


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
    for result in run["systems"].values():
        turns = result["loads"][load]
        figures = [with_range(turns, figure) for figure in COLUMNS]
        jit = f"{median(turns, 'jit_percent'):.0f}"
        rows.append([title(result), result["acknowledges_from"], *figures, jit, failed(turns)])
    return table(["System", "Acknowledges from"], [*COLUMNS.values(), "JIT %", "Failed"], rows)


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
- Each load has {plan["warm_up_s"]:g} s of warm-up, which alternating systems share. Before their first load,
  RocketMQ and Kafka get {plan["jvm_warm_up_s"]:g} s more, and the other systems a quarter of that for their clients.
- The disk's limit is that of one writer. Several logs that sync at the same time can exceed it.
- A figure is the median of {plan["turns"]} turns of {plan["window_s"]:g} s, with the range in brackets. A turn of the ladder is half as long.
- A batch is one call of RocketMQ's client. The clients of Kafka and NATS start 32 sends, and wait for all.
  A latency covers the whole batch.
- The ladder sends single messages asynchronously, and counts each latency from the message's due time.
  A rate is too high if the system acknowledges less than {100 * KEEP_UP_SHARE:.0f} % of it, or fails sends in most turns.
  The system then leaves the ladder.
- Server µs is the processor time of all nodes and name servers per message. Client µs is that of the Java client.
  Neither includes the JIT compilers. JIT % is the compilers' share of the servers' time.
- Steal % is the share of a turn in which the virtual processors waited for their host. Compare two systems
  only if their shares are similar.
- Failed counts the messages without an acknowledgement, in all turns. Only Kafka's client retries, as its
  default idempotence requires."""


def with_range(turns: list[Turn], figure: Figure) -> str:
    return median_and_range([turn[figure] for turn in turns])


def failed(turns: list[Turn]) -> str:
    return f"{sum(turn['failed'] for turn in turns):,}"
