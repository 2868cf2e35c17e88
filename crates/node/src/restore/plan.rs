//! Works out what a backup and the objects in the store can bring back. `klamm restore` shows this plan
//! before it changes anything.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_broker::metadata::ImageFile;
use klamm_metadata::{ConfigResource, MetadataImage, TopicImage, is_always_copied, is_tiered};
use klamm_tier::backup::BackupName;
use klamm_tier::segment::{PartitionKey, Selection};
use klamm_tier::{Remote, RemoteError, with_retries};
use klamm_types::{BrokerId, PartitionId, TierPointer, Timestamp, TopicName};

const PARTITIONS_AT_ONCE: usize = 32;

/// The content of a restored cluster.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    pub backup: BackupName,
    pub made_at: Timestamp,
    /// The id of the lost cluster.
    pub cluster_id: String,
    /// The brokers that get replicas.
    pub brokers: BTreeSet<BrokerId>,
    /// The partitions of all topics that have records in the store, sorted by name and number.
    pub partitions: Vec<RestoredPartition>,
    /// The other topics, which come back empty.
    pub untiered_topics: Vec<TopicName>,
    /// The topics that get fewer replicas than they had, because the new cluster has too few brokers.
    pub narrowed_topics: Vec<TopicName>,
    pub users: usize,
    pub acls: usize,
    pub(super) image: MetadataImage,
}

#[derive(Clone, Debug)]
pub struct RestoredPartition {
    pub topic: TopicName,
    pub key: PartitionKey,
    /// The partition's tier pointer. The records from its `start` to its `end` come back.
    pub pointer: TierPointer,
    /// Why the records cannot be read, if they cannot.
    pub damage: Option<String>,
}

impl RestorePlan {
    pub(super) async fn new(
        backup: BackupName,
        made_at: Timestamp,
        file: ImageFile,
        new_brokers: &BTreeSet<BrokerId>,
        remote: &Remote,
    ) -> Result<Self, RemoteError> {
        let ImageFile { cluster_id, image } = file;
        // A topic keeps its pointers when tiering is turned off.
        let is_stored = |topic: &TopicImage| {
            let is_on = is_tiered(&image, &topic.name) || is_always_copied(&image, &topic.name);
            image.tiers.of_topic(topic.id).any(|(_, pointer)| is_on || !pointer.is_empty())
        };
        let (tiered, untiered): (Vec<_>, Vec<_>) =
            image.topics.topics_by_name().partition(|topic| is_stored(topic));
        let all =
            tiered.iter().flat_map(|topic| topic.partitions().map(move |(partition, _)| (topic, partition)));
        let checks = stream::iter(all).map(|(topic, partition)| check(&image, topic, partition, remote));
        let partitions = checks.buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        let mut brokers = new_brokers.clone();
        if brokers.is_empty() {
            brokers.extend(image.topics.partitions().flat_map(|(.., state)| state.target_replicas()));
        }
        let is_narrowed = |topic: &TopicImage| {
            topic.partitions().any(|(_, state)| state.target_replicas().len() > brokers.len())
        };
        let narrowed = image.topics.topics_by_name().filter(|topic| is_narrowed(topic));
        Ok(Self {
            backup,
            made_at,
            cluster_id,
            partitions,
            untiered_topics: untiered.iter().map(|topic| topic.name.clone()).collect(),
            narrowed_topics: narrowed.map(|topic| topic.name.clone()).collect(),
            brokers,
            users: image
                .configs
                .resources()
                .filter(|(resource, _)| matches!(resource, ConfigResource::User(_)))
                .count(),
            acls: image.configs.acls_from("").count(),
            image,
        })
    }

    pub fn has_damage(&self) -> bool {
        self.partitions.iter().any(|partition| partition.damage.is_some())
    }
}

async fn check(
    image: &MetadataImage,
    topic: &TopicImage,
    partition: PartitionId,
    remote: &Remote,
) -> Result<RestoredPartition, RemoteError> {
    let key = PartitionKey { topic: topic.id, partition };
    let pointer = image.tiers.pointer(topic.id, partition).copied().unwrap_or(TierPointer::EMPTY);
    let damage = match read_needed(key, &pointer, remote).await {
        Ok(()) => None,
        Err(error) if error.is_damage() => Some(error.to_string()),
        Err(error) => return Err(error),
    };
    Ok(RestoredPartition { topic: topic.name.clone(), key, pointer, damage })
}

/// Reads what the partition's first leader will need, to find damage now: the trailer of the newest segment,
/// and all records if the store holds a copy of a compacted topic.
async fn read_needed(key: PartitionKey, pointer: &TierPointer, remote: &Remote) -> Result<(), RemoteError> {
    let Some(newest) = pointer.newest else { return Ok(()) };
    with_retries(|| remote.trailer(key, newest)).await?;
    let mut next = pointer.start;
    while pointer.is_copy && next < pointer.end {
        let read = || remote.read(key, pointer, Selection::all(next..pointer.end, super::READ_BYTES));
        next = with_retries(read).await?.end;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_record::{BatchBuilder, Compression, NewRecord};
    use klamm_tier::segment::{SegmentEnd, SegmentWriter};
    use klamm_tier::{Call, Fault, MemoryStore, TierLimits};
    use klamm_types::{LeaderEpoch, Offset, SegmentName, TopicId};

    use super::*;

    #[tokio::test]
    async fn a_failed_call_does_not_end_the_plan_and_a_missing_object_is_damage() {
        let key = PartitionKey::new(TopicId([1; 16]), PartitionId(0));
        let last_epoch = LeaderEpoch(0);
        let now = Timestamp(1);
        let name = SegmentName { sequence: 1, leader_epoch: last_epoch, nonce: 1 };
        let mut writer = SegmentWriter::new(key, name, Offset::ZERO);
        let mut batch = BatchBuilder::new(Compression::NONE).leader_epoch(last_epoch);
        batch.append(&NewRecord::new(now, None, None)).unwrap();
        writer.push(&batch.build().unwrap()).unwrap();
        let end = SegmentEnd { end: Offset(1), last_epoch, aborted: Vec::new(), state: Bytes::new(), now };
        let written = writer.finish(end, None).unwrap();
        let pointer = TierPointer { is_copy: true, ..written.pointer };
        let memory = MemoryStore::new();
        let remote = Remote::new(memory.store(), &TierLimits::default());
        assert!(read_needed(key, &pointer, &remote).await.unwrap_err().is_damage());
        for piece in written.pieces {
            memory.insert(&piece.key, piece.bytes);
        }
        memory.fail_next(Call::Get, Fault::Refused);
        assert_eq!(read_needed(key, &pointer, &remote).await, Ok(()));
    }
}
