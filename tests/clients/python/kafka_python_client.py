"""kafka-python."""

import sys
import time

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewTopic
from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata

PATIENCE_S = 60


class Client:
    ERRORS = KafkaError

    def __init__(self, bootstrap, login):
        self.settings = {"bootstrap_servers": bootstrap.split(",")}
        if login:
            self.settings.update({
                "security_protocol": "SASL_SSL", "sasl_mechanism": login["mechanism"], "ssl_cafile": login["ca"],
                "sasl_plain_username": login["user"], "sasl_plain_password": login["password"],
            })
        self.reader = None

    def create(self, topic, partitions, replication):
        admin = KafkaAdminClient(**self.settings)
        admin.create_topics([NewTopic(topic, partitions, replication)])
        admin.close()

    def produce(self, case, records):
        codec = None if case["codec"] == "none" else case["codec"]
        producer = KafkaProducer(
            **self.settings, acks="all", linger_ms=200, compression_type=codec, batch_size=1 << 19,
            enable_idempotence=case["idempotent"], max_request_size=2 << 20,
            # Without idempotence a batch that is sent again may come after its successor.
            max_in_flight_requests_per_connection=5 if case["idempotent"] else 1)
        futures = [
            producer.send(
                case["topic"], value=value, key=key, headers=headers, partition=case["partition"],
                timestamp_ms=timestamp)
            for timestamp, key, value, headers in records
        ]
        producer.flush(PATIENCE_S)
        offsets = [future.get(PATIENCE_S).offset for future in futures]
        producer.close()
        return offsets

    def consume(self, read, at_end):
        if self.reader is None:
            self.reader = KafkaConsumer(
                **self.settings, group_id=None, enable_auto_commit=False, check_crcs=True,
                auto_offset_reset="none", fetch_max_wait_ms=20)
        reader, begin = self.reader, read["from"]
        place = TopicPartition(read["topic"], read["partition"])
        reader.assign([place])
        if begin == "beginning":
            reader.seek_to_beginning(place)
        elif begin == "end":
            reader.seek_to_end(place)
            reader.position(place)
            at_end()
        elif "offset" in begin:
            reader.seek(place, begin["offset"])
        else:
            reader.seek(place, reader.offsets_for_times({place: begin["timestamp"]})[place].offset)
        while True:
            polled = reader.poll(PATIENCE_S * 1000)
            if not polled:
                sys.exit(f"nothing came for {PATIENCE_S} s: {read}")
            for message in polled[place]:
                yield message.offset, message.timestamp, message.key, message.value, message.headers

    def copy(self, work):
        """Copies a topic by transactions that commit the group's offsets, too; every third is aborted first."""
        consumer = KafkaConsumer(
            work["source"], **self.settings, group_id=work["group"], isolation_level="read_committed",
            auto_offset_reset="earliest", enable_auto_commit=False, max_poll_records=work["batch"])
        producer = KafkaProducer(**self.settings, transactional_id=work["transactional_id"])
        producer.init_transactions()
        left, transaction, deadline = work["records"], 0, time.monotonic() + PATIENCE_S

        def write(polled):
            producer.begin_transaction()
            for place, messages in polled.items():
                for message in messages:
                    producer.send(
                        work["target"], key=message.key, value=message.value, partition=place.partition)
            offsets = {place: OffsetAndMetadata(messages[-1].offset + 1) for place, messages in polled.items()}
            producer.send_offsets_to_transaction(offsets, consumer.group_metadata())

        while left > 0:
            polled = consumer.poll(1000)
            if not polled:
                if time.monotonic() > deadline:
                    sys.exit(f"{left} records did not come")
                continue
            if transaction % 3 == 0:
                write(polled)
                producer.abort_transaction()
            transaction += 1
            write(polled)
            producer.commit_transaction()
            left -= sum(len(messages) for messages in polled.values())
        consumer.close()
        producer.close()

    def start_transactional(self, name, timeout_ms):
        producer = KafkaProducer(**self.settings, transactional_id=name, transaction_timeout_ms=timeout_ms)
        producer.init_transactions()
        return producer

    def begin_and_write(self, producer, topic, value):
        producer.begin_transaction()
        producer.send(topic, value=value, partition=0).get(PATIENCE_S)

    def end_transaction(self, producer, commits):
        if commits:
            producer.commit_transaction()
        else:
            producer.abort_transaction()

    def close(self):
        self.reader.close()
