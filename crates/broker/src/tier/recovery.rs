//! Copies deleted records from the object store into a new topic, for `klamm tier recover`.
//!
//! The leader of the new partition appends them as a mirror's copier would. Its log end is the only state of
//! a recovery, so each step can be repeated, also on the next leader.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_tier::segment::PartitionKey;
use klamm_tier::{Hold, Inventory, RemoteError, StoreError};
use klamm_types::{Offset, TierPointer};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::context::TierContext;
use super::disk_work::blocking;
use super::error::BucketError;
use crate::partition::{AppendFailure, MirrorAppend, PartitionHandle};

/// A step begins no chunk after this time.
const STEP: Duration = Duration::from_secs(1);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How far the new log may exceed its local retention. The deleted records may be more than the disks hold.
const BACKLOG_BYTES_MAX: u64 = 512 << 20;
/// For how many partitions the inventory is kept between steps, and for how long.
const COPIES_MAX: usize = 64;
const COPY_IDLE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Append(#[from] AppendFailure),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecoveryRequest {
    pub source: PartitionKey,
    /// The end of the offsets to recover.
    pub end: Offset,
    pub skips_damage: bool,
}

/// What one step has done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryStep {
    /// The offset up to which the recovery is complete and committed.
    pub end: Offset,
    /// The offsets that were skipped because the store lacks them, or because they are damaged.
    pub gaps: Vec<Range<Offset>>,
}

/// What the next step of a partition would otherwise have to ask the store again.
struct PartitionCopy {
    request: RecoveryRequest,
    target: PartitionKey,
    /// From the target's log end to the next offset to read. These offsets have no records to copy. A batch
    /// without records would keep that on disk, but groups could then never commit the log end.
    passed: Range<Offset>,
    inventory: Inventory,
    hold: Hold,
}

#[derive(derive_more::Debug)]
#[debug("Recovery")]
pub struct Recovery {
    context: Arc<TierContext>,
    copies: Mutex<VecDeque<(Instant, PartitionCopy)>>,
}

impl Recovery {
    pub(super) fn new(context: Arc<TierContext>) -> Self {
        Self { context, copies: Mutex::default() }
    }

    /// Lists what the store has of `source`, and changes nothing.
    pub async fn inventory(&self, source: PartitionKey) -> Result<Inventory, RemoteError> {
        let _slot = self.context.housekeeping.acquire().await;
        let image = self.context.metadata.image();
        let pointer =
            image.tiers.pointer(source.topic, source.partition).copied().unwrap_or(TierPointer::EMPTY);
        Box::pin(self.context.tier.remote().inventory(source, &pointer, &image.history)).await
    }

    /// Appends the next records to `target`, which this broker must lead.
    pub async fn step(
        &self,
        request: RecoveryRequest,
        target: &PartitionHandle,
    ) -> Result<RecoveryStep, RecoveryError> {
        let end = append(target, probe(&request)).await?;
        let mut copy = Box::pin(self.resume(request, target.tier_key(), end)).await?;
        let mut step = RecoveryStep { end: copy.passed.end, gaps: Vec::new() };
        let deadline = Instant::now() + STEP;
        // A gap ends the step, or a later error would hide it from the client.
        while step.end < request.end && step.gaps.is_empty() && Instant::now() < deadline {
            if has_backlog(target) {
                target.remote_records.needs_poll.notify_one();
                tokio::time::sleep_until(deadline).await;
            } else {
                Box::pin(self.copy_chunk(&mut copy, target, &mut step)).await?;
            }
        }
        if step.end < request.end {
            let mut copies = self.copies.lock();
            copies.push_front((Instant::now(), copy));
            copies.truncate(COPIES_MAX);
        }
        Ok(step)
    }

    /// Renews the hold. It comes before the inventory, so that the listed objects stay.
    async fn resume(
        &self,
        request: RecoveryRequest,
        target: PartitionKey,
        log_end: Offset,
    ) -> Result<PartitionCopy, RecoveryError> {
        let context = &self.context;
        let known = {
            let mut copies = self.copies.lock();
            copies.retain(|(used_at, _)| used_at.elapsed() < COPY_IDLE_MAX);
            let index = copies.iter().position(|(_, copy)| {
                (copy.request, copy.target, copy.passed.start) == (request, target, log_end)
            });
            index.and_then(|index| copies.remove(index)).map(|(_, copy)| copy)
        };
        let hold = Hold::new(request.source.topic, context.wall(), context.host.image().trash_retention_ms());
        if known.as_ref().is_none_or(|known| known.hold != hold) {
            context.bucket.confirm().await?;
            context.tier.store().put(&hold.key(), Bytes::new()).await.map_err(RemoteError::from)?;
        }
        if let Some(known) = known {
            return Ok(PartitionCopy { hold, ..known });
        }
        let inventory = self.inventory(request.source).await?;
        Ok(PartitionCopy { request, target, passed: log_end..log_end, inventory, hold })
    }

    async fn copy_chunk(
        &self,
        copy: &mut PartitionCopy,
        target: &PartitionHandle,
        step: &mut RecoveryStep,
    ) -> Result<(), RecoveryError> {
        let request = &copy.request;
        let entry = copy.inventory.first_in(&(step.end..request.end));
        let start = entry.map_or(request.end, |entry| entry.start.max(step.end));
        if step.end < start {
            step.gaps.push(step.end..start);
        }
        let Some(entry) = entry else {
            step.end = request.end;
            return Ok(());
        };
        let remote = self.context.tier.remote();
        let (end, read) = remote.read_committed(request.source, entry, start..request.end).await;
        let batches = match read {
            Err(error) if error.is_damage() && request.skips_damage => {
                step.gaps.push(start..end);
                Vec::new()
            }
            read => read?,
        };
        if !batches.is_empty() {
            let next = MirrorAppend {
                expected_end: Some(copy.passed.start),
                source_start: (copy.passed.start == Offset::ZERO).then_some(start),
                records: batches.into(),
                ..probe(request)
            };
            copy.passed.start = append(target, next).await?;
        }
        copy.passed.end = end;
        step.end = end;
        Ok(())
    }
}

/// An append that only waits until the log is committed. It fails unless the topic recovers this source.
fn probe(request: &RecoveryRequest) -> MirrorAppend {
    MirrorAppend {
        source: request.source.topic.to_string().into(),
        expected_end: None,
        source_start: None,
        records: Bytes::new(),
        source_end: None,
        timeout: COMMIT_TIMEOUT,
    }
}

async fn append(target: &PartitionHandle, append: MirrorAppend) -> Result<Offset, RecoveryError> {
    let target = target.clone();
    let pending = blocking(move || target.append_mirrored(append)).await;
    Ok(pending.ok_or(RemoteError::Store(StoreError::Closed))?.done().await?)
}

fn has_backlog(target: &PartitionHandle) -> bool {
    let config = target.log().config();
    let kept = config.local_retention_bytes().filter(|_| config.trims_locally());
    let room = u64::from(config.segment_bytes) + BACKLOG_BYTES_MAX;
    kept.is_some_and(|kept| target.log().size_bytes() > kept.saturating_add(room))
}
