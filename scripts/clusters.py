"""Steers running clusters, for scripts/measure.py and scripts/alerts-test.py. Their callers start the servers."""

import json
import os
import re
import signal
import socket
import struct
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

REPO = Path(__file__).resolve().parent.parent
PATIENCE_S = 120
QUEUES = 8

# The kernel kills a process with this prefix when its parent ends.
TIED = ["setpriv", "--pdeathsig", "KILL", "--"]

# The topic that every broker has from its start.
DEFAULT_TOPIC = "TBW102"

CREATE_TOPIC, GET_ROUTE, CREATE_CONSUMER_GROUP, GET_TOPIC = 17, 105, 200, 351


def request(address: str, code: int, fields: Mapping[str, object], body: bytes = b"") -> tuple[int, bytes]:
    """Sends one Remoting request, and returns the code and body of the answer."""
    texts = {name: str(value) for name, value in fields.items()}
    command = {"code": code, "language": "OTHER", "version": 0, "opaque": 1, "flag": 0, "extFields": texts}
    header = json.dumps(command).encode()
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=3) as sock:
        sock.sendall(struct.pack(">II", 4 + len(header) + len(body), len(header)) + header + body)
        stream = sock.makefile("rb")
        (length,) = struct.unpack(">I", stream.read(4))
        head_len = struct.unpack(">I", stream.read(4))[0] & 0xFFFFFF
        head = json.loads(stream.read(head_len))
        return head["code"], stream.read(length - 4 - head_len)


def members(namesrv: str, topic: str) -> dict[str, dict[str, str]]:
    """Returns, for each broker name in a topic's route, the addresses by broker id."""
    code, body = request(namesrv, GET_ROUTE, {"topic": topic})
    if code != 0:
        return {}
    text = re.sub(r"([{,])(\d+):", r'\1"\2":', body.decode())
    return {broker["brokerName"]: broker["brokerAddrs"] for broker in json.loads(text)["brokerDatas"]}


def leaders(namesrv: str, topic: str) -> dict[str, str]:
    """Returns the leader's address (broker id 0) for each broker name."""
    return {name: addresses["0"] for name, addresses in members(namesrv, topic).items() if "0" in addresses}


def until[T](what: str, check: Callable[[], T | None], patience_s: float = PATIENCE_S) -> T:
    """Polls `check` until its result is true, and returns that result. A network error counts as false."""
    deadline = time.monotonic() + patience_s
    while time.monotonic() < deadline:
        try:
            if found := check():
                return found
        except OSError, struct.error, KeyError, ValueError:
            pass
        time.sleep(0.1)
    sys.exit(f"error: {what} did not happen within {patience_s} s")


def ask_leader(namesrv: str, broker_name: str, code: int, fields: Mapping[str, object], body: bytes = b"") -> None:
    """Repeats a request until the leader of a broker name accepts the request."""
    until(
        f"request {code} to {broker_name}",
        lambda: request(leaders(namesrv, DEFAULT_TOPIC)[broker_name], code, fields, body)[0] == 0,
    )


def create_topic(namesrv: str, broker_name: str, topic: str, count: int = QUEUES) -> None:
    """Creates `count` queues of a topic on one broker name, and waits until the topic's route shows that broker name."""
    queues = {"readQueueNums": count, "writeQueueNums": count, "perm": 6}
    required = {"defaultTopic": DEFAULT_TOPIC, "topicFilterType": "SINGLE_TAG", "topicSysFlag": 0, "order": False}
    ask_leader(namesrv, broker_name, CREATE_TOPIC, {"topic": topic, **queues, **required})
    until(f"the route of {topic}", lambda: broker_name in leaders(namesrv, topic))


def await_topic_on_followers(namesrv: str, topic: str) -> None:
    """Waits until all members know a topic. RocketMQ's followers copy topics only every ten seconds."""

    def is_known() -> bool:
        addresses = [address for group in members(namesrv, DEFAULT_TOPIC).values() for address in group.values()]
        return all(request(address, GET_TOPIC, {"topic": topic})[0] == 0 for address in addresses)

    until(f"the copying of {topic} to all members", is_known)


def create_consumer_group(namesrv: str, broker_name: str, group: str) -> None:
    ask_leader(namesrv, broker_name, CREATE_CONSUMER_GROUP, {}, json.dumps({"groupName": group}).encode())


