//! Runs Kafka's own command-line tools, unchanged, against three nodes, and compares their output and exit codes with
//! those of the same commands against Apache Kafka 4.4.0.
//!
//! The output with Kafka is in `kafka-4.4.0.txt`, a recording that an ignored test compares with a live Kafka. Every
//! difference must be in the table in `differences.rs`, from which `differences.md` is generated.

mod bench;
mod compare;
mod differences;
mod normal;
mod offsets_topic;
mod own_tools;
mod page;
mod recording;
mod script;
mod share_groups;
mod streams_groups;
mod tool_runner;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::kafka::{self, Kafka, KafkaSpec};
use klamm_tests::requests::{self, Record, Requests, Versions};
use klamm_tests::skip;
use klamm_tests::tools::{Jars, ToolError};

use bench::{Bench, Tools};
use compare::{Hits, unexplained};
use own_tools::OwnTools;
use recording::Recording;
use script::Script;
use tool_runner::ToolRunner;

#[ignore = "takes more than a minute"]
#[tokio::test]
async fn kafkas_tools_print_what_they_print_against_kafka() {
    let test = "kafkas_tools_print_what_they_print_against_kafka";
    let Some(jars) = skip::unless(test, jars().await) else { return };
    let cluster = Cluster::start(&spec()).await.unwrap();
    let names = names_of_nodes(&cluster);
    let script = Script::read();
    let recording = Recording::read();
    assert_eq!(recording.names(), script.names(), "the recording is of another script: record it again");
    let mut bench =
        Bench::new(Tools::Kafka(Box::new(ToolRunner::start(&jars).unwrap())), cluster.bootstrap(), names);
    let mut hits = Hits::default();
    let mut findings = Vec::new();
    let mut asked = Versions::new();
    for step in script.steps() {
        let expected = recording.printed(&step.name);
        let before = Requests::answered(&cluster).await.unwrap();
        let found = bench.run(step, |lines| unexplained(&step.name, expected, lines).is_empty()).await;
        requests::add(&mut asked, Requests::answered(&cluster).await.unwrap().since(&before));
        bench.settle(step).await;
        hits.note(&step.name, expected, &found);
        findings.extend(unexplained(&step.name, expected, &found));
    }
    findings.extend(hits.never(&script.names()));
    assert!(findings.is_empty(), "{}", findings.join("\n"));
    Record::check("kafka-tools", &asked).unwrap();
}

/// Klamm's program by the names of Kafka's tools, without a Java machine.
#[tokio::test]
async fn our_tools_by_kafkas_names_print_what_kafkas_do() {
    let cluster = Cluster::start(&spec()).await.unwrap();
    let names = names_of_nodes(&cluster);
    let mut bench = Bench::new(Tools::Own(OwnTools::new()), cluster.bootstrap(), names);
    let (script, recording) = (Script::read(), Recording::read());
    let mut findings = Vec::new();
    for step in script.steps().iter().filter(|step| OwnTools::has(step)) {
        let expected = recording.printed(&step.name);
        let compare = |lines: &[String]| OwnTools::unexplained(unexplained(&step.name, expected, lines));
        let found = bench.run(step, |lines| compare(lines).is_empty()).await;
        bench.settle(step).await;
        if step.tool != "VerifiableProducer" {
            findings.extend(compare(&found));
        }
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Only a tool may change a leader or a preferred leader. The planner would otherwise reorder replicas after a
/// minute, and an election that needs no change on Kafka would then move a leadership.
fn spec() -> ClusterSpec {
    ClusterSpec::default()
        .combined()
        // The tools print the other timeouts, so they keep their defaults.
        .with_session_timeout()
        .with("klamm.leader.rebalance.settle.ms", "3600000")
        .with("klamm.planner.enable", "false")
}

/// Replacements for the nodes' ports, paths and ids.
fn names_of_nodes(cluster: &Cluster) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for id in cluster.ids() {
        names.insert(cluster.home(id).join("data").display().to_string(), format!("{{data{id}}}"));
        names.insert(cluster.endpoint(id).port.to_string(), format!("{{client{id}}}"));
        names.insert(cluster.controller_endpoint(id).port.to_string(), format!("{{controller{id}}}"));
        names.insert(cluster.admin_endpoint(id).port.to_string(), format!("{{admin{id}}}"));
    }
    names.insert(klamm_tests::node_process::CLUSTER_ID.to_owned(), "{cluster}".to_owned());
    names
}

#[test]
fn the_page_lists_every_difference() {
    let path = "tests/tests/kafka_tools/differences.md";
    let found = fs::read_to_string(klamm_tests::tools::workspace().join(path)).unwrap();
    let wanted = page::differences();
    if found != wanted {
        let copy = std::env::temp_dir().join("klamm-differences.md");
        fs::write(&copy, wanted).unwrap();
        panic!("the page is out of date; run: cp {} {path}", copy.display());
    }
}

/// Fails if the recording differs from the output with a live Kafka, and saves the new one.
#[ignore = "starts three nodes of Apache Kafka, and takes minutes"]
#[tokio::test]
async fn the_recording_is_what_kafka_has_its_tools_print() {
    let test = "the_recording_is_what_kafka_has_its_tools_print";
    let Some(jars) = skip::unless(test, jars().await) else { return };
    let kafka = Kafka::start(&jars, &KafkaSpec::light(3)).await.unwrap();
    let script = Script::read();
    let recording = Recording::read();
    let mut bench = Bench::new(
        Tools::Kafka(Box::new(ToolRunner::start(&jars).unwrap())),
        kafka.bootstrap(),
        names_of(&kafka),
    );
    let mut anew = Recording::default();
    for step in script.steps() {
        let expected = recording.printed(&step.name);
        let found = bench.run(step, |lines| lines == expected || expected.is_empty()).await;
        anew.add(&step.name, found);
        bench.settle(step).await;
    }
    if anew != recording {
        let copy = std::env::temp_dir().join(recording::NAME);
        fs::write(&copy, anew.to_string()).unwrap();
        panic!("the output with Kafka has changed; the new recording is in {}", copy.display());
    }
}

/// Replacements for Kafka's ports, paths and ids.
fn names_of(kafka: &Kafka) -> BTreeMap<String, String> {
    let mut names = BTreeMap::from([(kafka::CLUSTER_ID.to_owned(), "{cluster}".to_owned())]);
    for id in kafka.ids() {
        let ports = kafka.ports(id);
        names.insert(ports.client.to_string(), format!("{{client{id}}}"));
        names.insert(ports.controller.to_string(), format!("{{controller{id}}}"));
        names.insert(kafka.data(id).display().to_string(), format!("{{data{id}}}"));
    }
    names
}

async fn jars() -> Result<Jars, ToolError> {
    let found = tokio::task::spawn_blocking(|| {
        klamm_tests::tools::on_path("javac")?;
        Jars::of_pom("interop", &java().join("pom.xml"))
    });
    found.await.unwrap()
}

/// The directory of the Java sources.
fn java() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/interop/java"))
}

/// A script or a recording of this folder.
fn read(name: &str) -> String {
    fs::read_to_string(klamm_tests::tools::workspace().join("tests/tests/kafka_tools").join(name)).unwrap()
}
