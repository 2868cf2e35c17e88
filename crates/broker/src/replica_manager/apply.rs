//! Applies a step of the metadata to the replicas of this broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_log::{Log, LogConfig};
use klamm_metadata::{
    ConfigResource, DeletedReplica, LeaderRecovery, MetadataDelta, MetadataImage, PartitionRegistration,
    ReplicaChange,
};
use klamm_replica::{BrokerState, BrokerStates, LeaderRecovery as Recovery, Registration};
use klamm_types::{BrokerEpoch, BrokerId, TopicName, TopicPartition};

use super::removed::RemovedLog;
use super::{Hosted, Key, ReplicaManager};
use crate::blocking::run_blocking;
use crate::storage::cordon;

impl ReplicaManager {
    /// Applies a newer image: opens and creates logs, sets the replicas' roles and settings, deletes replicas
    /// that are no longer assigned to this broker. Images must be passed in order. Runs on a blocking thread.
    ///
    /// Images from before the current registration are ignored, since their assignments may be outdated. The
    /// first image after it is applied completely, and logs that are not in it are set aside.
    pub async fn apply(self: &Arc<Self>, delta: Arc<MetadataDelta>, image: Arc<MetadataImage>) {
        self.finish_appends(&delta).await;
        let manager = Arc::clone(self);
        in_background(move || manager.apply_blocking(&delta, image)).await;
    }

    /// Called when the broker has registered under `epoch`. Replicas created under an earlier epoch restart.
    pub async fn begin_incarnation(self: &Arc<Self>, epoch: BrokerEpoch) {
        let manager = Arc::clone(self);
        in_background(move || manager.begin_incarnation_blocking(epoch)).await;
    }

    /// Deletes the log of a removed replica, unless it has made way for a new replica meanwhile.
    pub(crate) async fn delete_removed_log(self: &Arc<Self>, log: Arc<Log>) {
        let manager = Arc::clone(self);
        let delete = move || {
            let _applying = manager.applying.lock();
            if manager.removed.remove(&log) {
                manager.delete_log(
                    log.partition(),
                    "the replica was moved, and no remaining one needs this log",
                );
            }
        };
        in_background(delete).await;
    }

    /// Like [`delete_removed_log`](Self::delete_removed_log), for a log that may be the only copy of some records.
    pub(crate) async fn set_removed_log_aside(self: &Arc<Self>, log: Arc<Log>) {
        let manager = Arc::clone(self);
        let set_aside = move || {
            let _applying = manager.applying.lock();
            if manager.removed.remove(&log) {
                let reason =
                    "the replica was moved, and this broker has not found its records in the object store";
                manager.set_aside(log.partition(), reason);
            }
        };
        in_background(set_aside).await;
    }

    fn begin_incarnation_blocking(&self, epoch: BrokerEpoch) {
        let _applying = self.applying.lock();
        self.broker_epoch.store(epoch.0, Ordering::Release);
        self.dirs.remember();
        for partition in self.partitions() {
            partition.reset_for_epoch(epoch);
        }
        self.forget_reports();
        let image = self.image.load_full();
        self.has_settings.store(false, Ordering::Release);
        self.catch_up(&image);
    }

    fn apply_blocking(&self, delta: &MetadataDelta, image: Arc<MetadataImage>) {
        let _applying = self.applying.lock();
        self.image.store(Arc::clone(&image));
        if self.has_settings.load(Ordering::Acquire) {
            self.step(delta, &image, false);
            if delta.changed_features().next().is_some() {
                self.look_for_offline();
            }
        } else {
            self.catch_up(&image);
        }
        // An election may be waiting for the reports of this broker.
        if delta.changed_brokers().next().is_some() || delta.changes_trash() {
            self.leaderless_changed.notify_one();
        }
    }

    /// Applies `image` completely, if it is from after the current registration.
    fn catch_up(&self, image: &MetadataImage) {
        let epoch = self.broker_epoch();
        if epoch == BrokerEpoch::NONE || image.provenance.last_offset.0 < epoch.0 {
            return;
        }
        self.give_up_unassigned(image);
        self.trash_missed_deletions(image);
        self.note_missing_logs(image);
        self.step(&MetadataDelta::between(MetadataImage::empty(), image.clone()), image, true);
        self.set_strays_aside(image);
        self.moves.resume(self);
        self.has_settings.store(true, Ordering::Release);
        self.look_for_offline();
    }

