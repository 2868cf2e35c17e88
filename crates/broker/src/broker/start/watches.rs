//! Starts the tasks that watch other brokers and this broker's disks.

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Links;
use crate::broker::BrokerOptions;
use crate::controller::lifecycle::{BrokerLifecycle, ConfirmationTask};
use crate::partition::SessionLease;
use crate::peers::links::inform_replicas;
use crate::peers::silence::{Isolation, SilenceWatch};
use crate::replication::service::ReplicaService;
use crate::storage::disk_watch::DiskWatch;
use crate::supervision::essential;

impl Links {
    pub(super) fn start_peer_watches(
        &self,
        options: &BrokerOptions,
        lifecycle: &BrokerLifecycle,
        lease: &SessionLease,
        tasks: &mut JoinSet<()>,
    ) {
        let brokers = self.peers(options);
        let clock = self.clock;
        if let Some(timeout_ms) = options.silence_timeout_ms {
            let informing = inform_replicas(self.peer_links.clone(), Arc::clone(&self.replicas), timeout_ms);
            tasks.spawn_on(essential("the link monitor", informing), &options.liveness);
        }
        let confirmations =
            ConfirmationTask { brokers, clock, lease: lease.clone(), lifecycle: lifecycle.clone() };
        let confirming = async move { confirmations.run().await };
        tasks.spawn_on(essential("the confirmation of leaders", confirming), &options.liveness);
    }

    pub(super) fn start_silence_watch(
        &self,
        options: &BrokerOptions,
        lifecycle: &BrokerLifecycle,
        service: &ReplicaService,
        tasks: &mut JoinSet<()>,
    ) -> watch::Receiver<Isolation> {
        let (isolation, receiver) = watch::channel(Isolation::None);
        let watch = SilenceWatch {
            controller: self.controller.clone(),
            brokers: self.peers(options),
            clock: self.clock,
            lease: self.replicas.context.lease.clone(),
            lifecycle: lifecycle.clone(),
            isolation,
            own_response: service.ping_response(),
        };
        tasks.spawn_on(
            essential("the silence watch", watch.run(options.silence_timeout_ms)),
            &options.liveness,
        );
        receiver
    }

    pub(super) fn start_disk_watch(
        &self,
        options: &BrokerOptions,
        service: &ReplicaService,
        tasks: &mut JoinSet<()>,
    ) {
        let watch = DiskWatch {
            replicas: Arc::clone(&self.replicas),
            brokers: self.peers(options),
            hang_timeout_ms: options.config.disk_hang_timeout_ms,
            own_response: service.ping_response().subscribe(),
        };
        tasks.spawn_on(essential("the disk watch", watch.run()), &options.control);
    }
}
