"""aiokafka."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.errors import KafkaError
from aiokafka.helpers import create_ssl_context

PATIENCE_S = 60


class Client:
    ERRORS = KafkaError

    def __init__(self, bootstrap, login):
        self.settings = {"bootstrap_servers": bootstrap}
        if login:
            self.settings.update({
                "security_protocol": "SASL_SSL", "sasl_mechanism": login["mechanism"], "ssl_context": create_ssl_context(cafile=login["ca"]),
                "sasl_plain_username": login["user"], "sasl_plain_password": login["password"],
            })
        self.loop = asyncio.new_event_loop()
        asyncio.set_event_loop(self.loop)
        self.reader = None

    def run(self, work):
        return self.loop.run_until_complete(asyncio.wait_for(work, PATIENCE_S))

    def create(self, topic, partitions, replication):
        async def create():
            admin = AIOKafkaAdminClient(**self.settings)
            await admin.start()
            answer = await admin.create_topics([NewTopic(topic, partitions, replication)])
            await admin.close()
            return answer

        for error in self.run(create()).topic_errors:
            if error[1]:
                sys.exit(f"{topic}: {error}")

    def produce(self, case, records):
        return self.run(self._produce(case, records))

    async def _produce(self, case, records):
        codec = None if case["codec"] == "none" else case["codec"]
        producer = AIOKafkaProducer(
            **self.settings, acks="all", linger_ms=200, compression_type=codec,
            max_batch_size=1 << 19, enable_idempotence=case["idempotent"], max_request_size=2 << 20)
        await producer.start()
        try:
            futures = [
                await producer.send(
                    case["topic"], value=value, key=key, partition=case["partition"], timestamp_ms=timestamp,
                    headers=headers)
                for timestamp, key, value, headers in records
            ]
            return [(await future).offset for future in futures]
        finally:
            await producer.stop()

    async def _begin(self, read, at_end):
        begin = read["from"]
        place = TopicPartition(read["topic"], read["partition"])
        if self.reader is None:
            self.reader = AIOKafkaConsumer(
                **self.settings, group_id=None, enable_auto_commit=False, check_crcs=True,
                auto_offset_reset="none", fetch_max_wait_ms=20)
            await self.reader.start()
        reader = self.reader
        reader.assign([place])
        if begin == "beginning":
            await reader.seek_to_beginning(place)
        elif begin == "end":
            await reader.seek_to_end(place)
            await reader.position(place)
            at_end()
        elif "offset" in begin:
            reader.seek(place, begin["offset"])
        else:
            found = await reader.offsets_for_times({place: begin["timestamp"]})
            reader.seek(place, found[place].offset)

    def consume(self, read, at_end):
        self.run(self._begin(read, at_end))
        while True:
            polled = self.run(self.reader.getmany(timeout_ms=PATIENCE_S * 500))
            if not polled:
                sys.exit(f"nothing came for {PATIENCE_S / 2} s: {read}")
            for messages in polled.values():
                for message in messages:
                    yield message.offset, message.timestamp, message.key, message.value, message.headers

    def copy(self, work):
        self.loop.run_until_complete(self._copy(work))

    async def _copy(self, work):
        """Copies a topic by transactions that commit the group's offsets, too; every third is aborted first."""
        consumer = AIOKafkaConsumer(
            work["source"], **self.settings, group_id=work["group"], isolation_level="read_committed",
            auto_offset_reset="earliest", enable_auto_commit=False)
        producer = AIOKafkaProducer(**self.settings, transactional_id=work["transactional_id"])
        await consumer.start()
        await producer.start()
        left, transaction, deadline = work["records"], 0, self.loop.time() + PATIENCE_S

        async def write(polled):
            await producer.begin_transaction()
            for place, messages in polled.items():
                for message in messages:
                    await producer.send(
                        work["target"], key=message.key, value=message.value, partition=place.partition)
            offsets = {place: messages[-1].offset + 1 for place, messages in polled.items()}
            await producer.send_offsets_to_transaction(offsets, work["group"])

        while left > 0:
            polled = await consumer.getmany(timeout_ms=1000, max_records=work["batch"])
            if not polled:
                if self.loop.time() > deadline:
                    sys.exit(f"{left} records did not come")
                continue
            if transaction % 3 == 0:
                await write(polled)
                await producer.abort_transaction()
            transaction += 1
            await write(polled)
            await producer.commit_transaction()
            left -= sum(len(messages) for messages in polled.values())
        await consumer.stop()
        await producer.stop()

    def start_transactional(self, name, timeout_ms):
        async def start():
            producer = AIOKafkaProducer(**self.settings, transactional_id=name, transaction_timeout_ms=timeout_ms)
            await producer.start()
            return producer

        return self.run(start())

    def begin_and_write(self, producer, topic, value):
        self.run(producer.begin_transaction())
        self.run(producer.send_and_wait(topic, value=value, partition=0))

    def end_transaction(self, producer, commits):
        self.run(producer.commit_transaction() if commits else producer.abort_transaction())

    def close(self):
        self.run(self.reader.stop())
