"""Configures the servers of Apache RocketMQ, and starts them in a lab."""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar

from clusters import REPO

from . import programs
from .disk import SlowSyncs
from .lab import HOST, Lab
from .measurement import Measurement
from .processes import FIXED_JIT, write_properties


def dledger_settings(home: Path, namesrv: str, peers: Mapping[int, str], node: int) -> dict[str, object]:
    """Returns the config of one RocketMQ broker. `peers` has the DLedger address of each node of the group."""
    return {
        "brokerName": "broker-a",
        "brokerIP1": peers[node].split(":")[0],
        "namesrvAddr": namesrv,
        "storePathRootDir": home / "store",
        "storePathCommitLog": home / "store/commitlog",
        "enableDLegerCommitLog": "true",
        "dLegerGroup": "broker-a",
        "dLegerPeers": ";".join(f"n{peer}-{address}" for peer, address in peers.items()),
        "dLegerSelfId": f"n{node}",
        # The value of RocketMQ's own example for DLedger.
        "sendMessageThreadPoolNums": 16,
    }


def start_server(
    lab: Lab[Measurement],
    home: Path,
    host: str,
    heap: str,
    main_class: str,
    *options: str,
    disk: SlowSyncs | None = None,
) -> subprocess.Popen[bytes]:
    """Starts a server that listens only on `host`, and writes only into `home`."""
    build = programs.rocketmq()
    jvm = ["java", f"-Xms{heap}", f"-Xmx{heap}", "-XX:+UseG1GC", FIXED_JIT, "-Djava.net.preferIPv4Stack=true"]
    jvm += [f"--add-opens=java.base/{it}=ALL-UNNAMED" for it in ("java.nio", "sun.nio.ch", "jdk.internal.ref")]
    jvm += [f"-Duser.home={home}", f"-Djava.io.tmpdir={home}", "-XX:-UsePerfData"]
    jvm += [f"-Drmq.logback.configurationFile={REPO / programs.ROCKETMQ_PROJECT}/logback.xml"]
    command = [*jvm, "-cp", f"{build}/lib/*", f"org.apache.rocketmq.{main_class}", *options]
    variables = {"ROCKETMQ_HOME": str(home), "LD_PRELOAD": str(build / "bind.so"), "BIND_ADDRESS": host}
    if disk:
        variables |= disk.variables | {"LD_PRELOAD": f"{variables['LD_PRELOAD']} {disk.variables['LD_PRELOAD']}"}
    return lab.spawn(command, home, variables)


def start_namesrv(lab: Lab[Measurement], home: Path, port: int) -> int:
    """Returns the pid."""
    config = write_properties(home / "config", {"listenPort": port})
    return start_server(lab, home, HOST, "256m", "namesrv.NamesrvStartup", "-c", config).pid


def start_broker(
    lab: Lab[Measurement], home: Path, heap: str, settings: Mapping[str, object], disk: SlowSyncs | None = None
) -> int:
    """Returns the pid."""
    config = write_properties(home / "config", settings)
    return start_server(lab, home, HOST, heap, "broker.BrokerStartup", "-c", config, disk=disk).pid


def start_proxy(lab: Lab[Measurement], home: Path, namesrv: str, grpc_port: int) -> int:
    """Starts a proxy in front of running brokers, and returns its pid. The proxy also takes the next port."""
    settings = {
        "proxyMode": "cluster",
        "namesrvAddr": namesrv,
        "rocketMQClusterName": "DefaultCluster",
        "grpcServerPort": grpc_port,
        "remotingListenPort": grpc_port + 1,
        "enablePrintJstack": False,
    }
    home.mkdir(parents=True)
    (home / "proxy.json").write_text(json.dumps(settings))
    return start_server(lab, home, HOST, "1g", "proxy.ProxyStartup", "-pc", str(home / "proxy.json")).pid


class RocketMqProxies:
    """Apache RocketMQ: a name server, and three proxies in local mode, each with a DLedger broker inside.

    Node N has the address 127.0.0.1N and RocketMQ's usual ports. Run this class only in a network
    namespace of its own, where those ports are free.
    """

    name = "RocketMQ"
    namesrv = "127.0.0.1:9876"
    HOSTS: ClassVar = {node: f"127.0.0.1{node}" for node in (1, 2, 3)}

    def __init__(self, lab: Lab[Measurement]) -> None:
        self.lab = lab
        self.folder = lab.folder / "rocketmq"
        self.namesrv_pid = start_namesrv(lab, self.folder / "namesrv", 9876)
        self.proxies: dict[int, subprocess.Popen[bytes]] = {}
        for node in self.HOSTS:
            self.configure(node)
            self.restart(node)

    def configure(self, node: int) -> None:
        home = self.folder / f"node-{node}"
        peers = {peer: f"{host}:40911" for peer, host in self.HOSTS.items()}
        write_properties(home / "broker.conf", dledger_settings(home, self.namesrv, peers, node))
        proxy = {
            "proxyMode": "local",
            "namesrvAddr": self.namesrv,
            "localServeAddr": self.HOSTS[node],
            "brokerConfigPath": str(home / "broker.conf"),
            # A thread dump every minute would raise the proxy's latencies.
            "enablePrintJstack": False,
        }
        (home / "proxy.json").write_text(json.dumps(proxy))

    def access_points(self) -> list[str]:
        return [f"{host}:8081" for host in self.HOSTS.values()]

    def pids(self) -> list[int]:
        return [self.namesrv_pid, *(proxy.pid for proxy in self.proxies.values())]

    def node_of(self, address: str) -> int:
        return next(node for node, host in self.HOSTS.items() if address.startswith(f"{host}:"))

    def kill(self, node: int) -> None:
        self.proxies[node].kill()
        self.proxies[node].wait()

    def restart(self, node: int) -> None:
        home = self.folder / f"node-{node}"
        config = str(home / "proxy.json")
        self.proxies[node] = start_server(self.lab, home, self.HOSTS[node], "2g", "proxy.ProxyStartup", "-pc", config)
