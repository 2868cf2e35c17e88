//! Kafka Streams: two instances count words in a state store with `exactly_once_v2`, and one of them is killed.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::Cluster;
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::JavaProgram;
use klamm_types::{PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::task::spawn_blocking;

use super::application::{Application, jars, sources};
use super::committed::Committed;
use super::{create, three};

pub(crate) const PARTITIONS: i32 = 4;
const WORDS: [&str; 8] = ["a", "river", "of", "records", "flows", "to", "the", "sea"];
/// Lines before the kill, and again after it.
pub(crate) const LINES: usize = 300;

#[ignore = "takes a minute"]
#[tokio::test(flavor = "multi_thread")]
async fn kafka_streams_counts_each_word_once_though_an_instance_is_killed() {
    let test = "kafka_streams_counts_each_word_once_though_an_instance_is_killed";
    let Some(jars) = skip::unless(test, jars("streams").await) else { return };
    let compiled =
        spawn_blocking(|| JavaProgram::compile(jars, &sources("streams").join("WordCount.java"))).await;
    let Some(program) = skip::unless(test, compiled.unwrap()) else { return };
    let cluster = Cluster::start(&three().with_long_timeouts()).await.unwrap();
    create(&cluster, &["lines", "counts"], PARTITIONS, 3).await;

    let start = |name: &str| {
        let home = cluster.path().join(name);
        let mut command = program.command();
        command.arg(bootstrap(&cluster)).arg(&home).args(["lines", "counts"]);
        Application::start(command, &log_of(&home))
    };
    let (mut first, mut second) = (start("first"), start("second"));
    first.until_it_prints("RUNNING").await;
    second.until_it_prints("RUNNING").await;

    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let mut words = write(&producer, 0).await;
    let mut counts = Committed::of(&cluster, "counts", PARTITIONS);
    // It is in the middle of its work.
    counts.read_until(words / 3).await;
    first.kill().await;
    words += write(&producer, LINES).await;
    counts.read_until(words).await;
    second.check_alive();
    assert_each_counted_once(&counts, words);
}

/// Fails unless the counts of each word rise by one, and add up to `words`.
pub(crate) fn assert_each_counted_once(counts: &Committed, words: usize) {
    let mut last: BTreeMap<String, usize> = BTreeMap::new();
    for (word, count) in counts.texts() {
        let last = last.entry(word.clone()).or_default();
        *last += 1;
        // A word that was counted twice, or not at all, would leave a step out or repeat one.
        assert_eq!(count, last.to_string(), "{word}");
    }
    assert_eq!((last.len(), last.values().sum::<usize>()), (WORDS.len(), words));
}

fn log_of(home: &Path) -> std::path::PathBuf {
    home.with_extension("log")
}

/// Writes lines of two to four words, and returns the number of words.
pub(crate) async fn write(producer: &Producer, from: usize) -> usize {
    let (mut words, mut deliveries) = (0, Vec::new());
    for number in from..from + LINES {
        let line: Vec<_> =
            (0..2 + number % 3).map(|word| WORDS[(number + word * word) % WORDS.len()]).collect();
        words += line.len();
        let partition = PartitionId(i32::try_from(number).unwrap() % PARTITIONS);
        let at = TopicPartition::new(TopicName::new("lines").unwrap(), partition);
        let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), Bytes::from(line.join(" ")));
        deliveries.push(producer.send(&at, record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
    words
}
