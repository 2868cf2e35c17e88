//! Deleted topics come back, tiered or not.

use std::process::Stdio;

use klamm_broker::metadata::ImageFile;
use klamm_client::{Isolation, NewTopic, OffsetSpec, TrashAdmin};
use klamm_log::fs::RealFs;
use klamm_protocol::ErrorCode;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::stores::TestStore;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::workload;
use klamm_types::TopicPartition;
use tokio::process::Command;

use crate::tier::restore::{create, restore, start_all, until_uploaded, wipe};
use crate::tier::topic::{Topic, until};
use crate::tier::uploads::TRIMMED;
use crate::tier::{PATIENCE, nodes};

fn with_grace(count: u16, store: &TestStore) -> ClusterSpec {
    nodes(count, store).with("klamm.trash.retention.ms", "86400000")
}

/// Runs a command line. Returns its output and its errors as one text, by whether it has succeeded.
pub(crate) async fn klamm(cluster: &Cluster, line: &str) -> Result<String, String> {
    let servers: Vec<_> = cluster.bootstrap().iter().map(ToString::to_string).collect();
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).args(["--timeout", "60", "--bootstrap-server", &servers.join(",")]);
    let output = command.stdin(Stdio::null()).output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Runs a command line until it succeeds. A broker that has just started is not active yet.
pub(crate) async fn eventually(cluster: &Cluster, line: &str) -> String {
    wait_for(line, PATIENCE, async || klamm(cluster, line).await).await.unwrap()
}

/// Erases a topic in the trash, which its name alone does not.
async fn erase_deleted(cluster: &Cluster, name: &str) {
    let deleted_id = async || {
        let listed = TrashAdmin::new(cluster.admin()).list().await.unwrap()?;
        let topic = listed.topics.iter().find(|topic| topic.name == name);
        topic.map(|topic| topic.id).ok_or_else(String::new)
    };
    let id = wait_for("the deleted topic", PATIENCE, deleted_id).await.unwrap();
    let erase = format!("topic delete {name} --permanently --yes");
    let is_refused = async || {
        klamm(cluster, &format!("{erase} --dry-run")).await.is_err_and(|said| said.contains("--id ID"))
    };
    until("the name alone is refused", is_refused).await;
    eventually(cluster, &format!("{erase} --id={id}")).await;
}

/// The directories of a node whose names contain `part`.
pub(crate) fn dirs(cluster: &Cluster, node: u16, part: &str) -> Vec<String> {
    let entries = std::fs::read_dir(cluster.home(node).join("data")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains(part)).collect()
}

