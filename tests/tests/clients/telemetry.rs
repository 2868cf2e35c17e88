//! Java's client and librdkafka push their metrics (KIP-714), and follow a change of their subscription.

use std::process::Stdio;
use std::time::Duration;

use klamm_client::{ConfigOperation, ConfigResource, NewTopic};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::process::Process;
use klamm_tests::requests::admin_page;
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::{Jars, JavaProgram, PythonEnvironment, workspace};
use tokio::task::spawn_blocking;

const TEST: &str = "clients_push_the_metrics_of_their_subscription";
const JAVA: &str = r#"client_software_name="apache-kafka-java""#;
const PYTHON: &str = r#"client_id="say \"hello\"""#;
const PYTHON_PROGRAM: &str = r#"
import sys
from confluent_kafka import Consumer, Producer

settings = {"bootstrap.servers": sys.argv[1], "client.id": 'say "hello"'}
producer = Producer(settings)
consumer = Consumer({**settings, "group.id": "readers"})
consumer.subscribe(["orders"])
while True:
    producer.produce("orders", b"order")
    producer.poll(0.1)
    consumer.poll(0.1)
"#;

#[tokio::test(flavor = "multi_thread")]
async fn clients_push_the_metrics_of_their_subscription() {
    let install = || {
        let jars = Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"))?;
        let java = JavaProgram::compile(jars, &workspace().join("tests/clients/java/SteadyProducer.java"))?;
        PythonEnvironment::confluent_kafka().map(|python| (java, python))
    };
    let Some((java, python)) = skip::unless(TEST, spawn_blocking(install).await.unwrap()) else { return };
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("klamm.client.metrics.export", "prometheus")
        .with("offsets.topic.num.partitions", "1")
        .with("group.initial.rebalance.delay.ms", "0");
    let cluster = Cluster::start(&spec).await.unwrap();
    cluster.admin().create_topics(&[NewTopic::named("orders")], false).await.unwrap();
    subscribe(&cluster, "*").await;
    let servers = bootstrap(&cluster);
    let java_arguments = [&servers, "orders", "1", "order", "20"];
    let _java = Process::spawn(java.command().args(java_arguments).stdout(Stdio::null())).unwrap();
    let _python = Process::spawn(python.command().args(["-c", PYTHON_PROGRAM, &servers])).unwrap();

    // No single push of Java has that many records, so the deltas are added up.
    let page = wait_for_page(&cluster, |page| {
        sum(page, "klamm_client_producer_record_send_total{", JAVA) >= 40.0
            && sum(page, "klamm_client_producer_node_request_latency_max{", PYTHON) > 0.0
            && sum(page, "klamm_client_consumer_coordinator_assigned_partitions{", r#"group_id="readers""#)
                > 0.0
    })
    .await;
    assert!(page.contains("# TYPE klamm_client_producer_record_send_total counter\n"), "{page}");
    assert!(page.contains("\nklamm_telemetry_instances 3\n"), "{page}");
    assert!(page.contains("\nklamm_telemetry_dropped_points_total 0\n"), "{page}");

    // librdkafka's consumer has no such metric, and pushes nothing. Its producer counts only the connections since
    // its first subscription, so its value may be 0.
    subscribe(&cluster, "org.apache.kafka.producer.connection.creation.total").await;
    let name = "klamm_client_producer_connection_creation_total{";
    wait_for_page(&cluster, |page| {
        let lines: Vec<_> = page.lines().filter(|line| line.starts_with("klamm_client_")).collect();
        lines.len() == 2 && sum(page, name, JAVA) > 0.0 && lines.iter().any(|line| line.contains(PYTHON))
    })
    .await;
}

async fn subscribe(cluster: &Cluster, metrics: &str) {
    let settings = [("metrics", metrics), ("interval.ms", "200")];
    let settings = settings.map(|(key, value)| (key.to_owned(), ConfigOperation::Set(value.to_owned())));
    cluster.admin().alter_configs(&ConfigResource::ClientMetrics("all".to_owned()), &settings).await.unwrap();
}

async fn wait_for_page(cluster: &Cluster, is_complete: impl Fn(&str) -> bool) -> String {
    let complete = wait_for("the metrics of all clients", Duration::from_secs(90), async || {
        let page = admin_page(&cluster.admin_endpoint(1), "/metrics/clients").await.unwrap();
        if is_complete(&page) { Ok(page) } else { Err(page) }
    });
    complete.await.unwrap()
}

/// The sum of the series that begin with `start` and have this label.
fn sum(page: &str, start: &str, label: &str) -> f64 {
    let lines = page.lines().filter(|line| line.starts_with(start) && line.contains(label));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}
