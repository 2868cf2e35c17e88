//! Finds the segments that were copied into a partition's directory from another log, so that recovery takes
//! no offsets, epochs or producers from them. It compares the files with the segment list and with the stored
//! fingerprints.
//!
//! An overwritten sealed segment is not looked for here, because its first read recognises it. So an ordinary
//! start reads only one batch header of each log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use klamm_record::HEADER_LEN;
use klamm_types::{Offset, PartitionId, TopicId};

use crate::damage::segment_list::SegmentList;
use crate::disk::checkpoint::{LEADER_EPOCH_FILE, read_epochs};
use crate::disk::fs::{LogFs, OpenMode};
use crate::disk::names::{FileKind, segment_file_name};
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, StorageError};
use crate::segment::fingerprint::Fingerprint;
use crate::segment::scan::BatchScanner;

/// Ends the name of a segment of another log that recovery has put out of the way.
const FOREIGN_SUFFIX: &str = ".foreign";

/// The segments in a partition's directory, and what is stored about them elsewhere.
pub(crate) struct SegmentFiles<'a> {
    pub(crate) fs: &'a dyn LogFs,
    pub(crate) dir: &'a Path,
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) partition: Option<PartitionId>,
    /// The length of each segment, by its base offset.
    pub(crate) lengths: &'a BTreeMap<Offset, u64>,
    pub(crate) recovery_point: Offset,
    /// The log's entry in the checkpoint of fingerprints.
    pub(crate) checkpoint: Option<Offset>,
    /// A clean shutdown has stored the recovery point, and no high watermark past it. So the log ended there.
    pub(crate) was_closed: bool,
}

