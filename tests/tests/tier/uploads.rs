//! Uploads, retention over both tiers, copies of compacted topics, and the deletion of objects.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use klamm_broker::metadata::ImageFile;
use klamm_client::{BrokerAlarm, ConfigOperation, ConfigResource, OffsetSpec};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::stores::{StoreFault, TestStore};
use klamm_types::{BrokerId, LeaderEpoch, Offset, SegmentName};
use tokio::process::Command;

use crate::tier::histories::claim;
use crate::tier::restore::{start_all, until_uploaded};
use crate::tier::topic::{RECORD_BYTES, Topic, metric, until, until_metric};
use crate::tier::trash::klamm;
use crate::tier::{PATIENCE, nodes};

/// Records leave the local disks as soon as they are uploaded.
pub(crate) const TRIMMED: [(&str, &str); 2] =
    [("remote.storage.enable", "true"), ("local.retention.ms", "200")];
const COPY_QUOTA: &str = "remote.log.manager.copy.max.bytes.per.second";

async fn start(node_count: u16, store: &TestStore, settings: &[(&str, &str)]) -> (Cluster, Topic) {
    let cluster = Cluster::start(&nodes(node_count, store).with_long_timeouts()).await.unwrap();
    let topic = Topic::create(&cluster, store, "events", settings).await;
    (cluster, topic)
}

/// Waits until the message of the broker's alarm with `code` contains `text`; for `None`, until there is none.
pub(crate) async fn until_alarm(cluster: &Cluster, code: &str, text: Option<&str>) {
    let admin = cluster.admin();
    let reached = wait_for(code, PATIENCE, async || {
        admin.list_topics().await.map_err(|error| error.to_string())?;
        let alarms = BrokerAlarm::of_brokers(&admin, &[BrokerId(1)]).await.remove(0).1;
        let alarms = alarms.map_err(|error| error.to_string())?;
        match (alarms.iter().find(|alarm| alarm.code == code), text) {
            (None, None) => Ok(()),
            (Some(alarm), Some(text)) if alarm.message.contains(text) => Ok(()),
            _ => Err(format!("{alarms:?}")),
        }
    });
    reached.await.unwrap();
}

async fn restart_with(cluster: &mut Cluster, settings: &str) {
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    fs::write(cluster.home(1).join("server.properties"), settings).unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
}

async fn records_are_read_from_the_store_alone(store: &TestStore) {
    let (mut cluster, topic) = start(1, store, &[]).await;
    topic.produce(0..20).await;
    topic.set(&TRIMMED).await;
    topic.produce(20..40).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 40).await;
    cluster.node(1).kill().unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    topic.produce(40..41).await;
    topic.assert_has(0..41).await;
}

#[tokio::test]
async fn records_are_read_from_a_directory_alone() {
    records_are_read_from_the_store_alone(&TestStore::directory().unwrap()).await;
}

#[tokio::test]
async fn records_are_read_from_s3_alone() {
    let Some(store) = TestStore::minio("records_are_read_from_s3_alone").unwrap() else { return };
    records_are_read_from_the_store_alone(&store).await;
}

#[tokio::test]
async fn a_segment_of_several_objects_is_uploaded_within_the_quota() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store).with(COPY_QUOTA, "1");
    let cluster = Cluster::start(&spec).await.unwrap();
    let topic = Topic::create(&cluster, &store, "large", &[("segment.bytes", "1073741824")]).await;
    topic.produce(0..400).await;
    topic.set(&TRIMMED).await;
    // The first object goes at once, and uses up the quota of half a year.
    until("the first object", async || topic.keys().await.len() == 1).await;
    until_metric(&cluster, "klamm_remote_upload_overdue_seconds", |seconds| seconds >= 1).await;
    assert!(metric(&cluster, 1, "klamm_remote_pending_bytes").await >= 400 * RECORD_BYTES);
    assert_eq!((topic.keys().await.len(), topic.offset(OffsetSpec::EarliestLocal).await), (1, 0));
    let raised = [(COPY_QUOTA.to_owned(), ConfigOperation::Set("100000000".to_owned()))];
    cluster.admin().alter_configs(&ConfigResource::AllBrokers, &raised).await.unwrap();
    topic.until_offset(OffsetSpec::EarliestLocal, 400).await;
    assert_eq!(topic.keys().await.len(), 3);
    topic.assert_has(0..400).await;
}

