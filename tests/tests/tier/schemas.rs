//! Restores at random moments while schemas are registered and used. The store of a running cluster is
//! copied, and a single node restores each copy.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use klamm_client::{BrokerAlarm, NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::http::Http;
use klamm_tests::node_process::binary;
use klamm_tests::stores::{BUCKET, TestStore};
use klamm_tests::{rounds, setup};
use klamm_tier::backup::{self, BackupName};
use klamm_types::{BrokerId, SplitMix64, TopicPartition};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::tier::replicas::reassign;
use crate::tier::restore::{restore, start_all, stated_end, until_uploaded, wipe};
use crate::tier::topic::Topic;
use crate::tier::{PATIENCE, nodes};

/// Not the default, which is copied by its name.
const SCHEMAS: &str = "meanings";
const BACKUP_INTERVAL_MS: u64 = 200;
const SCHEMA_INTERVAL: Duration = Duration::from_millis(250);

fn spec(count: u16, store: &TestStore) -> ClusterSpec {
    let spec = nodes(count, store).with_long_timeouts().with_registry().with("klamm.registry.topic", SCHEMAS);
    spec.with("klamm.remote.backup.interval.ms", &BACKUP_INTERVAL_MS.to_string())
        .with("klamm.remote.upload.interval.ms", "100")
        // Broker 1 uploads the records more often than broker 2 copies their schemas.
        .with("remote.log.manager.task.interval.ms", "{node}00")
}

/// Registers a schema whose only field has the name `field`, and returns its id. The data of each such schema
/// also fits all the others.
async fn register(cluster: &Cluster, field: &str) -> u32 {
    let schema = json!({"type": "record", "name": "R", "fields": [{"name": field, "type": "long"}]});
    let body = json!({"schema": schema.to_string()}).to_string();
    let path = format!("/subjects/{field}/versions");
    let registry = Http::at(cluster.registry_endpoint(1)).with_header("Content-Type", "application/json");
    let registered = wait_for("a registration", PATIENCE, async || {
        let response = registry.send("POST", &path, &body).await.map_err(|error| error.to_string())?;
        serde_json::from_str::<Value>(&response.body).unwrap()["id"].as_u64().ok_or(response.body)
    });
    u32::try_from(registered.await.unwrap()).unwrap()
}

/// Writes the record `{"fN":1}` at each offset N, each with a new schema. Returns the highest id.
async fn write_until_stopped(cluster: &Cluster, at: &TopicPartition, is_stopped: &AtomicBool) -> u32 {
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let mut id = 0;
    for offset in (0..u32::MAX).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
        id = register(cluster, &format!("f{offset}")).await;
        let value = Bytes::from([&[0][..], &id.to_be_bytes(), &[2]].concat());
        producer.send(at, OwnedRecord::of_value(setup::now(), value)).await.unwrap().wait().await.unwrap();
        sleep(SCHEMA_INTERVAL).await;
    }
    id
}

/// Links all files below `from` into `to`. Objects never change, so that is a copy.
fn link_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        let linked = if entry.file_type()?.is_dir() {
            link_all(&entry.path(), &target)
        } else {
            fs::hard_link(entry.path(), target)
        };
        // The cluster deletes objects meanwhile.
        linked.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

async fn newest_backup(store: &TestStore) -> Option<BackupName> {
    backup::list(store.objects()).await.unwrap().pop()
}

/// Waits for a new backup, so that no two restores use the same one on a slow machine.
async fn until_next_backup(store: &TestStore) {
    let known = newest_backup(store).await;
    let is_made = async || (newest_backup(store).await != known).then_some(()).ok_or_else(String::new);
    wait_for("a new backup", PATIENCE, is_made).await.unwrap();
}

/// Copies the store between two backups, so that the copy has all objects of its newest one.
async fn copy_store(store: &TestStore, name: &str) -> PathBuf {
    let copy = store.file(name);
    loop {
        let before = newest_backup(store).await;
        link_all(&store.file(BUCKET), &copy).unwrap();
        if newest_backup(store).await == before {
            return copy;
        }
        fs::remove_dir_all(&copy).unwrap();
    }
}

/// Removes the replicas that the schemas get after ten seconds. The cordons keep them from coming back.
async fn keep_schemas_only_on_broker_2(cluster: &Cluster, store: &TestStore) {
    setup::cordon(&cluster.admin(), &[BrokerId(1), BrokerId(3)]).await;
    let schemas = Topic::open(cluster, store, SCHEMAS).await;
    reassign(cluster, &schemas, &[2]).await;
}

