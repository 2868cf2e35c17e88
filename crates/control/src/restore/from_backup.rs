//! Builds the first metadata image of a cluster that is rebuilt on empty disks from a backup in the object
//! store. The node's restore (`klamm_node::restore`) calls this before any controller runs.

use std::collections::BTreeSet;

use klamm_metadata::{
    BrokerLoad, ClusterStateKey, ConfigResource, MetadataImage, MetadataRecord, PartitionRegistration,
    Timeline, snapshot_records,
};
use klamm_types::{BrokerId, QuorumId};

use super::merge::Merge;
use super::{RestoreControl, next_timeline};
use crate::decision::draft::Draft;
use crate::partitions::placement::{ReplicaPlacer, UsableBroker};
use crate::{DefaultsControl, Randomness};

/// Settings that name replicas or offsets of the lost cluster.
const STALE_SETTINGS: [&str; 3] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "klamm.log.accepted.losses",
];

impl RestoreControl<'_> {
    /// Returns the first image of the new quorum `quorum`, taking this image as the backup.
    ///
    /// The result has none of the backup's timelines, so the quorum accepts no broker with a disk of the lost
    /// cluster. It lists no broker until one registers. Partitions have no leader, and their epochs and the
    /// producer ids jump far ahead. If `brokers` is empty, replicas keep their broker ids. Otherwise they are
    /// spread over `brokers`, with at most one replica of a partition on each. The lost brokers' defaults for
    /// retention and cleanup still apply.
    pub fn found_from_backup(
        &self,
        quorum: QuorumId,
        brokers: &BTreeSet<BrokerId>,
        randomness: &mut dyn Randomness,
    ) -> MetadataImage {
        let usable = brokers.iter().map(|id| UsableBroker {
            id: *id,
            rack: self.image.cluster.broker(*id).and_then(|known| known.rack.clone()),
            active: true,
            load: BrokerLoad::default(),
        });
        let mut placer = (!brokers.is_empty()).then(|| ReplicaPlacer::new(usable.collect(), randomness));
        let mut draft = Draft::new(&MetadataImage::empty());
        let mut placed = Vec::new().into_iter();
        for mut record in snapshot_records(self.image).filter(outlives_the_disks) {
            if let MetadataRecord::PartitionCreated { topic, partition, registration } = &mut record {
                if let Some(placer) = placer.as_mut().filter(|_| partition.0 == 0)
                    && let Some(topic) = self.image.live_or_trashed_topic(*topic)
                {
                    let factors = topic.partitions().map(|(_, known)| known.target_replicas().len());
                    let factor = factors.max().unwrap_or(0).min(brokers.len());
                    placed =
                        placer.place(None, topic.partition_count(), factor).unwrap_or_default().into_iter();
                }
                let former = registration.target_replicas();
                let factor = former.len();
                let mut replicas = placed.next().unwrap_or(former);
                replicas.truncate(factor);
                *registration = PartitionRegistration {
                    leader_epoch: registration.leader_epoch,
                    partition_epoch: registration.partition_epoch,
                    ..PartitionRegistration::new(replicas.clone(), replicas)
                };
            }
            draft.push(record);
        }
        DefaultsControl::new(self.image).restore(&mut draft);
        // The other topics in the trash had their records only on the lost disks.
        for id in self.image.trash.topics().map(|trashed| trashed.topic.id) {
            if !crate::trash::has_objects(self.image, id) {
                draft.push(MetadataRecord::TopicPurged { id });
            }
        }
        let timeline = Timeline { restored_at: Some(self.next_offset), ..next_timeline(&[], randomness) };
        let image = Merge::new(draft.image(), draft.image()).image(timeline, randomness);
        MetadataImage { quorum_id: Some(quorum), ..image }
    }
}

/// Whether a record of the backup still holds in a cluster with new disks.
fn outlives_the_disks(record: &MetadataRecord) -> bool {
    use MetadataRecord as R;
    match record {
        R::QuorumFounded { .. } | R::BrokerRegistered(_) | R::ReplicasOffline(_) | R::TimelineStarted(_) => {
            false
        }
        R::TrashedLogsLost { .. } => false,
        // The settings of a single broker name its files and directories.
        R::ConfigChanged { resource: ConfigResource::Broker(_), .. } => false,
        R::ConfigChanged { resource: ConfigResource::Planner, key, .. } => {
            ClusterStateKey::parse(key).is_some_and(|(kind, _)| kind.survives_restore())
        }
        R::ConfigChanged { key, .. } => !STALE_SETTINGS.contains(&key.as_str()),
        _ => true,
    }
}
