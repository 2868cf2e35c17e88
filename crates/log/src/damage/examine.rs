//! Reads a whole segment to find out which of its offsets are damaged, and whether its indexes are right.
//! This runs for suspect segments, when a log is opened, and in the scrub.
//!
//! A segment is *suspect* once a check of it has failed.

use std::io;
use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

use klamm_record::{BatchError, BatchHeader};
use klamm_types::{EpochEntry, LeaderEpoch, LeaderEpochCache, Offset};

use super::checked_read::has_epoch_of;
use crate::cleanup::compaction::{CleaningError, Throttle};
use crate::disk::fs::LogFile;
use crate::error::{Describe as _, LogError, StorageError};
use crate::log::Log;
use crate::read::offsets::DamagedRange;
use crate::segment::dating::Dating;
use crate::segment::gaps::GapCheck;
use crate::segment::index::{OffsetEntry, TimeEntry, or_none_if_unreadable};
use crate::segment::scan::{BatchScanner, Fit, Promise, Scanned, Sound, SoundScanner};
use crate::segment::time_check::{TimeJudge, TimeVerdict};
use crate::segment::{Segment, floor_segment, is_out_of_reach};
use crate::tiered::local_start::LocalStart;

/// The unit in which a disk fails to read.
const PAGE: u64 = 4096;

/// The part of a segment to examine.
#[derive(Clone, Copy, Debug)]
struct Extent {
    size: u64,
    /// The base offset of the next segment, or the log end.
    end: Offset,
    /// Whether it is damage if the batches end before `end`.
    must_reach_end: bool,
    is_sealed: bool,
    is_compacted: bool,
}

#[derive(Debug, Default)]
struct Findings {
    damage: Vec<DamagedRange>,
    needs_rewrite: bool,
    /// Several batches in a row contradict the log's leader epochs, so the epochs are wrong.
    has_wrong_epochs: bool,
}

impl Log {
    /// Reads the suspect segments completely, and updates [`damage`](crate::LogReader::damage). A wrong
    /// transaction index or history of leader epochs is rebuilt.
    ///
    /// # Errors
    /// After an error the segment stays suspect, unless the log has changed meanwhile.
    pub fn examine_suspects(&self) -> Result<(), CleaningError> {
        self.examine_all_suspects(false)?;
        Ok(self.store_segment_list()?)
    }
}

impl Log {
    /// Makes the next flush write the rebuilt leader epochs, and the replica take them over.
    pub(crate) fn note_rebuilt_epochs(&self) {
        self.damage.mark_rebuilt_epochs();
        self.flush.lock().epochs_changed = true;
    }

    pub(super) fn examine_all_suspects(&self, must_reach_end: bool) -> Result<(), CleaningError> {
        let mut result = Ok(());
        for segment in self.segments().iter().filter(|segment| segment.condition.take_suspect()) {
            let examined = self.examine(segment, must_reach_end, &mut ());
            if examined.as_ref().is_err_and(|error| !matches!(error, CleaningError::Changed)) {
                segment.condition.suspect();
            }
            result = result.and(examined);
        }
        result
    }

    pub(super) fn examine(
        &self,
        segment: &Arc<Segment>,
        must_reach_end: bool,
        throttle: &mut dyn Throttle,
    ) -> Result<(), CleaningError> {
        self.dir.log_dir().check().map_err(LogError::from)?;
        let writer = self.writer();
        let truncations = self.truncations();
        let mut extent = self.extent_of(segment).ok_or(CleaningError::Changed)?;
        drop(writer);
        extent.must_reach_end |= must_reach_end;
        let findings = scan(segment, extent, &self.leader_epochs(), throttle)?;
        let writer = self.writer();
        if self.truncations() != truncations || self.extent_of(segment).is_none() {
            return Err(CleaningError::Changed);
        }
        self.set_damage_in(segment.base_offset(), extent.end, &findings.damage);
        let is_misindexed = matches!(segment.dating(), Dating::Misindexed(_));
        segment.condition.set_needs_rewrite(findings.needs_rewrite || is_misindexed);
        drop(writer);
        if findings.has_wrong_epochs {
            self.rebuild_epochs()?;
        }
        // Repair gives a damaged segment a new index.
        if findings.damage.is_empty() && segment.sound_txns()?.is_none() {
            self.rebuild_txn_index(segment)?;
        }
        Ok(())
    }

