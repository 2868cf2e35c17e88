//! The requests about a share group (KIP-932).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use klamm_protocol::messages::share_group_describe_response::Member;
use klamm_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeConfigsRequest, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::{BrokerId, Offset, TopicPartition};

use super::description::not_found;
use super::{Admin, CommittedOffset, GroupDescription, GroupMember, PerPartition, outcomes, partition};
use crate::admin::partitions::by_topic;
use crate::error::{ApiError, ClientError};

#[derive(Clone, Copy, Debug)]
pub struct ShareGroup<'a> {
    pub(super) admin: &'a Admin,
    pub(super) id: &'a str,
}

/// The numbers of unfinished records of a partition, by state. A number is `None` if it is unknown. A leader
/// knows `delayed` and `pending_dead_letters` only while it has loaded the share partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareRecords {
    /// Records that members have acquired.
    pub in_flight: Option<u64>,
    /// Records whose delivery is delayed.
    pub delayed: Option<u64>,
    /// Records that the group has given up, and whose dead letters are not written yet.
    pub pending_dead_letters: Option<u64>,
}

impl<'a> ShareGroup<'a> {
    /// The group type.
    pub const KIND: &'static str = "share";

    pub fn new(admin: &'a Admin, id: &'a str) -> Self {
        Self { admin, id }
    }

    pub(super) async fn describe(self) -> Result<GroupDescription, ClientError> {
        let request = ShareGroupDescribeRequest { group_ids: vec![self.id.to_owned()], ..Default::default() };
        let decode = |mut response: ShareGroupDescribeResponse| {
            let group = response.groups.pop().ok_or_else(not_found)?;
            ApiError::check(group.error_code, group.error_message.as_deref())?;
            Ok(GroupDescription {
                group: group.group_id,
                kind: Self::KIND,
                state: group.group_state,
                assignor: group.assignor_name,
                epoch: Some(group.group_epoch),
                target_epoch: Some(group.assignment_epoch),
                members: group.members.into_iter().map(member).collect(),
                statuses: Vec::new(),
            })
        };
        self.admin.ask_coordinator(self.id, i16::MAX, |_| request.clone(), decode).await
    }

    /// Joins, stays in or leaves the group.
    pub(crate) async fn heartbeat(
        self,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let decode = |response: ShareGroupHeartbeatResponse| {
            ApiError::check(response.error_code, response.error_message.as_deref())?;
            Ok(response)
        };
        self.admin.ask_coordinator(self.id, i16::MAX, |_| request.clone(), decode).await
    }

