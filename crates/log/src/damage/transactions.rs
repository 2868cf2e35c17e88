//! Keeps the transaction indexes and the producer state right despite damage. Both follow from the batches, but
//! unlike the other indexes they decide what a consumer sees: without its entry, an aborted transaction is committed.

use std::io;
use std::sync::Arc;

use klamm_types::Offset;

use super::examine::or_none_if_unreadable;
use crate::cleanup::compaction::CleaningError;
use crate::disk::log_dir::OffsetKind;
use crate::error::{LogError, ReadError, StorageError};
use crate::log::Log;
use crate::producers::{Producers, ReplayStart, Replayed, replay_producers};
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::recovery::names::snapshots;
use crate::segment::index::{AbortedTxn, IndexEntry as _};
use crate::segment::{Segment, floor_segment};

/// The checksum of the first entries of a transaction index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TxnDigest {
    pub(crate) count: usize,
    pub(crate) checksum: u32,
}

impl TxnDigest {
    pub(super) const EMPTY: Self = Self { count: 0, checksum: 0 };

    fn from_entries(entries: &[AbortedTxn]) -> Self {
        let mut bytes = Vec::with_capacity(entries.len() * AbortedTxn::LEN);
        entries.iter().for_each(|entry| entry.encode(&mut bytes));
        Self { count: entries.len(), checksum: crc32c::crc32c(&bytes) }
    }

    fn matches(self, entries: &[AbortedTxn]) -> bool {
        entries.get(..self.count).is_some_and(|first| Self::from_entries(first) == self)
    }
}

impl Segment {
    /// The aborted transactions; fails if the index is damaged.
    pub(crate) fn aborted_txns(&self) -> Result<Vec<AbortedTxn>, StorageError> {
        self.sound_txns()?.ok_or_else(|| {
            self.condition.suspect();
            let source = io::Error::new(io::ErrorKind::InvalidData, "it is damaged and will be rebuilt");
            StorageError { verb: "use", path: self.txns.file().path(), source }
        })
    }

    /// The aborted transactions; `None` if the index is not as it was written.
    pub(super) fn sound_txns(&self) -> Result<Option<Vec<AbortedTxn>>, StorageError> {
        // The digest first: it never covers entries that were appended later.
        let digest = *self.condition.txn_digest.lock();
        let entries = match digest.filter(|digest| digest.count > 0) {
            Some(_) => or_none_if_unreadable(self.txns.entries())?,
            None => self.txns.entries()?,
        };
        Ok(digest.is_none_or(|digest| digest.matches(&entries)).then_some(entries))
    }

    /// Sets the digest from the segment list, and has the segment examined if the index does not match.
    pub(super) fn expect_txns(&self, digest: TxnDigest) -> Result<(), StorageError> {
        *self.condition.txn_digest.lock() = Some(digest);
        if digest.count > 0 && self.sound_txns()?.is_none() {
            self.condition.suspect();
        }
        Ok(())
    }

    /// Extends the digest to the transactions that were aborted below `end`, unless the index is damaged.
    pub(super) fn update_txn_digest(&self, end: Offset) -> Result<TxnDigest, StorageError> {
        let known = *self.condition.txn_digest.lock();
        let len = self.txns.len()? as usize;
        if let Some(known) = known.filter(|known| known.count >= len) {
            return Ok(known);
        }
        let Some(entries) = self.sound_txns()? else {
            self.condition.suspect();
            return Ok(known.unwrap_or(TxnDigest::EMPTY));
        };
        let digest =
            TxnDigest::from_entries(&entries[..entries.partition_point(|txn| txn.last_offset < end)]);
        *self.condition.txn_digest.lock() = Some(digest);
        Ok(digest)
    }

    /// Durably replaces the transaction index. Readers are rejected until it is complete.
    pub(super) fn replace_txns(&self, entries: &[AbortedTxn]) -> Result<(), StorageError> {
        *self.condition.txn_digest.lock() = Some(TxnDigest::from_entries(entries));
        self.txns.recreate()?;
        entries.iter().try_for_each(|entry| self.txns.append(*entry))?;
        self.txns.spill()?;
        self.txns.file().sync()
    }
}

impl LogReader {
    /// Fails if damage may hide the result of a transaction with records at `offset` or later.
    pub(crate) fn check_transactions(&self, offset: Offset) -> Result<(), ReadError> {
        let incomplete =
            self.incomplete_from.lock().map(|start| DamagedRange { start, end: self.log_end_offset() });
        match self.damage.read().iter().copied().find(|range| range.end > offset).or(incomplete) {
            Some(range) => Err(ReadError::Damaged { offset, range }),
            None => Ok(()),
        }
    }
}

