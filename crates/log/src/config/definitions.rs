//! The table of topic settings, with the code that parses, checks and prints their values.

use klamm_record::{Codec, TimestampType};
use klamm_types::{BrokerId, PartitionId};

use super::{CleanupPolicy, LogConfig, SubjectStrategy, ThrottledReplicas};

/// The type of a setting in DescribeConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigKind {
    /// `true` or `false`.
    Boolean,
    /// 32 bits, signed.
    Int,
    /// 64 bits, signed.
    Long,
    /// A floating-point number of 64 bits.
    Double,
    String,
    /// Texts with commas between them.
    List,
}

/// A broker property that gives a topic setting its default.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerSynonym {
    pub name: &'static str,
    /// Its unit relative to the setting's: 1, or the milliseconds in a minute or an hour.
    pub millis: i64,
}

/// One topic setting.
#[derive(Debug)]
pub struct TopicConfigDef {
    /// Its name in Kafka.
    pub name: &'static str,
    /// Its default where no broker property gives another, as text.
    pub default: &'static str,
    /// The broker properties with its default, in order of precedence. Empty if there is none.
    pub broker_synonyms: &'static [BrokerSynonym],
    pub doc: &'static str,
    slot: Slot,
}

/// Why a value is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ValueError {
    Invalid,
}

/// How the text of a setting is read, and where its value is kept.
#[derive(Debug)]
enum Slot {
    Flag {
        get: fn(&LogConfig) -> bool,
        set: fn(&mut LogConfig, bool),
    },
    Number {
        kind: ConfigKind,
        least: i64,
        most: i64,
        get: fn(&LogConfig) -> i64,
        set: fn(&mut LogConfig, i64),
    },
    GzipLevel,
    DirtyRatio,
    Cleanup,
    CompressionType,
    TimestampKind,
    Strategy {
        get: fn(&LogConfig) -> SubjectStrategy,
        set: fn(&mut LogConfig, SubjectStrategy),
    },
    Throttle {
        get: fn(&LogConfig) -> &ThrottledReplicas,
        set: fn(&mut LogConfig, ThrottledReplicas),
    },
}

const CODECS: [(&str, Option<Codec>); 6] = [
    ("uncompressed", Some(Codec::None)),
    ("zstd", Some(Codec::Zstd)),
    ("lz4", Some(Codec::Lz4)),
    ("snappy", Some(Codec::Snappy)),
    ("gzip", Some(Codec::Gzip)),
    ("producer", None),
];
const TIMESTAMP_TYPES: [(&str, TimestampType); 2] =
    [("CreateTime", TimestampType::CreateTime), ("LogAppendTime", TimestampType::LogAppendTime)];
const STRATEGIES: [(&str, SubjectStrategy); 3] = [
    ("io.confluent.kafka.serializers.subject.TopicNameStrategy", SubjectStrategy::Topic),
    ("io.confluent.kafka.serializers.subject.RecordNameStrategy", SubjectStrategy::Record),
    ("io.confluent.kafka.serializers.subject.TopicRecordNameStrategy", SubjectStrategy::TopicRecord),
];

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 3_600_000;
const INT_MAX: i64 = i32::MAX as i64;

