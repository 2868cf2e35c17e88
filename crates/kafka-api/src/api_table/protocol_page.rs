//! Generates `docs/reference/apis.md` from the table of handlers, and checks it against the recorded requests.
//!
//! `KLAMM_RECORD_REQUESTS=1 cargo xtask system wire clients kafka_tools cluster` records the requests again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use klamm_protocol::{ApiKey, VersionRange};

use crate::dispatch::table::ApiTable;

/// The name in the record of the test that sends every request in every version.
const EVERYTHING: &str = "every-version";

/// The other names in the record.
const CLIENTS: [&str; 9] =
    ["aiokafka", "franz-go", "java", "kafka-python", "kafka-tools", "kafkajs", "kcat", "klamm", "librdkafka"];

const HEAD: &str = "\
# Supported Kafka APIs and versions

A broker serves every API of a Kafka 4.4 broker, in the same versions. [Differences from Kafka](differences.md) lists where the responses differ.

- As in Kafka, Produce is advertised from version 0 and rejected below 3. Otherwise librdkafka would assume that the broker does not support compression.
- The two APIs of [client telemetry](../operate/monitoring.md#metrics-of-clients) are advertised only while it is turned on.
- Nodes talk to each other over gRPC, so controllers do not serve the Kafka protocol.

A test sends every version to a live node, and checks the bytes with Kafka's own serializers. [`tests/requests.txt`](../../tests/requests.txt) lists the versions that each tested client uses.

<!-- This page is generated from the table of handlers; a test compares. -->

| key | API | versions |
|---|---|---|
";

/// The recorded versions by client and API.
type Record<'a> = BTreeMap<&'a str, BTreeMap<&'a str, BTreeSet<i16>>>;

fn parse(record: &str) -> Record<'_> {
    let mut parsed = Record::new();
    for line in record.lines() {
        let mut words = line.split(' ');
        let (client, api) = (words.next().unwrap(), words.next().unwrap());
        let versions = words.map(|word| word.parse().unwrap()).collect();
        parsed.entry(client).or_default().insert(api, versions);
    }
    parsed
}

/// # Panics
/// If the table's versions are not Kafka's, or if the record lacks a version that is served, contains one that is not,
/// or names an unknown client.
pub(crate) fn page(table: &ApiTable, record: &str) -> String {
    check(table, &parse(record));
    let mut page = HEAD.to_owned();
    for key in ApiKey::ALL.iter().copied().filter(|key| key.is_on_broker()) {
        let versions = range(key.stable_versions());
        let served = table.row(key).map(|row| range(row.versions));
        assert_eq!(served.as_ref(), Some(&versions), "the page says that {key} has Kafka's versions");
        writeln!(page, "| {} | {key} | {versions} |", key.code()).unwrap();
    }
    page
}

fn check(table: &ApiTable, record: &Record<'_>) {
    for name in CLIENTS {
        assert!(record.contains_key(name), "the record has no requests of {name}");
    }
    let served: BTreeSet<_> = table.served_versions().map(|(key, version)| (key.name(), version)).collect();
    for (client, asked) in record {
        let is_known = *client == EVERYTHING || CLIENTS.contains(client);
        assert!(is_known, "the record has requests of {client}, which is not in CLIENTS");
        for (api, versions) in asked {
            for version in versions {
                assert!(served.contains(&(api, *version)), "{client}: {api} {version} is not served");
            }
        }
    }
    for (api, version) in served {
        let asked = record[EVERYTHING].get(api).is_some_and(|versions| versions.contains(&version));
        assert!(asked, "no test shows {api} {version}");
    }
}

/// `0-3`, or `0` for a single version.
fn range(versions: VersionRange) -> String {
    let first = versions.min();
    let last = versions.max();
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}
