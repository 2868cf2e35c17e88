//! `klamm restore --at` and `--from`, and the way back from a restore that has taken a store in use.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use klamm_client::{ConfigOperation, ConfigResource};
use klamm_tests::cluster::Cluster;
use klamm_tests::setup;
use klamm_tests::stores::{BUCKET, TestStore};
use klamm_types::{Offset, TopicId, TopicPartition};

use crate::tier::erasing::klamm;
use crate::tier::replicas::spec;
use crate::tier::restore::{
    create, numbered, produce, records, restore, start_all, until_logged, until_planned, until_uploaded, wipe,
};
use crate::tier::topic::until;

/// Records leave the disks as soon as they are uploaded.
const TIERED: &str = "remote.storage.enable=true local.retention.ms=1";

/// Every file below `dir`, with its content.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let of_entry = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => [(path.clone(), fs::read(path).unwrap())].into(),
    };
    fs::read_dir(dir).unwrap().flat_map(|entry| of_entry(entry.unwrap().path())).collect()
}

fn has_row(text: &str, row: &str) -> bool {
    text.lines().any(|line| line.split_whitespace().collect::<Vec<_>>().join(" ").starts_with(row))
}

/// Runs a restore that must end with `code` and print `wanted`.
fn expect(cluster: &Cluster, arguments: &[&str], code: i32, wanted: &str) -> String {
    let (found, text) = restore(cluster, arguments);
    assert!(found == Some(code) && text.contains(wanted), "{arguments:?}: {text}");
    text
}

async fn empty(store: &TestStore) {
    store.objects().delete(&store.keys("").await.unwrap()).await.unwrap();
}

/// Fills three topics, and then loses records of each. Returns them, and a time before the loss.
async fn make_mistakes(cluster: &Cluster, store: &TestStore) -> ([TopicPartition; 3], String) {
    let admin = cluster.admin();
    // These records are about to expire even by the limit that the backups have.
    let expired = create(cluster, "expired", &format!("{TIERED} retention.ms=3000000")).await;
    let trimmed = create(cluster, "trimmed", TIERED).await;
    let erased = create(cluster, "erased", TIERED).await;
    for at in [&expired, &trimmed, &erased] {
        produce(cluster, at, 0..100).await;
    }
    for at in [&expired, &trimmed, &erased] {
        until_uploaded(cluster, at, 100).await;
    }
    let erased_id = TopicId(admin.wait_for_leaders("erased").await.unwrap().topic_id.0).to_string();
    let before = format!("@{}", setup::now().0);
    let expire = ("retention.ms".to_owned(), ConfigOperation::Set("1".to_owned()));
    admin.alter_configs(&ConfigResource::Topic("expired".to_owned()), &[expire]).await.unwrap();
    admin.delete_records(&trimmed, Some(Offset(60))).await.unwrap();
    produce(cluster, &trimmed, 100..110).await;
    klamm(cluster, &["topic", "delete", "erased", "--permanently", "--yes"]);
    create(cluster, "later", "").await;
    let has_all = |plan: &str| {
        has_row(plan, "expired 0 100 100") && has_row(plan, "trimmed 0 60 110") && plan.contains("later")
    };
    until_planned(cluster, "the deletions", has_all).await;
    until("the erasure", async || store.keys(&erased_id).await.unwrap().is_empty()).await;
    ([expired, trimmed, erased], before)
}

async fn assert_undone(cluster: &Cluster, [expired, trimmed, erased]: &[TopicPartition; 3]) {
    cluster.admin().wait_for_leaders("expired").await.unwrap();
    let settings =
        cluster.admin().describe_configs(&ConfigResource::Topic("expired".to_owned())).await.unwrap();
    let value =
        |name| settings.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref());
    assert_eq!([value("retention.ms"), value("local.retention.ms")], [Some("-1"), Some("1")]);
    // A leader applies retention before it uploads.
    for at in [expired, erased] {
        cluster.admin().wait_for_leaders(at.topic.as_str()).await.unwrap();
        produce(cluster, at, 100..101).await;
    }
    until_uploaded(cluster, expired, 101).await;
    assert_eq!(records(cluster, expired).await, numbered(0..101));
    assert_eq!(records(cluster, trimmed).await, numbered(0..100));
    assert_eq!(records(cluster, erased).await, numbered(100..101));
}

