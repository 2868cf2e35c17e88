//! Disks that hang, are slow, or come back read-only.
//!
//! Each node's disk is a file on another file system. Freezing the disk blocks writes; freezing the one below it blocks
//! syncs, and those writes that wait for the journal of ext4.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::{Acks, Admin, PartitionView, ProducerOptions};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::disk::{Disk, Frozen};
use klamm_tests::requests::metric;
use klamm_tests::workload::assert_nothing_lost;
use klamm_tests::workload::{Fate, Ledger, Writers};
use klamm_tests::{disk, skip};
use klamm_types::TopicPartition;
use tempfile::TempDir;
use tokio::time::Instant;

use super::directories::{ends_of, until_written};
use crate::cluster::admin::verbs::Verbs;
use crate::cluster::failover::broker_kill::all_in_sync;
use crate::cluster::{SECOND, broker, create, create_with, follower, three};

/// A hang timeout with a probation of 12 s.
const SHORT: &str = "600";
/// With this one, a healthy disk on a busy machine does not look hung.
const MEDIUM: &str = "1500";
const DEFAULT: &str = "3000";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    HungWrites,
    HungSyncs,
    /// Writes reach the disk once in this period.
    SlowSyncs(Duration),
}

/// Slow for the default timeout, with which a median sync must take more than 1 s.
const SLOW_BY_DEFAULT: Fault = Fault::SlowSyncs(Duration::from_millis(1_300));

/// The fields are dropped in this order.
struct Disks {
    upper: Vec<Disk>,
    lower: Vec<Disk>,
    dir: TempDir,
}

impl Disks {
    fn new(test: &str) -> Option<Self> {
        skip::unless(test, disk::available())?;
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str, id| dir.path().join(format!("{name}{id}"));
        let lower: Vec<_> = (1..=3).map(|id| Disk::make(at("image", id), at("lower", id)).unwrap()).collect();
        let upper = (1..)
            .zip(&lower)
            .map(|(id, lower)| Disk::make(lower.at().join("image"), at("upper", id)).unwrap());
        Some(Self { upper: upper.collect(), lower, dir })
    }

    /// The log directory of a node on its disk.
    fn log_dir(&self, id: &str) -> String {
        format!("{}/upper{id}/data", self.dir.path().display())
    }

    /// Starts three nodes. `before` are their other log directories; the first of all has the metadata log.
    async fn start(&self, before: &str, hang_timeout: &str) -> Cluster {
        let spec = three().with("log.dirs", &format!("{before}{}", self.log_dir("{node}")));
        Cluster::start(&spec.with("klamm.disk.hang.timeout.ms", hang_timeout)).await.unwrap()
    }

    fn inject(&self, fault: Fault, id: u16) -> Frozen {
        let index = usize::from(id - 1);
        let frozen = match fault {
            Fault::HungWrites => self.upper[index].freeze(None),
            Fault::HungSyncs => self.lower[index].freeze(None),
            Fault::SlowSyncs(period) => self.lower[index].freeze(Some(period)),
        };
        frozen.unwrap()
    }

    /// Those of the partitions that have their logs on the disk of a node.
    fn partitions_on(&self, id: u16, partitions: &[TopicPartition]) -> BTreeSet<TopicPartition> {
        let dir = self.upper[usize::from(id - 1)].at().join("data");
        partitions.iter().filter(|at| dir.join(at.to_string()).exists()).cloned().collect()
    }

    async fn metric(&self, cluster: &Cluster, id: u16, name: &str) -> Result<u64, String> {
        let name = format!("klamm_broker_{name}{{directory=\"{}\"}}", self.log_dir(&id.to_string()));
        metric(&cluster.admin_endpoint(id), &name).await
    }
}

/// Waits until a node has created the logs of so many replicas.
async fn until_hosted(cluster: &Cluster, id: u16, replicas: u64) {
    let hosted = wait_for("the logs are created", 60 * SECOND, async || {
        let count = metric(&cluster.admin_endpoint(id), "klamm_broker_partitions").await?;
        if count == replicas { Ok(()) } else { Err(count.to_string()) }
    });
    hosted.await.unwrap();
}

