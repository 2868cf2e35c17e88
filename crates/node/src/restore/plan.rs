//! What a backup and the objects in the store can bring back.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_broker::metadata::ImageFile;
use klamm_metadata::{ConfigResource, MetadataImage, TopicImage, is_always_copied, is_tiered};
use klamm_tier::backup::BackupName;
use klamm_tier::segment::{PartitionKey, Selection};
use klamm_tier::{Remote, RemoteError};
use klamm_types::{BrokerId, PartitionId, TierPointer, Timestamp, TopicName};

const PARTITIONS_AT_ONCE: usize = 32;

/// The content of a restored cluster.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    pub backup: BackupName,
    pub made_at: Timestamp,
    /// That of the lost cluster.
    pub cluster_id: String,
    /// Those that get replicas.
    pub brokers: BTreeSet<BrokerId>,
    /// The partitions of all topics that are in the store, by name and number.
    pub partitions: Vec<RestoredPartition>,
    /// The other topics, which come back empty.
    pub untiered_topics: Vec<TopicName>,
    /// The topics that get fewer replicas than they had.
    pub narrowed_topics: Vec<TopicName>,
    pub users: usize,
    pub acls: usize,
    pub(super) image: MetadataImage,
}

#[derive(Clone, Debug)]
pub struct RestoredPartition {
    pub topic: TopicName,
    pub key: PartitionKey,
    /// Its records from `start` to `end` come back.
    pub pointer: TierPointer,
    /// Why they do not.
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
            let is_on = is_tiered(&image, &topic.name) || is_always_copied(&topic.name);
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

/// Reads what the first leader needs: the newest trailer, and all of a compacted topic.
async fn read_needed(key: PartitionKey, pointer: &TierPointer, remote: &Remote) -> Result<(), RemoteError> {
    let Some(newest) = pointer.newest else { return Ok(()) };
    remote.trailer(key, newest).await?;
    let mut next = pointer.start;
    while pointer.is_copy && next < pointer.end {
        next = remote.read(key, pointer, Selection::all(next..pointer.end, super::READ_BYTES)).await?.end;
    }
    Ok(())
}
