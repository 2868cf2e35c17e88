//! `klamm why` names the cause of a fault first, and its command works. The tests of faulty disks call [`expect`] too.

use std::time::Duration;

use klamm_client::ProducerOptions;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::workload::Writers;
use klamm_tests::workload::assert_nothing_lost;
use serde_json::Value;
use tokio::time::Instant;

use super::eager;
use crate::admin::verbs::Verbs;
use crate::{SECOND, create, follower, three};

/// Waits until the first finding about `subject`, or about the cluster, has `code`. Returns it.
pub(crate) async fn expect(verbs: &Verbs, subject: &str, code: &str) -> Value {
    let started = Instant::now();
    let args: Vec<_> = ["why", "--json", subject].into_iter().filter(|word| !word.is_empty()).collect();
    let found = wait_for(code, 60 * SECOND, async || {
        let output = verbs.run(&args).await;
        let first = String::from_utf8_lossy(&output.stdout)
            .lines()
            .next()
            .and_then(|line| serde_json::from_str::<Value>(line).ok());
        first
            .filter(|first| first["code"] == code && output.status.code() == Some(1))
            .ok_or_else(|| format!("{output:?}"))
    });
    let finding = found.await.unwrap();
    println!("{code} was named first after {:.1?}", started.elapsed());
    let manual = include_str!("../../../../docs/operate/findings.md");
    assert!(manual.contains(&format!("\n### {code}\n")), "the manual lacks {code}");
    finding
}

/// Runs the command of a finding, which must succeed.
pub(crate) async fn obey(verbs: &Verbs, finding: &Value) {
    verbs.rows(finding["command"].as_str().unwrap().strip_prefix("klamm ").unwrap()).await;
}

async fn until_nothing_is_wrong(verbs: &Verbs, subject: &str) {
    let args: Vec<_> = ["why", subject].into_iter().filter(|word| !word.is_empty()).collect();
    let well = wait_for("no finding", 60 * SECOND, async || {
        let output = verbs.run(&args).await;
        if output.status.success() && output.stdout.starts_with(b"nothing is wrong") {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
    well.await.unwrap();
}

#[tokio::test]
async fn a_dead_node_and_a_lost_quorum_are_named_first() {
    let mut cluster = Cluster::start(&three()).await.unwrap();
    let verbs = Verbs::at(&cluster, 1);
    create(&cluster.admin(), "orders", 3).await;
    until_nothing_is_wrong(&verbs, "").await;
    cluster.node(3).kill().unwrap();
    let down = expect(&verbs, "", "broker-down").await;
    assert!(
        down["nodes"][0] == 3 && down["evidence"][0].as_str().unwrap().starts_with("3 partitions"),
        "{down}"
    );
    expect(&verbs, "orders-1", "broker-down").await;
    until_nothing_is_wrong(&verbs, "node/1").await;
    cluster.node(2).kill().unwrap();
    let lost = expect(&verbs, "", "no-quorum").await;
    [2, 3].into_iter().for_each(|id| cluster.node(id).restart().unwrap());
    obey(&verbs, &down).await;
    obey(&verbs, &lost).await;
    until_nothing_is_wrong(&verbs, "orders-1").await;
}

#[tokio::test]
async fn a_paused_node_and_a_cut_between_two_are_named_first() {
    let mut cluster = Cluster::start(&three().with_network()).await.unwrap();
    let active = cluster.active_controller().await.unwrap();
    let victim = follower(&cluster).await;
    let verbs = Verbs::at(&cluster, active);
    create(&cluster.admin(), "orders", 3).await;
    cluster.node(victim).pause().unwrap();
    let down = expect(&verbs, "", "broker-down").await;
    cluster.node(victim).resume().unwrap();
    obey(&verbs, &down).await;
    let other = 6 - active - victim;
    cluster.network().cut(victim, other);
    cluster.network().cut(other, victim);
    let cut = expect(&verbs, "", "peer-unreachable").await;
    cluster.network().heal();
    obey(&verbs, &cut).await;
}

#[tokio::test]
async fn a_group_without_members_is_explained() {
    let cluster = Cluster::start(
        &ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("offsets.topic.num.partitions", "1"),
    )
    .await
    .unwrap();
    let verbs = Verbs::at(&cluster, 1);
    crate::create_with(&cluster.admin(), "orders", 1, 1).await;
    verbs.rows("group reset-offsets billing --topic orders --to-earliest --execute").await;
    until_nothing_is_wrong(&verbs, "group/billing").await;
    verbs.rows("topic produce orders --value unread").await;
    let empty = expect(&verbs, "group/billing", "group-empty").await;
    assert!(empty["since_timestamp_ms"].is_i64(), "{empty}");
    obey(&verbs, &empty).await;
}

/// `KLAMM_MINUTES` shortens it.
#[ignore = "a long campaign"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_hour_of_healthy_load_gives_no_finding() {
    let minutes =
        std::env::var_os("KLAMM_MINUTES").map_or(60, |text| text.to_str().unwrap().parse().unwrap());
    let cluster = Cluster::start(&eager()).await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 6).await;
    let verbs = Verbs::at(&cluster, 1);
    let writers = Writers::start(
        &cluster.client(),
        &ProducerOptions::default(),
        &partitions,
        Duration::from_millis(50),
    );
    until_nothing_is_wrong(&verbs, "").await;
    let mut looks = tokio::time::interval(SECOND);
    for _ in 0..minutes * 60 {
        looks.tick().await;
        assert!(verbs.rows("why").await.is_empty());
    }
    assert_nothing_lost(&cluster.client(), &writers.stop().await).await;
}