impl SegmentFiles<'_> {
    /// The base offsets of the segments of other logs. Removes `list` if it is of another log too.
    pub(crate) fn find_foreign(
        &self,
        list: &mut Option<SegmentList>,
    ) -> Result<BTreeSet<Offset>, StorageError> {
        let owner = self.partition.and_then(|partition| SegmentList::owner_of(self.topic_id, partition));
        let mut foreign = match list.take_if(|list| list.owner.zip(owner).is_some_and(|(a, b)| a != b)) {
            Some(theirs) => self.named_by(&theirs)?,
            None => BTreeSet::new(),
        };
        self.find_added(list.as_ref().unwrap_or(&SegmentList::default()), &mut foreign)?;
        let flushed = self.lengths.range(..self.recovery_point).map(|(base, _)| *base);
        if let Some(last) = flushed.rev().find(|base| !foreign.contains(base))
            && self.matches_checkpoint(last)? == Some(false)
        {
            foreign.insert(last);
        }
        // Nothing is stored about segments from the recovery point on, so they cannot be checked. They count as
        // foreign once any file of another log is found, or if the log had no records.
        if !foreign.is_empty() && self.recovery_point > Offset::ZERO
            || self.has_records_although_empty(list.as_ref())?
        {
            let later = self.lengths.range(self.recovery_point..).filter(|(_, length)| **length > 0);
            foreign.extend(later.map(|(base, _)| *base));
        }
        Ok(foreign)
    }

    /// Whether segments with records have appeared in a log that was empty when it was closed, and its other files
    /// do not account for them. So a directory which was restored as a whole is served.
    fn has_records_although_empty(&self, list: Option<&SegmentList>) -> Result<bool, StorageError> {
        let end = self.recovery_point;
        let was_empty =
            end == Offset::ZERO || list.is_some_and(|list| list.start == end && list.sealed.is_empty());
        if !self.was_closed || !was_empty || self.lengths.range(end..).all(|(_, length)| *length == 0) {
            return Ok(false);
        }
        let Ok(epochs) = read_epochs(self.fs, &self.dir.join(LEADER_EPOCH_FILE)) else { return Ok(false) };
        // The first flush of a batch writes its leader epoch.
        if end == Offset::ZERO {
            return Ok(epochs.latest().is_none());
        }
        let Some(length) = self.lengths.get(&end).filter(|length| **length > 0) else { return Ok(true) };
        let path = self.dir.join(segment_file_name(end, FileKind::Log));
        let file = self.fs.open(&path, OpenMode::Read).describe("open", &path)?;
        let first = BatchScanner::new(file.as_ref(), 0, *length, HEADER_LEN).next().ok().flatten();
        Ok(first.is_some_and(|first| epochs.epoch_at(end) != Some(first.header.leader_epoch())))
    }

    /// The segments that were copied together with the list of another log.
    fn named_by(&self, theirs: &SegmentList) -> Result<BTreeSet<Offset>, StorageError> {
        let mut foreign = BTreeSet::new();
        for (base, listed) in &theirs.fingerprints {
            if self.fingerprint(*base, None)? == Some(*listed) {
                foreign.insert(*base);
            }
        }
        let last = theirs.flushed_end();
        if !foreign.is_empty()
            && self.lengths.contains_key(&last)
            && self.matches_checkpoint(last)? != Some(true)
        {
            foreign.insert(last);
        }
        Ok(foreign)
    }

    /// Adds the segments that are not listed, and begin among the offsets of one that the log is known to
    /// have had.
    fn find_added(&self, list: &SegmentList, foreign: &mut BTreeSet<Offset>) -> Result<(), StorageError> {
        let listed: BTreeSet<Offset> =
            list.sealed.iter().flat_map(|one| [one.base_offset, one.end]).collect();
        let bases: Vec<Offset> =
            self.lengths.keys().copied().filter(|base| !foreign.contains(base)).collect();
        let mut taken_until = Offset::ZERO;
        for (at, base) in bases.iter().enumerate() {
            let is_unexpected = |next: &Offset| *next < self.recovery_point && !listed.contains(next);
            if *base < taken_until && !listed.contains(base) {
                foreign.insert(*base);
            } else if bases.get(at + 1).is_some_and(is_unexpected) {
                taken_until = self.known_end(*base, list)?;
            }
        }
        Ok(())
    }

    /// Returns an offset such that no other segment of the log begins between `base` and it.
    fn known_end(&self, base: Offset, list: &SegmentList) -> Result<Offset, StorageError> {
        let Some(sealed) = list.sealed.iter().find(|sealed| sealed.base_offset == base) else {
            return match self.matches_checkpoint(base)? {
                Some(true) => self.end_of_batches(base),
                Some(false) => Ok(Offset(i64::MAX)),
                None => Ok(base),
            };
        };
        let found = self.fingerprint(base, None)?;
        let is_overwritten = found.zip(list.fingerprints.get(&base)).is_some_and(|(a, b)| a.contradicts(*b));
        // Another size alone may be the work of an older version, which does not update the list.
        if !is_overwritten && self.lengths.get(&base) != Some(&sealed.size) {
            return Ok(base);
        }
        // The offsets of a lost segment count as those of the one before it, until an operator puts it back.
        let lost = list.damage.iter().filter(|range| range.end > base).map(|range| range.start);
        Ok(lost.fold(sealed.end, Offset::min))
    }

    /// Whether the segment at `base` has the fingerprint in the checkpoint; `None` if the checkpoint is about
    /// another segment, or the first batch allows no conclusion.
    fn matches_checkpoint(&self, base: Offset) -> Result<Option<bool>, StorageError> {
        let known = self.checkpoint.and_then(|packed| Fingerprint::unpack(packed, base, self.topic_id));
        let Some(known) = known else { return Ok(None) };
        let found = self.fingerprint(base, Some(known))?;
        Ok(found.filter(|found| *found == known || found.contradicts(known)).map(|found| found == known))
    }

    fn fingerprint(
        &self,
        base: Offset,
        known: Option<Fingerprint>,
    ) -> Result<Option<Fingerprint>, StorageError> {
        let Some(length) = self.lengths.get(&base) else { return Ok(None) };
        let path = self.dir.join(segment_file_name(base, FileKind::Log));
        let file = self.fs.open(&path, OpenMode::Read).describe("open", &path)?;
        Fingerprint::read(file.as_ref(), *length, known).describe("read", &path)
    }

    /// Returns how far the batches continue each other from `base` on. No checksum is verified, so the last
    /// batch counts as one record.
    fn end_of_batches(&self, base: Offset) -> Result<Offset, StorageError> {
        let path = self.dir.join(segment_file_name(base, FileKind::Log));
        let file = self.fs.open(&path, OpenMode::Read).describe("open", &path)?;
        let mut batches = BatchScanner::new(file.as_ref(), 0, self.lengths[&base], HEADER_LEN);
        let (mut end, mut expected) = (base, base);
        while let Ok(Some(batch)) = batches.next()
            && batch.header.base_offset() == expected
        {
            (end, expected) = (Offset(expected.0 + 1), batch.header.next_offset());
        }
        Ok(end)
    }
}

/// Renames the log files of these segments. Recovery then finds the log's own ones lost, if they were
/// overwritten.
pub(crate) fn set_aside(dir: &PartitionDir, foreign: &BTreeSet<Offset>) -> Result<(), StorageError> {
    for base in foreign {
        let name = segment_file_name(*base, FileKind::Log);
        let path = dir.file(&name);
        dir.fs().rename(&path, &dir.file(&(name + FOREIGN_SUFFIX))).describe("rename", &path)?;
    }
    dir.sync()
}
