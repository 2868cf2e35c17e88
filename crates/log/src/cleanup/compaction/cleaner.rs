//! Runs one pass of compaction over a log. Each cleaner thread of the broker has a [`Cleaner`].
//!
//! A *pass* first maps each key of the dirty part, which no pass has read yet, to its newest offset. It then
//! rewrites the segments up to there without the superseded records.

use std::sync::Arc;

use klamm_record::{BatchFilter, RecompressError};
use klamm_types::{Offset, Timestamp, mutant};

use super::group::{SegmentExtent, groups};
use super::keys::{KeyHasher, OffsetMapBuilder};
use super::last_batches::add_last_batches;
use super::new_segment::NewSegment;
use super::offset_map::OffsetMap;
use super::range::{last_offset, removable_end};
use super::reader::BatchReader;
use super::rules::{BatchOutcome, CleaningRules, NeededBatches};
use super::survivors::Survivors;
use super::transactions::{AbortedTransactions, RemainingTransactions};
use super::{CleaningError, KeptTombstones, Throttle};
use crate::cleanup::expiry::DeletionTime;
use crate::disk::log_dir::OffsetKind;
use crate::error::{LogError, ReadError};
use crate::log::Log;
use crate::segment::Segment;

/// Compacts one log after the other, and reuses its memory.
#[derive(derive_more::Debug)]
#[debug("Cleaner")]
pub struct Cleaner {
    map: OffsetMap,
    filter: BatchFilter,
    /// The bytes that were read from the old segment.
    buffer: Vec<u8>,
    /// A rewritten batch.
    replaced: Vec<u8>,
}

/// The results of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CleanerStats {
    /// The offset at which the next pass starts.
    pub end: Offset,
    /// Bytes of the segments that were looked at.
    pub bytes_before: u64,
    /// Bytes that remain of those segments.
    pub bytes_after: u64,
    /// When the last tombstone or marker that this pass has kept expires. Another pass removes them.
    pub last_horizon: Option<Timestamp>,
    /// The first tombstone or marker that has expired, but stays until
    /// [`removable_end`](super::CleanableRange::removable_end) has passed it.
    pub first_retained: Option<Offset>,
}

/// The part of a log that a pass is about.
struct Pass<'l> {
    log: &'l Log,
    /// The log's number of truncations when the pass began.
    truncations: u64,
    segments: Vec<Arc<Segment>>,
    /// The end offset of each segment in `segments`.
    ends: Vec<Offset>,
    start: Offset,
    end: Offset,
    now: Timestamp,
    /// The time of most nodes' clocks, by which tombstones and markers expire. While the nodes agree on no
    /// time it is [`Timestamp::NONE`], at which nothing has expired.
    agreed: Timestamp,
}

impl Cleaner {
    /// A cleaner with up to `map_bytes_max` bytes for key digests and offsets, filled up to `load_factor`,
    /// and a few megabytes of buffers.
    pub fn new(map_bytes_max: usize, load_factor: f64) -> Self {
        Self {
            map: OffsetMap::new(map_bytes_max, load_factor),
            filter: BatchFilter::default(),
            buffer: Vec::new(),
            replaced: Vec::new(),
        }
    }

    /// Compacts a log as far as possible; `None` if its topic is not compacted. Appends, reads and flushes
    /// continue meanwhile.
    ///
    /// If there are more keys than fit into the map, the pass ends before the first one that does not, and
    /// the next pass continues there.
    ///
    /// # Errors
    /// The segments that were replaced before the error stay in the log.
    pub fn clean(
        &mut self,
        log: &Log,
        time: impl Into<DeletionTime>,
        throttle: &mut dyn Throttle,
    ) -> Result<Option<CleanerStats>, CleaningError> {
        self.clean_at(log, time.into(), throttle)
    }

    /// This is not generic, so that it is compiled with the optimisation level of this crate.
    fn clean_at(
        &mut self,
        log: &Log,
        time: DeletionTime,
        throttle: &mut dyn Throttle,
    ) -> Result<Option<CleanerStats>, CleaningError> {
        let _rewriting = log.rewriting.try_lock().ok_or(CleaningError::Changed)?;
        let truncations = log.truncations();
        let compacted = match Pass::prepare(log, truncations, time) {
            Ok(Some(pass)) => self.run(&pass, throttle).map(Some),
            Ok(None) => Ok(None),
            Err(error) => Err(error),
        };
        compacted.map_err(|error| match error {
            // Files were truncated or removed while they were read.
            CleaningError::Log(LogError::Storage(_) | LogError::Read(_))
                if log.truncations() != truncations || log.dir.is_deleted() =>
            {
                CleaningError::Changed
            }
            error => error,
        })
    }

