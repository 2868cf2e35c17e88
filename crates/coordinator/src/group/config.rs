//! Settings of the group coordinator, with their Kafka names.

use super::{ShareGroupConfig, StreamsConfig};

/// Broker-wide settings of the group coordinator. Settings of single groups (resource type GROUP) are in the
/// metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`: default 6,000.
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`: default 1,800,000.
    pub session_timeout_max_ms: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members; default 3,000.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: the maximum number of members in a classic group.
    pub classic_size_max: usize,
    /// `group.consumer.max.size`: the maximum number of members in a consumer group.
    pub consumer_size_max: usize,
    /// `group.consumer.session.timeout.ms`: default 45,000.
    pub consumer_session_timeout_ms: i32,
    /// `group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms`: limits for a
    /// group's own setting.
    pub consumer_session_timeout_bounds_ms: (i32, i32),
    /// `group.consumer.heartbeat.interval.ms`: default 5,000.
    pub consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.min.heartbeat.interval.ms` and `group.consumer.max.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval_bounds_ms: (i32, i32),
    /// `group.consumer.assignment.interval.ms`: the minimum time between two target assignments; default
    /// 1,000.
    pub consumer_assignment_interval_ms: i32,
    /// `group.consumer.min.assignment.interval.ms` and `group.consumer.max.assignment.interval.ms`.
    pub consumer_assignment_interval_bounds_ms: (i32, i32),
    /// `group.consumer.assignors`: `uniform` and `range`. The first one is the default.
    pub consumer_assignors: Vec<String>,
    /// `group.consumer.migration.policy`: whether a classic group may be upgraded to a consumer group.
    pub upgrades: bool,
    /// `group.consumer.migration.policy`: whether a consumer group may be downgraded to a classic group.
    pub downgrades: bool,
    /// `offset.metadata.max.bytes`: default 4,096.
    pub offset_metadata_len_max: usize,
    /// `offsets.retention.minutes` in milliseconds: default 7 days.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: default 600,000.
    pub offsets_retention_check_interval_ms: i64,
    pub share: ShareGroupConfig,
    pub streams: StreamsConfig,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            classic_size_max: i32::MAX as usize,
            consumer_size_max: i32::MAX as usize,
            consumer_session_timeout_ms: 45_000,
            consumer_session_timeout_bounds_ms: (45_000, 60_000),
            consumer_heartbeat_interval_ms: 5_000,
            consumer_heartbeat_interval_bounds_ms: (5_000, 15_000),
            consumer_assignment_interval_ms: 1_000,
            consumer_assignment_interval_bounds_ms: (0, 15_000),
            consumer_assignors: vec!["uniform".to_owned(), "range".to_owned()],
            upgrades: true,
            downgrades: true,
            offset_metadata_len_max: 4_096,
            offsets_retention_ms: 7 * 24 * 3_600 * 1_000,
            offsets_retention_check_interval_ms: 600_000,
            share: ShareGroupConfig::default(),
            streams: StreamsConfig::default(),
        }
    }
}
