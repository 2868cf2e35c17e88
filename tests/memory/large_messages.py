"""Sends messages from 1 KiB to the largest allowed, in each codec, to 13 brokers under real cgroup memory limits.

One broker catches up from the other 12 while it takes more requests than fit, recompresses some of them, and serves 12
followers. No node may be OOM-killed, and every message must be acknowledged, replicated and consumed.

The argument is the limit in MiB. This needs root, its own network namespace, `klamm` in PATH, and `tests/findings` in PYTHONPATH.
"""

import os
import random
import shutil
import socket
import struct
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import Cluster, Container, wait_for

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PEERS = range(1, 13)
TARGET = 13
PRODUCERS = 20
PATIENCE = 900
MESSAGE_TOO_LARGE = 10
UNKNOWN_PARTITION_OR_LEADER = (3, 6)
CLIENT = {"bootstrap.servers": "127.0.0.1:9092", "log_level": 0}


def create(topic: str, replicas: list[list[int]], codec: str = "producer") -> None:
    admin = AdminClient(CLIENT)
    config = {"compression.type": codec, "min.insync.replicas": "1"}
    admin.create_topics([NewTopic(topic, len(replicas), replica_assignment=replicas, config=config)])[topic].result()


def batches_of(cluster: Cluster, codec: str, sizes: list[int]) -> list[bytes]:
    """Lets librdkafka compress a message of each size, and takes the batches from the log. Resending these is much cheaper."""
    create(codec, [[1]])
    producer = Producer({**CLIENT, "compression.type": codec, "message.max.bytes": 1 << 28})
    for size in sizes:
        # librdkafka sends a batch uncompressed unless it gets smaller.
        producer.produce(codec, os.urandom(size - size // 50 - 512).ljust(size))
        producer.flush()
    batches = []
    with next((cluster.nodes[1].data / f"{codec}-0").glob("*.log")).open("rb") as log:
        while head := log.read(12):
            batches.append(bytes(8) + head[8:] + log.read(int.from_bytes(head[8:], "big")))
    codecs = [batch[22] & 7 for batch in batches]
    assert codecs == [CODECS.index(codec)] * len(sizes), (codec, codecs)
    return batches


def produce(leader: int, topic: str, partition: int, batch: bytes) -> int:
    """Sends Produce version 7 with `acks=all`, and returns the error code."""
    head = struct.pack(">hhihhhiih", 0, 7, 0, -1, -1, -1, PATIENCE * 1000, 1, len(topic)) + topic.encode()
    head += struct.pack(">iii", 1, partition, len(batch))
    with socket.create_connection((f"127.0.0.{leader}", 9092), PATIENCE) as link, link.makefile("rb") as responses:
        link.sendall(struct.pack(">i", len(head) + len(batch)) + head)
        link.sendall(batch)
        response = responses.read(int.from_bytes(responses.read(4), "big"))
    return struct.unpack_from(">h", response, 18 + len(topic))[0]


def produce_all(leader: int, topic: str, partition: int, batches: list[bytes]) -> None:
    wait_for("the leader", lambda: produce(leader, topic, partition, b"") not in UNKNOWN_PARTITION_OR_LEADER)
    # All producers begin with the largest, which fills the pool. The random order after it fragments the heap.
    for batch in [batches[-1], *random.sample(batches[:-1], len(batches) - 1)]:
        code = produce(leader, topic, partition, batch)
        assert code == 0, f"{len(batch)} bytes for {topic}-{partition}: error {code}"


def consumed_sizes(topic: str, partition: int, count: int) -> list[int]:
    consumer = Consumer({**CLIENT, "group.id": "unused", "enable.auto.commit": False, "receive.message.max.bytes": 1 << 28})
    consumer.assign([TopicPartition(topic, partition, 0)])
    sizes = sorted(len(consumer.poll(PATIENCE)) for _ in range(count))
    consumer.close()
    return sizes


def first_offset_by_time(topic: str, partition: int) -> int:
    consumer = Consumer({**CLIENT, "group.id": "unused"})
    found = consumer.offsets_for_times([TopicPartition(topic, partition, 1)], PATIENCE)
    consumer.close()
    return found[0].offset


def run_load(cluster: Cluster, largest: int) -> None:
    sizes = [1 << 10, 100 << 10, 1 << 20, 3 << 20, largest // 5, largest // 2, largest - 1024]
    batches = [batches_of(cluster, codec, sizes) for codec in CODECS]
    oversized = bytes(8) + struct.pack(">i", 2 * largest) + batches[0][0][12:].ljust(2 * largest)
    assert produce(1, "none", 0, oversized) == MESSAGE_TOO_LARGE

    create("backlog", [[peer, TARGET] for peer in PEERS])
    cluster.nodes[TARGET].stop()
    for peer in PEERS:
        produce_all(peer, "backlog", peer - 1, batches[peer % len(CODECS)])
    cluster.nodes[TARGET].start()
    admin = AdminClient(CLIENT)
    wait_for("the restarted broker", lambda: TARGET in admin.list_topics().brokers)
    create("kept", [[TARGET, peer] for peer in PEERS])
    create("recompressed", [[TARGET, peer] for peer in PEERS], "lz4")
    partitions = [(topic, peer - 1) for topic in ("kept", "recompressed") for peer in PEERS][:PRODUCERS]
    with ThreadPoolExecutor(PRODUCERS) as threads:
        list(threads.map(lambda n: produce_all(TARGET, *partitions[n], batches[n % len(CODECS)]), range(PRODUCERS)))
        cluster.klamm(f"cluster health --wait {PATIENCE} --brokers {TARGET}")
        assert list(threads.map(lambda one: consumed_sizes(*one, len(sizes)), partitions)) == [sizes] * PRODUCERS
        assert list(threads.map(lambda one: first_offset_by_time(*one), partitions)) == [0] * PRODUCERS


def main(path: Path, mib: int) -> None:
    largest = min(mib // 8, 100) << 20
    cluster = Cluster(path)
    # The nodes share a few cores and one disk, so no slowness counts as a failure.
    patient = {"broker.session.timeout.ms": 120_000, "klamm.disk.hang.timeout.ms": 120_000}
    cluster.prepare(TARGET, {"message.max.bytes": largest, "replica.fetch.max.bytes": largest, **patient}, voters=1)
    containers = [Container(node, mib) for node in cluster.nodes.values()]
    done = threading.Event()

    def measure() -> None:
        while not done.wait(0.05):
            for container in containers:
                container.measure()

    measuring = threading.Thread(target=measure)
    measuring.start()
    try:
        cluster.start()
        run_load(cluster, largest)
    finally:
        done.set()
        measuring.join()
        ended = [node.id for node in cluster.nodes.values() if not node.is_running()]
        print(f"limit {mib} MiB; peak MiB without the page cache: {[one.peak_mib for one in containers]}; ended nodes: {ended}")
        for container in containers:
            container.remove()
    assert not ended


if __name__ == "__main__":
    directory = Path(tempfile.mkdtemp(prefix="klamm-memory-"))
    print(f"after a failure, the nodes' files stay in {directory}")
    main(directory, int(sys.argv[1]))
    shutil.rmtree(directory)
