//! Stops this controller if it finds running nodes from which there is no rolling upgrade (`migrates-after-full-stop`).
//!
//! Old metadata looks the same whether its nodes have stopped or still run, and a migration would break those that
//! run. So controllers are asked for their release. Brokers cannot be asked, but send heartbeats to the Raft leader.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_metadata::{MetadataImage, MissingUpgradeStep};
use klamm_types::{BrokerEpoch, BrokerId, Release};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::raft::transport::RaftTransport;
use crate::raft::{Raft, WatchReceiver as _};
use crate::status::ControllerStatus;

#[derive(Clone)]
pub(crate) struct OlderNodes {
    raft: Raft,
    transport: RaftTransport,
    committed: watch::Receiver<MetadataImage>,
    status: watch::Sender<ControllerStatus>,
    /// The term in which this node, as the leader, has last searched for older nodes, and the task that does.
    search: Option<(u64, AbortHandle)>,
}

impl OlderNodes {
    pub(crate) fn new(
        raft: &Raft,
        transport: &RaftTransport,
        committed: &watch::Receiver<MetadataImage>,
        status: &watch::Sender<ControllerStatus>,
    ) -> Self {
        Self {
            raft: raft.clone(),
            transport: transport.clone(),
            committed: committed.clone(),
            status: status.clone(),
            search: None,
        }
    }

    /// Checks the other controllers once, when this one has caught up with them.
    pub(crate) async fn check_at_start(self) {
        let is_ready = self.status.subscribe().wait_for(|status| status.is_ready).await.is_ok();
        if is_ready {
            self.check_controllers().await;
        }
    }

    /// Whether the leader of `term` may become active. If `image` is older than a finalized 0.6.0, the first call
    /// starts a search, and this is false until that has found no node.
    pub(crate) fn allows_takeover(
        &mut self,
        term: u64,
        image: &MetadataImage,
        session_timeout: Duration,
    ) -> bool {
        let own = self.transport.identity.node_id();
        let mut unfenced = image.cluster.brokers().filter(|broker| !broker.fenced && broker.id != own);
        let may_have_brokers = unfenced.any(|broker| image.check_running_broker(broker).is_err());
        if !may_have_brokers && !image.features.needs_migration() {
            return true;
        }
        self.search.take_if(|(searched_term, _)| *searched_term != term);
        let this = self.clone();
        let (_, task) = self.search.get_or_insert_with(|| {
            let task = tokio::spawn(async move {
                if may_have_brokers {
                    tracing::info!(
                        ?session_timeout,
                        "waiting to see that no broker of an older release still runs"
                    );
                    tokio::time::sleep(session_timeout).await;
                }
                this.check_controllers().await;
            });
            (term, task.abort_handle())
        });
        task.is_finished() && self.status.borrow().failure.is_none()
    }

    /// Handles a heartbeat that has reached this leader before it is active.
    pub(crate) fn on_heartbeat(&self, broker: BrokerId, epoch: BrokerEpoch) {
        let image = self.committed.borrow().clone();
        if let Some(broker) = image.cluster.broker(broker).filter(|broker| broker.epoch == epoch) {
            self.stop_on_error(image.check_running_broker(broker));
        }
    }

    async fn check_controllers(&self) {
        if self.committed.borrow().has_begun_upgrade() {
            return;
        }
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let others = metrics.membership_config.membership().nodes().filter(|(id, _)| **id != metrics.id);
        let asked = others.map(|(id, node)| async move {
            let response = self.transport.recall(*id, node).await.ok()?;
            let release =
                Release::from_features(response.features.iter().map(|feature| feature.name.as_str()));
            Some((BrokerId(i32::try_from(*id).ok()?), release))
        });
        let running: Vec<_> = join_all(asked.collect::<Vec<_>>()).await.into_iter().flatten().collect();
        let checked =
            self.committed.borrow().check_rolling_upgrade(self.transport.identity.node_id(), &running);
        self.stop_on_error(checked);
    }

    fn stop_on_error(&self, checked: Result<(), MissingUpgradeStep>) {
        if let Err(step) = checked {
            self.status.send_modify(|status| {
                status.failure.get_or_insert_with(|| step.to_string());
            });
        }
    }
}
