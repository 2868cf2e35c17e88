//! Describes a Streams group (KIP-1071): its members, their tasks, and its statuses.

use std::collections::BTreeSet;

use klamm_protocol::messages::streams_group_describe_response::{DescribedGroup, Subtopology, TaskIds};
use klamm_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use klamm_types::TopicPartition;

use super::description::not_found;
use super::{Admin, GroupDescription, GroupMember, partition};
use crate::error::{ApiError, ClientError};

pub(super) const KIND: &str = "streams";

/// A thread of a Streams application. Tasks are named as Kafka Streams does: `0_3` is partition 3 of subtopology 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsMember {
    /// The id of the application's instance.
    pub process: String,
    pub active_tasks: Vec<String>,
    pub standby_tasks: Vec<String>,
    pub warmup_tasks: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsStatus {
    /// As in the protocol, such as `MISSING_SOURCE_TOPICS`.
    pub name: String,
    pub detail: String,
}

pub(super) async fn describe(admin: &Admin, group: &str) -> Result<GroupDescription, ClientError> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let decode = |mut response: StreamsGroupDescribeResponse| {
        let group = response.groups.pop().ok_or_else(not_found)?;
        ApiError::check(group.error_code, group.error_message.as_deref())?;
        Ok(description(group))
    };
    admin.ask_coordinator(group, i16::MAX, |_| request.clone(), decode).await
}

fn description(group: DescribedGroup) -> GroupDescription {
    let statuses = statuses(&group);
    let subtopologies = group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
    let members = group.members.into_iter().map(|member| GroupMember {
        partitions: partitions_of_tasks(&member.assignment.active_tasks, &subtopologies),
        member: member.member_id,
        instance: member.instance_id,
        epoch: Some(member.member_epoch),
        target_partitions: None,
        uses_classic_protocol: false,
        is_awaited: false,
        client_id: member.client_id,
        host: member.client_host,
        streams: Some(StreamsMember {
            process: member.process_id,
            active_tasks: task_names(&member.assignment.active_tasks),
            standby_tasks: task_names(&member.assignment.standby_tasks),
            warmup_tasks: task_names(&member.assignment.warmup_tasks),
        }),
    });
    GroupDescription {
        group: group.group_id,
        kind: KIND,
        state: group.group_state,
        assignor: group.assignor_name.unwrap_or_default(),
        epoch: Some(group.group_epoch),
        target_epoch: Some(group.assignment_epoch),
        members: members.collect(),
        statuses,
    }
}

/// Returns the statuses of a group. Klamm's brokers list them in the error message of a successful response.
/// `STALE_TOPOLOGY` and `ASSIGNMENT_DELAYED` are derived here from the epochs.
fn statuses(group: &DescribedGroup) -> Vec<StreamsStatus> {
    let status =
        |name: &str, detail: &str| StreamsStatus { name: name.to_owned(), detail: detail.to_owned() };
    let lines = group.error_message.iter().flat_map(|message| message.lines());
    let mut statuses: Vec<_> =
        lines.filter_map(|line| line.split_once(": ")).map(|(name, detail)| status(name, detail)).collect();
    let epoch = group.topology.as_ref().map_or(0, |topology| topology.epoch);
    let stale = group.members.iter().filter(|member| member.topology_epoch < epoch).count();
    if stale > 0 {
        let detail = format!("The topology of {stale} of the members is older than epoch {epoch}.");
        statuses.push(status("STALE_TOPOLOGY", &detail));
    }
    if group.group_epoch > group.assignment_epoch && !group.members.is_empty() {
        statuses
            .push(status("ASSIGNMENT_DELAYED", "The coordinator has not computed the next assignment yet."));
    }
    statuses
}

fn task_names(tasks: &[TaskIds]) -> Vec<String> {
    let names = tasks.iter().flat_map(|tasks| {
        tasks.partitions.iter().map(|partition| format!("{}_{partition}", tasks.subtopology_id))
    });
    names.collect()
}

/// A task reads the partition with its number of each source topic of its subtopology.
fn partitions_of_tasks(tasks: &[TaskIds], subtopologies: &[Subtopology]) -> BTreeSet<TopicPartition> {
    let mut partitions = BTreeSet::new();
    for task in tasks {
        for sources in subtopologies.iter().filter(|one| one.subtopology_id == task.subtopology_id) {
            let repartitioned = sources.repartition_source_topics.iter().map(|topic| &topic.name);
            for topic in sources.source_topics.iter().chain(repartitioned) {
                partitions.extend(task.partitions.iter().filter_map(|number| partition(topic, *number)));
            }
        }
    }
    partitions
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::streams_group_describe_response::{Member, TopicInfo, Topology};

    use super::*;

    #[test]
    fn a_task_reads_all_sources_of_its_subtopology() {
        let subtopology = |id: &str, source: &str| Subtopology {
            subtopology_id: id.to_owned(),
            source_topics: vec![source.to_owned()],
            repartition_source_topics: vec![TopicInfo {
                name: format!("{source}.keyed"),
                ..Default::default()
            }],
            ..Default::default()
        };
        let tasks = [TaskIds { subtopology_id: "1".to_owned(), partitions: vec![3] }];
        let found = partitions_of_tasks(&tasks, &[subtopology("0", "a"), subtopology("1", "b")]);
        assert_eq!(found.iter().map(ToString::to_string).collect::<Vec<_>>(), ["b-3", "b.keyed-3"]);
    }

    #[test]
    fn statuses_come_from_the_message_and_the_epochs() {
        let group = DescribedGroup {
            error_message: Some("MISSING_INTERNAL_TOPICS: Internal topics are missing: a".to_owned()),
            group_epoch: 3,
            assignment_epoch: 2,
            topology: Some(Topology { epoch: 1, subtopologies: None }),
            members: vec![Member::default()],
            ..DescribedGroup::default()
        };
        let found = statuses(&group);
        let names: Vec<_> = found.iter().map(|status| status.name.as_str()).collect();
        assert_eq!(names, ["MISSING_INTERNAL_TOPICS", "STALE_TOPOLOGY", "ASSIGNMENT_DELAYED"]);
        assert_eq!(found[0].detail, "Internal topics are missing: a");
        assert_eq!(statuses(&DescribedGroup::default()), []);
    }
}