/// Both parts mostly wait for the node's scans, so they run side by side.
#[tokio::test]
async fn remote_records_are_removed_by_retention_and_on_request() {
    let store = TestStore::directory().unwrap();
    let (cluster, expiring) = start(1, &store, &TRIMMED).await;
    let switched = Topic::create(&cluster, &store, "switched", &TRIMMED).await;
    tokio::join!(
        Box::pin(retention_and_deleted_records_move_the_log_start_and_then_remove_objects(
            &cluster, &expiring
        )),
        Box::pin(turning_off_deletes_the_remote_records_and_turning_on_begins_at_the_local_ones(
            &cluster, &switched
        ))
    );
}

async fn retention_and_deleted_records_move_the_log_start_and_then_remove_objects(
    cluster: &Cluster,
    topic: &Topic,
) {
    for end in [5, 10, 15, 20] {
        topic.produce(end - 5..end).await;
        topic.until_offset(OffsetSpec::EarliestLocal, end).await;
    }
    topic.set(&[("retention.bytes", &(15 * RECORD_BYTES).to_string())]).await;
    // Whole segments go, as long as the rest still has the limit.
    topic.until_offset(OffsetSpec::Earliest, 5).await;
    topic.until_only_live_objects(cluster, 5..20).await;
    topic.assert_has(5..20).await;

    cluster.admin().delete_records(topic.at(), Some(Offset(12))).await.unwrap();
    topic.until_only_live_objects(cluster, 12..20).await;
    topic.assert_has(12..20).await;

    topic.set(&[("retention.ms", "200")]).await;
    topic.until_offset(OffsetSpec::Earliest, 20).await;
    until("no objects", async || topic.keys().await.is_empty()).await;
    topic.set(&[("retention.ms", "-1")]).await;
    topic.produce(20..22).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 22).await;
    topic.assert_has(20..22).await;
}

async fn turning_off_deletes_the_remote_records_and_turning_on_begins_at_the_local_ones(
    cluster: &Cluster,
    topic: &Topic,
) {
    topic.produce(0..5).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 5).await;
    topic.set(&[("local.retention.ms", "-2")]).await;
    topic.produce(5..10).await;
    topic.until_only_live_objects(cluster, 0..10).await;

    topic.set(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]).await;
    topic.until_offset(OffsetSpec::Earliest, 5).await;
    until("no objects", async || topic.keys().await.is_empty()).await;
    topic.assert_has(5..10).await;

    topic.set(&TRIMMED).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 10).await;
    topic.until_only_live_objects(cluster, 5..10).await;
    topic.assert_has(5..10).await;
}

#[tokio::test]
async fn a_topic_that_is_deleted_just_before_a_crash_leaves_only_foreign_objects() {
    let store = TestStore::directory().unwrap();
    let (mut cluster, topic) = start(1, &store, &TRIMMED).await;
    topic.produce(0..5).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 5).await;
    let foreign = format!("{}notes.txt", topic.key().prefix());
    store.objects().put(&foreign, Bytes::from_static(b"mine")).await.unwrap();
    klamm_client::TrashAdmin::new(cluster.admin()).erase("events", topic.key().topic).await.unwrap();
    until_metric(&cluster, "klamm_remote_deleted_topics", |count| count == 1).await;
    cluster.node(1).kill().unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();

    let successor = Topic::create(&cluster, &store, "events", &TRIMMED).await;
    successor.produce(0..3).await;
    until_metric(&cluster, "klamm_remote_deleted_topics", |count| count == 0).await;
    assert_eq!(topic.keys().await, [foreign]);
    successor.until_offset(OffsetSpec::EarliestLocal, 3).await;
    successor.assert_has(0..3).await;
}