    /// Rebuilds the leader epochs if several batches in a row contradict them, in the segment with `offset`
    /// or the one before it.
    pub(super) fn check_epochs_at(&self, offset: Offset) -> Result<(), CleaningError> {
        let segments = self.segments();
        let last = floor_segment(&segments, offset);
        for segment in segments[..=last].iter().rev().take(2) {
            let extent = self.extent_of(segment).ok_or(CleaningError::Changed)?;
            if scan(segment, extent, &self.leader_epochs(), &mut ())?.has_wrong_epochs {
                return self.rebuild_epochs();
            }
        }
        Ok(())
    }

    /// The current extent of `segment`; `None` if it is no longer part of the log.
    fn extent_of(&self, segment: &Arc<Segment>) -> Option<Extent> {
        let segments = self.segments();
        let at = segments
            .iter()
            .position(|other| Arc::ptr_eq(other, segment))
            .filter(|_| !self.dir.is_deleted())?;
        let next_base = segments.get(at + 1).map(|next| next.base_offset());
        let end = next_base.unwrap_or(self.log_end_offset());
        let is_compacted = self.config().cleanup_policy.compact;
        let must_reach_end = !is_compacted || self.is_damaged_in(segment.base_offset(), end);
        Some(Extent {
            size: segment.size(),
            end,
            must_reach_end,
            is_sealed: next_base.is_some(),
            is_compacted,
        })
    }

