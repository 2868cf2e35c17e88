//! Kills leaders, and checks that no acknowledged record is lost, duplicated or moved.
//!
//! Three nodes, each broker and controller, replicate every partition three times; unmodified producers of four
//! kinds of client write to all partitions with idempotence and `acks=all`, while one node after the other is killed,
//! stopped, paused, cut off, or loses its disk. The cluster recovers after each fault. In the end every record must be at its
//! acknowledged offset, and the replicas and their high watermarks must be equal.
//!
//! Then the same with power cuts of several nodes at once, so that unflushed data is lost.
//!
//! `docs/internals/campaigns.md` describes the long forms.

mod accounts;
mod applications;
mod bursts;
mod campaign;
mod containers;
mod dashboard;
mod downgrade;
mod final_check;
mod installed;
mod kubernetes;
mod own_client;
mod power;
mod producers;
mod replay;
mod replicas;
mod report;
mod restless;
mod rig;
mod schedule;
mod server;
mod unreplicated;
mod verification;

use std::env;
use std::path::PathBuf;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::rounds;
use klamm_tests::{node_process, skip};
use klamm_types::{PartitionId, TopicName, TopicPartition};

use campaign::{Plan, run};
use producers::Tools;
use schedule::{Counts, Kind};
use server::Server;

const TOPIC: &str = "orders";
/// One per node, so that each can lead one.
const PARTITIONS: usize = 3;

fn partitions() -> impl Iterator<Item = TopicPartition> {
    let topic = TopicName::new(TOPIC).unwrap();
    (0..).take(PARTITIONS).map(move |partition| TopicPartition::new(topic.clone(), PartitionId(partition)))
}

/// Prints the failover times that clients see.
#[ignore = "takes half an hour"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_lose_nothing_to_silent_nodes() {
    let test = "clients_lose_nothing_to_silent_nodes";
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    run_on_klamm(
        rig::three(),
        &tools,
        plan(Counts::of(&[(Kind::Pause, 200), (Kind::Mute, 100), (Kind::Deaf, 100), (Kind::Pair, 50)])),
    )
    .await;
}

/// Each node comes back from its first fault with the build under test, so that both builds lead and follow each other.
#[ignore = "needs a released build in KLAMM_OLD_BIN"]
#[expect(clippy::disallowed_methods, reason = "a long run that is started by hand has parameters")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_lose_nothing_in_a_rolling_upgrade() {
    let test = "clients_lose_nothing_in_a_rolling_upgrade";
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    let old = env::var("KLAMM_OLD_BIN").expect("KLAMM_OLD_BIN names the program to upgrade from");
    let mut cluster = Cluster::start_program(&rig::three(), old.into()).await.unwrap();
    for id in cluster.ids() {
        cluster.node(id).set_program(node_process::binary().unwrap());
    }
    let plan = plan(Counts::of(&[(Kind::Term, 6), (Kind::Leader, 3), (Kind::Pause, 3)]));
    run(Server::Klamm(cluster), &tools, plan).await;
}

#[ignore = "takes up to twenty minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_leaders_serve_the_same_after_every_kind_of_fault() {
    let test = "all_leaders_serve_the_same_after_every_kind_of_fault";
    let Some(()) = skip::unless(test, klamm_tests::disk::available()) else { return };
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    let plan = plan(Counts::of(&Kind::ALL.map(|kind| (kind, 1))));
    run_on_klamm(rig::three(), &tools, Plan { has_accounts: true, ..plan }).await;
}

/// Proxies and disks are used only if a fault needs them, since they change the measured times.
async fn run_on_klamm(mut spec: ClusterSpec, tools: &Tools, plan: Plan) {
    if plan.counts.has_any(&[Kind::Mute, Kind::Deaf, Kind::Pair, Kind::ProxyRestart]) {
        spec = spec.with_network();
    }
    if plan.counts.has_any(&[Kind::SlowReads]) {
        spec = spec.on_disks();
    }
    if plan.counts.has_any(&[Kind::HungSyncs, Kind::SlowSyncs]) {
        spec = spec.on_stacked_disks();
    }
    if plan.counts.has_any(&[Kind::Freeze, Kind::HungSyncs, Kind::SlowSyncs, Kind::PowerCut]) {
        // With the default, a relapse would double the probation beyond the campaign's patience.
        spec = spec.on_disks().with("klamm.disk.hang.timeout.ms", "1200");
    }
    if plan.has_accounts {
        spec = accounts::with_settings(spec);
    }
    run(Server::Klamm(Cluster::start(&spec).await.unwrap()), tools, Plan { has_restless: true, ..plan })
        .await;
}

/// Prints the failover times that clients see.
#[ignore = "takes half an hour"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_lose_nothing_in_four_hundred_faults() {
    let test = "clients_lose_nothing_in_four_hundred_faults";
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    run_on_klamm(rig::three(), &tools, plan(four_hundred_faults())).await;
}

/// The nodes' files have only ids, addresses and directories, and each node loses its disk at least once.
#[ignore = "takes half an hour"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_settings_lose_nothing_in_four_hundred_faults() {
    let test = "default_settings_lose_nothing_in_four_hundred_faults";
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    let spec = ClusterSpec::default();
    let mut plan = plan(four_hundred_faults());
    plan.counts.raise_to(Kind::Wipe, spec.nodes.into());
    // The test above may run at the same time.
    plan.lines.set_extension("defaults.jsonl");
    run_on_klamm(spec, &tools, plan).await;
}

fn four_hundred_faults() -> Counts {
    Counts::of(&[
        (Kind::Calm, 20),
        (Kind::Leader, 200),
        (Kind::Follower, 50),
        (Kind::LeaderAndController, 50),
        (Kind::Term, 50),
        (Kind::Pause, 30),
        (Kind::Wipe, 10),
    ])
}

/// The same driver, for comparison.
#[ignore = "starts three nodes of Apache Kafka, and takes minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_of_apache_kafka() {
    let test = "the_same_of_apache_kafka";
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    let plan = plan(Counts::of(&[(Kind::Calm, 2), (Kind::Leader, 5)]));
    let three =
        KafkaSpec::as_shipped(3).with("default.replication.factor", "3").with("min.insync.replicas", "2");
    let kafka = Kafka::start(&tools.jars, &three).await.unwrap();
    run(Server::Kafka(kafka), &tools, plan).await;
}

/// The plan with these counts, as far as the environment does not say otherwise: `KLAMM_CHAOS_SEED` (a number; otherwise each
/// run has its own), `KLAMM_CHAOS_FAULTS` (such as `leader=20,pause=3`), `KLAMM_CHAOS_LINES` (a file for the faults' lines).
#[expect(clippy::disallowed_methods, reason = "a long run that is started by hand has parameters")]
fn plan(counts: Counts) -> Plan {
    let said = |name| env::var(name).ok().filter(|text| !text.is_empty());
    let counts = said("KLAMM_CHAOS_FAULTS").map_or(counts, |text| text.parse().unwrap());
    let lines =
        said("KLAMM_CHAOS_LINES").map_or_else(|| env::temp_dir().join("klamm-chaos.jsonl"), PathBuf::from);
    let has_accounts = counts.has_any(&[Kind::Absence]);
    Plan { seed: rounds::seed(), has_accounts, has_restless: false, counts, lines }
}
