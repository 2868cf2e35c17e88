//! Caches whether this cluster owns the bucket, and how new the bucket's newest backup of the metadata is.
//!
//! Uploads need the ownership, so that two clusters never write to one bucket. Deletions need the backup, so
//! that a restore never refers to a deleted object.

use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_tier::{Claimant, Ownership};
use klamm_types::{Offset, QuorumId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::error::BucketError;
use super::host::TierHost;
use super::{Tier, millis};
use crate::clock::Clock;

/// One history of the metadata log: the quorum's id, and the offset of its last restore. Metadata offsets are
/// comparable only within one lineage.
type Lineage = (Option<QuorumId>, Option<Offset>);

pub(super) struct Bucket {
    tier: Arc<Tier>,
    host: Arc<dyn TierHost>,
    clock: Clock,
    ownership: Ownership,
    /// This lock is held during a check, so that concurrent uploads share one.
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
    pub(super) fn new(tier: Arc<Tier>, host: Arc<dyn TierHost>, clock: Clock) -> Self {
        Self {
            ownership: Ownership::new(tier.store().clone()),
            tier,
            host,
            clock,
            checking: tokio::sync::Mutex::new(()),
            checked: Mutex::default(),
            backup: Mutex::default(),
            backup_wanted: Notify::new(),
        }
    }

    /// Fails unless this cluster has owned the bucket recently. A cached answer is enough, since an upload
    /// after a change of the owner only leaves unused objects.
    pub(super) async fn confirm(&self) -> Result<(), BucketError> {
        let _checking = self.checking.lock().await;
        let clock = self.clock;
        let image = self.host.image();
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

    /// Forgets a successful check after a call to the store has failed. Until the store responds again,
    /// uploads then fail before they have read their records.
    pub(super) fn doubt(&self) {
        self.checked.lock().take_if(|known| known.result.is_ok());
    }

    /// The metadata offset of the newest backup that was found while this cluster owned the bucket.
    pub(super) fn backup_offset(&self, image: &MetadataImage) -> Option<Offset> {
        let (of, offset) = (*self.backup.lock())?;
        // A backup from before a loss of metadata may have a higher offset than all that follows it.
        let is_comparable = of == lineage(image) && offset <= image.provenance.last_offset;
        is_comparable.then_some(offset)
    }

    pub(super) fn find_backup(&self) {
        self.backup_wanted.notify_one();
    }

    /// Looks for the newest backup after [`Self::find_backup`], at most once in a task interval. Never
    /// returns.
    pub(super) async fn run(&self) {
        loop {
            self.backup_wanted.notified().await;
            let image = self.host.image();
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
