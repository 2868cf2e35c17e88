//! Upgrades a released cluster under load, kills it, downgrades it, and then upgrades and finalizes it
//! (`downgrade-until-finalized`). Also takes the steps of an upgrade in a wrong order (`migrates-after-full-stop`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use klamm_client::LifecycleAdmin;
use klamm_protocol::messages::UpdateFeaturesRequest;
use klamm_protocol::messages::update_features_request::FeatureUpdateKey;
use klamm_tests::cluster::{Cluster, ClusterSpec, NodeRoles, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::skip;
use tokio::process::Command;

use super::final_check::run_final_check;
use super::producers::{Producers, Tools};
use super::rig::{self, PATIENCE, Rig};
use super::server::Server;

/// How many records of each producer each partition acknowledges after each restart.
const STEP: usize = 50;
/// Small flushes to many partitions, enough to fill a journal.
const FILL_JOURNALS: &str = "perf produce --topic filler --create 12 --batch-size 16384 --records 10000";

struct LoadedCluster {
    rig: Rig,
    producers: Producers,
}

impl LoadedCluster {
    /// Kills these nodes together, and starts them with `program`.
    async fn crash_into(&mut self, ids: &[u16], program: &Path) {
        ids.iter().for_each(|id| self.rig.server.klamm().node(*id).send_kill().unwrap());
        ids.iter().for_each(|id| self.rig.server.kill(*id));
        for id in ids {
            self.rig.server.klamm().node(*id).set_program(program.to_owned());
            self.rig.server.restart(*id);
        }
        self.rig.server.wait_ready().await;
        self.rig.arrange(&BTreeSet::new()).await;
        self.producers.acknowledge(STEP).await;
    }

    /// Repeats a command until it succeeds and prints `text`.
    async fn until_prints(&self, line: &str, text: &str) {
        let bootstrap = self.rig.server.endpoint(3).to_string();
        let printed = wait_for(line, PATIENCE, async || {
            let mut command = Command::new(binary().unwrap());
            let output = command
                .args(line.split(' '))
                .args(["--bootstrap-server", &bootstrap])
                .output()
                .await
                .unwrap();
            let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            if output.status.success() && printed.contains(text) { Ok(()) } else { Err(printed) }
        });
        printed.await.unwrap();
    }
}

#[expect(clippy::disallowed_methods, reason = "a long run that is started by hand has parameters")]
fn old_program() -> PathBuf {
    std::env::var("KLAMM_OLD_BIN").expect("KLAMM_OLD_BIN names the program to upgrade from").into()
}

#[ignore = "needs a released build in KLAMM_OLD_BIN"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_can_be_reversed_after_a_crash() {
    let test = "a_rolling_upgrade_can_be_reversed_after_a_crash";
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    let old = old_program();
    let new = binary().unwrap();
    let rig =
        Rig::new(Server::Klamm(Cluster::start_program(&rig::three(), old.clone()).await.unwrap())).await;
    let producers = Producers::start(&tools, &rig.server).await;
    let mut cluster = LoadedCluster { rig, producers };
    cluster.producers.acknowledge(STEP).await;

    for (id, blockers) in [(2, "blocked by nodes 1, 3 on 0."), (1, "blocked by node 3 on 0.")] {
        cluster.crash_into(&[id], &new).await;
        for line in ["cluster versions", "cluster upgrade --yes", "why"] {
            cluster.until_prints(line, blockers).await;
        }
    }
    cluster.crash_into(&[3], &new).await;
    cluster.until_prints(FILL_JOURNALS, "").await;
    // With all nodes down at once, no replica can make up for a file that the old release cannot read.
    cluster.crash_into(&[1, 2, 3], &old).await;
    cluster.until_prints("cluster health", "healthy").await;

    for id in [1, 2, 3] {
        cluster.crash_into(&[id], &new).await;
    }
    for line in ["cluster upgrade --dry-run", "cluster upgrade --yes"] {
        cluster.until_prints(line, "klamm config set brokers min.insync.replicas=1").await;
    }
    cluster.until_prints("cluster upgrade --yes", "there is nothing to upgrade").await;
    cluster.until_prints(FILL_JOURNALS, "").await;
    cluster.crash_into(&[1, 2, 3], &new).await;
    println!("{}", run_final_check(&mut cluster.rig, cluster.producers).await);
}

