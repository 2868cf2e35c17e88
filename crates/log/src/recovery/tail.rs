//! The second pass of recovery: finds the end of the log by reading the batches after the flush point.
//! Invalid bytes that were never flushed are a torn write and are cut off; flushed ones are reported as
//! damage.
//!
//! The *floor* is the segment in which reading begins. The segment list and the checkpoint of flushed ends
//! may show that more was flushed than the flush point says.

use std::io;
use std::sync::Arc;

use klamm_record::HEADER_LEN;
use klamm_types::{EpochEntry, LeaderEpoch, LeaderEpochCache, Offset};

use super::names::Listing;
use super::{FlushPoint, OpenOptions, RecoveryReport};
use crate::disk::checkpoint::{LEADER_EPOCH_FILE, read_epochs};
use crate::disk::fs::{LogFile, read_exact_at};
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, LogError};
use crate::read::offsets::DamagedRange;
use crate::segment::index::AbortedTxn;
use crate::segment::indexing::{index_batch, seal_times, truncate_indexes};
use crate::segment::scan::{BatchScanner, Fit, Promise, SECTOR, Scanned, Sound, SoundScanner};
use crate::segment::{Place, Segment, floor_segment, is_out_of_reach};
use crate::write::active_segment::ActiveSegment;

/// Consecutive batches of one leader epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct EpochRun {
    pub(super) entry: EpochEntry,
    /// The end of its last batch, exclusive.
    pub(super) end: Offset,
    batches: usize,
}

impl EpochRun {
    /// Whether this is one flushed batch that contradicts the stored epochs. Then the batch is taken to be
    /// damaged, since no checksum covers its epoch; reads reject it.
    fn is_stray(&self, stored: Option<&LeaderEpochCache>, flush_point: Offset, listing: &Listing) -> bool {
        // The flush after a roll stores the epochs. But a truncation removes them before it updates the
        // segment list, so only a later epoch shows that they still cover this batch.
        let latest = stored.and_then(LeaderEpochCache::latest);
        let is_covered =
            self.end <= listing.flushed_end && latest.is_some_and(|latest| latest.start_offset >= self.end);
        self.batches == 1 && (self.end <= flush_point || is_covered) && self.contradicts(stored)
    }

    fn contradicts(&self, stored: Option<&LeaderEpochCache>) -> bool {
        let stored = stored.and_then(|stored| stored.epoch_at(self.entry.start_offset));
        stored.is_some_and(|epoch| epoch != self.entry.epoch)
    }
}

/// The result of the pass.
pub(super) struct Tail {
    /// Never empty.
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) active: ActiveSegment,
    pub(super) log_end: Offset,
    /// The leader epochs of the batches that were walked, in order.
    pub(super) epochs: Vec<EpochRun>,
    /// The first batch below the flush point that contradicts the stored leader epochs.
    pub(super) foreign_batch: Option<Offset>,
    /// Segments whose files may have unsynced bytes.
    pub(super) touched: Vec<Arc<Segment>>,
    /// The base offset of the segment whose aborted transactions must be found again, including those below
    /// the flush point.
    pub(super) txns_lost_from: Option<Offset>,
    /// Segments that begin below this offset may have gaps after the flush point.
    pub(super) sparse_end: Offset,
    /// `None` if their file is invalid.
    pub(super) stored_epochs: Option<LeaderEpochCache>,
}

