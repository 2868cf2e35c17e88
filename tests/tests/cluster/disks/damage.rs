//! Files are damaged or lost. The commands are those of `docs/operate/disk-failures.md`, as printed there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use klamm_client::{Admin, NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_record::Batches;
use klamm_tests::cluster::{Cluster, ClusterSpec, HarnessError, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::requests::metric;
use klamm_tests::setup;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::process::Command;

use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, broker, three};

const MANUAL: &str = include_str!("../../../../docs/operate/disk-failures.md");
const RECOVERY: &str = include_str!("../../../../docs/operate/recovery.md");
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
    setup::create_topic(&admin, topic).await;
    let at = orders();
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    for offset in 0..RECORDS {
        let value = Some(Bytes::from(value(offset)));
        let record =
            OwnedRecord { timestamp: Timestamp(1_700_000_000_000), key: None, value, headers: Vec::new() };
        producer.send(&at, record).await.unwrap().wait().await.unwrap();
    }
}

fn orders() -> TopicPartition {
    TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(0))
}

fn value(offset: u8) -> String {
    char::from(b'a' + offset).to_string().repeat(VALUE_BYTES)
}

fn segment(cluster: &Cluster, id: u16, base_offset: u8) -> PathBuf {
    cluster.home(id).join(format!("data/orders-0/{base_offset:020}.log"))
}

pub(crate) fn flip(path: &PathBuf, position: usize) {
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

async fn scrub_now(cluster: &Cluster) {
    let output = Verbs::at(cluster, 1).run(&documented("klamm config set brokers klamm.log.scrub")).await;
    assert!(output.status.success(), "{output:?}");
}

async fn scrubbed_bytes(cluster: &Cluster) -> Result<u64, String> {
    metric(&cluster.admin_endpoint(1), "klamm_broker_scrubbed_bytes_total").await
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
    // Broker 1 must still lead when its files are read. The restarted quorum waits for its election timeout.
    let spec = three().with_long_timeouts().with("controller.quorum.election.timeout.ms", "1000");
    let mut cluster = Cluster::start(&spec.combined()).await.unwrap();
    fill(&cluster, &[1, 2, 3]).await;
    let sound = [0, 3, 6, 9].map(|base| fs::read(segment(&cluster, 1, base)).unwrap());

    // A consumer finds a wrong value and a wrong offset in the leader's files.
    flip(&segment(&cluster, 1, 3), 1000);
    flip(&segment(&cluster, 1, 9), 7);
    assert_records(&cluster, 0..RECORDS).await;
    wait_repaired(&cluster, 1, 2).await;

    // The scrub finds what no client reads.
    flip(&segment(&cluster, 2, 6), 400_000);
    scrub_now(&cluster).await;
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
    let finding = crate::cluster::planner::why::expect(&Verbs::at(&cluster, 1), "", "no-sound-copy").await;
    assert!(finding["what"].as_str().unwrap().contains(&format!("{suggested}, which loses")), "{finding}");
    assert_eq!(finding["command"], "klamm cluster health --wait 600");
    let alarms =
        metric(&cluster.admin_endpoint(1), "klamm_broker_active_alarms{code=\"no-sound-copy\"}").await;
    assert_eq!(alarms, Ok(1));
    assert!(cluster.node(1).log_end(1000).contains("no replica has a healthy copy of offsets 3..6"));

    let narrow = ["partition", "accept-loss", "orders-0", "--offsets", "3..5", "--yes"];
    let output = Verbs::at(&cluster, 1).run(&narrow).await;
    assert!(!output.status.success() && printed(&output).contains("offsets 3..6"), "{output:?}");
    let dry_run = ["partition", "accept-loss", "orders-0", "--offsets", "0..9", "--dry-run"];
    let output = Verbs::at(&cluster, 1).run(&dry_run).await;
    assert!(output.status.success() && printed(&output).contains("3..6"), "{output:?}");
    let output = Verbs::at(&cluster, 1).run(&["config", "get", "brokers"]).await;
    assert!(output.status.success() && !printed(&output).contains("0..9"), "{output:?}");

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
    let mut cluster =
        Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }.combined()).await.unwrap();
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reassignment_does_not_remove_the_last_sound_copy() {
    let mut cluster =
        Cluster::start(&three().with_session_timeout().with("min.insync.replicas", "1")).await.unwrap();
    fill(&cluster, &[1, 2]).await;
    scrub_now(&cluster).await;
    cluster.node(2).pause().unwrap();
    flip(&segment(&cluster, 1, 3), 1000);
    until_logged(&mut cluster, 1, "log is corrupt").await;
    let admin = Admin::new(cluster.client_at(1));
    let moves = [(orders(), Some(vec![broker(1)]))];
    let reassign = async || admin.reassign(&moves).await.map_err(|error| error.to_string());
    wait_for("the reassignment", 120 * SECOND, reassign).await.unwrap();
    until_logged(&mut cluster, 1, "no replica has a healthy copy").await;
    cluster.node(2).resume().unwrap();

    wait_repaired(&cluster, 1, 1).await;
    assert_records(&cluster, 0..RECORDS).await;
    until_logged(&mut cluster, 2, "log deleted").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fewer_replicas_do_not_cost_records_whose_damage_is_unknown() {
    let mut cluster =
        Cluster::start(&three().with_session_timeout().with("min.insync.replicas", "1")).await.unwrap();
    fill(&cluster, &[1, 2]).await;
    flip(&segment(&cluster, 1, 3), 1000);
    let admin = Admin::new(cluster.client_at(1));
    let moves = [(orders(), Some(vec![broker(1)]))];
    let reassign = async || admin.reassign(&moves).await.map_err(|error| error.to_string());
    wait_for("the reassignment", 120 * SECOND, reassign).await.unwrap();

    until_logged(&mut cluster, 2, "log deleted").await;
    wait_repaired(&cluster, 1, 1).await;
    assert_records(&cluster, 0..RECORDS).await;
}

async fn until_logged(cluster: &mut Cluster, id: u16, text: &str) {
    let logged = wait_for(text, 120 * SECOND, async || {
        let log = cluster.node(id).log_end(1000);
        if log.contains(text) { Ok(()) } else { Err(log) }
    });
    logged.await.unwrap();
}

const INTERNAL_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];
const GROUPS: [&str; 4] = ["a", "b", "c", "d"];