    fn run(&mut self, pass: &Pass<'_>, throttle: &mut dyn Throttle) -> Result<CleanerStats, CleaningError> {
        let end = self.collect_keys(pass, throttle)?;
        // The map may have filled up before the last segment of the pass.
        let count = pass.segments.partition_point(|segment| segment.base_offset() < end);
        let config = pass.log.config();
        let extent = |i: usize| SegmentExtent {
            base_offset: pass.segments[i].base_offset(),
            end: pass.ends[i],
            bytes: pass.segments[i].size(),
        };
        let extents: Vec<_> = (0..count).map(extent).collect();
        let mut producers = pass.log.writer().state.producers.active_below(pass.end);
        add_last_batches(&mut producers, &pass.segments, &mut self.buffer, throttle)?;
        let needed = NeededBatches {
            producers,
            epoch_starts: pass.log.leader_epochs().entries().iter().map(|entry| entry.start_offset).collect(),
        };
        let Self { map, filter, buffer, replaced } = self;
        let mut rules = CleaningRules {
            map,
            survivors: Survivors::new(pass.start..end, map.offsets()),
            start: pass.start,
            end,
            last_offset: last_offset(pass.log),
            removable_end: removable_end(pass.log),
            now: pass.agreed,
            horizon: pass.now.plus_millis(config.delete_retention_ms),
            aborted: AbortedTransactions::new(pass.aborted_from(Offset::ZERO)?),
            remaining: RemainingTransactions::default(),
            needed,
            filter,
            last_horizon: None,
            first_retained: None,
            removed_end: Offset::ZERO,
        };
        // A pass for tombstones alone may end before the dirty part.
        let mut done = CleanerStats { end: end.max(pass.start), ..CleanerStats::default() };
        for group in groups(&extents, u64::from(config.segment_bytes)) {
            let old = &pass.segments[group.clone()];
            if mutant!("marker-removed-before-records") {
                rules.remaining = RemainingTransactions::default();
            }
            let mut rewrite = Rewrite { pass, rules: &mut rules, buffer, replaced };
            let bytes_before: u64 = old.iter().map(|segment| segment.size()).sum();
            let new = rewrite.run(old, throttle)?;
            done.bytes_before += bytes_before;
            done.bytes_after += new.as_ref().map_or(bytes_before, |new| new.size());
            if let Some(new) = new {
                pass.log.note_removed(rules.removed_end);
                let swapped = pass.log.swap_segments(old, &new, pass.truncations, pass.now);
                if let Err(CleaningError::Changed) = swapped {
                    // The segment is not part of the log yet, so nothing else refers to its files.
                    let _ = new.remove_files();
                }
                swapped?;
                pass.log.remove_snapshots(|offset| {
                    old[0].base_offset() < offset && offset < pass.ends[group.end - 1]
                })?;
            }
        }
        done.last_horizon = rules.last_horizon;
        done.first_retained = rules.first_retained;
        pass.store_result(&done)?;
        pass.log.compaction.count_pass();
        Ok(done)
    }

    /// Fills the map with the keys of the dirty part. Returns the offset up to which they fit.
    fn collect_keys(
        &mut self,
        pass: &Pass<'_>,
        throttle: &mut dyn Throttle,
    ) -> Result<Offset, CleaningError> {
        self.map.restart(pass.start);
        let mut collector = OffsetMapBuilder {
            map: &mut self.map,
            start: pass.start,
            full_at: None,
            aborted: AbortedTransactions::new(pass.aborted_from(pass.start)?),
            hasher: KeyHasher::default(),
        };
        for (segment, _) in pass.segments.iter().zip(&pass.ends).filter(|(_, end)| **end > pass.start) {
            let file = segment.open_log()?;
            let position = segment.position_of(pass.start, segment.size())?;
            let mut reader = BatchReader::new(segment, file.as_ref(), position, &mut self.buffer);
            while let Some((batch, _)) = reader.next(throttle)? {
                let at = batch.base_offset();
                collector
                    .on_batch(&batch, &mut self.filter)
                    .map_err(|error| pass.corrupt(segment, at, error))?;
                if let Some(full_at) = collector.full_at {
                    return Ok(full_at);
                }
            }
        }
        Ok(pass.end)
    }
}

impl<'l> Pass<'l> {
    /// Flushes the part to be compacted, and returns the work to do.
    fn prepare(log: &'l Log, truncations: u64, time: DeletionTime) -> Result<Option<Self>, CleaningError> {
        let agreed = time.agreed.unwrap_or(Timestamp::NONE);
        // Recovery expects batches after the recovery point to be as appended, so advance it first.
        log.checkpoint()?;
        log.dir.log_dir().raise_recovery_point(log.partition(), || log.recovery_point())?;
        let Some(found) = log.cleanable_range(agreed)? else { return Ok(None) };
        log.store_log_start()?;
        let all = log.segments();
        let bound = found.first_uncleanable_offset.min(log.recovery_point());
        let ends: Vec<_> = all.iter().skip(1).map(|next| next.base_offset()).collect();
        let count = ends.partition_point(|end| *end <= bound);
        let end = ends[..count].last().copied().unwrap_or(found.first_dirty_offset);
        if let Some(damage) = log.damage().into_iter().find(|range| range.start < end) {
            return Err(CleaningError::Damaged(damage));
        }
        let segments = all[..count].to_vec();
        Ok(Some(Self {
            log,
            truncations,
            segments,
            ends: ends[..count].to_vec(),
            start: found.first_dirty_offset,
            end,
            now: time.wall,
            agreed,
        }))
    }