    /// The start offset of each partition that has one. Empty if the group does not exist.
    pub async fn start_offsets(self) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: self.id.to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
        self.admin.ask_coordinator(self.id, i16::MAX, |_| request.clone(), start_offsets).await
    }

    /// Sets start offsets, and forgets what was delivered and acknowledged in these partitions. Creates the group if
    /// needed, and fails if it has members.
    pub(super) async fn alter_start_offsets(
        self,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<PerPartition, ClientError> {
        let partitions = offsets.iter().map(|(at, offset)| {
            (
                at,
                AlterShareGroupOffsetsRequestPartition {
                    partition_index: at.partition.0,
                    start_offset: offset.0,
                },
            )
        });
        let topic = |(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic { topic_name, partitions };
        let topics = by_topic(partitions).into_iter().map(topic).collect();
        let request = AlterShareGroupOffsetsRequest { group_id: self.id.to_owned(), topics };
        let decode = |response: AlterShareGroupOffsetsResponse| {
            ApiError::check(response.error_code, response.error_message.as_deref())?;
            outcomes(response.responses.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|one| (topic.topic_name.clone(), one.partition_index, one.error_code))
            }))
        };
        self.admin.ask_coordinator(self.id, i16::MAX, |_| request.clone(), decode).await
    }

    /// Deletes the state of the topics of `partitions`, always for all their partitions. Fails if the group has members.
    pub async fn delete_start_offsets(
        self,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition, ClientError> {
        let names: BTreeSet<_> = partitions.iter().map(|at| at.topic.to_string()).collect();
        let topics = names.into_iter().map(|topic_name| DeleteShareGroupOffsetsRequestTopic { topic_name });
        let request =
            DeleteShareGroupOffsetsRequest { group_id: self.id.to_owned(), topics: topics.collect() };
        let decode = |response: DeleteShareGroupOffsetsResponse| {
            ApiError::check(response.error_code, response.error_message.as_deref())?;
            let outcome = |at: &TopicPartition| {
                let topic = response.responses.iter().find(|topic| topic.topic_name == at.topic.as_str());
                let unanswered = ErrorCode::UnknownTopicOrPartition.code();
                (at.clone(), ApiError::check(topic.map_or(unanswered, |topic| topic.error_code), None))
            };
            Ok(partitions.iter().map(outcome).collect())
        };
        self.admin.ask_coordinator(self.id, i16::MAX, |_| request.clone(), decode).await
    }

    /// Requests the numbers of unfinished records from the leaders of `partitions`, without retries. A
    /// partition is left out if its leader does not respond, is Apache Kafka's, or does not let the user
    /// describe the cluster.
    pub async fn records(self, partitions: &[TopicPartition]) -> BTreeMap<TopicPartition, ShareRecords> {
        let names = partitions.iter().map(|at| at.topic.clone()).collect();
        let topics = self.admin.cluster.topics(&names).await;
        let mut by_leader: BTreeMap<BrokerId, Vec<&TopicPartition>> = BTreeMap::new();
        for at in partitions {
            let topic = topics.get(&at.topic).and_then(|topic| topic.as_ref().ok());
            if let Some(leader) = topic.and_then(|topic| topic.partition(at.partition)?.leader) {
                by_leader.entry(leader).or_default().push(at);
            }
        }
        let requests: Vec<_> = by_leader.keys().map(|leader| self.records_at(*leader)).collect();
        let unloaded = ShareRecords { in_flight: Some(0), ..ShareRecords::default() };
        let mut records = BTreeMap::new();
        for (response, led) in join_all(requests).await.into_iter().zip(by_leader.into_values()) {
            let Ok(loaded) = response else { continue };
            records
                .extend(led.into_iter().map(|at| (at.clone(), loaded.get(at).copied().unwrap_or(unloaded))));
        }
        records
    }

    async fn records_at(
        self,
        broker: BrokerId,
    ) -> Result<BTreeMap<TopicPartition, ShareRecords>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: PrivateResource::ShareRecords.code(),
            resource_name: broker.to_string(),
            configuration_keys: Some(vec![self.id.to_owned()]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut response = self.admin.cluster.broker(broker).await?.call(&request).await?;
        let result = response.results.pop().ok_or_else(not_found)?;
        ApiError::check(result.error_code, result.error_message.as_deref())?;
        Ok(result.configs.iter().filter_map(|entry| parse_records(entry.value.as_deref()?)).collect())
    }
}

fn member(member: Member) -> GroupMember {
    let topics = member.assignment.topic_partitions.iter();
    let partitions = topics
        .flat_map(|topic| topic.partitions.iter().filter_map(|number| partition(&topic.topic_name, *number)));
    GroupMember {
        partitions: partitions.collect(),
        member: member.member_id,
        instance: None,
        epoch: Some(member.member_epoch),
        target_partitions: None,
        uses_classic_protocol: false,
        is_awaited: false,
        client_id: member.client_id,
        host: member.client_host,
        streams: None,
    }
}

fn start_offsets(
    response: DescribeShareGroupOffsetsResponse,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
    let mut offsets = BTreeMap::new();
    for group in response.groups {
        ApiError::check(group.error_code, group.error_message.as_deref())?;
        for topic in &group.topics {
            for one in &topic.partitions {
                ApiError::check(one.error_code, one.error_message.as_deref())?;
                let start = CommittedOffset {
                    offset: Offset(one.start_offset),
                    unfinished: u64::try_from(one.lag).ok(),
                    leader_epoch: None,
                    metadata: String::new(),
                };
                let at = partition(&topic.topic_name, one.partition_index).filter(|_| one.start_offset >= 0);
                offsets.extend(at.map(|at| (at, start)));
            }
        }
    }
    Ok(offsets)
}

/// Parses a partition and its three numbers, such as `jobs-0 5 0 1`.
fn parse_records(text: &str) -> Option<(TopicPartition, ShareRecords)> {
    let mut words = text.split(' ');
    let at = TopicPartition::parse_dir_name(words.next()?)?;
    let mut number = || words.next()?.parse().ok();
    Some((at, ShareRecords { in_flight: number(), delayed: number(), pending_dead_letters: number() }))
}