/// Waits until node `hurt` is out of sync in exactly the partitions `left` of the topic `orders`.
async fn until_left(cluster: &Cluster, hurt: u16, left: &BTreeSet<TopicPartition>) {
    let admin = Admin::new(cluster.client_at(hurt % 3 + 1));
    let waited = wait_for("the replicas leave their sets", 60 * SECOND, async || {
        let topic = admin.wait_for_leaders("orders").await.map_err(|error| error.to_string())?;
        let is_right = |partition: &PartitionView| {
            let has_left = left.iter().any(|at| at.partition == partition.partition);
            partition.in_sync_replicas.contains(&broker(hurt)) != has_left
        };
        topic
            .partitions
            .iter()
            .find(|partition| !is_right(partition))
            .map_or(Ok(()), |wrong| Err(format!("{wrong:?}")))
    });
    waited.await.unwrap();
}

/// Waits until all the partitions have got more records than any had.
async fn until_they_grow(cluster: &Cluster, through: u16, partitions: &[TopicPartition]) {
    let client = cluster.client_at(through);
    let ends = wait_for("the ends", 60 * SECOND, async || ends_of(&client, partitions).await).await.unwrap();
    until_written(&client, partitions, ends.1 + 20).await;
}

fn start_writers(cluster: &Cluster, partitions: &[TopicPartition]) -> Writers {
    Writers::start(&cluster.client(), &ProducerOptions::default(), partitions, Duration::from_millis(10))
}

async fn check_ledger(cluster: &Cluster, ledger: &Ledger) {
    assert_eq!(assert_nothing_lost(&cluster.client(), ledger).await.rejected, 0);
}

/// How long after `since` the last pause in the acknowledgements of a partition has ended.
fn stalled_for(ledger: &Ledger, since: Instant) -> Duration {
    let last_pause = |fates: &Vec<Fate>| {
        let times = fates.iter().filter_map(|fate| match fate {
            Fate::Acknowledged { at, .. } => Some(*at),
            Fate::Rejected(_) | Fate::Unknown(_) => None,
        });
        let times: Vec<_> = times.collect();
        times.windows(2).filter(|pair| pair[1] - pair[0] > SECOND / 3).map(|pair| pair[1]).next_back()
    };
    ledger.values().filter_map(last_pause).max().map_or(Duration::ZERO, |end| end.duration_since(since))
}

/// Injects the fault under load, and removes it once all partitions have gone on without the disk of `hurt`. Returns
/// for how long they stalled.
async fn survive(cluster: &mut Cluster, disks: &Disks, fault: Fault, hurt: u16) -> Duration {
    let other = hurt % 3 + 1;
    let mut partitions = create(&cluster.admin(), "orders", 6).await;
    let single = create_with(&cluster.admin(), "single", 6, 1).await;
    until_hosted(cluster, hurt, 8).await;
    let left = disks.partitions_on(hurt, &partitions);
    let has_other_dir = left.len() < partitions.len();
    if has_other_dir {
        // One of them has its only replica in the other directory of the same broker.
        let stuck = disks.partitions_on(hurt, &single);
        assert_eq!(stuck.len(), 1);
        partitions.extend(single.into_iter().filter(|at| !stuck.contains(at)));
    }
    let writers = start_writers(cluster, &partitions);
    until_they_grow(cluster, other, &partitions).await;

    let frozen = disks.inject(fault, hurt);
    let since = Instant::now();
    until_left(cluster, hurt, &left).await;
    until_they_grow(cluster, other, &partitions).await;
    let ledger = writers.stop().await;
    is_reported(cluster, disks, hurt, !has_other_dir).await;
    drop(frozen);
    cluster.wait_ready().await.unwrap();
    check_ledger(cluster, &ledger).await;
    stalled_for(&ledger, since)
}

