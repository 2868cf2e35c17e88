//! Consumers, share groups and `klamm tier` with records that only the store has.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Output;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    AclBinding, AclEntry, Admin, Cluster as Client, ConfigOperation, ConfigResource, Connection,
    ConsumedRecord, Isolation, NewTopic, OffsetSpec, Operation, OwnedRecord, PatternType, Permission,
    Producer, ProducerOptions, ResourcePattern, ResourceType, SecurityAdmin, TierAdmin,
};
use klamm_log::REMOTE_DAMAGE_FILE;
use klamm_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use klamm_protocol::messages::fetch_response::PartitionData;
use klamm_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use klamm_protocol::messages::{FetchRequest, OffsetForLeaderEpochRequest};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_record::Batches;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::share_member::ShareMember;
use klamm_tests::stores::{StoreFault, TestStore};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::{node_process, workload};
use klamm_types::{BrokerId, Offset, PartitionId, Timestamp, TopicId, TopicName, TopicPartition};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::tier::topic::{Topic, until};
use crate::tier::uploads::until_alarm;
use crate::tier::{PATIENCE, nodes};

const TIERED: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("retention.ms", "-1")];

/// Creates a topic with one partition.
pub(crate) async fn create(admin: &Admin, name: &str, settings: &[(&str, &str)]) -> TopicPartition {
    let configs = setup::configs(settings);
    let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(name) };
    setup::create_topic(admin, topic).await;
    TopicPartition::new(TopicName::new(name).unwrap(), PartitionId(0))
}

/// Appends a batch with one record.
pub(crate) async fn produce(client: &Client, at: &TopicPartition, timestamp: i64, value_len: usize) {
    let producer = Producer::new(client.clone(), ProducerOptions::default());
    let value = Bytes::from(vec![(timestamp / 1_000) as u8; value_len]);
    producer
        .send(at, OwnedRecord::of_value(Timestamp(timestamp), value))
        .await
        .unwrap()
        .wait()
        .await
        .unwrap();
}

/// One fetch from partition 0.
pub(crate) async fn fetch(
    broker: &Connection,
    topic_id: Uuid,
    offset: i64,
    isolation_level: i8,
) -> PartitionData {
    let partition =
        FetchPartition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics = vec![FetchTopic { topic_id, partitions: vec![partition], ..FetchTopic::default() }];
    let request =
        FetchRequest { max_wait_ms: 100, min_bytes: 1, isolation_level, topics, ..Default::default() };
    broker.call_within(&request, PATIENCE).await.unwrap().responses.remove(0).partitions.remove(0)
}

fn first_offset(data: &PartitionData) -> Option<i64> {
    Some(Batches::new(data.records.as_ref()?.as_bytes()?).next()?.ok()?.base_offset().0)
}

async fn set(admin: &Admin, resource: ConfigResource, settings: &[(&str, &str)]) {
    let set = |(name, value): &(&str, &str)| ((*name).to_owned(), ConfigOperation::Set((*value).to_owned()));
    admin.alter_configs(&resource, &settings.iter().map(set).collect::<Vec<_>>()).await.unwrap();
}

async fn offset(client: &Client, at: &TopicPartition, spec: OffsetSpec) -> Result<Option<i64>, String> {
    let found = client.offsets(&[(at.clone(), spec)], Isolation::ReadCommitted).await.remove(at).unwrap();
    Ok(found.map_err(|error| error.to_string())?.offset.map(|offset| offset.0))
}

/// Waits until the leader has no record below `end` on its disk.
async fn move_to_store(cluster: &Cluster, at: &TopicPartition, end: i64) {
    set(&cluster.admin(), ConfigResource::Topic(at.topic.to_string()), &[("local.retention.ms", "1")]).await;
    let trimmed = wait_for("the local log is trimmed", PATIENCE, async || {
        let start = offset(&cluster.client(), at, OffsetSpec::EarliestLocal).await?;
        if start == Some(end) { Ok(()) } else { Err(format!("it starts at {start:?}")) }
    });
    trimmed.await.unwrap();
}

async fn read(cluster: &Cluster, at: &TopicPartition, isolation: Isolation) -> Vec<ConsumedRecord> {
    workload::read_logs(&cluster.client(), [at.clone()].into_iter(), isolation)
        .await
        .unwrap()
        .remove(at)
        .unwrap()
}

/// What consumers can learn about a partition, which must not depend on the tier.
async fn answers(cluster: &Cluster, at: &TopicPartition) -> (Vec<Vec<ConsumedRecord>>, Vec<Option<i64>>) {
    let mut offsets = Vec::new();
    let times = [0, 1, 7_000, 11_001, i64::MAX].map(|time| OffsetSpec::At(Timestamp(time)));
    for spec in [OffsetSpec::Earliest, OffsetSpec::Latest, OffsetSpec::MaxTimestamp].into_iter().chain(times)
    {
        offsets.push(offset(&cluster.client(), at, spec).await.unwrap());
    }
    let all = read(cluster, at, Isolation::ReadUncommitted).await;
    (vec![all, read(cluster, at, Isolation::ReadCommitted).await], offsets)
}