    /// The aborted transactions with records from `start` to the end of the pass.
    fn aborted_from(&self, start: Offset) -> Result<Vec<crate::AbortedTxn>, ReadError> {
        self.log.aborted_between(start, self.end)
    }

    fn corrupt(&self, segment: &Segment, at: Offset, reason: klamm_record::BatchError) -> CleaningError {
        // The position helps an operator to find the damage in the file.
        let position = segment.position_of(at, segment.size()).unwrap_or_default();
        ReadError::Corrupt { path: segment.log().path(), position, reason }.into()
    }

    /// Records the tombstones that are left, and then up to where the log is clean, unless it was truncated or
    /// deleted meanwhile. After a crash in between, the log is still dirty.
    fn store_result(&self, done: &CleanerStats) -> Result<(), LogError> {
        let CleanerStats { end, last_horizon, first_retained, .. } = *done;
        self.log.compaction.set_kept(Some(KeptTombstones { last_horizon, first_retained }));
        self.log.store_segment_list()?;
        self.log.dir.log_dir().update_offset(OffsetKind::Cleaned, self.log.partition(), |stored| {
            let is_valid = self.log.truncations() == self.truncations && !self.log.dir.is_deleted();
            (is_valid && stored != Some(end)).then_some(end)
        })
    }
}

/// Rewrites a group of segments.
struct Rewrite<'a, 'l, 'r> {
    pass: &'a Pass<'l>,
    rules: &'a mut CleaningRules<'r>,
    buffer: &'a mut Vec<u8>,
    replaced: &'a mut Vec<u8>,
}

impl<'l> Rewrite<'_, 'l, '_> {
    /// Writes the segment that replaces `old`. Returns `None` if `old` is a single segment that needs no
    /// rewrite: no batch changes, and its offset index has an entry for every gap in its offsets.
    fn run(
        &mut self,
        old: &[Arc<Segment>],
        throttle: &mut dyn Throttle,
    ) -> Result<Option<Arc<Segment>>, CleaningError> {
        let create = || NewSegment::create(self.pass.log, old[0].base_offset(), self.pass.now);
        let mut new = (old.len() > 1).then(create);
        match self.write(old, &mut new, throttle) {
            Ok(()) => new.map(NewSegment::finish).transpose(),
            Err(error) => {
                if let Some(new) = new {
                    new.discard();
                }
                Err(error)
            }
        }
    }

    fn write(
        &mut self,
        old: &[Arc<Segment>],
        new: &mut Option<NewSegment<'l>>,
        throttle: &mut dyn Throttle,
    ) -> Result<(), CleaningError> {
        for (i, segment) in old.iter().enumerate() {
            let file = segment.open_log()?;
            let mut reader = BatchReader::new(segment, file.as_ref(), 0, self.buffer);
            let may_lack_entries = segment.gap_checksum().is_none();
            let mut end = segment.base_offset();
            while let Some((batch, is_last)) = reader.next(throttle)? {
                let lacks_entry = may_lack_entries && batch.base_offset() > end;
                end = batch.next_offset();
                self.replaced.clear();
                let is_last = is_last && i + 1 == old.len();
                let fate = self.rules.apply(&batch, is_last, self.replaced).map_err(|error| match error {
                    RecompressError::Read(error) => self.pass.corrupt(segment, batch.base_offset(), error),
                    RecompressError::Write(error) => CleaningError::Build(error),
                })?;
                if (fate != BatchOutcome::Kept || lacks_entry) && new.is_none() {
                    // This is the first change in a single segment, so the batches before it have not been
                    // copied yet.
                    let mut begun = NewSegment::create(self.pass.log, segment.base_offset(), self.pass.now);
                    let copied = begun.copy(segment, batch.base_offset(), throttle);
                    *new = Some(begun);
                    copied?;
                }
                match (fate, &mut *new) {
                    (BatchOutcome::Kept, Some(new)) => new.push(batch.bytes(), throttle)?,
                    (BatchOutcome::Replaced, Some(new)) => new.push(self.replaced, throttle)?,
                    _ => {}
                }
                // After a removal the new segment exists, and more removals are likely.
                if fate == BatchOutcome::Removed {
                    reader.skip_while(|header| self.rules.is_superseded(header), throttle)?;
                }
            }
        }
        Ok(())
    }
}
