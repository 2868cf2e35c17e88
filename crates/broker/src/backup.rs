//! Backs up the metadata to the object store, so that `klamm restore` can rebuild the cluster from the store
//! alone.
//!
//! This file has the task that decides when. `writer.rs` writes and deletes backups, `secrets.rs` keeps secrets
//! out of those that are not encrypted, and `claim.rs` carries out `klamm tier claim`.

mod claim;
mod schema_copies;
mod secrets;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::MetadataImage;
use klamm_rpc::Deadline;
use klamm_tier::backup::{BackupName, BackupSchedule, KeyChange};
use klamm_types::{BrokerId, Offset, Timestamp};
use tokio::sync::watch;

pub use self::claim::{ClaimPreview, TopicPreview};
use self::schema_copies::SchemaCopies;
pub use self::secrets::OmittedSecrets;
pub use self::writer::{BackupFailure, Backups};
use crate::clock::Clock;
use crate::config::BrokerConfig;
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;
use crate::tier::TierService;
pub use crate::tier::bucket::reading::{histories, read};
pub use crate::tier::error::BucketError;

/// How often a broker that is not active checks whether it has become active, if its metadata does not change.
const INACTIVE_PAUSE: Duration = Duration::from_millis(500);

/// What a broker knows of its cluster's backups. The status is updated once per
/// `klamm.remote.backup.interval.ms`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BackupStatus {
    /// The offset of the metadata in the newest backup.
    pub newest: Option<Offset>,
    /// The wall-clock time since which a change of the metadata has been without a backup.
    pub pending_since: Option<Timestamp>,
    /// Why the last round has failed.
    pub failure: Option<BackupFailure>,
    /// Whether older backups stay because this broker cannot open the newest one.
    pub has_key_error: bool,
}

/// The task that makes the backups. Every broker runs it, and makes a backup if those with lower ids have
/// not.
pub(crate) struct BackupTask {
    backups: Arc<Backups>,
    node: BrokerId,
    schedule: BackupSchedule,
    /// The last backup that this task has made.
    written: Option<BackupName>,
    key_change: KeyChange,
    /// Whether the last pruning has found a backup that this broker cannot open.
    has_key_error: bool,
    /// Whether this task has removed the secrets from the backups of earlier releases.
    has_removed_old_secrets: bool,
    status: watch::Sender<BackupStatus>,
}

impl BackupTask {
    /// Returns `None` if the broker has no object store.
    pub(crate) fn new(
        config: &BrokerConfig,
        tiering: Option<&TierService>,
        peers: BrokerPeers,
        replicas: Arc<ReplicaManager>,
        clock: Clock,
    ) -> Option<Self> {
        let backups = Arc::new(Backups {
            tier: Arc::clone(replicas.tier()?),
            bucket: tiering?.bucket(),
            cluster_id: config.cluster_id.clone(),
            metadata: Arc::clone(&peers.metadata),
            schemas: SchemaCopies { peers, replicas },
            clock,
        });
        let schedule = BackupSchedule::default();
        let key_change = KeyChange::new(backups.tier.config().backup_key.clone());
        Some(Self {
            backups,
            node: config.node_id,
            schedule,
            written: None,
            key_change,
            has_key_error: false,
            has_removed_old_secrets: false,
            status: watch::Sender::default(),
        })
    }

    pub(crate) fn backups(&self) -> Arc<Backups> {
        Arc::clone(&self.backups)
    }

    pub(crate) fn status(&self) -> watch::Receiver<BackupStatus> {
        self.status.subscribe()
    }

