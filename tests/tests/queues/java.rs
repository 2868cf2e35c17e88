//! Java's share consumer against three nodes.

use std::process::Stdio;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::distribution::Distribution;
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::{Jars, JavaProgram, workspace};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use crate::queues::{PATIENCE, create_queue, nodes};

/// A command that runs a program of `tests/clients/java`.
async fn java(test: &str, class: &str) -> Option<Command> {
    let source = workspace().join(format!("tests/clients/java/{class}.java"));
    let pom = workspace().join("tests/interop/java/pom.xml");
    let compile = move || JavaProgram::compile(Jars::of_pom("interop", &pom)?, &source);
    let program = skip::unless(test, tokio::task::spawn_blocking(compile).await.unwrap())?;
    let mut command = Command::from(program.command());
    command.kill_on_drop(true);
    Some(command)
}

async fn run_scenarios(test: &str, scenarios: &[&str]) {
    let Some(mut command) = java(test, "ShareScenarios").await else { return };
    let spec = nodes(3)
        .with_long_timeouts()
        .with("group.share.min.record.lock.duration.ms", "1000")
        .with("group.share.assignment.interval.ms", "0")
        .with("group.share.min.heartbeat.interval.ms", "500")
        .with("group.share.heartbeat.interval.ms", "500")
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true")
        .with("transaction.state.log.num.partitions", "1");
    let cluster = Cluster::start(&spec).await.unwrap();
    let running = command.arg(bootstrap(&cluster)).args(scenarios).output();
    let output = tokio::time::timeout(5 * PATIENCE, running).await.unwrap().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let expected: Vec<_> = scenarios.iter().map(|name| format!("ok {name}")).collect();
    assert_eq!(printed.lines().collect::<Vec<_>>(), expected, "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn java_accepts_releases_and_rejects() {
    run_scenarios(
        "java_accepts_releases_and_rejects",
        &["accept", "release", "reject", "latest", "deleted", "forbidden", "scattered", "slow"],
    )
    .await;
}

#[ignore = "waits for locks and delays"]
#[tokio::test]
async fn java_meets_expired_locks_crashes_and_poison_records() {
    let scenarios =
        ["renew", "expiry", "crash", "poison", "crowd", "transactions", "delay", "postponed", "quota"];
    run_scenarios("java_meets_expired_locks_crashes_and_poison_records", &scenarios).await;
}

/// Each node leads partitions of the queue and of its state, so each kill takes both from the consumers.
#[ignore = "a measurement that takes a minute"]
#[tokio::test]
async fn a_killed_leader_stalls_java_for_less_than_a_second() {
    const KILLS: u16 = 6;
    let test = "a_killed_leader_stalls_java_for_less_than_a_second";
    let Some(mut command) = java(test, "ShareStalls").await else { return };
    let spec = nodes(3)
        .with("leader.imbalance.check.interval.seconds", "1")
        .with("klamm.leader.rebalance.settle.ms", "1000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    create_queue(&cluster, "jobs", 3).await;
    command.arg(bootstrap(&cluster)).args(["jobs", "3", "3"]);
    let mut program = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = program.stdin.take().unwrap();
    let mut lines = BufReader::new(program.stdout.take().unwrap()).lines();
    let mut longest_stall = async || {
        input.write_all(b"\n").await.unwrap();
        let line = tokio::time::timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap();
        Duration::from_millis(line.expect("the program runs").parse().unwrap())
    };
    let mut stalls = Distribution::default();
    for kill in 0..KILLS {
        until_preferred_leaders(&cluster).await;
        longest_stall().await;
        let victim = kill % 3 + 1;
        cluster.node(victim).kill().unwrap();
        stalls.add(longest_stall().await);
        cluster.node(victim).restart().unwrap();
        cluster.wait_ready().await.unwrap();
    }
    println!("longest time between two confirmed acknowledgements of a partition, over a kill: {stalls}");
    assert!(stalls.max() < Duration::from_secs(1), "{stalls}");
}

/// Waits until every partition has all replicas in sync, and its first replica as the leader.
async fn until_preferred_leaders(cluster: &Cluster) {
    let admin = cluster.admin();
    for topic in ["jobs", "__share_group_state", "__consumer_offsets"] {
        let settled = wait_for(topic, PATIENCE, async || {
            let view = admin.wait_for_leaders(topic).await.map_err(|error| error.to_string())?;
            let mut partitions = view.partitions.iter();
            let unsettled =
                partitions.find(|it| it.in_sync_replicas.len() < 3 || it.leader != Some(it.replicas[0]));
            unsettled.map_or(Ok(()), |partition| Err(format!("{partition:?}")))
        });
        settled.await.unwrap();
    }
}