/// 18 offsets: two transactions that span twelve large records, of which the first is aborted.
async fn fill(cluster: &Cluster, at: &TopicPartition) {
    let client = cluster.client();
    let mut producers = Vec::new();
    for id in ["aborts", "commits"] {
        let mut producer = TransactionalProducer::start(client.clone(), id, Generation::Newer).await.unwrap();
        producer.send(at, id, Some("first")).await.unwrap();
        producers.push((id, producer));
    }
    for number in 0..12 {
        produce(&client, at, number * 1_000, 400_000).await;
    }
    for (id, mut producer) in producers {
        producer.send(at, id, Some("last")).await.unwrap();
        producer.end(id == "commits").await.unwrap();
    }
    let ended = wait_for("the markers", PATIENCE, async || {
        let end = offset(&client, at, OffsetSpec::Latest).await?;
        if end == Some(18) { Ok(()) } else { Err(format!("{end:?}")) }
    });
    ended.await.unwrap();
}

async fn both_tiers_give_the_same_answers(cluster: &Cluster) -> TopicPartition {
    let at = create(&cluster.admin(), "orders", &TIERED).await;
    fill(cluster, &at).await;
    let local = answers(cluster, &at).await;
    assert_eq!((local.0[0].len(), local.0[1].len()), (16, 14));
    move_to_store(cluster, &at, 18).await;
    assert!(answers(cluster, &at).await == local);
    at
}

