"""The Python consumers of deleted_topic.py: subscribers.py BOOTSTRAP TOPICS GROUP...

Each GROUP starts one member with default settings, and is named CLIENT.PROTOCOL.COMMITS. With `auto` it commits
automatically, and with `manual` after each record whose value ends with 0. It prints `GROUP read VALUE`, and
`GROUP failed ERROR` for a failed commit. The process ends with its standard input.
"""

import os
import sys
import threading

import confluent_kafka
import kafka


def report(group: str, event: str, detail: str) -> None:
    os.write(sys.stdout.fileno(), f"{group} {event} {detail}\n".encode())


def consume_with_librdkafka(bootstrap: str, topics: list[str], group: str) -> None:
    _, protocol, commits = group.split(".")
    consumer = confluent_kafka.Consumer({
        "bootstrap.servers": bootstrap, "group.id": group, "group.protocol": protocol,
        "enable.auto.commit": commits == "auto",
    })
    consumer.subscribe(topics)
    while True:
        message = consumer.poll(0.5)
        if message is None or message.error():
            continue
        report(group, "read", message.value().decode())
        if commits == "manual" and message.value().endswith(b"0"):
            try:
                consumer.commit(message, asynchronous=False)
            except confluent_kafka.KafkaException as error:
                report(group, "failed", error.args[0].name())


def consume_with_kafka_python(bootstrap: str, topics: list[str], group: str) -> None:
    is_automatic = group.endswith(".auto")
    consumer = kafka.KafkaConsumer(*topics, bootstrap_servers=bootstrap, group_id=group, enable_auto_commit=is_automatic)
    for record in consumer:
        report(group, "read", record.value.decode())
        if not is_automatic and record.value.endswith(b"0"):
            offset = kafka.OffsetAndMetadata(record.offset + 1, "", record.leader_epoch)
            try:
                consumer.commit({kafka.TopicPartition(record.topic, record.partition): offset})
            except kafka.errors.KafkaError as error:
                report(group, "failed", type(error).__name__)


def main(bootstrap: str, topics: str, *groups: str) -> None:
    for group in groups:
        consume = consume_with_librdkafka if group.startswith("librdkafka") else consume_with_kafka_python
        threading.Thread(target=consume, args=(bootstrap, topics.split(","), group)).start()
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
