//! The task that samples the disks, compares them with those of other brokers, and acts on their health.
//!
//! It waits for no disk and takes no lock of a partition, because a hung disk would then block the hand-over
//! of its own leaderships (cockroach#81100).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_log::BURST_BYTES_MIN;
use klamm_pb::replication::v1 as pb;
use klamm_replica::{DiskHealth, LogsSample, PeerDisks};
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::BrokerId;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use super::disks::Disk;
use crate::ReplicaManager;
use crate::controller::lifecycle::BrokerLifecycle;
use crate::peers::BrokerPeers;

/// How long another broker may take to probe its disks.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(1);
/// A sample that is later than this has waited for the CPU.
const SAMPLE_SLACK: Duration = Duration::from_millis(25);
/// After this many samples the runtime of the clients, or a change of the metadata, counts as stuck.
const STANDSTILL_SAMPLES_MAX: u64 = 8;

pub(crate) struct DiskWatch {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) brokers: BrokerPeers,
    pub(crate) lifecycle: BrokerLifecycle,
    /// The runtime that serves clients and followers. This task must run on another one.
    pub(crate) data: Handle,
}

/// Notices that a hung disk has blocked the runtime of the clients, or the application of the metadata. Both
/// can happen before the disk is known to be hung, and in reads.
#[derive(Default)]
struct Standstill {
    /// A task that does nothing, to see whether the runtime gets to it.
    canary: Option<JoinHandle<()>>,
    runtime_samples: u64,
    metadata_samples: u64,
}

impl DiskWatch {
    /// Runs until it is dropped, unless demotion is turned off.
    pub(crate) async fn run(self) {
        let disks = self.replicas.log_dirs().disks();
        let Some(interval) = disks.first().and_then(|disk| disk.sample_interval()) else { return };
        let watched = disks.iter().map(|disk| self.watch_disk(disk, samples(interval)));
        tokio::join!(join_all(watched), self.fence_while_blocked(samples(interval)));
    }

    async fn watch_disk(&self, disk: &Arc<Disk>, mut samples: tokio::time::Interval) {
        let mut known = DiskHealth::default();
        // A probe and a comparison run beside the samples, and at most one of each runs at a time.
        let mut probe = None;
        let mut comparison = None;
        loop {
            tokio::select! {
                due = samples.tick() => {
                    let wanted = disk.take_sample(self.sample_logs(disk), due.elapsed() > SAMPLE_SLACK);
                    if wanted.probe {
                        probe.get_or_insert_with(|| Box::pin(Arc::clone(disk).probe()));
                    }
                    if wanted.comparison {
                        comparison.get_or_insert_with(|| Box::pin(self.peer_latencies()));
                    }
                }
                _ = finish(&mut probe) => continue,
                peers = finish(&mut comparison) => disk.on_peer_latencies(&peers),
            }
            let (health, probation_ms) = disk.publish_health();
            if health != known {
                self.on_changed(disk, std::mem::replace(&mut known, health), health, probation_ms);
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

    fn sample_logs(&self, disk: &Disk) -> LogsSample {
        let dirs = self.replicas.log_dirs().manager.directories();
        let Some((dir, _)) = dirs.iter().find(|(dir, _)| dir.path() == disk.path()) else {
            return LogsSample::default();
        };
        // A smaller backlog may be only the producers that wait for a slow disk.
        let is_burst = |bytes: &u64| *bytes > BURST_BYTES_MIN.min(disk.backlog_limit / 2);
        let burst_bytes = Some(dir.backlog_bytes()).filter(is_burst).unwrap_or(0);
        LogsSample { synced_bytes: dir.take_synced_bytes(), burst_bytes }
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
                disk.count_demotion();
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

    async fn peer_latencies(&self) -> Vec<Option<PeerDisks>> {
        let image = self.brokers.metadata.image();
        let me = self.brokers.identity.node_id();
        let others = image.cluster.brokers().filter(|broker| broker.is_active() && broker.id != me);
        let asked: Vec<_> = others.map(|broker| self.peer_latency(broker.id)).collect();
        join_all(asked).await
    }

    async fn peer_latency(&self, broker: BrokerId) -> Option<PeerDisks> {
        let BrokerPeers { identity, channels, .. } = &self.brokers;
        let request = pb::MeasureDisksRequest {
            cluster_id: identity.cluster_id().to_owned(),
            from_broker: identity.node_id().0,
        };
        // A disk cannot block the thread that runs this connection.
        let channel = channels.channel(&self.brokers.address(broker)?, TrafficClass::Liveness).ok()?;
        let mut client = ReplicationClient::new(channel);
        let response = Deadline::after(COMPARISON_TIMEOUT).run(client.measure_disks(request)).await.ok()?;
        Some(PeerDisks { sync_micros: response.sync_micros, carried_rate: response.carried_rate })
    }

    /// Asks for the whole broker to be fenced while a demoted disk blocks threads that all partitions need.
    async fn fence_while_blocked(&self, mut samples: tokio::time::Interval) {
        let disks = self.replicas.log_dirs().disks();
        let mut standstill = Standstill::default();
        let mut was_blocked = false;
        loop {
            samples.tick().await;
            let hung = || disks.iter().filter(|disk| disk.health().is_hung());
            let stands_still = match hung().next() {
                Some(_) => standstill.on_sample(&self.data, self.replicas.is_applying()),
                None => {
                    standstill = Standstill::default();
                    false
                }
            };
            let blocks = |disk: &Disk| stands_still || (disk.threads().is_none() && disk.hangs_in_writes());
            let is_blocked = hung().any(|disk| disk.health().is_demoted() && blocks(disk));
            match (std::mem::replace(&mut was_blocked, is_blocked), is_blocked) {
                (false, true) => {
                    let dirs: Vec<_> = hung().map(|disk| disk.path()).collect();
                    warn!(?dirs, "a hung disk blocks this broker; it is fenced until the disk responds");
                }
                (true, false) => info!("this broker is no longer blocked by a disk"),
                _ => {}
            }
            self.lifecycle.set_blocked(is_blocked);
        }
    }
}

impl Standstill {
    /// Returns whether the broker stands still.
    fn on_sample(&mut self, data: &Handle, is_applying: bool) -> bool {
        if self.canary.as_ref().is_none_or(JoinHandle::is_finished) {
            self.canary = Some(data.spawn(async {}));
            self.runtime_samples = 0;
        }
        self.runtime_samples += 1;
        self.metadata_samples = if is_applying { self.metadata_samples + 1 } else { 0 };
        self.runtime_samples.max(self.metadata_samples) > STANDSTILL_SAMPLES_MAX
    }
}

fn samples(interval: Duration) -> tokio::time::Interval {
    let mut samples = tokio::time::interval(interval);
    samples.set_missed_tick_behavior(MissedTickBehavior::Delay);
    samples
}

/// The result of the future in `slot`, which is then empty. Never returns if it is empty already.
async fn finish<F: Future + Unpin>(slot: &mut Option<F>) -> F::Output {
    let Some(running) = slot else { return std::future::pending().await };
    let output = running.await;
    *slot = None;
    output
}
