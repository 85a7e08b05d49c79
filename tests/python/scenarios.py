"""Runs one scenario with Apache's C++ client, through the Python package `rocketmq`.

    scenarios.py NAMESRV TOPIC SCENARIO

The topic exists, and retention has emptied it. The exit status is 0 only if the scenario passed.
"""

import os
import queue
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from rocketmq.client import Message, Producer, PullConsumer, PushConsumer, RecvMessage, SendStatus
from rocketmq.exceptions import RocketMQException

# Timeout for a scenario that hangs. The client repeats a lost heartbeat after 30 s.
PATIENCE_S = 120


class Delivery(NamedTuple):
    """A copy of a message. The library frees the original when the listener returns."""

    body: str
    tag: str
    keys: str
    colour: str
    reconsume_times: int = 0

    @staticmethod
    def of(message: RecvMessage) -> Delivery:
        body, tag, keys, colour = (
            text.decode() for text in (message.body, message.tags, message.keys, message.get_property("colour"))
        )
        return Delivery(body, tag, keys, colour, message.reconsume_times)


def await_first_heartbeats() -> None:
    """Waits until the library has logged the heartbeat of its start, and that of its timer 10 ms later.

    After the first send, that timer would connect to every broker. The library fails each concurrent send at once.
    """
    deadline = time.monotonic() + PATIENCE_S
    while True:
        logs = b"".join(path.read_bytes() for path in Path.home().glob("logs/rocketmq-cpp/*"))
        if logs.count(b"sendheartbeat brokeradd is empty") >= 2:
            return
        assert time.monotonic() < deadline, "the library has not logged its first two heartbeats"
        time.sleep(0.02)


class Stage:
    """A topic, and a producer for it."""

    def __init__(self, namesrv: str, topic: str) -> None:
        self.namesrv = namesrv
        self.topic = topic
        self.producer = Producer(f"{topic}-producers", timeout=PATIENCE_S * 1000)
        self.producer.set_namesrv_addr(namesrv)
        self.producer.start()
        await_first_heartbeats()
        # A consumer stops when Python frees it.
        self.consumers: list[PushConsumer | PullConsumer] = []

    def message(self, body: str, tag: str = "a", keys: str | bytes = "key", colour: str = "red") -> Message:
        message = Message(self.topic)
        message.set_body(body)
        message.set_tags(tag)
        message.set_keys(keys)
        message.set_property("colour", colour)
        return message

    def send(self, message: Message) -> None:
        assert self.producer.send_sync(message).status == SendStatus.OK

    def start(self, consumer: PushConsumer | PullConsumer) -> None:
        self.consumers.append(consumer)
        consumer.set_namesrv_addr(self.namesrv)
        consumer.start()

    def listen(self, tags: str = "*", orderly: bool = False, failures: int = 0) -> queue.Queue[Delivery]:
        """Starts a push consumer that fails each message `failures` times."""
        deliveries: queue.Queue[Delivery] = queue.Queue()

        def listener(message: RecvMessage) -> None:
            deliveries.put(Delivery.of(message))
            if message.reconsume_times < failures:
                raise RuntimeError("the scenario gives this message back")

        consumer = PushConsumer(f"{self.topic}-listeners", orderly)
        consumer.subscribe(self.topic, listener, tags)
        self.start(consumer)
        return deliveries

    def pull(self, count: int) -> list[Delivery]:
        """Pulls until `count` messages have come. A message is visible a moment after its acknowledgement."""
        consumer = PullConsumer(f"{self.topic}-pullers")
        self.start(consumer)
        deliveries: list[Delivery] = []
        deadline = time.monotonic() + PATIENCE_S
        while len(deliveries) < count and time.monotonic() < deadline:
            deliveries += map(Delivery.of, consumer.pull(self.topic))
            time.sleep(0.02)
        return deliveries


def take[T](source: queue.Queue[T], count: int) -> list[T]:
    return [source.get(timeout=PATIENCE_S) for _ in range(count)]


def expect[T](got: T, wanted: T) -> None:
    assert got == wanted, f"got {got}, wanted {wanted}"


def push(stage: Stage) -> None:
    """Each way of sending reaches a push consumer."""
    answers: queue.Queue[object] = queue.Queue()
    # The library reads an asynchronous message after the call has returned.
    asynchronous = [stage.message(f"async {n}") for n in range(10)]
    # An asynchronous send fails while the library still connects, so these sends go to every broker first.
    for n in range(10):
        stage.send(stage.message(f"sync {n}"))
    for n, message in enumerate(asynchronous):
        stage.producer.send_oneway(stage.message(f"oneway {n}"))
        stage.producer.send_async(message, lambda result: answers.put(result.status), answers.put)
    expect(take(answers, 10), [SendStatus.OK] * 10)
    bodies = {delivery.body for delivery in take(stage.listen(), 30)}
    expect(bodies, {f"{way} {n}" for way in ("sync", "oneway", "async") for n in range(10)})


def order(stage: Stage) -> None:
    """An orderly consumer gets the messages of its tags, whole and in the order of their queue."""
    sent = [Delivery(f"消息 {n}", "abc"[n % 3], f"key-{n}", "红") for n in range(30)]
    for body, tag, keys, colour, _ in sent:
        assert stage.producer.send_orderly(stage.message(body, tag, keys, colour), 1).status == SendStatus.OK
    expect(take(stage.listen("a || c", orderly=True), 20), [delivery for delivery in sent if delivery.tag != "b"])


def batch(stage: Stage) -> None:
    """A batch is stored as single messages. This client sends it with the code of a single message."""
    sent = [Delivery(f"part {n}", "abc"[n], f"key-{n}", "red") for n in range(3)]
    messages = [stage.message(body, tag, keys, colour) for body, tag, keys, colour, _ in sent]
    assert stage.producer.send_batch(messages).status == SendStatus.OK
    expect(stage.pull(len(sent)), sent)


def odd_properties(stage: Stage) -> None:
    """A huge property is refused, and a key in GBK is stored with replacement characters."""
    try:
        stage.send(stage.message("huge", colour="x" * 300_000))
    except RocketMQException:
        # The library reports the broker's reason only in its log.
        pass
    else:
        raise AssertionError("a huge property was taken")
    stage.send(stage.message("in GBK", keys="中".encode("gbk")))
    expect(stage.pull(1), [Delivery("in GBK", "a", "\ufffd\ufffd", "red")])


def retry(stage: Stage) -> None:
    """A message that the consumer failed on is delivered again."""
    stage.send(stage.message("again"))
    expect(take(stage.listen(failures=1), 2), [Delivery("again", "a", "key", "red", times) for times in (0, 1)])


SCENARIOS: dict[str, Callable[[Stage], None]] = {
    "push": push,
    "order": order,
    "batch": batch,
    "odd-properties": odd_properties,
    "retry": retry,
}


def main() -> None:
    namesrv, topic, scenario = sys.argv[1:]
    status = 1
    try:
        stage = Stage(namesrv, topic)
        SCENARIOS[scenario](stage)
        status = 0
    except Exception:
        traceback.print_exc()
        raise
    finally:
        sys.stderr.flush()
        # The library does not always end its threads.
        os._exit(status)


if __name__ == "__main__":
    main()
