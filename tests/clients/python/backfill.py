"""Sends each line of a file as a record: backfill.py librdkafka|kafka-python BOOTSTRAP TOPIC CODEC FILE."""

import sys
from pathlib import Path

from confluent_kafka import KafkaError, Producer
from kafka import KafkaProducer

BATCH_BYTES = 16_000_000
REQUEST_BYTES = 100_000_000
LINGER_MS = 60_000


def with_librdkafka(bootstrap: str, topic: str, codec: str, lines: list[bytes]) -> None:
    large = {"compression.type": codec, "batch.size": BATCH_BYTES, "message.max.bytes": REQUEST_BYTES, "linger.ms": LINGER_MS}
    producer = Producer({"bootstrap.servers": bootstrap, **({} if codec == "default" else large)})
    results: list[KafkaError | None] = []
    for line in lines:
        producer.produce(topic, line, line[:8], on_delivery=lambda error, _: results.append(error))
    producer.flush()
    assert results == [None] * len(lines), set(map(str, results))


def with_kafka_python(bootstrap: str, topic: str, codec: str, lines: list[bytes]) -> None:
    compression = None if codec == "none" else codec
    large = {"compression_type": compression, "batch_size": BATCH_BYTES, "max_request_size": REQUEST_BYTES, "linger_ms": LINGER_MS}
    producer = KafkaProducer(bootstrap_servers=bootstrap, **({} if codec == "default" else large))
    results = [producer.send(topic, line, line[:8]) for line in lines]
    producer.flush()
    for result in results:
        result.get()
    producer.close()


if __name__ == "__main__":
    send = {"librdkafka": with_librdkafka, "kafka-python": with_kafka_python}[sys.argv[1]]
    send(*sys.argv[2:5], Path(sys.argv[5]).read_bytes().splitlines())
