//! Checks one partition's directory for `log verify`: which files there are, and whether they agree.
//!
//! Two kinds of file are not Kafka's. `segment-list` names the segments that the log must have, and a
//! `.local-start` file says that the segments below its offset were trimmed.
//!
//! `Settled` says which part of the log must be intact: a problem there is an error, and elsewhere only a
//! note, since a crash may have caused it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use klamm_types::{LeaderEpochCache, Offset, PartitionId};

use super::InspectError;
use super::finding::{Place, Problem, VerifyReport};
use super::kind::ContentKind;
use super::log_state::LogState;
use super::segment_check::{self, SegmentToCheck};
use super::settled::Settled;
use super::state::{StateFile, read_state};
use crate::damage::SegmentFiles;
use crate::damage::segment_list::{SEGMENT_LIST_FILE, SealedSegment, SegmentList};
use crate::disk::checkpoint::{self, LEADER_EPOCH_FILE, PARTITION_METADATA_FILE, expects_segment_list};
use crate::disk::fs::{DirEntry, LogFs, OpenMode};
use crate::disk::names::{FileKind, segment_file_name};
use crate::error::{Describe as _, LogError};
use crate::segment::fingerprint::Fingerprint;
use crate::tiered::local_start::LocalStart;

/// Files that Kafka keeps in the directory of its metadata log, in formats of its own.
const FOREIGN_FILES: [&str; 1] = ["quorum-state"];
/// Endings of files that recovery removes or puts in place.
const PASSING_SUFFIXES: [&str; 4] = [".deleted", ".cleaned", ".swap", ".tmp"];
/// A missing index is reported only for segments of at least this size; smaller ones need none.
const INDEX_EXPECTED_BYTES: u64 = 1 << 20;

/// The offsets of a partition in the checkpoints of its log directory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checkpointed {
    pub(super) recovery_point: Option<Offset>,
    pub(super) high_watermark: Option<Offset>,
    pub(super) log_start_offset: Option<Offset>,
    /// The fingerprint of the partition's last segment, packed into an offset. It identifies the segment's
    /// first batch, and so reveals a file of another log.
    pub(super) fingerprint: Option<Offset>,
    pub(super) flushed_end: Option<Offset>,
    /// The directory was closed cleanly.
    pub(super) clean_shutdown: bool,
    /// The directory keeps recovery points: a partition without one has no offset that is known to be
    /// durable.
    pub(super) keeps_recovery_points: bool,
}

impl Checkpointed {
    fn settled(&self) -> Settled {
        match self.recovery_point {
            _ if self.clean_shutdown => Settled::All,
            Some(recovery_point) => Settled::Below(recovery_point),
            None if self.keeps_recovery_points => Settled::Below(Offset::ZERO),
            None => Settled::All,
        }
    }
}

/// The files of a partition, by what they are.
#[derive(Debug, Default)]
struct Files {
    segments: BTreeMap<Offset, BTreeSet<FileKind>>,
    lengths: BTreeMap<Offset, u64>,
    snapshots: Vec<Offset>,
    /// The offset and the length of each `.local-start` file.
    local_starts: BTreeMap<Offset, u64>,
    metadata_snapshots: Vec<String>,
    names: BTreeSet<String>,
}

/// Checks the partition in `dir`.
pub(super) fn check(fs: &dyn LogFs, dir: &Path, checkpointed: &Checkpointed, report: &mut VerifyReport) {
    let Some(entries) = report.watch(dir, fs.list(dir).describe("list", dir)) else { return };
    report.partitions += 1;
    let files = classify(dir, &entries, report);
    let settled = checkpointed.settled();
    let epochs = read_epochs(fs, dir, (&files, settled), report);
    read_topic_id(fs, dir, (&files, settled), report);
    let segments = segments_to_check(dir, &files, report);
    let first = segments.first().map_or(Offset::ZERO, |first| first.base_offset);
    let mut state = LogState::new(settled, epochs, first);
    state.flushed_end = checkpointed.flushed_end.min(checkpointed.high_watermark).unwrap_or(Offset::ZERO);
    if checkpointed.clean_shutdown {
        state.epochs_from = checkpointed.log_start_offset.unwrap_or(Offset::ZERO);
    }
    let mut list = report.segment_list(fs, dir);
    let foreign = foreign_segments(fs, dir, &files, checkpointed, &mut list);
    let expected = ExpectedSegments { list: list.as_ref(), lengths: &files.lengths };
    let trimmed_end = trimmed_end(fs, dir, &files, list.as_ref(), report);
    let log_start = checkpointed.log_start_offset.unwrap_or(Offset::ZERO).max(trimmed_end);
    let mut reached = Offset::ZERO;
    for segment in &segments {
        expected.check_gap(dir, reached.max(log_start)..segment.base_offset, report);
        if foreign.contains(&segment.base_offset) {
            report.error(Place::of(&segment.path), Problem::ForeignSegment);
        }
        segment_check::check(fs, segment, &mut state, report);
        reached = state.expected;
    }
    let log_end_offset = state.expected;
    let listed_end = list.as_ref().map_or(Offset::ZERO, SegmentList::flushed_end);
    expected.check_gap(dir, log_end_offset.max(log_start)..listed_end.max(state.flushed_end), report);
    check_epochs_end(dir, &state, log_end_offset, report);
    for offset in &files.snapshots {
        let path = dir.join(segment_file_name(*offset, FileKind::Snapshot));
        check_snapshot(fs, &path, *offset, state.settled.of_unsynced(), report);
        if *offset > log_end_offset {
            let place = Place::of(&path).offset(*offset);
            report.note(place, Problem::SnapshotPastEnd { log_end_offset });
        }
    }
    for name in &files.metadata_snapshots {
        check_metadata_snapshot(fs, &dir.join(name), report);
    }
    check_offsets(dir, checkpointed, log_end_offset, report);
}

