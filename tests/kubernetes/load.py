"""Writes numbered records to all partitions of a topic with librdkafka, and checks them when asked.

    load.py TOPIC PARTITIONS SETTINGS_AS_JSON

Each line on standard input asks for a check, and gets one line of JSON. It ends with its input.
"""

import json
import os
import select
import sys
import time
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    Producer,
    TopicPartition,
)
from layout import PATIENCE_SECONDS, Failure, require

# Each partition gets one record in this time.
INTERVAL_SECONDS = 0.2


class Load:
    def __init__(self, topic: str, partitions: int, settings: dict[str, Any]) -> None:
        self.topic = topic
        self.partitions = range(partitions)
        self.settings = settings
        # The retries and their pauses are librdkafka's defaults. It never gives a record up.
        self.producer = Producer({**settings, "enable.idempotence": True, "message.timeout.ms": 0})
        # The records of a partition are numbered from 0, so the number of each must be its offset.
        self.rounds = 0
        self.faults: list[str] = []
        self.slowest = 0.0
        self.longest_pause = 0.0

    def send_round(self) -> None:
        for partition in self.partitions:
            self.producer.produce(
                self.topic, str(self.rounds), partition=partition, on_delivery=self.on_delivery
            )
        self.rounds += 1

    def on_delivery(self, error: Any, record: Any) -> None:
        if error or record.offset() != int(record.value()):
            self.faults.append(f"{describe(record)} was answered with {error or 'that offset'}")
        self.slowest = max(self.slowest, record.latency() or 0.0)

    def write_until_asked(self) -> None:
        while not select.select([sys.stdin], [], [], 0)[0]:
            self.send_round()
            next_round = time.monotonic() + INTERVAL_SECONDS
            while (left := next_round - time.monotonic()) > 0:
                self.producer.poll(max(left, 0.001))
            # This process has almost nothing to do, so a late wake-up shows a stall of the machine.
            self.longest_pause = max(self.longest_pause, -left)

    def check(self) -> dict[str, Any]:
        # These records show that every partition takes writes after the step.
        self.send_round()
        require(self.producer.flush(PATIENCE_SECONDS) == 0, "some records are never acknowledged")
        require(not self.faults, "; ".join(self.faults[:5]))
        self.read_all()
        figures = {
            "records": self.rounds * len(self.partitions),
            "slowest": self.slowest,
            "pause": self.longest_pause,
        }
        self.slowest = self.longest_pause = 0.0
        return figures

    def read_all(self) -> None:
        """A new client must find each acknowledged record at its offset, and nothing else."""
        only_reads = {"group.id": "check", "enable.auto.commit": False, "auto.offset.reset": "error"}
        consumer = Consumer({**self.settings, **only_reads, "enable.partition.eof": True})
        consumer.assign(
            [TopicPartition(self.topic, partition, OFFSET_BEGINNING) for partition in self.partitions]
        )
        read = dict.fromkeys(self.partitions, 0)
        unfinished = set(self.partitions)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while unfinished:
            require(
                time.monotonic() < deadline, f"of {self.rounds} records each, the partitions gave only {read}"
            )
            record = consumer.poll(1)
            if record is None:
                continue
            partition = record.partition()
            if record.error():
                require(
                    record.error().code() == KafkaError._PARTITION_EOF, f"reading failed: {record.error()}"
                )
                # A new leader may show an older high watermark for a moment, so an early end is no loss yet.
                if read[partition] == self.rounds:
                    unfinished.discard(partition)
                continue
            is_next = record.offset() == int(record.value()) == read[partition] < self.rounds
            require(is_next, f"read {describe(record)}; expected record {read[partition]} of {self.rounds}")
            read[partition] += 1
        consumer.close()


def describe(record: Any) -> str:
    return f"record {int(record.value())} of partition {record.partition()} at offset {record.offset()}"


def main() -> None:
    load = Load(sys.argv[1], int(sys.argv[2]), json.loads(sys.argv[3]))
    while True:
        load.write_until_asked()
        if not os.read(0, 1):
            return
        try:
            print(json.dumps(load.check()), flush=True)
        except Failure as failure:
            print(json.dumps({"failure": str(failure)}), flush=True)


if __name__ == "__main__":
    main()
