//! Describes groups of all four kinds. Share groups and streams groups have their own requests, which only Apache Kafka
//! serves.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::{Admin, ApiError, ClientError, CommittedOffset, GroupDescription, GroupMember};
use klamm_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use klamm_protocol::messages::streams_group_describe_response::{Subtopology, TaskIds};
use klamm_protocol::messages::{
    DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use klamm_protocol::{ApiRequest, ErrorCode};
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

use crate::failure::Failure;

/// The kind whose members read the same partitions, and have start offsets instead of commits.
pub(crate) const SHARE: &str = "share";

pub(crate) async fn describe(admin: &Admin, id: &str) -> Result<GroupDescription, Failure> {
    let mut outcome = admin.describe_group(id).await;
    if is_missing(&outcome) {
        outcome = describe_share_group(admin, id).await;
    }
    if is_missing(&outcome) {
        outcome = describe_streams_group(admin, id).await;
    }
    if is_missing(&outcome) {
        return Err(Failure::NotFound { what: format!("group {id}") });
    }
    Ok(outcome?)
}

/// The committed offsets of a group, or the start offsets of a share group.
pub(crate) async fn offsets(
    admin: &Admin,
    id: &str,
    kind: &str,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
    if kind != SHARE {
        return admin.committed_offsets(id).await;
    }
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: id.to_owned(), topics: None }];
    let mut offsets = BTreeMap::new();
    for group in ask(admin, id, &DescribeShareGroupOffsetsRequest { groups }).await?.groups {
        ApiError::check(group.error_code, group.error_message.as_deref())?;
        for topic in &group.topics {
            for one in &topic.partitions {
                ApiError::check(one.error_code, one.error_message.as_deref())?;
                let offset = Offset(one.start_offset);
                let start = CommittedOffset { offset, leader_epoch: None, metadata: String::new() };
                let at = partition(&topic.topic_name, one.partition_index).filter(|_| offset.0 >= 0);
                offsets.extend(at.map(|at| (at, start)));
            }
        }
    }
    Ok(offsets)
}

/// Whether there is no group of the requested kind.
fn is_missing(outcome: &Result<GroupDescription, ClientError>) -> bool {
    matches!(
        outcome,
        Err(ClientError::Unsupported { .. }
            | ClientError::Api(ApiError {
                code: ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion,
                ..
            }))
    )
}

async fn describe_share_group(admin: &Admin, id: &str) -> Result<GroupDescription, ClientError> {
    let request = ShareGroupDescribeRequest { group_ids: vec![id.to_owned()], ..Default::default() };
    let group = ask(admin, id, &request).await?.groups.pop().ok_or_else(not_found)?;
    ApiError::check(group.error_code, group.error_message.as_deref())?;
    let members = group.members.into_iter().map(|member| GroupMember {
        member: member.member_id,
        instance: None,
        epoch: Some(member.member_epoch),
        target_partitions: None,
        uses_classic_protocol: false,
        client_id: member.client_id,
        host: member.client_host,
        partitions: member
            .assignment
            .topic_partitions
            .iter()
            .flat_map(|topic| {
                topic.partitions.iter().filter_map(|number| partition(&topic.topic_name, *number))
            })
            .collect(),
    });
    Ok(GroupDescription {
        group: group.group_id,
        kind: SHARE,
        state: group.group_state,
        assignor: group.assignor_name,
        epoch: Some(group.group_epoch),
        target_epoch: Some(group.assignment_epoch),
        members: members.collect(),
    })
}

async fn describe_streams_group(admin: &Admin, id: &str) -> Result<GroupDescription, ClientError> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![id.to_owned()], ..Default::default() };
    let group = ask(admin, id, &request).await?.groups.pop().ok_or_else(not_found)?;
    ApiError::check(group.error_code, group.error_message.as_deref())?;
    let subtopologies = group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
    let members = group.members.into_iter().map(|member| GroupMember {
        partitions: partitions_of_tasks(&member.assignment.active_tasks, &subtopologies),
        member: member.member_id,
        instance: member.instance_id,
        epoch: Some(member.member_epoch),
        target_partitions: None,
        uses_classic_protocol: false,
        client_id: member.client_id,
        host: member.client_host,
    });
    Ok(GroupDescription {
        group: group.group_id,
        kind: "streams",
        state: group.group_state,
        assignor: group.assignor_name.unwrap_or_default(),
        epoch: Some(group.group_epoch),
        target_epoch: Some(group.assignment_epoch),
        members: members.collect(),
    })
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

/// Sends a request to the coordinator of a group, once: the page repeats it with its next refresh.
async fn ask<R: ApiRequest>(admin: &Admin, id: &str, request: &R) -> Result<R::Response, ClientError> {
    let coordinator = admin.group_coordinator(id).await?;
    admin.cluster().broker(coordinator).await?.call(request).await
}

fn partition(topic: &str, number: i32) -> Option<TopicPartition> {
    Some(TopicPartition::new(TopicName::new(topic).ok()?, PartitionId(number)))
}

fn not_found() -> ApiError {
    ApiError { code: ErrorCode::GroupIdNotFound, message: None }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::streams_group_describe_response::TopicInfo;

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
}
