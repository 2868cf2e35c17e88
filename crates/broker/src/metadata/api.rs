//! The interface of the cluster's metadata for request handlers.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_metadata::MetadataImage;
use klamm_rpc::Deadline;
use klamm_types::{BrokerId, Offset};

use super::{MetadataCache, NOTICE_TIME};

/// The cluster's metadata as this broker has applied it.
pub trait ClusterMetadata: Send + Sync + 'static {
    /// The newest image. Call it once per request, so that a response never mixes two images.
    fn image(&self) -> Arc<MetadataImage>;

    /// Whether the newest image has any client quota.
    fn has_quotas(&self) -> bool {
        self.image().configs.has_quotas()
    }

    /// Waits until everything up to and including `offset` is applied; `false` if it is not by `deadline`.
    fn applied(&self, offset: Offset, deadline: Deadline) -> BoxFuture<'static, bool>;

    /// Waits until failures of other brokers that have happened by now are likely to have been detected. A
    /// client that lost its connection to a broker may ask before this node's own connection to it is closed.
    fn failures_noticed(&self) -> BoxFuture<'static, ()>;

    /// Brokers that are active in the newest image but may be dead, so that the image may change at any
    /// moment.
    fn suspected_brokers(&self) -> BTreeSet<BrokerId>;

    /// Brokers that are fenced in the newest image and died a few seconds ago.
    fn recently_fenced(&self) -> BTreeSet<BrokerId>;

    /// Waits until the image shows whether a suspected broker is dead, or until a short timeout.
    fn suspicion_resolved(&self, broker: BrokerId) -> BoxFuture<'static, ()>;
}

impl ClusterMetadata for Arc<MetadataCache> {
    fn image(&self) -> Arc<MetadataImage> {
        MetadataCache::image(self)
    }

    fn has_quotas(&self) -> bool {
        MetadataCache::has_quotas(self)
    }

    fn applied(&self, offset: Offset, deadline: Deadline) -> BoxFuture<'static, bool> {
        let cache = self.clone();
        Box::pin(async move { cache.wait_for(offset, deadline).await.is_ok() })
    }

    fn failures_noticed(&self) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(NOTICE_TIME))
    }

    fn suspected_brokers(&self) -> BTreeSet<BrokerId> {
        MetadataCache::suspected_brokers(self).into_keys().collect()
    }

    fn recently_fenced(&self) -> BTreeSet<BrokerId> {
        MetadataCache::recently_fenced(self)
    }

    fn suspicion_resolved(&self, broker: BrokerId) -> BoxFuture<'static, ()> {
        let cache = self.clone();
        Box::pin(async move { MetadataCache::suspicion_resolved(&cache, broker).await })
    }
}
