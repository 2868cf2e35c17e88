//! The settings of the parts of a node, from the settings of the node.

use std::time::Duration;

use klamm_broker::replication::fetcher::FetcherConfig;
use klamm_broker::{BrokerConfig, Rating};
use klamm_broker_coordinators::{
    CoordinatorsConfig, DeadLetterConfig, GroupCoordinatorConfig, InternalTopicConfig,
    ShareCoordinatorConfig, TransactionCoordinatorConfig,
};
use klamm_config::{Key, Notice, ServerSettings, keys};
use klamm_control::ControlConfig;
use klamm_controller::RaftTiming;
use klamm_coordinator::group::{GroupConfig, ShareGroupConfig, StreamsConfig, StreamsSettings};
use klamm_coordinator::share::state::StateConfig;
use klamm_coordinator::transaction::TransactionConfig;
use klamm_kafka_api::{DataConfig, SocketServerConfig};
use klamm_log::{ConfigError as LogConfigError, LogConfig};
use klamm_os::ResourceLimits;

use crate::settings::error::ConfigError;
use crate::settings::memory::{MemoryBudget, MemoryShare};
use crate::settings::node_config::NodeConfig;
use crate::settings::origin::Origin;
use crate::settings::sources::LoadedSettings;

/// The fixed part of the write window for each core: about what a core replicates in a tenth of a second.
const WRITE_WINDOW_BYTES_PER_CORE: f64 = (8 << 20) as f64;
/// The most that a codec takes for an ordinary batch: the window of zstd up to level 19.
const CODEC_BYTES: usize = 8 << 20;

/// The settings that the parts of a node have, all of them checked.
#[derive(Clone, Debug)]
pub struct DerivedSettings {
    pub(crate) memory: MemoryBudget,
    /// Settings of the client listeners.
    pub socket_server: SocketServerConfig,
    /// Settings of the handlers for records.
    pub data: DataConfig,
    /// Settings of the controller's decisions.
    pub control: ControlConfig,
    /// Settings of the quorum.
    pub timing: RaftTiming,
    /// Settings of the fetchers of followers.
    pub fetcher: FetcherConfig,
    pub coordinators: CoordinatorsConfig,
    /// Settings with a valid value that is changed to another one.
    pub notices: Vec<(Origin, Notice)>,
}

impl DerivedSettings {
    /// Reads what the parts need.
    ///
    /// # Errors
    /// If a setting has a value that its component does not support.
    pub fn new(loaded: &LoadedSettings) -> Result<Self, ConfigError> {
        let settings = &loaded.settings;
        let memory = MemoryBudget::of(settings);
        let socket_server = socket_server(settings, memory);
        socket_server.validate().map_err(|error| {
            let problem = format!("is {}, it must be from {} to {}", error.value, error.min, error.max);
            loaded.unfit(socket_server_setting(error.name), problem)
        })?;
        let control = control(settings);
        control.validate().map_err(|error| {
            loaded.unfit(keys::BROKER_SESSION_TIMEOUT_MS, format!("conflicts with related settings: {error}"))
        })?;
        check_log_defaults(loaded)?;
        let election_timeout = u32::try_from(settings.unsigned(keys::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS));
        Ok(Self {
            memory,
            data: data(settings, memory, socket_server.codec_threads),
            socket_server,
            control,
            timing: RaftTiming::of_election_timeout(election_timeout.unwrap_or(u32::MAX)),
            fetcher: FetcherConfig {
                // No bytes and one byte both mean one batch at a time.
                partition_bytes_max: number::<u32>(settings, keys::REPLICA_FETCH_MAX_BYTES).max(1),
                streams_per_leader: number(settings, keys::NUM_REPLICA_FETCHERS),
                batch_memory_bytes: memory.largest_message(),
            },
            coordinators: CoordinatorsConfig {
                groups: groups(settings),
                transactions: transactions(settings),
                share_state: share_state(settings),
                dead_letters: DeadLetterConfig::new(settings),
            },
            notices: bounded(loaded),
        })
    }
}

