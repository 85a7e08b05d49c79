"""Measures what the web console costs on a cluster with users and many topics and consumer groups."""

import base64
import hmac
import http.client
import json
import threading
import time
import tomllib
import urllib.parse
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import clusters

from .lab import Lab
from .measurement import Measurement
from .processes import memory_mib, say, watch_processor
from .report import Report, Row, median_and_range, number, without_range
from .turns import alternate

METHOD = """\
A cluster of three Raft groups has users, {count:,} topics and as many consumer groups. Each consumer group lags by
one message in a topic of its own. A browser is a thread that loads a page once a second, as the console's script
does. {teams} teams own equal shares of the names. Each figure is the median of {turns} turns, with its range.
The cases with and without browsers alternate."""

HEADLINES = {
    "memory": "The console's peak memory, MiB",
    "unwatched": "Idle servers with 0 browsers, processor ms/s",
    "watched": "Idle servers with 20 browsers, processor ms/s",
}

SEND_MESSAGE, CREATE_TOPICS, CREATE_CONSUMER_GROUPS, RESET_OFFSETS = 10, 18, 225, 91006
NAMES_PER_REQUEST = 250

PAGES = ["overview", "cluster", "topics", "topics?sort=messages", "topic?name=T7-7", "messages?topic=T7-7"]
PAGES += ["messages?find=K7", "message?topic=T7-7&id=K7", "groups", "groups?sort=behind", "group?name=G7-7", "waiting"]
PAGES += ["dead-letters?group=G7-7", "delayed", "transactions", "users", "user?name=admin", "drills"]
PAGES += ["clients", "settings", "quotas", "backups"]

# Team n owns the topics and consumer groups whose names begin with `T<n>-` and `G<n>-`.
TEAM_COUNT = 20
TEAM_PAGES = ["groups", "topics", "topic?name={topic}", "group?name={group}", "messages?topic={topic}"]
TEAM_PAGES += ["messages?find={key}", "message?topic={topic}&id={key}", "waiting", "dead-letters?group={group}"]
TEAM_PAGES += ["delayed", "transactions", "clients"]

# Half of the open browsers show each of these pages.
WATCHED = ["overview", "group?name=G7-7"]

# The console shares a loaded page for 2 s.
UNSHARED_PAUSE_S = 2.1


def topic_name(n: int) -> str:
    return f"T{n % TEAM_COUNT}-{n}"


def group_name(n: int) -> str:
    return f"G{n % TEAM_COUNT}-{n}"


@dataclass
class Console(Measurement):
    NAME = "console"
    REHEARSAL: ClassVar[dict[str, Any]] = {"count": 100, "turns": 1, "turn_s": 1}

    count: int = 10_000
    turns: int = 3
    # The console counts a large cluster only a few times a minute. A short turn would count by chance.
    turn_s: int = 40

    def measure(self, report: Report) -> None:
        report.method = [METHOD.format(count=self.count, turns=self.turns, teams=TEAM_COUNT)]
        rows = report.add_table(["Figure"], ["Median (range)"])
        with Lab(self) as lab:
            site = Site(lab.start(3, "--secure"))
            say("filling the cluster")
            site.fill(self.count)
            for part in (page_rows, team_rows, idle_rows):
                say(f"measuring {part.__name__.removesuffix('_rows')}")
                rows += part(site, self)
            rows.append(["The console's peak memory, MiB", number(site.console_peak_mib())])
        medians = {title: without_range(cell) for title, cell in rows}
        report.headlines = {name: medians[title] for name, title in HEADLINES.items()}


class Site:
    """A cluster with users, and its console."""

    def __init__(self, cluster: clusters.LedgerMq) -> None:
        self.cluster, self.file = cluster, cluster.cluster_file()
        self.login = tomllib.loads((cluster.dir / "credentials.toml").read_text())

    def ask(self, address: str, code: int, fields: Mapping[str, object], body: bytes) -> None:
        """Signs a request, and repeats it until the cluster accepts it."""
        signed = {name: str(value) for name, value in fields.items()} | {"AccessKey": self.login["user"]}
        content = "".join(signed[name] for name in sorted(signed)).encode() + body
        signed["Signature"] = base64.b64encode(hmac.digest(self.login["password"].encode(), content, "sha1")).decode()
        clusters.until(f"request {code}", lambda: clusters.request(address, code, signed, body)[0] == 0)

    def fill(self, count: int) -> None:
        # A follower passes most requests on, but only a leader resets offsets.
        nodes = self.file["nodes"]
        leaders = [node["groups"][name] for node, name in zip(nodes, sorted(nodes[0]["groups"]), strict=True)]
        for address in leaders:
            for first in range(0, count, NAMES_PER_REQUEST):
                numbers = range(first, min(first + NAMES_PER_REQUEST, count))
                topics = [
                    {"topicName": topic_name(n), "readQueueNums": 4, "writeQueueNums": 4, "perm": 6} for n in numbers
                ]
                self.ask(address, CREATE_TOPICS, {}, json.dumps({"topicConfigList": topics}).encode())
                groups = [{"groupName": group_name(n)} for n in numbers]
                self.ask(address, CREATE_CONSUMER_GROUPS, {}, json.dumps({"groupConfigList": groups}).encode())

        def start_lagging(n: int) -> None:
            reset = {"topic": topic_name(n), "group": group_name(n), "timeMs": 0, "dryRun": False}
            for address in leaders:
                self.ask(address, RESET_OFFSETS, {}, json.dumps(reset).encode())
            send = {
                "producerGroup": "bench",
                "topic": topic_name(n),
                "queueId": 0,
                "properties": f"UNIQ_KEY\x01K{n}\x02",
            }
            send |= {"defaultTopic": clusters.DEFAULT_TOPIC, "defaultTopicQueueNums": 4}
            send |= {"sysFlag": 0, "bornTimestamp": 1, "flag": 0}
            self.ask(leaders[n % len(leaders)], SEND_MESSAGE, send, b"x" * 1024)

        with ThreadPoolExecutor(32) as pool:
            list(pool.map(start_lagging, range(count)))

    def add_team(self, n: int) -> dict[str, str]:
        """Returns the login of a new user that owns the names of team `n`."""
        login, admin = {"user": f"team-{n}", "password": f"the password of team {n}"}, Browser(self)
        admin.act("user/create", {"name": login["user"], "password": login["password"]})
        for resource in (f"Topic:T{n}-*", f"Group:G{n}-*", f"Topic:%DLQ%G{n}-*"):
            admin.act("user/put-entry", {"name": login["user"], "allow": "true", "action": "All", "resource": resource})
        admin.sign_out()
        return login

    def console_peak_mib(self) -> float:
        dev = self.cluster.dev.pid
        children = [Path(f"/proc/{pid}") for pid in Path(f"/proc/{dev}/task/{dev}/children").read_text().split()]
        (console,) = [child for child in children if b"\0console\0" in (child / "cmdline").read_bytes()]
        return memory_mib(int(console.name), "VmHWM")


