//! Connects the replica manager to the metadata loader and to the lifecycle, neither of which knows it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_metadata::{MetadataDelta, MetadataImage};
use klamm_types::BrokerEpoch;

use crate::controller::lifecycle::RegistrationListener;
use crate::metadata::MetadataPublisher;
use crate::replica_manager::ReplicaManager;

impl MetadataPublisher for Arc<ReplicaManager> {
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        image: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.apply(Arc::clone(delta), Arc::clone(image)))
    }
}

impl RegistrationListener for Arc<ReplicaManager> {
    fn begin(&self, epoch: BrokerEpoch) -> BoxFuture<'_, ()> {
        Box::pin(self.begin_incarnation(epoch))
    }

    fn can_serve_all(&self) -> bool {
        self.log_dirs().can_serve_all()
    }
}
