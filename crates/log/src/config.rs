//! The settings of a topic with Kafka's names (version 4.4), typed and validated.
//!
//! [`Table::Topic`] defines and parses every setting. A [`LogConfig`] has the effective values for a partition.
//! The broker derives it from its own properties and the topic's overrides, and shares it between partitions in
//! an `Arc`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use klamm_config::{Synonym, Table, Value, ValueError, parse_topic_default, topic_synonyms};
use klamm_record::{Codec, Compression, TimestampType};
use klamm_types::{BrokerId, MIRROR_SOURCE, MIRROR_STATE, MirrorState, PartitionId, RECOVERY_SOURCE};

mod fields;
mod mirror;
mod remote;
mod schemas;

pub use mirror::MirrorConfig;
pub use remote::{RemoteConfig, RemoteConflict};
pub use schemas::{SchemaChecks, SubjectStrategy};

/// The settings of one topic. [`Default`] gives Kafka's defaults.
///
/// Durations are in milliseconds, sizes in bytes. `i64::MAX` as a duration means "never".
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `cleanup.policy`: what happens to old records.
    pub cleanup_policy: CleanupPolicy,
    /// `compression.type`: the codec that batches are stored in; `None` keeps the producer's.
    pub compression_type: Option<Codec>,
    /// `compression.gzip.level`: 1..=9, or -1 for the library's choice.
    pub gzip_level: i32,
    /// `compression.lz4.level`: 1..=17.
    pub lz4_level: i32,
    /// `compression.zstd.level`: -131072..=22.
    pub zstd_level: i32,
    /// `delete.retention.ms`: how long a compacted topic keeps a tombstone, at least 0.
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`: how long a file that was taken out of a log stays on the disk, at least 0.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`: unflushed records of a partition that force a flush, at least 1.
    pub flush_messages: u64,
    /// `flush.ms`: age of the oldest unflushed record that forces a flush, at least 0.
    pub flush_ms: i64,
    /// `follower.replication.throttled.replicas`: where fetching by followers is throttled.
    pub follower_throttled_replicas: ThrottledReplicas,
    /// `index.interval.bytes`: bytes of the log between two index entries, at least 0.
    pub index_interval_bytes: u32,
    /// `leader.replication.throttled.replicas`: where serving followers is throttled.
    pub leader_throttled_replicas: ThrottledReplicas,
    /// `max.compaction.lag.ms`: age at which a record must have been considered for compaction, at least 1.
    pub max_compaction_lag_ms: i64,
    /// `max.decompressed.message.bytes`: the largest record in a compressed batch after decompression, at
    /// least 1.
    pub max_decompressed_message_bytes: u32,
    /// `max.message.bytes`: largest batch, its header included, that a producer may append.
    pub max_message_bytes: u32,
    /// `message.timestamp.after.max.ms`: how far past the broker's clock a record's time may be, at least 0.
    pub message_timestamp_after_max_ms: i64,
    /// `message.timestamp.before.max.ms`: how far before the broker's clock a record's time may be, at least
    /// 0.
    pub message_timestamp_before_max_ms: i64,
    /// `message.timestamp.type`: producer time or broker time.
    pub message_timestamp_type: TimestampType,
    /// `min.cleanable.dirty.ratio`: part of the log that must be uncompacted before compaction starts, 0 to
    /// 1.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: age below which a record is not compacted, at least 0.
    pub min_compaction_lag_ms: i64,
    /// `min.insync.replicas`: replicas that must have a record before `acks=all` is answered, at least 1.
    /// `None` if it depends on the number of replicas.
    pub min_insync_replicas: Option<u32>,
    /// `klamm.mirror.*`: whether the topic mirrors another cluster.
    pub mirror: MirrorConfig,
    /// `errors.deadletterqueue.group.enable`: share groups may write their dead letters to the topic.
    pub accepts_dead_letters: bool,
    /// `preallocate`: accepted for Kafka's tools, without effect.
    pub preallocate: bool,
    /// `remote.*` and `local.retention.*`: tiered storage.
    pub remote: RemoteConfig,
    /// `retention.bytes`: size above which the oldest segments of a partition go; `None` for no limit.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`: age at which segments go, at least 0; `None` for no limit.
    pub retention_ms: Option<i64>,
    /// `confluent.*` and `klamm.value.schema.decoding`: schema validation.
    pub schemas: SchemaChecks,
    /// `segment.bytes`: size at which a segment is rolled, at least 1 MiB if it comes from a setting.
    pub segment_bytes: u32,
    /// `segment.index.bytes`: largest size of an index file, at least 4.
    pub segment_index_bytes: u32,
    /// `segment.jitter.ms`: the maximum random time by which a segment is rolled early, at least 0.
    pub segment_jitter_ms: i64,
    /// `segment.ms`: age at which a segment is rolled, at least 1.
    pub segment_ms: i64,
    /// `unclean.leader.election.enable`: whether a replica that lacks acknowledged records may lead.
    pub unclean_leader_election: bool,
    /// `write.caching` (ours): acknowledge records that are in the page cache, as Kafka does, instead of on
    /// the disk.
    pub write_caching: bool,
}