class Browser:
    """One session of a user, or else of the cluster's Super user."""

    def __init__(self, site: Site, login: Mapping[str, str] | None = None) -> None:
        login = login or site.login
        self.address = site.file["console"].removeprefix("http://")
        self.headers = {"Origin": site.file["console"]}
        form = urllib.parse.urlencode({"user": login["user"], "password": login["password"]})
        self.headers["Cookie"] = self.call("POST", "sign-in", 303, form)[0].split(";")[0]

    def call(self, method: str, path: str, status: int = 200, body: str | None = None) -> tuple[str, bytes]:
        """Returns the cookie and the body of the response."""
        connection = http.client.HTTPConnection(self.address, timeout=clusters.PATIENCE_S)
        connection.request(method, f"/{path}", body, self.headers)
        with connection.getresponse() as response:
            if response.status != status:
                raise OSError(f"/{path} has answered {response.status}: {response.read()[-600:]!r}")
            return response.getheader("Set-Cookie", ""), response.read()

    def act(self, path: str, fields: Mapping[str, str]) -> None:
        self.call("POST", f"{path}?confirm=true", 303, urllib.parse.urlencode(fields))

    def lagging_groups(self) -> int:
        return int(json.loads(self.call("GET", "api/v1/overview")[1])["consumers"]["known"]["lag"])

    def watch(self, path: str, stop: threading.Event) -> None:
        while not stop.wait(1):
            self.call("GET", path)

    def sign_out(self) -> None:
        self.call("POST", "sign-out", 303)


@contextmanager
def open_browsers(site: Site, count: int) -> Iterator[None]:
    """Keeps `count` pages open. Without a session, the console sends nothing."""
    browsers, stop = [Browser(site) for _ in range(count)], threading.Event()
    with ThreadPoolExecutor(max(count, 1)) as pool:
        watching = [pool.submit(it.watch, WATCHED[n % len(WATCHED)], stop) for n, it in enumerate(browsers)]
        try:
            yield
        finally:
            stop.set()
        for future in watching:
            future.result()
    for browser in browsers:
        browser.sign_out()


def page_rows(site: Site, options: Console) -> list[Row]:
    browser, times_ms = Browser(site), {path: list[float]() for path in PAGES}
    clusters.until("the count of all consumer groups", lambda: browser.lagging_groups() == options.count)
    for _ in range(options.turns):
        time.sleep(UNSHARED_PAUSE_S)
        for path, times in times_ms.items():
            began = time.monotonic()
            browser.call("GET", path)
            times.append(1000 * (time.monotonic() - began))
    browser.sign_out()
    return [[f"`/{path}`, ms", median_and_range(times)] for path, times in times_ms.items()]


def team_rows(site: Site, options: Console) -> list[Row]:
    """All teams are signed in, and each loads its next page a second after the last one."""
    browsers = [Browser(site, site.add_team(n)) for n in range(TEAM_COUNT)]
    times_ms = {path: list[float]() for path in TEAM_PAGES}

    def browse(n: int) -> None:
        time.sleep(n / TEAM_COUNT)
        for step in range(options.turns * len(TEAM_PAGES)):
            path, began = TEAM_PAGES[(n + step) % len(TEAM_PAGES)], time.monotonic()
            browsers[n].call("GET", path.format(topic=topic_name(n), group=group_name(n), key=f"K{n}"))
            times_ms[path].append(1000 * (time.monotonic() - began))
            time.sleep(1)
        browsers[n].sign_out()

    with ThreadPoolExecutor(TEAM_COUNT) as pool:
        list(pool.map(browse, range(TEAM_COUNT)))
    return [[f"`/{path}` of a team, ms", median_and_range(times)] for path, times in times_ms.items()]


def idle_rows(site: Site, options: Console) -> list[Row]:
    def cost_ms_per_s(browser_count: int) -> float:
        with open_browsers(site, browser_count):
            read_servers_s = watch_processor(site.cluster.pids())
            time.sleep(options.turn_s)
            return 1000 * read_servers_s() / options.turn_s

    counts = (0, 20)
    costs = alternate(*(partial(cost_ms_per_s, count) for count in counts), count=options.turns)
    return [[f"Idle servers with {n} browsers, processor ms/s", median_and_range(it)] for n, it in zip(counts, costs)]
