//! What a log knows at an offset about the records before it.
//!
//! ```text
//!   version u8 = 1 | offset i64 | count u32 | (epoch i32, first offset i64)... | producer snapshot | CRC-32C u32
//! ```

use std::io;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_types::{
    CoordinatorEpoch, EpochEntry, LeaderEpoch, LeaderEpochCache, Offset, ProducerEpoch, ProducerId,
};

use super::ExportError;
use super::local_start::LocalStart;
use crate::disk::names::{FileKind, segment_file_name};
use crate::error::{Describe as _, LogError, ReadError};
use crate::log::Log;
use crate::producers::{Producers, replay_batch, snapshot};
use crate::read::offsets::DamagedRange;
use crate::segment::scan::BatchScanner;
use crate::segment::{Segment, floor_segment};

const VERSION: u8 = 1;

/// The leader epochs and the producers of a log that ends at some offset. With it, an empty log can continue there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CutState {
    offset: Offset,
    epochs: LeaderEpochCache,
    /// A valid producer snapshot.
    producers: Bytes,
}

/// A transaction that has records before a cut, and no marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OpenTransaction {
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    /// The newest epoch of the coordinators that wrote markers for this producer.
    pub(crate) coordinator_epoch: CoordinatorEpoch,
    pub(crate) first_offset: Offset,
}

/// Bytes that are not a [`CutState`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid state of leader epochs and producers: {reason}")]
pub struct CutStateError {
    pub reason: &'static str,
}

impl CutState {
    /// A state without producers. Epochs that start at `offset` or later are left out.
    pub fn without_producers(offset: Offset, epochs: LeaderEpochCache) -> Self {
        Self::new(offset, epochs, &Producers::new(usize::MAX))
    }

    pub(super) fn new(offset: Offset, mut epochs: LeaderEpochCache, producers: &Producers) -> Self {
        epochs.truncate_from_end(offset);
        Self { offset, epochs, producers: snapshot::encode(producers).into() }
    }

    /// The state after further batches up to `end`, in the last epoch and without a producer id.
    #[must_use]
    pub fn continued_to(self, end: Offset) -> Self {
        Self { offset: end.max(self.offset), ..self }
    }

    /// The end of the records that it describes.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// The leader epochs that start below [`offset`](Self::offset).
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// The leader epoch of the offset before the cut; [`LeaderEpoch::NONE`] if there is none.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch)
    }

    pub(crate) fn snapshot(&self) -> &[u8] {
        &self.producers
    }

    /// Replaces the state of `producers` by this one.
    pub(crate) fn load_into(&self, producers: &mut Producers) {
        snapshot::load(producers, &self.producers).expect("the snapshot was checked when it was decoded");
    }

    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        bytes.put_i64(self.offset.0);
        bytes.put_u32(self.epochs.entries().len() as u32);
        for entry in self.epochs.entries() {
            bytes.put_i32(entry.epoch.0);
            bytes.put_i64(entry.start_offset.0);
        }
        bytes.put_slice(&self.producers);
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes.into()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CutStateError> {
        Self::decode(bytes).map_err(|reason| CutStateError { reason })
    }

    fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let short = |_| "it ends too early";
        let (mut body, checksum) = bytes.split_last_chunk().ok_or("it ends too early")?;
        if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) {
            return Err("the checksum does not match");
        }
        if body.try_get_u8().map_err(short)? != VERSION {
            return Err("it has an unknown version");
        }
        let offset = Offset(body.try_get_i64().map_err(short)?);
        let mut entries = Vec::new();
        for _ in 0..body.try_get_u32().map_err(short)? {
            let epoch = LeaderEpoch(body.try_get_i32().map_err(short)?);
            let start_offset = Offset(body.try_get_i64().map_err(short)?);
            entries.push(EpochEntry { epoch, start_offset });
        }
        let is_possible =
            |entry: &EpochEntry| entry.epoch.0 >= 0 && (Offset::ZERO..offset).contains(&entry.start_offset);
        if offset < Offset::ZERO || !entries.iter().all(is_possible) {
            return Err("an offset or a leader epoch is out of range");
        }
        let epochs = LeaderEpochCache::from_entries(entries).map_err(|_| "its epochs are out of order")?;
        snapshot::decode(body)?;
        Ok(Self { offset, epochs, producers: Bytes::copy_from_slice(body) })
    }
}

