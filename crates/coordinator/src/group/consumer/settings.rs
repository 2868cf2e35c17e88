//! Settings of a single group, which are stored in the metadata with the resource type GROUP.

use klamm_metadata::{ConfigResource, MetadataImage};

use crate::group::GroupConfig;

/// The effective settings of a group: its own, limited by the broker's bounds, or else the broker's defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::group) struct ConsumerSettings {
    pub(super) session_timeout_ms: i32,
    pub(super) heartbeat_interval_ms: i32,
    pub(super) assignment_interval_ms: i32,
}

impl ConsumerSettings {
    pub(super) fn of_group(id: &str, config: &GroupConfig, image: &MetadataImage) -> Self {
        let settings = image.configs.resource(&ConfigResource::Group(id.to_owned()));
        let value = |key: &str, (min, max): (i32, i32), default: i32| {
            let own = settings.and_then(|settings| settings.get(key)?.parse::<i32>().ok());
            own.map_or(default, |own| own.min(max).max(min))
        };
        Self {
            session_timeout_ms: value(
                "consumer.session.timeout.ms",
                config.consumer_session_timeout_bounds_ms,
                config.consumer_session_timeout_ms,
            ),
            heartbeat_interval_ms: value(
                "consumer.heartbeat.interval.ms",
                config.consumer_heartbeat_interval_bounds_ms,
                config.consumer_heartbeat_interval_ms,
            ),
            assignment_interval_ms: value(
                "consumer.assignment.interval.ms",
                config.consumer_assignment_interval_bounds_ms,
                config.consumer_assignment_interval_ms,
            ),
        }
    }
}