    fn step(&self, delta: &MetadataDelta, image: &MetadataImage, is_first: bool) {
        let changes = delta.local_changes(self.config.node_id);
        for deleted in &changes.deletes {
            self.delete(deleted, delta, image);
        }
        let mut config_of = self.log_configs(image);
        let mut touched: BTreeSet<Key> = self.touched_by_settings(delta, image, &mut config_of);
        self.revive_logs(changes.leaders.iter().chain(&changes.followers), &mut config_of);
        for change in changes.leaders.iter().chain(&changes.followers) {
            // If a directory is missing, the replica's log may be in it, so it must not start with an empty
            // one.
            let had_replica = |old: &Arc<PartitionRegistration>| old.replicas.contains(&self.config.node_id);
            let may_have_log =
                is_first || change.old.as_ref().is_some_and(had_replica) || delta.has_undeleted(change.topic);
            let may_create = !may_have_log || self.dirs.is_complete();
            self.host(change, config_of(&change.name), may_create);
            touched.insert((change.topic, change.partition));
        }
        self.expect_earlier_producers(image, changes.leaders.iter().chain(&changes.followers));
        touched.extend(self.touched_by_brokers(delta, image));
        touched.extend(delta.changed_pointers());
        for key in touched {
            self.update_replica(key, image);
        }
        self.forget_missing_logs(image);
        if is_first || delta.changes_trash() {
            self.tidy_trash(delta);
        }
        self.erase_strays_of_erased_topics(image);
        self.followed_image.store(self.image());
    }

    /// Closes the replicas that the image does not assign to this broker; their logs are set aside as strays.
    fn give_up_unassigned(&self, image: &MetadataImage) {
        let node = self.config.node_id;
        let is_mine = |key: &Key| {
            let partition = image.topics.partition(key.0, key.1);
            partition.is_some_and(|partition| partition.replicas.contains(&node))
        };
        let mut hosted = self.hosted.write();
        let is_renamed = |key: &Key, replica: &Hosted| match (replica, image.topics.topic(key.0)) {
            (Hosted::Online(partition), Some(topic)) => partition.partition().topic != topic.name,
            _ => false,
        };
        let gone = hosted.iter().filter(|(key, replica)| !is_mine(key) || is_renamed(key, replica));
        let gone: Vec<_> = gone.map(|(key, _)| *key).collect();
        let gone: Vec<_> = gone.into_iter().filter_map(|key| Some((key, hosted.remove(&key)?))).collect();
        drop(hosted);
        for (key, replica) in gone {
            if let Hosted::Online(partition) = replica {
                partition.close(image.topics.partition(key.0, key.1).map(|new| registration(new, image)));
            }
        }
    }

    /// Closes a replica. Deletes its log if a record says so, and sets it aside if the metadata merely lacks
    /// it. After a reassignment the deletion waits for the remaining replicas.
    fn delete(&self, deleted: &DeletedReplica, delta: &MetadataDelta, image: &MetadataImage) {
        let key = (deleted.topic, deleted.partition);
        let hosted = self.hosted.write().remove(&key);
        let is_halted = matches!(&hosted, Some(Hosted::Online(partition)) if partition.role().is_halted);
        if let Some(Hosted::Online(partition)) = hosted {
            partition.close(image.topics.partition(key.0, key.1).map(|new| registration(new, image)));
        }
        let partition = TopicPartition::new(deleted.name.clone(), deleted.partition);
        let is_its = |log: &Arc<Log>| log.topic_id().is_none_or(|id| id == deleted.topic);
        let Some(log) = self.logs().get(&partition).filter(is_its) else { return };
        let moved = image.topics.partition(key.0, key.1).filter(|_| log.topic_id().is_some());
        let old = delta.base().topics.partition(key.0, key.1);
        let was_in_sync = old.is_some_and(|old| {
            old.isr.contains(&self.config.node_id)
                && moved.is_some_and(|new| new.last_unclean_epoch == old.last_unclean_epoch)
        });
        if deleted.topic_deleted && self.maybe_trash(&partition, deleted.topic, image) {
            return;
        }
        if delta.has_purged(deleted.topic) {
            self.erase_log(&log);
        } else if delta.skips_records() {
            self.set_aside(&partition, "the metadata lacks this replica, and no record says why");
        } else if moved.is_some_and(|new| is_halted || has_missed_unclean_election(&log, new, was_in_sync)) {
            self.set_aside(
                &partition,
                "the replica was moved, and may have committed records that its leader lacks",
            );
        } else if let Some(new) = moved.filter(|_| log.size_bytes() > 0) {
            tracing::info!(%partition, "replica removed; its log stays until an in-sync replica reports no damage");
            let needs_scrub = old.is_none_or(|old| is_reduction(self.config.node_id, old, new));
            self.removed
                .insert(key, RemovedLog { log, scrub_epoch: needs_scrub.then_some(new.leader_epoch) });
        } else {
            self.delete_log(
                &partition,
                "the metadata log has deleted the topic, or moved this empty replica",
            );
        }
    }

