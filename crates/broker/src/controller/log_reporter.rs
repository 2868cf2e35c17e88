//! Reports to the controller the ends of this broker's logs of partitions whose complete replicas are lost or
//! have crashed, so that the replica with the longest log can be elected (KIP-966).
//!
//! The report is repeated every few seconds until there is a leader, because the controller may have changed,
//! or another broker whose report is needed may have registered again.

use std::sync::Arc;
use std::time::Duration;

use klamm_pb::controller::v1 as pb;
use klamm_types::BrokerEpoch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::ReplicaManager;
use crate::controller::client::ControllerClient;

/// The most logs in one report.
const LOGS_MAX: usize = 10_000;
/// The interval between repeated reports.
const SAY_AGAIN: Duration = Duration::from_secs(5);
/// The timeout of a report, including the search for a controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the logs of partitions without a possible leader.
#[derive(Debug)]
pub(crate) struct LogReporter {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) client: ControllerClient,
}

impl LogReporter {
    /// Reports until `shutdown` completes.
    pub(crate) async fn run(self, shutdown: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = shutdown => {}
            () = self.report() => {}
        }
    }

    async fn report(&self) {
        let mut said = (BrokerEpoch::NONE, Vec::new(), Vec::new());
        let mut said_at = Instant::now();
        loop {
            self.replicas.leaderless_changed().await;
            let image = self.replicas.image();
            // The controller decides only on a report, and only those of active brokers count.
            let active = image.cluster.brokers().filter(|broker| broker.is_active());
            let active: Vec<_> = active.map(|broker| broker.epoch).collect();
            let now = (self.replicas.broker_epoch(), self.replicas.lost_logs(&image), active);
            if now == said && said_at.elapsed() < SAY_AGAIN {
                continue;
            }
            if now.1.len() != said.1.len() && !now.1.is_empty() {
                info!(
                    partitions = now.1.len(),
                    "partitions have no in-sync replica; reporting the ends of their logs"
                );
            }
            (said, said_at) = (now, Instant::now());
            for logs in said.1.chunks(LOGS_MAX) {
                let report =
                    pb::ReportLogsRequest { caller: None, broker_epoch: said.0.0, logs: logs.to_vec() };
                if let Err(error) = self.client.call(report, REQUEST_TIMEOUT).await {
                    warn!(%error, "cannot report the logs of partitions that lost all in-sync replicas");
                    break;
                }
            }
        }
    }
}