impl TopicConfigDef {
    /// The setting of this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        definitions().iter().find(|def| def.name == name)
    }

    pub fn kind(&self) -> ConfigKind {
        match self.slot {
            Slot::Flag { .. } => ConfigKind::Boolean,
            Slot::Number { kind, .. } => kind,
            Slot::GzipLevel => ConfigKind::Int,
            Slot::DirtyRatio => ConfigKind::Double,
            Slot::CompressionType | Slot::TimestampKind | Slot::Strategy { .. } => ConfigKind::String,
            Slot::Cleanup | Slot::Throttle { .. } => ConfigKind::List,
        }
    }

    /// The allowed values, as the end of a sentence "must be ...".
    pub fn allowed(&self) -> String {
        match self.slot {
            Slot::Flag { .. } => "true or false".to_owned(),
            Slot::Number { kind, least, most, .. } => range_text(kind, least, most),
            Slot::GzipLevel => "an integer from 1 to 9, or -1".to_owned(),
            Slot::DirtyRatio => "a number from 0 to 1".to_owned(),
            Slot::Cleanup => "a list of compact and delete, or empty".to_owned(),
            Slot::CompressionType => format!("one of {}", CODECS.map(|(name, _)| name).join(", ")),
            Slot::TimestampKind => format!("one of {}", TIMESTAMP_TYPES.map(|(name, _)| name).join(", ")),
            Slot::Strategy { .. } => format!("one of {}", STRATEGIES.map(|(name, _)| name).join(", ")),
            Slot::Throttle { .. } => "a list of partition:broker pairs, or *".to_owned(),
        }
    }

    /// Its value in `config`, as text.
    pub fn value_in(&self, config: &LogConfig) -> String {
        match &self.slot {
            Slot::Flag { get, .. } => get(config).to_string(),
            Slot::Number { get, .. } => get(config).to_string(),
            Slot::GzipLevel => config.gzip_level.to_string(),
            Slot::DirtyRatio => config.min_cleanable_dirty_ratio.to_string(),
            Slot::Cleanup => config.cleanup_policy.to_string(),
            Slot::CompressionType => name_of(&CODECS, config.compression_type),
            Slot::TimestampKind => name_of(&TIMESTAMP_TYPES, config.message_timestamp_type),
            Slot::Strategy { get, .. } => name_of(&STRATEGIES, get(config)),
            Slot::Throttle { get, .. } => get(config).to_string(),
        }
    }

    /// Sets its value in `config`.
    pub(super) fn set(&self, config: &mut LogConfig, text: &str) -> Result<(), ValueError> {
        self.set_scaled(config, text, 1)
    }

    /// Sets its value in `config` from a value in units of `scale`.
    pub(super) fn set_scaled(
        &self,
        config: &mut LogConfig,
        text: &str,
        scale: i64,
    ) -> Result<(), ValueError> {
        let text = text.trim();
        match &self.slot {
            Slot::Flag { set, .. } => set(config, flag(text)?),
            Slot::Number { kind, least, most, set, .. } => {
                let number = scaled(integer(*kind, text)?, scale);
                set(config, within(number, *least, *most)?);
            }
            Slot::GzipLevel => {
                let level = integer(ConfigKind::Int, text)?;
                config.gzip_level = if level == -1 { -1 } else { within(level, 1, 9)? as i32 };
            }
            Slot::DirtyRatio => {
                let ratio = text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
                config.min_cleanable_dirty_ratio = ratio.ok_or(ValueError::Invalid)?;
            }
            Slot::Cleanup => config.cleanup_policy = cleanup_policy(text)?,
            Slot::CompressionType => config.compression_type = choice(&CODECS, text)?,
            Slot::TimestampKind => config.message_timestamp_type = choice(&TIMESTAMP_TYPES, text)?,
            Slot::Strategy { set, .. } => set(config, choice(&STRATEGIES, text)?),
            Slot::Throttle { set, .. } => set(config, throttled_replicas(text)?),
        }
        Ok(())
    }
}

fn range_text(kind: ConfigKind, least: i64, most: i64) -> String {
    match (kind, least, most) {
        (ConfigKind::Int, _, INT_MAX) => format!("an integer of 32 bits, at least {least}"),
        (_, i64::MIN, i64::MAX) => "an integer of 64 bits".to_owned(),
        (_, _, i64::MAX) => format!("an integer of 64 bits, at least {least}"),
        _ => format!("an integer from {least} to {most}"),
    }
}

fn name_of<T: PartialEq>(names: &[(&str, T)], value: T) -> String {
    names.iter().find(|(_, named)| *named == value).map(|(name, _)| (*name).to_owned()).unwrap_or_default()
}

fn choice<T: Copy>(names: &[(&str, T)], text: &str) -> Result<T, ValueError> {
    names.iter().find(|(name, _)| *name == text).map(|(_, value)| *value).ok_or(ValueError::Invalid)
}

fn flag(text: &str) -> Result<bool, ValueError> {
    match text {
        _ if text.eq_ignore_ascii_case("true") => Ok(true),
        _ if text.eq_ignore_ascii_case("false") => Ok(false),
        _ => Err(ValueError::Invalid),
    }
}

fn integer(kind: ConfigKind, text: &str) -> Result<i64, ValueError> {
    let parsed = if kind == ConfigKind::Int { text.parse::<i32>().map(i64::from) } else { text.parse() };
    parsed.map_err(|_| ValueError::Invalid)
}

fn within(number: i64, least: i64, most: i64) -> Result<i64, ValueError> {
    if (least..=most).contains(&number) { Ok(number) } else { Err(ValueError::Invalid) }
}

/// A number of minutes or hours in milliseconds; any negative one is -1, "no limit", as in Kafka.
fn scaled(number: i64, scale: i64) -> i64 {
    if scale > 1 && number < 0 { -1 } else { number.saturating_mul(scale) }
}