    pub(super) fn delete_log(&self, partition: &TopicPartition, reason: &str) {
        let Some(log) = self.logs().get(partition) else { return };
        let offsets = log.local_start_offset()..log.log_end_offset();
        let bytes = log.size_bytes();
        match self.logs().delete(partition, self.context.clock.wall()) {
            Ok(()) => tracing::info!(%partition, ?offsets, bytes, reason, "log deleted"),
            Err(error) => tracing::error!(%partition, %error, "cannot delete log"),
        }
    }

    /// Sets aside logs of partitions that the image does not assign to this broker. They were deleted or
    /// moved while the broker was down, or the metadata was lost and they are the only copy.
    fn set_strays_aside(&self, image: &MetadataImage) {
        for log in self.logs().logs() {
            let name = log.partition();
            let topic = image.topics.topic_by_name(&name.topic);
            let key = topic.map(|topic| (topic.id, name.partition));
            let hosted = self.hosted.read();
            let is_stray = key.is_none_or(|key| !hosted.contains_key(&key));
            drop(hosted);
            if is_stray && !self.removed.contains(&log) {
                self.set_aside(name, "this broker has no replica of the partition");
            }
        }
    }

    /// Creates a replica for `change`, unless it exists or has been reported as offline. An offline replica is
    /// not tried again before the next registration, because the cluster no longer counts on it.
    fn host(&self, change: &ReplicaChange, config: Arc<LogConfig>, may_create: bool) {
        let key = (change.topic, change.partition);
        let hosted = self.hosted.read();
        let is_settled =
            matches!(hosted.get(&key), Some(Hosted::Online(_) | Hosted::Offline { is_reported: true }));
        drop(hosted);
        if is_settled {
            return;
        }
        let replica = match self.open(change, config, may_create) {
            Ok(partition) => Hosted::Online(partition),
            Err(reason) => {
                let partition = TopicPartition::new(change.name.clone(), change.partition);
                tracing::error!(%partition, %reason, "replica is offline");
                Hosted::Offline { is_reported: false }
            }
        };
        let is_offline = matches!(replica, Hosted::Offline { .. });
        self.hosted.write().insert(key, replica);
        if is_offline {
            self.look_for_offline();
        }
    }

    /// Applies changed settings. Returns the replicas concerned.
    fn touched_by_settings(
        &self,
        delta: &MetadataDelta,
        image: &MetadataImage,
        mut config_of: impl FnMut(&TopicName) -> Arc<LogConfig>,
    ) -> BTreeSet<Key> {
        let mut all = self.deletion_defaults(delta.base()) != self.deletion_defaults(image);
        let mut names = BTreeSet::new();
        for resource in delta.changed_configs() {
            match resource {
                ConfigResource::Topic(name) => _ = names.insert(name.clone()),
                ConfigResource::BrokerDefault => all = true,
                ConfigResource::Broker(broker) => all |= *broker == self.config.node_id,
                ConfigResource::Group(_)
                | ConfigResource::ClientMetrics(_)
                | ConfigResource::User(_)
                | ConfigResource::Acls(_)
                | ConfigResource::Quota(_)
                | ConfigResource::DelegationToken(_) => {}
                ConfigResource::Planner => {
                    let changed =
                        image.undeletions().filter(|(id, new)| delta.base().undeletion(*id) != Some(*new));
                    names.extend(changed.filter_map(|(id, _)| Some(image.topics.topic(id)?.name.clone())));
                }
            }
        }
        if all {
            let properties = self.properties(image);
            self.dirs.cordon(properties.get(cordon::SETTING).map_or("", String::as_str));
            if let Some(tier) = &self.tier {
                tier.apply_properties(&properties);
            }
        }
        let topics: Vec<_> = match all {
            true => image.topics.topics().collect(),
            false => names.iter().filter_map(|name| image.topics.topic_by_name(name)).collect(),
        };
        let mut touched = BTreeSet::new();
        for topic in topics {
            for partition in topic.partitions().filter_map(|(id, _)| self.partition(topic.id, id).ok()) {
                partition.log().set_config(config_of(&topic.name));
                touched.insert((topic.id, partition.partition().partition));
            }
        }
        touched
    }