#[tokio::test]
async fn a_wrong_retention_and_a_trim_are_undone_in_a_copy_and_in_place() {
    let store = TestStore::directory().unwrap();
    let target = TestStore::directory().unwrap();
    let mut source =
        Cluster::start(&spec(1, &store, &[("klamm.trash.retention.ms", "3600000")])).await.unwrap();
    let mut copy = Cluster::start(&spec(1, &target, &[])).await.unwrap();
    let (topics, before) = make_mistakes(&source, &store).await;
    let root = store.file(BUCKET);
    let url = format!("file://{}", root.display());

    until_planned(&copy, "anything", |plan| plan.starts_with("backup:")).await;
    wipe(&mut copy);
    expect(&copy, &["--from", &url, "--yes"], 2, "already used by a cluster");
    empty(&target).await;
    std::os::unix::fs::symlink(&root, store.file("link")).unwrap();
    for same in [store.file("link"), root.join("staging")] {
        let own = format!("klamm.remote.url=file://{}", same.display());
        expect(&copy, &["--from", &url, "--yes", "--override", &own], 2, "the same store");
    }
    expect(&copy, &["--from", &url, "--at", "1d", "--yes"], 2, "the backups are from 20");
    expect(&copy, &["--from", &url, "--at", "2999-01-01"], 2, "in the future");
    let plan = expect(&copy, &["--from", &url, "--at", &before, "--dry-run"], 0, "are lost: later\n");
    for row in ["expired 100 0 0", "trimmed 60 0 10", "erased 0 100 0"] {
        assert!(has_row(&plan, row), "{row}: {plan}");
    }
    let key = plan.split([' ', ',']).find(|word| word.starts_with("cluster/")).unwrap();
    expect(&copy, &["--from", &url, "--backup", key, "--dry-run"], 0, "- expired: retention.ms=3000000\n");
    assert!(target.keys("").await.unwrap().is_empty() && !copy.home(1).join("data").exists());

    // The source runs, and keeps its store.
    expect(&copy, &["--from", &url, "--at", &before, "--yes"], 0, "copied ");
    produce(&source, &topics[1], 110..111).await;
    until_uploaded(&source, &topics[1], 111).await;
    wipe(&mut source);
    let untouched = files(&root);
    // The copy needs nothing of the source.
    fs::rename(&root, store.file("away")).unwrap();
    start_all(&mut copy).await;
    assert_undone(&copy, &topics).await;
    fs::rename(store.file("away"), &root).unwrap();
    wipe(&mut copy);
    empty(&target).await;
    expect(&copy, &["--from", &url, "--yes"], 0, "copied ");
    assert!(files(&root) == untouched);

    expect(&source, &["--at", &before, "--yes"], 0, "- expired: retention.ms=3000000\n");
    start_all(&mut source).await;
    assert_undone(&source, &topics).await;
}

#[tokio::test]
async fn a_restore_says_that_it_takes_a_store_in_use_and_the_old_cluster_can_claim_it_back() {
    let store = TestStore::directory().unwrap();
    let spec = spec(1, &store, &[("klamm.trash.retention.ms", "0")]);
    let mut old = Cluster::start(&spec).await.unwrap();
    let orders = create(&old, "orders", TIERED).await;
    produce(&old, &orders, 0..100).await;
    until_uploaded(&old, &orders, 100).await;
    let mut new = Cluster::start(&spec).await.unwrap();
    wipe(&mut new);
    let text = expect(&new, &[], 2, "the old cluster still runs: 1@");
    assert!(text.contains("--from") && text.contains("klamm tier claim"), "{text}");
    assert_eq!(store.keys("owner").await.unwrap().len(), 1);
    expect(&new, &["--yes"], 0, "the old cluster still runs");
    until_logged(&mut old, "belongs to another cluster").await;
    start_all(&mut new).await;
    new.admin().wait_for_leaders("orders").await.unwrap();
    produce(&new, &orders, 500..505).await;
    until_uploaded(&new, &orders, 105).await;
    produce(&old, &orders, 100..200).await;

    klamm(&old, &["tier", "claim", "--yes"]);
    until_uploaded(&old, &orders, 200).await;
    assert_eq!(records(&old, &orders).await, numbered(0..200));
    wipe(&mut new);
    wipe(&mut old);
    expect(&old, &["--yes"], 0, "no broker of the old cluster responds");
    start_all(&mut old).await;
    assert_eq!(records(&old, &orders).await, numbered(0..200));
}
