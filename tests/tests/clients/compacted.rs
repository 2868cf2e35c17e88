//! kafka-go and sarama read a compacted and a transactional topic to their ends.

use klamm_client::{Isolation, NewTopic};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::setup;
use klamm_tests::setup::bootstrap;
use klamm_tests::tools::{GoProgram, workspace};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::{skip, workload};
use klamm_types::TopicPartition;
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::DRIVER_TIME_MAX;
use super::work::at;

/// The key of the records that are written until the others are compacted.
const FILLER: &str = "filler";

#[tokio::test(flavor = "multi_thread")]
async fn kafka_go_and_sarama_read_compacted_and_transactional_topics() {
    let built =
        spawn_blocking(|| GoProgram::build("go-groups", &workspace().join("tests/clients/go-groups")));
    let test = "kafka_go_and_sarama_read_compacted_and_transactional_topics";
    let Some(program) = skip::unless(test, built.await.unwrap()) else { return };
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("transaction.state.log.num.partitions", "1")
        .with("log.cleaner.backoff.ms", "100")
        .with("log.cleaner.min.cleanable.ratio", "0")
        .with("log.roll.ms", "50");
    let cluster = Cluster::start(&spec).await.unwrap();
    let admin = cluster.admin();
    for policy in ["compact", "delete"] {
        let configs = vec![("cleanup.policy".to_owned(), policy.to_owned())];
        let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(policy) };
        setup::create_topic(&admin, topic).await;
        let at = at(policy, 0);
        let last = write(&cluster, &at).await;
        // kafka-go does not skip aborted records, nor markers.
        for (client, isolation) in
            [("sarama", Isolation::ReadCommitted), ("kafka-go", Isolation::ReadUncommitted)]
        {
            let mut command = Command::from(program.command());
            command
                .args(["read", client, &bootstrap(&cluster), policy, &last.to_string()])
                .kill_on_drop(true);
            let output = timeout(DRIVER_TIME_MAX, command.output()).await.expect(client).unwrap();
            assert!(
                output.status.success(),
                "{client}, {policy}: {}",
                String::from_utf8_lossy(&output.stderr)
            );
            let text = String::from_utf8(output.stdout).unwrap();
            assert_eq!(text.lines().last(), Some(&*format!("{last} {FILLER:?}")), "{client}, {policy}");
            let read: Vec<_> = text.lines().filter(|line| line.contains("key")).collect();
            assert_eq!(read, lines(&cluster, &at, isolation).await, "{client}, {policy}");
        }
    }
}

/// Writes transactions that leave many empty batches in a compacted log, and waits for them there. Returns the offset of the
/// last record.
async fn write(cluster: &Cluster, at: &TopicPartition) -> i64 {
    for (number, generation) in
        [Generation::Older, Generation::Older, Generation::Newer].into_iter().enumerate()
    {
        let id = format!("{at}-{number}");
        let mut producer = TransactionalProducer::start(cluster.client(), &id, generation).await.unwrap();
        producer.send(at, &format!("key of {number}"), Some("committed")).await.unwrap();
        for committed in [true, false] {
            for _ in 0..3 {
                producer.send(at, "shared key", Some("value")).await.unwrap();
            }
            producer.end(committed).await.unwrap();
        }
    }
    let mut filler = TransactionalProducer::start(cluster.client(), FILLER, Generation::Newer).await.unwrap();
    let expected = if at.topic.as_str() == "compact" { 4 } else { 21 };
    let compacted = wait_for("the compaction", DRIVER_TIME_MAX, async || {
        filler.send(at, FILLER, Some("value")).await.unwrap();
        filler.end(true).await.unwrap();
        let left = lines(cluster, at, Isolation::ReadUncommitted).await;
        if left.len() == expected { Ok(()) } else { Err(format!("{left:?}")) }
    });
    compacted.await.unwrap();
    let logs =
        workload::read_logs(&cluster.client(), [at.clone()].into_iter(), Isolation::ReadUncommitted).await;
    logs.unwrap()[at].last().unwrap().offset.0
}

/// The records other than fillers, as our own consumer reads them and as the Go program prints them.
async fn lines(cluster: &Cluster, at: &TopicPartition, isolation: Isolation) -> Vec<String> {
    let logs = workload::read_logs(&cluster.client(), [at.clone()].into_iter(), isolation).await.unwrap();
    let keys =
        logs[at].iter().map(|record| (record.offset, String::from_utf8_lossy(record.key.as_ref().unwrap())));
    keys.filter(|(_, key)| key != FILLER).map(|(offset, key)| format!("{offset} {key:?}")).collect()
}
