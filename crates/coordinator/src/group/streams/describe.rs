//! Answers StreamsGroupDescribe with the topology, members and assignments of a group.
//!
//! Kafka tells only the members why a group does not run. Klamm also names the reasons in the error message
//! of a successful response, which other clients ignore.

use std::collections::BTreeMap;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::streams_group_describe_response as described;
use klamm_protocol::records::StreamsGroupMemberMetadataValue;
use klamm_protocol::records::streams_group_topology_value::{Subtopology, TopicInfo};

use super::group::StreamsGroup;
use super::record::{Role, Task, Tasks, task_list};
use super::topology::Topology;
use super::topology::layout::{Layout, MISSING_INTERNAL_TOPICS, MISSING_SOURCE_TOPICS};
use crate::Context;
use crate::group::ApiError;
use crate::group::shard::GroupShard;

const ASSIGNOR: &str = "sticky";

impl GroupShard {
    /// Handles one group of a StreamsGroupDescribe request.
    pub(in crate::group) fn describe_streams_group(
        &self,
        context: &Context,
        id: &str,
    ) -> described::DescribedGroup {
        let group_id = id.to_owned();
        let Some(group) = self.streams_group(id) else {
            let problem = if self.group(id).is_some() { "is not a streams group" } else { "not found" };
            let error = ApiError::new(ErrorCode::GroupIdNotFound, format!("Group {id} {problem}."));
            return described::DescribedGroup {
                error_code: error.code.code(),
                error_message: Some(error.message),
                group_id,
                ..described::DescribedGroup::default()
            };
        };
        let topology = group.topology.as_deref();
        let layout = topology.map(|topology| Layout::new(topology, &context.image));
        described::DescribedGroup {
            error_message: group.describe_statuses(layout.as_ref()),
            group_id,
            group_state: group.state_name().to_owned(),
            group_epoch: group.epoch(),
            assignment_epoch: group.assignment_epoch(),
            topology: topology.zip(layout).map(|(topology, layout)| describe_topology(topology, &layout)),
            members: group.members.iter().map(|(id, member)| group.describe_member(id, member)).collect(),
            assignor_name: Some(ASSIGNOR.to_owned()),
            ..described::DescribedGroup::default()
        }
    }
}

/// Internal topics have their computed partition counts if the topology is ready, and otherwise the counts
/// that the topology itself specifies.
fn describe_topology(topology: &Topology, layout: &Layout) -> described::Topology {
    let topic = |topic: &TopicInfo| described::TopicInfo {
        name: topic.name.clone(),
        partitions: layout.partitions.get(&topic.name).copied().unwrap_or(topic.partitions),
        replication_factor: topic.replication_factor,
        topic_configs: (topic.topic_configs.iter())
            .map(|config| described::KeyValue { key: config.key.clone(), value: config.value.clone() })
            .collect(),
    };
    let describe = |subtopology: &Subtopology| described::Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        state_changelog_topics: subtopology.state_changelog_topics.iter().map(topic).collect(),
        repartition_source_topics: subtopology.repartition_source_topics.iter().map(topic).collect(),
    };
    let subtopologies = Some(topology.value.subtopologies.iter().map(describe).collect());
    described::Topology { epoch: topology.value.epoch, subtopologies }
}

impl StreamsGroup {
    /// Returns one line, `NAME: detail`, for each status that the other fields of the response do not reveal.
    fn describe_statuses(&self, layout: Option<&Layout>) -> Option<String> {
        let problem = layout.and_then(|layout| layout.problem.as_ref()).map(|problem| {
            let name = match problem.status_code {
                MISSING_SOURCE_TOPICS => "MISSING_SOURCE_TOPICS",
                MISSING_INTERNAL_TOPICS => "MISSING_INTERNAL_TOPICS",
                _ => "INCORRECTLY_PARTITIONED_TOPICS",
            };
            format!("{name}: {}", problem.status_detail)
        });
        let shutdown = self.soft.shutdown_requester.as_ref().map(|member| {
            format!("SHUTDOWN_APPLICATION: Member {member:?} has requested a shutdown of the application.")
        });
        problem.into_iter().chain(shutdown).reduce(|first, second| format!("{first}\n{second}"))
    }

    fn describe_member(&self, id: &str, member: &StreamsGroupMemberMetadataValue) -> described::Member {
        let assignment = self.assignment(id);
        let offsets = self.soft.offsets.get(id).cloned().unwrap_or_default();
        described::Member {
            member_id: id.to_owned(),
            member_epoch: assignment.epoch,
            instance_id: member.instance_id.clone(),
            rack_id: member.rack_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topology_epoch: member.topology_epoch,
            process_id: member.process_id.clone(),
            user_endpoint: (member.user_endpoint.as_ref())
                .map(|endpoint| described::Endpoint { host: endpoint.host.clone(), port: endpoint.port }),
            client_tags: (member.client_tags.iter())
                .map(|tag| described::KeyValue { key: tag.key.clone(), value: tag.value.clone() })
                .collect(),
            task_offsets: describe_offsets(&offsets.current),
            task_end_offsets: describe_offsets(&offsets.end),
            assignment: describe_tasks(&assignment.assigned),
            target_assignment: describe_tasks(&self.targets.get(id).cloned().unwrap_or_default()),
            is_classic: false,
        }
    }
}

fn describe_offsets(offsets: &BTreeMap<Task, i64>) -> Vec<described::TaskOffset> {
    let describe = |(task, offset): (&Task, &i64)| described::TaskOffset {
        subtopology_id: task.subtopology.to_string(),
        partition: task.partition,
        offset: *offset,
    };
    offsets.iter().map(describe).collect()
}

fn describe_tasks(tasks: &Tasks) -> described::Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
        task_list(tasks, role, |id, partitions| described::TaskIds {
            subtopology_id: id.to_string(),
            partitions,
        })
    });
    described::Assignment { active_tasks, standby_tasks, warmup_tasks }
}