pub(super) fn pass(
    dir: &Arc<PartitionDir>,
    options: &OpenOptions,
    listing: &Listing,
    report: &mut RecoveryReport,
) -> Result<Tail, LogError> {
    let segments: Vec<_> =
        listing.segments.iter().map(|listed| Segment::load(dir, listed.base_offset, listed.size)).collect();
    let flush_point = options.flush_point.offset();
    // Include a segment that ends right at the flush point: it may have been sealed after that flush, so its
    // last index entries may not be durable.
    let floor = segments.partition_point(|segment| segment.base_offset() < flush_point).saturating_sub(1);
    let stored_epochs = stored(dir)?;
    let mut walk = Walk {
        dir,
        segments: &segments,
        options,
        flushed_end: listing.flushed_end,
        sparse_end: listing.sparse_end,
        report,
        epochs: Vec::new(),
        touched: Vec::new(),
        txns_lost_from: None,
        expected: segments.first().map_or(options.log_start_offset, |first| first.base_offset()),
        epoch: LeaderEpoch::NONE,
        stored_epochs: stored_epochs.as_ref(),
    };
    for (segment, listed) in segments.iter().zip(&listing.segments).take(floor) {
        if !listed.indexed {
            walk.reindex(segment)?;
        }
    }
    let kept = walk.segments_from(&segments, floor)?;
    let mut kept = segments[..kept].to_vec();
    walk.close_gap(&mut kept)?;
    let active_segment = &kept[kept.len() - 1];
    let active = ActiveSegment::load(active_segment, options.now)?;
    active_segment.set_max_timestamp(active.max_timestamp);
    let Walk { expected: log_end, mut epochs, touched, txns_lost_from, sparse_end, .. } = walk;
    let foreign = epochs.iter().find(|run| run.contradicts(stored_epochs.as_ref()));
    let foreign_batch = foreign.map(|run| run.entry.start_offset).filter(|start| *start < flush_point);
    epochs.retain(|run| !run.is_stray(stored_epochs.as_ref(), flush_point, listing));
    Ok(Tail {
        segments: kept,
        active,
        log_end,
        epochs,
        foreign_batch,
        touched,
        txns_lost_from,
        sparse_end,
        stored_epochs,
    })
}

/// A batch is never all zeros within this many bytes, which include its checksum.
const NOT_ZERO_LEN: u64 = 21;

/// Whether there may have been a flushed batch at `position`, where no complete one is now.
///
/// A flush covers a file's length and all bytes below it. So if the file ends within the header, no batch was
/// flushed there. Zeros in the sector with the end of the previous batch are typical of a write for which the
/// file system had only updated the length. Damage does not turn a checksum into zeros, and the loss of a
/// sector would also affect the previous batch.
fn may_have_been_flushed(file: &dyn LogFile, position: u64, size: u64) -> io::Result<bool> {
    if size - position < HEADER_LEN as u64 {
        return Ok(false);
    }
    let in_sector = position % SECTOR;
    let rest = SECTOR - in_sector;
    if in_sector == 0 || rest < NOT_ZERO_LEN {
        return Ok(true);
    }
    let mut bytes = vec![0; rest.min(size - position) as usize];
    read_exact_at(file, &mut bytes, position)?;
    Ok(bytes.iter().any(|byte| *byte != 0))
}

/// The state of the walk through the tail.
struct Walk<'a> {
    dir: &'a Arc<PartitionDir>,
    segments: &'a [Arc<Segment>],
    options: &'a OpenOptions,
    /// The batches below were flushed. Their indexes are known to be durable only below the flush point.
    flushed_end: Offset,
    /// See [`Tail::sparse_end`].
    sparse_end: Offset,
    report: &'a mut RecoveryReport,
    epochs: Vec<EpochRun>,
    touched: Vec<Arc<Segment>>,
    txns_lost_from: Option<Offset>,
    /// The offset that the next batch should not be below.
    expected: Offset,
    /// The newest leader epoch seen.
    epoch: LeaderEpoch,
    /// The leader epochs that the log's file has, if it can be read.
    stored_epochs: Option<&'a LeaderEpochCache>,
}

