"""A transactional producer of librdkafka that aborts during a cut, and then commits the record "after".

Usage: cut_producer.py ADDRESS CASE. CASE is also the topic and the transactional id. The cut begins when the broker has
stored a batch (lost-response), or before it gets an add (lost-add; lost-first-add without an earlier transaction).
"""

import contextlib
import socket
import struct
import sys
import threading

from confluent_kafka import KafkaError, KafkaException, Producer

PRODUCE, METADATA, FIND_COORDINATOR, ADD_PARTITIONS = 0, 3, 10, 24
PATIENCE_S = 60

address, case = sys.argv[1:]
host, port = address.split(":")


def read_frame(stream):
    size = stream.read(4)
    if len(size) < 4:
        raise ConnectionError
    return size + stream.read(struct.unpack(">i", size)[0])


class Proxy:
    """Passes requests on one by one, and names itself as the broker."""

    def __init__(self):
        self.listener = socket.create_server((host, 0))
        self.port = self.listener.getsockname()[1]
        self.cuts_at = None
        self.is_cut = threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=[client], daemon=True).start()

    def serve(self, client):
        with (
            contextlib.suppress(OSError),
            client,
            socket.create_connection((host, int(port))) as broker,
            client.makefile("rb") as requests,
            broker.makefile("rb") as responses,
        ):
            while response := self.exchange(read_frame(requests), broker, responses):
                client.sendall(response)

    def exchange(self, request, broker, responses):
        (api,) = struct.unpack_from(">h", request, 4)
        if api == self.cuts_at == ADD_PARTITIONS:
            self.is_cut.set()
        if self.is_cut.is_set():
            return None
        broker.sendall(request)
        response = read_frame(responses)
        if api == self.cuts_at:
            self.is_cut.set()
            return None
        if api in (METADATA, FIND_COORDINATOR):
            theirs, ours = (host.encode() + struct.pack(">i", number) for number in (int(port), self.port))
            return response.replace(theirs, ours)
        return response


def commit(value):
    producer.begin_transaction()
    producer.produce(case, value, partition=0)
    producer.commit_transaction(PATIENCE_S)


proxy = Proxy()
errors = []
producer = Producer(
    {
        "bootstrap.servers": f"{host}:{proxy.port}",
        "transactional.id": case,
        "transaction.timeout.ms": 600_000,
        "reconnect.backoff.max.ms": 100,
        "error_cb": errors.append,
    }
)
producer.init_transactions(PATIENCE_S)
producer.list_topics(case, PATIENCE_S)
if case != "lost-first-add":
    commit("before")

proxy.cuts_at = PRODUCE if case == "lost-response" else ADD_PARTITIONS
producer.begin_transaction()
producer.produce(case, "aborted", partition=0)
assert proxy.is_cut.wait(PATIENCE_S)
errors.clear()
while not errors:
    producer.poll(0.05)
try:
    producer.abort_transaction(0.5)
    sys.exit("the abort has not waited for the coordinator")
except KafkaException as error:
    assert error.args[0].retriable(), error
proxy.cuts_at = None
proxy.is_cut.clear()
# Since 2.17, librdkafka repeats a lost add first, so the coordinator has a transaction to abort.
producer.abort_transaction(PATIENCE_S)

try:
    commit("after")
except KafkaException as error:
    # The record had the sequence of the aborted one.
    assert case == "lost-response" and error.args[0].code() == KafkaError.UNKNOWN_PRODUCER_ID, error
    producer.abort_transaction(PATIENCE_S)
    commit("after")