impl Log {
    /// The state at `offset`, which must be the start of a local segment or the end of a local batch. At a roll this
    /// reads one file; elsewhere it also reads the batches since the last producer snapshot. Appends do not wait.
    pub fn state_at(&self, offset: Offset) -> Result<CutState, ExportError> {
        self.dir.log_dir().check().map_err(ReadError::from)?;
        let truncations = self.truncations();
        let log_end_offset = self.log_end_offset();
        let epochs = self.leader_epochs();
        let segments = self.segments();
        if offset < segments[0].base_offset() || offset > log_end_offset {
            self.check_local(offset)?;
            let log_start_offset = self.log_start_offset();
            return Err(ReadError::OutOfRange { offset, log_start_offset, log_end_offset }.into());
        }
        let mut producers = Producers::new(usize::MAX);
        let from = self.load_producers(&segments, offset, &mut producers)?;
        // Snapshots after this offset lack the batches that damage hides.
        if let Some(start) = self.incomplete_from.lock().filter(|start| *start < offset) {
            return Err(ReadError::Damaged { offset, range: DamagedRange { start, end: offset } }.into());
        }
        if from < offset {
            self.check_no_damage_in(from, Offset(offset.0 - 1))?;
            for segment in &segments[floor_segment(&segments, from)..] {
                if segment.base_offset() < offset {
                    replay_segment(segment, from, offset, &mut producers)?;
                }
            }
        }
        // Replicas differ in which markers they knew to be committed; a cut is made only below the high watermark.
        producers.on_high_watermark(offset);
        match self.truncations() == truncations {
            true => Ok(CutState::new(offset, epochs, &producers)),
            false => Err(ExportError::Changed),
        }
    }

    /// Loads the newest producer snapshot at or below `offset`. Returns the offset from which batches must be replayed.
    fn load_producers(
        &self,
        segments: &[Arc<Segment>],
        offset: Offset,
        producers: &mut Producers,
    ) -> Result<Offset, LogError> {
        let first = segments[0].base_offset();
        for at in self.snapshots_for(offset)?.into_iter().rev().take_while(|at| *at >= first) {
            let path = self.dir.file(&segment_file_name(at, FileKind::Snapshot));
            match snapshot::read(producers, self.dir.fs(), &path) {
                Ok(()) => return Ok(at),
                // A flush may be writing it, or a checkpoint may have removed it.
                Err(LogError::Damaged { .. }) => {}
                Err(LogError::Storage(error)) if error.source.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        producers.clear();
        LocalStart::load_producers(&self.dir, first, producers)?;
        Ok(first)
    }
}

/// Replays the batches of `segment` in `from..end`.
fn replay_segment(
    segment: &Segment,
    from: Offset,
    end: Offset,
    producers: &mut Producers,
) -> Result<(), ExportError> {
    let size = segment.size();
    let Some(first) = segment.locate(from, size)? else { return Ok(()) };
    let file = segment.open_log().map_err(ReadError::from)?;
    let mut scanner = BatchScanner::new(file.as_ref(), first.position, size, BatchScanner::BULK_BUFFER);
    while let Some(batch) = scanner.next().map_err(|error| segment.read_error(error))? {
        let header = &batch.header;
        if header.base_offset() >= end {
            break;
        }
        if header.next_offset() > end {
            return Err(ExportError::InsideBatch { offset: end });
        }
        scanner.verify_crc(&batch).map_err(|error| segment.read_error(error))?;
        if header.base_offset() >= from && header.has_producer_id() {
            let replayed = replay_batch(producers, &batch, file.as_ref());
            replayed.describe_with("read", || segment.log().path()).map_err(ReadError::from)?;
        }
    }
    Ok(())
}