/// How old records are removed; with neither, all are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanupPolicy {
    /// Segments past the retention limits are deleted.
    pub delete: bool,
    /// Only the newest record of each key is kept.
    pub compact: bool,
}

/// Replicas to which a replication quota applies.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum ThrottledReplicas {
    #[default]
    None,
    /// All of the topic (`*`).
    All,
    /// These replicas.
    Some(Arc<[(PartitionId, BrokerId)]>),
}

/// Settings that cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// There is no setting of this name.
    #[error("unknown topic setting {name}{}", did_you_mean(*nearest))]
    UnknownName {
        /// The name, cut to [`ValueError::TEXT_LEN_MAX`].
        name: String,
        /// The known name that looks most like it, if one does.
        nearest: Option<&'static str>,
    },
    /// The value is not of the setting's type, or out of its bounds.
    #[error("invalid value {value:?} for {name}: must be {allowed}")]
    InvalidValue {
        /// The topic setting, or the broker property that its default comes from.
        name: &'static str,
        /// The value, cut to [`ValueError::TEXT_LEN_MAX`].
        value: String,
        allowed: String,
    },
    /// The minimum compaction lag exceeds the maximum.
    #[error("min.compaction.lag.ms ({min_ms}) is greater than max.compaction.lag.ms ({max_ms})")]
    CompactionLags {
        /// `min.compaction.lag.ms`.
        min_ms: i64,
        /// `max.compaction.lag.ms`.
        max_ms: i64,
    },
}

fn did_you_mean(nearest: Option<&'static str>) -> String {
    nearest.map(|name| format!(", did you mean {name}?")).unwrap_or_default()
}

/// Kafka's hidden setting for its own tests, which may be smaller than `segment.bytes`, and wins over it.
const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";

impl ConfigError {
    fn unknown(name: &str) -> Self {
        let nearest = Table::Topic.nearest(name);
        Self::UnknownName { name: name.chars().take(ValueError::TEXT_LEN_MAX).collect(), nearest }
    }
}

impl From<ValueError> for ConfigError {
    fn from(ValueError { name, value, allowed }: ValueError) -> Self {
        Self::InvalidValue { name, value, allowed }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        static DEFAULTS: LazyLock<LogConfig> =
            LazyLock::new(|| fields::defaults().expect("each field has a default of its type in the table"));
        DEFAULTS.clone()
    }
}

impl LogConfig {
    /// Applies a topic's own settings to `base`. If a name occurs twice, the last value applies. Invalid
    /// values are left out, as are both compaction lags if they contradict each other. Also returns the
    /// errors; such values should have been rejected when they were set.
    pub fn from_overrides<'a>(
        base: &Self,
        overrides: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> (Self, Vec<ConfigError>) {
        let (mut config, mut errors) = (base.clone(), Vec::new());
        let mut internal_segment_bytes = None;
        for (name, text) in overrides {
            match (name, Table::Topic.find(name).map(|setting| setting.parse(text))) {
                (MIRROR_SOURCE | RECOVERY_SOURCE, _) => config.mirror.source = Some(text.into()),
                // An unknown state counts as `Stopping`, which is safe because it accepts no writes.
                (MIRROR_STATE, _) => {
                    config.mirror.state = Some(text.parse().unwrap_or(MirrorState::Stopping));
                }
                (INTERNAL_SEGMENT_BYTES, Some(Ok(value))) => {
                    let bytes = value.as_i64().and_then(|bytes| u32::try_from(bytes).ok());
                    internal_segment_bytes = bytes.filter(|bytes| *bytes > 0);
                }
                (_, Some(Ok(value))) => errors.extend(config.set(name, &value).err()),
                (_, Some(Err(error))) => errors.push(error.into()),
                (_, None) => errors.push(ConfigError::unknown(name)),
            }
        }
        config.segment_bytes = internal_segment_bytes.unwrap_or(config.segment_bytes);
        config.settle_lags(base, &mut errors);
        (config, errors)
    }

