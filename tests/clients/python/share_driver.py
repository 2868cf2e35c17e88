"""A member of a share group on librdkafka: share_driver.py BOOTSTRAP NAME.

The README beside this directory describes the commands.
"""

import sys

from confluent_kafka import AcknowledgeType, KafkaException, Message, ShareConsumer


def poll(consumer: ShareConsumer) -> list[Message]:
    records = list(consumer.poll(0.1))
    for record in records:
        if record.error():
            raise KafkaException(record.error())
    return records


def acknowledge(consumer: ShareConsumer, records: list[Message], types: list[str]) -> str:
    for record, name in zip(records, types, strict=True):
        consumer.acknowledge(record, AcknowledgeType[name.upper()])
    errors = [error.args[0].name() for error in consumer.commit_sync().values() if error]
    return " ".join(errors) or "ok"


def main(bootstrap: str, name: str) -> None:
    settings = {"bootstrap.servers": bootstrap, "group.id": name, "share.acknowledgement.mode": "explicit"}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([name])
        records: list[Message] = []
        for line in sys.stdin:
            words = line.split()
            if words == ["types"]:
                answer = " ".join(kind.name.lower() for kind in AcknowledgeType)
            elif words == ["poll"]:
                records = poll(consumer)
                answer = " ".join(f"{int(record.value() or b'')}#{record.delivery_count()}" for record in records)
            else:
                answer = acknowledge(consumer, records, words)
            print(answer, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:3])
