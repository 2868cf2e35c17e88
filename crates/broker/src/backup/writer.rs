//! Writes a backup of the metadata to the store, and deletes the outdated ones.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::{MetadataImage, ReplayError};
use klamm_tier::backup::{Backup, BackupError, BackupName, KeyChange, Pruning};
use klamm_tier::ownership::Owner;
use klamm_tier::{OwnershipError, RemoteError, StoreError, Tier};
use klamm_types::Timestamp;

use super::schema_copies::{SchemaCopies, SchemasMissing};
use super::secrets::without_secrets;
use crate::blocking::run_blocking;
use crate::clock::Clock;
use crate::metadata::{ImageFile, MetadataCache};
use crate::tier::bucket::{Bucket, Surveyed, reading};
use crate::tier::error::BucketError;

/// The time for the upload of schemas, beyond the intervals after which it begins.
const SCHEMA_UPLOAD_MS: i64 = 5_000;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupFailure {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("cannot encode the backup: {0}")]
    Encoding(#[from] BackupError),
    #[error("cannot remove the secrets from the backup: {0}")]
    Secrets(#[from] ReplayError),
    #[error(transparent)]
    Schemas(#[from] SchemasMissing),
    #[error(transparent)]
    Remote(#[from] RemoteError),
}

impl BackupFailure {
    /// Whether the failure lasts until an operator acts.
    pub(crate) fn is_lasting(&self) -> bool {
        matches!(self, Self::Bucket(BucketError::Ownership(error)) if !matches!(error, OwnershipError::Store(_)))
    }
}

impl From<StoreError> for BackupFailure {
    fn from(error: StoreError) -> Self {
        Self::Bucket(error.into())
    }
}

/// A broker's access to the backups of its cluster.
#[derive(derive_more::Debug)]
#[debug("Backups")]
pub struct Backups {
    pub(super) tier: Arc<Tier>,
    pub(super) bucket: Arc<Bucket>,
    pub(super) cluster_id: String,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) schemas: SchemaCopies,
    pub(super) clock: Clock,
}

impl Backups {
    pub(super) async fn write(
        &self,
        image: &MetadataImage,
        owner: Owner,
    ) -> Result<BackupName, BackupFailure> {
        let made_at = self.clock.wall();
        let position = image.history.position();
        let name = BackupName {
            owner,
            offset: image.provenance.last_offset,
            position,
            // The grace counts from this time, so a time that is too early would shorten it.
            made_at: position.and(self.clock.agreed()).map(|agreed| agreed.max(made_at)),
        };
        let mut image = self.schemas.complete(image, self.schema_patience()).await?;
        if self.tier.config().backup_key.is_none() {
            image = stripped(image.clone()).await?.unwrap_or(image);
        }
        self.put(name, made_at, ImageFile { cluster_id: self.cluster_id.clone(), image }).await?;
        Ok(name)
    }

    /// Rewrites the unencrypted backups of releases up to 0.6.0 without their secrets. They would otherwise stay
    /// for the grace, and the last ones until the metadata changes. `listed` has all backups, oldest first.
    pub(super) async fn remove_old_secrets(&self, listed: &[BackupName]) -> Result<(), BackupFailure> {
        // With a key, `prune` deletes the unencrypted backups.
        if self.tier.config().backup_key.is_some() {
            return Ok(());
        }
        for &name in listed {
            let (made_at, file) = match reading::read(self.tier.config(), name).await {
                Ok(Ok(opened)) => opened,
                Ok(Err(_)) | Err(StoreError::Missing { .. }) => continue,
                Err(error) => return Err(error.into()),
            };
            if file.image.features.is_finalized_for_0_7() {
                break;
            }
            if let Some(image) = stripped(file.image).await? {
                self.put(name, made_at, ImageFile { cluster_id: file.cluster_id, image }).await?;
                tracing::info!(backup = %name.key(), "removed the secrets from an unencrypted backup");
            }
        }
        Ok(())
    }

    async fn put(&self, name: BackupName, made_at: Timestamp, file: ImageFile) -> Result<(), BackupFailure> {
        let key = self.tier.config().backup_key.clone();
        let sealing =
            run_blocking(move || Backup { made_at, image: file.to_bytes().into() }.seal(name, key.as_ref()));
        let bytes = sealing.await.map_err(|_| StoreError::Closed)??;
        tracing::debug!(offset = %name.offset, bytes = bytes.len(), "backing up the metadata");
        Ok(self.tier.store().put(&name.key(), bytes).await?)
    }

    /// Deletes the backups from before the grace, and the marks that a backup has replaced. Backups with an
    /// earlier encryption key go only if this broker `may_verify_new_key` and can open the newest backup.
    /// Returns why that backup cannot be opened, if so.
    pub(super) async fn prune(
        &self,
        surveyed: &Surveyed,
        key_change: &mut KeyChange,
        may_verify_new_key: bool,
    ) -> Result<Option<BackupError>, StoreError> {
        let grace = self.bucket.grace(&surveyed.image);
        let outdated = surveyed.survey.outdated(&surveyed.own, grace);
        let Pruning { keys, plain, key_error } = key_change
            .review(self.tier.store(), &surveyed.survey.backups, outdated, may_verify_new_key)
            .await?;
        let keys = Vec::from_iter(keys);
        self.tier.store().delete(&keys).await?;
        let backups = keys.iter().filter(|key| BackupName::parse(key).is_some()).count() - plain;
        if backups > 0 {
            tracing::info!(backups, grace_ms = grace.retention_ms, "deleted backups that newer ones replace");
        }
        if plain > 0 {
            tracing::info!(
                backups = plain,
                "deleted backups that are not encrypted, since the newest one is"
            );
        }
        Ok(key_error)
    }

    /// How long a backup waits for the copy of the schemas.
    fn schema_patience(&self) -> Duration {
        let tasks_ms = self.tier.limits().task_interval_ms.saturating_mul(2);
        Duration::from_millis(tasks_ms.saturating_add(SCHEMA_UPLOAD_MS).unsigned_abs())
    }
}

/// Runs [`without_secrets`], which takes long if there are many users.
async fn stripped(image: MetadataImage) -> Result<Option<MetadataImage>, BackupFailure> {
    Ok(run_blocking(move || without_secrets(&image)).await.map_err(|_| StoreError::Closed)??)
}
