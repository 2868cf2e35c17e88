//! Replicas of tiered partitions: followers that skip remote records, leaders that lack them, and repairs.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::{
    BrokerAlarm, ConfigOperation, ConfigResource, Consumer, ConsumerOptions, Isolation, NewTopic, OffsetSpec,
    PartitionView, Position,
};
use klamm_log::FileKind;
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::replicas::compare;
use klamm_tests::setup;
use klamm_tests::stores::{StoreFault, TestStore};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use crate::tier::reads::klamm_tier;
use crate::tier::topic::{Topic, metric, until};
use crate::tier::{PATIENCE, nodes};

const TIERED: (&str, &str) = ("remote.storage.enable", "true");
/// Records leave the local disks as soon as they are uploaded.
pub(crate) const TRIMMED: (&str, &str) = ("local.retention.ms", "200");
pub(crate) const KEPT: (&str, &str) = ("local.retention.ms", "-2");
/// Only rolled segments are uploaded, which have ten records.
const ONLY_AT_ROLLS: (&str, &str) = ("klamm.remote.upload.interval.ms", "3600000");

pub(crate) fn spec(count: u16, store: &TestStore, settings: &[(&str, &str)]) -> ClusterSpec {
    let mut spec = nodes(count, store);
    spec.settings.retain(|(name, _)| settings.iter().all(|(given, _)| given != name));
    settings.iter().fold(spec, |spec, (name, value)| spec.with(name, value))
}

/// A topic with one partition on `brokers`, led by the first.
pub(crate) async fn create(
    cluster: &Cluster,
    store: &TestStore,
    name: &str,
    brokers: &[i32],
    settings: &[(&str, &str)],
) -> Topic {
    let common = [TIERED, ("segment.bytes", "1048576"), ("min.insync.replicas", "1")];
    let configs =
        common.iter().chain(settings).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let assignment = vec![brokers.iter().copied().map(BrokerId).collect()];
    let topic = NewTopic { assignment, configs: configs.collect(), ..NewTopic::named(name) };
    cluster.admin().create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
    Topic::open(cluster, store, name).await
}

pub(crate) fn directory(cluster: &Cluster, node: u16, topic: &Topic) -> PathBuf {
    cluster.home(node).join("data").join(topic.at().to_string())
}

/// The base offset and the file of each segment of a replica.
pub(crate) fn segments(cluster: &Cluster, node: u16, topic: &Topic) -> Vec<(i64, PathBuf)> {
    let paths = fs::read_dir(directory(cluster, node, topic)).unwrap().map(|entry| entry.unwrap().path());
    let segment = |path: PathBuf| match FileKind::parse_path(&path)? {
        (base_offset, FileKind::Log) => Some((base_offset.0, path)),
        _ => None,
    };
    let mut segments: Vec<_> = paths.filter_map(segment).collect();
    segments.sort();
    segments
}

async fn until_partition(
    cluster: &Cluster,
    topic: &Topic,
    what: &str,
    condition: impl Fn(&PartitionView) -> bool,
) {
    let admin = cluster.admin();
    let name = [topic.at().topic.to_string()];
    until(what, async || {
        let described =
            admin.describe_topics(&name).await.ok().and_then(|mut topics| topics.remove(0).1.ok());
        described.is_some_and(|view| condition(&view.partitions[0].view))
    })
    .await;
}

pub(crate) async fn until_in_sync(cluster: &Cluster, topic: &Topic, brokers: &[i32]) {
    until_partition(cluster, topic, &format!("the in-sync set {brokers:?}"), |partition| {
        let mut in_sync: Vec<_> = partition.in_sync_replicas.iter().map(|broker| broker.0).collect();
        in_sync.sort_unstable();
        in_sync == brokers
    })
    .await;
}

pub(crate) async fn reassign(cluster: &Cluster, topic: &Topic, brokers: &[i32]) {
    let replicas = brokers.iter().copied().map(BrokerId).collect();
    cluster.admin().reassign(&[(topic.at().clone(), Some(replicas))]).await.unwrap();
    until_in_sync(cluster, topic, brokers).await;
}

