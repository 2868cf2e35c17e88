//! `klamm tier claim`: shows what this cluster would delete if the store were its own, and makes it so.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_metadata::MetadataImage;
use klamm_tier::backup::BackupName;
use klamm_tier::ownership::Claimant;
use klamm_tier::segment::PartitionKey;
use klamm_tier::{Object, Ownership, OwnershipError, RemoteError, Tier};
use klamm_types::{TierPointer, TopicId};

use super::writer::{BackupFailure, Backups};
use crate::tier::bucket::Contest;
use crate::tier::error::BucketError;

/// How many topics are counted at once, and how many partitions of each.
const COUNTS_MAX: usize = 8;

/// What a claim would change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClaimPreview {
    /// Why the cluster may not delete in the store.
    pub reason: String,
    /// The backups under the newest claim that this cluster's history lacks, oldest first.
    pub other_backups: Vec<BackupName>,
    /// The topics with objects that this cluster does not need, or without some that it needs.
    pub topics: Vec<TopicPreview>,
    /// `klamm.trash.retention.ms`
    pub grace_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicPreview {
    /// The name of the topic, or its id if it is erased.
    pub name: String,
    pub unneeded_objects: u64,
    pub unneeded_bytes: u64,
    /// The number of partitions whose list of objects the store lacks.
    pub damaged_partitions: u64,
}

impl Backups {
    /// Returns `None` if the store is this cluster's alone, so that there is nothing to claim.
    pub async fn preview_claim(&self) -> Result<Option<ClaimPreview>, BackupFailure> {
        let Some(reason) = self.obstacle().await? else { return Ok(None) };
        let image = self.metadata.image();
        let claimant = Claimant::of(&image).ok_or(BucketError::NoQuorumId)?;
        let survey = Ownership::new(self.tier.store().clone()).survey().await?;
        let owner = survey.backups.last().map(|newest| newest.owner);
        let newest = survey.backups.iter().filter(|name| Some(name.owner) == owner);
        let others =
            newest.filter(|name| !claimant.has_made(name.owner) || !survey.is_known(name, &claimant));
        let other_backups = others.copied().collect();
        let with_pointers = image.tiers.pointers().map(|(topic, ..)| topic);
        let ids: BTreeSet<_> = with_pointers.chain(image.tiers.pending_sweeps()).collect();
        let counts: Vec<_> = ids.into_iter().map(|topic| count_topic(&self.tier, &image, topic)).collect();
        let mut topics: Vec<_> = stream::iter(counts).buffered(COUNTS_MAX).try_collect().await?;
        topics.retain(|topic| topic.unneeded_objects > 0 || topic.damaged_partitions > 0);
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Some(ClaimPreview { reason, other_backups, topics, grace_ms: image.trash_retention_ms() }))
    }

    /// Makes this history the only owner of the store, and its metadata the newest backup there. The call may
    /// be repeated.
    pub async fn claim(&self) -> Result<(), BackupFailure> {
        if self.obstacle().await?.is_some() {
            self.bucket.claim().await?;
        }
        let surveyed = self.bucket.survey().await?;
        if surveyed.own.is_empty() {
            self.write(&surveyed.image, surveyed.owner).await?;
        }
        Ok(())
    }

    /// What a claim would overrule, if anything.
    async fn obstacle(&self) -> Result<Option<String>, BucketError> {
        let reason = match self.bucket.survey().await {
            Ok(surveyed) => match surveyed.contest {
                Some(Contest::OtherHistory(_)) => "another history of this cluster has written to the store",
                Some(Contest::OtherPlace) => {
                    "all brokers have other disks or other controller addresses than the owner of the store had; \
                     claim it only if this cluster replaces that one"
                }
                None => return Ok(None),
            },
            Err(BucketError::Ownership(error)) => match error {
                OwnershipError::Foreign { .. } => "the store belongs to another cluster",
                OwnershipError::Unknown => "the store has no owner and no backups; check klamm.remote.url",
                OwnershipError::ClaimLost { .. } => "the store has lost the object that names its owner",
                OwnershipError::Store(_) => return Err(error.into()),
            },
            Err(error) => return Err(error),
        };
        Ok(Some(reason.to_owned()))
    }
}

async fn count_topic(
    tier: &Tier,
    image: &MetadataImage,
    topic: TopicId,
) -> Result<TopicPreview, RemoteError> {
    let pointers = image.tiers.of_topic(topic).map(|(partition, _)| PartitionKey::new(topic, partition));
    let mut objects: BTreeMap<_, Vec<Object>> = pointers.map(|key| (key, Vec::new())).collect();
    let is_deleted = image.tiers.has_pending_sweep(topic);
    for object in tier.store().list(&PartitionKey::topic_prefix(topic)).await? {
        // The objects of a partition without a pointer stay, unless its topic is deleted.
        let key = PartitionKey::parse(&object.key).map(|(key, ..)| key);
        if let Some(key) = key.filter(|key| is_deleted || objects.contains_key(key)) {
            objects.entry(key).or_default().push(object);
        }
    }
    let pointer = |key: PartitionKey| image.tiers.pointer(topic, key.partition).copied();
    let counts = objects.into_iter().map(|(key, objects)| unneeded(tier, key, pointer(key), objects));
    let mut counts = stream::iter(counts.collect::<Vec<_>>()).buffer_unordered(COUNTS_MAX);
    let name =
        image.live_or_trashed_topic(topic).map_or_else(|| topic.to_string(), |known| known.name.to_string());
    let mut preview = TopicPreview { name, ..TopicPreview::default() };
    while let Some(count) = counts.next().await {
        match count {
            Ok(objects) => {
                preview.unneeded_objects += objects.len() as u64;
                preview.unneeded_bytes += objects.iter().map(|object| object.len).sum::<u64>();
            }
            Err(error) if error.is_damage() => preview.damaged_partitions += 1,
            Err(error) => return Err(error),
        }
    }
    Ok(preview)
}

/// Returns those `objects` of a partition that `pointer` does not need.
async fn unneeded(
    tier: &Tier,
    key: PartitionKey,
    pointer: Option<TierPointer>,
    mut objects: Vec<Object>,
) -> Result<Vec<Object>, RemoteError> {
    let Some(pointer) = pointer else { return Ok(objects) };
    let needed = tier.remote().segments(key, &pointer).await?;
    let needed: BTreeSet<_> = needed.iter().map(|entry| entry.segment.name).collect();
    // The manifest may have come from the cache, although this store lacks it.
    if let Some(key) = pointer.newest.map(|newest| key.key(newest.name, 0))
        && objects.iter().all(|object| object.key != key)
    {
        return Err(klamm_tier::StoreError::Missing { key }.into());
    }
    objects.retain(|object| {
        PartitionKey::parse(&object.key).is_some_and(|(_, name, _)| !needed.contains(&name))
    });
    Ok(objects)
}