pub(crate) async fn klamm_tier(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(node_process::binary().unwrap());
    let bootstrap: Vec<_> = cluster.bootstrap().iter().map(ToString::to_string).collect();
    command.arg("tier").args(arguments).arg("--bootstrap-server").arg(bootstrap.join(","));
    let Output { status, stdout, stderr } = command.kill_on_drop(true).output().await.unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_serves_consumers_and_a_share_group_with_dead_letters() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store).with("share.coordinator.state.topic.num.partitions", "1");
    let cluster = Cluster::start(&spec).await.unwrap();
    let at = both_tiers_give_the_same_answers(&cluster).await;

    let letters =
        create(&cluster.admin(), "dlq.orders", &[("errors.deadletterqueue.group.enable", "true")]).await;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", "read_committed"),
        ("errors.deadletterqueue.topic.name", "dlq.orders"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    set(&cluster.admin(), ConfigResource::Group("workers".to_owned()), &settings).await;
    let mut member = ShareMember::join(&cluster.client(), "workers", "first", "orders").await.unwrap();
    let committed = read(&cluster, &at, Isolation::ReadCommitted).await;
    let mut ranges = Vec::new();
    // It comes before or after the marker of the other transaction.
    let last_record = committed.last().unwrap().offset.0;
    while ranges.last().is_none_or(|(_, last, _)| *last < last_record) {
        ranges.extend(member.acquire().await.unwrap());
    }
    let delivered: Vec<_> = ranges.iter().flat_map(|(first, last, _)| *first..=*last).collect();
    assert_eq!(delivered, committed.iter().map(|record| record.offset.0).collect::<Vec<_>>());

    let rejected: Vec<(i64, i64, &[i8])> =
        ranges.iter().map(|(first, last, _)| (*first, *last, &[3][..])).collect();
    member.send(&member.request(0, &rejected)).await.unwrap();
    let written = wait_for("the dead letters", PATIENCE, async || {
        let written = read(&cluster, &letters, Isolation::ReadUncommitted).await;
        if written.len() >= committed.len() { Ok(written) } else { Err(format!("{} letters", written.len())) }
    });
    let values =
        |records: &[ConsumedRecord]| records.iter().map(|record| record.value.clone()).collect::<Vec<_>>();
    assert!(values(&written.await.unwrap()) == values(&committed));
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_serves_consumers_of_every_replica_and_its_faults_skip_nothing() {
    let Some(store) = TestStore::minio("s3_serves_consumers_of_every_replica").unwrap() else { return };
    let mut cluster = Cluster::start(&nodes(3, &store).with_long_timeouts()).await.unwrap();
    let at = both_tiers_give_the_same_answers(&cluster).await;
    let before = answers(&cluster, &at).await;
    let leader = cluster.client().leader(&at).await.unwrap();
    let follower = BrokerId(leader.broker.0 % 3 + 1);
    let follower = cluster.client().broker(follower).await.unwrap();
    let until = async |code: ErrorCode, first: Option<i64>| {
        let answered = wait_for("the follower's answer", PATIENCE, async || {
            let data = fetch(&follower, leader.topic_id, 5, 0).await;
            // It may serve the record from its disk until it has trimmed, and after that from nowhere else.
            assert!(
                [0, ErrorCode::KafkaStorageError.code()].contains(&data.error_code),
                "{}",
                data.error_code
            );
            assert!(first_offset(&data).is_none_or(|offset| offset == 5));
            let found = (data.error_code, first_offset(&data));
            if found == (code.code(), first) { Ok(()) } else { Err(format!("{found:?}")) }
        });
        answered.await.unwrap();
    };
    for fault in [StoreFault::Unavailable, StoreFault::Gone] {
        store.proxy().set_fault(Some(fault));
        until(ErrorCode::KafkaStorageError, None).await;
    }
    store.proxy().set_fault(None);
    store.proxy().set_delay(Duration::from_millis(50));
    until(ErrorCode::None, Some(5)).await;

    cluster.node(leader.broker.0 as u16).kill().unwrap();
    let elected = wait_for("a new leader", PATIENCE, async || {
        let new = cluster.client().leader(&at).await.map_err(|error| error.to_string())?;
        offset(&cluster.client(), &at, OffsetSpec::Latest).await?;
        if new.epoch > leader.epoch { Ok(new) } else { Err("the old one".to_owned()) }
    });
    let new = elected.await.unwrap();
    assert!(answers(&cluster, &at).await == before);
    let asked =
        OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch: leader.epoch.0 };
    let topics = vec![OffsetForLeaderTopic { topic: "orders".to_owned(), partitions: vec![asked] }];
    let mut response =
        new.connection.call(&OffsetForLeaderEpochRequest { replica_id: -1, topics }).await.unwrap();
    let end = response.topics.remove(0).partitions.remove(0);
    assert_eq!((end.error_code, end.leader_epoch, end.end_offset), (0, leader.epoch.0, 18));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_shows_both_tiers_and_finds_a_damaged_object() {
    let store = TestStore::directory().unwrap();
    // With the long interval of backups, no sample finds the damage.
    let spec = nodes(1, &store)
        .with("klamm.remote.upload.interval.ms", "3600000")
        .with("klamm.remote.backup.interval.ms", "3600000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let client = cluster.client();
    create(&cluster.admin(), "plain", &[]).await;
    let at = create(&cluster.admin(), "orders", &TIERED).await;
    for number in 0..12 {
        produce(&client, &at, number * 1_000, 400_000).await;
    }
    move_to_store(&cluster, &at, 12).await;
    trim_for_good(&cluster, &store, Offset(1)).await;

    let (code, text, errors) = klamm_tier(&cluster, &["status", "orders", "plain", "--output", "json"]).await;
    assert!(code == Some(0) && errors.contains("topic plain is not tiered"), "{errors}");
    let row: Value = serde_json::from_str(&text).unwrap();
    let fields = [
        "mode",
        "log_start_offset",
        "local_start_offset",
        "remote_end_offset",
        "pending_offsets",
        "local_bytes",
    ];
    assert_eq!(json!(fields.map(|name| &row[name])), json!(["on", 1, 12, 12, 0, 0]));
    assert!(row["remote_bytes"].as_u64().unwrap() > 4_800_000);
    assert!(klamm_tier(&cluster, &["status"]).await.1.contains(" 1-11 "));
    for arguments in [&["status", "absent"][..], &["verify", "orders", "-p", "1"]] {
        assert_eq!(klamm_tier(&cluster, arguments).await.0, Some(1));
    }
    assert_eq!(klamm_tier(&cluster, &["verify"]).await.0, Some(0));

    // The second chunk has the offsets 5 to 9.
    let leader = client.leader(&at).await.unwrap();
    let key = store.keys(&TopicId::from(leader.topic_id).to_string()).await.unwrap().remove(0);
    let intact = store.objects().get_all(&key).await.unwrap();
    let mut altered = intact.to_vec();
    altered[3_000_000] ^= 1;
    let altered = Bytes::from(altered);
    store.objects().put(&key, altered.clone()).await.unwrap();
    let (code, text, errors) = klamm_tier(&cluster, &["verify", "orders"]).await;
    assert_eq!(code, Some(1), "{text}");
    assert!(errors.contains("orders-0, offsets 5-9") && errors.contains(&key), "{errors}");
    until_alarm(&cluster, "object-damaged", Some("orders-0 from offset 5 to 9")).await;
    let known = cluster.home(1).join("data").join(REMOTE_DAMAGE_FILE);
    until("the damage is stored", async || known.exists()).await;
    kill_and_restart(&mut cluster).await;
    until_alarm(&cluster, "object-damaged", Some("orders-0 from offset 5 to 9")).await;
    store.objects().put(&key, intact.clone()).await.unwrap();
    until_alarm(&cluster, "object-damaged", None).await;
    until("the damage is forgotten", async || !known.exists()).await;
    let leader = cluster.client().leader(&at).await.unwrap();

    store.objects().put(&key, altered).await.unwrap();
    let failed = wait_for("the error", PATIENCE, async || {
        let data = fetch(&leader.connection, leader.topic_id, 5, 0).await;
        assert_eq!(first_offset(&data), None);
        if data.error_code == ErrorCode::KafkaStorageError.code() { Ok(()) } else { Err(format!("{data:?}")) }
    });
    failed.await.unwrap();
    until_alarm(&cluster, "object-damaged", Some(&key)).await;

    store.objects().put(&key, intact).await.unwrap();
    Topic::open(&cluster, &store, "orders").await.until_offset(OffsetSpec::Earliest, 1).await;
    let records = read(&cluster, &at, Isolation::ReadUncommitted).await;
    assert_eq!(records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), Vec::from_iter(1..12));
}

/// Trims `orders`, and waits until its pointer has the new start. As in Kafka, the crash of the only replica
/// undoes a trim that is not stored yet.
async fn trim_for_good(cluster: &Cluster, store: &TestStore, start: Offset) {
    let orders = Topic::open(cluster, store, "orders").await;
    assert_eq!(cluster.admin().delete_records(orders.at(), Some(start)).await.unwrap(), start);
    let is_stored = async || orders.pointer(cluster).is_some_and(|pointer| pointer.start == start);
    until("the trim is stored", is_stored).await;
}

async fn kill_and_restart(cluster: &mut Cluster) {
    cluster.node(1).kill().unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
}

/// Leaves this client, which has not logged in, with one operation on a resource.
async fn allow_only(cluster: &Cluster, resource: ResourceType, name: &str, operation: Operation) {
    let pattern = ResourcePattern { resource, pattern: PatternType::Literal, name: name.into() };
    let principal = "User:ANONYMOUS".into();
    let entry = AclEntry { principal, host: "*".into(), operation, permission: Permission::Allow };
    SecurityAdmin::new(&cluster.admin()).create_acls(&[AclBinding { pattern, entry }]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn status_needs_describe_on_the_topic_and_verify_and_claim_alter_on_the_cluster() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true")
        .with("klamm.audit.log.file", "audit");
    let cluster = Cluster::start(&spec).await.unwrap();
    for name in ["orders", "salaries"] {
        let at = create(&cluster.admin(), name, &TIERED).await;
        produce(&cluster.client(), &at, 1_000, 10).await;
        move_to_store(&cluster, &at, 1).await;
    }
    let (code, text, errors) = klamm_tier(&cluster, &["verify"]).await;
    assert!(code == Some(0) && text.contains("orders") && text.contains("salaries"), "{text}{errors}");

    let admin = TierAdmin::new(cluster.admin());
    admin.claim().await.unwrap();
    let audit = || std::fs::read_to_string(cluster.home(1).join("audit")).unwrap_or_default();
    crate::tier::topic::until("the claim in the audit log", async || {
        audit().contains("object-store : claim")
    })
    .await;

    allow_only(&cluster, ResourceType::Topic, "orders", Operation::Describe).await;
    allow_only(&cluster, ResourceType::Topic, "salaries", Operation::Create).await;
    allow_only(&cluster, ResourceType::Cluster, "kafka-cluster", Operation::Describe).await;
    let refused = wait_for("the ACLs", PATIENCE, async || {
        let (code, text, errors) = klamm_tier(&cluster, &["verify", "orders"]).await;
        if code == Some(0) { Err(text) } else { Ok((code, errors)) }
    });
    let (code, errors) = refused.await.unwrap();
    assert!(code == Some(1) && errors.contains("CLUSTER_AUTHORIZATION_FAILED"), "{errors}");
    for error in [admin.preview_claim().await.unwrap_err(), admin.claim().await.unwrap_err()] {
        assert!(error.to_string().contains("CLUSTER_AUTHORIZATION_FAILED"), "{error}");
    }

    let (code, text, errors) = klamm_tier(&cluster, &["status"]).await;
    assert!(code == Some(0) && text.contains("orders") && !text.contains("salaries"), "{text}{errors}");
    assert_eq!(klamm_tier(&cluster, &["status", "salaries"]).await.0, Some(1));
    // The command asks only for topics that it can list, so the broker's own check needs a direct request.
    let asked = BTreeMap::from([(BrokerId(1), BTreeSet::from(["salaries".to_owned()]))]);
    let status = TierAdmin::new(cluster.admin()).status(&asked, PATIENCE).await;
    assert!(status.partitions.is_empty());
    assert!(status.failures[0].1.to_string().contains("TOPIC_AUTHORIZATION_FAILED"), "{status:?}");
}
