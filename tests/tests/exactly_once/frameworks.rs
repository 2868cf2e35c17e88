//! Flink and Spark Structured Streaming copy a topic that is being written, while nodes and the job are killed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::JavaProgram;
use klamm_types::{PartitionId, TopicName, TopicPartition};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};

use super::application::{Application, jars, sources};
use super::committed::Committed;
use super::{PATIENCE, create, three};

const PARTITIONS: i32 = 3;
/// The nodes that are killed, in this order, before the job is killed and again after it.
const VICTIMS: [u16; 3] = [1, 2, 3];
/// What both frameworks need of Java; their own scripts pass it. The address keeps Spark from looking for another.
pub(crate) const ENVIRONMENT: [(&str, &str); 2] = [
    (
        "JDK_JAVA_OPTIONS",
        "-Xmx1g --add-opens=java.base/java.lang=ALL-UNNAMED --add-opens=java.base/java.lang.invoke=ALL-UNNAMED \
         --add-opens=java.base/java.nio=ALL-UNNAMED --add-opens=java.base/java.util=ALL-UNNAMED \
         --add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
    ),
    ("SPARK_LOCAL_IP", "127.0.0.1"),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and fetches Flink"]
async fn flink_copies_exactly_once_under_kills() {
    let Some(program) = program("flink_copies_exactly_once_under_kills", "flink", "FlinkCopy").await else {
        return;
    };
    let mut run = Run::start(program).await;
    let written = run.suffer_kills().await;
    assert_eq!(sorted(run.target.texts().map(|(_, value)| value)), written);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and fetches Spark"]
async fn spark_reads_exactly_once_under_kills() {
    let Some(program) = program("spark_reads_exactly_once_under_kills", "spark", "SparkCopy").await else {
        return;
    };
    let mut run = Run::start(program).await;
    let written = run.suffer_kills().await;
    let files = home(&run.cluster).join("files");
    let in_files = wait_for("the files have all records", PATIENCE, async || {
        run.job.check_alive();
        let lines = committed_lines(&files);
        if lines.len() < written.len() { Err(format!("{} lines", lines.len())) } else { Ok(lines) }
    });
    assert_eq!(in_files.await.unwrap(), written);
    let mut in_topic = sorted(run.target.texts().map(|(_, value)| value));
    in_topic.dedup();
    assert_eq!(in_topic, written);
}

pub(crate) async fn program(test: &str, name: &'static str, class: &str) -> Option<JavaProgram> {
    let jars = skip::unless(test, jars(name).await)?;
    let source = sources(name).join(class).with_extension("java");
    skip::unless(test, spawn_blocking(move || JavaProgram::compile(jars, &source)).await.unwrap())
}

pub(crate) fn sorted(numbers: impl Iterator<Item = String>) -> Vec<usize> {
    let mut numbers: Vec<_> = numbers.map(|number| number.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

/// The numbers in those files of Spark's sink that its log lists. Other files are of batches that were interrupted.
fn committed_lines(files: &Path) -> Vec<usize> {
    let mut listed = BTreeSet::new();
    for entry in fs::read_dir(files.join("_spark_metadata")).into_iter().flatten().flatten() {
        // Checksums, and entries that are being written, have a dot in front.
        if !entry.file_name().to_string_lossy().starts_with('.') {
            let text = fs::read_to_string(entry.path()).unwrap();
            let entries = text.lines().skip(1).map(|line| serde_json::from_str::<Value>(line).unwrap());
            listed.extend(entries.map(|entry| entry["path"].as_str().unwrap().replace("file://", "")));
        }
    }
    let texts: Vec<_> = listed.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    sorted(texts.iter().flat_map(|text| text.lines()).map(str::to_owned))
}

/// The directory of the job.
fn home(cluster: &Cluster) -> PathBuf {
    cluster.path().join("job")
}

/// A job that copies the topic `source` to `target`.
struct Run {
    job: Application,
    program: JavaProgram,
    target: Committed,
    cluster: Cluster,
}

impl Run {
    async fn start(program: JavaProgram) -> Self {
        let cluster = Cluster::start(&three()).await.unwrap();
        create(&cluster, &["source", "target"], PARTITIONS, 3).await;
        let target = Committed::of(&cluster, "target", PARTITIONS);
        Self { job: Self::start_job(&program, &cluster), program, target, cluster }
    }

    fn start_job(program: &JavaProgram, cluster: &Cluster) -> Application {
        let home = home(cluster);
        fs::create_dir_all(&home).unwrap();
        let mut command = program.command();
        command.envs(ENVIRONMENT).current_dir(&home);
        command.arg(bootstrap(cluster)).arg(&home).args(["source", "target"]);
        Application::start(command, &home.with_extension("log"))
    }

    /// Kills each node, then the job, then each node again, and waits after each kill until the job has copied records that
    /// were written after it. Returns the written numbers, once all of them are in the target.
    async fn suffer_kills(&mut self) -> Vec<usize> {
        let writer = Writer::start(&self.cluster);
        self.copies(writer.written() + 1).await;
        for round in 0..2 {
            for victim in VICTIMS {
                self.cluster.node(victim).kill().unwrap();
                self.copies(writer.written() + 20).await;
                self.cluster.node(victim).restart().unwrap();
                self.all_in_sync().await;
            }
            if round == 0 {
                self.job.check_alive();
                self.job.kill().await;
                self.job = Self::start_job(&self.program, &self.cluster);
                self.copies(writer.written() + 20).await;
            }
        }
        let count = writer.stop().await;
        self.copies(count).await;
        println!("{count} records were written, and the target has {}", self.target.records.len());
        (0..count).collect()
    }

    /// Waits until the target has all numbers below `end`.
    async fn copies(&mut self, end: usize) {
        let Self { job, target, .. } = self;
        let copied = wait_for("the job copies", 2 * PATIENCE, async || {
            job.check_alive();
            target.poll().await;
            let mut numbers = sorted(target.texts().map(|(_, value)| value));
            numbers.dedup();
            let found = numbers.partition_point(|number| *number < end);
            if found == end { Ok(()) } else { Err(format!("{found} of {end} records")) }
        });
        copied.await.unwrap();
    }

    async fn all_in_sync(&mut self) {
        self.cluster.wait_ready().await.unwrap();
        setup::until_all_in_sync(&self.cluster).await;
    }
}

/// Writes the numbers from 0 on to the topic `source`, about fifty a second.
struct Writer {
    written: watch::Receiver<usize>,
    writing: JoinHandle<usize>,
}

impl Writer {
    fn start(cluster: &Cluster) -> Self {
        let producer = Producer::new(cluster.client(), ProducerOptions::default());
        let (sender, written) = watch::channel(0);
        let writing = tokio::spawn(async move {
            let mut count = 0;
            while sender.send(count).is_ok() {
                let partition = PartitionId(i32::try_from(count).unwrap() % PARTITIONS);
                let at = TopicPartition::new(TopicName::new("source").unwrap(), partition);
                let now = setup::now();
                let record = OwnedRecord::of_value(now, Bytes::from(count.to_string()));
                producer.send(&at, record).await.unwrap().wait().await.unwrap();
                count += 1;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            count
        });
        Self { written, writing }
    }

    fn written(&self) -> usize {
        *self.written.borrow()
    }

    /// Returns how many records were written.
    async fn stop(self) -> usize {
        drop(self.written);
        self.writing.await.unwrap()
    }
}