impl Log {
    /// The producer snapshots from which batches at `offset` and later can be replayed.
    pub(crate) fn snapshots_for(&self, offset: Offset) -> Result<Vec<Offset>, LogError> {
        // Compaction may have removed the marker of a transaction that is open in an earlier snapshot.
        let cleaned = self.dir.log_dir().offset_in(OffsetKind::Cleaned, self.partition());
        let mut usable = snapshots(&self.dir)?;
        usable.retain(|snapshot| (cleaned..=offset).contains(snapshot));
        Ok(usable)
    }

    /// The transactions that are aborted in `segments` after the newest of `snapshots`.
    pub(super) fn replay_aborted(
        &self,
        segments: &[Arc<Segment>],
        snapshots: Vec<Offset>,
        producers: &mut Producers,
    ) -> Result<(Vec<AbortedTxn>, Replayed), LogError> {
        let mut aborted = Vec::new();
        let start = ReplayStart { snapshots, log_start: segments[0].base_offset() };
        let replayed = replay_producers(&self.dir, segments, producers, start, |_, txn| {
            aborted.push(txn);
            Ok(())
        })?;
        Ok((aborted, replayed))
    }

    /// Rebuilds the transaction index of `segment` from the batches.
    pub(super) fn rebuild_txn_index(&self, segment: &Arc<Segment>) -> Result<(), CleaningError> {
        let _writer = self.writer();
        let segments = self.segments();
        let at =
            segments.iter().position(|other| Arc::ptr_eq(other, segment)).ok_or(CleaningError::Changed)?;
        let snapshots = self.snapshots_for(segment.base_offset())?;
        let (aborted, replayed) =
            self.replay_aborted(&segments[..=at], snapshots, &mut Producers::new(usize::MAX))?;
        self.note_skipped(&replayed);
        if !replayed.damage.is_empty() || self.is_damaged_in(replayed.from, segment.base_offset()) {
            self.note_replay(replayed.from);
        }
        let _running = self.flush.exclude();
        Ok(self.distribute_txns(&segments[at..=at], &aborted)?)
    }

    /// Gives each of `segments` those of `aborted` whose marker it has.
    pub(super) fn distribute_txns(
        &self,
        segments: &[Arc<Segment>],
        aborted: &[AbortedTxn],
    ) -> Result<(), LogError> {
        let first_in =
            |segment: &Arc<Segment>| aborted.partition_point(|txn| txn.last_offset < segment.base_offset());
        for (i, segment) in segments.iter().enumerate() {
            let entries = &aborted[first_in(segment)..segments.get(i + 1).map_or(aborted.len(), first_in)];
            if segment.sound_txns()?.as_deref() != Some(entries) {
                self.dir
                    .log_dir()
                    .fail_on_disk_error(segment.replace_txns(entries).map_err(LogError::from))?;
            }
        }
        Ok(self.dir.sync()?)
    }

    /// Replays the producers again if they were replayed across damage that is repaired now.
    pub(super) fn complete_producers(&self) -> Result<(), LogError> {
        let Some(incomplete_from) = *self.incomplete_from.lock() else { return Ok(()) };
        let mut writer = self.writer();
        if self.is_damaged_in(incomplete_from, self.log_end_offset()) || self.dir.is_deleted() {
            return Ok(());
        }
        let running = self.flush.exclude();
        self.flush.lock().snapshots.retain(|(snapshot, _)| *snapshot <= incomplete_from);
        self.remove_snapshots(|snapshot| snapshot > incomplete_from)?;
        writer.state.stray_snapshot =
            writer.state.stray_snapshot.filter(|snapshot| *snapshot <= incomplete_from);
        let segments = self.segments();
        let first = floor_segment(&segments, incomplete_from);
        let snapshots = self.snapshots_for(segments[first].base_offset())?;
        let mut producers = writer.state.producers.cleared();
        let (aborted, replayed) = self.replay_aborted(&segments, snapshots, &mut producers)?;
        self.note_skipped(&replayed);
        if self.is_damaged_in(replayed.from, self.log_end_offset()) {
            self.note_replay(replayed.from);
            return Ok(());
        }
        self.distribute_txns(&segments[first..], &aborted)?;
        producers.on_high_watermark(self.high_watermark());
        writer.state.producers = producers;
        writer.publish_first_unstable();
        // The next checkpoint writes a new snapshot.
        writer.state.bytes_since_checkpoint += 1;
        *self.incomplete_from.lock() = None;
        drop(running);
        Ok(())
    }
}