/// The store has no current copy of schemas that have no leader, so no backup is made, and an alarm says why.
async fn backups_stop_without_the_schemas(cluster: &mut Cluster) {
    cluster.node(2).kill().unwrap();
    let admin = cluster.admin();
    let raised = wait_for("an alarm about the backups", PATIENCE, async || {
        let (_, alarms) = BrokerAlarm::of_brokers(&admin, &[BrokerId(1)]).await.remove(0);
        let alarms = alarms.map_err(|error| error.to_string())?;
        let is_about_schemas =
            |alarm: &BrokerAlarm| alarm.code == "backup-late" && alarm.message.contains(SCHEMAS);
        if alarms.iter().any(is_about_schemas) { Ok(()) } else { Err(format!("{alarms:?}")) }
    });
    raised.await.unwrap();
}

/// Returns the copies of the store, the partition with the records, and the highest id that was given.
async fn copies_under_load(store: &TestStore, count: usize) -> (Vec<PathBuf>, TopicPartition, u32) {
    let mut cluster = Cluster::start(&spec(3, store)).await.unwrap();
    // Broker 1 makes the backups, so it must ask another one about the schemas.
    let configs = setup::configs(&[("cleanup.policy", "compact")]);
    let schemas = NewTopic { assignment: vec![vec![BrokerId(2)]], configs, ..NewTopic::named(SCHEMAS) };
    setup::create_topic(&cluster.admin(), schemas).await;
    let configs = setup::configs(&[("remote.storage.enable", "true")]);
    let payments = NewTopic { assignment: vec![vec![BrokerId(1)]], configs, ..NewTopic::named("payments") };
    let at = setup::create_topic(&cluster.admin(), payments).await.remove(0);
    let is_stopped = AtomicBool::new(false);
    let copying = async {
        let mut chance = SplitMix64::new(rounds::seed());
        let mut copies = Vec::new();
        until_uploaded(&cluster, &at, 1).await;
        for number in 0..count {
            until_next_backup(store).await;
            sleep(Duration::from_millis(chance.below(2 * BACKUP_INTERVAL_MS))).await;
            copies.push(copy_store(store, &format!("copy-{number}")).await);
        }
        is_stopped.store(true, Ordering::Relaxed);
        copies
    };
    let (copies, highest_id) = tokio::join!(copying, write_until_stopped(&cluster, &at, &is_stopped));
    keep_schemas_only_on_broker_2(&cluster, store).await;
    backups_stop_without_the_schemas(&mut cluster).await;
    (copies, at, highest_id)
}

fn decoded_records(cluster: &Cluster, count: i64) -> Vec<String> {
    let mut command = Command::new(binary().unwrap());
    command.env_clear().args([
        "topic",
        "consume",
        "payments",
        "--from",
        "beginning",
        "--count",
        &count.to_string(),
    ]);
    let output = command.args(["--bootstrap-server", &cluster.endpoint(1).to_string()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

async fn records_keep_their_meaning(restores: usize) {
    let lost = TestStore::directory().unwrap();
    let (copies, at, highest_id) = copies_under_load(&lost, restores).await;
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&spec(1, &store)).await.unwrap();
    let mut ends = Vec::new();
    for copy in copies {
        wipe(&mut cluster);
        fs::remove_dir_all(store.file(BUCKET)).unwrap();
        fs::rename(copy, store.file(BUCKET)).unwrap();
        let (code, plan) = restore(&cluster, &["--yes", "--brokers", "1"]);
        assert_eq!(code, Some(0), "{plan}");
        start_all(&mut cluster).await;
        let id = register(&cluster, "later").await;
        assert!(id > highest_id, "the lost cluster has given the id {id}");
        let end = stated_end(&plan, &at).unwrap();
        let written: Vec<_> = (0..end).map(|offset| format!(r#"{{"f{offset}":1}}"#)).collect();
        assert_eq!(decoded_records(&cluster, end), written, "{plan}");
        ends.push(end);
    }
    println!("{restores} restores with these numbers of records: {ends:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_records_decode_as_written() {
    records_keep_their_meaning(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn twenty_restores_at_random_moments_decode_as_written() {
    records_keep_their_meaning(20).await;
}