/// Replaces the leader on node 1 by the replica on node 2, which has been down.
async fn elect_the_stale_replica(cluster: &mut Cluster, topics: &[&Topic]) {
    cluster.node(1).kill().unwrap();
    cluster.node(2).restart().unwrap();
    let admin = cluster.admin();
    for topic in topics {
        until("an unclean election", async || {
            // It is refused as long as node 1 counts as alive, or node 2 does not.
            drop(admin.elect_leaders(true, Some(std::slice::from_ref(topic.at()))).await);
            let described = admin.describe_topics(&[topic.at().topic.to_string()]).await;
            let view = described.ok().and_then(|mut topics| topics.remove(0).1.ok());
            view.is_some_and(|view| view.partitions[0].view.leader == Some(BrokerId(2)))
        })
        .await;
    }
}

/// The offsets and keys that a `read_committed` consumer gets, up to the record at `last`.
async fn committed_keys(cluster: &Cluster, topic: &Topic, last: i64) -> Vec<(i64, String)> {
    let options = ConsumerOptions { isolation: Isolation::ReadCommitted, ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(&cluster.client(), options);
    consumer.assign(topic.at().clone(), Position::Beginning);
    let mut keys = Vec::new();
    let read = wait_for("the committed records", PATIENCE, async || {
        let records = consumer.poll(Duration::from_millis(200)).await.map_err(|error| error.to_string())?;
        keys.extend(
            records.into_iter().map(|r| (r.offset.0, String::from_utf8(r.key.unwrap().to_vec()).unwrap())),
        );
        if keys.last().is_some_and(|(offset, _)| *offset >= last) { Ok(()) } else { Err(format!("{keys:?}")) }
    });
    read.await.unwrap();
    keys
}

#[tokio::test]
async fn a_new_replica_copies_only_the_local_records_and_can_lead() {
    let store = TestStore::directory().unwrap();
    let cluster = Cluster::start(&spec(3, &store, &[ONLY_AT_ROLLS]).with_long_timeouts()).await.unwrap();
    let topic = create(&cluster, &store, "events", &[1], &[TRIMMED]).await;
    topic.produce(0..15).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 15).await;
    topic.set(&[KEPT]).await;
    topic.produce(15..38).await;
    topic.until_offset(OffsetSpec::EarliestPendingUpload, 35).await;

    reassign(&cluster, &topic, &[2]).await;
    assert_eq!(segments(&cluster, 2, &topic)[0].0, 15);
    topic.produce(38..39).await;
    topic.assert_has(0..39).await;

    // KIP-1023: not even the local records that are uploaded.
    let enabled =
        [("follower.fetch.last.tiered.offset.enable".to_owned(), ConfigOperation::Set("true".to_owned()))];
    cluster.admin().alter_configs(&ConfigResource::AllBrokers, &enabled).await.unwrap();
    let last_tiered_roll =
        segments(&cluster, 2, &topic).iter().map(|(base, _)| *base).rfind(|base| *base <= 35);
    reassign(&cluster, &topic, &[3]).await;
    assert_eq!(Some(segments(&cluster, 3, &topic)[0].0), last_tiered_roll.filter(|base| *base > 15));
    topic.produce(39..40).await;
    topic.assert_has(0..40).await;
}