fn internal_log(cluster: &Cluster, id: u16, topic: &str) -> PathBuf {
    cluster.home(id).join(format!("data/{topic}-0/{:020}.log", 0))
}

/// The position at which the first `count` batches of a segment end.
fn end_of_batches(segment: &PathBuf, count: u16) -> usize {
    Batches::new(&fs::read(segment).unwrap()).take(count.into()).map(|batch| batch.unwrap().size()).sum()
}

/// Three nodes on which each of [`GROUPS`] has committed an offset, and a transactional id of that name has begun.
async fn with_coordinators() -> (Cluster, Vec<TransactionalProducer>) {
    let spec =
        three().with("offsets.topic.num.partitions", "1").with("transaction.state.log.num.partitions", "1");
    let cluster = Cluster::start(&spec).await.unwrap();
    crate::cluster::create(&cluster.admin(), "orders", 1).await;
    let mut producers = Vec::new();
    for name in GROUPS {
        let offsets = BTreeMap::from([(orders(), Offset(7))]);
        cluster.admin().alter_committed_offsets(name, &offsets).await.unwrap().remove(0).1.unwrap();
        let mut producer =
            TransactionalProducer::start(cluster.client(), name, Generation::Older).await.unwrap();
        producer.send(&orders(), name, Some("value")).await.unwrap();
        producers.push(producer);
    }
    (cluster, producers)
}

