"""Writes and reads orders with confluent-kafka's serializers. ../README.md describes the arguments and the output."""

import json
import sys
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    SchemaRegistryError,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format
from google.protobuf.message_factory import GetMessageClass

ORDER: dict[str, Any] = {"id": 7, "customer": {"name": "Zoë"}}


def order_class(id_type: str = "TYPE_INT32") -> Any:
    """The class that protoc would generate from order.proto."""
    pool = descriptor_pool.DescriptorPool()

    def add(name: str, message: str, fields: list[dict[str, str]], imports: list[str]) -> None:
        numbered = [{**field, "number": at + 1, "label": "LABEL_OPTIONAL"} for at, field in enumerate(fields)]
        file = {
            "name": name,
            "package": "shop",
            "syntax": "proto3",
            "dependency": imports,
            "messageType": [{"name": message, "field": numbered}],
        }
        pool.AddSerializedFile(json_format.ParseDict(file, descriptor_pb2.FileDescriptorProto()).SerializeToString())

    add("customer.proto", "Customer", [{"name": "name", "type": "TYPE_STRING"}], [])
    customer = {"name": "customer", "type": "TYPE_MESSAGE", "typeName": ".shop.Customer"}
    add("order.proto", "Order", [{"name": "id", "type": id_type}, customer], ["customer.proto"])
    return GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def write(client: SchemaRegistryClient, schemas: Path) -> None:
    def order_schema(kind: str, extension: str, name: str, change: tuple[str, str] = ("", "")) -> Schema:
        subject = f"python-customer.{extension}"
        customer = Schema((schemas / f"customer.{extension}").read_text(), kind)
        client.register_schema(subject, customer)
        version = client.lookup_schema(subject, customer).version
        text = (schemas / f"order.{extension}").read_text().replace(*change)
        return Schema(text, kind, [SchemaReference(name, subject, version)])

    changed_order = {**ORDER, "id": "7"}
    cases = {
        "avro": (
            AvroSerializer(client, order_schema("AVRO", "avsc", "shop.Customer")),
            ORDER,
            AvroSerializer(client, order_schema("AVRO", "avsc", "shop.Customer", ('"int"', '"string"'))),
            changed_order,
        ),
        "protobuf": (
            ProtobufSerializer(plain := order_class(), client),
            plain(**ORDER),
            ProtobufSerializer(changed := order_class("TYPE_STRING"), client),
            changed(**changed_order),
        ),
        "json": (
            JSONSerializer(order_schema("JSON", "json", "customer.json"), client),
            ORDER,
            JSONSerializer(order_schema("JSON", "json", "customer.json", ('"integer"', '"string"')), client),
            changed_order,
        ),
    }
    for name, (serializer, order, incompatible, other_order) in cases.items():
        context = SerializationContext(f"python-{name}", MessageField.VALUE)
        data = serializer(order, context)
        status = 200
        try:
            incompatible(other_order, context)
        except SchemaRegistryError as error:
            status = error.http_status_code
        print(name, data.hex(), status)


def read(client: SchemaRegistryClient, records: list[str]) -> None:
    deserializers = {
        "avro": AvroDeserializer(client),
        "protobuf": ProtobufDeserializer(order_class(), schema_registry_client=client),
        "json": JSONDeserializer(None, schema_registry_client=client),
    }
    for record in records:
        topic, data = record.split("=")
        name = topic.split("-")[-1]
        order = deserializers[name](bytes.fromhex(data), SerializationContext(topic, MessageField.VALUE))
        print(json.dumps(json_format.MessageToDict(order) if name == "protobuf" else order))


def main(verb: str, url: str, *rest: str) -> None:
    client = SchemaRegistryClient({"url": url})
    if verb == "write":
        write(client, Path(rest[0]))
    else:
        read(client, list(rest))


if __name__ == "__main__":
    main(*sys.argv[1:])
