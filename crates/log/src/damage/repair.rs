//! Replaces damaged segments by copies from this log and from other replicas. The broker calls
//! [`Log::repair`] for every log that needs it.

use std::ops::Range;
use std::sync::Arc;

use klamm_types::{Offset, Timestamp};

use super::copy::{Copier, RangeRead, RepairSource};
use crate::cleanup::compaction::CleaningError;
use crate::cleanup::retention::into_log_error;
use crate::disk::log_dir::OffsetKind;
use crate::disk::names::Ending;
use crate::error::{LogError, StorageError};
use crate::log::Log;
use crate::producers::Producers;
use crate::read::offsets::DamagedRange;
use crate::segment::Segment;

/// What a repair has done.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Repaired {
    /// The number of replaced segments.
    pub segments: usize,
    /// Bytes that came from other replicas.
    pub fetched_bytes: u64,
    /// Offsets whose loss was accepted, and which have no records now.
    pub lost: Vec<DamagedRange>,
}

/// Why a part of a log stays damaged.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// All other replicas have responded, and none can read these offsets.
    #[error("no replica has a healthy copy of offsets {0}")]
    NoSoundCopy(DamagedRange),
    /// The replicas that have responded cannot read these offsets.
    #[error("no replica that responds has a healthy copy of offsets {0}")]
    PeersUnavailable(DamagedRange),
    /// The copy could not be written, or a log has changed meanwhile.
    #[error(transparent)]
    Interrupted(#[from] CleaningError),
}

impl From<LogError> for RepairError {
    fn from(error: LogError) -> Self {
        Self::Interrupted(error.into())
    }
}

impl From<StorageError> for RepairError {
    fn from(error: StorageError) -> Self {
        Self::Interrupted(error.into())
    }
}

/// Consecutive sealed segments that are replaced together.
struct Job<'a> {
    log: &'a Log,
    truncations: u64,
    /// The log's segments. `replaced` indexes them, and is followed by at least one more segment.
    segments: &'a [Arc<Segment>],
    replaced: Range<usize>,
    /// The whole log is copied from a peer.
    is_whole: bool,
    /// This log is read only where no peer has a copy.
    prefers_peers: bool,
    now: Timestamp,
}

impl Log {
    /// Does the work that [`needs_repair`](crate::LogReader::needs_repair) reports, and adds the results to
    /// `done`. Appends and reads continue meanwhile.
    ///
    /// A compacted log is copied whole from one peer, except where that one is damaged too. Replicas compact
    /// independently, so a mix could take a value from one replica, and the later offsets from another that
    /// has already removed the value's tombstone.
    ///
    /// # Errors
    /// The error of the first segment that stays damaged. The other segments are repaired nevertheless.
    pub fn repair(
        &self,
        source: &mut dyn RepairSource,
        done: &mut Repaired,
        now: Timestamp,
    ) -> Result<(), RepairError> {
        // The lock keeps other rewrites out. It holds the offset for which the last repair found no copy.
        let mut stuck_at = self.rewriting.try_lock().ok_or(CleaningError::Changed)?;
        let is_whole = self.config().cleanup_policy.compact && !self.damage().is_empty();
        let truncations = self.truncations();
        let mut result = Ok(());
        if is_whole {
            // Probe before the roll, which would otherwise be repeated with every attempt.
            self.probe(
                &mut Copier::new(self, source, false, now),
                Offset::ZERO..self.log_end_offset(),
                *stuck_at,
            )?;
        }
        self.seal_for_repair(is_whole, now)?;
        let segments = self.segments();
        for replaced in self.plan(&segments, is_whole) {
            let offsets = segments[replaced.start].base_offset()..segments[replaced.end].base_offset();
            let job = Job {
                log: self,
                truncations,
                segments: &segments,
                replaced,
                is_whole,
                prefers_peers: is_whole,
                now,
            };
            let probed = self.probe(&mut Copier::new(self, source, false, now), offsets, *stuck_at);
            let mut repaired = probed.and_then(|()| job.run(source, done));
            // No checksum covers a base offset, and next to other damage a wrong one may go unnoticed. The
            // peers' batches then do not fit between those of this log, so try again and prefer the peers.
            if let Err(RepairError::NoSoundCopy(range)) = &repaired
                && !is_whole
                && (0..source.peers())
                    .any(|peer| matches!(source.read(peer, range.start), RangeRead::Batches(_)))
            {
                repaired = Job { prefers_peers: true, ..job }.run(source, done);
            }
            result = result.and(repaired);
        }
        *stuck_at = match &result {
            Err(RepairError::NoSoundCopy(range) | RepairError::PeersUnavailable(range)) => Some(range.start),
            _ => None,
        };
        self.complete_producers()?;
        self.store_segment_list()?;
        result
    }
}

