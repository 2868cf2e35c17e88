'use strict';
// Logs in with kafkajs: login_driver.js FILE. The README beside this directory describes the file and the answer.

const fs = require('node:fs');
const { Kafka, logLevel } = require('kafkajs');

/**
 * @typedef {object} Attempt
 * @property {string} bootstrap
 * @property {string} protocol
 * @property {string} mechanism
 * @property {string} user
 * @property {string} password
 * @property {string} ca
 * @property {string} certificate
 * @property {number} patience_ms
 */

/**
 * @param {Attempt} attempt
 * @returns {Promise<{topics: string[]} | {error: string}>}
 */
async function outcome({ bootstrap, protocol, mechanism, user, password, ca, certificate, patience_ms: patience }) {
  const own = certificate ? { key: fs.readFileSync(certificate), cert: fs.readFileSync(certificate) } : {};
  const oauthBearerProvider = async () => ({ value: password });
  const admin = new Kafka({
    brokers: [bootstrap],
    ssl: protocol.endsWith('SSL') && { ca: [fs.readFileSync(ca)], ...own },
    sasl: mechanism ? { mechanism: mechanism.toLowerCase(), username: user, password, oauthBearerProvider } : undefined,
    connectionTimeout: patience,
    authenticationTimeout: patience,
    requestTimeout: patience,
    retry: { retries: 0 },
    logLevel: logLevel.NOTHING,
  }).admin({ retry: { retries: 0 } });
  try {
    await admin.connect();
    return { topics: await admin.listTopics() };
  } catch (error) {
    return { error: String(error) };
  } finally {
    await admin.disconnect();
  }
}

const attempts = JSON.parse(fs.readFileSync(process.argv[2], 'utf8'));
// A refused connection may leave timers behind.
Promise.all(attempts.map(outcome)).then((all) => process.stdout.write(JSON.stringify(all), () => process.exit(0)));
