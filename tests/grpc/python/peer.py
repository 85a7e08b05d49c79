"""Runs a test's commands on the official Python gRPC client. tests/src/grpc/peer.rs defines the commands."""

import asyncio
import itertools
import json
import os
import sys
import threading
from concurrent.futures import Future
from typing import Any

from rocketmq import (
    ClientConfiguration,
    ConsumeResult,
    Credentials,
    FilterExpression,
    Message,
    Producer,
    PushConsumer,
    SimpleConsumer,
    TransactionResolution,
)
from rocketmq.grpc_protocol import FilterType
from rocketmq.v5.client.connection import RpcClient

Json = dict[str, Any]

clients: dict[int, Producer | SimpleConsumer | PushConsumer] = {}
transactions: dict[int, Any] = {}
views: dict[int, Message] = {}
verdicts: dict[int, Future[str]] = {}
receipts = itertools.count(1)
output = threading.Lock()
starting = threading.Lock()


def write(line: Json) -> None:
    with output:
        print(json.dumps(line), flush=True)


def delivery(view: Message) -> Json:
    receipt = next(receipts)
    views[receipt] = view
    return {
        "receipt": receipt,
        "id": view.message_id,
        "topic": view.topic,
        "body": view.body.decode(),
        "tag": view.tag,
        "keys": list(view.keys),
        "properties": view.properties,
        "group": view.message_group,
        "attempt": view.delivery_attempt or 0,
    }


class Callbacks:
    """A push consumer's listener and a producer's transaction checker. Both leave the verdict to the test."""

    def __init__(self, client: int) -> None:
        self.client = client

    def ask(self, view: Message) -> str:
        message = delivery(view)
        verdict = verdicts[message["receipt"]] = Future()
        write({"client": self.client, "message": message})
        return verdict.result()

    def consume(self, view: Message) -> ConsumeResult:
        return ConsumeResult.SUCCESS if self.ask(view) == "yes" else ConsumeResult.FAILURE

    def check(self, view: Message) -> TransactionResolution:
        resolutions = {"yes": TransactionResolution.COMMIT, "no": TransactionResolution.ROLLBACK}
        return resolutions.get(self.ask(view), TransactionResolution.TRANSACTION_RESOLUTION_UNSPECIFIED)


def create(command: Json) -> Producer | SimpleConsumer | PushConsumer:
    credentials = Credentials(command.get("user"), command.get("password"))
    config = ClientConfiguration(command["endpoints"], credentials, request_timeout=command["timeout_ms"] // 1000)
    callbacks, tls = Callbacks(command["client"]), command["tls"]
    if command["op"] == "producer":
        return Producer(config, (command["topic"],), callbacks, tls_enable=tls)
    kind = FilterType.SQL if command["sql"] else FilterType.TAG
    subscription = {command["topic"]: FilterExpression(command["filter"], kind)}
    if command["op"] == "simple":
        poll_s = command["poll_ms"] // 1000
        return SimpleConsumer(config, command["group"], subscription, await_duration=poll_s, tls_enable=tls)
    return PushConsumer(config, command["group"], callbacks, subscription, tls_enable=tls)


def build(draft: Json) -> Message:
    message = Message()
    message.topic = draft["topic"]
    message.body = draft["body"].encode()
    for key in draft["keys"]:
        # Each assignment adds a key.
        message.keys = key
    for name, value in draft["properties"].items():
        message.add_property(name, value)
    if draft["tag"] is not None:
        message.tag = draft["tag"]
    if draft["group"] is not None:
        message.message_group = draft["group"]
    if draft["deliver_at_ms"] is not None:
        message.delivery_timestamp = draft["deliver_at_ms"] // 1000
    if draft["priority"] is not None:
        message.priority = draft["priority"]
    return message


def run(command: Json) -> Json | list[Json] | None:
    if command["op"] in ("producer", "simple", "push"):
        # A client whose start takes over a second writes its settings twice at once, and loses its stream.
        with starting:
            clients[command["client"]] = create(command)
            # If the route arrives quickly, this thread opens the telemetry stream. That fails without an event loop.
            asyncio.set_event_loop(RpcClient.get_channel_io_loop())
            clients[command["client"]].startup()
        return None
    client = clients[command["client"]]
    match command["op"]:
        case "close":
            client.shutdown()
        case "send" | "begin":
            transaction = None
            if command["op"] == "begin":
                transaction = transactions[command["transaction"]] = client.begin_transaction()
            receipt = client.send(build(command["message"]), transaction)
            return {"id": receipt.message_id, "handle": receipt.recall_handle}
        case "commit":
            transactions[command["transaction"]].commit()
        case "rollback":
            transactions[command["transaction"]].rollback()
        case "recall":
            client.recall_message(command["topic"], command["handle"])
        case "receive":
            return [delivery(view) for view in client.receive(32, command["invisible_ms"] // 1000) or []]
        case "ack":
            client.ack(views[command["receipt"]])
        case "defer":
            client.change_invisible_duration(views[command["receipt"]], command["invisible_ms"] // 1000)
        case "answer":
            verdicts.pop(command["receipt"]).set_result(command["verdict"])
        case other:
            raise ValueError(f"unknown command {other}")
    return None


def serve(command: Json) -> None:
    try:
        write({"call": command["call"], "result": run(command)})
    except Exception as error:  # noqa: BLE001 - the test judges every error of the client
        write({"call": command["call"], "error": f"{type(error).__name__}: {error}"})


def main() -> None:
    for line in sys.stdin:
        threading.Thread(target=serve, args=(json.loads(line),)).start()
    # A normal exit would wait for the clients' threads, which never end.
    os._exit(0)


if __name__ == "__main__":
    main()
