//! All nodes are killed, and come back without their metadata logs.

use std::fs;
use std::process::Command;

use klamm_tests::node_process;
use tokio::time::Instant;

use super::{Campaign, Fault};

impl Campaign {
    pub(super) async fn lose_quorum(&mut self, fault: Fault) {
        let ids: Vec<_> = self.cluster.ids().collect();
        let chosen = ids[self.chance.index(ids.len())];
        let other = ids[self.chance.index(ids.len())];
        let home = self.cluster.home(chosen);
        let copy = self.cluster.path().join("metadata-copy");
        if fault == Fault::QuorumRestore {
            self.cluster.node(chosen).pause().unwrap();
            run(Command::new("cp").arg("-a").arg(home.join("data/metadata")).arg(&copy));
            self.cluster.node(chosen).resume().unwrap();
        }
        // This changes leaders, in-sync sets and broker epochs after the copy.
        self.cluster.node(other).kill().unwrap();
        self.jobs_go_on().await;
        self.cluster.node(other).restart().unwrap();
        self.cluster.wait_ready().await.unwrap();
        ids.iter().for_each(|id| self.cluster.node(*id).send_kill().unwrap());
        for id in &ids {
            self.cluster.node(*id).kill().unwrap();
            fs::remove_dir_all(self.cluster.home(*id).join("data/metadata")).unwrap();
        }
        let begun = Instant::now();
        if fault == Fault::QuorumRestore {
            fs::rename(copy, home.join("data/metadata")).unwrap();
        } else {
            let mut recover = Command::new(node_process::binary().unwrap());
            run(recover
                .args(["quorum", "recover", "--config", "server.properties"])
                .current_dir(home)
                .env_clear());
        }
        ids.iter().for_each(|id| self.cluster.node(*id).restart().unwrap());
        self.cluster.wait_ready().await.unwrap();
        self.jobs_go_on().await;
        eprintln!("{fault:?}: transactions commit again after {:.1} s", begun.elapsed().as_secs_f64());
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}