#[tokio::test]
async fn a_new_replica_gets_more_producers_than_fit_into_one_message() {
    const PRODUCERS: i64 = 25_000;
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&spec(3, &store, &[ONLY_AT_ROLLS]).with_long_timeouts()).await.unwrap();
    let topic = create(&cluster, &store, "events", &[1], &[]).await;
    topic.produce(0..1).await;
    // Recovery finds these batches much sooner than clients could send them.
    cluster.node(1).kill().unwrap();
    let path = segments(&cluster, 1, &topic).remove(0).1;
    let mut bytes = fs::read(&path).unwrap();
    for offset in 1..=PRODUCERS {
        let mut batch = BatchBuilder::new(Compression::NONE)
            .base_offset(Offset(offset))
            .leader_epoch(LeaderEpoch(0))
            .producer(ProducerId(1_000_000 + offset), ProducerEpoch(0), 0);
        batch.append(&NewRecord::new(setup::now(), None, None)).unwrap();
        bytes.extend(batch.build().unwrap());
    }
    fs::write(&path, bytes).unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    topic.set(&[TRIMMED]).await;
    topic.until_offset(OffsetSpec::EarliestLocal, PRODUCERS + 1).await;

    reassign(&cluster, &topic, &[2]).await;
    assert_eq!(segments(&cluster, 2, &topic)[0].0, PRODUCERS + 1);
    until("all producers on the new leader", async || {
        let known = cluster.admin().describe_producers(topic.at()).await;
        known.is_ok_and(|known| known.len() >= usize::try_from(PRODUCERS).unwrap())
    })
    .await;
}

#[tokio::test]
async fn an_overtaken_follower_keeps_its_log_until_it_sees_the_store_and_then_leads_without_it() {
    let Some(store) = TestStore::minio("an_overtaken_follower_keeps_its_log").unwrap() else { return };
    let mut cluster = Cluster::start(&spec(3, &store, &[]).with_long_timeouts()).await.unwrap();
    let topic = create(&cluster, &store, "events", &[1, 2], &[]).await;
    topic.produce(0..5).await;
    cluster.node(2).kill().unwrap();
    topic.set(&[TRIMMED]).await;
    topic.produce(5..20).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 20).await;
    topic.set(&[KEPT]).await;
    store.proxy().set_fault(Some(StoreFault::Gone));
    topic.produce(20..25).await;

    cluster.node(2).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    until("a failed look", async || metric(&cluster, 2, "klamm_remote_failing_replicas").await > 0).await;
    assert_eq!(segments(&cluster, 2, &topic)[0].0, 0);
    store.proxy().set_fault(None);
    until_in_sync(&cluster, &topic, &[1, 2]).await;
    compare(&[1, 2].map(|node| directory(&cluster, node, &topic))).unwrap();
    store.proxy().set_fault(Some(StoreFault::Gone));
    cluster.node(1).kill().unwrap();
    topic.produce(25..26).await;
    assert_eq!((topic.leader().await, topic.offset(OffsetSpec::Earliest).await), (2, 0));
    store.proxy().set_fault(None);
    topic.assert_has(0..26).await;
}

/// KAFKA-15241
#[tokio::test]
async fn an_unclean_election_loses_only_what_was_not_uploaded() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&spec(3, &store, &[ONLY_AT_ROLLS]).with_long_timeouts()).await.unwrap();
    let plain = create(&cluster, &store, "plain", &[1, 2], &[]).await;
    let orders = create(&cluster, &store, "orders", &[1, 2], &[]).await;
    plain.produce(0..3).await;
    // Both transactions begin in the segment that is uploaded, and end in the one that is lost.
    let mut producers = Vec::new();
    for (id, generation) in [("aborted", Generation::Newer), ("committed", Generation::Older)] {
        let mut producer = TransactionalProducer::start(cluster.client(), id, generation).await.unwrap();
        producer.send(orders.at(), id, Some("")).await.unwrap();
        producers.push((producer, id == "committed"));
    }
    cluster.node(2).kill().unwrap();
    plain.produce(3..24).await;
    orders.produce(2..13).await;
    for (producer, is_committed) in &mut producers {
        producer.end(*is_committed).await.unwrap();
    }
    plain.until_offset(OffsetSpec::EarliestPendingUpload, 20).await;
    orders.until_offset(OffsetSpec::EarliestPendingUpload, 12).await;

    elect_the_stale_replica(&mut cluster, &[&plain, &orders]).await;
    plain.produce(20..22).await;
    plain.assert_has(0..22).await;
    // After the two markers.
    orders.produce(14..15).await;
    let mut expected = vec![(1, "committed".to_owned())];
    expected.extend((2..12).chain([14]).map(|offset| (offset, offset.to_string())));
    assert_eq!(committed_keys(&cluster, &orders, 14).await, expected);

    // The old leader drops its tail, and uploads continue the same history.
    cluster.node(1).restart().unwrap();
    until_in_sync(&cluster, &plain, &[1, 2]).await;
    plain.produce(22..31).await;
    plain.until_offset(OffsetSpec::EarliestPendingUpload, 30).await;
    reassign(&cluster, &plain, &[1]).await;
    plain.assert_has(0..31).await;
}

