//! Two histories of one cluster on one store, `klamm tier claim`, and the grace of objects and backups.

use std::fs;
use std::process::Command;
use std::time::Duration;

use klamm_broker::metadata::ImageFile;
use klamm_client::OffsetSpec;
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::node_process::binary;
use klamm_tests::stores::TestStore;
use klamm_tier::backup::{self, BackupName, HistoryMark};
use klamm_types::Offset;
use tokio::time::Instant;

use crate::tier::nodes;
use crate::tier::restore::{create, restore, start_all, stated_end, until_uploaded};
use crate::tier::topic::{Topic, until};
use crate::tier::uploads::{TRIMMED, copy_tree, until_alarm};

pub(crate) const CONTESTED: &str = "store-contested";

pub(crate) fn klamm(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(binary().unwrap()).env_clear().args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Runs `klamm tier claim`, and returns its exit code and output.
pub(crate) fn claim(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let server = cluster.endpoint(1).to_string();
    klamm(&[&["tier", "claim", "--timeout", "90", "--bootstrap-server", &server], arguments].concat())
}

async fn backups(store: &TestStore) -> Vec<BackupName> {
    backup::list(store.objects()).await.unwrap()
}

/// Makes the cluster go through more rounds of backups than its first deletion waits for.
pub(crate) async fn outlast_the_notice(cluster: &Cluster, store: &TestStore) {
    for round in 0..6 {
        let before = backups(store).await.pop();
        create(cluster, &format!("round-{round}"), "").await;
        until("another backup", async || backups(store).await.pop() > before).await;
    }
}

/// Starts a cluster on the same store from the newest metadata of `original`, which goes on running.
async fn start_copy(original: &Cluster, store: &TestStore, spec: &ClusterSpec) -> Cluster {
    let mut copy = Cluster::start(spec).await.unwrap();
    copy.node(1).kill().unwrap();
    fs::remove_dir_all(copy.home(1).join("data")).unwrap();
    let config = copy.controller_config(1).unwrap().display().to_string();
    let image = original.home(1).join("data").join(ImageFile::NAME);
    let is_newest = async || {
        let stored = ImageFile::from_bytes(&fs::read(&image).unwrap().into()).unwrap().image;
        stored.history.position() == backups(store).await.pop().unwrap().position
    };
    until("the newest metadata on the disk", is_newest).await;
    let image = image.display().to_string();
    let (code, text) = klamm(&["quorum", "recover", "--config", &config, "--from", &image]);
    assert_eq!(code, Some(0), "{text}");
    start_all(&mut copy).await;
    copy
}

#[tokio::test]
async fn a_copy_of_the_newest_state_deletes_nothing_and_a_claim_ends_the_contest() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store);
    let original = Cluster::start(&spec).await.unwrap();
    let topic = Topic::create(&original, &store, "events", &TRIMMED).await;
    topic.produce(0..3).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 3).await;
    until_uploaded(&original, topic.at(), 3).await;
    let (code, text) = claim(&original, &[]);
    assert!(code == Some(0) && text.contains("nothing to claim"), "{text}");
    let objects = topic.keys().await;

    let copy = start_copy(&original, &store, &spec).await;
    copy.admin().delete_topics(&["events".to_owned()]).await.unwrap().remove(0).1.unwrap();
    for cluster in [&original, &copy] {
        until_alarm(cluster, CONTESTED, Some("another history")).await;
    }
    outlast_the_notice(&copy, &store).await;
    assert_eq!(topic.keys().await, objects);
    assert_eq!(stated_end(&restore(&copy, &["--dry-run"]).1, topic.at()), Some(3), "it takes the original");
    let (code, text) = claim(&copy, &[]);
    let deletes = format!("{} unneeded objects", objects.len());
    assert!(code == Some(2) && text.contains(&deletes) && text.contains("--yes"), "{text}");

    let (code, text) = claim(&original, &["--yes"]);
    assert!(code == Some(0) && text.contains(" 0 unneeded objects"), "{text}");
    until_alarm(&original, CONTESTED, None).await;
    until_alarm(&copy, "backup-late", Some("belongs to another cluster")).await;
    topic.assert_has(0..3).await;
    drop(copy);

    // Only the newest claim is lost, as if the first had been put back by hand.
    store.objects().delete(store.keys("owner").await.unwrap().pop().as_slice()).await.unwrap();
    until_alarm(&original, "backup-late", Some("lacks owner/0000000002")).await;
    let (code, text) = claim(&original, &["--yes"]);
    assert!(code == Some(0) && text.contains("lost the object that names its owner"), "{text}");
    let plan = restore(&original, &["--dry-run"]).1;
    assert!(plan.contains("cluster/0000000003-") && stated_end(&plan, topic.at()) == Some(3), "{plan}");
    until_alarm(&original, "backup-late", None).await;
}

#[tokio::test]
async fn an_upload_after_the_last_backup_stops_a_cluster_that_is_rolled_back() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store).with("klamm.remote.backup.interval.ms", "3600000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    until("the first backup", async || !backups(&store).await.is_empty()).await;
    let topic = Topic::create(&cluster, &store, "events", &TRIMMED).await;
    let data = cluster.home(1).join("data");
    let snapshot = store.file("snapshot");
    cluster.node(1).pause().unwrap();
    copy_tree(&data, &snapshot);
    cluster.node(1).resume().unwrap();
    topic.produce(0..1).await;
    let has_mark =
        async || store.keys("cluster").await.unwrap().iter().any(|key| HistoryMark::parse(key).is_some());
    until("a mark", has_mark).await;
    cluster.node(1).kill().unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy_tree(&snapshot, &data);
    start_all(&mut cluster).await;
    until_alarm(&cluster, CONTESTED, Some("-mark")).await;
}

#[tokio::test]
async fn objects_and_backups_stay_for_the_grace_across_a_restart_and_then_go() {
    const GRACE: Duration = Duration::from_secs(12);
    let store = TestStore::directory().unwrap();
    let spec = nodes(1, &store).with("klamm.trash.retention.ms", &GRACE.as_millis().to_string());
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let topic = Topic::create(&cluster, &store, "events", &TRIMMED).await;
    topic.produce(0..3).await;
    until_uploaded(&cluster, topic.at(), 3).await;
    let objects = topic.keys().await;
    let before = backups(&store).await.pop().unwrap();

    let trimmed_at = Instant::now();
    cluster.admin().delete_records(topic.at(), Some(Offset(3))).await.unwrap();
    until("an empty pointer", async || topic.pointer(&cluster).is_some_and(|pointer| pointer.is_empty()))
        .await;
    cluster.node(1).kill().unwrap();
    start_all(&mut cluster).await;
    let has_lost_one = async || {
        let left = topic.keys().await;
        objects.iter().any(|key| !left.contains(key)) || !backups(&store).await.contains(&before)
    };
    until("the first deletion", has_lost_one).await;
    assert!(trimmed_at.elapsed() >= GRACE, "{:?}", trimmed_at.elapsed());
    until("the deletion of all objects", async || topic.keys().await.is_empty()).await;
    outlast_the_notice(&cluster, &store).await;
    until("the deletion of the backup", async || !backups(&store).await.contains(&before)).await;
}
