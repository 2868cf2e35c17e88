//! Leaves out the alarms that concern neither the partitions nor the group that `klamm why` was asked about.
//!
//! An alarm is only a code and a text, so its object is read from the text. An alarm that may be about the subject
//! stays.

use std::collections::BTreeMap;

use klamm_types::TopicPartition;

use super::Facts;
use crate::{BrokerAlarm, TopicView};

const DEAD_LETTERS: &str = "dead-letters-failing";
/// A broker raises these alarms for each partition, and they do not affect its other partitions.
const PARTITION_ALARMS: [&str; 9] = [
    "cleaner-panicked",
    "compaction-fails",
    "leader-awaits-store",
    "leader-lacks-records",
    "log-damaged",
    "no-sound-copy",
    "object-damaged",
    "replica-offline",
    "tiered-gap",
];
/// An alarm with one of these phrases also concerns partitions or groups that it does not name. The second
/// phrase is the wording of release 0.3.0.
const UNNAMED_OTHERS: [&str; 2] = [" nor any other ", " more writes of dead letters are failing"];

impl Facts {
    /// Drops the alarms about other groups than `group`, and about other partitions than those of `self.topics`.
    pub fn drop_unrelated_alarms(&mut self, group: Option<&str>) {
        let topics = self.topics.iter().map(|topic| (topic.name.as_str(), &**topic)).collect();
        for broker in self.brokers.values_mut().flatten() {
            broker.alarms.retain(|alarm| may_concern(alarm, &topics, group));
        }
    }
}

fn may_concern(alarm: &BrokerAlarm, topics: &BTreeMap<&str, &TopicView>, group: Option<&str>) -> bool {
    let words = alarm.message.split([' ', ',', ';', ':']);
    let named: Vec<_> = words.filter_map(TopicPartition::parse_dir_name).collect();
    if named.is_empty() || UNNAMED_OTHERS.iter().any(|words| alarm.message.contains(words)) {
        return true;
    }
    let topic_of = |at: &TopicPartition| topics.get(at.topic.as_str());
    match (alarm.code.as_str(), group) {
        (DEAD_LETTERS, Some(group)) => alarm.message.contains(&format!("share group {group:?} ")),
        // There is one alarm for each group and topic, which names only its first partition.
        (DEAD_LETTERS, None) => named.iter().any(|at| topic_of(at).is_some()),
        (code, _) if PARTITION_ALARMS.contains(&code) => named.iter().any(|at| {
            topic_of(at)
                .is_some_and(|topic| topic.partitions.iter().any(|view| view.partition == at.partition))
        }),
        _ => true,
    }
}
