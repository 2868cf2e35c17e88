//! The settings of Streams groups: the broker's, and those that a group has of its own.

use klamm_metadata::{ConfigResource, MetadataImage};

/// The broker's settings `group.streams.*`. A pair has the minimum and the maximum for a group's own setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsConfig {
    pub defaults: StreamsSettings,
    /// `max.size`: the maximum number of members in a group.
    pub size_max: usize,
    pub session_timeout_bounds_ms: (i32, i32),
    pub heartbeat_interval_bounds_ms: (i32, i32),
    pub assignment_interval_bounds_ms: (i32, i32),
    pub task_offset_interval_min_ms: i32,
    pub standby_replicas_max: i32,
}

/// The settings `streams.*` of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// The minimum time between two target assignments.
    pub assignment_interval_ms: i32,
    /// How long an empty group waits for more members before it assigns tasks.
    pub initial_rebalance_delay_ms: i32,
    /// How often members report the offsets of their state.
    pub task_offset_interval_ms: i32,
    /// `num.standby.replicas`.
    pub standby_replicas: i32,
    /// The coordinator only passes this value on to the members.
    pub acceptable_recovery_lag: i64,
    /// `rack.aware.assignment.tags`: members that lack one of these tags get a warning.
    pub required_tags: Vec<String>,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            defaults: StreamsSettings {
                session_timeout_ms: 45_000,
                heartbeat_interval_ms: 5_000,
                assignment_interval_ms: 1_000,
                initial_rebalance_delay_ms: 3_000,
                task_offset_interval_ms: 60_000,
                standby_replicas: 0,
                acceptable_recovery_lag: 10_000,
                required_tags: Vec::new(),
            },
            size_max: i32::MAX as usize,
            session_timeout_bounds_ms: (45_000, 60_000),
            heartbeat_interval_bounds_ms: (5_000, 15_000),
            assignment_interval_bounds_ms: (0, 15_000),
            task_offset_interval_min_ms: 15_000,
            standby_replicas_max: 2,
        }
    }
}

impl StreamsConfig {
    /// Returns the effective settings of the group `id`. Its own values are limited by the bounds, and the
    /// defaults apply where it has none.
    pub(super) fn of_group(&self, id: &str, image: &MetadataImage) -> StreamsSettings {
        let mut settings = self.defaults.clone();
        let of_all_brokers = image.configs.resource(&ConfigResource::BrokerDefault);
        let interval = of_all_brokers
            .and_then(|all| all.get("group.streams.assignment.interval.ms")?.trim().parse().ok());
        settings.assignment_interval_ms = interval.unwrap_or(settings.assignment_interval_ms);
        let Some(own) = image.configs.resource(&ConfigResource::Group(id.to_owned())) else {
            return settings;
        };
        let apply = |setting: &mut i32, key: &str, (min, max): (i32, i32)| {
            if let Some(value) = own.get(key).and_then(|text| text.trim().parse::<i32>().ok()) {
                *setting = value.min(max).max(min);
            }
        };
        let session = self.session_timeout_bounds_ms;
        apply(&mut settings.session_timeout_ms, "streams.session.timeout.ms", session);
        let heartbeat = self.heartbeat_interval_bounds_ms;
        apply(&mut settings.heartbeat_interval_ms, "streams.heartbeat.interval.ms", heartbeat);
        let assignment = self.assignment_interval_bounds_ms;
        apply(&mut settings.assignment_interval_ms, "streams.assignment.interval.ms", assignment);
        apply(&mut settings.initial_rebalance_delay_ms, "streams.initial.rebalance.delay.ms", (0, i32::MAX));
        let task_offsets = (self.task_offset_interval_min_ms, i32::MAX);
        apply(&mut settings.task_offset_interval_ms, "streams.task.offset.interval.ms", task_offsets);
        apply(&mut settings.standby_replicas, "streams.num.standby.replicas", (0, self.standby_replicas_max));
        if let Some(lag) =
            own.get("streams.acceptable.recovery.lag").and_then(|text| text.trim().parse().ok())
        {
            settings.acceptable_recovery_lag = lag;
        }
        if let Some(tags) = own.get("streams.rack.aware.assignment.tags") {
            let tags = tags.split(',').map(str::trim).filter(|tag| !tag.is_empty());
            settings.required_tags = tags.map(str::to_owned).collect();
        }
        settings
    }
}
