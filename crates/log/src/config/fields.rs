//! Says which field of [`LogConfig`] holds each setting. Types, ranges and defaults are in [`Table::Topic`].

use klamm_config::{Table, Value};
use klamm_record::{Codec, TimestampType};
use klamm_types::{BrokerId, PartitionId};

use super::{
    CleanupPolicy, LogConfig, MirrorConfig, RemoteConfig, SchemaChecks, SubjectStrategy, ThrottledReplicas,
};

macro_rules! fields {
    (
        { $($field:ident: $name:literal,)+ }
        $($part:ident: $kind:ident { $($inner:ident: $inner_name:literal,)+ })+
    ) => {
        pub(super) fn defaults() -> Option<LogConfig> {
            Some(LogConfig {
                $($field: default_of($name)?,)+
                $($part: $kind { $($inner: default_of($inner_name)?,)+ },)+
                mirror: MirrorConfig::default(),
            })
        }

        /// Stores a value that the table has accepted. Returns `None` if no field can hold it.
        pub(super) fn set(config: &mut LogConfig, name: &str, value: &Value) -> Option<()> {
            match name {
                $($name => config.$field = Field::read(value)?,)+
                $($($inner_name => config.$part.$inner = Field::read(value)?,)+)+
                _ => return None,
            }
            Some(())
        }
    };
}

fields! {
    {
        cleanup_policy: "cleanup.policy",
        compression_type: "compression.type",
        gzip_level: "compression.gzip.level",
        lz4_level: "compression.lz4.level",
        zstd_level: "compression.zstd.level",
        delete_retention_ms: "delete.retention.ms",
        file_delete_delay_ms: "file.delete.delay.ms",
        flush_messages: "flush.messages",
        flush_ms: "flush.ms",
        follower_throttled_replicas: "follower.replication.throttled.replicas",
        index_interval_bytes: "index.interval.bytes",
        leader_throttled_replicas: "leader.replication.throttled.replicas",
        max_compaction_lag_ms: "max.compaction.lag.ms",
        max_decompressed_message_bytes: "max.decompressed.message.bytes",
        max_message_bytes: "max.message.bytes",
        message_timestamp_after_max_ms: "message.timestamp.after.max.ms",
        message_timestamp_before_max_ms: "message.timestamp.before.max.ms",
        message_timestamp_type: "message.timestamp.type",
        min_cleanable_dirty_ratio: "min.cleanable.dirty.ratio",
        min_compaction_lag_ms: "min.compaction.lag.ms",
        min_insync_replicas: "min.insync.replicas",
        accepts_dead_letters: "errors.deadletterqueue.group.enable",
        preallocate: "preallocate",
        retention_bytes: "retention.bytes",
        retention_ms: "retention.ms",
        segment_bytes: "segment.bytes",
        segment_index_bytes: "segment.index.bytes",
        segment_jitter_ms: "segment.jitter.ms",
        segment_ms: "segment.ms",
        unclean_leader_election: "unclean.leader.election.enable",
        write_caching: "write.caching",
    }
    remote: RemoteConfig {
        storage_enable: "remote.storage.enable",
        copy_disable: "remote.log.copy.disable",
        delete_on_disable: "remote.log.delete.on.disable",
        local_retention_ms: "local.retention.ms",
        local_retention_bytes: "local.retention.bytes",
        copy_lag_ms: "remote.copy.lag.ms",
        copy_lag_bytes: "remote.copy.lag.bytes",
    }
    schemas: SchemaChecks {
        validates_keys: "confluent.key.schema.validation",
        key_strategy: "confluent.key.subject.name.strategy",
        validates_values: "confluent.value.schema.validation",
        value_strategy: "confluent.value.subject.name.strategy",
        decodes_values: "klamm.value.schema.decoding",
    }
}

fn default_of<T: Field>(name: &str) -> Option<T> {
    T::read(&Table::Topic.find(name)?.default_value()?)
}

/// The type of a field.
trait Field: Sized {
    fn read(value: &Value) -> Option<Self>;
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl Field for $integer {
            fn read(value: &Value) -> Option<Self> {
                value.as_i64()?.try_into().ok()
            }
        }

        /// A negative number means that there is no limit.
        impl Field for Option<$integer> {
            fn read(value: &Value) -> Option<Self> {
                if value.as_i64()? < 0 { Some(None) } else { Field::read(value).map(Some) }
            }
        }
    )+};
}

integers!(i32, u32, i64, u64);

impl Field for bool {
    fn read(value: &Value) -> Option<Self> {
        if let Value::Boolean(flag) = value { Some(*flag) } else { None }
    }
}

impl Field for f64 {
    fn read(value: &Value) -> Option<Self> {
        value.as_f64()
    }
}

impl Field for CleanupPolicy {
    fn read(value: &Value) -> Option<Self> {
        let items = value.texts();
        Some(Self { delete: items.contains(&"delete"), compact: items.contains(&"compact") })
    }
}

impl Field for Option<Codec> {
    fn read(value: &Value) -> Option<Self> {
        Some(match *value.texts().first()? {
            "producer" => None,
            "uncompressed" => Some(Codec::None),
            "gzip" => Some(Codec::Gzip),
            "snappy" => Some(Codec::Snappy),
            "lz4" => Some(Codec::Lz4),
            "zstd" => Some(Codec::Zstd),
            _ => return None,
        })
    }
}

impl Field for TimestampType {
    fn read(value: &Value) -> Option<Self> {
        match *value.texts().first()? {
            "CreateTime" => Some(Self::CreateTime),
            "LogAppendTime" => Some(Self::LogAppendTime),
            _ => None,
        }
    }
}

impl Field for SubjectStrategy {
    fn read(value: &Value) -> Option<Self> {
        match value.texts().first()?.rsplit('.').next()? {
            "TopicNameStrategy" => Some(Self::Topic),
            "RecordNameStrategy" => Some(Self::Record),
            "TopicRecordNameStrategy" => Some(Self::TopicRecord),
            _ => None,
        }
    }
}

impl Field for ThrottledReplicas {
    fn read(value: &Value) -> Option<Self> {
        let replica = |item: &&str| {
            let (partition, broker) = item.split_once(':')?;
            Some((PartitionId(partition.parse().ok()?), BrokerId(broker.parse().ok()?)))
        };
        Some(match value.texts().as_slice() {
            [] => Self::None,
            ["*"] => Self::All,
            items => Self::Some(items.iter().map(replica).collect::<Option<_>>()?),
        })
    }
}