    /// Checks once per interval whether a backup is due, and makes it. Never completes.
    pub(crate) async fn run(mut self) {
        let limits = self.backups.tier.limits();
        let interval = Duration::from_millis(limits.backup_interval_ms.unsigned_abs());
        let mut backoff = limits.backoff();
        let node = self.node;
        let replicas = Arc::clone(&self.backups.schemas.replicas);
        let is_ready = |image: &MetadataImage| {
            // After a start, the image may still have the registration of the last run.
            let own = image.cluster.broker(node).filter(|own| own.epoch == replicas.broker_epoch());
            own.is_some_and(|own| own.is_active()) && image.quorum_id.is_some()
        };
        loop {
            let image = self.backups.metadata.image();
            if !is_ready(&image) {
                drop(image);
                // The next turn of the loop checks the condition again.
                let _ = self.backups.metadata.wait_until(is_ready, Deadline::after(INACTIVE_PAUSE)).await;
                continue;
            }
            self.schedule.on_round(self.backups.clock.wall(), image.provenance.last_offset);
            drop(image);
            let failure = self.round().await.err();
            let pause = if failure.is_some() {
                backoff.next_pause().min(interval)
            } else {
                backoff.reset();
                interval
            };
            self.publish(failure);
            tokio::time::sleep(pause).await;
        }
    }

    async fn round(&mut self) -> Result<(), BackupFailure> {
        let surveyed = self.backups.bucket.survey().await?;
        if self.backups.bucket.unreadable_backup().is_some() {
            // Its alarm must end without waiting for the next search for unused objects.
            self.backups.bucket.find_backup();
        }
        let image = Arc::clone(&surveyed.image);
        // The grace cannot count from a backup without a time, so it is made again once the time is known.
        let has_time = self.backups.clock.agreed().is_some();
        let newest = surveyed.own.iter().rfind(|name| name.made_at.is_some() || !has_time);
        let rank =
            image.cluster.brokers().filter(|broker| broker.is_active() && broker.id < self.node).count();
        // The active broker with the lowest id (rank 0) makes most backups. So it takes the newest one for
        // its own, even if a restart has cleared `written`.
        let is_of_another = rank > 0 && surveyed.own.last() != self.written.as_ref();
        if self.schedule.on_listed(newest.map(|name| name.offset), image.provenance.last_offset, rank) {
            let name = self.backups.write(&image, surveyed.owner).await?;
            self.schedule.on_backup(Some(name.offset));
            self.written = Some(name);
        }
        // The new backup does not count yet, since a restore may have claimed the bucket during its write.
        if surveyed.may_delete {
            let may_verify_new_key = is_of_another || image.cluster.broker_count() == 1;
            let key_error = self.backups.prune(&surveyed, &mut self.key_change, may_verify_new_key).await?;
            if let Some(error) = key_error.as_ref().filter(|_| !self.has_key_error) {
                tracing::warn!(
                    %error,
                    "cannot open the newest backup, so the older ones stay; all brokers need the same \
                     klamm.remote.backup.key.file"
                );
            }
            self.has_key_error = key_error.is_some();
            // Until the upgrade is finalized, a broker of 0.6.0 may write more such backups, and an operator
            // may still want to restore users from them.
            if rank == 0 && image.features.is_finalized_for_0_7() && !self.has_removed_old_secrets {
                self.backups.remove_old_secrets(&surveyed.survey.backups).await?;
                self.has_removed_old_secrets = true;
            }
        }
        Ok(())
    }

    /// Logs a failure when it begins or changes its kind, not in each round.
    fn publish(&self, failure: Option<BackupFailure>) {
        let store = self.backups.tier.store();
        let before = self.status.borrow().failure.as_ref().map(BackupFailure::is_lasting);
        match &failure {
            _ if failure.as_ref().map(BackupFailure::is_lasting) == before => {}
            Some(error) if error.is_lasting() => {
                tracing::error!(%store, %error, "no backups or uploads are made; `klamm why` lists the choices");
            }
            Some(error) => tracing::warn!(%store, %error, "cannot back up the metadata; retrying"),
            None => tracing::info!(%store, "backups of the metadata work again"),
        }
        let schedule = &self.schedule;
        self.status.send_replace(BackupStatus {
            newest: schedule.newest(),
            pending_since: schedule.pending_since(),
            failure,
            has_key_error: self.has_key_error,
        });
    }
}