/// The bytes of the first segment of a partition on a node, once it has one.
fn segment(cluster: &Cluster, node: u16, partition: &str) -> Option<Vec<u8>> {
    std::fs::read(cluster.home(node).join("data").join(partition).join("00000000000000000000.log")).ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_after_kills_a_replaced_broker_and_a_new_topic_gives_the_same_bytes() {
    let store = TestStore::directory().unwrap();
    // A stall must not remove node 2 from the ISR. Long timeouts would delay the wiped node by 30 s.
    let spec = with_grace(3, &store).with("min.insync.replicas", "2").with_session_timeout();
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let tiered = Topic::create(&cluster, &store, "tiered", &TRIMMED).await;
    let settings = [("remote.storage.enable", "false"), ("retention.ms", "987654321")];
    let plain = Topic::create(&cluster, &store, "plain", &settings).await;
    tiered.produce(0..3).await;
    plain.produce(0..2).await;
    tiered.until_offset(OffsetSpec::EarliestLocal, 3).await;
    let open = create(&cluster, "open", "").await;
    let mut writer =
        TransactionalProducer::start(cluster.client(), "writer", Generation::Newer).await.unwrap();
    writer.send(&open, "key", None).await.unwrap();
    // Node 3 misses records and the deletion.
    cluster.node(3).kill().unwrap();
    // The metadata still lists the dead broker, which must not keep the command from finding the producer.
    let said = klamm(&cluster, "txn why open-0").await.unwrap_err();
    assert!(said.contains("transactional.id=writer"), "{said}");
    plain.produce(2..4).await;
    tiered.produce(3..5).await;
    let bytes = segment(&cluster, plain.leader().await, "plain-0").unwrap();
    let said = klamm(&cluster, "topic delete plain tiered --yes").await.unwrap();
    assert!(said.contains("klamm topic undelete"), "{said}");
    assert!(klamm(&cluster, "topic describe plain").await.is_err());
    klamm(&cluster, "topic create plain -r 2 -p 1").await.unwrap();
    klamm(&cluster, "topic produce plain --value other").await.unwrap();

    [1, 2].into_iter().for_each(|id| cluster.node(id).kill().unwrap());
    std::fs::remove_dir_all(cluster.home(1).join("data")).unwrap();
    start_all(&mut cluster).await;
    let listed = eventually(&cluster, "topic list --deleted --json").await;
    assert_eq!(listed.matches("\"incomplete_partitions\":0").count(), 2, "{listed}");
    let refused = klamm(&cluster, "topic undelete tiered --as plain").await.unwrap_err();
    assert!(refused.contains("--as NEW"), "{refused}");
    eventually(&cluster, "topic undelete plain --as archive").await;
    eventually(&cluster, "topic undelete tiered").await;
    Topic::open(&cluster, &store, "archive").await.assert_has(0..4).await;
    for node in 1..=3 {
        until("the same bytes", async || segment(&cluster, node, "archive-0").as_ref() == Some(&bytes)).await;
    }
    assert!(klamm(&cluster, "config get topic/archive").await.unwrap().contains("987654321"));
    assert_eq!(
        klamm(&cluster, "topic consume plain --from beginning").await.unwrap().lines().next(),
        Some("other")
    );
    tiered.produce(5..6).await;
    tiered.assert_has(0..6).await;
    tiered.until_offset(OffsetSpec::EarliestLocal, 6).await;

    // One topic is erased in the trash, and the other at its deletion.
    klamm(&cluster, "topic delete archive --yes").await.unwrap();
    erase_deleted(&cluster, "archive").await;
    eventually(&cluster, "topic delete tiered --permanently --yes --if-exists").await;
    until("no objects", async || tiered.keys().await.is_empty()).await;
    let has_files = |node| {
        ["archive", "tiered", "-trash", "-stray"].iter().any(|part| !dirs(&cluster, node, part).is_empty())
    };
    until("no files", async || !(1..=3).any(has_files)).await;
    assert!(
        klamm(&cluster, "topic undelete archive")
            .await
            .unwrap_err()
            .contains("the trash has no topic archive")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_carries_the_trash_and_its_grace_ends() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&with_grace(1, &store)).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let tiered = Topic::create(&cluster, &store, "tiered", &TRIMMED).await;
    tiered.produce(0..3).await;
    tiered.until_offset(OffsetSpec::EarliestLocal, 3).await;
    klamm(&cluster, "topic delete tiered --yes").await.unwrap();
    let marker = Topic::create(&cluster, &store, "marker", &TRIMMED).await;
    marker.produce(0..1).await;
    until_uploaded(&cluster, marker.at(), 1).await;
    wipe(&mut cluster);
    let (code, text) = restore(&cluster, &["--yes"]);
    assert_eq!(code, Some(0), "{text}");
    start_all(&mut cluster).await;
    eventually(&cluster, "topic undelete tiered").await;
    Topic::open(&cluster, &store, "tiered").await.assert_has(0..3).await;
    let repeated = klamm(&cluster, "topic undelete tiered").await.unwrap_err();
    assert!(repeated.contains("an earlier undelete may have brought it back"), "{repeated}");
    let repeated = klamm(&cluster, &format!("topic undelete tiered --id={}", tiered.key().topic)).await;
    assert_eq!(repeated.as_deref(), Ok("tiered is back\n"));

    klamm(&cluster, "config set brokers klamm.trash.retention.ms=1000").await.unwrap();
    klamm(&cluster, "topic delete tiered --yes").await.unwrap();
    until("no logs", async || dirs(&cluster, 1, "tiered").is_empty()).await;
    assert_eq!(TrashAdmin::new(cluster.admin()).list().await.unwrap().unwrap().topics, []);
    until("no objects", async || tiered.keys().await.is_empty()).await;
}

/// Waits until no transaction is open in `at`, and returns its committed values.
async fn committed(cluster: &Cluster, at: &TopicPartition) -> Vec<bytes::Bytes> {
    eventually(cluster, &format!("txn why {at}")).await;
    let logs =
        workload::read_logs(&cluster.client(), [at.clone()].into_iter(), Isolation::ReadCommitted).await;
    logs.unwrap().into_values().flatten().filter_map(|record| record.value).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_end_while_their_topic_is_deleted_keep_their_outcomes() {
    let store = TestStore::directory().unwrap();
    let mut cluster = Cluster::start(&with_grace(1, &store)).await.unwrap();
    let same = create(&cluster, "same", "").await;
    let renamed = create(&cluster, "renamed", "").await;
    let mut producers = Vec::new();
    for generation in [Generation::Older, Generation::Newer] {
        for commits in [true, false] {
            let id = format!("{generation:?}-{commits}");
            let mut producer = TransactionalProducer::start(cluster.client(), &id, generation).await.unwrap();
            for at in [&same, &renamed] {
                producer.send(at, "key", Some(&id)).await.unwrap();
            }
            producers.push((producer, commits));
        }
    }
    klamm(&cluster, "topic delete same renamed --yes").await.unwrap();
    create(&cluster, "renamed", "").await;
    // Each producer goes on in the new topic, with the other outcome.
    for (producer, commits) in &mut producers {
        producer.end(*commits).await.unwrap();
        assert_eq!(producer.send_at(&renamed, 0, "key", Some("new")).await.unwrap(), ErrorCode::None);
        producer.end(!*commits).await.unwrap();
    }
    cluster.node(1).kill().unwrap();
    start_all(&mut cluster).await;
    eventually(&cluster, "topic undelete renamed --as archive").await;
    eventually(&cluster, "topic undelete same").await;
    for (producer, _) in &mut producers {
        producer.send(&same, "key", Some("later")).await.unwrap();
        producer.end(true).await.unwrap();
    }
    let first = ["Older-true", "Newer-true"];
    assert_eq!(committed(&cluster, &TopicPartition::parse_dir_name("archive-0").unwrap()).await, first);
    assert_eq!(committed(&cluster, &same).await, [&first[..], &["later"; 4]].concat());
    assert_eq!(committed(&cluster, &renamed).await, ["new"; 2]);
}

/// The resident memory of node 1, in KiB.
fn resident_kib(cluster: &mut Cluster) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.node(1).pid().unwrap())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn deleting_and_creating_10_000_topics_leaves_metadata_and_memory_bounded() {
    let mut cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let admin = cluster.admin();
    let mut samples = Vec::new();
    for round in 1..=500 {
        let names: Vec<_> = (0..20).map(|number| format!("t-{round:03}-{number:02}")).collect();
        let topics: Vec<_> = names.iter().map(|name| NewTopic::named(name)).collect();
        admin
            .create_topics(&topics, false)
            .await
            .unwrap()
            .into_iter()
            .for_each(|(_, result)| _ = result.unwrap());
        admin.delete_topics(&names).await.unwrap().into_iter().for_each(|(_, result)| result.unwrap());
        if round % 250 == 0 {
            until("1,000 directories", async || {
                dirs(&cluster, 1, "t-").iter().filter(|name| name.starts_with("t-")).count() == 1_000
            })
            .await;
            let copy = ImageFile::read(&RealFs, &cluster.home(1).join("data/metadata-image")).unwrap();
            let image = copy.to_bytes().len();
            samples.push((image, resident_kib(&mut cluster)));
        }
    }
    println!("bytes of metadata and KiB of memory after 5,000 and 10,000 topics: {samples:?}");
    let [(image_before, memory_before), (image, memory)] = samples[..] else {
        unreachable!("two rounds are sampled")
    };
    assert!(image < image_before * 11 / 10 && memory < memory_before * 5 / 4, "{samples:?}");
}

#[tokio::test]
async fn an_unattended_undelete_gives_no_access() {
    for is_open in [false, true] {
        let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
            .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .with("super.users", "User:ANONYMOUS")
            .with("allow.everyone.if.no.acl.found", if is_open { "true" } else { "false" });
        let cluster = Cluster::start(&spec).await.unwrap();
        for permission in ["allow", "deny"] {
            for line in [
                "topic create NAME",
                "acl allow alice read --on topic/NAME",
                "acl NAME alice write --on topic/NAME",
                "topic delete NAME --yes",
                "acl remove alice --on topic/NAME",
            ] {
                klamm(&cluster, &line.replace("NAME", permission)).await.unwrap();
            }
            let result = klamm(&cluster, &format!("topic undelete {permission}")).await;
            if is_open || permission == "deny" {
                assert!(result.unwrap_err().contains("--yes"));
            } else {
                assert!(result.unwrap().contains("A removed ACL does not come back"));
            }
            assert!(!klamm(&cluster, "acl list").await.unwrap().contains("alice"));
        }
    }
}
