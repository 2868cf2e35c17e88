'use strict';
// kafkajs as administrator, producer and copier: driver.js create|produce|copy|transact BOOTSTRAP FILE. The README beside this directory
// describes the lines of FILE and of the answers.

const fs = require('node:fs');
const readline = require('node:readline');
const { Kafka, CompressionTypes, CompressionCodecs, logLevel } = require('kafkajs');

CompressionCodecs[CompressionTypes.Snappy] = require('kafkajs-snappy');

const CODECS = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP, snappy: CompressionTypes.Snappy };

const lines = (path) => fs.readFileSync(path, 'utf8').split('\n').filter(Boolean).map((line) => JSON.parse(line));
const plain = (text) => (text === null ? null : Buffer.from(text, 'base64'));
const emit = (fact) => process.stdout.write(`${JSON.stringify(fact)}\n`);

function message(record, partition) {
  const headers = {};
  for (const [name, value] of record.headers) {
    headers[name] = [...(headers[name] ?? []), plain(value)];
  }
  const { timestamp } = record;
  return {
    partition, key: plain(record.key), value: plain(record.value), headers,
    ...(timestamp === null ? {} : { timestamp: String(timestamp) }),
  };
}

async function create(kafka, topics) {
  const admin = kafka.admin();
  await admin.connect();
  for (const { topic, partitions, replication } of topics) {
    const created = await admin.createTopics({
      topics: [{ topic, numPartitions: partitions, replicationFactor: replication }],
    });
    if (!created) throw new Error(`${topic} was there already`);
  }
  await admin.disconnect();
}

/** One request holds one batch: small records go together, a large one goes alone. */
function batches(messages) {
  const LARGE = 500_000;
  const found = [[]];
  for (const next of messages) {
    const last = found.at(-1);
    const is_large = (of) => (of.value?.length ?? 0) >= LARGE;
    if (last.length > 0 && (is_large(next) || is_large(last.at(-1)))) found.push([next]);
    else last.push(next);
  }
  return found;
}

async function produce(kafka, cases) {
  for (const { topic, partition, codec, idempotent, records } of cases) {
    const producer = kafka.producer({ idempotent, ...(idempotent ? { maxInFlightRequests: 1 } : {}) });
    await producer.connect();
    for (const messages of batches(lines(records).map((record) => message(record, partition)))) {
      const responses = await producer.send({ topic, acks: -1, compression: CODECS[codec], messages });
      const base = Number(responses[0].baseOffset);
      messages.forEach((_, place) => emit({ topic, partition, offset: base + place }));
    }
    await producer.disconnect();
  }
}

/** Copies a topic by transactions that commit the group's offsets, too; every third is aborted first. */
async function copy(kafka, works) {
  for (const { source, target, group, transactional_id: transactionalId, records } of works) {
    const consumer = kafka.consumer({ groupId: group, maxWaitTimeInMs: 100 });
    const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, transactionalId });
    await Promise.all([consumer.connect(), producer.connect()]);
    await consumer.subscribe({ topic: source, fromBeginning: true });
    let left = records;
    let count = 0;
    const write = async ({ partition, messages }) => {
      const transaction = await producer.transaction();
      const copied = messages.map(({ key, value }) => ({ partition, key, value }));
      await transaction.send({ topic: target, acks: -1, messages: copied });
      const offset = String(BigInt(messages.at(-1).offset) + 1n);
      await transaction.sendOffsets({ consumerGroupId: group, topics: [{ topic: source, partitions: [{ partition, offset }] }] });
      return transaction;
    };
    await new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
      const eachBatch = async ({ batch }) => {
        if (count++ % 3 === 0) await (await write(batch)).abort();
        await (await write(batch)).commit();
        left -= batch.messages.length;
        if (left <= 0) resolve();
      };
      consumer.run({ autoCommit: false, eachBatch }).catch(reject);
    });
    await Promise.all([consumer.disconnect(), producer.disconnect()]);
  }
}

/** Carries out the steps of transactional producers from standard input, and reports the error of each. */
async function transact(kafka) {
  const producers = new Map();
  const transactions = new Map();
  const steps = {
    start: ({ producer, transactional_id: transactionalId, timeout_ms: transactionTimeout }) => {
      const retry = { retries: 10 };
      producers.set(producer, kafka.producer({ idempotent: true, maxInFlightRequests: 1, transactionalId, transactionTimeout, retry }));
      return producers.get(producer).connect();
    },
    write: async ({ producer, topic, value }) => {
      transactions.set(producer, await producers.get(producer).transaction());
      await transactions.get(producer).send({ topic, acks: -1, messages: [{ partition: 0, value }] });
    },
    commit: ({ producer }) => transactions.get(producer).commit(),
    abort: ({ producer }) => transactions.get(producer).abort(),
  };
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const step = JSON.parse(line);
    emit({ error: await steps[step.do](step).then(() => null, String) });
  }
  await Promise.all([...producers.values()].map((producer) => producer.disconnect()));
}

/** The settings of a login, if the cluster wants one. */
function security() {
  if (!process.env.KLAMM_LOGIN) return {};
  const { mechanism, user: username, password, ca } = JSON.parse(process.env.KLAMM_LOGIN);
  return { ssl: { ca: [fs.readFileSync(ca)] }, sasl: { mechanism: mechanism.toLowerCase(), username, password } };
}

async function main([command, bootstrap, path]) {
  const kafka = new Kafka({
    clientId: 'kafkajs', brokers: bootstrap.split(','), logLevel: logLevel.ERROR, ...security(),
    // The default of one second is too short on a busy machine.
    connectionTimeout: 30_000,
  });
  const commands = { create, produce, copy, transact };
  if (!commands[command]) throw new Error(`no command ${command}`);
  await commands[command](kafka, lines(path));
}

main(process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
