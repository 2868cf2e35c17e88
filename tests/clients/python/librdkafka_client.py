"""librdkafka, through confluent-kafka."""

import itertools
import os
import sys
import threading
import time

from confluent_kafka import (
    OFFSET_BEGINNING,
    OFFSET_END,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

PATIENCE_S = 60
# An empty partition's fetch holds up the next partition's on the same connection for as long.
WAIT_MS = 20
# Well below the copy jobs' transaction timeout.
IDLE_MS = 3000


class Client:
    ERRORS = KafkaException

    def __init__(self, bootstrap, login):
        self.settings = {"bootstrap.servers": bootstrap}
        # What librdkafka says of itself, as in KLAMM_RDKAFKA_DEBUG=eos,cgrp,protocol.
        if os.environ.get("KLAMM_RDKAFKA_DEBUG"):
            self.settings["debug"] = os.environ["KLAMM_RDKAFKA_DEBUG"]
        if login:
            self.settings.update({
                "security.protocol": "SASL_SSL", "sasl.mechanism": login["mechanism"], "ssl.ca.location": login["ca"],
                "sasl.username": login["user"], "sasl.password": login["password"],
            })
        self.reader = None

    def create(self, topic, partitions, replication):
        # Python can hang on exit if a client that is still open runs a callback.
        with AdminClient(self.settings) as admin:
            admin.create_topics([NewTopic(topic, partitions, replication)])[topic].result(PATIENCE_S)

    def produce(self, case, records):
        producer = Producer({
            **self.settings, "acks": "all", "linger.ms": 200, "compression.type": case["codec"],
            "enable.idempotence": case["idempotent"],
            # Without idempotence a batch that is sent again may come after its successor.
            "max.in.flight": 5 if case["idempotent"] else 1,
        })
        offsets = [None] * len(records)

        def on_delivery(place):
            def note(error, message):
                if error:
                    sys.exit(f"record {place}: {error}")
                offsets[place] = message.offset()
            return note

        for place, (timestamp, key, value, headers) in enumerate(records):
            producer.produce(
                case["topic"], value=value, key=key, partition=case["partition"], headers=headers,
                on_delivery=on_delivery(place), timestamp=timestamp or 0)
        if producer.flush(PATIENCE_S):
            sys.exit("not everything was delivered")
        return offsets

    def consume(self, read, at_end):
        if self.reader is None:
            self.reader = Consumer({
                **self.settings, "group.id": "none", "enable.auto.commit": False, "check.crcs": True,
                "enable.partition.eof": True, "auto.offset.reset": "error", "fetch.wait.max.ms": WAIT_MS,
            })
        begin = read["from"]
        place = TopicPartition(read["topic"], read["partition"])
        if begin == "beginning":
            place.offset = OFFSET_BEGINNING
        elif begin == "end":
            place.offset = OFFSET_END
        elif "offset" in begin:
            place.offset = begin["offset"]
        else:
            place.offset = begin["timestamp"]
            place = self.reader.offsets_for_times([place], PATIENCE_S)[0]
        self.reader.assign([place])
        is_ready = False
        while True:
            message = self.reader.poll(PATIENCE_S)
            if message is None:
                sys.exit(f"nothing came for {PATIENCE_S} s: {read}")
            if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                if begin == "end" and not is_ready:
                    at_end()
                    is_ready = True
                continue
            if message.error():
                sys.exit(f"{read}: {message.error()}")
            yield (message.offset(), message.timestamp()[1], message.key(), message.value(),
                   message.headers() or [])

    def close(self):
        self.reader.close()

    def copy(self, work):
        """Copies a topic by transactions that commit the group's offsets, too; every third is aborted first."""
        consumer = Consumer({
            **self.settings, "group.id": work["group"], "group.protocol": work["protocol"],
            "isolation.level": "read_committed", "auto.offset.reset": "earliest", "enable.auto.commit": False,
        })
        producer = Producer({**self.settings, "transactional.id": work["transactional_id"]})
        producer.init_transactions(PATIENCE_S)
        consumer.subscribe([work["source"]])
        left, transaction, deadline = work["records"], 0, time.monotonic() + PATIENCE_S

        def write(messages):
            producer.begin_transaction()
            ends = {}
            for message in messages:
                producer.produce(
                    work["target"], key=message.key(), value=message.value(), partition=message.partition())
                ends[message.partition()] = message.offset() + 1
            offsets = [TopicPartition(work["source"], partition, end) for partition, end in ends.items()]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PATIENCE_S)

        while left > 0:
            messages = consumer.consume(work["batch"], 1)
            for message in messages:
                if message.error():
                    sys.exit(f"{work}: {message.error()}")
            if not messages:
                if time.monotonic() > deadline:
                    sys.exit(f"{left} records did not come")
                continue
            if transaction % 3 == 0:
                write(messages)
                producer.abort_transaction(PATIENCE_S)
            transaction += 1
            write(messages)
            producer.commit_transaction(PATIENCE_S)
            left -= len(messages)
        consumer.close()

    def keep_copying(self, work, emit):
        """Copies a topic until standard input ends, as one of several instances that may be killed at any time."""
        stopped = threading.Event()
        threading.Thread(target=lambda: (sys.stdin.read(), stopped.set()), daemon=True).start()
        consumer = Consumer({
            **self.settings, "group.id": work["group"], "session.timeout.ms": work["session_ms"],
            "heartbeat.interval.ms": work["session_ms"] // 6, "isolation.level": "read_committed",
            "auto.offset.reset": "earliest", "enable.auto.commit": False, "reconnect.backoff.max.ms": 500,
        })
        producer = Producer({
            **self.settings, "transactional.id": work["transactional_id"], "linger.ms": 0,
            "transaction.timeout.ms": work["transaction_ms"], "reconnect.backoff.max.ms": 500,
            # The producer drops a broker when it bootstraps again, or when a metadata response omits it, as after a restart
            # of all nodes. If that was the group's coordinator, send_offsets_to_transaction waits until any connection opens
            # or closes, also on Apache Kafka: https://github.com/confluentinc/librdkafka/issues/5511.
            "metadata.recovery.strategy": "none", "connections.max.idle.ms": IDLE_MS,
        })
        # Reads the job's own output, so that its transactions depend on each other.
        observer = Consumer({
            **self.settings, "group.id": "unused", "isolation.level": "read_committed", "enable.auto.commit": False,
            "reconnect.backoff.max.ms": 500,
        })
        observer.assign([TopicPartition(work["target"], number, OFFSET_END) for number in range(work["partitions"])])
        retried(producer.init_transactions)
        batch = []

        def report_reads():
            read = (message for message in observer.consume(100_000, 0) if not message.error())
            runs = itertools.groupby((message.partition(), message.key().decode()) for message in read)
            emit({"transaction": name, "reads": [{"partition": number, "key": key} for (number, key), _ in runs]})

        def revoked(_, partitions):
            # Another instance reads them now, or this one will read them again from the committed offset.
            gone = {at.partition for at in partitions}
            batch[:] = [message for message in batch if message.partition() not in gone]

        consumer.subscribe([work["source"]], on_revoke=revoked, on_lost=revoked)
        transaction = 0
        while not stopped.is_set():
            message = consumer.poll(0.02)
            if message is not None and message.error():
                report_consumer_error(message.error())
            elif message is not None:
                batch.append(message)
            if not batch or (message is not None and len(batch) < work["batch"]):
                continue
            name = f"{work['instance']}.{transaction}"
            transaction += 1
            clients = (producer, consumer, report_reads)
            committed = self.copy_batch(work, clients, f"{name}/{len(batch)}", batch, transaction % 7 != 0)
            emit({"transaction": name, "committed": committed})
            if not committed:
                rewind(consumer, batch)
            batch.clear()
        observer.close()
        consumer.close()

    @staticmethod
    def copy_batch(work, clients, key, batch, commits):
        """Whether the transaction was committed. An error that no abort mends ends the program."""
        producer, consumer, report_reads = clients
        try:
            producer.begin_transaction()
            ends = {}
            for message in batch:
                producer.produce(work["target"], key=key, value=message.value(), partition=message.partition())
                ends[message.partition()] = message.offset() + 1
            offsets = [TopicPartition(work["source"], partition, end) for partition, end in ends.items()]
            retried(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
            report_reads()
            if commits:
                retried(producer.commit_transaction)
                return True
        except KafkaException as exception:
            print(f"{key}: {exception}", file=sys.stderr, flush=True)
            if not exception.args[0].txn_requires_abort():
                raise
        retried(producer.abort_transaction)
        return False

    def start_transactional(self, name, timeout_ms):
        producer = Producer({**self.settings, "transactional.id": name, "transaction.timeout.ms": timeout_ms})
        retried(producer.init_transactions)
        return producer

    def begin_and_write(self, producer, topic, value):
        errors = []
        producer.list_topics(topic, PATIENCE_S)
        producer.begin_transaction()
        producer.produce(topic, value=value, partition=0, on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        if errors[0]:
            raise KafkaException(errors[0])

    def end_transaction(self, producer, commits):
        retried(producer.commit_transaction if commits else producer.abort_transaction)

    def load(self, work, emit):
        """Writes the lines of text files, each file with a key of its own and into the partition that is said."""
        producer = Producer({
            **self.settings, "acks": "all", "enable.idempotence": True, "compression.type": "lz4", "linger.ms": 20,
            "queue.buffering.max.messages": 500_000, "queue.buffering.max.kbytes": 131_072,
        })
        delivered = [0]

        def on_delivery(error, message):
            if error:
                sys.exit(f"{message.topic()}: {error}")
            delivered[0] += 1

        count = 0
        for file in work:
            topic, partition, key = file["topic"], file["partition"], file["key"].encode()
            with open(file["path"], "rb") as lines:
                for line in lines.read().split(b"\n"):
                    count += 1
                    while True:
                        try:
                            producer.produce(topic, value=line, key=key, partition=partition, on_delivery=on_delivery)
                            break
                        except BufferError:
                            producer.poll(0.1)
            producer.poll(0)
        if producer.flush(10 * PATIENCE_S) or delivered[0] != count:
            sys.exit("not everything was delivered")
        emit({"delivered": delivered[0]})


def retried(step, *arguments):
    """Repeats a step of a transaction as long as librdkafka says that it may be repeated."""
    while True:
        try:
            return step(*arguments, PATIENCE_S)
        except KafkaException as exception:
            if not exception.args[0].retriable():
                raise


def report_consumer_error(error):
    """Ends the program if librdkafka will never read its partitions: https://github.com/confluentinc/librdkafka/issues/5586."""
    print(error, file=sys.stderr, flush=True)
    if error.code() == KafkaError.NOT_COORDINATOR and "Failed to fetch committed offsets" in error.str():
        os._exit(1)


def rewind(consumer, batch):
    """Has the consumer read the messages of an aborted transaction again, as far as it still has their partitions."""
    begins = {}
    for message in batch:
        begins.setdefault(message.partition(), message)
    for message in begins.values():
        try:
            consumer.seek(TopicPartition(message.topic(), message.partition(), message.offset()))
        except KafkaException as exception:
            # The partition was given to another instance, which begins at the committed offset.
            print(f"{message.topic()}-{message.partition()}: {exception}", file=sys.stderr, flush=True)
