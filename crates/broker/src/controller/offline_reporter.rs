//! Reports to the controller which replicas this broker cannot serve, so that others become leader, and which
//! are in sync although their disk is full.
//!
//! It reports replicas that are offline here but not in the metadata, and keeps no other state. So a lost
//! response, another active controller and a new registration need no special handling.
//!
//! ```text
//!   a replica goes offline ──▶ report, in parts ──▶ the metadata has it ──▶ nothing is left to report
//!                                  ▲      │ no answer, or refused
//!                                  └──────┘
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_pb::controller::v1 as pb;
use klamm_rpc::Deadline;
use klamm_types::Backoff;
use tracing::{info, warn};

use crate::ReplicaManager;
use crate::controller::client::ControllerClient;
use crate::controller::lifecycle::BrokerLifecycle;
use crate::metadata::MetadataCache;
use crate::replica_manager::UnreportedReplica;

/// The most replicas in one report.
const REPLICAS_MAX: usize = 1_000;
/// The timeout of a report, including the search for a controller. Then it is created again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the metadata may take to show the result before the report is repeated.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The first and the longest pause after a report that failed.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// How often a full disk is checked for free space.
const ROOM_INTERVAL: Duration = Duration::from_secs(5);

/// Reports what cannot be served.
#[derive(Debug)]
pub(crate) struct OfflineReporter {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) client: ControllerClient,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) lifecycle: BrokerLifecycle,
}

/// The result of one check.
enum ReportOutcome {
    /// Nothing to do until something changes.
    Settled,
    /// Check again, since there may be more to report.
    Reported,
    Failed,
}

impl OfflineReporter {
    /// Reports until `shutdown` completes.
    pub(crate) async fn run(self, shutdown: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = shutdown => {}
            () = self.report() => {}
        }
    }

    async fn report(&self) {
        let mut backoff = klamm_rpc::jittered(Backoff::new(PAUSES.0, PAUSES.1));
        let mut full = BTreeMap::new();
        loop {
            let outcome = self.look().await;
            self.log_full_disks(&mut full);
            match outcome {
                ReportOutcome::Settled if full.is_empty() => {
                    backoff.reset();
                    self.replicas.offline_changed().await;
                }
                ReportOutcome::Settled => {
                    backoff.reset();
                    let _ = tokio::time::timeout(ROOM_INTERVAL, self.replicas.offline_changed()).await;
                }
                ReportOutcome::Reported => backoff.reset(),
                ReportOutcome::Failed => tokio::time::sleep(backoff.next_pause()).await,
            }
        }
    }

    /// Logs each directory once when its disk is full, and once when it has room again.
    fn log_full_disks(&self, known: &mut BTreeMap<PathBuf, u64>) {
        let now = self.replicas.log_dirs().full();
        for (dir, missing) in now.iter().filter(|(dir, _)| !known.contains_key(*dir)) {
            warn!(
                dir = %dir.display(), missing_bytes = missing,
                "disk full: new records are rejected and other replicas take over; free some space or extend the disk"
            );
        }
        for dir in known.keys().filter(|dir| !now.contains_key(*dir)) {
            info!(dir = %dir.display(), "disk has free space again");
        }
        *known = now;
    }

    async fn look(&self) -> ReportOutcome {
        if !self.replicas.is_caught_up() {
            return ReportOutcome::Settled;
        }
        let (image, epoch) = (self.replicas.image(), self.replicas.broker_epoch());
        let full = self.replicas.take_full(&image, REPLICAS_MAX);
        let unreported = self.replicas.take_unreported(&image, REPLICAS_MAX);
        if unreported.is_empty() && full.is_empty() {
            // If the broker has registered again since this check, the new registration requests its own
            // fence.
            if self.lifecycle.state().epoch == epoch {
                self.lifecycle.set_wants_fence(false);
            }
            return ReportOutcome::Settled;
        }
        let (count, without_room) = (unreported.len(), full.len());
        let replicas = unreported.into_iter().map(to_pb).collect();
        let full = full.into_iter().map(to_pb).collect();
        let report =
            pb::ReportOfflineReplicasRequest { broker_epoch: epoch.0, replicas, full, ..Default::default() };
        match self.client.call(report, REQUEST_TIMEOUT).await {
            Ok(offset) => {
                if count > 0 {
                    info!(offline = count, "reported offline replicas to the controller");
                }
                // At this offset each reported replica is marked as offline, or is no longer this broker's.
                match self.metadata.wait_for(offset, Deadline::after(APPLY_TIMEOUT)).await {
                    Ok(()) => ReportOutcome::Reported,
                    Err(_) => ReportOutcome::Failed,
                }
            }
            Err(error) => {
                warn!(%error, offline = count, without_room, "cannot report offline replicas to the controller; will retry");
                ReportOutcome::Failed
            }
        }
    }
}

fn to_pb(replica: UnreportedReplica) -> pb::OfflineReplica {
    pb::OfflineReplica {
        topic_id: Bytes::copy_from_slice(&replica.topic.0),
        partition_id: replica.partition.0,
        leader_epoch: replica.leader_epoch.0,
        is_stuck: replica.is_stuck,
    }
}

#[cfg(test)]
#[path = "offline_reporter_test.rs"]
pub(crate) mod tests;