impl Log {
    /// Fails early, before a gibibyte is copied, if damage in `offsets` has no copy at its start, or where
    /// the last attempt ended.
    fn probe(
        &self,
        copier: &mut Copier<'_>,
        offsets: Range<Offset>,
        stuck_at: Option<Offset>,
    ) -> Result<(), RepairError> {
        for range in
            self.damage().iter().filter(|range| range.start < offsets.end && offsets.start < range.end)
        {
            let start = range.start.max(offsets.start).max(self.local_start_offset());
            let stuck_at = stuck_at.filter(|offset| (start..range.end).contains(offset));
            copier.probe(stuck_at.unwrap_or(start), range.end)?;
        }
        Ok(())
    }

    /// Rolls the active segment if it must be replaced, and moves the recovery point past all sealed
    /// segments: recovery expects the batches after it to be as appended.
    fn seal_for_repair(&self, is_whole: bool, now: Timestamp) -> Result<(), LogError> {
        let mut writer = self.writer();
        self.dir.log_dir().check()?;
        let active = self.active_segment();
        let end = self.log_end_offset();
        let is_replaced =
            is_whole || active.condition.needs_rewrite() || self.is_damaged_in(active.base_offset(), end);
        if is_replaced && active.size() > 0 && !self.dir.is_deleted() {
            writer.roll_at(end, now).map_err(into_log_error)?;
        }
        drop(writer);
        self.checkpoint()?;
        self.dir.log_dir().raise_recovery_point(self.partition(), || self.recovery_point())
    }

    /// The segments to replace, by their index.
    fn plan(&self, segments: &[Arc<Segment>], is_whole: bool) -> Vec<Range<usize>> {
        let ends = || segments[1..].iter().map(|next| next.base_offset());
        let first = ends().take_while(|end| *end <= self.local_start_offset()).count();
        let last = ends().take_while(|end| *end <= self.recovery_point()).count();
        if is_whole {
            return (first < last).then_some(first..last).into_iter().collect();
        }
        let is_replaced = |i: &usize| {
            segments[*i].condition.needs_rewrite()
                || self.is_damaged_in(segments[*i].base_offset(), segments[i + 1].base_offset())
        };
        (first..last).filter(is_replaced).map(|i| i..i + 1).collect()
    }
}

