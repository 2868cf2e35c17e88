//! The end of every run: compares the logs with the acknowledgements, and the replicas with each other.

use std::fmt;
use std::time::Duration;

use klamm_client::Isolation;

use super::producers::Producers;
use super::replicas;
use super::rig::Rig;
use super::server::Server;
use super::verification::{Logs, verify};

/// How long a node may take to end in order.
const END_TIME_MAX: Duration = Duration::from_secs(60);

/// The result of a run without errors.
pub(crate) struct FinalCheck {
    acknowledged: usize,
    pub(crate) logs: Logs,
    /// In each replica.
    bytes: u64,
}

/// Stops everything. Fails if an acknowledged record is not at its offset exactly once and in order, or if the
/// replicas differ, as leaders or on their disks.
pub(crate) async fn run_final_check(rig: &mut Rig, producers: Producers) -> FinalCheck {
    let results = producers.stop().await;
    let logs = Logs::read(&rig.server, Isolation::ReadUncommitted).await;
    let verification = verify(&results, &logs);
    assert_eq!(verification.finding_count, 0, "{}", verification.findings.join("\n"));
    compare_leaders(rig, &logs).await;
    let server = &mut rig.server;
    replicas::high_watermarks_are(server, &logs.ends).await;
    if let Server::Klamm(cluster) = server {
        for id in cluster.ids() {
            cluster.node(id).terminate(END_TIME_MAX).await.unwrap();
        }
        for id in cluster.ids() {
            replicas::verify(&cluster.home(id).join("data")).await;
        }
    }
    let bytes = replicas::compare(server).unwrap_or_else(|difference| panic!("{difference}"));
    FinalCheck { acknowledged: verification.acknowledged, logs, bytes }
}

/// Lets each node lead all partitions, and compares its `read_committed` records with `logs`. The reads also make it
/// find and repair the damage that it still has.
async fn compare_leaders(rig: &Rig, logs: &Logs) {
    let ids = rig.server.ids();
    for leader in &ids {
        rig.arrange(&ids.iter().copied().filter(|id| id != leader).collect()).await;
        let served = Logs::read(&rig.server, Isolation::ReadCommitted).await;
        assert!(
            served == *logs,
            "node {leader} serves other records: {} of {}",
            served.count(),
            logs.count()
        );
    }
}

impl fmt::Display for FinalCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, logs, bytes } = self;
        let in_logs = logs.count();
        write!(
            f,
            "{acknowledged} acknowledged, {in_logs} in the logs, {bytes} bytes in each replica; none lost, duplicated or \
             moved, no byte differs"
        )
    }
}
