//! Uploads a range of a log as one remote segment. The segment only counts once `proposer.rs` has had its
//! pointer committed.
//!
//! The manifest of a new segment extends that of the previous one. Of a compacted topic the store has only a
//! copy (`is_copy`), for a restore.

use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Export, ExportError, Log};
use klamm_replica::tier::Upload;
use klamm_tier::segment::{Manifest, Piece, SegmentEnd, SegmentWriter, WrittenSegment};
use klamm_types::{SegmentName, TierPointer, Timestamp};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::bucket::Bucket;
use super::disk_work::blocking;
use super::error::TaskError;
use super::{Tier, random};
use crate::clock::Clock;
use crate::partition::PartitionHandle;
use crate::replication::fetcher::throttle::Throttle;

/// How many uploads may run at once. Each holds two pieces in memory: one is stored while the next is read.
const UPLOADS_MAX: usize = 4;
/// Internal topics have a slot of their own and no quota. A restore needs their copies to be recent, so these
/// must not wait behind large segments.
const INTERNAL_UPLOADS_MAX: usize = 1;
const READ_BYTES: usize = 1 << 20;
/// How often a piece is tried. With one attempt, a segment of many pieces would seldom get through a store
/// that rejects a few calls.
const PUT_ATTEMPTS: usize = 4;
const QUOTA_PAUSE: Duration = Duration::from_millis(50);

/// Runs the uploads of a broker, and bounds their memory and their rate.
pub(super) struct Uploader {
    tier: Arc<Tier>,
    bucket: Arc<Bucket>,
    clock: Clock,
    ordinary: Semaphore,
    internal: Semaphore,
    quota: Throttle,
}

impl Uploader {
    pub(super) fn new(tier: Arc<Tier>, bucket: Arc<Bucket>, clock: Clock) -> Self {
        Self {
            tier,
            bucket,
            clock,
            ordinary: Semaphore::new(UPLOADS_MAX),
            internal: Semaphore::new(INTERNAL_UPLOADS_MAX),
            quota: Throttle::new(),
        }
    }

    /// Stores all objects of the segment, and returns the pointer to propose.
    pub(super) async fn upload(
        &self,
        partition: &PartitionHandle,
        upload: Upload,
        is_internal: bool,
    ) -> Result<TierPointer, TaskError> {
        let slots = if is_internal { &self.internal } else { &self.ordinary };
        let _slot = slots.acquire().await;
        self.bucket.confirm().await?;
        let key = partition.tier_key();
        let previous = match upload.previous.and_then(|pointer| Some((pointer, pointer.newest?))) {
            Some((pointer, newest)) => {
                let remote = self.tier.remote();
                let manifest = remote.manifest(key, newest).await;
                // A damaged manifest is passed to `damage.rs` at once. Its alarm has the advice for the
                // operator, and its random checks may take hours to reach this partition.
                Some((
                    pointer,
                    manifest.inspect_err(|error| remote.suspect_after(key, pointer.start, error))?,
                ))
            }
            None => None,
        };
        let name =
            SegmentName { sequence: upload.sequence, leader_epoch: upload.leader_epoch, nonce: random() };
        let writer = SegmentWriter::new(key, name, upload.offsets.start);
        let log = Arc::clone(partition.log());
        let opening = blocking(move || Source::open(&log, &upload, writer, previous));
        let mut source = opening.await.ok_or(TaskError::Stopped)??;
        let mut pieces = Vec::new();
        let written = loop {
            let wall = self.clock.wall();
            let reading = async { blocking(move || source.read(wall)).await.ok_or(TaskError::Stopped)? };
            // Both run to their end: a dropped read would continue on its thread after the slot was released.
            let (read, stored) = tokio::join!(reading, self.store_all(pieces, is_internal));
            stored?;
            match read? {
                Read::Pieces(rest, next) => (source, pieces) = (rest, next),
                Read::End(written) => break written,
            }
        };
        self.store_all(written.pieces, is_internal).await?;
        self.tier.remote().remember(key, &written.trailer);
        Ok(written.pointer)
    }

    async fn store_all(&self, pieces: Vec<Piece>, is_internal: bool) -> Result<(), TaskError> {
        for piece in pieces {
            if !is_internal {
                self.wait_for_quota(piece.bytes.len()).await;
            }
            self.store(&piece).await.inspect_err(|_| self.bucket.doubt())?;
        }
        Ok(())
    }

    /// Waits until the upload quota has room. The rate is read again after each pause, so that a change also
    /// applies to uploads that already wait.
    async fn wait_for_quota(&self, bytes: usize) {
        while let Some(rate) = self.tier.limits().copy_bytes_per_second {
            if !self.quota.is_exhausted(rate, Instant::now()) {
                return self.quota.take(bytes);
            }
            tokio::time::sleep(QUOTA_PAUSE).await;
        }
    }

    async fn store(&self, piece: &Piece) -> Result<(), TaskError> {
        let put = || self.tier.store().put(&piece.key, piece.bytes.clone());
        let mut backoff = self.tier.limits().backoff();
        for _ in 1..PUT_ATTEMPTS {
            if put().await.is_ok() {
                return Ok(());
            }
            // The pause has jitter, because an overloaded store rejects the calls of all brokers at once.
            let percent = 50 + (random() % 50) as u32;
            tokio::time::sleep(backoff.next_pause() * percent / 100).await;
        }
        Ok(put().await?)
    }
}

/// The part of an upload that reads the log, and therefore runs on a blocking thread.
struct Source {
    export: Export,
    writer: SegmentWriter,
    previous: Option<(TierPointer, Arc<Manifest>)>,
}

enum Read {
    Pieces(Box<Source>, Vec<Piece>),
    End(Box<WrittenSegment>),
}

impl Source {
    fn open(
        log: &Arc<Log>,
        upload: &Upload,
        writer: SegmentWriter,
        previous: Option<(TierPointer, Arc<Manifest>)>,
    ) -> Result<Box<Self>, TaskError> {
        let export = Export::begin(log, upload.offsets.clone())?;
        // A copy must not continue after compaction has removed a tombstone that it lacks. The export notices
        // later removals itself.
        if upload.previous.is_some_and(|pointer| pointer.is_copy && log.removed_end() > pointer.end) {
            return Err(ExportError::Changed.into());
        }
        Ok(Box::new(Self { export, writer, previous }))
    }

    /// Reads until a piece is full or the range ends.
    fn read(mut self: Box<Self>, wall: Timestamp) -> Result<Read, TaskError> {
        while let Some(batches) = self.export.next_batches(READ_BYTES)? {
            let pieces = self.writer.push(&batches)?;
            if !pieces.is_empty() {
                return Ok(Read::Pieces(self, pieces));
            }
        }
        let Self { export, writer, previous } = *self;
        let end = export.position();
        let exported = export.finish()?;
        let end = SegmentEnd {
            end,
            last_epoch: exported.state.last_epoch(),
            aborted: exported.aborted,
            state: exported.state.to_bytes(),
            now: wall,
        };
        let previous = previous.as_ref().map(|(pointer, manifest)| (pointer, manifest.as_ref()));
        Ok(Read::End(Box::new(writer.finish(end, previous)?)))
    }
}
