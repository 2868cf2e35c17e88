"""librdkafka in an application that moves between clusters. The README beside this directory lists the commands."""

from __future__ import annotations

import sys
from collections.abc import Callable

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

PATIENCE_S = 180
KEYS = 10


class Driver:
    """Has a method for each command."""

    def __init__(self, kafka_bootstrap: str) -> None:
        self.kafka_bootstrap = kafka_bootstrap
        self.bootstrap = ""
        self.producers: dict[str, Producer] = {}

    def connect(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap

    def start(self, name: str, codec: str, transactional: str = "") -> None:
        settings = {
            "bootstrap.servers": self.bootstrap, "enable.idempotence": True, "compression.type": codec,
            "reconnect.backoff.max.ms": 500, "log_level": 2,
        }
        if self.bootstrap == self.kafka_bootstrap:
            # A restarted broker of Kafka 2.8 says that no topic exists, until its controller has sent it the metadata.
            settings["topic.metadata.propagation.max.ms"] = 900_000
        if transactional:
            settings.update({"transactional.id": name, "transaction.timeout.ms": 900_000})
        self.producers[name] = Producer(settings)
        if transactional:
            retried(self.producers[name].init_transactions)

    def begin(self, name: str) -> None:
        self.producers[name].begin_transaction()

    def send(self, name: str, topic: str, partition: str, prefix: str, count: str) -> None:
        # Without this, a producer that is already connected learns of a topic only at its next scan, after a second.
        self.producers[name].list_topics(topic, PATIENCE_S)
        for number in range(int(count)):
            self.producers[name].produce(
                topic, f"{prefix}-{number}", f"key-{number % KEYS}", int(partition), on_delivery=check_delivery)

    def flush(self) -> None:
        if any(producer.flush(PATIENCE_S) for producer in self.producers.values()):
            sys.exit("not everything was delivered")

    def commit(self, name: str) -> None:
        retried(self.producers[name].commit_transaction)

    def abort(self, name: str) -> None:
        retried(self.producers[name].abort_transaction)

    def close(self, name: str) -> None:
        del self.producers[name]

    def read(self, topic: str, partition: str) -> None:
        consumer = self.consumer({"group.id": "unused", "enable.partition.eof": True})
        consumer.assign([TopicPartition(topic, int(partition), OFFSET_BEGINNING)])
        while not (message := next_message(consumer)).error():
            report(message)
        consumer.close()

    def consume(self, group: str, topic: str, count: str) -> None:
        consumer = self.consumer({"group.id": group})
        consumer.subscribe([topic])
        for _ in range(int(count)):
            report(next_message(consumer))
        consumer.commit(asynchronous=False)
        consumer.close()

    def consumer(self, own: dict[str, object]) -> Consumer:
        return Consumer({
            **own, "bootstrap.servers": self.bootstrap, "isolation.level": "read_committed", "check.crcs": True,
            "enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 20,
        })


def check_delivery(error: KafkaError | None, message: Message) -> None:
    if error:
        sys.exit(f"{message.value()!r}: {error}")


def retried(step: Callable[[int], None]) -> None:
    """Repeats a step of a transaction as long as librdkafka says that it may be repeated."""
    while True:
        try:
            return step(PATIENCE_S)
        except KafkaException as exception:
            if not exception.args[0].retriable():
                raise


def next_message(consumer: Consumer) -> Message:
    """A record, or the end of a partition."""
    message = consumer.poll(PATIENCE_S)
    if message is None or (message.error() and message.error().code() != KafkaError._PARTITION_EOF):
        sys.exit(f"no record: {message and message.error()}")
    return message


def report(message: Message) -> None:
    print(message.offset(), message.timestamp()[1], message.key().decode(), message.value().decode())


if __name__ == "__main__":
    driver = Driver(sys.argv[1])
    for line in sys.stdin:
        command, *arguments = line.split()
        getattr(driver, command)(*arguments)
        print("done", flush=True)