fn crash_into(cluster: &mut Cluster, ids: &[u16], program: &Path) {
    ids.iter().for_each(|id| cluster.node(*id).kill().unwrap());
    for id in ids {
        cluster.node(*id).set_program(program.to_owned());
        cluster.node(*id).restart().unwrap();
    }
}

/// Waits until the node has stopped with an error that contains one of `reasons`.
async fn until_refused(cluster: &mut Cluster, id: u16, reasons: &[&str]) {
    cluster.node(id).ended(PATIENCE).await.unwrap_err();
    let log = cluster.node(id).log_end(1);
    assert!(reasons.iter().any(|reason| log.contains(reason)), "{log}");
}

async fn until_level(cluster: &Cluster, feature: &str, level: i16) {
    let reached = wait_for(feature, PATIENCE, async || {
        let features = LifecycleAdmin::new(cluster.admin()).describe_features().await;
        let features = features.map_err(|error| error.to_string())?;
        let has_level = features.iter().any(|one| one.name == feature && one.level == level);
        if has_level { Ok(()) } else { Err(format!("{features:?}")) }
    });
    reached.await.unwrap();
}

/// With one controller, only the heartbeats of the other broker show that the old cluster still runs.
#[ignore = "needs a released build in KLAMM_OLD_BIN"]
#[tokio::test]
async fn a_refused_node_harms_nothing_in_a_rolling_upgrade() {
    const SAFE_DOWNGRADE: i8 = 2;
    const FEATURE: &str = "klamm.acl.version";
    let old = old_program();
    let new = binary().unwrap();
    let not_finalized = ["first run `klamm cluster upgrade`"];
    for nodes in [1, 3] {
        let spec = ClusterSpec { nodes, ..ClusterSpec::default() }.combined();
        let mut cluster = Cluster::start_program(&spec, old.clone()).await.unwrap();
        let update = FeatureUpdateKey {
            feature: FEATURE.to_owned(),
            upgrade_type: SAFE_DOWNGRADE,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        assert_eq!(cluster.client().ask_any(&request, PATIENCE).await.unwrap().error_code, 0);

        let broker = nodes + 1;
        cluster.add_node(&spec, broker, NodeRoles::Broker).unwrap();
        until_refused(&mut cluster, broker, &not_finalized).await;
        let registered = cluster.admin().describe_cluster().await.unwrap().brokers;
        assert_eq!(registered.len(), usize::from(nodes));
        crash_into(&mut cluster, &[broker], &old);
        cluster.wait_ready().await.unwrap();

        crash_into(&mut cluster, &[1], &new);
        until_refused(&mut cluster, 1, &not_finalized).await;
        crash_into(&mut cluster, &[1], &old);
        cluster.wait_ready().await.unwrap();
        until_level(&cluster, FEATURE, 0).await;

        let all: Vec<_> = (1..=broker).collect();
        crash_into(&mut cluster, &all, &new);
        cluster.wait_ready().await.unwrap();
        until_level(&cluster, FEATURE, 1).await;
        until_level(&cluster, "klamm.version", 0).await;

        let finalized = wait_for("the upgrade is finalized", PATIENCE, async || {
            let levels = [("klamm.version".to_owned(), 1)];
            let raised = LifecycleAdmin::new(cluster.admin()).upgrade_features(&levels, false).await;
            raised.map_err(|error| error.to_string())
        });
        finalized.await.unwrap();
        for id in [broker, 1] {
            crash_into(&mut cluster, &[id], &old);
            until_refused(&mut cluster, id, &["too old for this cluster", "unknown version 2 of record"])
                .await;
            crash_into(&mut cluster, &[id], &new);
            cluster.wait_ready().await.unwrap();
        }
    }
}
