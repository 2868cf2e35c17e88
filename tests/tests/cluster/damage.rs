//! Files are damaged or lost. The commands are those of `docs/operate/damaged-files.md`, as printed there.

use std::fs;
use std::path::PathBuf;
use std::process::{Output, Stdio};

use bytes::Bytes;
use klamm_client::{NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, HarnessError, wait_for};
use klamm_tests::node_process::binary;
use klamm_types::{PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::process::Command;

use super::lag::metric;
use super::verbs::Verbs;
use super::{SECOND, broker, three};

const MANUAL: &str = include_str!("../../../docs/operate/damaged-files.md");
const RECOVERY: &str = include_str!("../../../docs/operate/recovery.md");
/// Three records fill a segment.
const VALUE_BYTES: usize = 300_000;
const RECORDS: u8 = 14;

/// The words after `klamm` of the manual's command that starts with `start`.
fn documented(start: &str) -> Vec<&'static str> {
    let line = MANUAL.lines().find(|line| line.starts_with(start)).unwrap_or_else(|| panic!("no `{start}`"));
    line.split(' ').skip(1).collect()
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Creates `orders` on these nodes, with one record in each batch.
async fn fill(cluster: &Cluster, replicas: &[u16]) {
    let admin = cluster.admin();
    let topic = NewTopic {
        assignment: vec![replicas.iter().copied().map(broker).collect()],
        configs: vec![
            ("segment.bytes".to_owned(), "1048576".to_owned()),
            ("retention.ms".to_owned(), "-1".to_owned()),
        ],
        ..NewTopic::named("orders")
    };
    for (name, result) in admin.create_topics(&[topic], false).await.unwrap() {
        result.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    admin.wait_for_leaders("orders").await.unwrap();
    let at = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(0));
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    for offset in 0..RECORDS {
        let value = Some(Bytes::from(value(offset)));
        let record =
            OwnedRecord { timestamp: Timestamp(1_700_000_000_000), key: None, value, headers: Vec::new() };
        producer.send(&at, record).await.unwrap().wait().await.unwrap();
    }
}

fn value(offset: u8) -> String {
    char::from(b'a' + offset).to_string().repeat(VALUE_BYTES)
}

fn segment(cluster: &Cluster, id: u16, base_offset: u8) -> PathBuf {
    cluster.home(id).join(format!("data/orders-0/{base_offset:020}.log"))
}

fn flip(path: &PathBuf, position: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[position] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Reads the topic from its start, and asserts that it has the records at `offsets`.
async fn assert_records(cluster: &Cluster, offsets: impl Iterator<Item = u8>) {
    let args = ["topic", "consume", "orders", "--from", "beginning", "--fields", "offset,value"];
    let output = Verbs::at(cluster, 1).run(&[&args[..], &["--timeout", "120"]].concat()).await;
    let expected: String = offsets.map(|offset| format!("{offset}\t{}\n", value(offset))).collect();
    let starts: Vec<String> = printed(&output).lines().map(|line| line.chars().take(100).collect()).collect();
    assert!(output.stdout == expected.as_bytes(), "{starts:#?}");
}

/// Waits until `cluster health` prints `text`, and returns whether it has succeeded then.
async fn health_with(cluster: &Cluster, text: &str) -> bool {
    let shown = wait_for(text, 120 * SECOND, async || {
        let output = Verbs::at(cluster, 1).run(&documented("klamm cluster health")).await;
        let is_shown = printed(&output).contains(text) && (output.status.success() || !text.is_empty());
        if is_shown { Ok(output.status.success()) } else { Err(printed(&output)) }
    });
    shown.await.unwrap()
}

async fn verify(cluster: &Cluster, id: u16) -> Output {
    let mut command = Command::new(binary().unwrap());
    command.args(documented("klamm log verify")).current_dir(cluster.home(id)).stdin(Stdio::null());
    command.output().await.unwrap()
}

async fn wait_repaired(cluster: &Cluster, id: u16, segments: u64) {
    let repaired = wait_for("the log is repaired", 120 * SECOND, async || {
        let count = metric(&cluster.admin_endpoint(id), "klamm_broker_repaired_segments_total").await?;
        if count >= segments { Ok(()) } else { Err(format!("node {id} has repaired {count} segments")) }
    });
    repaired.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_are_damaged_in_different_places_repair_each_other() {
    let mut cluster = Cluster::start(&three()).await.unwrap();
    fill(&cluster, &[1, 2, 3]).await;
    let sound = [0, 3, 6, 9].map(|base| fs::read(segment(&cluster, 1, base)).unwrap());

    // A consumer finds a wrong value and a wrong offset in the leader's files.
    flip(&segment(&cluster, 1, 3), 1000);
    flip(&segment(&cluster, 1, 9), 7);
    assert_records(&cluster, 0..RECORDS).await;
    wait_repaired(&cluster, 1, 2).await;

    // The scrub finds what no client reads.
    flip(&segment(&cluster, 2, 6), 400_000);
    let output = Verbs::at(&cluster, 1).run(&documented("klamm config set brokers klamm.log.scrub")).await;
    assert!(output.status.success(), "{output:?}");
    wait_repaired(&cluster, 2, 1).await;

    for id in [1, 2, 3] {
        cluster.node(id).kill().unwrap();
    }
    fs::remove_file(segment(&cluster, 1, 0)).unwrap();
    fs::remove_file(segment(&cluster, 2, 3)).unwrap();
    fs::write(segment(&cluster, 3, 6), &sound[2][..500_000]).unwrap();
    flip(&cluster.home(3).join(format!("data/metadata/__cluster_metadata-0/{:020}.log", 0)), 100);
    let output = verify(&cluster, 1).await;
    assert!(!output.status.success() && printed(&output).contains("offsets 0..3 are missing"), "{output:?}");
    for id in [1, 2, 3] {
        cluster.node(id).restart().unwrap();
    }
    for id in [1, 2, 3] {
        wait_repaired(&cluster, id, 1).await;
    }
    health_with(&cluster, "").await;
    assert_records(&cluster, 0..RECORDS).await;
    for id in [1, 2, 3] {
        let files = [0, 3, 6, 9].map(|base| fs::read(segment(&cluster, id, base)).unwrap());
        assert!(files == sound, "node {id} has other bytes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_without_a_sound_copy_is_reported_until_it_is_accepted() {
    let mut cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    fill(&cluster, &[1]).await;
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    fs::remove_file(segment(&cluster, 1, 3)).unwrap();
    cluster.node(1).restart().unwrap();
    let accept = documented("klamm partition accept-loss");
    let suggested = format!("`klamm {}`", accept[..accept.len() - 1].join(" "));
    assert!(!health_with(&cluster, &suggested).await);
    let alarms =
        metric(&cluster.admin_endpoint(1), "klamm_broker_active_alarms{code=\"no-sound-copy\"}").await;
    assert_eq!(alarms, Ok(1));
    assert!(cluster.node(1).log_end(1000).contains("no replica has a sound copy of offsets 3..6"));

    let output = Verbs::at(&cluster, 1).run(&accept).await;
    assert!(output.status.success(), "{output:?}");
    health_with(&cluster, "").await;
    assert_records(&cluster, (0..3).chain(6..RECORDS)).await;
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    let output = verify(&cluster, 1).await;
    assert!(output.status.success(), "{output:?}");
}

/// The manual's remedies for a single node, which has no other replica or voter to copy from.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_is_repaired_by_hand() {
    let mut cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    fill(&cluster, &[1]).await;
    let backup = cluster.path().join("backup");
    let directory = cluster.home(1).join("data/orders-0");
    for (lost, alarm) in [(segment(&cluster, 1, 3), "no-sound-copy"), (directory, "only-copy-missing")] {
        cluster.node(1).terminate(60 * SECOND).await.unwrap();
        fs::rename(&lost, &backup).unwrap();
        cluster.node(1).restart().unwrap();
        assert!(!health_with(&cluster, alarm).await);
        cluster.node(1).terminate(60 * SECOND).await.unwrap();
        if lost.is_dir() {
            fs::remove_dir_all(&lost).unwrap();
        }
        fs::rename(&backup, &lost).unwrap();
        cluster.node(1).restart().unwrap();
        health_with(&cluster, "").await;
        assert_records(&cluster, 0..RECORDS).await;
    }

    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    flip(&cluster.home(1).join(format!("data/metadata/__cluster_metadata-0/{:020}.log", 0)), 100);
    cluster.node(1).restart().unwrap();
    assert!(matches!(cluster.node(1).ended(60 * SECOND).await, Err(HarnessError::Ended { .. })));
    let recover = RECOVERY.lines().find(|line| line.starts_with("klamm quorum recover")).unwrap();
    let mut command = Command::new(binary().unwrap());
    let output =
        command.args(recover.split(' ').skip(1)).current_dir(cluster.home(1)).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    cluster.node(1).restart().unwrap();
    health_with(&cluster, "").await;
    assert_records(&cluster, 0..RECORDS).await;
}

/// The result of a `klamm perf` command.
async fn perf(cluster: &Cluster, line: &str) -> serde_json::Value {
    let args: Vec<_> = line.split(' ').chain(["--output", "json"]).collect();
    let output = Verbs::at(cluster, 1).run(&args).await;
    assert!(output.status.success(), "{output:?}");
    serde_json::from_str(String::from_utf8_lossy(&output.stdout).lines().last().unwrap()).unwrap()
}

/// With `KLAMM_BIN` set to a build without checked reads, this prints the rate to compare with.
#[ignore = "a measurement that needs an idle machine, a release build and 1 GiB of disk"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cost_of_checked_reads_and_of_the_scrub() {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("log.segment.bytes", "67108864");
    let cluster = Cluster::start(&spec).await.unwrap();
    for topic in ["old", "new"] {
        super::create_with(&cluster.admin(), topic, 1, 1).await;
    }
    perf(&cluster, "perf produce --topic old --records 1000000 --duration 600").await;
    for _ in 0..5 {
        let read = perf(&cluster, "perf consume --topic old --records 900000").await;
        println!("catch-up reads from the page cache: {} MiB/s", read["mib_per_second"]);
    }
    for interval_ms in [0, 1000].repeat(4) {
        let setting = format!("klamm.log.scrub.interval.ms={interval_ms}");
        if !Verbs::at(&cluster, 1).run(&["config", "set", "brokers", &setting]).await.status.success() {
            return println!("this build has no scrub");
        }
        let scrubbed =
            async || metric(&cluster.admin_endpoint(1), "klamm_broker_scrubbed_bytes_total").await.unwrap();
        let before = scrubbed().await;
        let run = perf(&cluster, "perf produce --topic new --rate 2000 --duration 10").await;
        let mib = (scrubbed().await - before) >> 20;
        println!("the scrub read {mib} MiB; the producer's p99 is {} ms", run["latency"]["p99_ms"]);
        assert!(interval_ms == 0 || mib > 0, "the scrub has not run");
    }
}
