"""A member of a group, on kafka-python. Prints a line of JSON for everything that happens to it.

    member.py BOOTSTRAP GROUP TOPIC [SETTING=VALUE ...]

It reads until its standard input ends, then leaves the group.
"""

import json
import sys
import threading
from collections.abc import Iterable

from kafka import ConsumerRebalanceListener, KafkaConsumer, TopicPartition


def report(**event: object) -> None:
    print(json.dumps(event), flush=True)


class Listener(ConsumerRebalanceListener):
    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        report(event="revoked", partitions=sorted(at.partition for at in revoked))

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        report(event="assigned", partitions=sorted(at.partition for at in assigned))


def main() -> None:
    bootstrap, group, topic, *settings = sys.argv[1:]
    settings = {name: json.loads(value) for name, value in (setting.split("=", 1) for setting in settings)}
    stopped = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), stopped.set()), daemon=True).start()
    consumer = KafkaConsumer(
        bootstrap_servers=bootstrap.split(","), group_id=group, auto_offset_reset="earliest",
        **settings)
    consumer.subscribe([topic], listener=Listener())
    while not stopped.is_set():
        for at, records in consumer.poll(timeout_ms=100).items():
            for record in records:
                number = json.loads(record.value)["number"]
                report(event="record", partition=at.partition, offset=record.offset, number=number)
    consumer.close()
    report(event="closed")


main()