impl Walk<'_> {
    /// Walks the segments from `floor` on; returns how many segments are kept.
    fn segments_from(&mut self, segments: &[Arc<Segment>], floor: usize) -> Result<usize, LogError> {
        for (i, segment) in segments.iter().enumerate().skip(floor) {
            let base = segment.base_offset();
            if i > floor && is_out_of_reach(segments[i - 1].base_offset(), base) {
                self.cross_gap(base);
            }
            if i > floor && base > self.expected && !self.is_flushed(self.expected) {
                // The end of the previous segment was lost, so this one does not continue the log.
                self.drop_from(segments, i)?;
                return Ok(i);
            }
            if i > floor && base > self.expected {
                self.note_damage(base);
            }
            let next_base = segments.get(i + 1).map(|next| next.base_offset());
            let goes_on = self.segment(segment, i == floor, next_base)?;
            // Everything below the flush point is durable already, except for the indexes of a segment sealed
            // since.
            if !goes_on || next_base.is_some() || self.expected > self.options.flush_point.offset() {
                self.touch(segment)?;
            }
            if !goes_on {
                self.drop_from(segments, i + 1)?;
                return Ok(i + 1);
            }
        }
        Ok(segments.len())
    }

    /// Continues at `base`, which is out of reach of the previous segment: too far for its 31-bit relative
    /// offsets. Nothing was lost in between, since such a segment is created only after everything before it
    /// is durable. But a gap below the flush point is damage.
    fn cross_gap(&mut self, base: Offset) {
        if let FlushPoint::Known(flush_point) = self.options.flush_point {
            self.note_damage(flush_point.min(base));
        }
        self.expected.advance_to(base);
    }

    /// Notes that a segment's files must be synced.
    fn touch(&mut self, segment: &Arc<Segment>) -> Result<(), LogError> {
        if segment.log().open_existing()?.is_some() {
            segment.log().mark_dirty();
        }
        self.touched.push(Arc::clone(segment));
        Ok(())
    }

    /// Reads one segment. Returns whether the log continues after it.
    fn segment(
        &mut self,
        segment: &Arc<Segment>,
        is_floor: bool,
        next_base: Option<Offset>,
    ) -> Result<bool, LogError> {
        let start = if is_floor { self.prepare_floor(segment)? } else { self.prepare_whole(segment)? };
        let size = segment.size();
        if size == 0 {
            self.expected.advance_to(segment.base_offset());
            return Ok(true);
        }
        let file = segment.open_log()?;
        let mut active = ActiveSegment::after_index(segment, self.options.now)?;
        let fit = Fit { expected: self.expected, epoch: self.epoch, end: next_base };
        let promise = match self.options.flush_point {
            FlushPoint::Known(_) => Promise::Below(self.flushed_end),
            FlushPoint::Lost => Promise::IfFollowed,
        };
        let mut batches = SoundScanner::new(file.as_ref(), start..size, fit, BatchScanner::BULK_BUFFER)
            .promised(promise, self.stored_epochs)
            .with_epochs_below(self.options.flush_point.offset())
            .dense(next_base.is_none() && segment.base_offset() >= self.sparse_end);
        let mut is_damaged = false;
        while let Some(next) = batches.next().describe_with("read", || segment.log().path())? {
            match next {
                Sound::Batch(batch) => {
                    if std::mem::take(&mut is_damaged) {
                        self.note_damage(batch.header.base_offset());
                    }
                    self.report.scanned_bytes += batch.header.size() as u64;
                    self.accept(segment, &mut active, &batch)?;
                }
                Sound::Damage { .. } => {
                    is_damaged = true;
                    self.flushed_end.advance_to(batches.promised_end().unwrap_or(Offset::ZERO));
                }
                Sound::Torn { position, followed } => {
                    self.report.batches_after_tear |= followed;
                    self.report.cut_may_have_been_flushed |= followed;
                    self.cut(segment, file.as_ref(), position)?;
                    return Ok(false);
                }
            }
        }
        if is_damaged {
            let end = next_base.unwrap_or(self.flushed_end);
            self.note_damage(end.max(self.expected.checked_plus(1).unwrap_or(self.expected)));
        }
        if next_base.is_some() {
            seal_times(segment, &active)?;
        }
        Ok(true)
    }

    fn accept(
        &mut self,
        segment: &Segment,
        active: &mut ActiveSegment,
        batch: &Scanned,
    ) -> Result<(), LogError> {
        let header = &batch.header;
        if header.leader_epoch() > self.epoch {
            self.epoch = header.leader_epoch();
            let entry = EpochEntry { epoch: self.epoch, start_offset: header.base_offset() };
            self.epochs.push(EpochRun { entry, end: header.next_offset(), batches: 0 });
        }
        if header.base_offset() > self.expected.max(self.flushed_end) {
            self.sparse_end.advance_to(segment.base_offset().next());
        }
        self.expected = header.next_offset();
        if let Some(run) = self.epochs.last_mut() {
            run.end = self.expected;
            run.batches += 1;
        }
        let interval = u64::from(self.options.config.index_interval_bytes);
        Ok(index_batch(segment, active, header, batch.position, interval)?)
    }

    fn is_flushed(&self, offset: Offset) -> bool {
        match self.options.flush_point {
            FlushPoint::Known(_) => offset < self.flushed_end,
            FlushPoint::Lost => true,
        }
    }

    /// Records that `expected..end` is damaged, and continues at `end`.
    fn note_damage(&mut self, end: Offset) {
        if end > self.expected {
            self.report.damage.push(DamagedRange { start: self.expected, end });
            self.expected = end;
        }
    }

    /// Cuts a torn tail off.
    fn cut(&mut self, segment: &Segment, file: &dyn LogFile, position: u64) -> Result<(), LogError> {
        let was_flushed = may_have_been_flushed(file, position, segment.size());
        self.report.cut_may_have_been_flushed |=
            was_flushed.describe_with("read", || segment.log().path())?;
        self.report.truncated_bytes += segment.size() - position;
        file.set_len(position).describe("truncate", &segment.log().path())?;
        segment.publish_size(position);
        Ok(truncate_indexes(segment, position, self.expected)?)
    }

    /// Removes the segments from number `first` on, newest first.
    fn drop_from(&mut self, segments: &[Arc<Segment>], first: usize) -> Result<(), LogError> {
        for segment in segments.iter().skip(first).rev() {
            self.report.truncated_bytes += segment.size();
            self.report.batches_after_tear |= segment.size() > 0;
            self.report.cut_may_have_been_flushed |= segment.size() > 0;
            segment.remove_files()?;
        }
        if first < segments.len() {
            self.dir.sync()?;
        }
        Ok(())
    }

    /// Prepares the log for appends. Offsets missing below the flush point are damage, and after damage at
    /// the very end a new segment starts.
    fn close_gap(&mut self, kept: &mut Vec<Arc<Segment>>) -> Result<(), LogError> {
        if kept.is_empty() {
            self.expected.advance_to(self.flushed_end);
        } else {
            self.note_damage(self.flushed_end);
        }
        let ends_in_damage = self.report.damage.last().is_some_and(|range| range.end == self.expected);
        match kept.last() {
            Some(last) if !ends_in_damage || last.base_offset() == self.expected => {}
            Some(_) => kept.push(Segment::create_file(self.dir, self.expected)?),
            // The files of a new log appear with its first append.
            None => kept.push(Segment::create(self.dir, self.expected)),
        }
        Ok(())
    }

    /// Keeps the reliable part of the flushed segment's indexes. Returns where to start reading: at the batch
    /// of the last entry kept.
    fn prepare_floor(&mut self, segment: &Arc<Segment>) -> Result<u64, LogError> {
        let flushed = self.options.flush_point.offset().0.saturating_sub(segment.base_offset().0);
        let entries = segment.offsets.entries()?;
        // The time index is durable below the flush point; the rest is rebuilt.
        let times = segment.times.entries()?;
        let durable = times.iter().take_while(|e| i64::from(e.relative_offset) < flushed).count();
        segment.times.truncate(durable as u32)?;
        let usable = |e: &&crate::segment::index::OffsetEntry| {
            i64::from(e.relative_offset) < flushed && u64::from(e.position) < segment.size()
        };
        // The first entries of both indexes are made together. So an empty time index is lost, and only the batches
        // show the largest timestamp, without which retention could delete them early.
        let mut kept = if durable == 0 { 0 } else { entries.iter().take_while(usable).count() };
        // Trust the last entry if the batch that it points to exists.
        while let Some(last) = kept.checked_sub(1) {
            let position = u64::from(entries[last].position);
            let file = segment.open_log()?;
            let mut scanner =
                BatchScanner::new(file.as_ref(), position, segment.size(), BatchScanner::LOOKUP_BUFFER);
            let wanted = segment.base_offset().plus(i64::from(entries[last].relative_offset));
            if let Ok(Some(batch)) = scanner.next()
                && batch.header.last_offset() == wanted
            {
                self.expected = batch.header.base_offset();
                self.epoch = LeaderEpoch::NONE;
                segment.offsets.truncate(kept as u32)?;
                segment.confirm_time_index(position)?;
                self.keep_txns(segment)?;
                return Ok(position);
            }
            kept = last;
        }
        self.expected = segment.base_offset();
        segment.offsets.reset()?;
        self.keep_txns(segment)?;
        Ok(0)
    }

    /// Keeps the aborted transactions below the flush point whose batches exist; later ones are found again.
    /// A torn write may look like a valid entry. If an entry below the flush point may be lost, all must be
    /// found again.
    fn keep_txns(&mut self, segment: &Arc<Segment>) -> Result<(), LogError> {
        let flush_point = self.options.flush_point.offset();
        let entries = segment.txns.entries()?;
        let mut kept = 0;
        for txn in &entries {
            if txn.last_offset >= flush_point || !self.is_in_log(segment, txn)? {
                break;
            }
            kept += 1;
        }
        // If the first entry after the flush point is valid, all entries below it are present.
        let is_past = match entries.get(kept) {
            Some(txn) => txn.last_offset >= flush_point && self.is_in_log(segment, txn)?,
            None => false,
        };
        if segment.txns.len()? as usize > kept && !is_past {
            kept = 0;
            self.txns_lost_from = Some(segment.base_offset());
            self.touched.push(Arc::clone(segment));
        }
        Ok(segment.txns.truncate(kept as u32)?)
    }

    /// Whether the transaction's marker and its first batch are where the index says, as far as they can be
    /// read.
    fn is_in_log(&self, segment: &Segment, txn: &AbortedTxn) -> Result<bool, LogError> {
        let marker = match segment.seek(txn.last_offset, segment.size())? {
            Place::Batch(Scanned { header, .. }) => {
                header.attributes().is_control()
                    && header.producer_id() == txn.producer_id
                    && header.last_offset() == txn.last_offset
            }
            Place::Damage { .. } => true,
            Place::End => false,
        };
        let is_old = self.segments.first().is_some_and(|first| txn.first_offset < first.base_offset());
        if !marker || is_old {
            return Ok(marker);
        }
        let first = &self.segments[floor_segment(self.segments, txn.first_offset)];
        Ok(match first.seek(txn.first_offset, first.size())? {
            Place::Batch(Scanned { header, .. }) => {
                header.attributes().is_transactional()
                    && !header.attributes().is_control()
                    && header.producer_id() == txn.producer_id
                    && header.base_offset() == txn.first_offset
            }
            Place::Damage { .. } => true,
            Place::End => false,
        })
    }

    fn prepare_whole(&mut self, segment: &Segment) -> Result<u64, LogError> {
        segment.offsets.reset()?;
        segment.times.reset()?;
        segment.txns.reset()?;
        Ok(0)
    }

    /// Rebuilds the offset and time index of a flushed segment whose index files are missing or incomplete.
    fn reindex(&mut self, segment: &Arc<Segment>) -> Result<(), LogError> {
        segment.offsets.reset()?;
        segment.times.reset()?;
        let interval = u64::from(self.options.config.index_interval_bytes);
        let mut active = ActiveSegment::new(self.options.now);
        let mut result = Ok(());
        segment.for_each_batch(0, |batch, _| {
            let indexed = index_batch(segment, &mut active, &batch.header, batch.position, interval);
            result = std::mem::replace(&mut result, Ok(())).and(indexed);
            Ok(())
        })?;
        result?;
        seal_times(segment, &active)?;
        self.touched.push(Arc::clone(segment));
        self.report.reindexed_segments += 1;
        Ok(())
    }
}

/// The stored leader epochs; `None` if the file is missing or invalid.
fn stored(dir: &PartitionDir) -> Result<Option<LeaderEpochCache>, LogError> {
    match read_epochs(dir.fs(), &dir.file(LEADER_EPOCH_FILE)) {
        Ok(stored) => Ok(Some(stored)),
        Err(LogError::Damaged { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
