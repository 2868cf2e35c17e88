//! Groups of every client, side by side on one cluster: members join, leave, crash, restart and stop polling, while topics
//! appear and grow. At no time has a partition two owners, and none is without one for longer than it may be.
//!
//! `tests/clients/README.md` describes the drivers.

mod group;
mod history;
mod mixed;
mod scenarios;
mod variant;

use std::sync::Arc;

use klamm_client::{Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use tokio::task::JoinSet;
use tokio::time::Instant;

use group::{Bench, HEARTBEAT_MS, SESSION_MS};
use variant::{Client, Program, VARIANTS, Variant};

const TEST: &str = "groups_of_every_client";

#[tokio::test(flavor = "multi_thread")]
async fn groups_of_every_client() {
    let programs = installed().await;
    let cluster = Cluster::start(&spec()).await.unwrap();
    let bench = Arc::new(Bench {
        admin: cluster.admin(),
        producer: Producer::new(cluster.client(), ProducerOptions::default()),
        bootstrap: bootstrap(&cluster),
        logs: cluster.path().to_owned(),
    });
    let begun = Instant::now();
    let mut running = JoinSet::new();
    let mut all = Vec::new();
    for (variants, program) in programs {
        // One after the other: starting takes most of the processor's time.
        let driver = bench.start(variants[0], &program).await;
        let clients: Vec<_> =
            variants.into_iter().map(|variant| Client { variant, driver: driver.clone() }).collect();
        for client in &clients {
            running.spawn(scenarios::life(bench.clone(), client.clone()));
            running.spawn(scenarios::restart(bench.clone(), client.clone()));
            running.spawn(scenarios::hold(bench.clone(), client.clone()));
            running.spawn(scenarios::regex(bench.clone(), client.clone()));
        }
        running.spawn(scenarios::crash(bench.clone(), clients.clone(), program));
        all.extend(clients);
    }
    running.spawn(mixed::every_client_in_one_group(bench, all));
    let mut failures = 0;
    while let Some(ended) = running.join_next().await {
        // Each failure has printed its own message, and the others say whether it is alone.
        failures += usize::from(ended.is_err());
    }
    println!("all groups: {:.1} s", begun.elapsed().as_secs_f64());
    assert_eq!(failures, 0, "scenarios have failed");
}

/// A node with short timers.
fn spec() -> ClusterSpec {
    let (heartbeat, session) = (HEARTBEAT_MS.to_string(), SESSION_MS.to_string());
    ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("offsets.topic.num.partitions", "6")
        .with("group.initial.rebalance.delay.ms", "500")
        .with("group.consumer.min.heartbeat.interval.ms", &heartbeat)
        .with("group.consumer.heartbeat.interval.ms", &heartbeat)
        .with("group.consumer.min.session.timeout.ms", &session)
        .with("group.consumer.session.timeout.ms", &session)
}

/// The clients that can be had, each with its variants; the others are reported as skipped.
async fn installed() -> Vec<(Vec<Variant>, Arc<Program>)> {
    #[expect(clippy::disallowed_methods, reason = "a developer asks for one client")]
    let only = std::env::var("KLAMM_GROUP_CLIENT").ok();
    let mut installed = Vec::new();
    for variants in VARIANTS.chunk_by(|one, other| one.client == other.client) {
        let client = variants[0].client;
        if only.as_ref().is_some_and(|only| only != client) {
            continue;
        }
        let program = skip::unless(&format!("{TEST} ({client})"), variants[0].program().await);
        installed.extend(program.map(|program| (variants.to_vec(), Arc::new(program))));
    }
    installed
}