#[tokio::test]
async fn a_stale_leader_waits_for_the_store_and_downloads_a_compacted_topic() {
    let Some(store) = TestStore::minio("a_stale_leader_waits_for_the_store").unwrap() else { return };
    let mut cluster = Cluster::start(&spec(3, &store, &[]).with_long_timeouts()).await.unwrap();
    let compacted = create(&cluster, &store, "compacted", &[1, 2], &[("cleanup.policy", "compact")]).await;
    let given_up = create(&cluster, &store, "given-up", &[1, 2], &[]).await;
    given_up.produce(0..2).await;
    compacted.produce(0..2).await;
    cluster.node(2).kill().unwrap();
    for topic in [&compacted, &given_up] {
        topic.produce(2..25).await;
        until("the upload", async || topic.pointer(&cluster).is_some_and(|tiered| tiered.end.0 == 25)).await;
    }
    store.proxy().set_fault(Some(StoreFault::Gone));
    elect_the_stale_replica(&mut cluster, &[&compacted, &given_up]).await;
    let admin = cluster.admin();
    let waiting = async || {
        let alarms = BrokerAlarm::of_brokers(&admin, &[BrokerId(2)]).await.remove(0).1.ok()?;
        Some(alarms.iter().filter(|alarm| alarm.code == "leader-awaits-store").count())
    };
    until("two alarms", async || waiting().await == Some(2)).await;
    let (code, status, errors) = klamm_tier(&cluster, &["status", "compacted"]).await;
    assert!(code == Some(0) && status.contains(" 0-24 "), "{status}{errors}");

    given_up.set(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]).await;
    given_up.assert_has(0..2).await;
    until("one alarm", async || waiting().await == Some(1)).await;

    store.proxy().set_fault(None);
    compacted.produce(25..26).await;
    until("no alarm", async || waiting().await == Some(0)).await;
    store.proxy().set_fault(Some(StoreFault::Gone));
    compacted.assert_has(0..26).await;
}

#[tokio::test]
async fn the_only_replica_is_repaired_from_the_store() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&spec(1, &store, &[ONLY_AT_ROLLS])).await.unwrap();
    let topic = create(&cluster, &store, "events", &[1], &[]).await;
    topic.produce(0..45).await;
    topic.until_offset(OffsetSpec::EarliestPendingUpload, 40).await;
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    let files = segments(&cluster, 1, &topic);
    let sound = files.iter().map(|(_, path)| fs::read(path).unwrap()).collect::<Vec<_>>();
    let mut altered = sound[1].clone();
    altered[500_000] ^= 1;
    fs::write(&files[1].1, altered).unwrap();
    fs::remove_file(&files[0].1).unwrap();
    fs::remove_file(&files[3].1).unwrap();

    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    topic.assert_has(0..45).await;
    // The oldest segment is not downloaded.
    assert_eq!(segments(&cluster, 1, &topic), files[1..]);
    assert!(files.iter().zip(sound).skip(1).all(|((_, path), sound)| fs::read(path).unwrap() == sound));
    assert_eq!(metric(&cluster, 1, "klamm_broker_damaged_ranges_total").await, 3);
}
