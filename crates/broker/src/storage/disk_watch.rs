//! The task that samples the disks, compares them with those of other brokers, and acts on their health.
//!
//! It waits for no disk and takes no lock of a partition, because a hung disk would then block the hand-over
//! of its own leaderships (cockroach#81100).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_pb::replication::v1 as pb;
use klamm_replica::{DiskHealth, DiskMonitor, DiskState};
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::BrokerId;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use super::disks::Disk;
use crate::ReplicaManager;
use crate::config::DISK_HANG_TIMEOUT_DEFAULT_MS;
use crate::peers::BrokerPeers;

/// How long another broker may take to probe its disks.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct DiskWatch {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) brokers: BrokerPeers,
    /// `None` if disks are not to be demoted. Their syncs are still timed.
    pub(crate) hang_timeout_ms: Option<u32>,
    /// What this broker responds to pings, which says whether it waits for the CPU.
    pub(crate) own_response: watch::Receiver<pb::PingResponse>,
}

impl DiskWatch {
    /// Runs until it is dropped, on a runtime that no disk can block.
    pub(crate) async fn run(self) {
        join_all(self.replicas.log_dirs().disks().iter().map(|disk| self.watch_disk(disk))).await;
    }

    async fn watch_disk(&self, disk: &Arc<Disk>) {
        let mut monitor = DiskMonitor::new(self.hang_timeout_ms.unwrap_or(DISK_HANG_TIMEOUT_DEFAULT_MS));
        let mut samples = tokio::time::interval(Duration::from_millis(monitor.interval_ms()));
        samples.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A probe and a comparison run beside the samples, and at most one of each runs at a time.
        let mut probe = None;
        let mut comparison = None;
        loop {
            tokio::select! {
                _ = samples.tick() => {
                    let is_busy = self.own_response.borrow().is_busy;
                    monitor.on_sample(disk.sample(is_busy));
                    if self.hang_timeout_ms.is_none() {
                        let sync_micros = monitor.state().sync_micros;
                        disk.state.store(Arc::new(DiskState { sync_micros, ..DiskState::default() }));
                        continue;
                    }
                    if monitor.wants_probe() {
                        probe.get_or_insert_with(|| Box::pin(Arc::clone(disk).probe()));
                    }
                    if monitor.wants_comparison() {
                        comparison.get_or_insert_with(|| Box::pin(self.peer_latencies()));
                    }
                }
                _ = finish(&mut probe) => continue,
                peers = finish(&mut comparison) => monitor.on_peer_latencies(&peers),
            }
            let health = monitor.health();
            let known = disk.state.swap(Arc::new(monitor.state())).health;
            if health != known {
                self.on_changed(disk, known, health, monitor.probation_ms());
            }
            if health != DiskHealth::default() {
                // The scans report the replicas of a troubled disk, so the broker must not become idle and
                // slow them down.
                self.replicas.idleness.note_work();
            }
            if health.is_demoted() {
                self.replicas.leave_in_sync_sets(disk);
            }
        }
    }

    fn on_changed(&self, disk: &Disk, was: DiskHealth, is: DiskHealth, probation_ms: u64) {
        self.replicas.log_dirs().set_health(disk.path(), is);
        let dir = disk.path().display();
        match (was.is_hung(), is.is_hung()) {
            (false, true) => warn!(%dir, "disk is hung: its writes or syncs do not end"),
            (true, false) => info!(%dir, "disk responds again"),
            _ => {}
        }
        match (was.demoted_for, is.demoted_for) {
            (None, Some(symptom)) => {
                disk.demotions.fetch_add(1, Ordering::Relaxed);
                // Its followers outside the ISR stop fetching now, and producers may be waiting for them.
                self.replicas.context.fetches.disconnect();
                warn!(
                    %dir, %symptom, probation_ms,
                    "disk demoted: other replicas take over; it returns by itself once it has worked for the probation"
                );
            }
            (Some(_), None) => info!(%dir, "disk has passed its probation; its replicas catch up"),
            _ => {}
        }
    }

    async fn peer_latencies(&self) -> Vec<Option<u64>> {
        let others = self.brokers.other_active().into_iter();
        join_all(others.map(|(broker, _)| self.peer_latency(broker))).await
    }

    async fn peer_latency(&self, broker: BrokerId) -> Option<u64> {
        let BrokerPeers { identity, channels, .. } = &self.brokers;
        let request = pb::MeasureDisksRequest {
            cluster_id: identity.cluster_id().to_owned(),
            from_broker: identity.node_id().0,
        };
        // A disk cannot block the thread that runs this connection.
        let channel = channels.channel(&self.brokers.address(broker)?, TrafficClass::Liveness).ok()?;
        let mut client = ReplicationClient::new(channel);
        let response = Deadline::after(COMPARISON_TIMEOUT).run(client.measure_disks(request)).await.ok()?;
        Some(response.sync_micros)
    }
}

/// The result of the future in `slot`, which is then empty. Never returns if it is empty already.
async fn finish<F: Future + Unpin>(slot: &mut Option<F>) -> F::Output {
    let Some(running) = slot else { return std::future::pending().await };
    let output = running.await;
    *slot = None;
    output
}