/// The end of the segments that were left to the object store. Reports damaged `.local-start` files.
fn trimmed_end(
    fs: &dyn LogFs,
    dir: &Path,
    files: &Files,
    list: Option<&SegmentList>,
    report: &mut VerifyReport,
) -> Offset {
    for (offset, len) in &files.local_starts {
        let path = dir.join(LocalStart::file_name(*offset));
        // An empty file is no damage: a trim on a full disk leaves one.
        if *len > 0 && matches!(report.watch(&path, LocalStart::read(fs, dir, *offset)), Some(None)) {
            let reason = "its checksum or its offset is wrong".to_owned();
            report.unreadable(&path, InspectError::Damaged(LogError::Damaged { path: path.clone(), reason }));
        }
    }
    let named = files.local_starts.keys().copied();
    named.chain(list.map(|list| list.trimmed_end)).max().unwrap_or(Offset::ZERO)
}

/// The segments that a partition should have, and the lengths of those that it has.
struct ExpectedSegments<'a> {
    /// The partition's `segment-list`; `None` if it is lost.
    list: Option<&'a SegmentList>,
    lengths: &'a BTreeMap<Offset, u64>,
}

impl ExpectedSegments<'_> {
    /// Reports `gap`, which no segment has, if a listed segment there is missing or has another size, or if
    /// the broker has found damage there. Other gaps are those of Kafka's compaction, unless the list is
    /// lost.
    fn check_gap(&self, dir: &Path, gap: Range<Offset>, report: &mut VerifyReport) {
        let Some(list) = self.list else {
            if !gap.is_empty() {
                let problem = Problem::OffsetsLost { start: gap.start, end: gap.end };
                report.error(Place::of(dir).offset(gap.start), problem);
            }
            return;
        };
        let differs = |listed: &&SealedSegment| self.lengths.get(&listed.base_offset) != Some(&listed.size);
        let changed = list.sealed.iter().filter(differs).map(|listed| listed.base_offset..listed.end);
        let known = list.damage.iter().map(|range| range.start..range.end);
        let mut lost = changed.chain(known).map(|range| range.start.max(gap.start)..range.end.min(gap.end));
        if let Some(Range { start, .. }) = lost.find(|range| !range.is_empty()) {
            report.error(Place::of(dir).offset(start), Problem::OffsetsLost { start, end: gap.end });
        }
    }
}

/// The segments of other logs. Removes `list` if it is of another log too. Other checks report files that
/// cannot be read.
fn foreign_segments(
    fs: &dyn LogFs,
    dir: &Path,
    files: &Files,
    checkpointed: &Checkpointed,
    list: &mut Option<SegmentList>,
) -> BTreeSet<Offset> {
    let index = dir.file_name().and_then(|name| name.to_str()?.rsplit_once('-')?.1.parse().ok());
    let segments = SegmentFiles {
        fs,
        dir,
        topic_id: checkpoint::read_topic_id(fs, &dir.join(PARTITION_METADATA_FILE)).unwrap_or_default(),
        partition: index.map(PartitionId),
        lengths: &files.lengths,
        recovery_point: checkpointed.recovery_point.unwrap_or(Offset::ZERO),
        checkpoint: checkpointed.fingerprint,
        was_closed: checkpointed.clean_shutdown
            && checkpointed.recovery_point.is_some()
            && checkpointed.high_watermark <= checkpointed.recovery_point,
    };
    let mut foreign = segments.find_foreign(list).unwrap_or_default();
    for (base, listed) in list.iter().flat_map(|list| &list.fingerprints) {
        let file = fs.open(&dir.join(segment_file_name(*base, FileKind::Log)), OpenMode::Read);
        let found = file.and_then(|file| Fingerprint::read(file.as_ref(), file.len()?, None));
        if found.is_ok_and(|found| found.is_some_and(|found| found.contradicts(*listed))) {
            foreign.insert(*base);
        }
    }
    foreign
}

