//! Finds the nodes that this controller reaches through a proxy or NAT. There, a refused connection proves no crash.
//!
//! Every controller probes each broker once per registration, because a new active controller may find a broker gone.
//! A path counts as direct until it has shown otherwise: after a restart of the whole cluster, no broker could be asked.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::{BrokerRegistration, MetadataImage};
use klamm_rpc::{NodeAddress, ProbeOutcome, jittered, probe_node};
use klamm_types::Backoff;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const PATIENCE: Duration = Duration::from_secs(5);
/// The pauses between probes that show nothing.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(300));

/// Clones share what they know.
#[derive(Clone, Default, Debug)]
pub(crate) struct Paths {
    indirect: Arc<Mutex<HashSet<NodeAddress>>>,
}

impl Paths {
    pub(crate) fn is_direct(&self, address: &NodeAddress) -> bool {
        !self.indirect.lock().contains(address)
    }

    /// Probes a controller once.
    pub(crate) async fn check(&self, address: &NodeAddress) {
        match probe_node(address, PATIENCE).await {
            ProbeOutcome::Answered { is_direct, .. } => self.set(address, is_direct),
            ProbeOutcome::Foreign => self.set(address, false),
            ProbeOutcome::Closed | ProbeOutcome::Silent | ProbeOutcome::Unreachable => {}
        }
    }

    fn set(&self, address: &NodeAddress, is_direct: bool) {
        if is_direct {
            self.indirect.lock().remove(address);
        } else if self.indirect.lock().insert(address.clone()) {
            tracing::info!(%address, "node is behind a proxy or NAT; a crash is detected by the silence timeout");
        }
    }

    /// Checks the path to each unfenced broker, until the controller stops.
    pub(crate) async fn follow_brokers(
        self,
        mut committed: watch::Receiver<MetadataImage>,
        listener: Option<String>,
    ) {
        let mut checks = HashMap::new();
        committed.mark_changed();
        while committed.changed().await.is_ok() {
            let image = committed.borrow_and_update().clone();
            let mut before = std::mem::take(&mut checks);
            for broker in image.cluster.brokers().filter(|broker| !broker.fenced) {
                let check = before.remove(&broker.epoch).unwrap_or_else(|| {
                    let stop = CancellationToken::new();
                    let checking = self.clone().check_broker(addresses_of(broker, listener.as_deref()));
                    tokio::spawn(stop.clone().run_until_cancelled_owned(checking));
                    stop.drop_guard()
                });
                checks.insert(broker.epoch, check);
            }
        }
    }

    /// Only the inter-broker listener responds. If there are only rejections, they come from a proxy.
    async fn check_broker(self, addresses: Vec<NodeAddress>) {
        let set = |is_direct| addresses.iter().for_each(|address| self.set(address, is_direct));
        let mut pauses = jittered(PAUSES);
        loop {
            let mut is_rejected = false;
            for address in &addresses {
                match probe_node(address, PATIENCE).await {
                    ProbeOutcome::Answered { is_direct, .. } => return set(is_direct),
                    ProbeOutcome::Closed | ProbeOutcome::Foreign => is_rejected = true,
                    ProbeOutcome::Silent | ProbeOutcome::Unreachable => {}
                }
            }
            if is_rejected {
                set(false);
            }
            tokio::time::sleep(pauses.next_pause()).await;
        }
    }
}

/// The address that other brokers use, or all if that is unknown. The address for clients may lead elsewhere from here:
/// with containers whose ports are published on one machine, it may lead to this very node.
pub(crate) fn addresses_of(broker: &BrokerRegistration, listener: Option<&str>) -> Vec<NodeAddress> {
    let named = listener.and_then(|name| broker.endpoint(name));
    let endpoints = named.map_or(&broker.endpoints[..], std::slice::from_ref);
    endpoints.iter().map(|endpoint| NodeAddress::new(endpoint.host.clone(), endpoint.port)).collect()
}
