//! Keeps this broker's logs of deleted topics in step with the trash of the metadata. `apply` calls this for
//! each step, and [`MetadataDelta::fate_of_trashed_logs`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Log, LogConfig, Revival, TrashedLog};
use klamm_metadata::{HistoryPosition, MetadataDelta, MetadataImage, ReplicaChange, TrashedLogFate};
use klamm_types::{LeaderEpoch, PartitionId, TopicId, TopicName, TopicPartition};
use tracing::{error, info, warn};

use super::{Hosted, ReplicaManager};
use crate::deletion_log;
use crate::partition::PartitionHandle;

/// The reason in the log for the deletion of a topic that has left the trash.
const ERASED: &str = "topic erased";
/// How long the appends under way may delay the closing of a deleted topic's replicas.
const LAST_APPENDS_WAIT_MS: i64 = 500;
/// After so long without a batch, a follower assumes that its leader knows of the deletion too.
const FOLLOWER_QUIET_MS: i64 = 100;

impl ReplicaManager {
    /// Lets the replicas of topics that enter the trash acknowledge what they have appended. Produce refuses new
    /// batches already. A producer would send an unacknowledged batch again, to the next topic of that name, and
    /// after an undelete both topics would have it.
    pub(super) async fn finish_appends(&self, delta: &MetadataDelta) {
        let mut replicas = Vec::new();
        for topic in
            delta.deleted_topics().filter(|topic| delta.image().live_or_trashed_topic(topic.id).is_some())
        {
            replicas
                .extend(topic.partitions().filter_map(|(number, _)| self.partition(topic.id, number).ok()));
        }
        let deadline =
            tokio::time::Instant::now() + Duration::from_millis(LAST_APPENDS_WAIT_MS.unsigned_abs());
        while self.is_appending(&replicas) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn is_appending(&self, replicas: &[PartitionHandle]) -> bool {
        replicas.iter().any(|replica| {
            let log = replica.log();
            let is_recent = |millis| log.size_bytes() > 0 && !log.is_idle(self.context.clock.wall(), millis);
            (log.high_watermark() < log.log_end_offset() && is_recent(2 * LAST_APPENDS_WAIT_MS))
                || (!replica.role().is_leader && is_recent(FOLLOWER_QUIET_MS))
        })
    }

    /// Moves the log of a replica whose topic was deleted to the trash, if the topic is there or has come back
    /// already. Returns whether that is so.
    pub(super) fn maybe_trash(
        &self,
        partition: &TopicPartition,
        topic: TopicId,
        image: &MetadataImage,
    ) -> bool {
        if image.live_or_trashed_topic(topic).is_none() {
            return false;
        }
        let evidence = image.history.position().map(render_position).unwrap_or_default();
        match self.logs().move_to_trash(partition, topic, &evidence) {
            Ok(log) => info!(%partition, bytes = log.bytes, "log moved to the trash: its topic was deleted"),
            Err(error) => error!(%partition, %error, "cannot move log to the trash"),
        }
        self.trash_changed.notify_one();
        true
    }

    /// Deletes the log of a topic that was both deleted and erased since the last image that this broker
    /// applied.
    pub(super) fn erase_log(&self, log: &Log) {
        let partition = log.partition();
        let offsets = log.log_start_offset()..log.log_end_offset();
        match self.logs().erase(partition, self.context.clock.wall()) {
            Ok(()) => deletion_log::note(partition, ERASED, offsets, Some(log.size_bytes())),
            Err(error) => error!(%partition, %error, "cannot delete log"),
        }
    }

    /// Moves the logs of topics that were deleted while this broker was away to the trash. That includes a
    /// topic that has come back under another name: its logs get the new name when they leave the trash. The
    /// logs of an erased topic are deleted.
    pub(super) fn trash_missed_deletions(&self, image: &MetadataImage) {
        for log in self.logs().logs() {
            let name = log.partition();
            if log.topic_id().is_some_and(|id| image.has_erased(id, &self.followed_image.load())) {
                self.removed.remove(&log);
                self.erase_log(&log);
                continue;
            }
            let Some(topic) = log.topic_id().and_then(|id| image.live_or_trashed_topic(id)) else { continue };
            let was_deleted = topic.name != name.topic || image.trash.topic(topic.id).is_some();
            let registration = topic.partition(name.partition);
            let is_replica = registration.is_some_and(|known| known.replicas.contains(&self.config.node_id));
            if was_deleted && is_replica && !self.removed.contains(&log) {
                self.maybe_trash(name, topic.id, image);
            }
        }
    }

    /// Lets the producers of a deleted topic continue in a new topic of its name, as they do after an undelete.
    /// Otherwise the marker of a transaction that was open at the deletion would make the log expect sequence 0.
    pub(super) fn expect_earlier_producers<'a>(
        &self,
        image: &MetadataImage,
        changes: impl Iterator<Item = &'a ReplicaChange>,
    ) {
        let mut deleted_names: Option<BTreeSet<&TopicName>> = None;
        for change in changes.filter(|change| change.is_new_leader_epoch()) {
            let names = deleted_names
                .get_or_insert_with(|| image.trash.topics().map(|one| &one.topic.name).collect());
            if names.contains(&change.name)
                && image.undeletion(change.topic).is_none()
                && let Ok(replica) = self.partition(change.topic, change.partition)
            {
                replica.log().set_undelete_epoch(LeaderEpoch(0));
            }
        }
    }