fn classify(dir: &Path, entries: &[DirEntry], report: &mut VerifyReport) -> Files {
    let mut files = Files::default();
    for entry in entries {
        let path = dir.join(&entry.name);
        let name = entry.name.as_str();
        if entry.stat.is_dir {
            report.note(Place::of(&path), Problem::UnknownDirectory);
        } else if PASSING_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
            report.note(Place::of(&path), Problem::Leftover);
        } else if let Some((offset, kind)) = FileKind::parse_name(name) {
            if kind == FileKind::Snapshot {
                files.snapshots.push(offset);
            } else {
                files.segments.entry(offset).or_default().insert(kind);
            }
            if kind == FileKind::Log {
                files.lengths.insert(offset, entry.stat.len);
            }
        } else if let Some(offset) = LocalStart::parse_name(name) {
            files.local_starts.insert(offset, entry.stat.len);
        } else if ContentKind::of_name(name) == Some(ContentKind::MetadataSnapshot) {
            files.metadata_snapshots.push(name.to_owned());
        } else if ContentKind::of_name(name).is_none()
            && !FOREIGN_FILES.contains(&name)
            && name != SEGMENT_LIST_FILE
        {
            report.note(Place::of(&path), Problem::UnknownFile);
        }
        files.names.insert(name.to_owned());
    }
    files
}

fn segments_to_check(dir: &Path, files: &Files, report: &mut VerifyReport) -> Vec<SegmentToCheck> {
    let mut segments: Vec<SegmentToCheck> = Vec::new();
    for (base_offset, kinds) in &files.segments {
        let path = |kind| dir.join(segment_file_name(*base_offset, kind));
        if !kinds.contains(&FileKind::Log) {
            for kind in kinds {
                report.note(Place::of(&path(*kind)), Problem::IndexAlone);
            }
            continue;
        }
        let is_large = files.lengths.get(base_offset).is_some_and(|len| *len >= INDEX_EXPECTED_BYTES);
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            if is_large && !kinds.contains(&kind) {
                let place = path(FileKind::Log);
                report.note(Place::of(&place), Problem::IndexMissing { suffix: kind.suffix() });
            }
        }
        if let Some(previous) = segments.last_mut() {
            previous.next_base = Some(*base_offset);
        }
        let index = |kind| kinds.contains(&kind).then(|| path(kind));
        segments.push(SegmentToCheck {
            path: path(FileKind::Log),
            base_offset: *base_offset,
            next_base: None,
            indexes: [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TxnIndex].map(index),
        });
    }
    segments
}

fn read_epochs(
    fs: &dyn LogFs,
    dir: &Path,
    (files, settled): (&Files, Settled),
    report: &mut VerifyReport,
) -> Option<LeaderEpochCache> {
    let path = dir.join(LEADER_EPOCH_FILE);
    if !files.names.contains(LEADER_EPOCH_FILE) {
        if files.lengths.values().any(|len| *len > 0) {
            report.note(Place::of(dir), Problem::FileMissing { name: LEADER_EPOCH_FILE });
        }
        return None;
    }
    match read_state(fs, &path) {
        Ok(StateFile::LeaderEpochs(epochs)) => Some(epochs),
        Ok(_) => None,
        Err(error) => {
            // Recovery makes it again from the batches, if a crash has torn it.
            report.unread(settled == Settled::All, &path, error);
            None
        }
    }
}

fn read_topic_id(fs: &dyn LogFs, dir: &Path, (files, settled): (&Files, Settled), report: &mut VerifyReport) {
    let path = dir.join(PARTITION_METADATA_FILE);
    if !files.names.contains(PARTITION_METADATA_FILE) {
        report.note(Place::of(dir), Problem::FileMissing { name: PARTITION_METADATA_FILE });
    } else if let Err(error) = read_state(fs, &path) {
        // This file is synced with the first flush of the log.
        report.unread(settled.covers(Offset::ZERO), &path, error);
    }
}

