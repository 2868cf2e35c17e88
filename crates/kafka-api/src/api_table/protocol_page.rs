//! Generates `docs/reference/apis.md` from the table of handlers and from the recorded requests of clients.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use klamm_protocol::{ApiKey, VersionRange};

use crate::dispatch::table::ApiTable;

/// The name in the record of the test that sends every request in every version.
const EVERYTHING: &str = "every-version";

/// The other names in the record, each with the client and the test that sends its requests.
const CLIENTS: [(&str, &str, &str); 9] = [
    ("aiokafka", "aiokafka", "tests/tests/clients/every_client.rs"),
    ("franz-go", "franz-go", "tests/tests/clients/every_client.rs"),
    ("java", "`kafka-clients`, Kafka's own", "tests/tests/clients/every_client.rs"),
    ("kafka-python", "kafka-python", "tests/tests/clients/every_client.rs"),
    ("kafka-tools", "Kafka's command-line tools", "tests/tests/kafka_tools/main.rs"),
    ("kafkajs", "kafkajs", "tests/tests/clients/every_client.rs"),
    ("kcat", "kcat, on librdkafka", "tests/tests/clients/every_client.rs"),
    ("klamm", "our own commands", "tests/tests/cluster/admin/verbs.rs"),
    ("librdkafka", "librdkafka, through confluent-kafka", "tests/tests/clients/every_client.rs"),
];

const HEAD: &str = "\
# Supported Kafka APIs and versions

The versions of each API that a broker of Kafka 4.4 advertises (*Kafka*), those that this broker advertises (*here*),
and the tests that use them. This page is generated: a test of `crates/kafka-api` compares it with the table of handlers and
with `tests/requests.txt`, and fails when they differ.

`tests/requests.txt` lists the requests that live nodes received in tests. The nodes count them in the metric
`klamm_front_requests_total`, and each run of those tests fails if one of the recorded requests is missing.

- *each version*: `tests/tests/wire/every_version.rs` sends a live node a request in every version, and checks the
  response; Kafka's own serialisers read each request and each response and must write the same bytes.
- *clients*: the versions that unmodified clients use, each in a test that checks the results. The tests of groups,
  transactions and logins use such clients too, but do not record their requests.
- *file*: the handler, below `crates/kafka-api/src/handlers`, with its own tests.

To generate the page again, with the tools that those tests need:

```sh
KLAMM_RECORD_REQUESTS=1 cargo xtask system wire clients kafka_tools cluster
cargo test -p klamm-kafka-api the_table_is_written_down
```

The second command fails and prints the path of the new page.

| key | API | Kafka | here | each version | clients | file |
|---|---|---|---|---|---|---|
";

const FOOT: &str = "
Produce is advertised from version 0 on, as Kafka does, and rejected below 3. The two APIs of
[client telemetry](../operate/monitoring.md#metrics-of-clients) are advertised only while it is turned on. Requests that Kafka's brokers send to
each other and to controllers over this protocol are sent over gRPC here (`docs/internals/protocols/node-to-node.md`).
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
/// If the record lacks a version that is served, contains one that is not, or names an unknown client.
pub(crate) fn page(table: &ApiTable, record: &str) -> String {
    let record = parse(record);
    check(table, &record);
    let mut page = HEAD.to_owned();
    for key in ApiKey::ALL.iter().copied().filter(|key| key.is_on_broker()) {
        let (code, kafka) = (key.code(), range(key.stable_versions()));
        let Some(row) = table.row(key) else {
            writeln!(page, "| {code} | {key} | {kafka} | - | | | |").unwrap();
            continue;
        };
        let here = range(row.versions);
        let shown = listed(&record[EVERYTHING][key.name()]);
        let (clients, file) = (clients(&record, key), file(key));
        writeln!(page, "| {code} | {key} | {kafka} | {here} | {shown} | {clients} | `{file}` |").unwrap();
    }
    page.push_str("\n| name | client | test |\n|---|---|---|\n");
    for (name, who, test) in CLIENTS {
        writeln!(page, "| {name} | {who} | `{test}` |").unwrap();
    }
    page.push_str(FOOT);
    page
}

fn check(table: &ApiTable, record: &Record<'_>) {
    let known: Vec<_> = CLIENTS.iter().map(|(name, ..)| *name).chain([EVERYTHING]).collect();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (name, _, test) in CLIENTS {
        assert!(record.contains_key(name), "the record has no requests of {name}");
        assert!(root.join(test).is_file(), "{test} does not exist");
    }
    let served: BTreeSet<_> = table.served_versions().map(|(key, version)| (key.name(), version)).collect();
    for (client, asked) in record {
        assert!(known.contains(client), "the record has requests of {client}, which is not in CLIENTS");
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

/// The file of the API's handler, with the folder of its family.
fn file(key: ApiKey) -> String {
    let mut snake = String::new();
    for c in key.name().chars() {
        if c.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(c.to_ascii_lowercase());
    }
    let handlers = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/handlers");
    let families = std::fs::read_dir(&handlers).unwrap().map(|entry| entry.unwrap().file_name());
    let mut files = families
        .flat_map(|family| ["", "share/"].map(|part| format!("{}/{part}{snake}.rs", family.display())));
    files
        .find(|file| handlers.join(file).is_file())
        .unwrap_or_else(|| panic!("no handler is named {snake}.rs"))
}

fn range(versions: VersionRange) -> String {
    listed(&versions.iter().collect())
}

/// `0-3, 7` for 0, 1, 2, 3 and 7.
fn listed(versions: &BTreeSet<i16>) -> String {
    let mut runs: Vec<(i16, i16)> = Vec::new();
    for &version in versions {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == version => *last = version,
            _ => runs.push((version, version)),
        }
    }
    let text = |(first, last): &(i16, i16)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    runs.iter().map(text).collect::<Vec<_>>().join(", ")
}

/// The clients that use the API, with their versions, highest first.
fn clients(record: &Record<'_>, key: ApiKey) -> String {
    let mut by_versions = BTreeMap::<_, Vec<&str>>::new();
    for (name, ..) in CLIENTS {
        if let Some(versions) = record[name].get(key.name()) {
            let highest_first: Vec<_> = versions.iter().rev().copied().collect();
            by_versions.entry(highest_first).or_default().push(name);
        }
    }
    let texts = by_versions.iter().rev().map(|(versions, names)| {
        format!("{}: {}", listed(&versions.iter().copied().collect()), names.join(", "))
    });
    texts.collect::<Vec<_>>().join("; ")
}
