"""Lets each client send a backlog to one node under a cgroup memory limit of 256 MiB: with the client's defaults, and then
with each codec and batches of 16 MB. Everything is within the limits of Apache Kafka, so every record must be stored.

The argument is a JSON object with the command of each client. This needs root, its own network namespace, `klamm` in PATH,
and `tests/findings` in PYTHONPATH.
"""

import base64
import json
import os
import shutil
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from harness import Cluster, Container

BOOTSTRAP = "127.0.0.1:9092"
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
RECORD_BYTES = 8_000
# These make 48 MB, and the node receives at most 32 MiB at once.
BACKLOG_RECORDS = 6_000
BATCH_RECORDS = 2_000
PATIENCE = 180


def random_text(size: int) -> bytes:
    return base64.b64encode(os.urandom(size))[:size]


def values_for(codec: str) -> list[bytes]:
    """Each value begins with its number, in eight digits."""
    if codec in ("default", "none"):
        # franz-go compresses by default, and must not get the backlog into a small request.
        return [b"%08d" % number + random_text(RECORD_BYTES - 8) for number in range(BACKLOG_RECORDS)]
    # The random parts repeat after more than 64 KiB, where franz-go's snappy still finds them.
    parts = [random_text(RECORD_BYTES // 4) for _ in range(32)]
    return [(b"%08d" % number + parts[number % len(parts)]).ljust(RECORD_BYTES) for number in range(BATCH_RECORDS)]


def read_back(topic: str, partitions: int, values: list[bytes]) -> list[list[int]]:
    """Compares each record with the value of its number. Returns the numbers in each partition."""
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True})
    places = [TopicPartition(topic, partition, 0) for partition in range(partitions)]
    consumer.assign(places)
    numbers: list[list[int]] = [[] for _ in places]
    for count in range(len(values)):
        record = consumer.poll(PATIENCE)
        assert record is not None, f"only {count} of {len(values)} records are stored"
        assert record.error() is None, record.error()
        number = int(record.key())
        assert record.value() == values[number], f"record {number} has changed"
        numbers[record.partition()].append(number)
    consumer.close()
    return numbers


def stored_batches(cluster: Cluster, topic: str) -> list[tuple[int, str]]:
    """The number of records and the codec of each batch."""
    batches = []
    for path in cluster.nodes[1].data.glob(f"{topic}-*/*.log"):
        with path.open("rb") as log:
            while header := log.read(61):
                length, attributes, count = struct.unpack(">8xi9xh34xi", header)
                batches.append((count, CODECS[attributes & 7]))
                log.seek(12 + length - len(header), os.SEEK_CUR)
    return batches


def backfill(cluster: Cluster, client: str, command: list[str], codec: str) -> None:
    topic = f"{client}.{codec}"
    values = values_for(codec)
    source = cluster.path / "values"
    source.write_bytes(b"".join(value + b"\n" for value in values))
    # With its defaults, a client fills one request from many partitions, since a batch may have only 1 MiB.
    partitions = 100 if codec == "default" else len(values) // BATCH_RECORDS
    cluster.create(topic, partitions, {} if codec == "default" else {"max.message.bytes": 20_000_000})
    subprocess.run([*command, BOOTSTRAP, topic, codec, source], check=True, timeout=PATIENCE)

    numbers = read_back(topic, partitions, values)
    assert sorted(number for partition in numbers for number in partition) == list(range(len(values))), "lost or repeated"
    # By default, kafka-go waits for no acknowledgement and takes any of its connections, so its batches can overtake each other.
    if (client, codec) != ("kafka-go", "default"):
        assert all(partition == sorted(partition) for partition in numbers), "out of order"
    batches = stored_batches(cluster, topic)
    assert sum(count for count, _ in batches) == len(values), "more records than were sent"
    if codec != "default":
        count, stored_codec = max(batches)
        assert count > BATCH_RECORDS * 0.9 and stored_codec == codec, f"the largest batch has {count} records in {stored_codec}"
    cluster.klamm(f"topic delete {topic} --yes")


def main(path: Path, commands: dict[str, list[str]]) -> None:
    cluster = Cluster(path)
    cluster.prepare(1, {"klamm.trash.retention.ms": 0, "log.segment.delete.delay.ms": 0})
    container = Container(cluster.nodes[1], 256)
    try:
        cluster.start()
        for codec in ["default", *CODECS]:
            for client, command in commands.items():
                if client == "kafkajs" and codec in ("lz4", "zstd"):
                    continue
                started = time.monotonic()
                print(f"{client}, {codec}", flush=True)
                backfill(cluster, client, command, codec)
                print(f"  stored in {time.monotonic() - started:.1f} s", flush=True)
        assert cluster.nodes[1].is_running()
    finally:
        container.remove()


if __name__ == "__main__":
    directory = Path(tempfile.mkdtemp(prefix="klamm-backfill-"))
    print(f"after a failure, the node's files stay in {directory}")
    main(directory, json.loads(sys.argv[1]))
    shutil.rmtree(directory)
