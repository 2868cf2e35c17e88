//! Answers the queries about a share group: ShareGroupDescribe, and which of its partitions have state in the
//! share coordinator.

use klamm_metadata::MetadataImage;
use klamm_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::assignor;
use super::codec::to_wire;
use super::group::ShareGroup;
use super::record::ShareMemberValue;
use super::request::{ShareQuery, ShareResponse};
use crate::group::shard::GroupShard;

impl GroupShard {
    pub(in crate::group) fn query_share_group(
        &self,
        image: &MetadataImage,
        id: &str,
        query: ShareQuery,
    ) -> ShareResponse {
        let group = self.existing_share_group(id);
        match query {
            ShareQuery::Describe => ShareResponse::Describe(match group {
                Ok(group) => group.describe(image, id),
                Err(error) => DescribedGroup {
                    error_code: error.code.code(),
                    error_message: Some(error.message),
                    group_id: id.to_owned(),
                    ..DescribedGroup::default()
                },
            }),
            ShareQuery::Partitions => {
                let mut topics =
                    group.map(|group| group.topics().initialized_partitions()).unwrap_or_default();
                topics.retain(|id, _| image.topics.topic(*id).is_some());
                ShareResponse::Partitions(topics)
            }
        }
    }
}

impl ShareGroup {
    fn describe(&self, image: &MetadataImage, id: &str) -> DescribedGroup {
        DescribedGroup {
            group_id: id.to_owned(),
            group_state: self.state_name().to_owned(),
            group_epoch: self.epoch(),
            assignment_epoch: self.assignment_epoch(),
            assignor_name: assignor::NAME.to_owned(),
            members: self
                .members
                .iter()
                .map(|(id, member)| self.describe_member(image, id, member))
                .collect(),
            ..DescribedGroup::default()
        }
    }

    /// The member's assignment is described without topics that have been deleted.
    fn describe_member(&self, image: &MetadataImage, id: &str, member: &ShareMemberValue) -> Member {
        let current = self.assignment(id);
        let topics = to_wire(&current.partitions).filter_map(|(topic_id, partitions)| {
            let topic_name = image.topics.topic(topic_id.into())?.name.to_string();
            Some(TopicPartitions {
                topic_id: image.public_id(topic_id.into()).into(),
                topic_name,
                partitions,
            })
        });
        Member {
            member_id: id.to_owned(),
            rack_id: member.rack.clone(),
            member_epoch: current.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscribed_topic_names: member.topics.iter().cloned().collect(),
            assignment: Assignment { topic_partitions: topics.collect() },
        }
    }
}