/// The items of a list. Empty items are invalid; an empty text is the empty list.
fn list(text: &str) -> Result<Vec<&str>, ValueError> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let part = |part: &'_ str| !part.trim().is_empty();
    if text.split(',').all(part) {
        Ok(text.split(',').map(str::trim).collect())
    } else {
        Err(ValueError::Invalid)
    }
}

fn cleanup_policy(text: &str) -> Result<CleanupPolicy, ValueError> {
    let mut policy = CleanupPolicy { delete: false, compact: false };
    for part in list(text)? {
        match part {
            "delete" => policy.delete = true,
            "compact" => policy.compact = true,
            _ => return Err(ValueError::Invalid),
        }
    }
    Ok(policy)
}

fn throttled_replicas(text: &str) -> Result<ThrottledReplicas, ValueError> {
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        text.parse::<i32>().ok().filter(|_| digits)
    };
    let replica = |part: &str| {
        let (partition, broker) = part.split_once(':')?;
        Some((PartitionId(number(partition)?), BrokerId(number(broker)?)))
    };
    // Empty items between commas are ignored, as in Kafka.
    let parts: Vec<&str> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    match parts.as_slice() {
        [] => Ok(ThrottledReplicas::None),
        ["*"] => Ok(ThrottledReplicas::All),
        parts => {
            let replicas: Option<Vec<_>> = parts.iter().map(|part| replica(part)).collect();
            Ok(ThrottledReplicas::Some(replicas.ok_or(ValueError::Invalid)?.into()))
        }
    }
}

macro_rules! number {
    ($kind:ident, $field:ident: $int:ty, $least:expr, $most:expr) => {
        Slot::Number {
            kind: ConfigKind::$kind,
            least: $least,
            most: $most,
            get: |config| i64::from(config.$field),
            set: |config, number| config.$field = number as $int,
        }
    };
}

macro_rules! int {
    ($field:ident, $least:expr) => {
        number!(Int, $field: u32, $least, INT_MAX)
    };
}

macro_rules! long {
    ($field:ident, $least:expr) => {
        number!(Long, $field: i64, $least, i64::MAX)
    };
}

macro_rules! flag {
    ($field:ident) => {
        Slot::Flag { get: |config| config.$field, set: |config, flag| config.$field = flag }
    };
}

macro_rules! remote {
    ($field:ident) => {
        Slot::Flag { get: |config| config.remote.$field, set: |config, flag| config.remote.$field = flag }
    };
    ($field:ident, $least:expr) => {
        Slot::Number {
            kind: ConfigKind::Long,
            least: $least,
            most: i64::MAX,
            get: |config| config.remote.$field,
            set: |config, number| config.remote.$field = number,
        }
    };
}

macro_rules! schemas {
    ($slot:ident, $field:ident) => {
        Slot::$slot {
            get: |config| config.schemas.$field,
            set: |config, value| config.schemas.$field = value,
        }
    };
}

macro_rules! throttle {
    ($field:ident) => {
        Slot::Throttle { get: |config| &config.$field, set: |config, replicas| config.$field = replicas }
    };
}

macro_rules! table {
    ($($name:literal $default:literal $(<- $($broker:literal $(* $millis:ident)?),+)? ; $slot:expr ; $doc:literal)+) => {
        &[$(TopicConfigDef {
            name: $name,
            default: $default,
            broker_synonyms: &[$($(BrokerSynonym { name: $broker, millis: 1 $(* $millis)? }),+)?],
            doc: $doc,
            slot: $slot,
        }),+]
    };
}

/// All topic settings, sorted by name: those of Kafka 4.4, those for schema validation, and `write.caching`.
pub fn definitions() -> &'static [TopicConfigDef] {
    DEFINITIONS
}