#[tokio::test]
async fn a_new_leader_goes_on_after_an_upload_without_a_response_and_leaves_no_orphan() {
    let name = "a_new_leader_goes_on_after_an_upload_without_a_response_and_leaves_no_orphan";
    let Some(store) = TestStore::minio(name).unwrap() else { return };
    let (mut cluster, topic) = start(3, &store, &TRIMMED).await;
    topic.produce(0..5).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 5).await;
    store.proxy().set_fault(Some(StoreFault::LosesResponses));
    topic.produce(5..10).await;
    let leader = topic.leader().await;
    let failing = async || metric(&cluster, leader, "klamm_remote_failing_replicas").await > 0;
    until("a failed upload", failing).await;
    cluster.node(leader).kill().unwrap();
    store.proxy().set_fault(None);
    topic.until_offset(OffsetSpec::EarliestLocal, 10).await;

    // The old leader's last call arrives now, and no upload follows that would make it dead.
    cluster.node(leader).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    let sequence = topic.until_only_live_objects(&cluster, 0..10).await.sequence + 1;
    let late = topic.key().key(SegmentName { sequence, leader_epoch: LeaderEpoch(0), nonce: 1 }, 0);
    store.objects().put(&late, Bytes::from_static(b"late")).await.unwrap();
    assert!(topic.until_only_live_objects(&cluster, 0..10).await.sequence >= sequence);
    topic.assert_has(0..10).await;
}

#[tokio::test]
async fn a_dead_store_raises_alarms_and_costs_no_record() {
    let Some(store) = TestStore::minio("a_dead_store_raises_alarms_and_costs_no_record").unwrap() else {
        return;
    };
    let (mut cluster, topic) = start(1, &store, &[]).await;
    store.proxy().set_fault(Some(StoreFault::Unavailable));
    topic.set(&TRIMMED).await;
    topic.produce(0..15).await;
    until_alarm(&cluster, "tiering-fails", Some("upload records of events-0")).await;
    until_alarm(&cluster, "backup-late", Some("object store")).await;
    until_metric(&cluster, "klamm_remote_pending_age_seconds", |seconds| seconds >= 1).await;
    until_metric(&cluster, "klamm_remote_backup_age_seconds", |seconds| seconds >= 1).await;

    // Neither a shutdown nor a start waits for the store.
    store.proxy().set_fault(Some(StoreFault::Hangs));
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(topic.offset(OffsetSpec::EarliestLocal).await, 0);
    topic.assert_has(0..15).await;

    store.proxy().set_fault(None);
    topic.until_offset(OffsetSpec::EarliestLocal, 15).await;
    until_alarm(&cluster, "tiering-fails", None).await;
    until_metric(&cluster, "klamm_remote_pending_bytes", |bytes| bytes == 0).await;
    topic.assert_has(0..15).await;
}

#[tokio::test]
async fn a_partition_whose_newest_object_is_lost_is_collected_again_once_its_records_are_deleted() {
    let store = TestStore::directory().unwrap();
    let (mut cluster, topic) = start(1, &store, &TRIMMED).await;
    for end in [1, 2] {
        topic.produce(end - 1..end).await;
        topic.until_offset(OffsetSpec::EarliestLocal, end).await;
    }
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    store.objects().delete(topic.keys().await.pop().as_slice()).await.unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    until_alarm(&cluster, "tiering-fails", Some("does not exist")).await;

    cluster.admin().delete_records(topic.at(), None).await.unwrap();
    topic.produce(2..3).await;
    topic.until_only_live_objects(&cluster, 2..3).await;
    until_alarm(&cluster, "tiering-fails", None).await;
    topic.assert_has(2..3).await;
}

#[tokio::test]
async fn lost_objects_are_uploaded_again_only_if_the_disks_have_all_records() {
    let store = TestStore::directory().unwrap();
    let (cluster, whole) = start(1, &store, &TRIMMED[..1]).await;
    let partial = Topic::create(&cluster, &store, "partial", &TRIMMED).await;
    partial.produce(0..1).await;
    partial.until_offset(OffsetSpec::EarliestLocal, 1).await;
    partial.set(&[("local.retention.ms", "86400000")]).await;
    for end in [2, 3] {
        partial.produce(end - 1..end).await;
        until_uploaded(&cluster, partial.at(), end).await;
    }
    whole.produce(0..2).await;
    until_uploaded(&cluster, whole.at(), 2).await;
    store.objects().delete(&whole.keys().await).await.unwrap();
    store.objects().delete(&partial.keys().await[1..2]).await.unwrap();
    klamm(&cluster, "tier verify events partial").await.unwrap_err();
    until_alarm(&cluster, "object-damaged", Some("does not exist")).await;

    let advice = async || {
        let said = klamm(&cluster, "why").await.unwrap_or_else(|said| said);
        if said.contains("topic alter events partial") { Ok(said) } else { Err(said) }
    };
    let said = wait_for("the advice for both topics", PATIENCE, advice).await.unwrap();
    let remedy = said.lines().skip_while(|line| !line.contains("the disks have all records"));
    let commands: Vec<_> = remedy.filter_map(|line| line.split(". run  klamm ").nth(1)).take(3).collect();
    let [keep, turn_off, turn_on] = commands[..] else { panic!("{said}") };
    // The commands have no terminal, as under `kubectl exec`.
    klamm(&cluster, keep).await.unwrap();
    let refusal = klamm(&cluster, turn_off).await.unwrap_err();
    assert!(refusal.contains("topic partial was not changed"), "{refusal}");
    klamm(&cluster, turn_on).await.unwrap();
    partial.assert_has(0..3).await;
    whole.until_only_live_objects(&cluster, 0..2).await;
    klamm(&cluster, "tier verify events").await.unwrap();
    whole.set(&TRIMMED).await;
    whole.until_offset(OffsetSpec::EarliestLocal, 2).await;
    whole.assert_has(0..2).await;
}

