//! The topology of a group: its subtopologies, and the topics that they read and write.

pub(super) mod layout;

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use klamm_protocol::messages::streams_group_heartbeat_request as request;
use klamm_protocol::records::StreamsGroupTopologyValue;
use klamm_protocol::records::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};

/// A topology is one record, which is limited to 1 MB by default. These limits reject a larger one before it
/// costs the coordinator any time.
const SUBTOPOLOGIES_MAX: usize = 10_000;
const TOPICS_MAX: usize = 30_000;
/// The id of a subtopology must be short, because every list of tasks repeats it. Kafka Streams uses numbers
/// as ids.
const SUBTOPOLOGY_ID_LEN_MAX: usize = 255;

#[derive(PartialEq, Debug)]
pub struct Topology {
    pub(super) value: StreamsGroupTopologyValue,
    /// The position of each subtopology, by its id.
    positions: BTreeMap<Arc<str>, usize>,
    /// The position of the subtopology that reads each source topic and repartition topic.
    readers: BTreeMap<String, usize>,
}

impl Topology {
    pub(super) fn new(value: StreamsGroupTopologyValue) -> Self {
        let mut positions = BTreeMap::new();
        let mut readers = BTreeMap::new();
        for (position, subtopology) in value.subtopologies.iter().enumerate() {
            positions.insert(subtopology.subtopology_id.as_str().into(), position);
            readers.extend(inputs(subtopology).map(|topic| (topic.to_owned(), position)));
        }
        Self { value, positions, readers }
    }

    /// Converts the topology of a joining member. Fails with the reason if it is invalid regardless of which
    /// topics exist.
    pub(super) fn from_request(topology: &request::Topology) -> Result<Self, String> {
        check_size(topology)?;
        if topology.epoch < 0 {
            return Err(format!("The topology epoch {} is negative.", topology.epoch));
        }
        let subtopologies = topology.subtopologies.iter().map(stored_subtopology).collect();
        let topology = Self::new(StreamsGroupTopologyValue { epoch: topology.epoch, subtopologies });
        for (position, subtopology) in topology.value.subtopologies.iter().enumerate() {
            topology.check_subtopology(position, subtopology)?;
        }
        topology.input_counts(|_| 1, |_| None)?;
        Ok(topology)
    }

