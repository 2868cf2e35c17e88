//! Lists, describes and deletes groups, and manages their committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_protocol::POSITIONS_FILTER;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use klamm_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use klamm_protocol::messages::{
    DeleteGroupsRequest, ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
    OffsetFetchResponse,
};
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId, TopicName, TopicPartition};

use super::Admin;
use crate::error::{ApiError, ClientError};
use crate::retries::Retries;

mod dead_letters;
mod description;
mod lag;
mod membership;
mod rebalances;
mod share;
mod streams;

pub use dead_letters::{DeadLetterProblem, DeadLetterTopic};
pub use description::{GroupDescription, GroupMember};
pub use lag::PartitionLag;
pub use share::{ShareGroup, ShareRecords};
pub use streams::{StreamsMember, StreamsStatus};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupSummary {
    pub group: String,
    /// `classic`, `consumer`, `share` or `streams`; empty if the broker does not report it.
    pub kind: String,
    /// The group's state, such as `Stable`; empty if the broker does not report it.
    pub state: String,
    /// The value `consumer` for consumers; empty for a group that only commits offsets.
    pub protocol_type: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset that the group reads. For a share group, its start offset: the first unfinished record.
    pub offset: Offset,
    /// The number of unfinished records of a share group, if the broker reports it. Some after `offset` may be finished.
    pub unfinished: Option<u64>,
    /// The leader epoch of the last consumed record, if known.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The metadata string that was committed with the offset.
    pub metadata: String,
}

/// The result for each partition.
type PerPartition = Vec<(TopicPartition, Result<(), ApiError>)>;

impl CommittedOffset {
    /// The group's lag, given the number of offsets from this one to the end of the log.
    pub fn lag(&self, offsets_to_end: u64) -> u64 {
        // The broker's number may include deleted records.
        self.unfinished.map_or(offsets_to_end, |unfinished| unfinished.min(offsets_to_end))
    }

    /// The committed offsets of a group of this kind, or the start offsets of a share group.
    pub async fn of_group(
        admin: &Admin,
        group: &str,
        kind: &str,
    ) -> Result<BTreeMap<TopicPartition, Self>, ClientError> {
        if kind == ShareGroup::KIND {
            return ShareGroup::new(admin, group).start_offsets().await;
        }
        admin.committed_offsets(group).await
    }

    /// The partitions of `committed`, and all others of their topics, in order. A consumer that finds no commit for a
    /// partition starts at its end by default, so a reset that left those out would skip their records.
    pub async fn whole_topics(
        admin: &Admin,
        committed: &BTreeMap<TopicPartition, Self>,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let mut names: Vec<_> = committed.keys().map(|at| at.topic.to_string()).collect();
        names.dedup();
        let mut partitions: BTreeSet<_> = committed.keys().cloned().collect();
        for topic in admin.cluster.metadata(Some(&names)).await?.topics {
            let Some(name) = topic.name.and_then(|name| TopicName::new(&name).ok()) else { continue };
            let numbers = topic.partitions.iter().map(|partition| PartitionId(partition.partition_index));
            partitions.extend(numbers.map(|number| TopicPartition::new(name.clone(), number)));
        }
        Ok(partitions.into_iter().collect())
    }

