//! Compares the files of a log with its segment list, and examines those that differ. This is the last pass
//! of [recovery](crate::recovery).

use std::sync::Arc;

use klamm_types::Offset;

use super::segment_list::SegmentList;
use crate::cleanup::compaction::CleaningError;
use crate::disk::partition_dir::PartitionDir;
use crate::error::LogError;
use crate::log::Log;
use crate::segment::dating::Dating;
use crate::segment::txn_digest::TxnDigest;
use crate::segment::{Segment, floor_segment};

/// The segment list of a log that is being opened.
pub(crate) enum FoundList {
    Sound(Box<SegmentList>),
    /// The log must have had one, so other files may be lost with it.
    Lost,
    /// The log has needed none, or was written by Kafka or an older version.
    Absent,
}

/// Where a log starts according to its other files.
#[derive(Clone, Copy)]
pub(crate) struct StoredStarts {
    pub(crate) log_start: Offset,
    /// The segments below this offset were left to the object store.
    pub(crate) trimmed_end: Offset,
}

/// Creates an empty first segment if the real one is lost, so that the log start stays where it was
/// (`lost-file-keeps-log-start`). Returns its base offset. `first` is the oldest segment on the disk;
/// everything below `flushed_end` had been flushed.
pub(crate) fn restore_first_segment(
    dir: &Arc<PartitionDir>,
    list: &FoundList,
    first: Option<Offset>,
    starts: StoredStarts,
    flushed_end: Offset,
) -> Result<Option<Offset>, LogError> {
    let StoredStarts { log_start, trimmed_end } = starts;
    let base = match (list, first) {
        (FoundList::Sound(list), _) => {
            let with_start = list.sealed.iter().map(|sealed| sealed.end).take_while(|end| *end <= log_start);
            with_start.last().unwrap_or(list.start)
        }
        (FoundList::Lost, _) => log_start.max(trimmed_end),
        (FoundList::Absent, None) => trimmed_end,
        // Kafka or an older version wrote this log, and may have deleted segments without storing the log
        // start.
        (FoundList::Absent, Some(_)) => return Ok(None),
    };
    if base.max(log_start) >= first.map_or(flushed_end, |first| first.min(flushed_end)) {
        return Ok(None);
    }
    Segment::create_file(dir, base)?;
    dir.sync()?;
    Ok(Some(base))
}

impl Log {
    /// Examines the segments that differ from `list`, or in which it records damage.
    pub(crate) fn compare_with(&self, list: &SegmentList) -> Result<(), LogError> {
        let segments = self.segments();
        let floor = |offset| &segments[floor_segment(&segments, offset)];
        let digest_of = |base| {
            let found = list.aborted.binary_search_by_key(&base, |(listed, _)| *listed);
            found.map_or(TxnDigest::EMPTY, |at| list.aborted[at].1)
        };
        for listed in list.sealed.iter().filter(|listed| listed.end > self.local_start_offset()) {
            let segment = floor(listed.base_offset);
            if let Some(first) = list.fingerprints.get(&listed.base_offset)
                && segment.base_offset() == listed.base_offset
            {
                segment.set_fingerprint(Some(*first));
            }
            if (segment.base_offset(), segment.size()) == (listed.base_offset, listed.size) {
                segment.set_max_timestamp(listed.max_timestamp);
                if list.dated.contains(&listed.base_offset) && segment.dating() == Dating::Indexed {
                    segment.set_dating(Dating::Dated);
                }
                let checksum = list.gaps.get(&listed.base_offset);
                segment.expect_gap_checksum(checksum.copied(), listed.end);
                segment.expect_txns(digest_of(listed.base_offset))?;
            } else {
                segment.condition.suspect();
            }
        }
        for segment in segments.iter().filter(|segment| list.doubtful.contains(&segment.base_offset())) {
            segment.set_dating(Dating::Doubtful);
        }
        for segment in segments.iter().filter(|segment| segment.base_offset() >= list.flushed_end()) {
            segment.expect_txns(digest_of(segment.base_offset()))?;
        }
        // The list names every segment that was sealed below the recovery point, unless it is an old copy.
        for pair in segments.windows(2).filter(|pair| pair[0].base_offset() >= list.flushed_end()) {
            if pair[1].base_offset() < self.recovery_point() {
                pair[0].condition.suspect();
            }
        }
        for range in list.damage.iter().filter(|range| range.start < self.log_end_offset()) {
            let overlapping = segments[floor_segment(&segments, range.start)..].iter();
            overlapping.take_while(|next| next.base_offset() < range.end).for_each(|s| s.condition.suspect());
        }
        if let Some(from) = list.incomplete_from {
            self.damage.mark_incomplete(from);
        }
        self.note_removed(list.removed_end.min(self.log_end_offset()));
        self.compaction.set_kept(list.kept);
        self.damage.raise_outdated_end(list.outdated_end);
        uninterrupted(self.examine_all_suspects(true))
    }

    /// Examines all segments, and rebuilds the transaction indexes: at once, or after the repair of any
    /// damage.
    pub(crate) fn examine_without_list(&self) -> Result<(), LogError> {
        let segments = self.segments();
        segments.iter().for_each(|segment| segment.condition.suspect());
        uninterrupted(self.examine_all_suspects(true))?;
        self.damage.mark_incomplete(segments[0].base_offset());
        self.complete_producers()
    }

    /// Reads the fingerprint that the next checkpoint needs, and examines its segment if the list has another
    /// one.
    pub(crate) fn learn_fingerprint(&self) -> Result<(), LogError> {
        let segments = self.segments();
        let last = segments.iter().rev().find(|segment| segment.base_offset() < self.recovery_point());
        let Some(segment) = last.filter(|segment| segment.size() > 0) else { return Ok(()) };
        match segment.compare_fingerprint(segment.open_log()?.as_ref())? {
            Some(_) => uninterrupted(self.examine(segment, true, &mut ())),
            None => Ok(()),
        }
    }

    /// Finds out whether the stored leader epochs are wrong, since the flushed batch at `offset` contradicts
    /// them.
    pub(crate) fn check_stored_epochs(&self, offset: Offset) -> Result<(), LogError> {
        uninterrupted(self.check_epochs_at(offset))
    }
}

/// Nothing else uses a log that is being opened, so only its disk can fail.
fn uninterrupted(result: Result<(), CleaningError>) -> Result<(), LogError> {
    match result {
        Err(CleaningError::Log(error)) => Err(error),
        _ => Ok(()),
    }
}
