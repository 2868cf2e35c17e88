//! The interface for parts of a node that react to new metadata.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_metadata::{MetadataDelta, MetadataImage};

/// Called for every step of the metadata, in order and one at a time.
///
/// Publishers are called in the order in which they were passed to the loader, after the
/// [`MetadataCache`](super::MetadataCache) has the image. A step counts as applied when the last one returns,
/// and then the next step follows.
pub trait MetadataPublisher: Send + Sync + fmt::Debug + 'static {
    /// `image` is the new metadata, and `delta` the change from the previous one.
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        image: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()>;
}