    /// The replicas here of partitions that have replicas on brokers that changed.
    fn touched_by_brokers(&self, delta: &MetadataDelta, image: &MetadataImage) -> BTreeSet<Key> {
        let changed: BTreeSet<_> = delta.changed_brokers().collect();
        if changed.is_empty() {
            return BTreeSet::new();
        }
        let hosted = self.hosted.read();
        let is_touched = |key: &&Key| {
            let partition = image.topics.partition(key.0, key.1);
            partition.is_some_and(|partition| partition.replicas.iter().any(|r| changed.contains(r)))
        };
        hosted.keys().filter(is_touched).copied().collect()
    }

    /// Passes the image's registration to a replica.
    pub(super) fn update_replica(&self, key: Key, image: &MetadataImage) {
        let (Ok(partition), Some(new)) = (self.partition(key.0, key.1), image.topics.partition(key.0, key.1))
        else {
            return;
        };
        let config = self.replica_config(&partition.log().config(), new);
        if let Some(undeletion) = image.undeletion(key.0) {
            partition.log().set_undelete_epoch(undeletion.leader_epoch);
            partition.log().keep_tombstones(undeletion.retention_pause.is_some());
        }
        if partition.log().config().mirror.state.is_some() {
            partition
                .set_restart_epoch(image.mirrored_partition(key.0, key.1).and_then(|it| it.restart_epoch));
        }
        partition.set_tier_pointer(image.tiers.pointer(key.0, key.1).copied());
        if self.tier.is_none()
            && (partition.tier_pointer().is_some() || partition.log().config().remote.storage_enable)
        {
            self.store_watch.needed.notify_one();
        }
        partition.on_image(config, registration(new, image), broker_states(key, new, image));
    }
}

/// Runs `work` on a blocking thread. A panic is propagated to the caller.
pub(super) async fn in_background(work: impl FnOnce() + Send + 'static) {
    if let Err(failure) = run_blocking(work).await {
        match failure.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(error) => tracing::warn!(%error, "cannot apply metadata to replicas"),
        }
    }
}

/// Whether `log` may still have records that an unclean election has replaced.
fn has_missed_unclean_election(log: &Log, new: &PartitionRegistration, was_in_sync: bool) -> bool {
    !was_in_sync && log.size_bytes() > 0 && new.last_unclean_epoch > log.latest_epoch()
}

/// Whether the step from `old` to `new` has removed the full replica of `node` without adding another.
fn is_reduction(node: BrokerId, old: &PartitionRegistration, new: &PartitionRegistration) -> bool {
    let was_replica = |broker: &BrokerId| old.replicas.contains(broker) && !old.adding.contains(broker);
    was_replica(&node) && new.isr.iter().all(was_replica)
}

fn registration(from: &PartitionRegistration, image: &MetadataImage) -> Registration {
    Registration {
        replicas: from.replicas.clone(),
        leader: from.leader,
        in_sync_replicas: from.isr.iter().copied().collect(),
        has_elr: !from.elr.is_empty() && image.features.is_finalized_for_0_7(),
        leader_epoch: from.leader_epoch,
        partition_epoch: from.partition_epoch,
        recovery: match from.recovery {
            LeaderRecovery::Recovered => Recovery::Recovered,
            LeaderRecovery::Recovering => Recovery::Recovering,
        },
        last_unclean_epoch: from.last_unclean_epoch,
        transfer: from.transfer,
    }
}

/// A replica that is known to be offline counts as one on a fenced broker.
fn broker_states(key: Key, partition: &PartitionRegistration, image: &MetadataImage) -> BrokerStates {
    let registered = partition.replicas.iter().filter_map(|&id| image.cluster.broker(id));
    let state = |broker: &Arc<klamm_metadata::BrokerRegistration>| {
        let fenced = broker.fenced || image.offline.contains(broker.id, key.0, key.1);
        let state = BrokerState { epoch: broker.epoch, fenced, shutting_down: broker.shutting_down };
        (broker.id, state)
    };
    registered.map(state).collect::<BTreeMap<_, _>>()
}
