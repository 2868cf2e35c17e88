//! What this broker knows about the bucket's owner and its newest backup.

use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_tier::{Claimant, Ownership};
use klamm_types::{Offset, QuorumId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::error::BucketError;
use super::{Tier, millis};
use crate::replica_manager::ReplicaManager;

/// Offsets of the metadata log are comparable only within one of these.
type Lineage = (Option<QuorumId>, Option<Offset>);

pub(super) struct Bucket {
    tier: Arc<Tier>,
    replicas: Arc<ReplicaManager>,
    ownership: Ownership,
    /// Held during a check, so that all uploads share it.
    checking: tokio::sync::Mutex<()>,
    checked: Mutex<Option<Check>>,
    backup: Mutex<Option<(Lineage, Offset)>>,
    backup_wanted: Notify,
}

#[derive(Clone)]
struct Check {
    lineage: Lineage,
    valid_until: Timestamp,
    result: Result<(), BucketError>,
}

impl Bucket {
    pub(super) fn new(tier: Arc<Tier>, replicas: Arc<ReplicaManager>) -> Self {
        Self {
            ownership: Ownership::new(tier.store().clone()),
            tier,
            replicas,
            checking: tokio::sync::Mutex::new(()),
            checked: Mutex::default(),
            backup: Mutex::default(),
            backup_wanted: Notify::new(),
        }
    }

    /// Whether this cluster has owned the bucket recently. An upload that comes too late only leaves garbage.
    pub(super) async fn confirm(&self) -> Result<(), BucketError> {
        let _checking = self.checking.lock().await;
        let clock = self.replicas.context.clock;
        let image = self.replicas.image();
        let lineage = lineage(&image);
        let known = self.checked.lock().clone();
        if let Some(known) = known.filter(|known| known.lineage == lineage && clock.now() < known.valid_until)
        {
            return known.result;
        }
        let quorum = image.quorum_id.ok_or(BucketError::NoQuorumId)?;
        let result = self.ownership.confirm(&claimant(&image, quorum)).await;
        let result = result.map(drop).map_err(BucketError::from);
        let limits = self.tier.limits();
        let valid_ms =
            if result.is_ok() { limits.backup_interval_ms } else { limits.retry_backoff_ms.cast_signed() };
        let valid_until = clock.now().plus_millis(valid_ms);
        *self.checked.lock() = Some(Check { lineage, valid_until, result: result.clone() });
        result
    }

    /// A call has failed. Until the store responds again, uploads fail before they have read their records.
    pub(super) fn doubt(&self) {
        self.checked.lock().take_if(|known| known.result.is_ok());
    }

    /// The offset of a backup that was the newest while this cluster owned the bucket.
    pub(super) fn backup_offset(&self, image: &MetadataImage) -> Option<Offset> {
        let (of, offset) = (*self.backup.lock())?;
        // A backup from before a loss of metadata may have a higher offset than all that follows it.
        let is_comparable = of == lineage(image) && offset <= image.provenance.last_offset;
        is_comparable.then_some(offset)
    }

    pub(super) fn find_backup(&self) {
        self.backup_wanted.notify_one();
    }

    /// Looks for the newest backup when it is wanted, at most once in a task interval. Never returns.
    pub(super) async fn run(&self) {
        loop {
            self.backup_wanted.notified().await;
            let image = self.replicas.image();
            if let Some(quorum) = image.quorum_id {
                match self.ownership.deletion_horizon(&claimant(&image, quorum)).await {
                    Ok(offset) => *self.backup.lock() = offset.map(|offset| (lineage(&image), offset)),
                    // The task that makes backups reports the same failure.
                    Err(error) => {
                        tracing::debug!(%error, "cannot find the newest backup; no objects are deleted");
                    }
                }
            }
            tokio::time::sleep(millis(self.tier.limits().task_interval_ms)).await;
        }
    }
}

pub(crate) fn claimant(image: &MetadataImage, quorum: QuorumId) -> Claimant {
    let has_objects = image.tiers.pointers().any(|(.., pointer)| pointer.newest.is_some());
    Claimant { quorum, replaced: image.history.replaced_quorums(), has_objects }
}

fn lineage(image: &MetadataImage) -> Lineage {
    (image.quorum_id, image.history.restored_at())
}
