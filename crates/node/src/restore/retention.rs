//! Lifts the limits of retention that would delete the records which a restore to an earlier time brings
//! back. A restore cannot tell a wrong limit from a right one, so it keeps the records and an operator sets
//! the limit again. The same holds for the defaults of the new nodes, if the backup does not have those of the
//! lost ones. Nothing here does I/O.

use std::collections::BTreeMap;

use klamm_log::LogConfig;
use klamm_metadata::{ConfigResource, MetadataImage, MetadataRecord};
use klamm_types::{TierPointer, Timestamp, TopicName};

/// A limit is also lifted if it is reached within this time, since the nodes have yet to start.
const MARGIN_MS: i64 = 3_600_000;

/// A retention limit of a topic that the restore removes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LiftedLimit {
    pub topic: TopicName,
    /// `retention.ms` or `retention.bytes`.
    pub name: &'static str,
    /// The value that would have applied.
    pub value: i64,
    /// The value for `local.retention.*`. It keeps the local limit as it was, or the disks would fill.
    local: i64,
}

impl LiftedLimit {
    /// Whether the limit comes from the new node's settings alone, because the backup has no value for it. A
    /// backup of 0.3.0 lacks the defaults from the brokers' files.
    pub(super) fn is_guessed(&self, backup: &MetadataImage) -> bool {
        backup.configs.value(&ConfigResource::Topic(self.topic.clone()), self.name).is_none()
            && backup.cluster_defaults().get(&format!("log.{}", self.name)).is_none()
    }

    pub(super) fn records(&self) -> [MetadataRecord; 2] {
        let set = |key: String, value: i64| MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(self.topic.clone()),
            key,
            value: Some(value.to_string()),
        };
        [set(self.name.to_owned(), -1), set(format!("local.{}", self.name), self.local)]
    }
}

/// Returns the limits that would delete records of `partitions`, in a cluster with the metadata `image` and
/// with these `properties` of a node. The partitions of a topic must be adjacent.
pub(super) fn lift<'a>(
    image: &MetadataImage,
    partitions: impl Iterator<Item = (&'a TopicName, &'a TierPointer)>,
    properties: &BTreeMap<String, String>,
    now: Timestamp,
) -> Vec<LiftedLimit> {
    let mut properties = properties.clone();
    // The files of the new brokers do not shorten the defaults that the backup has.
    properties.extend(image.cluster_defaults().iter().map(|(name, value)| (name.to_owned(), value)));
    let (defaults, _) = LogConfig::from_kept_broker_properties(&properties);
    let stored: Vec<_> = partitions.filter(|(_, pointer)| !pointer.is_empty()).collect();
    let mut lifted = Vec::new();
    for of_topic in stored.chunk_by(|one, next| one.0 == next.0) {
        let topic = of_topic[0].0;
        let own = image.configs.resource(&ConfigResource::Topic(topic.clone()));
        let overrides = own.into_iter().flat_map(|own| own.iter());
        let (config, _) = LogConfig::from_overrides(
            &defaults,
            overrides.map(|(name, value)| (name.as_str(), value.as_str())),
        );
        let pointers: Vec<_> = of_topic.iter().map(|(_, pointer)| **pointer).collect();
        lifted.extend(of_config(topic, &config, &pointers, now));
    }
    lifted
}

fn of_config(
    topic: &TopicName,
    config: &LogConfig,
    pointers: &[TierPointer],
    now: Timestamp,
) -> Vec<LiftedLimit> {
    if !config.has_retention() {
        return Vec::new();
    }
    // For the copy of a compacted log, the pointer does not show the age of the first records.
    let expires = |ms: &i64| {
        let kept_from = now.plus_millis(MARGIN_MS).plus_millis(-ms);
        pointers.iter().any(|pointer| pointer.is_copy || pointer.oldest_timestamp < kept_from)
    };
    let overflows = |bytes: &u64| pointers.iter().any(|pointer| pointer.bytes > *bytes);
    let limit = |name, value, local: Option<i64>| {
        // Without uploads, the local limit must equal the total one, which -2 means.
        let local = local.filter(|_| !config.remote.copy_disable).unwrap_or(-2);
        LiftedLimit { topic: topic.clone(), name, value, local }
    };
    let by_time = config.retention_ms.filter(expires);
    let by_time = by_time.map(|ms| limit("retention.ms", ms, config.local_retention_ms()));
    let local_bytes = config.local_retention_bytes().map(u64::cast_signed);
    let by_size = config.retention_bytes.filter(overflows);
    let by_size = by_size.map(|bytes| limit("retention.bytes", bytes.cast_signed(), local_bytes));
    by_time.into_iter().chain(by_size).collect()
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{DefaultsOwner, DeletionDefaults, MetadataDelta};
    use klamm_types::TopicId;

    use super::*;

    #[test]
    fn a_limit_is_guessed_unless_the_backup_has_it() {
        let topic = TopicName::new("t").unwrap();
        let limit = LiftedLimit { topic: topic.clone(), name: "retention.ms", value: 9, local: 9 };
        let set = |resource, key: &str| MetadataRecord::ConfigChanged {
            resource,
            key: key.to_owned(),
            value: Some("9".to_owned()),
        };
        for (record, is_guessed) in [
            (set(ConfigResource::Topic(topic.clone()), "retention.bytes"), true),
            (set(ConfigResource::Topic(topic.clone()), "retention.ms"), false),
            (set(ConfigResource::BrokerDefault, "log.retention.ms"), false),
            (DeletionDefaults::BUILT_IN.record(DefaultsOwner::Restored), false),
        ] {
            let mut backup = MetadataDelta::new(MetadataImage::empty());
            backup
                .replay(&MetadataRecord::TopicCreated { id: TopicId([1; 16]), name: topic.clone() })
                .unwrap();
            backup.replay(&record).unwrap();
            assert_eq!(limit.is_guessed(backup.image()), is_guessed, "{record:?}");
        }
    }

    #[test]
    fn only_a_limit_that_would_delete_is_lifted_and_the_disks_keep_theirs() {
        let topic = TopicName::new("t").unwrap();
        let pointer = TierPointer { bytes: 100, oldest_timestamp: Timestamp(0), ..TierPointer::EMPTY };
        let cases: [(_, &[_]); 6] = [
            ("retention.ms=7200000 retention.bytes=100", &[]),
            ("retention.ms=7199999", &[("retention.ms", 7_199_999)]),
            (
                "retention.ms=9 local.retention.ms=5 retention.bytes=99",
                &[("retention.ms", 5), ("retention.bytes", 99)],
            ),
            ("retention.ms=9 remote.log.copy.disable=true", &[("retention.ms", -2)]),
            ("retention.ms=9 cleanup.policy=compact", &[]),
            ("retention.ms=-1", &[]),
        ];
        for (settings, expected) in cases {
            let pairs = settings.split(' ').filter_map(|setting| setting.split_once('='));
            let (config, _) = LogConfig::from_overrides(&LogConfig::default(), pairs);
            let lifted = of_config(&topic, &config, &[pointer], Timestamp(MARGIN_MS));
            let lifted: Vec<_> = lifted.iter().map(|limit| (limit.name, limit.local)).collect();
            assert_eq!(lifted, expected, "{settings}");
        }
    }
}
