'use strict';
// Sends each line of a file as a record: backfill.js BOOTSTRAP TOPIC CODEC FILE. kafkajs makes one request of them all.

const fs = require('node:fs');
const { Kafka, CompressionTypes, CompressionCodecs, Partitioners, logLevel } = require('kafkajs');

CompressionCodecs[CompressionTypes.Snappy] = require('kafkajs-snappy');

const CODECS = { gzip: CompressionTypes.GZIP, snappy: CompressionTypes.Snappy };

async function main(bootstrap, topic, codec, path) {
  const lines = fs.readFileSync(path, 'latin1').split('\n').filter(Boolean);
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.WARN });
  // Naming the default partitioner avoids a warning.
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const messages = lines.map((line) => ({ key: line.slice(0, 8), value: line }));
  await producer.send({ topic, messages, compression: CODECS[codec] });
  await producer.disconnect();
}

main(...process.argv.slice(2));
