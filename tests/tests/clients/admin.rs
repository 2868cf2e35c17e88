//! Every function of every client's admin interface is called once.

use std::collections::BTreeMap;
use std::process::Command;

use bytes::Bytes;
use klamm_client::{NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup;
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::{
    GoProgram, Jars, JavaProgram, NodePackages, PythonEnvironment, ToolError, workspace,
};
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use serde::Deserialize;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::DRIVER_TIME_MAX;
use super::client::parse;
use super::every_client::for_each;

const TEST: &str = "every_admin_function_of_every_client_works";
/// kcat has no admin interface.
const CLIENTS: [&str; 8] =
    ["java", "librdkafka", "kafka-python", "aiokafka", "franz-go", "sarama", "kafka-go", "kafkajs"];

/// What a driver reports about one call.
#[derive(Debug, Deserialize)]
struct Call {
    function: String,
    /// A part of the result, or after `!` a part of the error.
    expected: String,
    result: String,
    error: Option<String>,
}

impl Call {
    fn is_as_expected(&self) -> bool {
        match (self.expected.strip_prefix('!'), &self.error) {
            (Some(expected), Some(error)) => error.contains(expected),
            (None, None) => self.result.contains(&self.expected),
            _ => false,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_admin_function_of_every_client_works() {
    let mut drivers = Vec::new();
    for client in CLIENTS {
        let installed = spawn_blocking(move || driver(client)).await.unwrap();
        drivers.extend(skip::unless(&format!("{TEST} ({client})"), installed).map(|_| client));
    }
    // With one node, each call sees what the one before it has changed.
    let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS")
        .with("offsets.topic.num.partitions", "2")
        .with("share.coordinator.state.topic.num.partitions", "2")
        .with("transaction.state.log.num.partitions", "2");
    let cluster = Cluster::start(&one.combined()).await.unwrap();
    for client in &drivers {
        prepare(&cluster, client).await;
    }
    let wrong = for_each(&drivers, |client| wrong_calls(client, bootstrap(&cluster))).await.concat();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn driver(client: &str) -> Result<Command, ToolError> {
    let sources = workspace().join("tests/clients");
    let mut command;
    match client {
        "java" => {
            let jars = Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"))?;
            command = JavaProgram::compile(jars, &sources.join("java/AdminDriver.java"))?.command();
        }
        "kafkajs" => {
            command = NodePackages::of_lock("kafkajs", &sources.join("kafkajs"))?.command();
            command.arg(sources.join("kafkajs/admin_driver.js"));
        }
        "franz-go" | "sarama" | "kafka-go" => {
            command = GoProgram::build("go-groups", &sources.join("go-groups"))?.command();
            command.arg("admin");
        }
        _ => {
            let packages: Vec<_> = include_str!("../../interop/requirements.txt").lines().collect();
            command = PythonEnvironment::with("clients", &packages)?.command();
            command.arg(sources.join("python/admin_driver.py"));
        }
    }
    command.arg(client);
    Ok(command)
}

/// Creates what a driver expects under its name: a topic with ten records, two groups at offset 3, a transactional id.
async fn prepare(cluster: &Cluster, name: &str) {
    let admin = cluster.admin();
    setup::create_topic(&admin, NewTopic::named(name)).await;
    let at = TopicPartition::new(TopicName::new(name).unwrap(), PartitionId(0));
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let now = setup::now().0;
    for number in 0..10 {
        let record = OwnedRecord::of_value(Timestamp(now + number), Bytes::from_static(b"v"));
        producer.send(&at, record).await.unwrap().wait().await.unwrap();
    }
    for group in [name.to_owned(), format!("{name}-other")] {
        admin.alter_committed_offsets(&group, &BTreeMap::from([(at.clone(), Offset(3))])).await.unwrap();
    }
    let node = cluster.client().any_broker().await.unwrap();
    let find =
        FindCoordinatorRequest { key: String::new(), key_type: 1, coordinator_keys: vec![name.to_owned()] };
    assert_eq!(node.call_within(&find, DRIVER_TIME_MAX).await.unwrap().coordinators[0].error_code, 0);
    let init = InitProducerIdRequest {
        transactional_id: Some(name.to_owned()),
        transaction_timeout_ms: 60_000,
        ..InitProducerIdRequest::default()
    };
    assert_eq!(node.call(&init).await.unwrap().error_code, 0);
}

/// Runs a client's driver, and returns a line for each call with an unexpected outcome.
async fn wrong_calls(client: &'static str, bootstrap: String) -> Vec<String> {
    let mut command =
        tokio::process::Command::from(spawn_blocking(move || driver(client)).await.unwrap().unwrap());
    let output = timeout(DRIVER_TIME_MAX, command.arg(bootstrap).kill_on_drop(true).output()).await;
    let output = output.unwrap_or_else(|_| panic!("{client}: too late")).unwrap();
    assert!(output.status.success(), "{client}: {}", String::from_utf8_lossy(&output.stderr));
    let lines = output.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let calls: Vec<Call> = lines.map(|line| parse(client, line)).collect();
    assert!(!calls.is_empty(), "{client} has called nothing");
    let wrong = calls.iter().filter(|call| !call.is_as_expected());
    wrong
        .map(|Call { function, expected, result, error }| {
            format!("{client}, {function}: expected {expected:?}, got {error:?} and {result:.400}")
        })
        .collect()
}