def all_listen(addresses: list[str]) -> bool:
    """Connects to each address. A closed port raises an error, which `until` takes as false."""
    for host, port in (address.rsplit(":", 1) for address in addresses):
        socket.create_connection((host, int(port)), timeout=3).close()
    return True


def kill_process(pid: int) -> None:
    # A node that is down has the pid 0, and a signal to that pid would hit this process group.
    if pid <= 0:
        raise RuntimeError("the node to kill is not running")
    os.kill(pid, signal.SIGKILL)


class LedgerMq:
    """Three nodes and a name server under `ledgermq dev`. The nodes are numbered from 1."""

    name = "LedgerMQ"

    def __init__(self, program: str, groups: int, folder: Path, namesrv: str, dev: subprocess.Popen[bytes]) -> None:
        self.program = program
        self.groups = groups
        self.dir = folder
        self.namesrv = namesrv
        self.dev = dev

    def cluster_file(self) -> Any:  # noqa: ANN401
        return until("the start of the cluster", lambda: json.loads((self.dir / "cluster.json").read_text()))

    def access_points(self) -> list[str]:
        return [node["grpc"] for node in self.cluster_file()["nodes"]]

    def pids(self) -> list[int]:
        file = self.cluster_file()
        return [*file["namesrv_pids"], *(node["pid"] for node in file["nodes"])]

    def node_pids(self) -> list[int]:
        return [node["pid"] for node in self.cluster_file()["nodes"]]

    def leaders(self) -> dict[str, str]:
        return leaders(self.namesrv, DEFAULT_TOPIC)

    def is_filling_segments(self) -> bool:
        """A new replica fills its next segment with zeros, which slows other writes down."""
        return any(self.dir.glob("**/log/spare-*.new"))

    def metric(self, series: str) -> dict[int, list[int]]:
        """Returns, for each node, the values of the series whose name and labels match a regular expression."""
        values = {}
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for node in self.cluster_file()["nodes"]:
            with direct.open(f"http://{node['http']}/metrics", timeout=PATIENCE_S) as page:
                values[node["id"]] = list(
                    map(int, re.findall(rf"^{series} (\d+)$", page.read().decode(), re.MULTILINE))
                )
        return values

    def calls(self, method: str) -> dict[int, int]:
        """Returns, for each node, how many calls of a gRPC method it has got from clients."""
        counts = self.metric(rf'ledgermq_grpc_calls_total{{.*call="{method}".*}}')
        return {node: sum(values) for node, values in counts.items()}

    def bench(self, *words: str) -> Any:  # noqa: ANN401
        """Runs `ledgermq bench` on this cluster, and returns its report. A text may hold several words."""
        line = " ".join(words)
        command = [self.program, "bench", *line.split(), "--json", "--dir", str(self.dir)]
        done = subprocess.run([*TIED, *command], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            sys.exit(f"error: `ledgermq bench {line}` has failed:\n{done.stderr}")
        return json.loads(done.stdout)

    def bench_window(self, *words: str) -> Any:  # noqa: ANN401
        """Runs a bench without measuring the machine's limits, and returns the window of its last row."""
        return self.bench(*words, "--no-limits")["rows"][-1]["windows"][0]

    def node_of(self, address: str) -> int:
        return next(int(node["id"]) for node in self.cluster_file()["nodes"] if address in node["groups"].values())

    def kill(self, node: int) -> None:
        kill_process(next(entry["pid"] for entry in self.cluster_file()["nodes"] if entry["id"] == node))

    def restart(self, node: int) -> None:
        command = [self.program, "dev", "restart-node", "--dir", str(self.dir), str(node)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def transfer_leadership(self, broker_name: str, node: int) -> None:
        """Makes a node the leader of a broker name. A node that is still catching up is asked again."""
        command = [self.program, "admin", "-n", self.namesrv, "raft", "transfer", str(node), "-g", broker_name]

        def leads() -> bool:
            if self.node_of(self.leaders()[broker_name]) == node:
                return True
            subprocess.run(command, check=False, capture_output=True)
            return False

        until(f"the transfer to node {node}", leads)

    def spread_leaders(self) -> None:
        """Makes the preferred leaders lead. A gRPC route lists them first."""
        for number, name in enumerate(sorted(self.leaders())):
            self.transfer_leadership(name, 1 + number % 3)

    def stop(self) -> None:
        self.dev.send_signal(signal.SIGINT)
        self.dev.wait(60)
