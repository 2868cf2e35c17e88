"""Serializes and produces records for topics with schema validation. ../README.md describes input and output."""

import json
import sys
from typing import Any

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    header_schema_id_serializer,
    prefix_schema_id_serializer,
    record_subject_name_strategy,
    topic_record_subject_name_strategy,
    topic_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format
from google.protobuf.message_factory import GetMessageClass

STRATEGIES: dict[str, Any] = {
    "TopicName": topic_subject_name_strategy,
    "RecordName": record_subject_name_strategy,
    "TopicRecordName": topic_record_subject_name_strategy,
}
PLACES: dict[str, Any] = {"prefix": prefix_schema_id_serializer, "header": header_schema_id_serializer}
AVRO = {"type": "record", "name": "Avro", "namespace": "shop", "fields": [{"name": "item", "type": "string"}]}
JSON = {"title": "shop.Json", "type": "object", "properties": {"item": {"type": "string"}}}
# A client sends a batch uncompressed unless compression makes it smaller.
ITEM = "tea" * 200


def nested_class() -> Any:
    """A message that is neither the first of its file nor at the top level."""
    field = {"name": "item", "number": 1, "type": "TYPE_STRING", "label": "LABEL_OPTIONAL"}
    outer = {"name": "Outer", "nestedType": [{"name": "Inner", "field": [field]}]}
    file = {"name": "shop.proto", "package": "shop", "syntax": "proto3", "messageType": [{"name": "First"}, outer]}
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(json_format.ParseDict(file, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    return GetMessageClass(pool.FindMessageTypeByName("shop.Outer.Inner"))


def serialize(url: str) -> None:
    client = SchemaRegistryClient({"url": url})
    message_class = nested_class()
    for line in sys.stdin:
        topic, kind, strategy, place = line.split()
        conf = {"subject.name.strategy": STRATEGIES[strategy], "schema.id.serializer": PLACES[place]}
        headers: list[Any] = []
        words = [topic]
        for field in (MessageField.KEY, MessageField.VALUE):
            context = SerializationContext(topic, field, headers)
            data: Any
            if kind == "avro":
                data = AvroSerializer(client, json.dumps(AVRO), conf=conf)({"item": ITEM}, context)
            elif kind == "json":
                data = JSONSerializer(json.dumps(JSON), client, conf=conf)({"item": ITEM}, context)
            else:
                data = ProtobufSerializer(message_class, client, conf)(message_class(item=ITEM), context)
            words.append(data.hex())
        print(*words, *(f"{name}={value.hex()}" for name, value in headers))


def new_producer(bootstrap: str, codec: str, transactional_id: str | None = None) -> Producer:
    """An idempotent producer that sends each record in a request of its own, with five in flight."""
    conf: dict[str, Any] = {
        "bootstrap.servers": bootstrap,
        "compression.type": codec,
        "enable.idempotence": True,
        "batch.num.messages": 1,
        "linger.ms": 0,
        "max.in.flight.requests.per.connection": 5,
    }
    if transactional_id is None:
        return Producer(conf)
    producer = Producer({**conf, "transactional.id": transactional_id})
    producer.init_transactions()
    return producer


def send(producer: Producer, words: list[str], outcomes: list[str]) -> None:
    topic, key, value, *pairs = words
    position = len(outcomes)
    outcomes.append("undelivered")

    def on_delivery(error: KafkaError | None, _: Message) -> None:
        if error is None:
            outcomes[position] = "ok"
        else:
            outcomes[position] = "invalid" if error.code() == KafkaError.INVALID_RECORD else str(error)

    headers: list[Any] = [(name, bytes.fromhex(data)) for name, data in (pair.split("=") for pair in pairs)]
    producer.produce(topic, bytes.fromhex(value), bytes.fromhex(key), headers=headers, on_delivery=on_delivery)


def commit(producer: Producer) -> str:
    producer.flush()
    try:
        producer.commit_transaction()
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        producer.abort_transaction()
        return "aborted"
    return "committed"


def produce(bootstrap: str) -> None:
    outcomes: list[str] = []
    settings = ["none"]
    producer = new_producer(bootstrap, *settings)
    for verb, *words in map(str.split, sys.stdin):
        if verb == "send":
            send(producer, words, outcomes)
        elif verb == "begin":
            producer.begin_transaction()
        elif verb == "commit":
            outcomes.append(commit(producer))
            if outcomes[-1] == "aborted":
                # librdkafka keeps its epoch and skips the refused sequence, so its next transaction would fail too.
                producer = new_producer(bootstrap, *settings)
        else:
            producer.flush()
            if verb == "producer":
                settings = words
                producer = new_producer(bootstrap, *settings)
    producer.flush()
    print(*outcomes, sep="\n")


if __name__ == "__main__":
    (serialize if sys.argv[1] == "serialize" else produce)(sys.argv[2])
