//! Finds replicas that cannot be served, and replicas of partitions without a possible leader.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1 as pb;
use klamm_types::{Alarm, AlarmCode, LeaderEpoch, LeaderEpochCache, PartitionId, TopicId, TopicPartition};

use super::{Hosted, ReplicaManager};

/// The most leader epochs in the report of a log.
const RECENT_EPOCHS_MAX: usize = 8;

/// An offline replica that the controller does not know to be offline.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct UnreportedReplica {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
    /// The partition's leader epoch, as known here.
    pub(crate) leader_epoch: LeaderEpoch,
    /// Whether it can serve no follower, and so cannot drain.
    pub(crate) is_stuck: bool,
}

impl Hosted {
    pub(super) fn is_offline(&self) -> bool {
        match self {
            // A partition of a failed directory may not have been informed yet.
            Self::Online(partition) => {
                partition.role().is_failed || partition.log().log_dir().check().is_err()
            }
            Self::Offline { .. } => true,
        }
    }
}

impl ReplicaManager {
    /// Waits until more replicas may have gone offline, or another change affects their reporting.
    pub(crate) async fn offline_changed(&self) {
        self.offline_changed.notified().await;
    }

    /// Wakes the reporter of offline replicas.
    pub(super) fn look_for_offline(&self) {
        self.offline_changed.notify_one();
    }

    /// Whether an image from after the current registration has been applied, so that all offline replicas
    /// are known.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.has_settings.load(Ordering::Acquire)
    }

    /// Up to `count` replicas that are offline here but not in `image`. They count as reported from now on,
    /// so there are no more attempts to bring them back into service.
    pub(crate) fn take_unreported(&self, image: &MetadataImage, count: usize) -> Vec<UnreportedReplica> {
        let me = self.config.node_id;
        let mut hosted = self.hosted.write();
        let mut taken = Vec::new();
        for (&(topic, partition), replica) in hosted.iter_mut().filter(|(_, replica)| replica.is_offline()) {
            let registration = image.topics.partition(topic, partition);
            let Some(mine) = registration.filter(|known| known.replicas.contains(&me)) else { continue };
            if image.offline.contains(me, topic, partition) {
                continue;
            }
            if taken.len() == count {
                break;
            }
            if let Hosted::Offline { is_reported } = replica {
                *is_reported = true;
            }
            taken.push(UnreportedReplica {
                topic,
                partition,
                leader_epoch: mine.leader_epoch,
                is_stuck: true,
            });
        }
        taken
    }

    /// Up to `count` replicas that are in sync in `image` and have rejected a record since the last call
    /// because of a full disk. If the report is lost, the next rejected record triggers another one.
    pub(crate) fn take_full(&self, image: &MetadataImage, count: usize) -> Vec<UnreportedReplica> {
        let me = self.config.node_id;
        let hosted = self.hosted.read();
        let full = hosted.iter().filter_map(|(&(topic, partition), replica)| {
            let Hosted::Online(handle) = replica else { return None };
            let known = image.topics.partition(topic, partition)?;
            // Producers do not wait for replicas that are not in sync.
            let lacks_room = handle.lacks_room() && handle.take_lack_of_room();
            (lacks_room && known.isr.contains(&me)).then(|| UnreportedReplica {
                topic,
                partition,
                leader_epoch: known.leader_epoch,
                is_stuck: !handle.can_drain(),
            })
        });
        full.take(count).collect()
    }

    /// Waits until there may be replicas of partitions without a leader.
    pub(crate) async fn leaderless_changed(&self) {
        self.leaderless_changed.notified().await;
    }

    /// The local log ends of the partitions whose logs decide which replica leads, according to `image`.
    pub(crate) fn lost_logs(&self, image: &MetadataImage) -> Vec<pb::LostLog> {
        let hosted = self.hosted.read();
        let lost = hosted.iter().filter_map(|(&(topic, partition), replica)| {
            let Hosted::Online(handle) = replica else { return None };
            let known = image.topics.partition(topic, partition).filter(|known| known.needs_log_reports())?;
            let log = handle.log();
            // The log may still grow until the replica knows that there is no leader.
            let knows = handle.role().leader_epoch == known.leader_epoch;
            // A replica that was catching up would become eligible with committed records that are not on its
            // disk.
            let is_durable = known.is_lost()
                || known.elr.contains(&self.config.node_id)
                || log.config().write_caching
                || log.flushed_end_offset() >= log.log_end_offset();
            (knows && is_durable && !replica.is_offline()).then(|| pb::LostLog {
                topic_id: Bytes::copy_from_slice(&topic.0),
                partition_id: partition.0,
                leader_epoch: known.leader_epoch.0,
                last_epoch: log.latest_epoch().unwrap_or(LeaderEpoch::NONE).0,
                log_end_offset: log.log_end_offset().0,
                recent_epochs: recent_epochs(&log.leader_epochs()),
                was_missing: self.logs().is_missing(handle.partition()),
            })
        });
        lost.collect()
    }

    /// Called after a new registration: earlier reports are void.
    pub(super) fn forget_reports(&self) {
        let mut hosted = self.hosted.write();
        for replica in hosted.values_mut() {
            if let Hosted::Offline { is_reported } = replica {
                *is_reported = false;
            }
        }
    }

    /// One alarm for each replica that cannot be served.
    pub(crate) fn offline_alarms(&self) -> Vec<Alarm> {
        let image = self.image();
        let hosted = self.hosted.read();
        let offline = hosted
            .iter()
            .filter(|(key, replica)| replica.is_offline() || self.refuses_to_lead(&image, **key, replica));
        let alarms = offline.filter_map(|(&(topic, partition), replica)| {
            let at = TopicPartition::new(image.topics.topic(topic)?.name.clone(), partition);
            let alarm = |reason: &str| Alarm::new(AlarmCode::ReplicaOffline, format!("the replica of {at} is offline; {reason}")).with_partition(at.clone());
            Some(match replica.is_offline() {
                true => alarm("the broker's log says why"),
                false => alarm("it is elected in a leader epoch that its log has used already, so the metadata was set back")
                    .with_command("klamm cluster quorum"),
            })
        });
        alarms.collect()
    }

    /// Whether `image` elects this process, and the replica knows that but does not lead. It refuses only an epoch
    /// that is not newer than its log.
    fn refuses_to_lead(
        &self,
        image: &MetadataImage,
        (topic, partition): (TopicId, PartitionId),
        replica: &Hosted,
    ) -> bool {
        let Hosted::Online(handle) = replica else { return false };
        let me = self.config.node_id;
        let role = handle.role();
        role.leader == Some(me)
            && !role.is_leader
            && image
                .cluster
                .broker(me)
                .is_some_and(|broker| broker.is_active() && broker.epoch == self.broker_epoch())
            && image
                .topics
                .partition(topic, partition)
                .is_some_and(|known| known.leader_epoch == role.leader_epoch)
    }

    /// How many replicas cannot be served.
    pub(super) fn count_offline(&self) -> usize {
        let hosted = self.hosted.read();
        hosted.values().filter(|replica| replica.is_offline()).count()
    }
}

fn recent_epochs(epochs: &LeaderEpochCache) -> Vec<pb::EpochStart> {
    let recent = epochs.entries().iter().skip(epochs.entries().len().saturating_sub(RECENT_EPOCHS_MAX));
    recent.map(|entry| pb::EpochStart { epoch: entry.epoch.0, start_offset: entry.start_offset.0 }).collect()
}