impl Job<'_> {
    fn run(&self, source: &mut dyn RepairSource, done: &mut Repaired) -> Result<(), RepairError> {
        let mut copier = Copier::new(self.log, source, self.prefers_peers, self.now);
        let mut written = Vec::new();
        let result = self.write(&mut copier, &mut written).and_then(|()| self.install(&mut written));
        // The segments that are left in `written` did not become part of the log.
        for segment in written {
            segment.remove_files()?;
        }
        result?;
        let offsets = self.offsets();
        self.log.set_damage_in(offsets.start, offsets.end, &[]);
        if self.is_whole {
            self.log.damage.lower_outdated_end(Offset::ZERO);
        }
        // The epochs can be rebuilt only now, because the rebuild ignores the batches of damaged offsets.
        if copier.has_wrong_epochs {
            self.log.rebuild_epochs()?;
        }
        done.segments += self.replaced.len();
        done.fetched_bytes += copier.fetched_bytes;
        done.lost.append(&mut copier.lost);
        Ok(())
    }

    fn offsets(&self) -> Range<Offset> {
        self.segments[self.replaced.start].base_offset()..self.segments[self.replaced.end].base_offset()
    }

    /// Writes the new segments with all their indexes.
    fn write(&self, copier: &mut Copier<'_>, written: &mut Vec<Arc<Segment>>) -> Result<(), RepairError> {
        for i in self.replaced.clone() {
            copier.copy(&self.segments[i], self.segments[i + 1].base_offset(), written)?;
        }
        let start = self.offsets().start;
        let (before, snapshots) = match self.is_whole {
            true => (&[][..], Vec::new()),
            false => (&self.segments[..self.replaced.start], self.log.snapshots_for(start)?),
        };
        let all = [before, written].concat();
        let (aborted, replayed) =
            self.log.replay_aborted(&all, snapshots, &mut Producers::new(usize::MAX))?;
        let writer = self.log.writer();
        if self.log.truncations() != self.truncations {
            return Err(CleaningError::Changed.into());
        }
        self.log.note_skipped(&replayed);
        if self.log.is_damaged_in(replayed.from, start) && !self.is_whole {
            self.log.note_replay(replayed.from);
        }
        drop(writer);
        Ok(self.log.distribute_txns(written, &aborted)?)
    }

    /// Puts the new segments into the log. Each one that is in the log is removed from `written`.
    fn install(&self, written: &mut Vec<Arc<Segment>>) -> Result<(), RepairError> {
        let log = self.log;
        let offsets = self.offsets();
        if self.is_whole {
            // The peer may have compacted more or less than this log, so the cleaner must start over.
            let lower = |cleaned: Option<Offset>| (cleaned? > offsets.start).then_some(offsets.start);
            log.dir.log_dir().update_offset(OffsetKind::Cleaned, log.partition(), lower)?;
            log.remove_snapshots(|snapshot| offsets.start < snapshot && snapshot < offsets.end)?;
        }
        // Replace the damaged segments last. If a crash interrupts this, the next start then finds the damage
        // and copies everything again.
        let mut order: Vec<_> = self.replaced.clone().collect();
        order.sort_by_key(|i| {
            log.is_damaged_in(self.segments[*i].base_offset(), self.segments[i + 1].base_offset())
        });
        for i in order {
            let old = &self.segments[i];
            let within = old.base_offset()..self.segments[i + 1].base_offset();
            // Insert the newest segment first, so that only the last step removes anything.
            while let Some(at) = written.iter().rposition(|new| within.contains(&new.base_offset())) {
                match written[at].base_offset() == old.base_offset() {
                    true => {
                        log.swap_segments(std::slice::from_ref(old), &written[at], self.truncations, self.now)
                    }
                    false => self.insert_after(old, &written[at]),
                }
                .inspect_err(|_| written.retain(|new| !log.segments().iter().any(|s| Arc::ptr_eq(s, new))))?;
                written.remove(at);
            }
        }
        Ok(())
    }

    /// Inserts `new` after `old`. `new` replaces a lost segment, whose offsets have counted as part of `old`.
    fn insert_after(&self, old: &Arc<Segment>, new: &Arc<Segment>) -> Result<(), CleaningError> {
        let log = self.log;
        let writer = log.writer();
        log.dir.log_dir().check().map_err(LogError::from)?;
        let mut segments = log.segments().to_vec();
        let at = segments.iter().position(|segment| Arc::ptr_eq(segment, old));
        let is_unchanged = log.truncations() == self.truncations && !log.dir.is_deleted();
        let at = at.filter(|_| is_unchanged).ok_or(CleaningError::Changed)?;
        new.rename(Ending::None)?;
        segments.insert(at + 1, Arc::clone(new));
        writer.publish_segments(segments);
        log.forget_bound_position();
        Ok(log.dir.sync()?)
    }
}
