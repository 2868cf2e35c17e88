//! `klamm tier recover` in a running cluster.

use std::process::Command;

use klamm_client::OffsetSpec;
use klamm_tests::cluster::Cluster;
use klamm_tests::node_process::binary;
use klamm_tests::stores::TestStore;
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

use crate::tier::replicas::spec;
use crate::tier::restore::{numbered, produce, records, start_all};
use crate::tier::topic::{Topic, until};

const TIERED: [(&str, &str); 1] = [("remote.storage.enable", "true")];

/// Runs a command that must end with `code` and print `wanted`. Returns all that it has printed.
fn expect(cluster: &Cluster, line: &str, code: i32, wanted: &str) -> String {
    let mut command = Command::new(binary().unwrap());
    command.env_clear().args(line.split(' ')).arg("--bootstrap-server").arg(cluster.endpoint(1).to_string());
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(code) && text.contains(wanted), "{line}: {text}");
    text
}

async fn commit(cluster: &Cluster, group: &str, topic: &Topic, offset: i64) {
    let offsets = [(topic.at().clone(), Offset(offset))].into();
    cluster.admin().alter_committed_offsets(group, &offsets).await.unwrap().remove(0).1.unwrap();
}

/// The log starts at 25. One group has not run since the deletion, and one has reset its offset to the log end.
async fn follow_the_advice_for_groups(cluster: &Cluster, topic: &Topic) {
    commit(cluster, "stopped", topic, 3).await;
    commit(cluster, "reset", topic, 22).await;
    commit(cluster, "reset", topic, 30).await;
    expect(
        cluster,
        "tier recover t --dry-run",
        0,
        "reset may have skipped records: t-0 went from offset 22 to 30",
    );
    let advice = expect(cluster, "tier recover t --deleted-at 1h", 0, "topic pattern matches t-recovered");
    for command in advice.lines().filter_map(|line| line.strip_prefix("    klamm ")) {
        expect(cluster, command, 0, "");
    }
    for (group, offset) in [("stopped", 25), ("stopped-recovered", 3), ("reset", 25), ("reset-recovered", 22)]
    {
        let committed = cluster.admin().committed_offsets(group).await.unwrap();
        assert_eq!(Vec::from_iter(committed.values().map(|it| it.offset.0)), [offset], "{group}: {advice}");
    }
}

async fn read(cluster: &Cluster, name: &str) -> Vec<(i64, String)> {
    records(cluster, &TopicPartition::new(TopicName::new(name).unwrap(), PartitionId(0))).await
}

/// Appends the ten records from `start` on, and waits for their upload.
async fn upload(cluster: &Cluster, topic: &Topic, start: i64) {
    produce(cluster, topic.at(), start..start + 10).await;
    topic.until_offset(OffsetSpec::LatestTiered, start + 9).await;
}

async fn trim(cluster: &Cluster, topic: &Topic, before: i64) {
    cluster.admin().delete_records(topic.at(), Some(Offset(before))).await.unwrap();
}

#[tokio::test]
async fn all_uploaded_records_come_back_although_no_pointer_has_named_them_together() {
    let store = TestStore::directory().unwrap();
    let mut cluster =
        Cluster::start(&spec(1, &store, &[("klamm.trash.retention.ms", "3600000")])).await.unwrap();
    let topic = Topic::create(&cluster, &store, "t", &TIERED).await;
    upload(&cluster, &topic, 0).await;
    expect(&cluster, "tier recover t", 1, "has no deleted records of t");
    topic.set(&[("retention.ms", "1")]).await;
    topic.until_offset(OffsetSpec::Earliest, 10).await;
    topic.set(&[("retention.ms", "-1"), ("remote.log.copy.disable", "true")]).await;
    produce(&cluster, topic.at(), 10..20).await;
    trim(&cluster, &topic, 20).await;
    topic.set(&[("remote.log.copy.disable", "false")]).await;
    upload(&cluster, &topic, 20).await;
    trim(&cluster, &topic, 25).await;

    expect(&cluster, "tier recover t --dry-run", 0, "0-9,20-24");
    expect(&cluster, "topic describe t-recovered", 1, "t-recovered");
    expect(&cluster, "tier recover t --as t", 1, "is no recovery of t");
    expect(&cluster, "tier recover t", 0, "10-19");
    assert_eq!(read(&cluster, "t-recovered").await, [numbered(0..10), numbered(20..25)].concat());
    expect(&cluster, "topic produce t-recovered --value x", 1, "read-only");
    follow_the_advice_for_groups(&cluster, &topic).await;

    // A later run continues, also after a crash and inside a batch.
    cluster.node(1).kill().unwrap();
    start_all(&mut cluster).await;
    cluster.admin().wait_for_leaders("t").await.unwrap();
    trim(&cluster, &topic, 30).await;
    for wanted in ["0-9,20-29", "is continued at its end"] {
        expect(&cluster, "tier recover t", 0, wanted);
        assert_eq!(read(&cluster, "t-recovered").await, [numbered(0..10), numbered(20..30)].concat());
    }
}

#[tokio::test]
async fn an_interrupted_recovery_holds_its_objects_beyond_the_grace_and_skips_damage_only_on_request() {
    let store = TestStore::directory().unwrap();
    let cluster = Cluster::start(&spec(1, &store, &[("klamm.trash.retention.ms", "3600000")])).await.unwrap();
    let topic = Topic::create(&cluster, &store, "t", &TIERED).await;
    let witness = Topic::create(&cluster, &store, "witness", &TIERED).await;
    tokio::join!(upload(&cluster, &topic, 0), upload(&cluster, &witness, 0));
    let damaged = topic.keys().await;
    upload(&cluster, &topic, 10).await;
    trim(&cluster, &topic, 10).await;
    for key in damaged {
        let mut bytes = store.objects().get_all(&key).await.unwrap().to_vec();
        bytes[30] ^= 1;
        store.objects().put(&key, bytes.into()).await.unwrap();
    }
    expect(&cluster, "tier recover t", 1, "--skip-damaged");

    // The pointer loses its last segment when only the hold keeps the objects.
    expect(&cluster, "config set brokers klamm.trash.retention.ms=0 --yes", 0, "");
    trim(&cluster, &topic, 20).await;
    until("an empty pointer", async || topic.pointer(&cluster).is_some_and(|pointer| pointer.is_empty()))
        .await;
    trim(&cluster, &witness, 10).await;
    until("the deletion of a later trim's objects", async || witness.keys().await.is_empty()).await;
    expect(&cluster, "tier recover t --skip-damaged", 1, "-9 are corrupt or gone");

    // Without a hold the objects and their receipt go, and the new topic does not need them.
    let holds = store.keys(&format!("{}/holds", topic.key().topic)).await.unwrap();
    store.objects().delete(&holds).await.unwrap();
    until("the deletion of the objects", async || topic.keys().await.is_empty()).await;
    assert_eq!(read(&cluster, "t-recovered").await, numbered(10..20));
}