    /// Rebuilds the leader epochs from the batches. An old entry is kept only if it begins in damage, after
    /// the last batch or in the object store.
    pub(super) fn rebuild_epochs(&self) -> Result<(), CleaningError> {
        let truncations = self.truncations();
        let mut found = LeaderEpochCache::new();
        let mut end = Offset::ZERO;
        for segment in self.segments().iter() {
            segment.for_each_batch(0, |Scanned { header, .. }, _| {
                if !self.is_damaged_in(header.base_offset(), header.next_offset()) {
                    found.assign(header.leader_epoch(), header.base_offset());
                    end = header.next_offset();
                }
                Ok(())
            })?;
        }
        let writer = self.writer();
        if self.truncations() != truncations {
            return Err(CleaningError::Changed);
        }
        let mut entries = self.leader_epochs().entries().to_vec();
        let local_start = self.remote_offsets().map_or(Offset::ZERO, |remote| remote.end);
        let is_remote = |entry: &EpochEntry| {
            entry.start_offset < local_start
                && found.entries().first().is_none_or(|first| entry.epoch <= first.epoch)
        };
        entries.retain(|entry| {
            entry.start_offset >= end || self.check_damage(entry.start_offset).is_err() || is_remote(entry)
        });
        entries.extend(found.entries());
        entries.sort_by_key(|entry| (entry.start_offset, entry.epoch));
        let mut epochs = LeaderEpochCache::new();
        for entry in entries {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        if let Some(stored) = LocalStart::current(self)? {
            epochs = stored.continued_by(&epochs);
        }
        *self.epochs.write() = epochs;
        self.note_rebuilt_epochs();
        drop(writer);
        self.flush()?;
        Ok(())
    }
}

/// Reads all batches of the segment, and compares them with its indexes and with the leader epochs.
fn scan(
    segment: &Segment,
    extent: Extent,
    epochs: &LeaderEpochCache,
    throttle: &mut dyn Throttle,
) -> Result<Findings, CleaningError> {
    let path = segment.log().path();
    let file = segment.log().open_existing()?;
    let len = file.as_ref().map_or(Ok(0), |file| file.len()).describe("stat", &path)?;
    let mut walk = Walk::new(segment, epochs)?;
    // Only the index of a sealed segment is compared with its checksum, since that of the active one may
    // grow.
    if extent.is_sealed && segment.gap_checksum().is_some() {
        walk.findings.needs_rewrite |= !segment.confirm_gap_index()?;
    }
    if let Some(file) = file {
        // If the first batch is not the one that the log remembers, the file belongs to another log.
        if segment.compare_fingerprint(file.as_ref())?.is_some() {
            walk.is_in_damage = true;
            return Ok(walk.finish(extent));
        }
        let mut gaps = GapCheck::new(segment);
        let file = ZerosForErrors(file);
        let fit = Fit { expected: segment.base_offset(), epoch: LeaderEpoch::NONE, end: Some(extent.end) };
        let mut batches = SoundScanner::new(&file, 0..len.min(extent.size), fit, BatchScanner::BULK_BUFFER)
            .promised(Promise::Everything, Some(epochs));
        while let Some(next) = batches.next().describe("read", &path)? {
            match next {
                Sound::Batch(batch) => {
                    throttle.on_bytes(batch.header.size() as u64)?;
                    match gaps.is_moved(&batch)? {
                        true => walk.is_in_damage = true,
                        false => walk.on_batch(&batch, extent),
                    }
                }
                // Two neighbouring batches have contradicting offsets, and the scanner may have blamed the
                // intact one. So the blamed batch is compared with the offset index too.
                Sound::Damage { position, reason: BatchError::OffsetRange { .. } } => {
                    let mut blamed = BatchScanner::new(&file, position, len, BatchScanner::LOOKUP_BUFFER);
                    if let Ok(Some(batch)) = blamed.next() {
                        gaps.is_moved(&batch)?;
                    }
                    walk.is_in_damage = true;
                }
                Sound::Damage { .. } | Sound::Torn { .. } => walk.is_in_damage = true,
            }
        }
    }
    walk.is_in_damage |= len < extent.size;
    // A removed file stays readable only as long as it is open.
    walk.findings.needs_rewrite |= extent.size > 0 && !segment.log().exists()?;
    Ok(walk.finish(extent))
}

/// What precedes a batch. No checksum covers a base offset, so only its neighbours confirm it. Outside of
/// compacted logs, a batch with damage on one side and a gap in the offsets on the other counts as damaged.
#[derive(Clone, Copy)]
enum Before {
    Batch,
    /// A gap in the offsets, which starts at this one.
    Gap(Offset),
    /// Invalid bytes; the batch claims to begin at this offset.
    Damage(Offset),
}

/// The state of a scan.
struct Walk<'a> {
    base_offset: Offset,
    epochs: &'a LeaderEpochCache,
    findings: Findings,
    /// What came before the last batch.
    before_last: Before,
    /// The end of the last batch.
    expected: Offset,
    /// There were invalid bytes since the last batch.
    is_in_damage: bool,
    /// The last batches that contradict the leader epochs: their offsets and their number.
    foreign: Option<(DamagedRange, usize)>,
    time_judge: TimeJudge,
    offsets: Peekable<IntoIter<OffsetEntry>>,
    times: Peekable<IntoIter<TimeEntry>>,
}

impl<'a> Walk<'a> {
    fn new(segment: &Segment, epochs: &'a LeaderEpochCache) -> Result<Self, StorageError> {
        // Read the lengths first, because the indexes of the active segment grow.
        let lengths = (segment.offsets.len()? as usize, segment.times.len()? as usize);
        let offsets = or_none_if_unreadable(segment.offsets.entries())?;
        let times = or_none_if_unreadable(segment.times.entries())?;
        let needs_rewrite = offsets.len() < lengths.0 || times.len() < lengths.1;
        Ok(Self {
            base_offset: segment.base_offset(),
            epochs,
            findings: Findings { needs_rewrite, ..Findings::default() },
            before_last: Before::Batch,
            expected: segment.base_offset(),
            is_in_damage: false,
            foreign: None,
            time_judge: TimeJudge::new(),
            offsets: offsets.into_iter().peekable(),
            times: times.into_iter().peekable(),
        })
    }