    /// Sets the offsets that [`Self::of_group`] returns. Returns a result for each partition.
    pub async fn reset(
        admin: &Admin,
        group: &str,
        kind: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<PerPartition, ClientError> {
        if kind == ShareGroup::KIND {
            return ShareGroup::new(admin, group).alter_start_offsets(offsets).await;
        }
        admin.alter_committed_offsets(group, offsets).await
    }

    /// Like [`Admin::committed_offsets`], but waits until no open transaction has offsets of the group.
    pub async fn stable(admin: &Admin, group: &str) -> Result<BTreeMap<TopicPartition, Self>, ClientError> {
        admin.fetch_offsets(group, true).await
    }

    /// Like [`Admin::alter_committed_offsets`], but with the metadata of each offset.
    pub async fn commit(
        admin: &Admin,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Self>,
    ) -> Result<PerPartition, ClientError> {
        let offsets = offsets.iter().map(|(at, it)| (at, it.offset, it.metadata.as_str()));
        admin.commit_with_metadata(group, ("", -1), offsets.collect()).await
    }

    /// Like [`Admin::committed_offsets`], but only for the given partitions.
    pub async fn of_partitions(
        admin: &Admin,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Self>, ClientError> {
        let choose = |version| {
            let topics = super::partitions::by_topic(partitions.iter().map(|at| (at, at.partition.0)));
            let (group_id, topics) = (group.to_owned(), topics.into_iter());
            if version < 8 {
                let topics = topics
                    .map(|(name, partition_indexes)| OffsetFetchRequestTopic { name, partition_indexes });
                return OffsetFetchRequest { group_id, topics: Some(topics.collect()), ..Default::default() };
            }
            let topics = topics.map(|(name, partition_indexes)| OffsetFetchRequestTopics {
                name,
                partition_indexes,
                ..Default::default()
            });
            let group =
                OffsetFetchRequestGroup { group_id, topics: Some(topics.collect()), ..Default::default() };
            OffsetFetchRequest { groups: vec![group], ..Default::default() }
        };
        admin.ask_coordinator(group, 9, choose, committed).await
    }
}

impl Admin {
    /// Returns all groups of the cluster, sorted by id. Requests them from all brokers, since each one lists only the
    /// groups that it coordinates.
    pub async fn list_groups(&self) -> Result<Vec<GroupSummary>, ClientError> {
        self.matching_groups(&ListGroupsRequest::default()).await
    }

    /// The groups and share groups with positions in a topic, as far as the client may describe them. For a
    /// topic in the trash, these positions come back with it.
    pub async fn groups_with_positions(&self, topic: TopicId) -> Result<Vec<GroupSummary>, ClientError> {
        let states_filter = vec![format!("{POSITIONS_FILTER}{topic}")];
        self.matching_groups(&ListGroupsRequest { states_filter, ..ListGroupsRequest::default() }).await
    }

    async fn matching_groups(&self, request: &ListGroupsRequest) -> Result<Vec<GroupSummary>, ClientError> {
        self.cluster.metadata(Some(&[])).await?;
        let brokers = self.cluster.brokers();
        let lists = join_all(brokers.iter().map(|(id, _)| self.groups_of(*id, request))).await;
        let mut groups = BTreeSet::new();
        for list in lists {
            groups.extend(list?);
        }
        Ok(groups.into_iter().collect())
    }

    async fn groups_of(
        &self,
        broker: BrokerId,
        request: &ListGroupsRequest,
    ) -> Result<Vec<GroupSummary>, ClientError> {
        let mut retries = Retries::for_operation(self.cluster.options());
        loop {
            let asked = async {
                let answer = self.cluster.broker(broker).await?.call(request).await?;
                ApiError::check(answer.error_code, None)?;
                Ok::<_, ClientError>(answer.groups)
            };
            match asked.await {
                Ok(groups) => {
                    let summary = groups.into_iter().map(|group| GroupSummary {
                        group: group.group_id,
                        kind: group.group_type.to_lowercase(),
                        state: group.group_state,
                        protocol_type: group.protocol_type,
                    });
                    return Ok(summary.collect());
                }
                Err(error) if error.is_retryable() => retries.pause(error).await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the committed offsets of a group. Empty if the group has none or does not exist.
    pub async fn committed_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        self.fetch_offsets(group, false).await
    }

    async fn fetch_offsets(
        &self,
        group: &str,
        require_stable: bool,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        let by_group = OffsetFetchRequest {
            require_stable,
            groups: vec![OffsetFetchRequestGroup {
                group_id: group.to_owned(),
                topics: None,
                ..OffsetFetchRequestGroup::default()
            }],
            ..OffsetFetchRequest::default()
        };
        let plain = OffsetFetchRequest {
            group_id: group.to_owned(),
            topics: None,
            require_stable,
            groups: Vec::new(),
        };
        // From version 10 on, the request has topic ids instead of names.
        let choose = |version| if version >= 8 { by_group.clone() } else { plain.clone() };
        self.ask_coordinator(group, 9, choose, committed).await
    }

    /// Sets committed offsets of a group, with empty metadata. Returns a result for each partition. All fail if the
    /// group has active members.
    pub async fn alter_committed_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<PerPartition, ClientError> {
        self.commit_offsets(group, ("", -1), offsets).await
    }

    /// Commits offsets as a member with the given id and epoch.
    async fn commit_offsets(
        &self,
        group: &str,
        member: (&str, i32),
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<PerPartition, ClientError> {
        let offsets = offsets.iter().map(|(at, offset)| (at, *offset, "")).collect();
        self.commit_with_metadata(group, member, offsets).await
    }

    async fn commit_with_metadata(
        &self,
        group: &str,
        (member, epoch): (&str, i32),
        offsets: Vec<(&TopicPartition, Offset, &str)>,
    ) -> Result<PerPartition, ClientError> {
        let partition =
            |(at, offset, metadata): &(&TopicPartition, Offset, &str)| OffsetCommitRequestPartition {
                partition_index: at.partition.0,
                committed_offset: offset.0,
                committed_metadata: Some((*metadata).to_owned()),
                ..OffsetCommitRequestPartition::default()
            };
        let topics = super::partitions::by_topic(offsets.iter().map(|entry| (entry.0, partition(entry))));
        let topic = |(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions,
            ..OffsetCommitRequestTopic::default()
        };
        let request = OffsetCommitRequest {
            group_id: group.to_owned(),
            member_id: member.to_owned(),
            generation_id_or_member_epoch: epoch,
            topics: topics.into_iter().map(topic).collect(),
            ..OffsetCommitRequest::default()
        };
        self.ask_coordinator(
            group,
            9,
            |_| request.clone(),
            |answer| {
                let topics = answer.topics.into_iter().flat_map(|topic| {
                    let partitions = topic.partitions.into_iter();
                    partitions.map(move |one| (topic.name.clone(), one.partition_index, one.error_code))
                });
                outcomes(topics)
            },
        )
        .await
    }

    /// Deletes committed offsets of partitions that the group no longer subscribes to. Returns a result for each
    /// partition.
    pub async fn delete_committed_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition, ClientError> {
        let partition =
            |at: &TopicPartition| OffsetDeleteRequestPartition { partition_index: at.partition.0 };
        let topics = super::partitions::by_topic(partitions.iter().map(|at| (at, partition(at))));
        let topic = |(name, partitions)| OffsetDeleteRequestTopic { name, partitions };
        let request = OffsetDeleteRequest {
            group_id: group.to_owned(),
            topics: topics.into_iter().map(topic).collect(),
        };
        self.ask_coordinator(
            group,
            i16::MAX,
            |_| request.clone(),
            |answer| {
                ApiError::check(answer.error_code, None)?;
                let topics = answer.topics.into_iter().flat_map(|topic| {
                    let partitions = topic.partitions.into_iter();
                    partitions.map(move |one| (topic.name.clone(), one.partition_index, one.error_code))
                });
                outcomes(topics)
            },
        )
        .await
    }

    /// Deletes a group without members, including its offsets.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        let request = DeleteGroupsRequest { groups_names: vec![group.to_owned()] };
        self.ask_coordinator(
            group,
            i16::MAX,
            |_| request.clone(),
            |answer| {
                for result in answer.results {
                    ApiError::check(result.error_code, result.error_message.as_deref())?;
                }
                Ok(())
            },
        )
        .await
    }
}

fn partition(topic: &str, number: i32) -> Option<TopicPartition> {
    TopicName::new(topic).ok().map(|topic| TopicPartition::new(topic, PartitionId(number)))
}

fn outcomes(found: impl Iterator<Item = (String, i32, i16)>) -> Result<PerPartition, ClientError> {
    let mut outcomes = PerPartition::new();
    for (topic, number, code) in found {
        let outcome = ApiError::check(code, None);
        // If the error of one partition is temporary, repeat the whole request.
        if let Err(error) = outcome.as_ref().map_err(Clone::clone)
            && error.is_retryable()
        {
            return Err(error.into());
        }
        outcomes.extend(partition(&topic, number).map(|at| (at, outcome)));
    }
    Ok(outcomes)
}

fn committed(answer: OffsetFetchResponse) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
    ApiError::check(answer.error_code, None)?;
    let mut offsets = BTreeMap::new();
    let mut add = |topic: &str, number: i32, offset: i64, epoch: i32, metadata: Option<String>| {
        if let Some(at) = partition(topic, number).filter(|_| offset >= 0) {
            let leader_epoch = (epoch >= 0).then_some(LeaderEpoch(epoch));
            let metadata = metadata.unwrap_or_default();
            let offset = Offset(offset);
            offsets.insert(at, CommittedOffset { offset, unfinished: None, leader_epoch, metadata });
        }
    };
    for topic in answer.topics {
        for one in topic.partitions {
            ApiError::check(one.error_code, None)?;
            let (offset, epoch) = (one.committed_offset, one.committed_leader_epoch);
            add(&topic.name, one.partition_index, offset, epoch, one.metadata);
        }
    }
    for group in answer.groups {
        ApiError::check(group.error_code, None)?;
        for topic in group.topics {
            for one in topic.partitions {
                ApiError::check(one.error_code, None)?;
                let (offset, epoch) = (one.committed_offset, one.committed_leader_epoch);
                add(&topic.name, one.partition_index, offset, epoch, one.metadata);
            }
        }
    }
    Ok(offsets)
}
