//! The settings of a group that the leaders of its partitions apply.

use std::collections::BTreeMap;

use klamm_broker::partition::ReadIsolation;
use klamm_config::{
    BrokerLayers, MEMBER_LOCKS_SETTING, OffsetReset, ServerSettings, Value, effective_group_value,
};
use klamm_coordinator::share::partition::{Delays, PartitionConfig};
use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_types::BrokerId;

use crate::share::dead_letter_topic;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct GroupSettings {
    pub(super) partition: PartitionConfig,
    pub(super) isolation: ReadIsolation,
    pub(super) offset_reset: OffsetReset,
    pub(super) may_renew: bool,
}

impl GroupSettings {
    /// Takes the group's own values within the limits of `broker`, and that broker's defaults where the group
    /// has none.
    pub(super) fn new(
        group: &str,
        image: &MetadataImage,
        broker: BrokerId,
        started_with: &ServerSettings,
    ) -> Self {
        let none = BTreeMap::new();
        let values = |resource| image.configs.resource(&resource).map_or(&none, |values| &**values);
        let own = values(ConfigResource::Group(group.to_owned()));
        let layers = BrokerLayers {
            own: values(ConfigResource::Broker(broker)),
            all: values(ConfigResource::BrokerDefault),
            started_with,
        };
        let value = |name| effective_group_value(name, own, layers);
        let number = |name| value(name).and_then(|value| value.as_i64());
        let text = |name| value(name).map(|value| value.text()).unwrap_or_default();
        let millis = |name| number(name).unwrap_or(0);
        let default = PartitionConfig::default();
        let partition = PartitionConfig {
            lock_duration_ms: number("share.record.lock.duration.ms").unwrap_or(default.lock_duration_ms),
            delivery_count_limit: number("share.delivery.count.limit")
                .and_then(|limit| limit.try_into().ok())
                .unwrap_or(default.delivery_count_limit),
            record_locks_max: number("share.partition.max.record.locks")
                .map_or(default.record_locks_max, i64::unsigned_abs),
            member_locks_max: number(MEMBER_LOCKS_SETTING).map(i64::unsigned_abs).filter(|max| *max > 0),
            has_dead_letter_topic: dead_letter_topic(image, group).is_some(),
            delays: Delays {
                retry_backoff_ms: millis("klamm.share.retry.backoff.ms"),
                retry_backoff_max_ms: millis("klamm.share.retry.backoff.max.ms"),
                delivery_delay_ms: millis("klamm.share.delivery.delay.ms"),
                delivery_delay_max_ms: millis("klamm.share.delivery.delay.max.ms"),
            },
            ..default
        };
        Self {
            partition,
            isolation: match text("share.isolation.level").as_str() {
                "read_committed" => ReadIsolation::ReadCommitted,
                _ => ReadIsolation::ReadUncommitted,
            },
            offset_reset: OffsetReset::parse(&text("share.auto.offset.reset")).unwrap_or(OffsetReset::Latest),
            may_renew: value("share.renew.acknowledge.enable") != Some(Value::Boolean(false)),
        }
    }
}
