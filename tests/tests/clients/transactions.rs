//! A row of copy jobs: each client reads what the one before has committed, and writes it by transactions of its own.

mod recovery;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{Isolation, NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::setup::bootstrap;
use klamm_tests::{skip, workload};
use klamm_types::Timestamp;
use serde::Serialize;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::client::{CLIENTS, Client, JAVA, LIBRDKAFKA};
use super::three;
use super::work::at;

const TEST: &str = "every_client_copies_by_transactions";
const PARTITIONS: i32 = 2;
/// Records in each partition.
const RECORDS: usize = 120;
/// How long it may take until what was committed can be read.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Serialize)]
struct CopyWork {
    source: String,
    target: String,
    group: String,
    protocol: &'static str,
    transactional_id: String,
    records: usize,
    batch: usize,
}

/// The clients with the protocols of groups that they know.
fn copiers() -> Vec<(Client, &'static str)> {
    // kcat has no transactions.
    let classic =
        CLIENTS.into_iter().filter(|client| client.name != "kcat").map(|client| (client, "classic"));
    classic.chain([(JAVA, "consumer"), (LIBRDKAFKA, "consumer")]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_client_copies_by_transactions() {
    // Each client forms a group of its own, and would wait for further members.
    let spec = three()
        .with("group.initial.rebalance.delay.ms", "0")
        .with("offsets.topic.num.partitions", "3")
        .with("transaction.state.log.num.partitions", "3");
    let cluster = Cluster::start(&spec).await.unwrap();
    let mut source = "first".to_owned();
    create(&cluster, &source).await;
    write_first(&cluster, &source).await;
    let first = committed(&cluster, &source).await;
    for (client, protocol) in copiers() {
        let installed = spawn_blocking(move || client.driver()).await.unwrap();
        let Some(driver) = skip::unless(&format!("{TEST} ({})", client.name), installed) else { continue };
        let target = format!("{}-{protocol}", client.name);
        create(&cluster, &target).await;
        let work = CopyWork {
            source,
            target: target.clone(),
            group: format!("copy-{target}"),
            protocol,
            transactional_id: format!("copy-{target}"),
            records: RECORDS * PARTITIONS as usize,
            batch: 25,
        };
        let begun = Instant::now();
        driver.run::<serde_json::Value>("copy", &bootstrap(&cluster), &[work]).await;
        println!("{target}: {:.1} s", begun.elapsed().as_secs_f64());
        assert_eq!(committed(&cluster, &target).await, first, "{target}");
        source = target;
    }
}

async fn create(cluster: &Cluster, topic: &str) {
    let new =
        NewTopic { partitions: Some(PARTITIONS), replication_factor: Some(3), ..NewTopic::named(topic) };
    let admin = cluster.admin();
    setup::create_topic(&admin, new).await;
}

async fn write_first(cluster: &Cluster, topic: &str) {
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let mut deliveries = Vec::new();
    for number in 0..RECORDS {
        for partition in 0..PARTITIONS {
            let value = Bytes::from(format!("{partition}:{number}"));
            let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), value);
            deliveries.push(producer.send(&at(topic, partition), record).await.unwrap());
        }
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
}

/// The values of each partition that readers of committed records see, once there are as many as there are to be.
async fn committed(cluster: &Cluster, topic: &str) -> BTreeMap<i32, Vec<Bytes>> {
    wait_for("all is committed", PATIENCE, async || {
        let partitions = (0..PARTITIONS).map(|partition| at(topic, partition));
        let logs = workload::read_logs(&cluster.client(), partitions, Isolation::ReadCommitted).await;
        let logs = logs.map_err(|error| error.to_string())?.into_iter();
        let values =
            |log: Vec<klamm_client::ConsumedRecord>| log.into_iter().filter_map(|record| record.value);
        let read: BTreeMap<i32, Vec<Bytes>> =
            logs.map(|(at, log)| (at.partition.0, values(log).collect())).collect();
        let counts: Vec<_> = read.values().map(Vec::len).collect();
        if counts.iter().all(|count| *count >= RECORDS) {
            Ok(read)
        } else {
            Err(format!("{topic}: {counts:?}"))
        }
    })
    .await
    .unwrap()
}
