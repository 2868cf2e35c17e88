//! ConsumerGroupDescribe.

use std::collections::BTreeMap;

use klamm_metadata::MetadataImage;
use klamm_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use klamm_types::{PartitionId, TopicId};

use super::group::ConsumerGroup;
use super::heartbeat::{not_a_consumer_group, not_found};
use crate::Context;
use crate::group::shard::GroupShard;
use crate::group::{ConsumerMemberValue, GroupId, MemberId};

impl GroupShard {
    /// Handles one group of a ConsumerGroupDescribe request.
    pub(in crate::group) fn describe_consumer_group(
        &self,
        context: &Context,
        id: &GroupId,
    ) -> DescribedGroup {
        let group_id = id.to_string();
        let Some(group) = self.consumer_group(id) else {
            let error = if self.group(id).is_some() { not_a_consumer_group(id) } else { not_found(id) };
            return DescribedGroup {
                error_code: error.code.code(),
                error_message: Some(error.message),
                group_id,
                ..DescribedGroup::default()
            };
        };
        let assignor = group.subscriptions.preferred_assignor(&self.config.consumer_assignors);
        let members = group.members.iter();
        DescribedGroup {
            group_id,
            group_state: group.state_name().to_owned(),
            group_epoch: group.epoch(),
            assignment_epoch: group.assignment_epoch(),
            assignor_name: assignor.unwrap_or_default().to_owned(),
            members: members.map(|(id, member)| group.describe_member(&context.image, id, member)).collect(),
            ..DescribedGroup::default()
        }
    }
}

impl ConsumerGroup {
    fn describe_member(&self, image: &MetadataImage, id: &MemberId, member: &ConsumerMemberValue) -> Member {
        let current = self.assignment(id);
        let target = self.targets.get(id).cloned().unwrap_or_default();
        let target = target.iter().flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)));
        Member {
            member_id: id.to_string(),
            instance_id: member.instance.as_deref().map(str::to_owned),
            rack_id: member.rack.clone(),
            member_epoch: current.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscribed_topic_names: member.topics.clone(),
            subscribed_topic_regex: member.regex.as_deref().map(str::to_owned),
            // A member still owns the partitions that it has to revoke.
            assignment: describe_partitions(image, current.partitions().copied()),
            target_assignment: describe_partitions(image, target),
            member_type: i8::from(member.classic.is_none()),
        }
    }
}

/// Partitions by topic, with topic names. Deleted topics are omitted.
fn describe_partitions(
    image: &MetadataImage,
    partitions: impl Iterator<Item = (TopicId, PartitionId)>,
) -> Assignment {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition.0);
    }
    let describe = |(id, mut partitions): (TopicId, Vec<i32>)| {
        partitions.sort_unstable();
        let topic_name = image.topics.topic(id)?.name.to_string();
        Some(TopicPartitions { topic_id: image.public_id(id).into(), topic_name, partitions })
    };
    Assignment { topic_partitions: topics.into_iter().filter_map(describe).collect() }
}
