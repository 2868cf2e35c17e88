//! Reads a byte from the object store in every task interval, and reports to the controller whether that
//! works. The controller then keeps tiered partitions away from a broker that lacks the store.
//!
//! The byte is of an object that the metadata names, so an empty directory or another bucket fails too.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1 as pb;
use klamm_replica::tier::{Access, Probe, StoreAccess};
use klamm_tier::Tier;
use klamm_tier::segment::PartitionKey;
use tokio::time::{sleep, timeout};

use crate::ReplicaManager;
use crate::controller::client::ControllerClient;

/// The shortest pause between two probes.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// How often a broker without a store repeats its report, since other replicas may have become able to lead.
const NO_STORE_INTERVAL: Duration = Duration::from_secs(10);
/// A probe fails only if this many reads do. One lost object or one rejected call says little about the store.
const READS_MAX: usize = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct StoreReporter {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) client: ControllerClient,
}

impl StoreReporter {
    /// Never returns.
    pub(crate) async fn run(self) {
        let needed = &self.replicas.store_watch.needed;
        if self.replicas.tier().is_none() {
            needed.notified().await;
        }
        let mut machine = StoreAccess::default();
        loop {
            while !self.replicas.is_caught_up() {
                sleep(PAUSE_MIN / 10).await;
            }
            self.check(&mut machine).await;
            match self.replicas.tier() {
                Some(tier) => {
                    sleep(
                        Duration::from_millis(tier.limits().task_interval_ms.unsigned_abs()).max(PAUSE_MIN),
                    )
                    .await;
                }
                None => {
                    sleep(PAUSE_MIN).await;
                    let _ = timeout(NO_STORE_INTERVAL, needed.notified()).await;
                }
            }
        }
    }

    async fn check(&self, machine: &mut StoreAccess) {
        let me = self.replicas.node_id();
        let image = self.replicas.image();
        // A cluster's only broker leads all partitions even if it cannot read the store, so it makes no
        // probe.
        let is_alone = image.cluster.brokers().all(|broker| broker.id == me);
        let (probe, error) = match self.replicas.tier() {
            _ if is_alone => (Probe::Read, None),
            Some(tier) => read_any(tier, &image).await,
            None => (Probe::NoStore, Some("klamm.remote.url is not set".to_owned())),
        };
        let image = self.replicas.image();
        let marked: Vec<_> = image.brokers_without_store().collect();
        let others_read = image
            .cluster
            .brokers()
            .any(|other| other.id != me && other.is_active() && !marked.contains(&other.id));
        let access = machine.on_probe(probe, others_read);
        self.replicas.set_store_failure(error.filter(|_| access == Access::FailsAlone));
        let report = match (access, marked.contains(&me)) {
            (Access::Reads, false) | (Access::Fails, true) => return,
            (Access::Reads, true) => pb::StoreAccess::Reads,
            (Access::Fails, false) => pb::StoreAccess::Fails,
            (Access::FailsAlone, _) => pb::StoreAccess::FailsAlone,
        };
        let request = pb::ReportOfflineReplicasRequest {
            broker_epoch: self.replicas.broker_epoch().0,
            store_access: report.into(),
            ..Default::default()
        };
        if let Err(error) = self.client.call(request, REQUEST_TIMEOUT).await {
            tracing::debug!(%error, "cannot report the access to the object store; the next probe repeats it");
        }
    }
}

/// Reads from the newest segments of random partitions. A cluster without objects has nothing to fail on.
async fn read_any(tier: &Tier, image: &MetadataImage) -> (Probe, Option<String>) {
    let newest = || {
        let pointers = image.tiers.pointers();
        pointers.filter_map(|(topic, partition, pointer)| {
            Some((PartitionKey::new(topic, partition), pointer.newest?))
        })
    };
    let count = newest().count();
    let mut failure = None;
    for _ in 0..READS_MAX {
        let index = (uuid::Uuid::new_v4().as_u128() as usize).checked_rem(count);
        let Some((key, segment)) = index.and_then(|index| newest().nth(index)) else { break };
        match tier.remote().probe(key, segment).await {
            Ok(()) => return (Probe::Read, None),
            Err(error) => failure = Some(error.to_string()),
        }
    }
    (if failure.is_some() { Probe::Failed } else { Probe::Read }, failure)
}
