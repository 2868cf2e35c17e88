//! Raises the epoch of a share group, and computes its target assignment.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::{ConfigResource, MetadataImage, TopicImage};
use klamm_types::TopicName;

use super::assignor::{self, Breadth, Subscriber};
use super::group::ShareGroup;
use super::record::{ShareMemberValue, ShareRecord};
use super::step::ShareStep;
use crate::group::{ConsumerGroupValue, PartitionsByTopic};

impl ShareStep<'_, '_> {
    pub(super) fn raise_epoch(&mut self) {
        self.raise_epoch_above(self.group().epoch());
    }

    /// Sets the group epoch to `epoch + 1`. `epoch` must not be below the current group epoch.
    pub(super) fn raise_epoch_above(&mut self, epoch: i32) {
        let metadata_hash = self.metadata_hash(&self.group());
        let value = ConsumerGroupValue { epoch: epoch.saturating_add(1), metadata_hash };
        self.write(ShareRecord::Epoch(Some(value)));
    }

    pub(super) fn raise_epoch_if_topics_changed(&mut self) {
        let group = self.group();
        let checked_at = Some(self.step.context.image.provenance.last_offset);
        if group.topics_checked_at == checked_at {
            return;
        }
        if self.metadata_hash(&group) != group.metadata_hash() {
            self.raise_epoch();
            self.note_epoch(None, false);
        }
        self.update(|group| group.topics_checked_at = checked_at);
    }

    /// Hashes the subscribed topics and the `Breadth` of the assignment, which is how many members a
    /// partition gets. A change of either thus raises the group epoch, even across a failover.
    fn metadata_hash(&mut self, group: &ShareGroup) -> i64 {
        let names = group.members.values().flat_map(|member| &member.topics);
        let names: BTreeSet<&str> = names.map(String::as_str).collect();
        let hash = self.shard.topic_hashes.of_topics(&self.step.context.image, names.into_iter());
        hash ^ i64::from(self.breadth() == Breadth::Wide)
    }

    /// Chooses how many members each partition gets. A group that limits the locks of each member gets a wide
    /// assignment, so that all members can work whichever partition has records.
    fn breadth(&self) -> Breadth {
        let resource = ConfigResource::Group(self.id.to_string());
        let settings = self.step.context.image.configs.resource(&resource);
        let limit = settings.and_then(|settings| settings.get("klamm.share.member.max.record.locks"));
        let is_set = limit.is_some_and(|text| text.trim().parse::<i32>().is_ok_and(|limit| limit > 0));
        if is_set { Breadth::Wide } else { Breadth::Narrow }
    }

    /// Computes a new target assignment if the group needs one, and the assignment interval allows it.
    pub(super) fn maybe_assign(&mut self) {
        let group = self.group();
        if group.needs_target()
            && !group.is_target_too_recent(self.step.context.wall, self.settings.assignment_interval_ms)
        {
            self.assign();
        }
    }

    /// Computes the target assignment for the current group epoch.
    pub(super) fn assign(&mut self) {
        let group = self.group();
        let image = &self.step.context.image;
        let partitions = group.topics().initialized_partitions();
        let none = PartitionsByTopic::new();
        let subscribers = group.members.iter().map(|(id, member)| Subscriber {
            topics: member
                .existing_topics(image)
                .map(|topic| topic.id)
                .filter(|id| partitions.contains_key(id))
                .collect(),
            current: group.targets.get(id).map_or(&none, AsRef::as_ref),
        });
        let subscribers: Vec<Subscriber<'_>> = subscribers.collect();
        let targets = assignor::assign(&partitions, &subscribers, self.breadth());
        for (member, target) in group.members.keys().zip(targets) {
            if group.targets.get(member).map(AsRef::as_ref) != Some(&target) {
                self.write(ShareRecord::Target(Arc::clone(member), Some(target)));
            }
        }
        self.write_target_epoch(group.epoch());
    }
}

impl ShareMemberValue {
    /// The subscribed topics that exist.
    pub(super) fn existing_topics<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.topics.iter().filter_map(|name| image.topics.topic_by_name(&TopicName::new(name).ok()?))
    }
}
