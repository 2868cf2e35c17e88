//! The settings of the scrub, which reads all logs in the background to find damage, and the damaged offsets
//! whose loss an operator has accepted.

use std::collections::BTreeMap;

use klamm_config::{ServerSettings, keys};
use klamm_log::DamagedRange;
use klamm_types::{Offset, PartitionId, TopicId};

/// The settings `klamm.log.*` of scrubs and repairs. All of them may change while the broker runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RepairSettings {
    /// `klamm.log.scrub.interval.ms`; 0 turns the scrub off.
    pub(super) scrub_interval_ms: i64,
    /// `klamm.log.scrub.max.bytes.per.second`, for each log directory.
    pub(super) scrub_bytes_per_second: u64,
    /// `klamm.log.accepted.losses`. Each entry has the form `TOPIC_ID:PARTITION:START..END`.
    accepted_losses: Vec<String>,
}

impl RepairSettings {
    /// Reads the settings from a broker's properties. Invalid values are rejected when they are set; if there
    /// is one nevertheless, the default applies.
    pub(crate) fn from_properties(properties: &BTreeMap<String, String>) -> Self {
        let mut settings = ServerSettings::default();
        for (name, value) in properties.iter().filter(|(name, _)| name.starts_with("klamm.log.")) {
            let _ = settings.set(name, value);
        }
        Self {
            scrub_interval_ms: settings.get(keys::KLAMM_LOG_SCRUB_INTERVAL_MS),
            scrub_bytes_per_second: settings.unsigned(keys::KLAMM_LOG_SCRUB_MAX_BYTES_PER_SECOND),
            accepted_losses: settings.get(keys::KLAMM_LOG_ACCEPTED_LOSSES),
        }
    }

    /// The offsets of a partition whose loss is accepted.
    pub(super) fn accepted_losses(&self, topic: TopicId, partition: PartitionId) -> Vec<DamagedRange> {
        let prefix = format!("{partition}:");
        let ranges = self.accepted_losses.iter().filter_map(|entry| {
            let (id, rest) = entry.split_once(':')?;
            // Operators know only the public id.
            id.parse().ok().filter(|id| topic.is_same_topic(*id))?;
            let (start, end) = rest.strip_prefix(&prefix)?.split_once("..")?;
            Some(DamagedRange { start: Offset(start.parse().ok()?), end: Offset(end.parse().ok()?) })
        });
        ranges.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_accepted_loss_applies_to_one_partition_of_one_topic() {
        let topic = TopicId([1; 16]);
        let entries = format!("{topic}:1:5..9,{topic}:11:0..3,{topic}:1:oops,{}:1:0..3", TopicId([2; 16]));
        let settings =
            RepairSettings::from_properties(&[("klamm.log.accepted.losses".to_owned(), entries)].into());
        for stored in [topic, topic.renamed("a", "b")] {
            let accepted = settings.accepted_losses(stored, PartitionId(1));
            assert_eq!(accepted, [DamagedRange { start: Offset(5), end: Offset(9) }]);
        }
    }
}
