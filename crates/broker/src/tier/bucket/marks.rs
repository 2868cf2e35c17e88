//! Writes a [mark](HistoryMark) after this broker has committed uploads.
//!
//! A committed upload looks exactly like an abandoned one to a cluster that starts from older disks. That
//! cluster would delete it. The next backup of the metadata would tell that cluster that it lacks the commit,
//! but this cluster may stop before then. A mark tells it at once.

use std::sync::Arc;

use bytes::Bytes;
use klamm_tier::backup::HistoryMark;
use klamm_tier::ownership::{Claimant, Owner};
use klamm_tier::{StoreError, Tier};
use tokio::sync::Notify;

use crate::metadata::MetadataCache;
use crate::tier::error::BucketError;
use crate::tier::millis;

/// How many marks a broker writes in a task interval at most. One mark covers all earlier uploads.
const MARKS_PER_TASK_INTERVAL: i64 = 10;

pub(super) struct Marks {
    tier: Arc<Tier>,
    metadata: Arc<MetadataCache>,
    wanted: Notify,
}

impl Marks {
    pub(super) fn new(tier: Arc<Tier>, metadata: Arc<MetadataCache>) -> Self {
        Self { tier, metadata, wanted: Notify::new() }
    }

    pub(super) fn request(&self) {
        self.wanted.notify_one();
    }

    pub(super) async fn requested(&self) {
        self.wanted.notified().await;
    }

    /// Writes a mark in place of this broker's `previous` one, and pauses. After a failure, it requests
    /// another.
    pub(super) async fn write(&self, owner: Result<Owner, BucketError>, previous: &mut Option<HistoryMark>) {
        let written = match owner {
            Ok(owner) => self.replace(owner, previous).await.map_err(BucketError::from),
            Err(error) => Err(error),
        };
        let mut pause_ms = self.tier.limits().task_interval_ms;
        match written {
            Ok(()) => pause_ms /= MARKS_PER_TASK_INTERVAL,
            // Uploads and backups report the same failure.
            Err(error) => {
                tracing::debug!(%error, "cannot write a mark to the object store");
                self.request();
            }
        }
        tokio::time::sleep(millis(pause_ms)).await;
    }

    async fn replace(&self, owner: Owner, previous: &mut Option<HistoryMark>) -> Result<(), StoreError> {
        let claimant = Claimant::of(&self.metadata.image());
        let Some(mark) = claimant.and_then(|claimant| claimant.mark(owner)) else { return Ok(()) };
        let store = self.tier.store();
        store.put(&mark.key(), Bytes::new()).await?;
        if let Some(replaced) = previous.replace(mark).filter(|replaced| replaced.offset < mark.offset) {
            // If this fails, the old mark is deleted later, together with the outdated backups.
            let _ = store.delete(&[replaced.key()]).await;
        }
        Ok(())
    }
}