    fn check_subtopology(&self, position: usize, subtopology: &Subtopology) -> Result<(), String> {
        let id = subtopology.subtopology_id.as_str();
        if self.positions.get(id) != Some(&position) {
            return Err(format!("Subtopology {id} is defined twice."));
        }
        if let Some(topic) = subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
            return Err(format!(
                "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                topic.name, topic.partitions
            ));
        }
        if let Some(topic) = subtopology.repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
            return Err(format!("Repartition topic {} has a negative partition count.", topic.name));
        }
        if inputs(subtopology).next().is_none() {
            return Err(format!("No source topics found for subtopology {id}"));
        }
        // A group has one offset for a partition, so only one task can read it.
        if let Some(topic) = inputs(subtopology).find(|topic| self.readers.get(*topic) != Some(&position)) {
            return Err(format!("Topic {topic} is read by more than one subtopology."));
        }
        let fit = |indices: &[i16], len: usize| {
            indices.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < len))
        };
        let is_valid = |group: &CopartitionGroup| {
            fit(&group.source_topics, subtopology.source_topics.len())
                && fit(&group.source_topic_regex, subtopology.source_topic_regex.len())
                && fit(&group.repartition_source_topics, subtopology.repartition_source_topics.len())
        };
        if !subtopology.copartition_groups.iter().all(is_valid) {
            return Err(format!(
                "A copartition group of subtopology {id} has an index that is out of range."
            ));
        }
        Ok(())
    }

    /// The partition count of every input, before co-partitioning. A repartition topic without a fixed count
    /// gets the largest count among the inputs of its writers. If it has several writers and is `existing`, it
    /// keeps its count, because Kafka creates it with that of the first writer.
    ///
    /// A foreign-key join makes two subtopologies write to each other, so a cycle is an error only if no
    /// topic with a known count feeds into it.
    fn input_counts(
        &self,
        of_source: impl Fn(&str) -> i32,
        existing: impl Fn(&str) -> Option<i32>,
    ) -> Result<BTreeMap<&str, i32>, String> {
        let subtopologies = &self.value.subtopologies;
        let mut counts = BTreeMap::new();
        let mut writers = BTreeMap::<&str, usize>::new();
        for sink in subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_sink_topics) {
            *writers.entry(sink).or_default() += 1;
        }
        // The largest count goes first, so each subtopology is visited once, with its largest input.
        let mut queue = BinaryHeap::new();
        for (position, subtopology) in subtopologies.iter().enumerate() {
            let fixed = subtopology.repartition_source_topics.iter().filter_map(|topic| {
                let name = topic.name.as_str();
                let kept = || existing(name).filter(|_| writers.get(name).is_some_and(|count| *count > 1));
                Some((name, (topic.partitions > 0).then_some(topic.partitions).or_else(kept)?))
            });
            let sources = subtopology.source_topics.iter().map(|topic| (topic.as_str(), of_source(topic)));
            for (topic, count) in fixed.chain(sources) {
                counts.insert(topic, count);
                queue.push((count, position));
            }
        }
        let mut visited = vec![false; subtopologies.len()];
        while let Some((count, position)) = queue.pop() {
            if std::mem::replace(&mut visited[position], true) {
                continue;
            }
            for sink in &subtopologies[position].repartition_sink_topics {
                if let Some(reader) = self.readers.get(sink)
                    && !counts.contains_key(sink.as_str())
                {
                    counts.insert(sink, count);
                    queue.push((count, *reader));
                }
            }
        }
        if counts.len() == self.readers.len() {
            return Ok(counts);
        }
        let sinks: BTreeSet<&String> =
            subtopologies.iter().flat_map(|s| &s.repartition_sink_topics).collect();
        let has_no_writer = |topic: &String| !counts.contains_key(topic.as_str()) && !sinks.contains(topic);
        let reason = if self.readers.keys().any(has_no_writer) {
            ", because a repartition source topic is never used as a sink topic."
        } else {
            ". There may be loops in the topology that cannot be resolved."
        };
        Err(format!("Failed to compute number of partitions for all repartition topics{reason}"))
    }

    pub(super) fn subtopology(&self, id: &str) -> Option<&Subtopology> {
        self.value.subtopologies.get(*self.positions.get(id)?)
    }

    /// The subtopology that reads `topic`.
    pub(super) fn reader(&self, topic: &str) -> Option<&Subtopology> {
        self.value.subtopologies.get(*self.readers.get(topic)?)
    }

    /// All topics that must exist: inputs and changelog topics.
    pub(super) fn topics(&self) -> BTreeSet<&str> {
        let changelogs = self.value.subtopologies.iter().flat_map(|s| &s.state_changelog_topics);
        self.readers.keys().chain(changelogs.map(|topic| &topic.name)).map(String::as_str).collect()
    }
}

/// The source topics and repartition topics that `subtopology` reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartition = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartition).map(String::as_str)
}

fn check_size(topology: &request::Topology) -> Result<(), String> {
    let subtopologies = &topology.subtopologies;
    let topics = subtopologies.iter().map(|subtopology| {
        subtopology.source_topics.len()
            + subtopology.repartition_source_topics.len()
            + subtopology.repartition_sink_topics.len()
            + subtopology.state_changelog_topics.len()
    });
    if subtopologies.len() > SUBTOPOLOGIES_MAX || topics.sum::<usize>() > TOPICS_MAX {
        return Err(format!(
            "The topology is too large: the limits are {SUBTOPOLOGIES_MAX} subtopologies and {TOPICS_MAX} topics."
        ));
    }
    if subtopologies.iter().any(|subtopology| subtopology.subtopology_id.len() > SUBTOPOLOGY_ID_LEN_MAX) {
        return Err(format!("A subtopology id is longer than {SUBTOPOLOGY_ID_LEN_MAX} bytes."));
    }
    Ok(())
}

fn stored_subtopology(subtopology: &request::Subtopology) -> Subtopology {
    let topic = |topic: &request::TopicInfo| TopicInfo {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: (topic.topic_configs.iter())
            .map(|config| TopicConfig { key: config.key.clone(), value: config.value.clone() })
            .collect(),
    };
    let group = |group: &request::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
    };
    Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        source_topic_regex: subtopology.source_topic_regex.clone(),
        state_changelog_topics: subtopology.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        repartition_source_topics: subtopology.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: subtopology.copartition_groups.iter().map(group).collect(),
    }
}
