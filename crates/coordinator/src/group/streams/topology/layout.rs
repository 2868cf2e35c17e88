//! Compares a topology with the topics that exist. The result is the group's tasks, or the problem that keeps
//! the group from running them.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use klamm_protocol::messages::streams_group_heartbeat_response::Status;
use klamm_protocol::records::streams_group_topology_value::{CopartitionGroup, Subtopology, TopicInfo};
use klamm_types::TopicName;

use super::{Topology, inputs};
use crate::collect::CollectSmall as _;
use crate::group::streams::record::Task;

pub(in crate::group::streams) const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
/// The status of a group whose internal topics the broker has to create.
pub const MISSING_INTERNAL_TOPICS: i8 = 3;

/// The most topics that a status names.
const NAMES_MAX: usize = 3;

/// The tasks and partition counts of a topology under one version of the metadata.
#[derive(Debug, Default)]
pub(in crate::group::streams) struct Layout {
    /// Why the group is not ready. If it is set, there are no tasks and no counts.
    pub(in crate::group::streams) problem: Option<Status>,
    pub(in crate::group::streams) missing_topics: Arc<[CreatableTopic]>,
    /// The number of tasks of each subtopology.
    pub(in crate::group::streams) tasks: BTreeMap<Arc<str>, i32>,
    /// The partition count of each input and changelog topic.
    pub(in crate::group::streams) partitions: BTreeMap<String, i32>,
}

impl Layout {
    pub(in crate::group::streams) fn new(topology: &Topology, image: &MetadataImage) -> Self {
        let existing = |name: &str| {
            let topic = image.topics.topic_by_name(&TopicName::new(name).ok()?)?;
            i32::try_from(topic.partition_count()).ok()
        };
        Self::try_new(topology, &existing)
            .unwrap_or_else(|problem| Self { problem: Some(problem), ..Self::default() })
    }

    fn try_new(topology: &Topology, existing: &dyn Fn(&str) -> Option<i32>) -> Result<Self, Status> {
        let subtopologies = &topology.value.subtopologies;
        let sources = subtopologies.iter().flat_map(|s| &s.source_topics).map(String::as_str);
        let absent: Vec<&str> = sources.filter(|topic| existing(topic).is_none()).collect();
        if !absent.is_empty() {
            let status_detail = format!("Source topics {} are missing.", summary(&absent));
            return Err(Status { status_code: MISSING_SOURCE_TOPICS, status_detail });
        }
        let mut counts =
            topology.input_counts(|topic| existing(topic).unwrap_or(0), existing).map_err(mismatch)?;
        let mut tasks = BTreeMap::new();
        let mut internal = BTreeMap::new();
        for subtopology in subtopologies {
            for group in &subtopology.copartition_groups {
                copartition(subtopology, group, &mut counts)?;
            }
            let count = inputs(subtopology).filter_map(|topic| counts.get(topic).copied()).max().unwrap_or(0);
            tasks.insert(subtopology.subtopology_id.as_str().into(), count);
            // A table may use its source topic as its changelog.
            let changelogs = subtopology.state_changelog_topics.iter();
            let changelogs = changelogs.filter(|topic| topology.reader(&topic.name).is_none());
            for topic in changelogs.clone() {
                let known = counts.entry(&topic.name).or_default();
                *known = count.max(*known);
            }
            let topics = subtopology.repartition_source_topics.iter().chain(changelogs);
            internal.extend(topics.map(|topic| (topic.name.as_str(), topic)));
        }
        let mut missing = Vec::new();
        for (name, topic) in internal {
            let expected = counts.get(name).copied().unwrap_or(0);
            match existing(name) {
                None => missing.push(creatable(topic, expected)),
                Some(found) if found == expected => {}
                Some(found) => {
                    return Err(mismatch(format!(
                        "Existing topic {name} has different number of partitions: expected {expected}, found {found}"
                    )));
                }
            }
        }
        if missing.is_empty() {
            let partitions =
                counts.into_iter().map(|(topic, count)| (topic.to_owned(), count)).collect_small();
            return Ok(Self { tasks, partitions, ..Self::default() });
        }
        let names: Vec<&str> = missing.iter().map(|topic| topic.name.as_str()).collect();
        let status_detail = format!("Internal topics are missing: {}", summary(&names));
        let problem = Some(Status { status_code: MISSING_INTERNAL_TOPICS, status_detail });
        Ok(Self { problem, missing_topics: missing.into(), ..Self::default() })
    }

    pub(in crate::group::streams) fn has(&self, task: &Task) -> bool {
        self.tasks.get(&task.subtopology).is_some_and(|count| (0..*count).contains(&task.partition))
    }
}

/// Gives the repartition topics of `group` the count of its source topics. Without source topics they get the
/// count that one of them specifies, or else the largest of their counts.
fn copartition<'t>(
    subtopology: &'t Subtopology,
    group: &CopartitionGroup,
    counts: &mut BTreeMap<&'t str, i32>,
) -> Result<(), Status> {
    let position = |index: &i16| usize::try_from(*index).ok();
    let count = |topic: &str| counts.get(topic).copied().unwrap_or(0);
    let sources =
        group.source_topics.iter().filter_map(|index| subtopology.source_topics.get(position(index)?));
    let repartition: Vec<&TopicInfo> = (group.repartition_source_topics.iter())
        .filter_map(|index| subtopology.repartition_source_topics.get(position(index)?))
        .collect();
    let fixed = repartition.iter().filter(|topic| topic.partitions > 0).map(|topic| &topic.name);
    let given: BTreeMap<&String, i32> =
        sources.chain(fixed).map(|topic| (topic, count(topic))).collect_small();
    let largest = || repartition.iter().map(|topic| count(&topic.name)).max();
    let Some(shared) = given.values().next().copied().or_else(largest) else { return Ok(()) };
    if given.values().any(|count| *count != shared) {
        // One topic for each count is enough to show the difference.
        let by_count: BTreeMap<i32, &String> =
            given.iter().rev().map(|(topic, count)| (*count, *topic)).collect_small();
        let shown = by_count.iter().take(NAMES_MAX).map(|(count, topic)| format!("{topic}={count}"));
        let shown = shown.collect::<Vec<_>>().join(", ");
        return Err(mismatch(format!(
            "Following topics do not have the same number of partitions: [{{{shown}}}]"
        )));
    }
    counts.extend(repartition.iter().map(|topic| (topic.name.as_str(), shared)));
    Ok(())
}

fn mismatch(status_detail: String) -> Status {
    Status { status_code: INCORRECTLY_PARTITIONED_TOPICS, status_detail }
}

fn summary(topics: &[&str]) -> String {
    match topics.split_at_checked(NAMES_MAX) {
        Some((named, rest)) if !rest.is_empty() => {
            format!("{} and {} additional topics", named.join(", "), rest.len())
        }
        _ => topics.join(", "),
    }
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter();
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        assignments: Vec::new(),
        configs: configs
            .map(|config| CreatableTopicConfig {
                name: config.key.clone(),
                value: Some(config.value.clone()),
            })
            .collect(),
    }
}
