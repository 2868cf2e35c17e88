//! Backs up the metadata to the object store, so that `klamm restore` can rebuild the cluster from the store
//! alone.

mod schema_copies;

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::{METADATA_VERSION, MetadataImage, TIER_LEVEL};
use klamm_tier::backup::{self, Backup, BackupError, BackupName, BackupSchedule};
use klamm_tier::{Ownership, OwnershipError, StoreError, TierConfig};
use klamm_types::{BrokerId, Offset, QuorumId, Timestamp};
use tokio::sync::watch;

use self::schema_copies::{SchemaCopies, SchemasMissing};
use crate::blocking::run_blocking;
use crate::clock::Clock;
use crate::config::BrokerConfig;
use crate::metadata::{ImageFile, MetadataCache};
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;
use crate::tier::claimant;

/// How often a broker that is not active checks whether it has become active.
const INACTIVE_PAUSE: Duration = Duration::from_millis(500);
/// The time for the upload of schemas, beyond the intervals after which it begins.
const SCHEMA_UPLOAD_MS: i64 = 5_000;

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
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupFailure {
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    #[error("cannot encode the backup: {0}")]
    Encoding(#[from] BackupError),
    #[error(transparent)]
    Schemas(#[from] SchemasMissing),
    #[error(
        "the metadata is at offset {offset}, before its newest backup {key}, as after a start from old copies of the \
         disks; restore that backup, or remove the backups after this offset"
    )]
    Ahead { key: String, offset: Offset },
}

impl BackupFailure {
    /// Whether the failure lasts until an operator acts.
    pub(crate) fn is_lasting(&self) -> bool {
        !matches!(self, Self::Ownership(OwnershipError::Store(_)) | Self::Encoding(_) | Self::Schemas(_))
    }
}

impl From<StoreError> for BackupFailure {
    fn from(error: StoreError) -> Self {
        Self::Ownership(error.into())
    }
}

/// The task that makes the backups. Every broker runs it, and makes a backup if those with lower ids have
/// not.
pub(crate) struct BackupTask {
    tier: TierConfig,
    node: BrokerId,
    cluster_id: String,
    metadata: Arc<MetadataCache>,
    schemas: SchemaCopies,
    clock: Clock,
    schedule: BackupSchedule,
    status: watch::Sender<BackupStatus>,
}

impl BackupTask {
    /// Returns `None` if the broker has no object store.
    pub(crate) fn new(
        config: &BrokerConfig,
        peers: BrokerPeers,
        replicas: Arc<ReplicaManager>,
        clock: Clock,
    ) -> Option<Self> {
        Some(Self {
            tier: config.tier.clone()?,
            node: config.node_id,
            cluster_id: config.cluster_id.clone(),
            metadata: Arc::clone(&peers.metadata),
            schemas: SchemaCopies { peers, replicas },
            clock,
            schedule: BackupSchedule::default(),
            status: watch::Sender::default(),
        })
    }

    pub(crate) fn status(&self) -> watch::Receiver<BackupStatus> {
        self.status.subscribe()
    }

    /// Checks once per interval whether a backup is due, and makes it. Never completes.
    pub(crate) async fn run(mut self) {
        let interval = Duration::from_millis(self.tier.limits.backup_interval_ms.unsigned_abs());
        let mut backoff = self.tier.limits.backoff();
        loop {
            let image = self.metadata.image();
            let is_ready =
                image.cluster.is_active(self.node) && image.features.level(METADATA_VERSION) >= TIER_LEVEL;
            let Some(quorum) = image.quorum_id.filter(|_| is_ready) else {
                drop(image);
                tokio::time::sleep(INACTIVE_PAUSE).await;
                continue;
            };
            let failure = self.round(image, quorum).await.err();
            let pause = match &failure {
                None | Some(BackupFailure::Ownership(OwnershipError::Foreign { .. })) => {
                    backoff.reset();
                    interval
                }
                Some(_) => backoff.next_pause().min(interval),
            };
            self.publish(failure);
            tokio::time::sleep(pause).await;
        }
    }

    async fn round(&mut self, image: Arc<MetadataImage>, quorum: QuorumId) -> Result<(), BackupFailure> {
        let store = &self.tier.store;
        let offset = image.provenance.last_offset;
        let made_at = self.clock.wall();
        self.schedule.on_round(made_at, offset);
        let listed = backup::list(store).await?;
        let owner = Ownership::new(store.clone()).confirm(&claimant(&image, quorum)).await?;
        let newest = listed.last().filter(|name| name.owner == owner).map(|name| name.offset);
        if let Some(ahead) = self.schedule.ahead_of(newest, offset) {
            return Err(BackupFailure::Ahead { key: BackupName { owner, offset: ahead }.key(), offset });
        }
        let rank =
            image.cluster.brokers().filter(|broker| broker.is_active() && broker.id < self.node).count();
        if !self.schedule.on_listed(newest, offset, rank) {
            return Ok(());
        }
        let name = BackupName { owner, offset };
        let image = self.schemas.complete(&image, self.schema_patience()).await?;
        let file = ImageFile { cluster_id: self.cluster_id.clone(), image };
        let key = self.tier.backup_key.clone();
        let sealing =
            run_blocking(move || Backup { made_at, image: file.to_bytes().into() }.seal(name, key.as_ref()));
        let bytes = sealing.await.map_err(|_| StoreError::Closed)??;
        tracing::debug!(%offset, bytes = bytes.len(), "backing up the metadata");
        backup::put(store, name, bytes, &listed).await?;
        self.schedule.on_backup(Some(offset));
        Ok(())
    }

    /// How long a backup waits for the copy of the schemas. A leader of 0.3.0 copies them only once in a
    /// backup interval.
    fn schema_patience(&self) -> Duration {
        let limits = &self.tier.limits;
        let tasks_ms = limits.task_interval_ms.saturating_mul(2).saturating_add(SCHEMA_UPLOAD_MS);
        Duration::from_millis(limits.backup_interval_ms.saturating_add(tasks_ms).unsigned_abs())
    }

    /// Logs a failure when it begins or changes its kind, not in each round.
    fn publish(&self, failure: Option<BackupFailure>) {
        let store = &self.tier.store;
        let before = self.status.borrow().failure.as_ref().map(BackupFailure::is_lasting);
        match &failure {
            _ if failure.as_ref().map(BackupFailure::is_lasting) == before => {}
            Some(BackupFailure::Ownership(error @ OwnershipError::Foreign { .. })) => tracing::error!(
                %store, %error,
                "no backups or uploads; restore that cluster with `klamm restore`, or give this one another \
                 klamm.remote.url"
            ),
            Some(error) if error.is_lasting() => tracing::error!(%store, %error, "no backups are made"),
            Some(error) => tracing::warn!(%store, %error, "cannot back up the metadata; retrying"),
            None => tracing::info!(%store, "backups of the metadata work again"),
        }
        let schedule = &self.schedule;
        self.status.send_replace(BackupStatus {
            newest: schedule.newest(),
            pending_since: schedule.pending_since(),
            failure,
        });
    }
}
