//! Stores a [`Receipt`] when a pointer loses its newest segment, so that a recovery can still prove that the
//! segment was committed. Retention must go on while the store is down, so a failed write is repeated in the
//! background.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_tier::segment::{PartitionKey, Piece, Receipt};
use klamm_types::{SegmentName, TierPointer};
use parking_lot::Mutex;

use super::bucket::Bucket;
use super::{Tier, millis};
use crate::metadata::MetadataCache;

const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Receipts {
    tier: Arc<Tier>,
    bucket: Arc<Bucket>,
    metadata: Arc<MetadataCache>,
    /// This stays small, because nothing is uploaded while writes fail.
    unwritten: Mutex<BTreeMap<(PartitionKey, SegmentName), Receipt>>,
}

impl Receipts {
    pub(super) fn new(tier: Arc<Tier>, bucket: Arc<Bucket>, metadata: Arc<MetadataCache>) -> Self {
        Self { tier, bucket, metadata, unwritten: Mutex::default() }
    }

    /// `pointer` must be from an image that this broker has had. The receipt is also written if there is no grace,
    /// because a hold may keep the segments.
    pub(super) async fn keep(&self, key: PartitionKey, pointer: TierPointer) {
        let image = self.metadata.image();
        let segment = pointer.newest.filter(|_| !pointer.is_copy);
        let Some((segment, position)) = segment.zip(image.history.position()) else { return };
        let receipt = Receipt { segment, position };
        self.unwritten.lock().insert((key, segment.name), receipt);
        let _ = tokio::time::timeout(WRITE_TIMEOUT, Box::pin(self.write(key, receipt))).await;
    }

    /// Repeats the failed writes. Never returns.
    pub(super) async fn run(&self) {
        loop {
            tokio::time::sleep(millis(self.tier.limits().task_interval_ms)).await;
            let unwritten = self.unwritten.lock().clone();
            for ((key, _), receipt) in unwritten {
                if Box::pin(self.write(key, receipt)).await.is_none() {
                    break;
                }
            }
        }
    }

    /// Returns `None` after a failure, which the alarms about the store report.
    async fn write(&self, partition: PartitionKey, receipt: Receipt) -> Option<()> {
        let is_erased = self.metadata.image().tiers.pointer(partition.topic, partition.partition).is_none();
        if !is_erased {
            self.bucket.confirm().await.ok()?;
            let Piece { key, bytes } = receipt.to_piece(partition);
            self.tier.store().put(&key, bytes).await.ok()?;
        }
        self.unwritten.lock().remove(&(partition, receipt.segment.name));
        Some(())
    }
}
