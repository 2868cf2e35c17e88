//! Clients read records that only an S3 server has: from an offset, by time, and with `read_committed`.

use klamm_client::{
    ConfigOperation, ConfigResource, Isolation, NewTopic, OffsetSpec, OwnedRecord, Producer, ProducerOptions,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::setup;
use klamm_tests::setup::bootstrap;
use klamm_tests::stores::TestStore;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::{skip, workload};
use klamm_types::{Offset, Timestamp, TopicPartition};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::DRIVER_TIME_MAX;
use super::client::{CLIENTS, Driver};
use super::verify::{by_read, expected, seen, verify_read};
use super::work::{From, ReadLine, ReadWork, at};

const TEST: &str = "clients_read_records_that_only_s3_has";
/// In the topic `plain`, of 100 KB each.
const RECORDS: i64 = 50;

#[tokio::test(flavor = "multi_thread")]
async fn clients_read_records_that_only_s3_has() {
    let mut drivers = Vec::new();
    for client in CLIENTS.into_iter().filter(|client| client.reads) {
        drivers.extend(skip::unless(TEST, spawn_blocking(move || client.driver()).await.unwrap()));
    }
    let Some(store) = TestStore::minio(TEST).unwrap() else { return };
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with("group.initial.rebalance.delay.ms", "0");
    let cluster = Cluster::start(&store.configure(spec)).await.unwrap();
    let plain = write_plain(&cluster).await;
    let records = workload::read_all(&cluster.client(), [plain.clone()].into_iter()).await.unwrap();
    let content: Vec<_> = records[&plain].iter().map(seen).collect();
    move_to_store(&cluster, &plain, RECORDS).await;
    move_to_store(&cluster, &write_transactions(&cluster).await, 6).await;

    let starts = [From::Beginning, From::Offset(33), From::Timestamp(20_500)].into_iter().enumerate();
    let work = starts.map(|(read, from)| ReadWork {
        read,
        topic: "plain".to_owned(),
        partition: 0,
        from,
        until: RECORDS,
    });
    let work: Vec<_> = work.collect();
    for driver in &drivers {
        let name = driver.client.name;
        let lines: Vec<ReadLine> = driver.run("consume", &bootstrap(&cluster), &work).await;
        for (work, found) in work.iter().zip(by_read(lines, work.len()).unwrap()) {
            assert_eq!(verify_read(work, &found, expected(work.from, &content)), Ok(()), "{name}");
        }
        // Its driver cannot copy.
        if name != "kcat" {
            assert_eq!(committed_values(&cluster, driver).await, ["first", "last"], "{name}");
        }
    }
}

async fn create(cluster: &Cluster, name: &str) -> TopicPartition {
    let settings = [("remote.storage.enable", "true"), ("retention.ms", "-1")];
    let configs = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(name) };
    setup::create_topic(&cluster.admin(), topic).await;
    at(name, 0)
}

async fn write_plain(cluster: &Cluster) -> TopicPartition {
    let at = create(cluster, "plain").await;
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let mut deliveries = Vec::new();
    for number in 0..RECORDS {
        let record = OwnedRecord::of_value(Timestamp(1 + number * 1_000), vec![number as u8; 100_000].into());
        deliveries.push(producer.send(&at, record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
    at
}

async fn write_transactions(cluster: &Cluster) -> TopicPartition {
    let at = create(cluster, "transactions").await;
    let mut producer =
        TransactionalProducer::start(cluster.client(), "writer", Generation::Newer).await.unwrap();
    for value in ["first", "aborted", "last"] {
        producer.send(&at, "key", Some(value)).await.unwrap();
        producer.end(value != "aborted").await.unwrap();
    }
    at
}

async fn move_to_store(cluster: &Cluster, at: &TopicPartition, end: i64) {
    let setting = ("local.retention.ms".to_owned(), ConfigOperation::Set("1".to_owned()));
    cluster.admin().alter_configs(&ConfigResource::Topic(at.topic.to_string()), &[setting]).await.unwrap();
    let query = [(at.clone(), OffsetSpec::EarliestLocal)];
    let trimmed = wait_for("the local log is trimmed", DRIVER_TIME_MAX, async || {
        let start = cluster.client().offsets(&query, Isolation::ReadUncommitted).await.remove(at).unwrap();
        let start = start.map_err(|error| error.to_string())?.offset;
        if start == Some(Offset(end)) { Ok(()) } else { Err(format!("it starts at {start:?}")) }
    });
    trimmed.await.unwrap();
}

/// The first two records that a client gets of `transactions` with `read_committed`.
async fn committed_values(cluster: &Cluster, driver: &Driver) -> Vec<String> {
    let name = driver.client.name;
    let target = create(cluster, name).await;
    let work = json!({
        "source": "transactions", "target": name, "group": name, "protocol": "classic",
        "transactional_id": name, "records": 2, "batch": 2,
    });
    let _: Vec<Value> = driver.run("copy", &bootstrap(cluster), &[work]).await;
    let copies =
        workload::read_logs(&cluster.client(), [target.clone()].into_iter(), Isolation::ReadCommitted)
            .await
            .unwrap();
    copies[&target]
        .iter()
        .map(|record| String::from_utf8_lossy(record.value.as_ref().unwrap()).into_owned())
        .collect()
}