    /// Opens the logs in the trash that `changes` need, before their replicas are created.
    pub(super) fn revive_logs<'a>(
        &self,
        changes: impl Iterator<Item = &'a ReplicaChange>,
        mut config_of: impl FnMut(&TopicName) -> Arc<LogConfig>,
    ) {
        let mut revivals = BTreeMap::new();
        for change in changes.filter(|change| self.logs().is_in_trash(change.topic, change.partition)) {
            let partition = TopicPartition::new(change.name.clone(), change.partition);
            let is_online = self.partition(change.topic, change.partition).is_ok();
            // `find_log` also sets aside or deletes another topic's log that has this name.
            if is_online || !matches!(self.find_log(change, &partition, &config_of(&change.name)), Ok(None)) {
                continue;
            }
            let revival = revivals.entry(change.topic).or_insert_with(|| Revival {
                topic_id: change.topic,
                name: change.name.clone(),
                partitions: BTreeSet::new(),
                config: config_of(&change.name),
            });
            revival.partitions.insert(change.partition);
        }
        for revival in revivals.values() {
            let topic = &revival.name;
            match self.logs().revive(revival, self.context.clock.wall()) {
                Ok(()) => info!(%topic, "logs are back from the trash"),
                Err(error) => error!(%topic, %error, "cannot bring a log back from the trash"),
            }
        }
    }

    /// Removes the logs from the trash that have no place there after this step.
    pub(super) fn tidy_trash(&self, delta: &MetadataDelta) {
        let image = delta.image();
        let left =
            self.logs().trashed_topics().into_iter().filter(|topic| image.trash.topic(*topic).is_none());
        for log in left.flat_map(|topic| self.logs().trashed_logs(topic)) {
            match delta.fate_of_trashed_logs(log.topic_id, log.evidence().and_then(parse_position)) {
                TrashedLogFate::Keep => {}
                // The replica is offline, and the next attempt needs the log.
                TrashedLogFate::Revive if self.is_offline(log.topic_id, log.partition.partition) => {}
                TrashedLogFate::Erase => self.erase_trashed(&log, ERASED),
                _ if log.bytes == 0 => self.erase_trashed(&log, ERASED),
                TrashedLogFate::Revive | TrashedLogFate::SetAside => self.set_trashed_aside(&log),
            }
        }
        self.trash_changed.notify_one();
    }

    fn is_offline(&self, topic: TopicId, partition: PartitionId) -> bool {
        matches!(self.hosted.read().get(&(topic, partition)), Some(Hosted::Offline { .. }))
    }

    /// Deletes the logs of `topic` to make room, unless the topic has come back.
    pub(crate) fn give_up_trashed(&self, topic: TopicId) {
        let _applying = self.applying.lock();
        if self.image().trash.topic(topic).is_some() {
            for log in self.logs().trashed_logs(topic) {
                self.erase_trashed(&log, "room for the disk");
            }
        }
    }

    fn erase_trashed(&self, log: &TrashedLog, reason: &'static str) {
        let partition = &log.partition;
        match self.logs().erase_trashed(log, self.context.clock.wall()) {
            Ok(()) => deletion_log::note(partition, reason, log.offsets(), Some(log.bytes)),
            // The failure of the directory has been logged.
            Err(_) if log.log_dir().check().is_err() => {}
            Err(error) => error!(%partition, %error, "cannot delete log from the trash"),
        }
    }

    fn set_trashed_aside(&self, log: &TrashedLog) {
        let partition = &log.partition;
        match self.logs().set_trashed_aside(log) {
            Ok(place) => warn!(
                %partition,
                kept = %place.display(),
                "log of the trash renamed to -stray: the metadata has no replica for it, and does not say that it was erased"
            ),
            Err(_) if log.log_dir().check().is_err() => {}
            Err(error) => error!(%partition, %error, "cannot rename stray log"),
        }
    }

    /// The topics in the trash that count on a log of this broker which it does not have.
    pub(crate) fn missing_from_trash(&self) -> Vec<TopicId> {
        let _applying = self.applying.lock();
        let image = self.image();
        let node = self.config.node_id;
        let missing =
            image.trash.topics().filter(|trashed| !trashed.lost.contains(&node)).filter(|trashed| {
                let logs = self.logs().trashed_logs(trashed.topic.id);
                let present: BTreeSet<_> = logs.iter().map(|log| log.partition.partition).collect();
                let mut partitions = trashed.topic.partitions();
                partitions.any(|(id, known)| {
                    (known.isr.contains(&node) || known.elr.contains(&node)) && !present.contains(&id)
                })
            });
        missing.map(|trashed| trashed.topic.id).collect()
    }

    /// Waits until the trash of this broker may have changed.
    pub(crate) async fn trash_changed(&self) {
        self.trash_changed.notified().await;
    }
}

fn render_position(position: HistoryPosition) -> String {
    format!("{:032x} {} {}", u128::from_be_bytes(position.timeline), position.sequence, position.records)
}

fn parse_position(text: &str) -> Option<HistoryPosition> {
    let mut fields = text.split(' ');
    Some(HistoryPosition {
        timeline: u128::from_str_radix(fields.next()?, 16).ok()?.to_be_bytes(),
        sequence: fields.next()?.parse().ok()?,
        records: fields.next()?.parse().ok()?,
    })
}