/// The defaults for topics must be valid. Otherwise the error would appear only when a topic is created.
fn check_log_defaults(loaded: &LoadedSettings) -> Result<(), ConfigError> {
    let given = loaded.settings.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let (name, problem) = match LogConfig::from_broker_properties(&given.collect()) {
        Ok(_) => return Ok(()),
        Err(LogConfigError::InvalidValue { name, value, allowed }) => {
            (name, format!("cannot be {value:?}: it must be {allowed}"))
        }
        Err(LogConfigError::CompactionLags { min_ms, max_ms }) => {
            let problem = format!("is {min_ms}, above log.cleaner.max.compaction.lag.ms, {max_ms}");
            ("log.cleaner.min.compaction.lag.ms", problem)
        }
        // Only names known to the log are accepted.
        Err(LogConfigError::UnknownName { .. }) => return Ok(()),
    };
    Err(loaded.unfit(name, problem))
}

/// Settings with a valid value that cannot be used exactly.
fn bounded(loaded: &LoadedSettings) -> Vec<(Origin, Notice)> {
    const MAINTENANCE: &str = "log maintenance runs once a second";
    const ELECTION: &str = "less than 100 is taken as 100: heartbeats need time within it";
    const QUEUED: &str = "there is always a limit, which follows from the node's memory budget";
    let lowest = [
        (
            keys::CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS,
            i64::from(RaftTiming::ELECTION_TIMEOUT_LEAST_MS),
            ELECTION,
        ),
        (keys::LOG_RETENTION_CHECK_INTERVAL_MS, 1_000, MAINTENANCE),
        (keys::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS, 1_000, MAINTENANCE),
        (keys::REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS, 1_000, MAINTENANCE),
        (keys::QUEUED_MAX_REQUEST_BYTES, 1, QUEUED),
    ];
    let settings = &loaded.settings;
    let below = lowest
        .into_iter()
        .filter(|&(key, least, _)| settings.given(key).is_some() && settings.get(key) < least)
        .map(|(key, _, reason)| (loaded.origin(key.name()), Notice::new(key.name(), reason)));
    below.collect()
}

/// Converts a setting to another integer type, saturating. The table of settings limits all values.
fn number<T: TryFrom<u64> + Bounded>(settings: &ServerSettings, key: Key<i64>) -> T {
    T::try_from(settings.unsigned(key)).unwrap_or(T::MOST)
}

/// Types with a largest value.
trait Bounded {
    const MOST: Self;
}

impl Bounded for u16 {
    const MOST: Self = Self::MAX;
}

impl Bounded for i32 {
    const MOST: Self = Self::MAX;
}

impl Bounded for i64 {
    const MOST: Self = Self::MAX;
}

impl Bounded for u32 {
    const MOST: Self = Self::MAX;
}

impl Bounded for usize {
    const MOST: Self = Self::MAX;
}

/// How many threads of this process can run at once.
fn parallelism() -> usize {
    std::thread::available_parallelism().map_or(2, std::num::NonZero::get)
}

/// The processor time that this process may use, in cores.
pub(crate) fn available_cores() -> f64 {
    let whole = parallelism() as f64;
    // The standard library rounds a quota down, and also knows to which processors the process is bound.
    ResourceLimits::of_process().cores.filter(|quota| *quota < whole + 1.0).unwrap_or(whole)
}