/// The demotion shows in the node's log and metrics, and in `klamm cluster health`.
async fn is_reported(cluster: &mut Cluster, disks: &Disks, id: u16, may_be_fenced: bool) {
    let reported = wait_for("the demotion is reported", 60 * SECOND, async || {
        let log = cluster.node(id).log_end(usize::MAX);
        let has_warned = log.lines().any(|line| line.contains("WARN") && line.contains("disk demoted"));
        let demoted = disks.metric(cluster, id, "disk_demoted").await?;
        let health = Verbs::at(cluster, id % 3 + 1).run(&["cluster", "health"]).await;
        let text = String::from_utf8_lossy(&health.stdout);
        let was_fenced = log.contains("a hung disk blocks this broker");
        assert!(may_be_fenced || !was_fenced, "{log}");
        let is_named = text.contains("disk-demoted") || (was_fenced && text.contains("is fenced"));
        if has_warned && demoted == 1 && is_named && !health.status.success() {
            return Ok(());
        }
        Err(format!("warning: {has_warned}, metric: {demoted}, health: {text}"))
    });
    reported.await.unwrap();
    if !may_be_fenced {
        crate::cluster::planner::why::expect(&Verbs::at(cluster, id % 3 + 1), "", "disk-demoted").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_directory_stops_no_other_and_returns_by_itself() {
    let Some(disks) = Disks::new("a_frozen_directory_stops_no_other_and_returns_by_itself") else { return };
    let mut cluster = disks.start("data,", MEDIUM).await;
    survive(&mut cluster, &disks, Fault::HungWrites, 3).await;
    all_in_sync(&cluster).await;
    assert_eq!(disks.metric(&cluster, 3, "disk_demoted").await, Ok(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_active_controller_whose_only_disk_is_frozen_is_replaced() {
    let Some(disks) = Disks::new("an_active_controller_whose_only_disk_is_frozen_is_replaced") else {
        return;
    };
    let mut cluster = disks.start("", SHORT).await;
    let active = cluster.active_controller().await.unwrap();
    survive(&mut cluster, &disks, Fault::HungWrites, active).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_with_slow_syncs_is_demoted() {
    let Some(disks) = Disks::new("a_disk_with_slow_syncs_is_demoted") else { return };
    let mut cluster = disks.start("", SHORT).await;
    let hurt = follower(&cluster).await;
    survive(&mut cluster, &disks, Fault::SlowSyncs(SECOND * 2 / 5), hurt).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handover_does_not_wait_for_a_successor_whose_disk_hangs() {
    let Some(disks) = Disks::new("a_handover_does_not_wait_for_a_successor_whose_disk_hangs") else { return };
    let cluster = disks.start("", DEFAULT).await;
    let successor = follower(&cluster).await;
    let leader = successor % 3 + 1;
    let third = leader % 3 + 1;
    let partitions = create(&cluster.admin(), "orders", 1).await;
    let verbs = Verbs::at(&cluster, leader);
    verbs.rows(&format!("partition move orders-0={leader},{successor},{third} --wait")).await;
    verbs.rows("partition elect orders-0").await;
    let options = ProducerOptions { acks: Acks::Leader, ..ProducerOptions::default() };
    let writers = Writers::start(&cluster.client(), &options, &partitions, Duration::from_millis(10));
    verbs.rows(&format!("partition move orders-0={successor},{leader},{third} --wait")).await;
    until_they_grow(&cluster, leader, &partitions).await;

    let frozen = disks.inject(Fault::HungSyncs, successor);
    verbs.run(&["partition", "elect", "orders-0", "--timeout", "60"]).await;
    until_left(&cluster, successor, &partitions.iter().cloned().collect()).await;
    until_they_grow(&cluster, leader, &partitions).await;
    writers.stop().await;
    drop(frozen);
}

/// Prints how long producers stall.
async fn measure_stalls(test: &str, fault: Fault) {
    for (before, is_active) in [("", false), ("", true), ("data,", false)] {
        let Some(disks) = Disks::new(test) else { return };
        let mut cluster = disks.start(before, DEFAULT).await;
        let hurt =
            if is_active { cluster.active_controller().await.unwrap() } else { follower(&cluster).await };
        let stalled = survive(&mut cluster, &disks, fault, hurt).await;
        let dirs = if before.is_empty() { "the only directory" } else { "one of two directories" };
        println!("{fault:?} in {dirs}, active controller: {is_active}: stalled for {stalled:.1?}");
    }
}

#[ignore = "takes a minute, and its times need an idle machine"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalls_with_the_default_timeout_and_hung_writes() {
    measure_stalls("stalls_with_the_default_timeout_and_hung_writes", Fault::HungWrites).await;
}

#[ignore = "takes a minute, and its times need an idle machine"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalls_with_the_default_timeout_and_hung_syncs() {
    measure_stalls("stalls_with_the_default_timeout_and_hung_syncs", Fault::HungSyncs).await;
}

#[ignore = "takes a minute, and its times need an idle machine"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalls_with_the_default_timeout_and_slow_syncs() {
    measure_stalls("stalls_with_the_default_timeout_and_slow_syncs", SLOW_BY_DEFAULT).await;
}

#[ignore = "takes half a minute"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_disk_is_demoted_when_all_are_slow() {
    let Some(disks) = Disks::new("no_disk_is_demoted_when_all_are_slow") else { return };
    let cluster = disks.start("", DEFAULT).await;
    let partitions = create(&cluster.admin(), "orders", 6).await;
    let writers = start_writers(&cluster, &partitions);
    let frozen = [1, 2, 3].map(|id| disks.inject(SLOW_BY_DEFAULT, id));
    // Twice the time in which a single slow disk is demoted.
    tokio::time::sleep(22 * SECOND).await;
    drop(frozen);
    for id in cluster.ids() {
        assert_eq!(disks.metric(&cluster, id, "disk_demotions_total").await, Ok(0));
    }
    check_ledger(&cluster, &writers.stop().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn why_notes_that_slow_syncs_limit_producers() {
    let Some(disks) = Disks::new("why_notes_that_slow_syncs_limit_producers") else { return };
    let cluster = disks.start("", DEFAULT).await;
    let partitions = create(&cluster.admin(), "orders", 3).await;
    let writers = start_writers(&cluster, &partitions);
    let frozen = disks.inject(Fault::SlowSyncs(SECOND / 50), 2);
    let verbs = Verbs::at(&cluster, 1);
    let noted = wait_for("the note", 60 * SECOND, async || {
        let output = verbs.run(&["why", "orders"]).await;
        let text = String::from_utf8_lossy(&output.stdout);
        let is_noted = text.contains("\nnote: syncs limit") && text.contains("broker 2 syncs");
        if is_noted && output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    });
    noted.await.unwrap();
    drop(frozen);
    check_ledger(&cluster, &writers.stop().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_comes_back_read_only_is_named_and_loses_nothing() {
    let Some(disks) = Disks::new("a_disk_that_comes_back_read_only_is_named_and_loses_nothing") else {
        return;
    };
    let mut cluster = disks.start("data,", DEFAULT).await;
    let mut partitions = create(&cluster.admin(), "orders", 6).await;
    let single = create_with(&cluster.admin(), "single", 6, 1).await;
    until_hosted(&cluster, 3, 8).await;
    let left = disks.partitions_on(3, &partitions);
    partitions.extend(single);
    let writers = start_writers(&cluster, &partitions);
    until_they_grow(&cluster, 1, &partitions).await;
    let ledger = writers.stop().await;
    let restart = |cluster: &mut Cluster, options| {
        cluster.node(3).kill().unwrap();
        disks.upper[2].remount(options).unwrap();
        cluster.node(3).restart().unwrap();
    };

    restart(&mut cluster, "ro");
    cluster.wait_ready().await.unwrap();
    until_left(&cluster, 3, &left).await;
    let log = cluster.node(3).log_end(usize::MAX);
    assert!(
        log.lines().any(|line| line.contains("ERROR") && line.contains("Read-only file system")),
        "{log}"
    );
    let health = Verbs::at(&cluster, 1).run(&["cluster", "health"]).await;
    assert!(!health.status.success(), "{health:?}");

    // A node without another directory does not start.
    cluster.node(3).kill().unwrap();
    let file = cluster.home(3).join("server.properties");
    let settings = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, settings.replace("log.dirs=data,", "log.dirs=")).unwrap();
    cluster.node(3).restart().unwrap();
    let refusal = cluster.node(3).ended(60 * SECOND).await.unwrap_err().to_string();
    assert!(
        refusal.lines().any(|line| line.contains("klamm: ") && line.contains("Read-only file system")),
        "{refusal}"
    );

    std::fs::write(&file, settings).unwrap();
    restart(&mut cluster, "rw");
    cluster.wait_ready().await.unwrap();
    all_in_sync(&cluster).await;
    cluster.admin().wait_for_leaders("single").await.unwrap();
    check_ledger(&cluster, &ledger).await;
}
