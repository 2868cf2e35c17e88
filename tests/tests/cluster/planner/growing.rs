//! From three nodes to five and back, under load.

use std::process::Stdio;
use std::time::Duration;

use klamm_client::ProducerOptions;
use klamm_tests::cluster::{Cluster, ClusterSpec, NodeRoles, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::workload::Writers;
use klamm_tests::workload::assert_nothing_lost;
use serde_json::{Value, json};
use tokio::process::Command;

use super::{column, eager, keeping, status, total, until_status};
use crate::cluster::admin::verbs::Verbs;
use crate::cluster::{SECOND, create, three};

const COPIED: &str = "klamm_broker_move_copied_bytes_total";

fn is_at_rest(status: &Value, replicas: &[u32]) -> bool {
    status["moves_under_way"] == 0
        && status["moves_queued"] == 0
        && json!(column(status, "replicas")) == json!(replicas)
}

async fn add_two(cluster: &mut Cluster, spec: &ClusterSpec) {
    for id in [4, 5] {
        cluster.add_node(spec, id, NodeRoles::Broker).unwrap();
    }
    cluster.wait_ready().await.unwrap();
}

/// Stops the nodes 4 and 5, whose removal is complete, and waits until the cluster has forgotten them.
async fn stop_two(cluster: &mut Cluster, verbs: &Verbs, partitions: u32) {
    for id in [4, 5] {
        cluster.node(id).terminate(60 * SECOND).await.unwrap();
    }
    until_status(verbs, "the end of their registrations", |status| is_at_rest(status, &[partitions; 3]))
        .await;
    verbs.rows("cluster health --wait 60").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_brokers_fill_by_themselves_and_are_removed_again() {
    let spec = eager().with_long_timeouts().combined();
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 5).await;
    let verbs = Verbs::at(&cluster, 1);
    let writers = Writers::start(
        &cluster.client(),
        &ProducerOptions::default(),
        &partitions,
        Duration::from_millis(50),
    );
    add_two(&mut cluster, &spec).await;
    until_status(&verbs, "equal counts", |status| is_at_rest(status, &[3; 5])).await;
    assert_eq!(verbs.rows("node remove 5 --dry-run").await.len(), 3);
    verbs.rows("node remove 4 5 --yes").await;
    assert_eq!(column(&status(&verbs).await, "state")[3..], ["up, removed"; 2]);
    stop_two(&mut cluster, &verbs, 5).await;
    assert_nothing_lost(&cluster.client(), &writers.stop().await).await;
}

/// Fills 20 partitions with 100 MB each, and returns their bytes.
async fn fill(cluster: &Cluster) -> f64 {
    create(&cluster.admin(), "old", 20).await;
    let line = "perf produce --topic old --records 2000000 --record-size 1000 --duration 600";
    assert_eq!(Verbs::at(cluster, 1).rows(line).await[0]["records"], 2_000_000);
    2e9
}

/// The producers' p99 in milliseconds, over 20 s of a steady load.
async fn p99(verbs: &Verbs) -> f64 {
    let line = "perf produce --topic live --rate 300 --batch-size 1000 --duration 20 --acks all --json";
    // The command repeats no request, so it fails if a leader changes.
    let output = verbs.run(&line.split(' ').collect::<Vec<_>>()).await;
    let row: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert!(row["errors"].as_u64().unwrap() * 100 < row["requests"].as_u64().unwrap(), "{row}");
    row["latency"]["p99_ms"].as_f64().unwrap_or_else(|| panic!("{row}"))
}

#[ignore = "a measurement that takes some minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cost_of_moves_for_producers() {
    let spec = three().with("klamm.planner.enable", "false");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    let bytes = fill(&cluster).await;
    create(&cluster.admin(), "live", 5).await;
    add_two(&mut cluster, &spec).await;
    println!(
        "p99 without moves: {:.1} ms, {:.1} ms and {:.1} ms",
        p99(&verbs).await,
        p99(&verbs).await,
        p99(&verbs).await
    );
    for command in ["cluster balance --no-wait", "node drain 4 5 --yes --no-wait"] {
        let started = tokio::time::Instant::now();
        verbs.rows(command).await;
        let mut during = Vec::new();
        while during.is_empty() || status(&verbs).await["bytes_left"] != 0 {
            during.push(p99(&verbs).await);
            println!("{command}: p99 in ms: {during:.1?}");
        }
        println!("{command}: {:.1} GB within {:.0?}", bytes * 1.2 / 1e9, started.elapsed());
    }
}

/// Runs `line` until moves are under way, and kills it, the active controller, and then `target`. Returns what that has copied before.
async fn interrupt(cluster: &mut Cluster, line: &str, target: u16) -> f64 {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).args(["--bootstrap-server", &cluster.endpoint(4).to_string()]);
    let mut command = command.stdin(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let before = total(cluster, target, COPIED).await;
    let copying = wait_for("a copy", 60 * SECOND, async || {
        if total(cluster, target, COPIED).await > before + 2e7 { Ok(()) } else { Err("none".to_owned()) }
    });
    copying.await.unwrap();
    command.kill().await.unwrap();
    let mut copied = 0.0;
    for victim in [cluster.active_controller().await.unwrap(), target] {
        copied = total(cluster, victim, COPIED).await;
        cluster.node(victim).kill().unwrap();
        cluster.node(victim).restart().unwrap();
        cluster.wait_ready().await.unwrap();
    }
    copied
}

#[ignore = "a long campaign"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_grows_and_shrinks_among_kills() {
    let mut cluster = Cluster::start(&keeping()).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    let bytes = fill(&cluster).await;
    let partitions = create(&cluster.admin(), "orders", 5).await;
    let writers = Writers::start(
        &cluster.client(),
        &ProducerOptions::default(),
        &partitions,
        Duration::from_millis(10),
    );
    add_two(&mut cluster, &keeping()).await;
    let lost = interrupt(&mut cluster, "node add 4", 5).await;
    until_status(&verbs, "equal counts", |status| is_at_rest(status, &[15; 5])).await;
    let ratio = (lost + total(&cluster, 4, COPIED).await + total(&cluster, 5, COPIED).await)
        / (bytes * 3.0 * 2.0 / 5.0);
    println!("copied {ratio:.3} times the necessary bytes");
    assert!((0.9..=1.1).contains(&ratio), "{ratio}");
    interrupt(&mut cluster, "node remove 4 5 --yes", 2).await;
    until_status(&verbs, "two empty brokers", |status| is_at_rest(status, &[25, 25, 25, 0, 0])).await;
    stop_two(&mut cluster, &verbs, 25).await;
    assert_nothing_lost(&cluster.client(), &writers.stop().await).await;
    assert_eq!(verbs.rows("perf consume --topic old --check").await[0]["records"], 2_000_000);
}