#[tokio::test]
async fn a_missing_object_is_found_without_a_reader() {
    let store = TestStore::directory().unwrap();
    let (cluster, topic) = start(1, &store, &TRIMMED).await;
    topic.produce(0..1).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 1).await;
    store.objects().delete(&topic.keys().await).await.unwrap();
    until_alarm(&cluster, "object-damaged", Some("events-0 from offset 0 to 0")).await;
}

#[tokio::test]
async fn a_cluster_with_remote_records_uploads_nothing_to_a_store_that_lacks_them() {
    let store = TestStore::directory().unwrap();
    let empty = TestStore::directory().unwrap();
    let (mut cluster, topic) = start(1, &store, &TRIMMED).await;
    topic.produce(0..2).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 2).await;
    let right = fs::read_to_string(cluster.home(1).join("server.properties")).unwrap();
    restart_with(&mut cluster, &right.replace(store.settings()[0].1, empty.settings()[0].1)).await;
    until_alarm(&cluster, "backup-late", Some("lacks the objects of this cluster")).await;
    let new = Topic::create(&cluster, &store, "new", &TRIMMED).await;
    new.produce(0..2).await;
    until_alarm(&cluster, "tiering-fails", Some("lacks the objects of this cluster")).await;
    assert!(empty.keys("").await.unwrap().iter().all(|key| key.starts_with("probe/")));
    let mut check = Command::new(binary().unwrap());
    check.args(["server", "--check", "--ignore-environment", "server.properties"]);
    let refused = check.current_dir(cluster.home(1)).output().await.unwrap();
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("lacks the objects"), "{refused:?}");

    restart_with(&mut cluster, &right).await;
    let accepted = check.output().await.unwrap();
    assert!(accepted.status.success(), "{accepted:?}");
    new.until_offset(OffsetSpec::EarliestLocal, 2).await;
    new.assert_has(0..2).await;
}

#[tokio::test]
async fn a_broker_that_has_lost_its_store_setting_says_so_and_keeps_its_records() {
    let store = TestStore::directory().unwrap();
    let (mut cluster, topic) = start(1, &store, &TRIMMED).await;
    topic.produce(0..2).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 2).await;
    let complete = fs::read_to_string(cluster.home(1).join("server.properties")).unwrap();
    let without: Vec<_> = complete.lines().filter(|line| !line.contains("remote.")).collect();
    for (settings, end) in [(without.join("\n"), 14), (complete.clone(), 15)] {
        restart_with(&mut cluster, &settings).await;
        topic.produce(topic.offset(OffsetSpec::Latest).await..end).await;
        until_alarm(&cluster, "tiering-fails", (settings != complete).then_some("no object store")).await;
    }
    topic.until_offset(OffsetSpec::EarliestLocal, 15).await;
    topic.assert_has(0..15).await;
}