fn socket_server(settings: &ServerSettings, memory: MemoryBudget) -> SocketServerConfig {
    let given_size =
        |key| settings.given(key).map(|_| number::<usize>(settings, key)).filter(|size| *size > 0);
    let threads = given_size(keys::KLAMM_WORKER_THREADS).unwrap_or_else(parallelism);
    let write_window = (available_cores().clamp(0.25, 2.0) * WRITE_WINDOW_BYTES_PER_CORE) as u64;
    let mut socket_server = SocketServerConfig {
        request_bytes_max: number(settings, keys::SOCKET_REQUEST_MAX_BYTES),
        // -1 means never, which the socket server represents by the largest number.
        connections_idle_max_ms: u64::try_from(settings.get(keys::CONNECTIONS_MAX_IDLE_MS))
            .unwrap_or(i64::MAX.unsigned_abs()),
        connections_max: number(settings, keys::MAX_CONNECTIONS),
        connections_per_ip_max: number(settings, keys::MAX_CONNECTIONS_PER_IP),
        connections_per_principal_max: number(settings, keys::KLAMM_MAX_CONNECTIONS_PER_PRINCIPAL),
        login_failure_rate_per_ip_max: number(settings, keys::KLAMM_MAX_LOGIN_FAILURE_RATE_PER_IP),
        listen_backlog: number(settings, keys::SOCKET_LISTEN_BACKLOG_SIZE),
        requests_in_flight_max: number(settings, keys::KLAMM_CONNECTION_REQUESTS_MAX),
        responses_queued_bytes_max: number(settings, keys::KLAMM_CONNECTION_RESPONSES_MAX_BYTES),
        request_read_timeout_ms: settings.unsigned(keys::KLAMM_CONNECTION_READ_TIMEOUT_MS),
        response_write_timeout_ms: settings.unsigned(keys::KLAMM_CONNECTION_WRITE_TIMEOUT_MS),
        drain_timeout_ms: settings.unsigned(keys::KLAMM_CONNECTION_DRAIN_TIMEOUT_MS),
        send_buffer_bytes: given_size(keys::SOCKET_SEND_BUFFER_BYTES),
        receive_buffer_bytes: given_size(keys::SOCKET_RECEIVE_BUFFER_BYTES),
        decode_memory_bytes: memory.share(MemoryShare::DecodedRequests),
        response_memory_bytes: memory.share(MemoryShare::Responses),
        socket_memory_bytes: memory.share(MemoryShare::SocketBuffers),
        // Records in the window are dirty pages of the page cache, for which a container pays.
        write_window_bytes_min: write_window.min(memory.bytes / 32),
        threads,
        codec_threads: (memory.share_len(MemoryShare::Codecs) / CODEC_BYTES).clamp(2, 2 * threads),
        ..SocketServerConfig::default()
    };
    let given = settings.get(keys::QUEUED_MAX_REQUEST_BYTES);
    socket_server.queued_request_bytes_max = match u64::try_from(given) {
        Ok(bytes) if bytes > 0 => bytes,
        // Kafka takes -1 and 0 for no limit, but here a default limit applies.
        Ok(_) | Err(_) => {
            let within_budget = socket_server.queued_request_bytes_with(memory.share(MemoryShare::Requests));
            within_budget.max(socket_server.queued_request_bytes_min())
        }
    };
    socket_server
}

