"""The Python applications that run while an operator makes mistakes: shop.py BOOTSTRAP TOPIC.

Idempotent producers of librdkafka and aiokafka, and a group of librdkafka, share the process. After an error each goes on
with the same client. The README beside this directory describes what they print, and the files that they obey.
"""

import asyncio
import os
import sys
import threading
import time

from aiokafka import AIOKafkaProducer
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

STEP_S = 0.5
# By default, librdkafka may look for a missing topic only every five minutes. It also distrusts a deletion in its first
# 30 seconds, so it would not behave like an application that has run for long.
METADATA_TIMES = {"topic.metadata.refresh.interval.ms": 3000, "topic.metadata.propagation.max.ms": 3000}
# aiokafka knows no topic ids. Unless a request fails just as a name changes hands, only its periodic refresh, by default
# after five minutes, shows it that the name has more partitions now. On Kafka, it learns of added partitions the same way.
AIOKAFKA_METADATA_AGE_MS = 20_000


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def report(role: str, event: str, detail: object) -> None:
    line = f"{role} {event} {detail}".replace("\n", " ")
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def produce_with_librdkafka(bootstrap: str, topic: str) -> None:
    role = "librdkafka"
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, **METADATA_TIMES})

    def on_delivery(error: KafkaError | None, message: Message) -> None:
        if error:
            report(role, "failed", error)
        else:
            report(role, "acknowledged", f"{message.value().decode()} {message.partition()}")

    while True:
        time.sleep(STEP_S)
        try:
            producer.poll(0)
            if os.path.exists("quiet"):
                producer.flush()
                report(role, "idle", now_ms())
            else:
                value = f"{role}@{now_ms()}"
                producer.produce(topic, key=value, value=value, on_delivery=on_delivery)
        except KafkaException as error:
            report(role, "failed", error)


async def produce_with_aiokafka(bootstrap: str, topic: str) -> None:
    role = "aiokafka"

    async def send(value: str) -> None:
        try:
            stored = await producer.send_and_wait(topic, key=value.encode(), value=value.encode())
            report(role, "acknowledged", f"{value} {stored.partition}")
        except Exception as error:
            report(role, "failed", repr(error))

    # Each record has a task, as in a web server, so a missing partition does not hold up the others.
    sends: set[asyncio.Task[None]] = set()
    async with AIOKafkaProducer(
        bootstrap_servers=bootstrap, enable_idempotence=True, metadata_max_age_ms=AIOKAFKA_METADATA_AGE_MS,
    ) as producer:
        while True:
            await asyncio.sleep(STEP_S)
            sends = {task for task in sends if not task.done()}
            if not os.path.exists("quiet"):
                sends.add(asyncio.create_task(send(f"{role}@{now_ms()}")))
            elif not sends:
                report(role, "idle", now_ms())


def consume_with_librdkafka(bootstrap: str, topic: str) -> None:
    role = "librdkafka-group"
    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": f"{topic}-{role}", "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": 1000, **METADATA_TIMES,
    })
    consumer.subscribe([topic])
    while True:
        if os.path.exists("busy"):
            time.sleep(STEP_S)
            continue
        try:
            message = consumer.poll(STEP_S)
            if message is None:
                continue
            if message.error():
                raise KafkaException(message.error())
            report(role, "processed", message.value().decode())
        except KafkaException as error:
            report(role, "failed", error)


def main(bootstrap: str, topic: str) -> None:
    for application in (produce_with_librdkafka, consume_with_librdkafka):
        threading.Thread(target=application, args=(bootstrap, topic)).start()
    threading.Thread(target=asyncio.run, args=(produce_with_aiokafka(bootstrap, topic),)).start()
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
