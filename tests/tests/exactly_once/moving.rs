//! Flink and Kafka Streams stop on Apache Kafka, and continue on its mirror in Klamm. Both keep offsets outside
//! their groups, so their results are exact only if the copy has the offsets of the source.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::{Admin, Cluster as Client, NewTopic, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::mirror::Mirror;
use klamm_tests::process::Process;
use klamm_tests::tools::{Jars, workspace};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::{setup, skip};
use klamm_types::{PartitionId, TopicName, TopicPartition};
use tokio::task::spawn_blocking;

use super::application::Application;
use super::committed::Committed;
use super::frameworks::{ENVIRONMENT, program, sorted};
use super::word_count::{LINES, PARTITIONS, assert_each_counted_once, write};
use super::{PATIENCE, three};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and fetches Flink"]
async fn flink_moves_from_kafka_with_its_savepoint() {
    let test = "flink_moves_from_kafka_with_its_savepoint";
    let Some(program) = program(test, "flink", "FlinkCopy").await else { return };
    let Some(site) = Site::start(test, ["source", "target"]).await else { return };
    let home = site.klamm.path().join("job");
    fs::create_dir(&home).unwrap();
    let start = |bootstrap: &str, savepoint: Option<PathBuf>| {
        let mut command = program.command();
        command.envs(ENVIRONMENT).current_dir(&home);
        command.arg(bootstrap).arg(&home).args(["source", "target"]).args(savepoint);
        Application::start(command, &home.with_extension("log"))
    };

    // The job stops in the middle of its work, so its savepoint names a transaction with records.
    let mut job = start(&site.kafka.bootstrap()[0].to_string(), None);
    let mut numbers = Numbers::start(site.kafka.client(), 0).await;
    let is_stopped = Cell::new(false);
    let load = async {
        while !is_stopped.get() {
            numbers.write(4).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let stop = async {
        Committed::read_by(&site.kafka.client(), "target", PARTITIONS).read_until(1).await;
        fs::write(home.join("stop"), "").unwrap();
        assert!(job.until_it_ends().await.success(), "{}", job.log());
        is_stopped.set(true);
    };
    tokio::join!(Box::pin(load), Box::pin(stop));
    numbers.write(50).await;
    let klamm = site.switch_over().await;

    let savepoint = fs::read_dir(home.join("savepoints")).unwrap().next().unwrap().unwrap().path();
    let mut job = start(&setup::bootstrap(&klamm), Some(savepoint));
    let mut numbers = Numbers::start(klamm.client(), numbers.next).await;
    numbers.write(50).await;
    let mut target = Committed::of(&klamm, "target", PARTITIONS);
    let copied = wait_for("the job copies the rest", PATIENCE, async || {
        job.check_alive();
        target.poll().await;
        let count = target.records.len();
        if count >= numbers.next { Ok(()) } else { Err(format!("{count} records")) }
    });
    copied.await.unwrap();
    assert_eq!(sorted(target.texts().map(|(_, value)| value)), (0..numbers.next).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn kafka_streams_moves_from_kafka_with_its_state() {
    let test = "kafka_streams_moves_from_kafka_with_its_state";
    let Some(program) = program(test, "streams", "WordCount").await else { return };
    let Some(site) = Site::start(test, ["lines", "counts"]).await else { return };
    let files = site.klamm.path().to_owned();
    let start = |bootstrap: &str, directory: &str| {
        let mut command = program.command();
        command.arg(bootstrap).arg(files.join(directory)).args(["lines", "counts"]);
        Application::start(command, &files.join("streams.log"))
    };

    let mut application = start(&site.kafka.bootstrap()[0].to_string(), "state");
    let producer = Producer::new(site.kafka.client(), ProducerOptions::default());
    let mut words = write(&producer, 0).await;
    Committed::read_by(&site.kafka.client(), "counts", PARTITIONS).read_until(words / 3).await;
    words += write(&producer, LINES).await;
    application.terminate().await;
    words += write(&producer, 2 * LINES).await;
    // `mirror stop` fails while a topic has no copy, and the copier looks for new topics only every few seconds.
    let admin = site.klamm.admin();
    let find = async || {
        admin.wait_for_leaders("word-count-counts-changelog").await.map_err(|error| error.to_string())
    };
    wait_for("a copy of the changelog", PATIENCE, find).await.unwrap();
    let klamm = site.switch_over().await;

    let producer = Producer::new(klamm.client(), ProducerOptions::default());
    let mut counts = Committed::of(&klamm, "counts", PARTITIONS);
    // The second instance has no state on its disk, and restores it from the changelog of both clusters.
    for (round, directory) in [(3, "state"), (4, "empty")] {
        let mut application = start(&setup::bootstrap(&klamm), directory);
        words += write(&producer, round * LINES).await;
        counts.read_until(words).await;
        application.terminate().await;
        assert_each_counted_once(&counts, words);
    }
}

/// One broker of Kafka, and one node of Klamm that mirrors all its topics.
struct Site {
    copier: Process,
    mirror: Mirror,
    kafka: Kafka,
    klamm: Cluster,
}

impl Site {
    async fn start(test: &str, topics: [&str; 2]) -> Option<Self> {
        let pom = workspace().join("tests/interop/java/pom.xml");
        let jars = skip::unless(test, spawn_blocking(move || Jars::of_pom("interop", &pom)).await.unwrap())?;
        let kafka = Kafka::start(&jars, &KafkaSpec::light(1).with_small_internal_topics()).await.unwrap();
        let spec = ClusterSpec { nodes: 1, ..three() };
        let spec = spec.with("default.replication.factor", "1").with("min.insync.replicas", "1");
        let klamm = Cluster::start(&spec).await.unwrap();
        for name in topics {
            let topic = NewTopic { partitions: Some(PARTITIONS), ..NewTopic::named(name) };
            setup::create_topic(&Admin::new(kafka.client()), topic).await;
        }
        let mirror = Mirror::new(&kafka.bootstrap(), &klamm.bootstrap(), &[]);
        Some(Self { copier: mirror.run(&[]), mirror, kafka, klamm })
    }

    /// Makes all topics writable, and ends the copier and Kafka.
    async fn switch_over(self) -> Cluster {
        let stopped = self.mirror.output(&["stop", "--all", "--timeout", "120"]).await;
        assert_eq!(stopped.code, Some(0), "{}{}", stopped.stdout, stopped.stderr);
        drop((self.copier, self.kafka));
        self.klamm
    }
}

/// Writes rising numbers to the topic `source`. It uses transactions, whose markers leave gaps in the offsets.
struct Numbers {
    producer: TransactionalProducer,
    next: usize,
}

impl Numbers {
    async fn start(client: Client, next: usize) -> Self {
        Self {
            producer: TransactionalProducer::start(client, "numbers", Generation::Older).await.unwrap(),
            next,
        }
    }

    async fn write(&mut self, count: usize) {
        for number in self.next..self.next + count {
            let partition = PartitionId(i32::try_from(number).unwrap() % PARTITIONS);
            let at = TopicPartition::new(TopicName::new("source").unwrap(), partition);
            self.producer.send(&at, "key", Some(&number.to_string())).await.unwrap();
        }
        self.producer.end(true).await.unwrap();
        self.next += count;
    }
}
