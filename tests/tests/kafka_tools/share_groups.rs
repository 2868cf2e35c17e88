//! `kafka-share-groups.sh` and `kafka-console-share-consumer.sh`, against one node. They have a script and a recording
//! of their own, which are too slow for the test command.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use klamm_client::{ClientOptions, Connection, NodeAddress};
use klamm_protocol::messages::ShareGroupHeartbeatRequest;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::skip;
use klamm_tests::tools::Jars;

use crate::kafka_tools::bench::{Bench, Tools};
use crate::kafka_tools::compare::{Hits, unexplained};
use crate::kafka_tools::recording::Recording;
use crate::kafka_tools::script::Script;
use crate::kafka_tools::tool_runner::ToolRunner;

pub(crate) const STEPS: &str = "share-groups.txt";
const RECORDING: &str = "share-groups-4.4.0.txt";
/// Small internal topics on one node, and members that get their partitions soon.
const SETTINGS: [(&str, &str); 8] = [
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.assignment.interval.ms", "0"),
];

#[ignore = "runs 60 Java tools, which takes a minute"]
#[tokio::test]
async fn share_tools_print_what_they_print_against_kafka() {
    let test = "share_tools_print_what_they_print_against_kafka";
    let Some(jars) = skip::unless(test, crate::kafka_tools::jars().await) else { return };
    let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() };
    let spec = SETTINGS.iter().fold(one, |spec, (name, value)| spec.with(name, value));
    let cluster = Cluster::start(&spec).await.unwrap();
    let script = Script::parse(&crate::kafka_tools::read(STEPS));
    let recording = Recording::parse(&crate::kafka_tools::read(RECORDING));
    assert_eq!(recording.names(), script.names(), "the recording is of another script: record it again");
    let is_expected =
        |step: &str, lines: &[String]| unexplained(step, recording.printed(step), lines).is_empty();
    let found =
        run(&jars, cluster.bootstrap(), crate::kafka_tools::names_of_nodes(&cluster), is_expected).await;
    let mut hits = Hits::default();
    let mut findings = Vec::new();
    for step in script.names() {
        hits.note(step, recording.printed(step), found.printed(step));
        findings.extend(unexplained(step, recording.printed(step), found.printed(step)));
    }
    findings.extend(hits.never(&script.names()));
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Fails if the recording differs from the output with a live Kafka, and saves the new one.
#[ignore = "starts Apache Kafka, and takes minutes"]
#[tokio::test]
async fn the_recording_is_what_kafka_has_its_share_tools_print() {
    let test = "the_recording_is_what_kafka_has_its_share_tools_print";
    let Some(jars) = skip::unless(test, crate::kafka_tools::jars().await) else { return };
    let spec = SETTINGS.iter().fold(KafkaSpec::light(1), |spec, (name, value)| spec.with(name, value));
    let kafka = Kafka::start(&jars, &spec).await.unwrap();
    let recording = Recording::parse(&crate::kafka_tools::read(RECORDING));
    let is_expected = |step: &str, lines: &[String]| {
        let expected = recording.printed(step);
        lines == expected || expected.is_empty()
    };
    let found = run(&jars, kafka.bootstrap(), crate::kafka_tools::names_of(&kafka), is_expected).await;
    if found != recording {
        let copy = std::env::temp_dir().join(RECORDING);
        fs::write(&copy, found.to_string()).unwrap();
        panic!("the output with Kafka has changed; the new recording is in {}", copy.display());
    }
}

async fn run(
    jars: &Jars,
    nodes: Vec<NodeAddress>,
    names: BTreeMap<String, String>,
    is_expected: impl Fn(&str, &[String]) -> bool,
) -> Recording {
    let node = nodes[0].clone();
    let mut bench = Bench::new(Tools::Kafka(Box::new(ToolRunner::start(jars).unwrap())), nodes, names);
    let mut found = Recording::default();
    for step in Script::parse(&crate::kafka_tools::read(STEPS)).steps() {
        if step.name.starts_with("share-active-") {
            keep_member(&node).await;
        }
        let lines = bench.run(step, |lines| is_expected(&step.name, lines)).await;
        println!("== {}\n{}", step.name, lines.join("\n"));
        found.add(&step.name, lines);
    }
    found
}

/// Joins the group `active`, or joins it again, and waits until the member has partitions.
async fn keep_member(node: &NodeAddress) {
    let connection = Connection::open(node.clone(), &ClientOptions::default()).await.unwrap();
    let request = ShareGroupHeartbeatRequest {
        group_id: "active".to_owned(),
        member_id: "AAAAAAAAAAAAAAAAAAAAAQ".to_owned(),
        subscribed_topic_names: Some(vec!["jobs".to_owned(), "wide".to_owned()]),
        ..ShareGroupHeartbeatRequest::default()
    };
    let assigned = wait_for("the member has both topics", Duration::from_secs(60), async || {
        let response = connection.call(&request).await.map_err(|error| error.to_string())?;
        let topics = response.assignment.as_ref().map_or(0, |assignment| assignment.topic_partitions.len());
        if topics == 2 { Ok(()) } else { Err(format!("{response:?}")) }
    });
    assigned.await.unwrap();
}