fn check_epochs_end(dir: &Path, state: &LogState, log_end_offset: Offset, report: &mut VerifyReport) {
    let past_end = |epochs: &LeaderEpochCache| {
        epochs.entries().iter().find(|entry| entry.start_offset > log_end_offset).copied()
    };
    if let Some(entry) = state.epochs.as_ref().and_then(past_end) {
        let path = dir.join(LEADER_EPOCH_FILE);
        let problem = Problem::EpochPastEnd { epoch: entry.epoch, log_end_offset };
        report.note(Place::of(&path).offset(entry.start_offset), problem);
    }
}

fn check_snapshot(fs: &dyn LogFs, path: &Path, offset: Offset, settled: Settled, report: &mut VerifyReport) {
    let place = Place::of(path).offset(offset);
    let producers = match read_state(fs, path) {
        Ok(StateFile::Producers(producers)) => producers,
        Ok(_) => return,
        // Snapshots are not synced: if one is damaged, recovery uses an older one.
        Err(error) => return report.unread(settled.covers(offset), path, error),
    };
    for (producer_id, entry) in producers {
        let newest = entry.batches().last().map(|batch| batch.last_offset);
        let known = newest.into_iter().chain(entry.txn_first_offset).max();
        if let Some(known) = known.filter(|known| *known >= offset) {
            report.error(place, Problem::SnapshotKnowsTooMuch { producer_id, known });
        }
    }
}

/// A snapshot of Kafka's metadata log is a separate file of batches.
fn check_metadata_snapshot(fs: &dyn LogFs, path: &Path, report: &mut VerifyReport) {
    let snapshot = SegmentToCheck {
        path: path.to_owned(),
        base_offset: Offset::ZERO,
        next_base: None,
        indexes: [None, None, None],
    };
    let mut state = LogState::new(Settled::All, None, Offset::ZERO);
    segment_check::check(fs, &snapshot, &mut state, report);
}

fn check_offsets(dir: &Path, checkpointed: &Checkpointed, log_end_offset: Offset, report: &mut VerifyReport) {
    let place = Place::of(dir).offset(log_end_offset);
    let past_end = |offset: &Offset| *offset > log_end_offset;
    if let Some(recovery_point) = checkpointed.recovery_point.filter(past_end) {
        report.error(place, Problem::RecoveryPointPastEnd { recovery_point, log_end_offset });
    }
    let before_end = |offset: &Offset| *offset < log_end_offset && checkpointed.clean_shutdown;
    if let Some(recovery_point) = checkpointed.recovery_point.filter(before_end) {
        report.error(place, Problem::NotAsClosed { recovery_point, log_end_offset });
    }
    if let Some(high_watermark) = checkpointed.high_watermark.filter(past_end) {
        let problem = Problem::HighWatermarkPastEnd { high_watermark, log_end_offset };
        report.graded(checkpointed.clean_shutdown, place, problem);
    }
    if let Some(log_start_offset) = checkpointed.log_start_offset.filter(past_end) {
        report.error(place, Problem::LogStartPastEnd { log_start_offset, log_end_offset });
    }
}

impl VerifyReport {
    /// The segment list of the partition in `dir`; `None` if it is lost, and empty if the partition keeps
    /// none.
    fn segment_list(&mut self, fs: &dyn LogFs, dir: &Path) -> Option<SegmentList> {
        // An unreadable file is reported with the topic's id.
        let is_expected = expects_segment_list(fs, &dir.join(PARTITION_METADATA_FILE)).unwrap_or(false);
        match SegmentList::read(fs, dir) {
            Ok(Some(list)) => return Some(list),
            Ok(None) if is_expected => self.error(Place::of(dir), Problem::SegmentListLost),
            Ok(None) => {}
            Err(error) => self.unreadable(&dir.join(SEGMENT_LIST_FILE), error),
        }
        (!is_expected).then(SegmentList::default)
    }

    /// Reads a small file of a log directory. Reports it if it is invalid.
    pub(super) fn state(&mut self, fs: &dyn LogFs, path: &Path) -> Option<StateFile> {
        match read_state(fs, path) {
            Ok(state) => Some(state),
            Err(InspectError::Storage(error)) if error.source.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => {
                self.unreadable(path, error);
                None
            }
        }
    }

    /// Checks a `.checkpoint` file of a log directory, which Kafka puts there when it formats it.
    pub(super) fn metadata_snapshot(&mut self, fs: &dyn LogFs, path: &Path) {
        check_metadata_snapshot(fs, path, self);
    }
}