    /// Fails only if the table has a setting or a value for which there is no field.
    fn set(&mut self, name: &str, value: &Value) -> Result<(), ConfigError> {
        fields::set(self, name, value).ok_or_else(|| ConfigError::unknown(name))
    }

    /// If the lags contradict each other, use those of `base`.
    fn settle_lags(&mut self, base: &Self, errors: &mut Vec<ConfigError>) {
        if let Err(error) = self.validate() {
            errors.push(error);
            self.min_compaction_lag_ms = base.min_compaction_lag_ms;
            self.max_compaction_lag_ms = base.max_compaction_lag_ms;
        }
    }

    /// The defaults of a broker: of each setting, the first of its [`topic_synonyms`] that
    /// `properties` has, otherwise Kafka's default. Other properties are ignored.
    ///
    /// # Errors
    /// The first [`ConfigError`], with the broker's name for the setting.
    pub fn from_broker_properties(properties: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let (config, errors) = Self::from_kept_broker_properties(properties);
        errors.into_iter().next().map_or(Ok(config), Err)
    }

    /// Like [`from_broker_properties`](Self::from_broker_properties), for properties that are already in
    /// force: invalid ones are left out, as in [`from_overrides`](Self::from_overrides).
    pub fn from_kept_broker_properties(properties: &BTreeMap<String, String>) -> (Self, Vec<ConfigError>) {
        let (mut config, mut errors) = (Self::default(), Vec::new());
        for setting in Table::Topic.settings() {
            let given = |synonym: &Synonym| Some((*synonym, properties.get(synonym.name)?));
            let Some((synonym, text)) = topic_synonyms(setting.name).iter().find_map(given) else { continue };
            match parse_topic_default(setting, synonym, text) {
                Ok(value) => errors.extend(config.set(setting.name, &value).err()),
                Err(error) => errors.push(error.into()),
            }
        }
        config.settle_lags(&Self::default(), &mut errors);
        (config, errors)
    }

    /// The rules that involve more than one setting.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.min_compaction_lag_ms > self.max_compaction_lag_ms {
            let (min_ms, max_ms) = (self.min_compaction_lag_ms, self.max_compaction_lag_ms);
            return Err(ConfigError::CompactionLags { min_ms, max_ms });
        }
        Ok(())
    }

    /// The age in milliseconds at which a segment is rolled. In a compacted topic it is at most
    /// `max.compaction.lag.ms`, because the active segment is not compacted.
    pub fn segment_ms_max(&self) -> i64 {
        match self.cleanup_policy.compact {
            true => self.segment_ms.min(self.max_compaction_lag_ms),
            false => self.segment_ms,
        }
    }

    /// The codec and level for stored batches; `None` keeps the producer's compression.
    ///
    /// An invalid level, which is possible since the fields are public, means the codec's default.
    pub fn compression(&self) -> Option<Compression> {
        let codec = self.compression_type?;
        let level = match codec {
            Codec::Gzip => self.gzip_level,
            Codec::Lz4 => self.lz4_level,
            Codec::Zstd => self.zstd_level,
            Codec::None | Codec::Snappy => 0,
        };
        Some(Compression::new(codec, level).unwrap_or_else(|_| codec.into()))
    }
}

impl fmt::Display for CleanupPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.compact, self.delete) {
            (true, true) => "compact,delete",
            (true, false) => "compact",
            (false, true) => "delete",
            (false, false) => "",
        })
    }
}

impl fmt::Display for ThrottledReplicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::All => f.write_str("*"),
            Self::Some(replicas) => {
                for (i, (partition, broker)) in replicas.iter().enumerate() {
                    write!(f, "{}{partition}:{broker}", if i == 0 { "" } else { "," })?;
                }
                Ok(())
            }
        }
    }
}

#[cfg(test)]
#[path = "config/config_test.rs"]
mod tests;