#[tokio::test]
async fn a_compacted_topic_stays_local_and_its_copy_loses_deleted_values() {
    let store = TestStore::directory().unwrap();
    let cluster = Cluster::start(&nodes(1, &store).with("log.cleaner.backoff.ms", "100")).await.unwrap();
    let compacted =
        [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "500"), ("min.cleanable.dirty.ratio", "0")];
    let topic = Topic::create(&cluster, &store, "state", &[&compacted[..], &TRIMMED[..]].concat()).await;
    topic.produce(0..15).await;
    topic.until_only_live_objects(&cluster, 0..15).await;
    topic.produce(15..17).await;
    let grown = topic.until_only_live_objects(&cluster, 0..17).await;
    assert!(grown.is_copy && grown.bytes >= 17 * RECORD_BYTES, "{grown:?}");
    assert_eq!(topic.offset(OffsetSpec::EarliestLocal).await, 0);

    topic.delete_keys(0..16).await;
    let has_shrunk = async || topic.pointer(&cluster).is_some_and(|pointer| pointer.bytes < 3 * RECORD_BYTES);
    until("a smaller copy", has_shrunk).await;
    let shrunk = topic.until_only_live_objects(&cluster, 0..33).await;
    assert!(topic.stored_bytes().await < 3 * RECORD_BYTES && shrunk.bytes > RECORD_BYTES, "{shrunk:?}");
}

#[tokio::test]
async fn committed_offsets_are_copied_without_a_setting_and_other_topics_are_not() {
    let store = TestStore::directory().unwrap();
    let spec = store.configure(klamm_tests::cluster::ClusterSpec { nodes: 1, ..Default::default() });
    let spec = spec.with("offsets.topic.num.partitions", "1").with("offsets.topic.replication.factor", "1");
    let cluster = Cluster::start(&spec).await.unwrap();
    let plain = Topic::create(&cluster, &store, "plain", &[("segment.ms", "1")]).await;
    plain.produce(0..3).await;
    for offset in [1, 2] {
        let offsets = BTreeMap::from([(plain.at().clone(), Offset(offset))]);
        cluster.admin().alter_committed_offsets("readers", &offsets).await.unwrap();
        let internal = Topic::open(&cluster, &store, "__consumer_offsets").await;
        let end = internal.offset(OffsetSpec::Latest).await;
        assert!(end >= offset && internal.until_only_live_objects(&cluster, 0..end).await.is_copy);
    }
    assert_eq!((plain.pointer(&cluster), plain.keys().await), (None, Vec::new()));
}

pub(crate) fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_tree(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[tokio::test]
async fn metadata_that_is_set_back_raises_alarms_and_deletes_nothing_until_an_operator_does() {
    let store = TestStore::directory().unwrap();
    let (mut cluster, topic) = start(1, &store, &TRIMMED).await;
    topic.produce(0..5).await;
    until_uploaded(&cluster, topic.at(), 5).await;
    let data = cluster.home(1).join("data");
    let metadata = data.join("metadata");
    let old = store.file("old-metadata");
    copy_tree(&metadata, &old);
    // More changes than a start makes.
    for bytes in 2_000_000..2_000_050 {
        topic.set(&[("max.message.bytes", &bytes.to_string())]).await;
    }
    topic.produce(5..10).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 10).await;
    until_uploaded(&cluster, topic.at(), 10).await;
    topic.until_only_live_objects(&cluster, 0..10).await;
    cluster.node(1).kill().unwrap();
    let objects = topic.keys().await;
    fs::remove_dir_all(&metadata).unwrap();
    fs::remove_file(data.join(ImageFile::NAME)).unwrap();
    copy_tree(&old, &metadata);
    start_all(&mut cluster).await;

    until_alarm(&cluster, "tiered-gap", Some("offsets 5 to 9 of events-0")).await;
    until_alarm(&cluster, "store-contested", Some("another history")).await;
    // The alarm outlasts a restart, and metadata that has passed the offset of every backup.
    for bytes in 3_000_000..3_000_100 {
        topic.set(&[("max.message.bytes", &bytes.to_string())]).await;
    }
    cluster.node(1).kill().unwrap();
    start_all(&mut cluster).await;
    until_alarm(&cluster, "store-contested", Some("another history")).await;
    assert_eq!((topic.offset(OffsetSpec::Earliest).await, topic.keys().await), (0, objects));
    until_uploaded(&cluster, topic.at(), 10).await;

    let (code, text) = claim(&cluster, &["--yes"]);
    assert!(
        code == Some(0) && text.contains("backups of other histories") && text.contains("events"),
        "{text}"
    );
    until_alarm(&cluster, "store-contested", None).await;
    cluster.admin().delete_records(topic.at(), Some(Offset(10))).await.unwrap();
    until_alarm(&cluster, "tiered-gap", None).await;
    topic.produce(10..12).await;
    topic.until_only_live_objects(&cluster, 10..12).await;
    topic.assert_has(10..12).await;
}
