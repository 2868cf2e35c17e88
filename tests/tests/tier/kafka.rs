//! Klamm answers the same steps as Apache Kafka does with its `LocalTieredStorage`, or the difference is listed here.
//!
//! Kafka's answers are a recording. `-- --ignored kafka_answers` runs the steps against Kafka again.

mod steps;

use std::fs;
use std::path::{Path, PathBuf};

use klamm_client::{ClientOptions, Cluster as Client};
use klamm_tests::cluster::Cluster;
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::skip;
use klamm_tests::stores::TestStore;
use klamm_tests::tools::{Jars, workspace};
use tempfile::TempDir;

use crate::tier::nodes;

const RECORDING: &str = include_str!("kafka/kafka-4.4.0.txt");

/// The step and Klamm's answer. `docs/reference/differences.md` has the reasons.
const DIFFERENCES: &[(&str, &str)] = &[
    ("all remote, ListOffsets -3", "offset 6, time 99000, epoch 0"),
    ("both tiers, ListOffsets -3", "offset 6, time 99000, epoch 0"),
    ("lost, ListOffsets 0", "KafkaStorageError"),
    ("lost, Fetch at 0", "KafkaStorageError"),
    ("create with cleanup.policy=compact", "None"),
    ("create with cleanup.policy=compact,delete", "None"),
];

#[tokio::test(flavor = "multi_thread")]
async fn klamm_answers_as_kafka_does() {
    let store = TestStore::directory().unwrap();
    // Kafka uploads only what is rolled.
    let spec = nodes(1, &store).with("klamm.remote.upload.interval.ms", "3600000");
    let cluster = Cluster::start(&spec).await.unwrap();
    let lose = async |topic_id: &str| {
        let keys = store.keys(topic_id).await.unwrap();
        store.objects().delete(&keys).await.unwrap();
    };
    let answers = steps::run(cluster.client(), lose).await;
    let mut expected: Vec<String> = RECORDING.lines().map(str::to_owned).collect();
    for (step, answer) in DIFFERENCES {
        let line = expected.iter_mut().find(|line| line.starts_with(&format!("{step}: "))).expect(step);
        let ours = format!("{step}: {answer}");
        assert_ne!(*line, ours, "this is no difference");
        *line = ours;
    }
    assert_same(&answers, &expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts Apache Kafka; run it after a change of the steps"]
async fn kafka_answers_as_recorded() {
    let pom = workspace().join("tests/tests/tier/kafka/pom.xml");
    let Some(jars) = skip::unless("kafka_answers_as_recorded", Jars::of_pom("tiered", &pom)) else { return };
    let remote = TempDir::with_prefix("kafka-remote-").unwrap();
    let settings = [
        ("remote.log.storage.system.enable", "true"),
        (
            "remote.log.storage.manager.class.name",
            "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        ),
        ("rsm.config.dir", remote.path().to_str().unwrap()),
        ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("log.retention.check.interval.ms", "500"),
        ("log.initial.task.delay.ms", "0"),
        ("transaction.state.log.num.partitions", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
    ];
    let spec = settings.iter().fold(KafkaSpec::light(1), |spec, (name, value)| spec.with(name, value));
    let kafka = Kafka::start(&jars, &spec).await.unwrap();
    let lose = async |topic_id: &str| {
        let mut files = files_below(remote.path());
        files.retain(|file| {
            file.to_str().is_some_and(|file| file.contains(topic_id) && file.ends_with(".log"))
        });
        assert!(!files.is_empty());
        files.iter().for_each(|file| fs::remove_file(file).unwrap());
    };
    let answers = steps::run(Client::new(kafka.bootstrap(), ClientOptions::default()), lose).await;
    let recording = std::env::temp_dir().join("klamm-tiered-kafka-4.4.0.txt");
    fs::write(&recording, answers.join("\n") + "\n").unwrap();
    println!("the new recording is {}", recording.display());
    assert_same(&answers, &RECORDING.lines().map(str::to_owned).collect::<Vec<_>>());
}

fn assert_same(answers: &[String], expected: &[String]) {
    let pairs = answers.iter().zip(expected).filter(|(answer, expected)| answer != expected);
    let different: Vec<_> = pairs.map(|(answer, expected)| format!("- {expected}\n+ {answer}")).collect();
    assert!(different.is_empty(), "{}", different.join("\n"));
    assert_eq!(answers.len(), expected.len(), "{}", answers.join("\n"));
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}
