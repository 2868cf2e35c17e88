//! Gives up the leaderships at a controlled shutdown.

use std::sync::Arc;
use std::time::Duration;

use klamm_rpc::Deadline;
use tokio::time::{sleep, timeout};

use super::Broker;
use crate::blocking::run_blocking;
use crate::controller::lifecycle::NotReleased;
use crate::partition::PartitionHandle;

/// Producers with `acks=1` wait meanwhile, also for a follower that hangs. The successor gets more time in its handover.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl Broker {
    /// Requests a controlled shutdown, and waits until other brokers lead. Clients are served meanwhile.
    ///
    /// # Errors
    /// See [`BrokerLifecycle::shut_down`](crate::controller::lifecycle::BrokerLifecycle::shut_down).
    pub async fn release_leaderships(&self, deadline: Deadline) -> Result<(), NotReleased> {
        if !self.lease.is_retired() && !deadline.is_over() {
            // A leadership that is still on its way here must not move on before its records have arrived.
            let settled = self.metadata.until_settled_past(self.metadata.applied_offset().plus(-1));
            let _ = timeout(deadline.remaining() / 3, settled).await;
            self.lease.retire();
            if timeout(REPLICATION_TIMEOUT, self.until_replicated()).await.is_err() {
                tracing::warn!(
                    "shutting down before all in-sync replicas have fsynced the records with acks=1"
                );
            }
        }
        self.lifecycle.shut_down(deadline).await
    }

    /// A handover reaches only the first successor, which may be shutting down too. So the whole ISR gets the records
    /// first.
    async fn until_replicated(&self) {
        // Without a session, other brokers may lead already.
        while self.replicas.needs_hand_over() && self.clock.now() < self.lease.until() {
            let replicas = Arc::clone(&self.replicas);
            let is_pending = move || replicas.partitions().iter().any(PartitionHandle::awaits_followers);
            if !run_blocking(is_pending).await.unwrap_or(false) {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
