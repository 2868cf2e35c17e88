//! The producers of librdkafka and Java send what confluent-kafka's serializers have written. Confluent's
//! serializers for Java are not on Maven Central. `tests/clients/README.md` describes the drivers.

use std::process::Command;

use klamm_client::{Isolation, NewTopic};
use klamm_record::Codec;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::tools::{Jars, JavaProgram, PythonEnvironment, workspace};
use klamm_tests::workload::read_logs;
use klamm_tests::{setup, skip};
use klamm_types::TopicPartition;

use super::{DECODING, KEY_STRATEGY, KEYS, STRATEGIES, VALUE_STRATEGY, strategy_class, three_nodes};
use crate::registry::harness::PATIENCE;
use crate::registry::terminal::{Terminal, registry_url};

const TEST: &str = "producers_are_checked_with_all_formats_strategies_and_codecs";

/// A record as the drivers write it: topic, key, value and headers.
#[derive(Clone)]
struct Serialized(Vec<String>);

impl Serialized {
    fn with_topic(&self, topic: &str) -> Self {
        Self([&[topic.to_owned()], &self.0[1..]].concat())
    }

    /// The same record without the last byte of its value, which then does not decode.
    fn cut(&self) -> Self {
        let mut words = self.0.clone();
        let length = words[2].len() - 2;
        words[2].truncate(length);
        Self(words)
    }

    /// The same record with a header that tells it from others.
    fn numbered(&self, number: u8) -> Self {
        Self([&self.0[..], &[format!("number={number:02x}")]].concat())
    }
}

/// The commands for a driver, and what it must print for each `send` and `commit`.
#[derive(Default)]
struct Plan {
    commands: String,
    expected: Vec<&'static str>,
}

impl Plan {
    fn run(&mut self, command: &str) {
        self.commands += &format!("{command}\n");
    }

    fn send(&mut self, record: &Serialized, expected: &'static str) {
        self.run(&format!("send {}", record.0.join(" ")));
        self.expected.push(expected);
    }

    fn commit(&mut self, expected: &'static str) {
        self.run("commit");
        self.expected.push(expected);
    }
}

async fn create(cluster: &Cluster, name: &str, strategy: &str) -> TopicPartition {
    let class = strategy_class(strategy);
    let configs = setup::configs(&[KEYS, DECODING, (KEY_STRATEGY, &class), (VALUE_STRATEGY, &class)]);
    let topic =
        NewTopic { partitions: Some(1), replication_factor: Some(3), configs, ..NewTopic::named(name) };
    setup::create_topic(&cluster.admin(), topic).await.remove(0)
}

/// Every record passes with every codec, and is refused with a damaged value or in the topic `strangers`.
fn plan_matrix(plan: &mut Plan, records: &[Serialized]) {
    for codec in Codec::ALL {
        plan.run(&format!("producer {codec}"));
        for record in records {
            plan.send(record, "ok");
            plan.send(&record.cut(), "invalid");
            plan.send(&record.with_topic("strangers"), "invalid");
            plan.run("flush");
        }
    }
}

/// Every seventh of 100 requests in flight is bad, from the first on. Then a bad record ends one of two
/// transactions. Returns the numbers of the records that readers must see.
fn plan_order(plan: &mut Plan, record: &Serialized, transactional_id: &str) -> Vec<u8> {
    let mut visible = Vec::new();
    plan.run("producer none");
    for number in 0..100 {
        if number % 7 == 0 {
            plan.send(&record.cut().numbered(number), "invalid");
        } else {
            plan.send(&record.numbered(number), "ok");
            visible.push(number);
        }
    }
    plan.run(&format!("producer none {transactional_id}"));
    plan.run("begin");
    plan.send(&record.numbered(100), "ok");
    plan.send(&record.cut().numbered(101), "invalid");
    plan.commit("aborted");
    plan.run("begin");
    for number in [100, 102] {
        plan.send(&record.numbered(number), "ok");
        visible.push(number);
    }
    plan.commit("committed");
    visible
}

async fn assert_numbers(cluster: &Cluster, at: TopicPartition, expected: &[u8]) {
    let complete = wait_for("the last commit", PATIENCE, async || {
        let logs =
            read_logs(&cluster.client(), [at.clone()].into_iter(), Isolation::ReadCommitted).await.unwrap();
        let records = logs.into_values().flatten();
        let numbers: Vec<_> =
            records.map(|record| record.headers.last().unwrap().1.as_ref().unwrap()[0]).collect();
        if numbers.last() == expected.last() { Ok(numbers) } else { Err(format!("{numbers:?}")) }
    });
    assert_eq!(complete.await.unwrap(), expected, "{at}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a long campaign"]
async fn producers_are_checked_with_all_formats_strategies_and_codecs() {
    let clients = workspace().join("tests/clients");
    let Some(python) = skip::unless(TEST, PythonEnvironment::schema_registry()) else {
        return;
    };
    let jars = Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"));
    let java = jars.and_then(|jars| JavaProgram::compile(jars, &clients.join("java/ValidationDriver.java")));
    let Some(java) = skip::unless(TEST, java) else { return };
    let python = |arguments: &[&str]| -> Command {
        let mut command = python.command();
        command.arg(clients.join("python/validation_driver.py")).args(arguments);
        command
    };
    let cluster = three_nodes().await;
    let terminal = Terminal::new(&cluster.endpoint(1));
    let serialize = async |cases: &str| {
        let lines =
            terminal.run(python(&["serialize", &registry_url(&cluster, 2)]), cases.as_bytes()).await.text();
        lines.lines().map(|line| Serialized(line.split(' ').map(str::to_owned).collect())).collect::<Vec<_>>()
    };

    let mut cases = String::new();
    let mut topics = Vec::new();
    for format in ["avro", "protobuf", "json"] {
        for strategy in STRATEGIES {
            let topic = format!("{format}-{strategy}");
            topics.push(create(&cluster, &topic, strategy).await);
            cases += &format!("{topic} {format} {strategy} prefix\n{topic} {format} {strategy} header\n");
        }
    }
    let strangers = create(&cluster, "strangers", "TopicName").await;
    cases += "order-librdkafka avro TopicName prefix\norder-java avro TopicName prefix\n";
    let mut records = serialize(&cases).await;
    let ordered = records.split_off(2 * topics.len());
    let drivers = [("librdkafka", python(&["produce"])), ("java", java.command())];
    for ((name, mut driver), record) in drivers.into_iter().zip(&ordered) {
        let at = create(&cluster, &format!("order-{name}"), "TopicName").await;
        let mut plan = Plan::default();
        plan_matrix(&mut plan, &records);
        let visible = plan_order(&mut plan, record, name);
        driver.arg(setup::bootstrap(&cluster));
        let printed = terminal.run(driver, plan.commands.as_bytes()).await.text();
        assert_eq!(printed.lines().collect::<Vec<_>>(), plan.expected, "{name}");
        assert_numbers(&cluster, at, &visible).await;
    }
    let all = topics.into_iter().chain([strangers.clone()]);
    for (at, log) in read_logs(&cluster.client(), all, Isolation::ReadUncommitted).await.unwrap() {
        // Two producers have sent two places of the id with each codec.
        assert_eq!(log.len(), if at == strangers { 0 } else { 2 * 2 * Codec::ALL.len() }, "{at}");
    }
}
