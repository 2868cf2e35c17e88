//! OffsetCommit and TxnOffsetCommit.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use klamm_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use klamm_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use klamm_types::{LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, TopicId, TopicName};

use super::placement::{Place, STALE_POSITION_MS_MAX, deleted_origin, suspended_name};
use super::step::OffsetStep;
use crate::RequestId;
use crate::group::caller::Committer;
use crate::group::shard::{Membership, Step};
use crate::group::{Caller, CommittedOffset, GroupId, GroupRecord, GroupResponse};

/// One partition of an OffsetCommit or TxnOffsetCommit.
struct Offered<'a> {
    topic: Option<TopicName>,
    topic_id: TopicId,
    partition: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: Option<&'a str>,
    commit_time: Timestamp,
    expire_time: Option<Timestamp>,
}

impl OffsetStep<'_, '_> {
    pub(in crate::group) fn commit_offsets(
        &mut self,
        id: RequestId,
        caller: &Caller,
        request: OffsetCommitRequest,
    ) {
        let committer = Committer {
            version: caller.version,
            member: &request.member_id,
            instance: request.group_instance_id.as_deref(),
            epoch: request.generation_id_or_member_epoch,
            transactional: false,
        };
        let retention = Some(request.retention_time_ms).filter(|millis| *millis >= 0);
        let expire_time = retention.map(|millis| self.step.context.wall.plus_millis(millis));
        let mut offered = Vec::new();
        for topic in &request.topics {
            let (name, topic_id) = identify(self.step, &topic.name, topic.topic_id.into());
            let commit_time = commit_time(self.step, topic_id);
            offered.extend(topic.partitions.iter().map(|partition| Offered {
                topic: name.clone(),
                topic_id,
                partition: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata.as_deref(),
                commit_time,
                expire_time,
            }));
        }
        let mut errors = self.commit(&request.group_id, caller, &committer, &offered).into_iter();
        let topics = request.topics.iter().map(|topic| OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: (topic.partitions.iter().zip(&mut errors))
                .map(|(partition, error)| OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.code(),
                })
                .collect(),
        });
        let response = OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() };
        self.step.respond(id, GroupResponse::CommitOffsets(response));
    }

    pub(in crate::group) fn commit_transactional_offsets(
        &mut self,
        id: RequestId,
        caller: &Caller,
        request: TxnOffsetCommitRequest,
    ) {
        let committer = Committer {
            version: caller.version,
            member: &request.member_id,
            instance: request.group_instance_id.as_deref(),
            epoch: request.generation_id_or_member_epoch,
            transactional: true,
        };
        let mut offered = Vec::new();
        for topic in &request.topics {
            let (name, topic_id) = identify(self.step, &topic.name, topic.topic_id.into());
            let commit_time = commit_time(self.step, topic_id);
            offered.extend(topic.partitions.iter().map(|partition| Offered {
                topic: name.clone(),
                topic_id,
                partition: partition.partition_index,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.committed_metadata.as_deref(),
                commit_time,
                expire_time: None,
            }));
        }
        self.step.effects.producer = Some((ProducerId(request.producer_id), request.producer_epoch));
        let mut errors = self.commit(&request.group_id, caller, &committer, &offered).into_iter();
        if self.step.effects.records.is_empty() {
            self.step.effects.producer = None;
        }
        let topics = request.topics.iter().map(|topic| TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: (topic.partitions.iter().zip(&mut errors))
                .map(|(partition, error)| TxnOffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: error.code(),
                })
                .collect(),
        });
        let topics = topics.collect();
        let response = TxnOffsetCommitResponse { topics, ..TxnOffsetCommitResponse::default() };
        self.step.respond(id, GroupResponse::CommitTransactionalOffsets(response));
    }

    /// Writes the valid offsets, and returns the error code of each partition.
    fn commit(
        &mut self,
        group: &str,
        caller: &Caller,
        committer: &Committer<'_>,
        offered: &[Offered<'_>],
    ) -> Vec<ErrorCode> {
        if let Err(error) = self.check_commit(group, committer, offered) {
            return vec![error; offered.len()];
        }
        let id = match self.shard.groups.get_key_value(group) {
            Some((id, _)) => Arc::clone(id),
            None => GroupId::from(group),
        };
        if committer.epoch >= 0 && !committer.transactional {
            self.shard.renew_classic_session(self.step, &id, committer.member);
        }
        if self.awaits_move(group, offered) {
            self.schedule_moves(&id, 0);
            // A transaction must not wait for itself. Clients abort it on UNKNOWN_MEMBER_ID.
            let error = if self.blocks_move(group) {
                ErrorCode::UnknownMemberId
            } else {
                ErrorCode::CoordinatorLoadInProgress
            };
            return vec![error; offered.len()];
        }
        if offered.iter().any(|one| self.is_from_before_swap(group, caller, committer, one)) {
            // UNKNOWN_MEMBER_ID would make librdkafka give up the other topics that it has assigned manually.
            let error = if committer.transactional || committer.epoch >= 0 {
                ErrorCode::UnknownMemberId
            } else {
                ErrorCode::RebalanceInProgress
            };
            return vec![error; offered.len()];
        }
        let errors = offered.iter().map(|partition| {
            let mut topic = partition.topic.clone().ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let mut value = self.committed_offset(partition)?;
            let partition = PartitionId(partition.partition);
            let context = self.step.context;
            if caller.commits_epoch_zero
                && let Some(current) = context.image.topics.partition(value.topic_id, partition)
            {
                // It does not show which topic was read, and the next consumer would detect a truncation (KIP-320).
                value.leader_epoch.take_if(|epoch| epoch.0 == 0 && *epoch < current.leader_epoch);
            }
            let known = self.shard.group(group);
            if known.is_none_or(|group| group.offsets.get(&topic, partition).is_none())
                && let Some(old) = deleted_origin(&context.image, partition, &value)
            {
                let is_gone = context.image.topics.partition(value.topic_id, partition).is_none();
                if committer.epoch < 0 {
                    // An administrator may have loaded the same records again. The epoch would make them look truncated.
                    value.leader_epoch = None;
                } else if is_gone
                    || known.is_some_and(|group| {
                        group.is_late(context, committer.member, (old, partition), &value)
                    })
                {
                    // It would skip records of the new topic, and an undelete would repeat those of the old one.
                    (topic, value.topic_id) = (suspended_name(old), old);
                }
            }
            self.write(GroupRecord::Offset { group: Arc::clone(&id), topic, partition, value: Some(value) });
            Ok(())
        });
        errors.map(|outcome: Result<(), ErrorCode>| outcome.err().unwrap_or_default()).collect()
    }

    /// Whether a consumer offers its position in the topic that had the name before a swap.
    fn is_from_before_swap(
        &self,
        group: &str,
        caller: &Caller,
        committer: &Committer<'_>,
        offered: &Offered<'_>,
    ) -> bool {
        let context = self.step.context;
        let swap = context.image.undeletion(offered.topic_id).filter(|one| one.name_was_reused);
        let Some(swap) = swap.filter(|swap| context.wall < swap.at.plus_millis(STALE_POSITION_MS_MAX)) else {
            return false;
        };
        if committer.epoch >= 0 {
            return caller.rejoins_in_background && self.shard.unfetched.contains_key(committer.member);
        }
        // No fence reaches a consumer that assigns its partitions manually, so it may not lower a restored offset.
        // An administrator's reset has no leader epoch, and is in no transaction.
        let stored = self.shard.group(group).zip(offered.topic.as_ref());
        let stored = stored.and_then(|(group, name)| group.offsets.get(name, PartitionId(offered.partition)));
        (committer.transactional || offered.leader_epoch >= 0)
            && stored
                .is_some_and(|old| offered.offset < old.value.offset.0 && swap.at == old.value.commit_time)
    }

    fn awaits_move(&self, group: &str, offered: &[Offered<'_>]) -> bool {
        let Some(group) = self.shard.group(group) else { return false };
        offered.chunk_by(|one, next| one.topic_id == next.topic_id).any(|of_topic| {
            let Offered { topic: Some(name), topic_id, .. } = &of_topic[0] else { return false };
            let partitions = of_topic.iter().map(|offered| PartitionId(offered.partition));
            group.offsets.awaits_move(&self.step.context.image, (name, *topic_id), partitions)
        })
    }

    /// Whether a move in the group waits for the transaction of this step.
    fn blocks_move(&self, group: &str) -> bool {
        let Some(((producer, _), group)) = self.step.effects.producer.zip(self.shard.group(group)) else {
            return false;
        };
        group.offsets.misplaced(&self.step.context.image).any(|from| from.producer == Some(producer))
    }

    fn check_commit(
        &self,
        group: &str,
        committer: &Committer<'_>,
        offered: &[Offered<'_>],
    ) -> Result<(), ErrorCode> {
        match self.shard.group(group).map(|group| &group.membership) {
            Some(Membership::Classic(group)) => group.check_commit(committer),
            Some(Membership::Consumer(group)) => {
                let partitions: Vec<(TopicId, PartitionId)> = offered
                    .iter()
                    .map(|partition| (partition.topic_id, PartitionId(partition.partition)))
                    .collect();
                group.check_commit(committer, &partitions)
            }
            Some(Membership::Streams(group)) => {
                let named =
                    offered.iter().filter_map(|offered| Some((offered.topic.as_ref()?, offered.partition)));
                group.check_commit(committer, &named.collect::<Vec<_>>())
            }
            Some(Membership::Share(_)) => Err(ErrorCode::GroupIdNotFound),
            // If the group has no members, clients that are not members may commit.
            Some(Membership::Simple) | None if committer.epoch < 0 => Ok(()),
            Some(Membership::Simple) => Err(ErrorCode::UnknownMemberId),
            None if committer.knows_group_errors() => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    fn committed_offset(&self, offered: &Offered<'_>) -> Result<CommittedOffset, ErrorCode> {
        let metadata = offered.metadata.unwrap_or_default();
        let limit = self.shard.config.offset_metadata_len_max;
        // Kafka counts UTF-16 code units. A string never has more of them than bytes.
        if metadata.len() > limit && metadata.encode_utf16().count() > limit {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        Ok(CommittedOffset {
            offset: Offset(offered.offset),
            leader_epoch: (offered.leader_epoch >= 0).then_some(LeaderEpoch(offered.leader_epoch)),
            // Avoid an allocation for each empty string.
            metadata: if metadata.is_empty() { Arc::default() } else { metadata.into() },
            commit_time: offered.commit_time,
            expire_time: offered.expire_time,
            topic_id: offered.topic_id,
        })
    }
}

fn commit_time(step: &Step<'_>, topic: TopicId) -> Timestamp {
    let wall = step.context.wall;
    Place::of(&step.context.image, topic).map_or(wall, |place| place.commit_time(wall))
}

/// The name and id of a topic in a request. If the request has no id, it is looked up in the metadata.
fn identify(step: &Step<'_>, name: &str, id: TopicId) -> (Option<TopicName>, TopicId) {
    let Ok(name) = TopicName::new(name) else { return (None, id) };
    let known = || step.context.image.topics.topic_by_name(&name).map(|topic| topic.id);
    let id = if id == TopicId::ZERO { known().unwrap_or(TopicId::ZERO) } else { id };
    (Some(name), id)
}