/// The setting behind a field of the socket server.
fn socket_server_setting(name: &'static str) -> &'static str {
    match name {
        "requests.in.flight.max" => "klamm.connection.requests.max",
        "responses.queued.max.bytes" => "klamm.connection.responses.max.bytes",
        "request.read.timeout.ms" => "klamm.connection.read.timeout.ms",
        "response.write.timeout.ms" => "klamm.connection.write.timeout.ms",
        "drain.timeout.ms" => "klamm.connection.drain.timeout.ms",
        kafkas => kafkas,
    }
}

fn data(settings: &ServerSettings, memory: MemoryBudget, codec_threads: usize) -> DataConfig {
    let codec_memory = memory.share_len(MemoryShare::Codecs);
    DataConfig {
        fetch_bytes_max: number(settings, keys::FETCH_MAX_BYTES),
        fetch_sessions_max: number(settings, keys::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS),
        fetch_session_bytes_max: memory
            .share_len(MemoryShare::FetchSessions)
            .min(DataConfig::default().fetch_session_bytes_max),
        waiting_fetch_bytes_max: memory.share_len(MemoryShare::WaitingFetches),
        codec_bytes_max: (codec_memory / codec_threads).max(CODEC_BYTES) as u64,
        configs_response_bytes_max: memory.share_len(MemoryShare::LargestMessage),
    }
}

fn groups(settings: &ServerSettings) -> GroupCoordinatorConfig {
    let policy = settings.get(keys::GROUP_CONSUMER_MIGRATION_POLICY).to_uppercase();
    let bounds = |min, max| (number(settings, min), number(settings, max));
    let groups = GroupConfig {
        session_timeout_min_ms: number(settings, keys::GROUP_MIN_SESSION_TIMEOUT_MS),
        session_timeout_max_ms: number(settings, keys::GROUP_MAX_SESSION_TIMEOUT_MS),
        initial_rebalance_delay_ms: number(settings, keys::GROUP_INITIAL_REBALANCE_DELAY_MS),
        classic_size_max: number(settings, keys::GROUP_MAX_SIZE),
        consumer_size_max: number(settings, keys::GROUP_CONSUMER_MAX_SIZE),
        consumer_session_timeout_ms: number(settings, keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS),
        consumer_heartbeat_interval_ms: number(settings, keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS),
        consumer_assignment_interval_ms: number(settings, keys::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS),
        consumer_session_timeout_bounds_ms: bounds(
            keys::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
        ),
        consumer_heartbeat_interval_bounds_ms: bounds(
            keys::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
        ),
        consumer_assignment_interval_bounds_ms: bounds(
            keys::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
        ),
        consumer_assignors: settings.get(keys::GROUP_CONSUMER_ASSIGNORS),
        upgrades: matches!(&*policy, "UPGRADE" | "BIDIRECTIONAL"),
        downgrades: matches!(&*policy, "DOWNGRADE" | "BIDIRECTIONAL"),
        offset_metadata_len_max: number(settings, keys::OFFSET_METADATA_MAX_BYTES),
        offsets_retention_ms: settings.get(keys::OFFSETS_RETENTION_MINUTES).saturating_mul(60_000),
        offsets_retention_check_interval_ms: settings.get(keys::OFFSETS_RETENTION_CHECK_INTERVAL_MS),
        streams: streams_groups(settings),
        share: share_groups(settings),
    };
    let topic = InternalTopicConfig {
        partitions: number(settings, keys::OFFSETS_TOPIC_NUM_PARTITIONS),
        replication_factor: number(settings, keys::OFFSETS_TOPIC_REPLICATION_FACTOR),
        segment_bytes: number(settings, keys::OFFSETS_TOPIC_SEGMENT_BYTES),
        ..GroupCoordinatorConfig::default().topic
    };
    let commit_timeout = Duration::from_millis(settings.unsigned(keys::OFFSETS_COMMIT_TIMEOUT_MS));
    GroupCoordinatorConfig { groups, topic, commit_timeout }
}

fn share_groups(settings: &ServerSettings) -> ShareGroupConfig {
    let bounds = |min, max| (number(settings, min), number(settings, max));
    ShareGroupConfig {
        size_max: number(settings, keys::GROUP_SHARE_MAX_SIZE),
        session_timeout_ms: number(settings, keys::GROUP_SHARE_SESSION_TIMEOUT_MS),
        session_timeout_bounds_ms: bounds(
            keys::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS,
        ),
        heartbeat_interval_ms: number(settings, keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS),
        heartbeat_interval_bounds_ms: bounds(
            keys::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS,
        ),
        assignment_interval_ms: number(settings, keys::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS),
        assignment_interval_bounds_ms: bounds(
            keys::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS,
        ),
        state_change_timeout_ms: number(settings, keys::GROUP_SHARE_INITIALIZE_RETRY_INTERVAL_MS),
    }
}

fn streams_groups(settings: &ServerSettings) -> StreamsConfig {
    let bounds = |min, max| (number(settings, min), number(settings, max));
    StreamsConfig {
        defaults: StreamsSettings {
            session_timeout_ms: number(settings, keys::GROUP_STREAMS_SESSION_TIMEOUT_MS),
            heartbeat_interval_ms: number(settings, keys::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS),
            assignment_interval_ms: number(settings, keys::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS),
            initial_rebalance_delay_ms: number(settings, keys::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS),
            task_offset_interval_ms: number(settings, keys::GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS),
            standby_replicas: number(settings, keys::GROUP_STREAMS_NUM_STANDBY_REPLICAS),
            acceptable_recovery_lag: settings.get(keys::GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG),
            required_tags: settings.get(keys::GROUP_STREAMS_RACK_AWARE_ASSIGNMENT_TAGS),
        },
        size_max: number(settings, keys::GROUP_STREAMS_MAX_SIZE),
        session_timeout_bounds_ms: bounds(
            keys::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS,
        ),
        heartbeat_interval_bounds_ms: bounds(
            keys::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS,
        ),
        assignment_interval_bounds_ms: bounds(
            keys::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS,
        ),
        task_offset_interval_min_ms: number(settings, keys::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS),
        standby_replicas_max: number(settings, keys::GROUP_STREAMS_MAX_STANDBY_REPLICAS),
    }
}

fn transactions(settings: &ServerSettings) -> TransactionCoordinatorConfig {
    let transactions = TransactionConfig {
        timeout_max_ms: number(settings, keys::TRANSACTION_MAX_TIMEOUT_MS),
        id_expiration_ms: settings.get(keys::TRANSACTIONAL_ID_EXPIRATION_MS),
        expiration_interval_ms: settings
            .get(keys::TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS),
    };
    let topic = InternalTopicConfig {
        partitions: number(settings, keys::TRANSACTION_STATE_LOG_NUM_PARTITIONS),
        replication_factor: number(settings, keys::TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
        segment_bytes: number(settings, keys::TRANSACTION_STATE_LOG_SEGMENT_BYTES),
        min_insync_replicas: Some(number(settings, keys::TRANSACTION_STATE_LOG_MIN_ISR)),
        ..TransactionCoordinatorConfig::default().topic
    };
    TransactionCoordinatorConfig { transactions, topic }
}

fn share_state(settings: &ServerSettings) -> ShareCoordinatorConfig {
    let millis = |key| Duration::from_millis(settings.unsigned(key));
    let state = StateConfig {
        updates_per_snapshot: number(settings, keys::SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT),
        snapshot_interval_ms: settings.get(keys::SHARE_COORDINATOR_COLD_PARTITION_SNAPSHOT_INTERVAL_MS),
    };
    let topic = InternalTopicConfig {
        partitions: number(settings, keys::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS),
        replication_factor: number(settings, keys::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR),
        segment_bytes: number(settings, keys::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES),
        min_insync_replicas: Some(number(settings, keys::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR)),
        ..ShareCoordinatorConfig::default().topic
    };
    ShareCoordinatorConfig {
        state,
        topic,
        write_timeout: millis(keys::SHARE_COORDINATOR_WRITE_TIMEOUT_MS),
        prune_interval: millis(keys::SHARE_COORDINATOR_STATE_TOPIC_PRUNE_INTERVAL_MS),
    }
}

fn control(settings: &ServerSettings) -> ControlConfig {
    let session_timeout_ms: u32 = number(settings, keys::BROKER_SESSION_TIMEOUT_MS);
    // As in Kafka, a configured timeout is exact. It adapts only if its maximum is configured too.
    let is_exact = settings.given(keys::BROKER_SESSION_TIMEOUT_MS).is_some()
        && settings.given(keys::KLAMM_BROKER_SESSION_TIMEOUT_MAX_MS).is_none();
    let session_timeout_max_ms = if is_exact {
        session_timeout_ms
    } else {
        number(settings, keys::KLAMM_BROKER_SESSION_TIMEOUT_MAX_MS)
    };
    let if_set = |key: Key<i64>| settings.given(key).map(|_| number(settings, key));
    ControlConfig {
        num_partitions: number(settings, keys::NUM_PARTITIONS),
        default_replication_factor: if_set(keys::DEFAULT_REPLICATION_FACTOR),
        min_insync_replicas: if_set(keys::MIN_INSYNC_REPLICAS),
        unclean_leader_election_enable: settings.get(keys::UNCLEAN_LEADER_ELECTION_ENABLE),
        write_caching: settings.get(keys::KLAMM_WRITE_CACHING),
        delete_topic_enable: settings.get(keys::DELETE_TOPIC_ENABLE),
        session_timeout_ms,
        session_timeout_max_ms,
        heartbeat_interval_ms: number(settings, keys::BROKER_HEARTBEAT_INTERVAL_MS),
        silence_timeout_ms: silence_timeout_ms(settings),
        rebalance_settle_ms: number(settings, keys::KLAMM_LEADER_REBALANCE_SETTLE_MS),
        rebalance_moves_per_second: number(settings, keys::KLAMM_LEADER_REBALANCE_MOVES_PER_SECOND),
        planner_enable: settings
            .given(keys::KLAMM_PLANNER_ENABLE)
            .map(|_| settings.get(keys::KLAMM_PLANNER_ENABLE)),
        planner_settle_ms: number(settings, keys::KLAMM_PLANNER_SETTLE_MS),
        planner_rebuild_after_ms: number(settings, keys::KLAMM_PLANNER_REBUILD_AFTER_MS),
        move_bytes_per_second: settings.unsigned(keys::KLAMM_PLANNER_MOVE_BYTES_PER_SECOND),
        ..ControlConfig::default()
    }
}

/// The lowest silence timeout. A shorter one would leave no room between two pings.
const SILENCE_TIMEOUT_LEAST_MS: u32 = 500;

/// The time after which a silent broker counts as dead, or `None` if that is turned off. It is also off if
/// only the session timeout is set, since the operator has then chosen how long silence is tolerated.
fn silence_timeout_ms(settings: &ServerSettings) -> Option<u32> {
    const SILENCE: Key<i64> = keys::KLAMM_BROKER_SILENCE_TIMEOUT_MS;
    if settings.given(SILENCE).is_none() && settings.given(keys::BROKER_SESSION_TIMEOUT_MS).is_some() {
        return None;
    }
    let millis: u32 = number(settings, SILENCE);
    (millis > 0).then(|| millis.max(SILENCE_TIMEOUT_LEAST_MS))
}

/// The lowest hang timeout. Disks are sampled twelve times within that timeout.
const HANG_TIMEOUT_LEAST_MS: u32 = 120;

/// The settings of the broker of a node.
pub(crate) fn broker(
    config: &NodeConfig,
    memory: MemoryBudget,
    cluster_id: &str,
    open_files_max: usize,
) -> BrokerConfig {
    let settings = &config.settings;
    let stated = |key| Some(settings.unsigned(key)).filter(|value| *value > 0);
    BrokerConfig {
        properties: settings.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        replica_lag_time_max_ms: settings.get(keys::REPLICA_LAG_TIME_MAX_MS),
        // This is page cache. Linux starts to write it back by itself at a tenth of the memory.
        disk_backlog_bytes: (memory.bytes / 12 / config.log_dirs.len().max(1) as u64)
            .clamp(16 << 20, 2 << 30),
        disk_rating: Rating {
            bytes_per_second: stated(keys::KLAMM_DISK_BYTES_PER_SECOND),
            iops: stated(keys::KLAMM_DISK_IOPS),
        },
        disk_hang_timeout_ms: Some(number::<u32>(settings, keys::KLAMM_DISK_HANG_TIMEOUT_MS))
            .filter(|millis| *millis > 0)
            .map(|millis| millis.max(HANG_TIMEOUT_LEAST_MS)),
        recovery_threads_per_dir: number(settings, keys::NUM_RECOVERY_THREADS_PER_DATA_DIR),
        open_files_max,
        replication_buffer_bytes: Some(memory.share_len(MemoryShare::Replication)),
        request_bytes_max: number(settings, keys::SOCKET_REQUEST_MAX_BYTES),
        batch_bytes_max: memory.largest_message().max(number(settings, keys::SOCKET_REQUEST_MAX_BYTES)),
        journal_memory_bytes: memory.share(MemoryShare::JournalReplay),
        retention_interval_ms: settings.get(keys::LOG_RETENTION_CHECK_INTERVAL_MS),
        checkpoint_interval_ms: settings.get(keys::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS),
        high_watermark_interval_ms: settings.get(keys::REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS),
        ..BrokerConfig::new(config.node_id, cluster_id, config.log_dirs.clone())
    }
}

/// How long a broker tries to register before it gives up.
pub(crate) fn registration_timeout(settings: &ServerSettings) -> Duration {
    Duration::from_millis(settings.unsigned(keys::INITIAL_BROKER_REGISTRATION_TIMEOUT_MS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::sources::Sources;

    fn load(settings: &[&str]) -> LoadedSettings {
        let overrides = settings.iter().map(|text| (*text).to_owned()).collect();
        Sources { overrides, ..Sources::default() }.load().unwrap()
    }

    fn noticed(settings: &[&str]) -> Vec<String> {
        let derived = DerivedSettings::new(&load(settings)).unwrap();
        derived.notices.into_iter().map(|(_, notice)| notice.name).collect()
    }

    #[test]
    fn an_adjusted_value_is_reported() {
        assert!(noticed(&[]).is_empty());
        for (name, bounded, free) in [
            ("controller.quorum.election.timeout.ms", "99", "100"),
            ("log.retention.check.interval.ms", "999", "1000"),
            ("log.flush.offset.checkpoint.interval.ms", "0", "1000"),
            ("replica.high.watermark.checkpoint.interval.ms", "500", "1000"),
            ("queued.max.request.bytes", "-1", "8000000000"),
        ] {
            assert_eq!(noticed(&[&format!("{name}={bounded}")]), [name]);
            assert!(noticed(&[&format!("{name}={free}")]).is_empty(), "{name}={free}");
        }
    }

    #[test]
    fn defaults_of_topics_that_cannot_be_read_stop_the_start() {
        for (settings, part) in [
            (&["log.cleanup.policy=compact,,delete"][..], "log.cleanup.policy cannot be"),
            (
                &["log.cleaner.min.compaction.lag.ms=2", "log.cleaner.max.compaction.lag.ms=1"],
                "--override: log.cleaner.min.compaction.lag.ms is 2, above",
            ),
        ] {
            let error = DerivedSettings::new(&load(settings)).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn limits_of_the_socket_server_are_reported_by_the_names_of_their_settings() {
        let error = DerivedSettings::new(&load(&["queued.max.request.bytes=1000"])).unwrap_err().to_string();
        assert!(
            error.starts_with("--override: queued.max.request.bytes is 1000, it must be from "),
            "{error}"
        );
    }

    #[test]
    fn the_limits_of_clients_follow_the_memory_budget_and_the_given_settings() {
        let server = |bytes, given: &[&str]| socket_server(&load(given).settings, MemoryBudget { bytes });
        let large = server(8 << 30, &["socket.receive.buffer.bytes=-1"]);
        for (budget, expected) in [(256, [31, 32]), (1_024, [106, 533]), (4_096, [234, 1_173])] {
            let config = server(budget << 20, &["socket.request.max.bytes=33554432"]);
            assert_eq!([config.ordinary_request_bytes() >> 20, config.large_request_bytes() >> 20], expected);
        }
        assert_eq!((large.send_buffer_bytes, large.receive_buffer_bytes), (None, None));
        let small = server(128 << 20, &["socket.send.buffer.bytes=102400", "klamm.worker.threads=7"]);
        assert_eq!(small.ordinary_request_bytes(), 8 << 20);
        assert_eq!((small.send_buffer_bytes, small.threads), (Some(102_400), 7));
        assert_eq!(server(64 << 20, &[]).validate(), Ok(()));
    }

    #[test]
    fn what_is_never_in_kafka_is_never_here() {
        let derived = DerivedSettings::new(&load(&["connections.max.idle.ms=-1"])).unwrap();
        assert_eq!(derived.socket_server.connections_idle_max_ms, i64::MAX.unsigned_abs());
        let derived = DerivedSettings::new(&load(&["queued.max.request.bytes=0"])).unwrap();
        assert_eq!(derived.socket_server, DerivedSettings::new(&load(&[])).unwrap().socket_server);
        let derived = DerivedSettings::new(&load(&["broker.session.timeout.ms=20000"])).unwrap();
        assert_eq!(derived.control.session_timeout_max_ms, 20_000);
    }

    #[test]
    fn a_chosen_session_timeout_is_not_cut_short_unless_that_is_chosen_too() {
        let silence = |given: &[&str]| DerivedSettings::new(&load(given)).unwrap().control.silence_timeout_ms;
        assert_eq!(silence(&[]), Some(600));
        assert_eq!(silence(&["broker.session.timeout.ms=9000"]), None);
        let both = ["broker.session.timeout.ms=9000", "klamm.broker.silence.timeout.ms=2000"];
        assert_eq!(silence(&both), Some(2_000));
        assert_eq!(silence(&["klamm.broker.silence.timeout.ms=0"]), None);
        assert_eq!(silence(&["klamm.broker.silence.timeout.ms=1"]), Some(500));
    }
}
