//! Compacted topics on live nodes, with a reader and a follower that are behind the cleaner.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    Admin, ConfigOperation, ConfigResource, ConsumedRecord, Consumer, ConsumerOptions, Isolation, NewTopic,
    OwnedRecord, Position, Producer, ProducerOptions,
};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::workload::read_logs;
use klamm_types::{BrokerId, Offset, Timestamp, TopicPartition};

use super::offsets::metric;
use super::three;

const PATIENCE: Duration = Duration::from_secs(120);
/// The topics with their `cleanup.policy`.
const TOPICS: [(&str, &str); 2] = [("compacted", "compact"), ("retained", "compact,delete")];
const RECORDS: i64 = 300;
/// About fifty records fill a segment.
const VALUE_BYTES: usize = 20_000;

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_record_of_each_key_survives_on_every_replica() {
    // Broker 1 must lead until it is killed.
    let spec = three()
        .with_long_timeouts()
        .with("log.cleaner.backoff.ms", "100")
        .with("log.retention.check.interval.ms", "200")
        .with("auto.leader.rebalance.enable", "false");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let admin = cluster.admin();
    create_topics(&admin).await;
    let [compacted, retained] = TOPICS.map(|(topic, _)| partition(topic));

    write(&cluster, 0..10).await;
    let mut reader = Consumer::new(&cluster.client(), ConsumerOptions::default());
    reader.assign(compacted.clone(), Position::Beginning);
    let mut read = read_to(&mut reader, &compacted, 10).await;
    cluster.node(2).kill().unwrap();
    write(&cluster, 10..RECORDS).await;
    for at in [&compacted, &retained] {
        assert_newest_survive(&once_compacted(&cluster, at).await);
    }
    read.extend(read_to(&mut reader, &compacted, RECORDS).await);
    assert_newest_survive(&read);
    assert!(metric(&cluster, 1, "broker_cleaned_bytes_total").await.unwrap() > 0);
    assert_eq!(metric(&cluster, 1, "broker_uncleanable_partitions").await, Ok(0));

    // Node 2 continues in the middle of logs that have gaps by now, and then leads them.
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    until_placed(&cluster, BrokerId(1), 3).await;
    cluster.node(1).kill().unwrap();
    until_placed(&cluster, BrokerId(2), 2).await;
    assert_newest_survive(&once_compacted(&cluster, &retained).await);

    for (topic, _) in TOPICS {
        let change = [("retention.ms".to_owned(), ConfigOperation::Set("1".to_owned()))];
        let (admin, resource) = (Admin::new(cluster.client_at(2)), ConfigResource::Topic(topic.to_owned()));
        let set = async || admin.alter_configs(&resource, &change).await.map_err(|error| error.to_string());
        wait_for("a short retention", PATIENCE, set).await.unwrap();
    }
    once_at_most(&cluster, &retained, 0).await;
    assert_newest_survive(&once_compacted(&cluster, &compacted).await);
}

/// What is written at an offset. The first keys are written once, the others many times, and some get tombstones.
fn record_at(offset: i64) -> OwnedRecord {
    let key = if offset < 5 { offset } else { 5 + offset % 20 };
    let value = (offset % 7 != 6).then(|| Bytes::from(offset.to_be_bytes().repeat(VALUE_BYTES / 8)));
    let key = Some(Bytes::from(key.to_string()));
    OwnedRecord { timestamp: Timestamp(1_700_000_000_000), key, value, headers: Vec::new() }
}

/// The records are in order, each is at the offset where it was written, and the newest one of each key is among them.
fn assert_newest_survive(read: &[ConsumedRecord]) {
    assert!(read.is_sorted_by(|one, next| one.offset < next.offset));
    for record in read {
        let written = record_at(record.offset.0);
        assert!(record.key == written.key && record.value == written.value, "offset {}", record.offset);
    }
    let expected: BTreeMap<_, _> = (0..RECORDS).map(|offset| (record_at(offset).key, offset)).collect();
    let newest: BTreeMap<_, _> = read.iter().map(|record| (record.key.clone(), record.offset.0)).collect();
    assert_eq!(newest, expected);
}

fn partition(topic: &str) -> TopicPartition {
    TopicPartition::parse_dir_name(&format!("{topic}-0")).unwrap()
}

async fn create_topics(admin: &Admin) {
    for (topic, policy) in TOPICS {
        let configs = [
            ("cleanup.policy", policy),
            ("segment.bytes", "1048576"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("retention.ms", "-1"),
        ];
        let new = NewTopic {
            assignment: vec![[1, 2, 3].map(BrokerId).into()],
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..NewTopic::named(topic)
        };
        setup::create_topic(admin, new).await;
    }
}

async fn write(cluster: &Cluster, offsets: std::ops::Range<i64>) {
    let producer = Producer::new(cluster.client_at(1), ProducerOptions::default());
    let mut deliveries = Vec::new();
    for offset in offsets {
        for (topic, _) in TOPICS {
            deliveries.push(producer.send(&partition(topic), record_at(offset)).await.unwrap());
        }
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
}

async fn read_to(reader: &mut Consumer, at: &TopicPartition, end: i64) -> Vec<ConsumedRecord> {
    let mut read = Vec::new();
    let reached = wait_for("the reader", PATIENCE, async || {
        read.extend(reader.poll(Duration::from_millis(200)).await.map_err(|error| error.to_string())?);
        let position = reader.position(at);
        if position == Some(Offset(end)) { Ok(()) } else { Err(format!("{position:?}")) }
    });
    reached.await.unwrap();
    read
}

/// The leader's records, once no more are left than one of each key and those of the active segment.
async fn once_compacted(cluster: &Cluster, at: &TopicPartition) -> Vec<ConsumedRecord> {
    once_at_most(cluster, at, 100).await
}

async fn once_at_most(cluster: &Cluster, at: &TopicPartition, count: usize) -> Vec<ConsumedRecord> {
    let client = cluster.client_at(3);
    let shrunk = wait_for("records are removed", PATIENCE, async || {
        // The cleaner has the lowest priority, so leave the processor to it.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let logs = read_logs(&client, [at.clone()].into_iter(), Isolation::ReadUncommitted).await;
        let read: Vec<_> = logs.map_err(|error| error.to_string())?.into_values().flatten().collect();
        if read.len() <= count { Ok(read) } else { Err(format!("{at} has {}", read.len())) }
    });
    shrunk.await.unwrap()
}

/// Waits until both topics have this leader, and this many replicas in sync.
async fn until_placed(cluster: &Cluster, leader: BrokerId, in_sync: usize) {
    let admin = Admin::new(cluster.client_at(3));
    for (topic, _) in TOPICS {
        let placed = wait_for(topic, PATIENCE, async || {
            let view = admin.wait_for_leaders(topic).await.map_err(|error| error.to_string())?;
            let found = &view.partitions[0];
            let is_placed = found.leader == Some(leader) && found.in_sync_replicas.len() == in_sync;
            if is_placed { Ok(()) } else { Err(format!("{found:?}")) }
        });
        placed.await.unwrap();
    }
}
