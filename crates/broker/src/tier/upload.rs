//! Stores a range of a log as one remote segment.

use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Export, ExportError, Log};
use klamm_metadata::is_always_copied;
use klamm_replica::tier::Upload;
use klamm_tier::segment::{Manifest, Piece, SegmentEnd, SegmentWriter, WrittenSegment};
use klamm_types::{SegmentName, TierPointer, Timestamp};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::error::TaskError;
use super::service::{blocking, key_of};
use super::{TierService, random};
use crate::partition::PartitionHandle;
use crate::replication::fetcher::throttle::Throttle;

/// Each upload holds two pieces: one is stored while the next is read.
const UPLOADS_MAX: usize = 4;
/// Copies of internal topics wait neither for large segments nor for the quota, since a restore needs them to be recent.
const INTERNAL_UPLOADS_MAX: usize = 1;
const READ_BYTES: usize = 1 << 20;
/// Without repeats, a segment of many pieces would seldom get through a store that rejects a few calls.
const PUT_ATTEMPTS: usize = 4;
const QUOTA_PAUSE: Duration = Duration::from_millis(50);

/// Bounds the memory and the rate of a broker's uploads.
pub(super) struct UploadSlots {
    ordinary: Semaphore,
    internal: Semaphore,
    quota: Throttle,
}

impl UploadSlots {
    pub(super) fn new() -> Self {
        Self {
            ordinary: Semaphore::new(UPLOADS_MAX),
            internal: Semaphore::new(INTERNAL_UPLOADS_MAX),
            quota: Throttle::new(),
        }
    }
}

/// Returns the writer's pointer once all objects are stored.
pub(super) async fn run(
    service: &TierService,
    partition: &PartitionHandle,
    upload: Upload,
) -> Result<TierPointer, TaskError> {
    let is_internal = is_always_copied(&partition.partition().topic);
    let slots = if is_internal { &service.uploads.internal } else { &service.uploads.ordinary };
    let _slot = slots.acquire().await;
    service.bucket.confirm().await?;
    let key = key_of(partition);
    let previous = match upload.previous.and_then(|pointer| Some((pointer, pointer.newest?))) {
        Some((pointer, newest)) => Some((pointer, service.tier.remote().manifest(key, newest).await?)),
        None => None,
    };
    let name = SegmentName { sequence: upload.sequence, leader_epoch: upload.leader_epoch, nonce: random() };
    let writer = SegmentWriter::new(key, name, upload.offsets.start);
    let log = Arc::clone(partition.log());
    let opening = blocking(move || Source::open(&log, &upload, writer, previous));
    let mut source = opening.await.ok_or(TaskError::Stopped)??;
    let mut pieces = Vec::new();
    let written = loop {
        let wall = service.clock.wall();
        let reading = async { blocking(move || source.read(wall)).await.ok_or(TaskError::Stopped)? };
        // A read that is dropped would go on outside of the slot.
        let (read, stored) = tokio::join!(reading, store_all(service, pieces, is_internal));
        stored?;
        match read? {
            Read::Pieces(rest, next) => (source, pieces) = (rest, next),
            Read::End(written) => break written,
        }
    };
    store_all(service, written.pieces, is_internal).await?;
    service.tier.remote().remember(key, &written.trailer);
    Ok(written.pointer)
}

/// The part of an upload that waits for the disk.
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
        // The export notices later removals itself.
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

async fn store_all(service: &TierService, pieces: Vec<Piece>, is_internal: bool) -> Result<(), TaskError> {
    for piece in pieces {
        if !is_internal {
            wait_for_quota(service, piece.bytes.len()).await;
        }
        store(service, &piece).await.inspect_err(|_| service.bucket.doubt())?;
    }
    Ok(())
}

/// The rate is read again after each pause, so a change applies to uploads that already wait.
async fn wait_for_quota(service: &TierService, bytes: usize) {
    while let Some(rate) = service.tier.limits().copy_bytes_per_second {
        if !service.uploads.quota.is_exhausted(rate, Instant::now()) {
            return service.uploads.quota.take(bytes);
        }
        tokio::time::sleep(QUOTA_PAUSE).await;
    }
}

async fn store(service: &TierService, piece: &Piece) -> Result<(), TaskError> {
    let put = || service.tier.store().put(&piece.key, piece.bytes.clone());
    let mut backoff = service.tier.limits().backoff();
    for _ in 1..PUT_ATTEMPTS {
        if put().await.is_ok() {
            return Ok(());
        }
        // With jitter: a store that is overloaded rejects the calls of all brokers at once.
        let percent = 50 + (random() % 50) as u32;
        tokio::time::sleep(backoff.next_pause() * percent / 100).await;
    }
    Ok(put().await?)
}
