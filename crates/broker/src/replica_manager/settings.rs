//! The settings that apply to a topic, from the broker's static properties and the dynamic settings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_log::LogConfig;
use klamm_metadata::{ConfigResource, DeletionDefaults, MetadataImage, MinIsr, PartitionRegistration};
use klamm_replica::{Durability, ReplicaConfig};
use klamm_types::TopicName;

use super::ReplicaManager;
use crate::storage::cleaner::CleanerConfig;

impl ReplicaManager {
    /// The broker's static properties, overridden by the dynamic settings for all brokers, and then by those
    /// for this broker.
    pub(crate) fn properties(&self, image: &MetadataImage) -> BTreeMap<String, String> {
        let mut properties = self.config.properties.clone();
        for resource in [ConfigResource::BrokerDefault, ConfigResource::Broker(self.config.node_id)] {
            if let Some(kept) = image.configs.resource(&resource) {
                properties.extend(kept.iter().map(|(name, value)| (name.clone(), value.clone())));
            }
        }
        properties
    }

    /// The values that the cluster applies for the defaults that make brokers delete data, such as the
    /// retention.
    pub(super) fn deletion_defaults(&self, image: &MetadataImage) -> DeletionDefaults {
        image.defaults_for(self.config.node_id, self.config.deletion_defaults())
    }

    /// The settings of the log cleaner.
    pub(crate) fn cleaner_config(&self) -> CleanerConfig {
        CleanerConfig::from_properties(&self.properties(&self.image()))
    }

    /// The defaults for topics. Invalid values were rejected when they were set; if there is one
    /// nevertheless, only that value is ignored.
    fn topic_defaults(&self, image: &MetadataImage) -> LogConfig {
        let mut properties = self.properties(image);
        let of_cluster = self.deletion_defaults(image);
        properties.extend(of_cluster.iter().map(|(name, value)| (name.to_owned(), value)));
        let (mut config, errors) = LogConfig::from_kept_broker_properties(&properties);
        for error in errors {
            tracing::error!(%error, "ignoring invalid broker setting");
        }
        if of_cluster.min_isr() == Some(MinIsr::Unset) {
            config.min_insync_replicas = None;
        }
        config
    }

    /// Returns the settings of topics. Consecutive calls for one topic, as for its partitions, share one
    /// copy.
    pub(super) fn log_configs(&self, image: &MetadataImage) -> impl FnMut(&TopicName) -> Arc<LogConfig> {
        let defaults = self.topic_defaults(image);
        let mut last: Option<(TopicName, Arc<LogConfig>)> = None;
        move |topic| {
            last.take_if(|(name, _)| name != topic);
            let (_, config) = last.get_or_insert_with(|| {
                (topic.clone(), log_config(image, topic, &defaults, self.config.batch_bytes_max))
            });
            if config.flush_ms < i64::MAX || config.flush_messages < i64::MAX.unsigned_abs() {
                self.has_flush_limits.store(true, Ordering::Relaxed);
            }
            Arc::clone(config)
        }
    }

    pub(super) fn replica_config(
        &self,
        config: &LogConfig,
        partition: &PartitionRegistration,
    ) -> ReplicaConfig {
        let minimum =
            config.min_insync_replicas.map_or(MinIsr::Unset, |minimum| MinIsr::Set(minimum as usize));
        ReplicaConfig {
            durability: if config.write_caching { Durability::PageCache } else { Durability::Flushed },
            min_in_sync_replicas: minimum.for_factor(partition.replication_factor()),
            replica_lag_time_max_ms: self.config.replica_lag_time_max_ms,
        }
    }
}

/// The settings of `topic` on top of `defaults`. Only invalid values are ignored: if all others were ignored
/// too, retention could delete records that the topic should keep.
fn log_config(
    image: &MetadataImage,
    topic: &TopicName,
    defaults: &LogConfig,
    batch_bytes_max: u32,
) -> Arc<LogConfig> {
    let none = Arc::new(BTreeMap::new());
    let own = image.configs.resource(&ConfigResource::Topic(topic.clone())).unwrap_or(&none);
    let overrides = own.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let (mut config, errors) = LogConfig::from_overrides(defaults, overrides);
    for error in errors {
        tracing::error!(%topic, %error, "ignoring invalid topic setting");
    }
    if image.topics.topic_by_name(topic).is_some_and(|topic| image.retention_pause(topic.id).is_some()) {
        // Uploaded segments still leave the local disks in time.
        config.remote.local_retention_ms =
            config.local_retention_ms().unwrap_or(config.remote.local_retention_ms);
        config.retention_ms = None;
    }
    config.max_message_bytes = config.max_message_bytes.min(batch_bytes_max);
    Arc::new(config)
}