/// Each entry has the name and the default, the broker properties after `<-`, the `Slot` (type, bounds and
/// field of `LogConfig`), and the description.
static DEFINITIONS: &[TopicConfigDef] = table! {
    "cleanup.policy" "delete" <- "log.cleanup.policy"; Slot::Cleanup;
    "How old records are removed: delete removes segments that exceed the retention limits, compact keeps the newest \
     record of each key. An empty list keeps all records."

    "compression.gzip.level" "-1" <- "compression.gzip.level"; Slot::GzipLevel;
    "Compression level if compression.type is gzip; -1 is the default level of gzip."

    "compression.lz4.level" "9" <- "compression.lz4.level"; number!(Int, lz4_level: i32, 1, 17);
    "Compression level if compression.type is lz4."

    "compression.type" "producer" <- "compression.type"; Slot::CompressionType;
    "Codec of the stored batches. With producer, batches keep the codec that the producer used."

    "compression.zstd.level" "3" <- "compression.zstd.level"; number!(Int, zstd_level: i32, -131_072, 22);
    "Compression level if compression.type is zstd."

    "confluent.key.schema.validation" "false"; schemas!(Flag, validates_keys);
    "Whether a batch is refused unless each key is null or has the id of a schema that is registered \
     under its subject."

    "confluent.key.subject.name.strategy" "io.confluent.kafka.serializers.subject.TopicNameStrategy";
    schemas!(Strategy, key_strategy);
    "Subject under which the schema of a key must be registered: TOPIC-key, the full name of its record \
     type, or TOPIC-NAME."

    "confluent.value.schema.validation" "false"; schemas!(Flag, validates_values);
    "Whether a batch is refused unless each value is null or has the id of a schema that is registered \
     under its subject."

    "confluent.value.subject.name.strategy" "io.confluent.kafka.serializers.subject.TopicNameStrategy";
    schemas!(Strategy, value_strategy);
    "Subject under which the schema of a value must be registered: TOPIC-value, the full name of its \
     record type, or TOPIC-NAME."

    "delete.retention.ms" "86400000" <- "log.cleaner.delete.retention.ms"; long!(delete_retention_ms, 0);
    "Milliseconds for which a compacted topic keeps tombstones, so that consumers that read from the start see them."

    "errors.deadletterqueue.group.enable" "false"; flag!(accepts_dead_letters);
    "Whether share groups may use this topic as their dead-letter topic."

    "file.delete.delay.ms" "60000" <- "log.segment.delete.delay.ms"; long!(file_delete_delay_ms, 0);
    "Milliseconds between the deletion of a segment and the removal of its files."

    "flush.messages" "9223372036854775807" <- "log.flush.interval.messages";
    Slot::Number {
        kind: ConfigKind::Long,
        least: 1,
        most: i64::MAX,
        get: |config| i64::try_from(config.flush_messages).unwrap_or(i64::MAX),
        set: |config, number| config.flush_messages = number.unsigned_abs(),
    };
    "Number of unflushed records of a partition that triggers a flush. Relevant only if write.caching is on."

    "flush.ms" "9223372036854775807" <- "log.flush.interval.ms", "log.flush.scheduler.interval.ms";
    long!(flush_ms, 0);
    "Milliseconds after which an unflushed record triggers a flush. Relevant only if write.caching is on."

    "follower.replication.throttled.replicas" ""; throttle!(follower_throttled_replicas);
    "Replicas whose fetches count against the follower's replication quota: partition:broker pairs, or * for all."

    "index.interval.bytes" "4096" <- "log.index.interval.bytes"; int!(index_interval_bytes, 0);
    "Distance in the log between two entries of the offset index, in bytes."

    "klamm.value.schema.decoding" "false"; schemas!(Flag, decodes_values);
    "Whether each value must also decode with its schema. This includes the check of \
     confluent.value.schema.validation."

    "leader.replication.throttled.replicas" ""; throttle!(leader_throttled_replicas);
    "Replicas whose fetches count against the leader's replication quota: partition:broker pairs, or * for all."

    "local.retention.bytes" "-2" <- "log.local.retention.bytes"; remote!(local_retention_bytes, -2);
    "Size of a partition that is kept on local disks, in bytes; -2 means the value of retention.bytes."

    "local.retention.ms" "-2" <- "log.local.retention.ms"; remote!(local_retention_ms, -2);
    "Milliseconds for which segments are kept on local disks; -2 means the value of retention.ms."

    "max.compaction.lag.ms" "9223372036854775807" <- "log.cleaner.max.compaction.lag.ms";
    long!(max_compaction_lag_ms, 1);
    "Milliseconds after which a record becomes eligible for compaction, even if little of the log is dirty."

    "max.decompressed.message.bytes" "2147483639" <- "max.decompressed.message.bytes";
    number!(Int, max_decompressed_message_bytes: u32, 1, 2_147_483_639);
    "Maximum size of a single record in a compressed batch after decompression, in bytes."

    "max.message.bytes" "1048588" <- "message.max.bytes"; int!(max_message_bytes, 0);
    "Maximum size of a batch that a producer may append, in bytes, with its header and after compression."

    "message.timestamp.after.max.ms" "3600000" <- "log.message.timestamp.after.max.ms";
    long!(message_timestamp_after_max_ms, 0);
    "Milliseconds by which the timestamp of a record may be ahead of the broker's clock."

    "message.timestamp.before.max.ms" "9223372036854775807" <- "log.message.timestamp.before.max.ms";
    long!(message_timestamp_before_max_ms, 0);
    "Milliseconds by which the timestamp of a record may be behind the broker's clock."

    "message.timestamp.type" "CreateTime" <- "log.message.timestamp.type"; Slot::TimestampKind;
    "Timestamp of the stored records: CreateTime is the one that the producer set, LogAppendTime the time of the \
     append."

    "min.cleanable.dirty.ratio" "0.5" <- "log.cleaner.min.cleanable.ratio"; Slot::DirtyRatio;
    "Fraction of the log that must be dirty before it is compacted."

    "min.compaction.lag.ms" "0" <- "log.cleaner.min.compaction.lag.ms"; long!(min_compaction_lag_ms, 0);
    "Minimum age at which a record may be compacted, in milliseconds."

    "min.insync.replicas" "1" <- "min.insync.replicas"; int!(min_insync_replicas, 1);
    "Minimum size of the ISR, including the leader, for writes with acks=all. Such writes are rejected if the ISR is \
     smaller."

    "preallocate" "false" <- "log.preallocate"; flag!(preallocate);
    "Whether the file of a new segment is allocated at its full size."

    "remote.copy.lag.bytes" "-1" <- "log.remote.copy.lag.bytes"; remote!(copy_lag_bytes, -1);
    "Size of the newer records after which a segment is copied to remote storage, in bytes; -1 means the value of \
     local.retention.bytes."

    "remote.copy.lag.ms" "0" <- "log.remote.copy.lag.ms"; remote!(copy_lag_ms, -1);
    "Age at which a segment is copied to remote storage, in milliseconds; -1 means the value of local.retention.ms."

    "remote.log.copy.disable" "false"; remote!(copy_disable);
    "Whether copying the topic's segments to remote storage is turned off."

    "remote.log.delete.on.disable" "false"; remote!(delete_on_disable);
    "Whether the topic's remote segments are deleted when remote storage is disabled for it."

    "remote.storage.enable" "false"; remote!(storage_enable);
    "Whether the topic's older segments are copied to remote storage."

    "retention.bytes" "-1" <- "log.retention.bytes";
    Slot::Number {
        kind: ConfigKind::Long,
        least: i64::MIN,
        most: i64::MAX,
        get: |config| config.retention_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)),
        set: |config, number| config.retention_bytes = u64::try_from(number).ok(),
    };
    "Size of a partition above which its oldest segments are deleted, in bytes; a negative value means no limit."

    "retention.ms" "604800000" <- "log.retention.ms", "log.retention.minutes" * MINUTE_MS,
        "log.retention.hours" * HOUR_MS;
    Slot::Number {
        kind: ConfigKind::Long,
        least: -1,
        most: i64::MAX,
        get: |config| config.retention_ms.unwrap_or(-1),
        set: |config, number| config.retention_ms = (number >= 0).then_some(number),
    };
    "Milliseconds after its newest record at which a segment is deleted; -1 means never."

    "segment.bytes" "1073741824" <- "log.segment.bytes"; int!(segment_bytes, 1 << 20);
    "Maximum size of a segment, in bytes."

    "segment.index.bytes" "10485760" <- "log.index.size.max.bytes"; int!(segment_index_bytes, 4);
    "Maximum size of an index file, in bytes. A segment is rolled when one of its indexes is full."

    "segment.jitter.ms" "0" <- "log.roll.jitter.ms", "log.roll.jitter.hours" * HOUR_MS;
    long!(segment_jitter_ms, 0);
    "Maximum random time by which a segment is rolled before segment.ms, in milliseconds, so that partitions do not \
     all roll at once."

    "segment.ms" "604800000" <- "log.roll.ms", "log.roll.hours" * HOUR_MS; long!(segment_ms, 1);
    "Age at which a segment is rolled even if it is not full, in milliseconds, so that retention can delete it."

    "unclean.leader.election.enable" "false" <- "unclean.leader.election.enable"; flag!(unclean_leader_election);
    "Whether a replica outside the ISR may become leader when no other replica is available. Acknowledged records \
     may be lost."

    "write.caching" "false" <- "klamm.write.caching"; flag!(write_caching);
    "Whether records are acknowledged from the page cache, before they are flushed to disk. This is faster, but \
     acknowledged records may be lost if all replicas lose power. Kafka has no such setting and always works this \
     way."
};
