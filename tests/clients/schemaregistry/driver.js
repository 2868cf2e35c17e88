// Writes and reads orders with Confluent's serializers. ../README.md describes the arguments and the output.
"use strict";

const fs = require("node:fs");
const path = require("node:path");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const sr = require("@confluentinc/schemaregistry");

const ORDER = { id: 7, customer: { name: "Zoë" } };

/**
 * The descriptor that protoc would generate from order.proto.
 * @param {string} idType
 * @returns {protobuf.DescMessage}
 */
function orderMessage(idType) {
  /** @type {(name: string, message: string, fields: {name: string}[], dependency: string[]) => object} */
  const file = (name, message, fields, dependency) => {
    const field = fields.map((one, at) => ({ ...one, jsonName: one.name, number: at + 1, label: "LABEL_OPTIONAL" }));
    return { name, package: "shop", syntax: "proto3", dependency, messageType: [{ name: message, field }] };
  };
  const customer = { name: "customer", type: "TYPE_MESSAGE", typeName: ".shop.Customer" };
  const files = [
    file("customer.proto", "Customer", [{ name: "name", type: "TYPE_STRING" }], []),
    file("order.proto", "Order", [{ name: "id", type: idType }, customer], ["customer.proto"]),
  ];
  const descriptors = protobuf.fromJson(FileDescriptorSetSchema, { file: files });
  return protobuf.createFileRegistry(descriptors).getMessage("shop.Order");
}

/**
 * The HTTP status with which a request ends.
 * @param {Promise<unknown>} request
 * @returns {Promise<number>}
 */
async function statusOf(request) {
  try {
    await request;
    return 200;
  } catch (error) {
    if (error instanceof sr.RestError) return error.status;
    throw error;
  }
}

/**
 * @param {sr.SchemaRegistryClient} client
 * @param {string} schemas The directory with the schemas.
 */
async function write(client, schemas) {
  const cases = [
    ["avro", "avsc", "shop.Customer", '"int"', sr.AvroSerializer],
    ["json", "json", "customer.json", '"integer"', sr.JsonSerializer],
  ];
  for (const [format, extension, name, idType, Serializer] of cases) {
    const schemaType = format.toUpperCase();
    /** @type {(stem: string) => string} */
    const text = (stem) => fs.readFileSync(path.join(schemas, `${stem}.${extension}`), "utf8");
    const subject = `javascript-customer.${extension}`;
    const customer = { schemaType, schema: text("customer") };
    await client.register(subject, customer);
    const references = [{ name, subject, version: await client.getVersion(subject, customer) }];
    const topic = `javascript-${format}`;
    await client.register(`${topic}-value`, { schemaType, schema: text("order"), references });
    const serializer = new Serializer(client, sr.SerdeType.VALUE, { useLatestVersion: true, validate: true });
    const data = await serializer.serialize(topic, ORDER);
    const changed = { schemaType, schema: text("order").replace(idType, '"string"'), references };
    console.log(format, data.toString("hex"), await statusOf(client.register(`${topic}-value`, changed)));
  }
  /** @type {(idType: string, order: object) => Promise<Buffer>} */
  const serialize = (idType, order) => {
    const message = orderMessage(idType);
    const serializer = new sr.ProtobufSerializer(client, sr.SerdeType.VALUE, { autoRegisterSchemas: true });
    serializer.registry.add(message);
    return serializer.serialize("javascript-protobuf", protobuf.create(message, order));
  };
  const data = await serialize("TYPE_INT32", ORDER);
  console.log("protobuf", data.toString("hex"), await statusOf(serialize("TYPE_STRING", { ...ORDER, id: "7" })));
}

/**
 * @param {sr.SchemaRegistryClient} client
 * @param {string[]} records
 */
async function read(client, records) {
  const classes = { avro: sr.AvroDeserializer, protobuf: sr.ProtobufDeserializer, json: sr.JsonDeserializer };
  for (const record of records) {
    const [topic, data] = record.split("=");
    const deserializer = new classes[topic.split("-").pop()](client, sr.SerdeType.VALUE, { validate: true });
    const order = await deserializer.deserialize(topic, Buffer.from(data, "hex"));
    console.log(JSON.stringify(order, (key, value) => (key === "$typeName" ? undefined : value)));
  }
}

const [verb, url, ...rest] = process.argv.slice(2);
const registry = new sr.SchemaRegistryClient({ baseURLs: [url] });
(verb === "write" ? write(registry, rest[0]) : read(registry, rest)).catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
