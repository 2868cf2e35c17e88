//! OffsetFetch.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use klamm_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use klamm_types::{PartitionId, TopicId, TopicName};

use super::placement::{Place, is_suspended};
use super::store::{GroupOffsets, StoredOffset};
use crate::group::shard::{GroupShard, Membership};

/// Means that there is no committed offset.
const NO_OFFSET: i64 = -1;

impl GroupShard {
    /// Handles one group of an OffsetFetch. With `stable`, partitions with a pending offset get an error.
    pub(in crate::group) fn fetch_offsets(
        &self,
        image: &MetadataImage,
        fetch: &OffsetFetchRequestGroup,
        stable: bool,
    ) -> OffsetFetchResponseGroup {
        let group = self.group(&fetch.group_id);
        let allowed = match group.map(|group| &group.membership) {
            // A member may not know yet that an undelete has fenced it, and Java's `poll` would throw the error.
            _ if self.rejoins.contains_key(fetch.group_id.as_str()) => Ok(()),
            Some(Membership::Consumer(group)) => {
                group.check_fetch(fetch.member_id.as_deref(), fetch.member_epoch)
            }
            Some(Membership::Streams(group)) => {
                group.check_fetch(fetch.member_id.as_deref(), fetch.member_epoch)
            }
            Some(Membership::Simple | Membership::Classic(_) | Membership::Share(_)) | None => Ok(()),
        };
        let nothing = GroupOffsets::default();
        let offsets = group.map_or(&nothing, |group| &group.offsets);
        let topics = match (allowed, &fetch.topics) {
            (Err(_), _) => Vec::new(),
            (Ok(()), None) => offsets.placed(image).fetch_all(stable),
            (Ok(()), Some(topics)) => {
                let placed = OnceCell::new();
                let fetched = topics.iter().map(|topic| {
                    let id = TopicId::from(topic.topic_id);
                    let place = Place::of(image, id);
                    // The handler has looked the id up in metadata that may be older or newer than `image`.
                    let name = place.as_ref().map_or(topic.name.as_str(), |place| place.name.as_str());
                    let is_settled = name == topic.name
                        && place.as_ref().is_some_and(|place| !offsets.may_be_elsewhere(id, place));
                    let offsets =
                        if is_settled { offsets } else { placed.get_or_init(|| offsets.placed(image)) };
                    OffsetFetchResponseTopics {
                        name: topic.name.clone(),
                        topic_id: topic.topic_id,
                        partitions: offsets.fetch(name, id, &topic.partition_indexes, stable),
                    }
                });
                fetched.collect()
            }
        };
        OffsetFetchResponseGroup {
            group_id: fetch.group_id.clone(),
            topics,
            error_code: allowed.err().unwrap_or_default().code(),
        }
    }
}

impl GroupOffsets {
    fn fetch(
        &self,
        topic: &str,
        topic_id: TopicId,
        partitions: &[i32],
        stable: bool,
    ) -> Vec<OffsetFetchResponsePartitions> {
        let topic = TopicName::new(topic).ok();
        // The topic may have been deleted and recreated since the commit.
        let same_topic = |offset: &&StoredOffset| {
            let stored = offset.value.topic_id;
            let is_visible = || topic.as_ref().is_some_and(|name| !is_suspended(name, offset));
            stored == topic_id || stored == TopicId::ZERO || (topic_id == TopicId::ZERO && is_visible())
        };
        let fetched = partitions.iter().map(|&index| {
            let partition = PartitionId(index);
            let Some(topic) = &topic else { return fetched(partition, None) };
            if stable && self.pending_of(topic, partition).any(|offset| same_topic(&offset)) {
                return unstable(partition);
            }
            fetched(partition, self.get(topic, partition).filter(same_topic))
        });
        fetched.collect()
    }

    /// All committed offsets that are not suspended. With `stable`, also partitions that have only a pending offset.
    fn fetch_all(&self, stable: bool) -> Vec<OffsetFetchResponseTopics> {
        let mut topics: BTreeMap<&TopicName, OffsetFetchResponseTopics> = BTreeMap::new();
        let mut add = |name, offset: &StoredOffset, partition| {
            let new = || OffsetFetchResponseTopics {
                name: TopicName::to_string(name),
                topic_id: offset.value.topic_id.into(),
                partitions: Vec::new(),
            };
            if !is_suspended(name, offset) {
                topics.entry(name).or_insert_with(new).partitions.push(partition);
            }
        };
        for (topic, partition, offset) in self.iter() {
            let is_unstable = stable && self.is_pending(topic, partition);
            add(
                topic,
                offset,
                if is_unstable { unstable(partition) } else { fetched(partition, Some(offset)) },
            );
        }
        for ((topic, partition), by_producer) in self.pending.iter().filter(|_| stable) {
            if self.get(topic, *partition).is_none()
                && let Some(offset) = by_producer.values().next()
            {
                add(topic, offset, unstable(*partition));
            }
        }
        topics.into_values().collect()
    }
}

fn fetched(partition: PartitionId, offset: Option<&StoredOffset>) -> OffsetFetchResponsePartitions {
    let value = offset.map(|offset| &offset.value);
    OffsetFetchResponsePartitions {
        partition_index: partition.0,
        committed_offset: value.map_or(NO_OFFSET, |value| value.offset.0),
        committed_leader_epoch: value.and_then(|value| value.leader_epoch).map_or(-1, |epoch| epoch.0),
        metadata: Some(value.map(|value| value.metadata.to_string()).unwrap_or_default()),
        error_code: ErrorCode::None.code(),
    }
}

fn unstable(partition: PartitionId) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        error_code: ErrorCode::UnstableOffsetCommit.code(),
        ..fetched(partition, None)
    }
}
