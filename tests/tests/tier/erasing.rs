//! What `docs/operate/erasing.md` promises: erased bytes end up in no file of a node and in no object.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::setup;
use klamm_tests::stores::{BUCKET, TestStore};
use klamm_types::{BrokerId, TopicPartition};

use crate::tier::PATIENCE;
use crate::tier::backups::SECRET;
use crate::tier::replicas::{self, spec};
use crate::tier::restore::{create, produce, restore, until_uploaded};
use crate::tier::topic::until;
use crate::tier::trash;

/// Runs a command against the cluster, which must succeed.
pub(crate) fn klamm(cluster: &Cluster, arguments: &[&str]) {
    let mut command = Command::new(binary().unwrap());
    command.env_clear().args(arguments).arg("--bootstrap-server").arg(cluster.endpoint(1).to_string());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The files below `dirs` that contain `text`, or `None` if one has vanished during the search.
fn search(dirs: &[PathBuf], text: &str) -> Option<String> {
    let output = Command::new("grep").args(["-rlF", text]).args(dirs).output().unwrap();
    output.stderr.is_empty().then(|| String::from_utf8(output.stdout).unwrap())
}

async fn until_nowhere(dirs: &[PathBuf], text: &str) {
    let is_gone = async || {
        // Each attempt starts a process.
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        let found = search(dirs, text).ok_or("the files have changed")?;
        if found.is_empty() { Ok(()) } else { Err(found) }
    };
    wait_for(&format!("the erasure of {text}"), PATIENCE, is_gone).await.unwrap();
}

async fn send(cluster: &Cluster, at: &TopicPartition, key: &'static str, value: Option<&'static str>) {
    let record = OwnedRecord {
        timestamp: setup::now(),
        key: Some(key.into()),
        value: value.map(Bytes::from),
        headers: Vec::new(),
    };
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    producer.send(at, record).await.unwrap().wait().await.unwrap();
}

#[tokio::test]
async fn erased_records_leave_every_file_and_object() {
    let store = TestStore::directory().unwrap();
    let settings = [
        ("klamm.trash.retention.ms", "0"),
        ("log.cleaner.backoff.ms", "100"),
        ("log.cleaner.delete.retention.ms", "1"),
        // The tombstone is uploaded before the cleaner applies it.
        ("log.cleaner.max.compaction.lag.ms", "2500"),
        ("auto.leader.rebalance.enable", "false"),
    ];
    let cluster = Cluster::start(&spec(2, &store, &settings)).await.unwrap();
    let places = [store.file(BUCKET), cluster.home(1), cluster.home(2)].map(PathBuf::from);
    let people =
        replicas::create(&cluster, &store, "people", &[1, 2], &[("cleanup.policy", "compact")]).await;
    let trimmed = create(&cluster, "trimmed", "remote.storage.enable=true").await;
    let deleted = create(&cluster, "deleted", "remote.storage.enable=true").await;
    // These stay, so the log never shrinks to half of its copy.
    produce(&cluster, people.at(), 0..200).await;
    let secrets = [
        (people.at(), "first-key", "first-value"),
        (people.at(), "second-key", "second-value"),
        (&trimmed, "key", "trimmed-value"),
        (&deleted, "key", "deleted-value"),
    ];
    for (at, key, value) in secrets {
        send(&cluster, at, key, Some(value)).await;
    }
    for (.., value) in secrets {
        let is_in = |place: &[PathBuf]| search(place, value).is_some_and(|found| !found.is_empty());
        until(value, async || places.chunks(1).all(is_in)).await;
    }

    send(&cluster, people.at(), "first-key", None).await;
    cluster.admin().delete_records(&trimmed, None).await.unwrap();
    klamm(&cluster, &["topic", "delete", "deleted", "--permanently", "--yes"]);
    for value in ["first-value", "trimmed-value", "deleted-value"] {
        until_nowhere(&places, value).await;
    }

    klamm(&cluster, &["config", "set", "brokers", "klamm.trash.retention.ms=2000"]);
    let reversed = [(people.at().clone(), Some(vec![BrokerId(2), BrokerId(1)]))];
    cluster.admin().reassign(&reversed).await.unwrap();
    send(&cluster, people.at(), "second-key", None).await;
    until("the election", async || {
        drop(cluster.admin().elect_leaders(false, Some(std::slice::from_ref(people.at()))).await);
        people.leader().await == 2
    })
    .await;
    // The first tombstone is not the last record any more, so it goes too.
    for text in ["second-value", "first-key"] {
        until_nowhere(&places, text).await;
    }
    until_uploaded(&cluster, people.at(), 204).await;
}

#[tokio::test]
async fn plain_backups_go_once_two_brokers_have_the_same_key() {
    let store = TestStore::directory().unwrap();
    let settings = [("klamm.remote.backup.interval.ms", "200"), ("klamm.trash.retention.ms", "0")];
    let mut cluster = Cluster::start(&spec(2, &store, &settings)).await.unwrap();
    let backups = [store.file(BUCKET).join("cluster")];
    let has_plain = || search(&backups, "confidential").is_some_and(|found| !found.is_empty());
    let at = create(&cluster, "confidential", "remote.storage.enable=true").await;
    until("a plain backup", async || has_plain()).await;
    fs::write(store.file("key"), SECRET).unwrap();
    for node in [1, 2] {
        let file = cluster.home(node).join("server.properties");
        let setting = format!("\nklamm.remote.backup.key.file={}\n", store.file("key").display());
        fs::write(&file, fs::read_to_string(&file).unwrap() + &setting).unwrap();
        until("the plain backups that stay", async || has_plain()).await;
        cluster.node(node).kill().unwrap();
        cluster.node(node).restart().unwrap();
        cluster.wait_ready().await.unwrap();
        // Only an encrypted backup can be read with the settings of node 1.
        produce(&cluster, &at, 0..1).await;
        until_uploaded(&cluster, &at, node.into()).await;
        if node == 1 {
            let second = &*cluster.node(2);
            until("a warning", async || second.log_end(usize::MAX).contains("cannot open the newest backup"))
                .await;
            // Without a grace, the plain backups are outdated after three more.
            for number in 0..4 {
                let later = create(&cluster, &format!("later-{number}"), "remote.storage.enable=true").await;
                until_uploaded(&cluster, &later, 0).await;
            }
            klamm(&cluster, &["config", "set", "brokers", "klamm.trash.retention.ms=3600000"]);
        }
    }
    // A key does not wait for the grace.
    until_nowhere(&backups, "confidential").await;
    let (code, text) = restore(&cluster, &["--dry-run"]);
    assert!(code == Some(0) && text.contains("confidential"), "{text}");
}

/// Waits until `klamm why` has the finding `code` and no other, and returns its command without `klamm`.
async fn advice_for(cluster: &Cluster, code: &str) -> String {
    let is_found = async || {
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        let said = trash::klamm(cluster, "why --json").await.err().unwrap_or_default();
        let finding = serde_json::from_str::<serde_json::Value>(&said).ok();
        finding.filter(|finding| finding["code"] == code).ok_or(said)
    };
    let finding = wait_for(code, 2 * PATIENCE, is_found).await.unwrap();
    finding["command"].as_str().unwrap().strip_prefix("klamm ").unwrap().to_owned()
}

#[tokio::test]
async fn stray_logs_go_with_their_erased_topic_or_on_request() {
    let spec = ClusterSpec { nodes: 3, ..ClusterSpec::default() }.with_long_timeouts();
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let home = [cluster.home(3)];
    let topics = [("seen", "seen-value"), ("missed", "missed-value"), ("kept", "kept-value")];
    for (name, value) in topics {
        klamm(&cluster, &["topic", "create", name, "-p", "1", "-r", "3"]);
        klamm(&cluster, &["topic", "produce", name, "--value", value]);
        until(value, async || search(&home, value).is_some_and(|found| found.contains(".log"))).await;
    }
    cluster.node(3).kill().unwrap();
    trash::eventually(&cluster, "partition move seen-0=1,2 missed-0=1,2 kept-0=1,2 --wait").await;
    cluster.node(3).restart().unwrap();
    let list = advice_for(&cluster, "stray-logs").await;
    assert_eq!(trash::eventually(&cluster, &list).await.matches("-stray").count(), 3);
    assert!(trash::klamm(&cluster, &format!("{list} --remove")).await.unwrap_err().contains("--yes"));

    let is_left = |cluster: &Cluster, name| !trash::dirs(cluster, 3, name).is_empty();
    trash::eventually(&cluster, "topic delete seen --permanently --if-exists --yes").await;
    until("the running broker erases", async || !is_left(&cluster, "seen")).await;
    cluster.node(3).kill().unwrap();
    trash::eventually(&cluster, "topic delete missed --permanently --if-exists --yes").await;
    trash::eventually(&cluster, "topic delete kept --if-exists --yes").await;
    cluster.node(3).restart().unwrap();
    until("the returning broker erases", async || !is_left(&cluster, "missed")).await;

    let removed = trash::eventually(&cluster, &format!("{list} --remove --yes")).await;
    assert!(removed.contains("kept-0") && removed.contains("erased 1 of 1"), "{removed}");
    until("the removal", async || !is_left(&cluster, "kept")).await;
    trash::eventually(&cluster, "cluster health").await;
}

#[tokio::test]
#[ignore = "a deletion is overdue only after a minute"]
async fn a_throttled_cleaner_is_unhealthy_until_the_advice_is_followed() {
    let store = TestStore::directory().unwrap();
    let settings = [("log.cleaner.backoff.ms", "100"), ("log.cleaner.io.max.bytes.per.second", "1")];
    let cluster = Cluster::start(&spec(2, &store, &settings)).await.unwrap();
    let compacted = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1000")];
    let people = replicas::create(&cluster, &store, "people", &[1, 2], &compacted).await;
    produce(&cluster, people.at(), 0..200).await;
    send(&cluster, people.at(), "key", Some("private-value")).await;
    send(&cluster, people.at(), "key", None).await;
    let remedy = advice_for(&cluster, "deletion-overdue").await;
    let problems = trash::klamm(&cluster, "cluster health").await.unwrap_err();
    assert!(problems.contains("replaced values of people-0"), "{problems}");
    trash::klamm(&cluster, &remedy).await.unwrap();
    until_nowhere(&[cluster.home(1), cluster.home(2)], "private-value").await;
    trash::eventually(&cluster, "cluster health").await;
}
