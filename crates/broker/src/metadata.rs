//! Follows the metadata log and keeps its newest image.
//!
//! ```text
//!   MetadataFeed of a controller ──▶ MetadataLoader ──▶ (delta, image) ──▶ MetadataCache, then each MetadataPublisher
//! ```

mod api;
mod cache;
mod feed;
mod image_file;
mod loader;
mod publisher;
mod recent_events;
mod recently_fenced;
mod store;
mod suspected_brokers;

pub use api::ClusterMetadata;
pub use cache::{MetadataCache, NotApplied};
pub use feed::FeedError;
pub use image_file::ImageFile;
pub use loader::{LoaderFault, MetadataLoader};
pub use publisher::MetadataPublisher;
pub(crate) use store::ImageStore;
pub use suspected_brokers::{NOTICE_TIME, SUSPICION_TIME};

/// Whether the cluster stores its own state in the topic.
pub fn is_internal_topic(topic: &str) -> bool {
    ["__consumer_offsets", "__transaction_state", "__share_group_state"].contains(&topic)
}
