//! Static settings that decisions depend on.

use klamm_metadata::FeatureRange;

/// Settings of the active controller. All are static; dynamic settings of topics and brokers are in the
/// image.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControlConfig {
    /// `num.partitions`: for topics created without a number of partitions. Default 1, from 1.
    pub num_partitions: u32,
    /// `default.replication.factor`: for topics created without one. From 1, if it is set.
    pub default_replication_factor: Option<u16>,
    /// `min.insync.replicas`, for the brokers whose files have none. From 1, if it is set.
    pub min_insync_replicas: Option<u16>,
    /// `unclean.leader.election.enable` where neither topic nor cluster has a value, if the brokers agree.
    /// Default false.
    pub unclean_leader_election_enable: bool,
    /// `klamm.write.caching`: the default of `write.caching` for topics. Default false.
    pub write_caching: bool,
    /// `delete.topic.enable`. Default true.
    pub delete_topic_enable: bool,
    /// `broker.session.timeout.ms`: time without a heartbeat after which a broker is fenced. Default 3000,
    /// from 1.
    pub session_timeout_ms: u32,
    /// The maximum to which long pauses of a broker may raise its session timeout. Default 9000, at least the
    /// timeout itself.
    pub session_timeout_max_ms: u32,
    /// `broker.heartbeat.interval.ms`. Default 500, from 1, below the session timeout.
    pub heartbeat_interval_ms: u32,
    /// `klamm.broker.silence.timeout.ms`: time without a heartbeat after which a broker is fenced if another
    /// broker reports it as unresponsive. `None` ignores such reports. Default 600.
    pub silence_timeout_ms: Option<u32>,
    /// If the time between two ticks is longer than this, the controller itself was paused, and the gap does
    /// not count against brokers. Default 200 ms, from 1.
    pub tick_gap_max_ms: u32,
    /// How long a broker must have been in every ISR before leaderships move back to it. Default 30,000 ms.
    pub rebalance_settle_ms: u32,
    /// The most leaderships that the balancer moves in a second. Default 500, from 1.
    pub rebalance_moves_per_second: u32,
    /// `klamm.planner.enable` where the cluster has no value. `None` leaves it to the age of the cluster.
    pub planner_enable: Option<bool>,
    /// `klamm.planner.settle.ms` where the cluster has no value. Default 60,000.
    pub planner_settle_ms: i64,
    /// `klamm.planner.rebuild.after.ms` where the cluster has no value. Default 900,000.
    pub planner_rebuild_after_ms: i64,
    /// `klamm.planner.move.bytes.per.second` where the cluster has no value. Default 32 MiB.
    pub move_bytes_per_second: u64,
    /// The features that this binary supports, ordered by name.
    pub features: Vec<FeatureRange>,
}

impl Default for ControlConfig {
    fn default() -> Self {
        Self {
            num_partitions: 1,
            default_replication_factor: None,
            min_insync_replicas: None,
            unclean_leader_election_enable: false,
            write_caching: false,
            delete_topic_enable: true,
            session_timeout_ms: 3_000,
            session_timeout_max_ms: 9_000,
            heartbeat_interval_ms: 500,
            silence_timeout_ms: Some(600),
            tick_gap_max_ms: 200,
            rebalance_settle_ms: 30_000,
            rebalance_moves_per_second: 500,
            planner_enable: None,
            planner_settle_ms: 60_000,
            planner_rebuild_after_ms: 900_000,
            move_bytes_per_second: 32 << 20,
            features: klamm_metadata::supported_features(),
        }
    }
}

/// A setting outside its bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{setting} cannot be {value}: {bounds}")]
pub struct ControlConfigError {
    pub setting: &'static str,
    pub value: u32,
    /// The valid range.
    pub bounds: &'static str,
}

impl ControlConfig {
    /// Checks every bound.
    pub fn validate(&self) -> Result<(), ControlConfigError> {
        let from_one = [
            ("num_partitions", self.num_partitions),
            ("default_replication_factor", self.default_replication_factor.map_or(1, u32::from)),
            ("min_insync_replicas", self.min_insync_replicas.map_or(1, u32::from)),
            ("session_timeout_ms", self.session_timeout_ms),
            ("heartbeat_interval_ms", self.heartbeat_interval_ms),
            ("tick_gap_max_ms", self.tick_gap_max_ms),
            ("rebalance_moves_per_second", self.rebalance_moves_per_second),
        ];
        if let Some(&(setting, value)) = from_one.iter().find(|(_, value)| *value == 0) {
            return Err(ControlConfigError { setting, value, bounds: "it is at least 1" });
        }
        if self.heartbeat_interval_ms >= self.session_timeout_ms {
            let (setting, value) = ("heartbeat_interval_ms", self.heartbeat_interval_ms);
            return Err(ControlConfigError { setting, value, bounds: "it is below session_timeout_ms" });
        }
        if self.session_timeout_max_ms < self.session_timeout_ms {
            let (setting, value) = ("session_timeout_max_ms", self.session_timeout_max_ms);
            return Err(ControlConfigError { setting, value, bounds: "it is at least session_timeout_ms" });
        }
        Ok(())
    }
}
