//! The settings that the group coordinator applies to share groups and their members.

use klamm_metadata::{ConfigResource, MetadataImage};

/// Broker-wide settings of share groups. Each pair of bounds limits a group's own setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareGroupConfig {
    /// `group.share.max.size`: the maximum number of members.
    pub size_max: usize,
    /// `group.share.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `group.share.min.session.timeout.ms` and `group.share.max.session.timeout.ms`.
    pub session_timeout_bounds_ms: (i32, i32),
    /// `group.share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.share.min.heartbeat.interval.ms` and `group.share.max.heartbeat.interval.ms`.
    pub heartbeat_interval_bounds_ms: (i32, i32),
    /// `group.share.assignment.interval.ms`: the minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// `group.share.min.assignment.interval.ms` and `group.share.max.assignment.interval.ms`.
    pub assignment_interval_bounds_ms: (i32, i32),
    /// `group.share.initialize.retry.interval.ms`: how long a group waits for the outcome of a state change.
    pub state_change_timeout_ms: i32,
}

impl Default for ShareGroupConfig {
    fn default() -> Self {
        Self {
            size_max: 200,
            session_timeout_ms: 45_000,
            session_timeout_bounds_ms: (45_000, 60_000),
            heartbeat_interval_ms: 5_000,
            heartbeat_interval_bounds_ms: (5_000, 15_000),
            assignment_interval_ms: 1_000,
            assignment_interval_bounds_ms: (0, 15_000),
            state_change_timeout_ms: 30_000,
        }
    }
}

impl ShareGroupConfig {
    /// Returns the effective settings of the group `id`. Its own values are limited by the bounds, and the
    /// broker's values apply where it has none.
    pub(super) fn for_group(&self, id: &str, image: &MetadataImage) -> Self {
        let settings = image.configs.resource(&ConfigResource::Group(id.to_owned()));
        let own = |key: &str, (min, max): (i32, i32)| {
            Some(settings?.get(key)?.parse::<i32>().ok()?.min(max).max(min))
        };
        Self {
            session_timeout_ms: own("share.session.timeout.ms", self.session_timeout_bounds_ms)
                .unwrap_or(self.session_timeout_ms),
            heartbeat_interval_ms: own("share.heartbeat.interval.ms", self.heartbeat_interval_bounds_ms)
                .unwrap_or(self.heartbeat_interval_ms),
            assignment_interval_ms: own("share.assignment.interval.ms", self.assignment_interval_bounds_ms)
                .unwrap_or(self.assignment_interval_ms),
            ..*self
        }
    }
}