    /// Takes the next sound batch. It ends the damage before it, if there is any.
    fn on_batch(&mut self, batch: &Scanned, extent: Extent) {
        let header = &batch.header;
        self.before_last = if std::mem::take(&mut self.is_in_damage) {
            self.on_damage_until(header.base_offset());
            Before::Damage(header.base_offset())
        } else if header.base_offset() > self.expected && !extent.is_compacted {
            match self.before_last {
                Before::Damage(start) => {
                    self.findings.damage.push(DamagedRange { start, end: header.base_offset() });
                    Before::Batch
                }
                Before::Batch | Before::Gap(_) => Before::Gap(self.expected),
            }
        } else {
            Before::Batch
        };
        if has_epoch_of(header, self.epochs) {
            self.settle_foreign();
        } else {
            let range = DamagedRange { start: header.base_offset(), end: header.next_offset() };
            self.foreign.get_or_insert((range, 0)).1 += 1;
        }
        self.check_indexes(header, batch.position);
        self.expected = header.next_offset();
    }

    fn on_damage_until(&mut self, end: Offset) {
        self.findings.needs_rewrite = true;
        let start = if let Before::Gap(start) = self.before_last { start } else { self.expected };
        if end > start {
            self.findings.damage.push(DamagedRange { start, end });
        }
    }

    /// Judges a run of batches whose leader epoch contradicts the log's. A single batch is damaged, since no
    /// checksum covers that field. Several in a row show that the log's list of epochs is wrong.
    fn settle_foreign(&mut self) {
        match self.foreign.take() {
            Some((range, 1)) => self.findings.damage.push(range),
            Some(_) => self.findings.has_wrong_epochs = true,
            None => {}
        }
    }

    fn check_indexes(&mut self, header: &BatchHeader, position: u64) {
        let last = self.base_offset.distance_to(header.last_offset());
        self.time_judge.on_batch(header);
        while let Some(entry) = self.offsets.next_if(|entry| u64::from(entry.position) <= position) {
            self.findings.needs_rewrite |= !entry.describes(header, position, self.base_offset);
        }
        while let Some(entry) = self.times.next_if(|entry| u64::from(entry.relative_offset) <= last) {
            let offset = self.base_offset.plus(i64::from(entry.relative_offset));
            let verdict = self.time_judge.judge(entry.timestamp, offset, header);
            self.findings.needs_rewrite |= verdict != TimeVerdict::Exact;
        }
    }

    fn finish(mut self, extent: Extent) -> Findings {
        self.settle_foreign();
        let ends_early = self.expected < extent.end && !is_out_of_reach(self.base_offset, extent.end);
        if self.is_in_damage || ends_early && extent.must_reach_end {
            self.on_damage_until(extent.end);
        }
        let has_entries_left = self.offsets.peek().is_some() || self.times.peek().is_some();
        self.findings.needs_rewrite |= extent.is_sealed && has_entries_left;
        self.findings
    }
}

/// A read-only file in which pages that the disk cannot read are zeros, so that a scan continues after them.
#[derive(Debug)]
struct ZerosForErrors(Arc<dyn LogFile>);

impl LogFile for ZerosForErrors {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        match self.0.read_at(buf, position) {
            Err(error) if klamm_os::is_corruption(&error) => {}
            read => return read,
        }
        let in_page = buf.len().min((PAGE - position % PAGE) as usize);
        match self.0.read_at(&mut buf[..in_page], position) {
            Err(error) if klamm_os::is_corruption(&error) => {
                buf[..in_page].fill(0);
                Ok(in_page)
            }
            read => read,
        }
    }

    fn write_at(&self, _bytes: &[u8], _position: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
