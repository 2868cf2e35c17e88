//! Upgrades a released cluster under load, kills it, downgrades it, and then upgrades and finalizes it
//! (`downgrade-until-finalized`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use klamm_log::JOURNAL_FILE;
use klamm_tests::cluster::{Cluster, wait_for};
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

    async fn until_journal_has_version_2(&self) {
        let reached = wait_for("a journal of version 2", PATIENCE, async || {
            self.until_prints(FILL_JOURNALS, "").await;
            let journal = std::fs::read(self.rig.server.data(1).join(JOURNAL_FILE)).unwrap();
            if journal[8..10] == [0, 2] { Ok(()) } else { Err("it has version 1".to_owned()) }
        });
        reached.await.unwrap();
    }
}

#[ignore = "needs a released build in KLAMM_OLD_BIN"]
#[expect(clippy::disallowed_methods, reason = "a long run that is started by hand has parameters")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_can_be_reversed_after_a_crash() {
    let test = "a_rolling_upgrade_can_be_reversed_after_a_crash";
    let Some(tools) = skip::unless(test, Tools::install().await) else { return };
    let old = PathBuf::from(
        std::env::var("KLAMM_OLD_BIN").expect("KLAMM_OLD_BIN names the program to upgrade from"),
    );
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
    cluster.until_prints("cluster upgrade --yes", "there is nothing to upgrade").await;
    cluster.until_journal_has_version_2().await;
    cluster.crash_into(&[1, 2, 3], &new).await;
    println!("{}", run_final_check(&mut cluster.rig, cluster.producers).await);
}
