//! Describes a group with its members and their partitions.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, consumer_group_describe_response,
    describe_groups_response,
};
use klamm_protocol::{Budget, DecodeError, ErrorCode, Reader};
use klamm_types::TopicPartition;

use super::{Admin, ShareGroup, StreamsMember, StreamsStatus, partition, streams};
use crate::error::{ApiError, ClientError};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    pub group: String,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The group's state, such as `Stable`.
    pub state: String,
    /// The name of the assignor, such as `range` or `uniform`; empty before the first assignment.
    pub assignor: String,
    /// The group epoch. Classic groups do not report their generation.
    pub epoch: Option<i32>,
    /// The group epoch of the target assignment; not in classic groups.
    pub target_epoch: Option<i32>,
    pub members: Vec<GroupMember>,
    /// What keeps a Streams group from running normally.
    pub statuses: Vec<StreamsStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    pub member: String,
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    pub client_id: String,
    /// The client's address, as `/10.0.0.1`.
    pub host: String,
    pub partitions: BTreeSet<TopicPartition>,
    /// The member epoch; not in classic groups.
    pub epoch: Option<i32>,
    /// The partitions that the member owns after the rebalance; only in consumer groups.
    pub target_partitions: Option<BTreeSet<TopicPartition>>,
    pub uses_classic_protocol: bool,
    /// Whether the rebalance of a classic group waits for it. Apache Kafka does not report this.
    pub is_awaited: bool,
    /// Only in Streams groups.
    pub streams: Option<StreamsMember>,
}

impl GroupDescription {
    /// Like [`Admin::describe_group`], but also for share groups and Streams groups, which have their own requests.
    pub async fn of_any_kind(admin: &Admin, group: &str) -> Result<Self, ClientError> {
        let first = admin.describe_group(group).await;
        if !is_missing(&first) {
            return first;
        }
        let mut other = ShareGroup::new(admin, group).describe().await;
        if is_missing(&other) {
            other = streams::describe(admin, group).await;
        }
        if is_missing(&other) { first } else { other }
    }

    /// Fails as the deletion of the group or a reset of its offsets would, if it has members.
    pub fn check_empty(&self) -> Result<(), ApiError> {
        if self.members.is_empty() {
            return Ok(());
        }
        Err(ApiError { code: ErrorCode::NonEmptyGroup, message: None })
    }

    pub fn is_share(&self) -> bool {
        self.kind == ShareGroup::KIND
    }

    pub fn is_streams(&self) -> bool {
        self.kind == streams::KIND
    }
}

/// Whether there is no group of the requested kind.
fn is_missing(outcome: &Result<GroupDescription, ClientError>) -> bool {
    use ErrorCode::{GroupIdNotFound, UnsupportedVersion};
    matches!(
        outcome,
        Err(ClientError::Unsupported { .. }
            | ClientError::Api(ApiError { code: GroupIdNotFound | UnsupportedVersion, .. }))
    )
}

impl Admin {
    /// Describes a classic group or a consumer group with its members.
    ///
    /// # Errors
    /// [`ClientError`]; `GROUP_ID_NOT_FOUND` if the group does not exist.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let outcome = self.describe_consumer_group(group).await;
        if !is_missing(&outcome) {
            return outcome;
        }
        let request = DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
        self.ask_coordinator(
            group,
            i16::MAX,
            |_| request.clone(),
            |answer| {
                let found = answer.groups.into_iter().next();
                let found = found.ok_or_else(not_found)?;
                ApiError::check(found.error_code, found.error_message.as_deref())?;
                // Before version 6, a missing group has the state `Dead` and no error.
                if found.group_state == "Dead" {
                    return Err(not_found().into());
                }
                Ok(classic(found))
            },
        )
        .await
    }

    async fn describe_consumer_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
        self.ask_coordinator(
            group,
            i16::MAX,
            |_| request.clone(),
            |answer| {
                let found = answer.groups.into_iter().next();
                let found = found.ok_or_else(not_found)?;
                ApiError::check(found.error_code, found.error_message.as_deref())?;
                Ok(consumer(found))
            },
        )
        .await
    }
}

pub(super) fn not_found() -> ApiError {
    ApiError { code: ErrorCode::GroupIdNotFound, message: None }
}

fn consumer(group: consumer_group_describe_response::DescribedGroup) -> GroupDescription {
    let partitions = |assignment: &consumer_group_describe_response::Assignment| -> BTreeSet<_> {
        let topics = assignment.topic_partitions.iter();
        topics
            .flat_map(|topic| {
                topic.partitions.iter().filter_map(|number| partition(&topic.topic_name, *number))
            })
            .collect()
    };
    let members = group.members.into_iter().map(|member| GroupMember {
        member: member.member_id,
        instance: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        partitions: partitions(&member.assignment),
        epoch: Some(member.member_epoch),
        target_partitions: Some(partitions(&member.target_assignment)),
        uses_classic_protocol: member.member_type == 0,
        is_awaited: false,
        streams: None,
    });
    GroupDescription {
        group: group.group_id,
        kind: "consumer",
        state: group.group_state,
        assignor: group.assignor_name,
        epoch: Some(group.group_epoch),
        target_epoch: Some(group.assignment_epoch),
        members: members.collect(),
        statuses: Vec::new(),
    }
}

fn classic(group: describe_groups_response::DescribedGroup) -> GroupDescription {
    let is_consumer = matches!(group.protocol_type.as_str(), "consumer" | "");
    let members = group.members.into_iter().map(|member| GroupMember {
        member: member.member_id,
        instance: member.group_instance_id,
        client_id: member.client_id,
        host: member.client_host,
        // Other types of groups, such as those of Kafka Connect, use another format for assignments.
        partitions: if is_consumer { assigned(&member.member_assignment) } else { BTreeSet::new() },
        epoch: None,
        target_partitions: None,
        uses_classic_protocol: true,
        is_awaited: member.is_awaited,
        streams: None,
    });
    GroupDescription {
        group: group.group_id,
        kind: "classic",
        state: group.group_state,
        assignor: group.protocol_data,
        epoch: None,
        target_epoch: None,
        members: members.collect(),
        statuses: Vec::new(),
    }
}

/// The partitions in a consumer's assignment (`ConsumerProtocolAssignment`). Empty if it cannot be decoded.
fn assigned(assignment: &Bytes) -> BTreeSet<TopicPartition> {
    read_assignment(assignment).unwrap_or_default()
}

fn read_assignment(assignment: &Bytes) -> Result<BTreeSet<TopicPartition>, DecodeError> {
    if assignment.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut reader = Reader::new(assignment, Budget::for_response(assignment.len()));
    let _version = reader.int16()?;
    let topics = reader
        .array(false, 6, |reader| Ok((reader.string(false)?, reader.array(false, 4, Reader::int32)?)))?;
    let partitions = topics
        .iter()
        .flat_map(|(topic, numbers)| numbers.iter().filter_map(|number| partition(topic, *number)));
    Ok(partitions.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_is_read_and_nonsense_is_none() {
        let assignment = [
            &[0, 3][..],                           // version
            &[0, 0, 0, 1, 0, 1, b't'],             // one topic, `t`
            &[0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 5], // partitions 0 and 5
            &[255, 255, 255, 255],                 // no user data
        ]
        .concat();
        let found = assigned(&Bytes::from(assignment.clone()));
        assert_eq!(found.iter().map(ToString::to_string).collect::<Vec<_>>(), ["t-0", "t-5"]);
        assert!(assigned(&Bytes::new()).is_empty());
        assert!(assigned(&Bytes::from(assignment[..12].to_vec())).is_empty());
    }
}