async fn until_internal_logs_are_equal(cluster: &Cluster) {
    let equal = wait_for("the replicas are equal", 120 * SECOND, async || {
        let directories = |topic| [1, 2, 3].map(|id| cluster.home(id).join(format!("data/{topic}-0")));
        INTERNAL_TOPICS
            .into_iter()
            .try_for_each(|topic| klamm_tests::replicas::compare(&directories(topic)).map(drop))
    });
    equal.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinators_load_their_topics_although_each_replica_is_damaged() {
    let (mut cluster, producers) = with_coordinators().await;
    until_internal_logs_are_equal(&cluster).await;
    for id in [1, 2, 3] {
        cluster.node(id).send_terminate().unwrap();
    }
    for id in [1, 2, 3] {
        cluster.node(id).ended(120 * SECOND).await.unwrap();
        for path in INTERNAL_TOPICS.map(|topic| internal_log(&cluster, id, topic)) {
            flip(&path, end_of_batches(&path, id) - 2);
        }
    }
    for id in [1, 2, 3] {
        cluster.node(id).restart().unwrap();
    }
    cluster.wait_ready().await.unwrap();
    for (group, mut producer) in GROUPS.into_iter().zip(producers) {
        let committed =
            async || cluster.admin().committed_offsets(group).await.map_err(|error| error.to_string());
        let committed = wait_for("the group's offsets", 120 * SECOND, committed).await.unwrap();
        assert_eq!(committed.get(&orders()).map(|committed| committed.offset), Some(Offset(7)), "{group}");
        producer.end(true).await.unwrap();
    }
    scrub_now(&cluster).await;
    for id in [1, 2, 3] {
        wait_repaired(&cluster, id, 2).await;
    }
    until_internal_logs_are_equal(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_only_a_damaged_journal_had_come_from_the_other_replicas() {
    let (mut cluster, _producers) = with_coordinators().await;
    until_internal_logs_are_equal(&cluster).await;
    cluster.node(3).kill().unwrap();
    // As after a power cut: only the first flush of a log syncs its segment.
    for path in INTERNAL_TOPICS.map(|topic| internal_log(&cluster, 3, topic)) {
        fs::write(&path, &fs::read(&path).unwrap()[..end_of_batches(&path, 1)]).unwrap();
    }
    flip(&cluster.home(3).join("data/append-journal"), 12);
    cluster.node(3).restart().unwrap();
    until_logged(&mut cluster, 3, "the journal was corrupt").await;
    until_internal_logs_are_equal(&cluster).await;
    health_with(&cluster, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_whose_end_looks_torn_after_a_crash_of_all_does_not_lead_alone() {
    let spec =
        three().with_session_timeout().with("replica.high.watermark.checkpoint.interval.ms", "3600000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    fill(&cluster, &[1, 2, 3]).await;
    cluster.node(3).kill().unwrap();
    until_serving(&cluster, &[1, 2]).await;
    cluster.node(1).send_kill().unwrap();
    cluster.node(2).kill().unwrap();
    cluster.node(1).kill().unwrap();
    // The last record is too large for the journal.
    let last = segment(&cluster, 1, 12);
    fs::write(&last, &fs::read(&last).unwrap()[..end_of_batches(&last, 1) + 100]).unwrap();
    for id in [1, 3] {
        cluster.node(id).restart().unwrap();
    }
    until_serving(&cluster, &[1, 3]).await;
    cluster.node(2).restart().unwrap();
    health_with(&cluster, "").await;
    assert_records(&cluster, 0..RECORDS).await;
}

/// Waits until exactly these brokers are not fenced.
async fn until_serving(cluster: &Cluster, ids: &[u16]) {
    let admin = cluster.admin();
    let serving = wait_for("the other broker is fenced", 60 * SECOND, async || {
        let brokers = admin.describe_cluster().await.map_err(|error| error.to_string())?.brokers;
        let serving: BTreeSet<_> =
            brokers.iter().filter(|node| !node.is_fenced).map(|node| node.id).collect();
        if serving.into_iter().eq(ids.iter().copied().map(broker)) {
            Ok(())
        } else {
            Err(format!("{brokers:?}"))
        }
    });
    serving.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_continues_after_a_restart() {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() };
    let mut cluster =
        Cluster::start(&spec.with("klamm.log.scrub.max.bytes.per.second", "300000")).await.unwrap();
    fill(&cluster, &[1]).await;
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    // The scrub leaves out young segments.
    for base in [0, 3, 6, 9, 12] {
        let file = fs::File::open(segment(&cluster, 1, base)).unwrap();
        file.set_modified(UNIX_EPOCH + 1_700_000_000 * SECOND).unwrap();
    }
    let segment_bytes = fs::metadata(segment(&cluster, 1, 0)).unwrap().len();
    cluster.node(1).restart().unwrap();
    let begun = wait_for("the scrub reads the second segment", 120 * SECOND, async || {
        let bytes = scrubbed_bytes(&cluster).await?;
        if bytes > segment_bytes { Ok(()) } else { Err(format!("{bytes} bytes")) }
    });
    begun.await.unwrap();
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    let path = cluster.home(1).join("data/scrub-position");
    let next =
        || fs::read_to_string(&path).unwrap().split_whitespace().nth(2).map(|next| next.parse().unwrap());
    let from: u64 = next().unwrap();

    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    let faster = ["config", "set", "brokers", "klamm.log.scrub.max.bytes.per.second=100000000"];
    assert!(Verbs::at(&cluster, 1).run(&faster).await.status.success());
    let ended = async || next().map_or(Ok(()), |next| Err(format!("it is at {next}")));
    wait_for("the end of the round", 120 * SECOND, ended).await.unwrap();
    let records_left = u64::from(RECORDS) - from.next_multiple_of(3);
    assert!(
        from > 0 && scrubbed_bytes(&cluster).await == Ok(records_left * segment_bytes / 3),
        "from {from}"
    );
}

/// The result of a `klamm perf` command.
async fn perf(cluster: &Cluster, line: &str) -> serde_json::Value {
    let args: Vec<_> = line.split(' ').chain(["--output", "json"]).collect();
    let output = Verbs::at(cluster, 1).run(&args).await;
    assert!(output.status.success(), "{output:?}");
    serde_json::from_str(String::from_utf8_lossy(&output.stdout).lines().last().unwrap()).unwrap()
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// The median rate in MiB/s at which the topic `old` is read from the page cache, and how many bytes the node reads for
/// each byte of records: 1 with `sendfile` alone, 2 with a check before it.
async fn catch_up(cluster: &mut Cluster) -> (f64, f64) {
    const RUNS: u8 = 7;
    let io = format!("/proc/{}/io", cluster.node(1).pid().unwrap());
    let bytes_read =
        || -> f64 { fs::read_to_string(&io).unwrap().split_whitespace().nth(1).unwrap().parse().unwrap() };
    let before = bytes_read();
    let mut rates = Vec::new();
    for _ in 0..RUNS {
        rates.push(perf(cluster, "perf consume --topic old").await["mib_per_second"].as_f64().unwrap());
    }
    println!("catch-up reads: {rates:.0?} MiB/s");
    (median(rates), (bytes_read() - before) / (f64::from(RUNS) * 1_024e6))
}

#[ignore = "a measurement that needs an idle machine, a release build and 2 GiB of disk"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cost_of_checked_reads_and_of_the_scrub() {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() };
    let spec = spec.with("log.flush.offset.checkpoint.interval.ms", "3600000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    // Each log stays below the 64 MiB after which it is checkpointed, so all of it is tail until the restart.
    crate::cluster::create_with(&cluster.admin(), "old", 24, 1).await;
    crate::cluster::create_with(&cluster.admin(), "new", 1, 1).await;
    perf(&cluster, "perf produce --topic old --records 1000000 --duration 600").await;
    let (unchecked, reads) = catch_up(&mut cluster).await;
    assert!(reads < 1.5, "the tail was checked: {reads:.2} reads of each byte");
    cluster.node(1).terminate(60 * SECOND).await.unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    cluster.admin().wait_for_leaders("old").await.unwrap();
    let (checked, reads) = catch_up(&mut cluster).await;
    assert!(reads > 1.5, "old records were not checked: {reads:.2} reads of each byte");
    println!("checked reads keep {:.0} %: {checked:.0} of {unchecked:.0} MiB/s", 100.0 * checked / unchecked);

    // Single passes differ by more than the scrub costs, so there are many short pairs, in alternating order.
    let mut ratios = Vec::new();
    for pair in 0..50 {
        let mut p99_ms = [0.0; 2];
        for is_scrubbing in [pair % 2 == 0, pair % 2 == 1] {
            p99_ms[usize::from(is_scrubbing)] = producers_p99_ms(&cluster, is_scrubbing).await;
        }
        ratios.push(p99_ms[1] / p99_ms[0]);
    }
    ratios.sort_by(f64::total_cmp);
    // Of 50 values, the 18th and the 33rd enclose the true median with a confidence of 96 %.
    let [low, middle, high] = [17, 25, 32].map(|rank| 100.0 * (ratios[rank] - 1.0));
    println!("the scrub changes the p99 by {middle:+.1} % ({low:+.1} to {high:+.1} %)");
}

async fn producers_p99_ms(cluster: &Cluster, is_scrubbing: bool) -> f64 {
    let setting = format!("klamm.log.scrub.interval.ms={}", if is_scrubbing { 1000 } else { 0 });
    assert!(Verbs::at(cluster, 1).run(&["config", "set", "brokers", &setting]).await.status.success());
    let before = scrubbed_bytes(cluster).await.unwrap();
    let begun = wait_for("the scrub runs", 60 * SECOND, async || {
        let bytes = scrubbed_bytes(cluster).await?;
        if !is_scrubbing || bytes > before { Ok(()) } else { Err(format!("{bytes} bytes")) }
    });
    begun.await.unwrap();
    let run = perf(cluster, "perf produce --topic new --rate 2000 --duration 2").await;
    let mib = (scrubbed_bytes(cluster).await.unwrap() - before) >> 20;
    let p99_ms = run["latency"]["p99_ms"].as_f64().unwrap();
    println!("the scrub read {mib} MiB; the producer's p99 is {p99_ms} ms");
    p99_ms
}
