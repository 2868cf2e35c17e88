//! The problems that a check reports, with their location and meaning.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use klamm_record::{BatchError, ControlError};
use klamm_types::{LeaderEpoch, Offset, ProducerId, Timestamp};

use super::InspectError;
use crate::error::StorageError;

/// How bad a [`Problem`] is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// Informational; it may occur in a healthy log.
    Note,
    /// Damage: it never occurs in a healthy log.
    Error,
}

impl Severity {
    /// `note` or `error`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Error => "error",
        }
    }
}

/// One thing found in one place.
#[derive(Debug)]
pub struct Finding {
    /// The file or directory.
    pub path: PathBuf,
    /// The position in the file in bytes, if the problem is at one place.
    pub position: Option<u64>,
    /// The offset concerned, if any.
    pub offset: Option<Offset>,
    pub severity: Severity,
    pub problem: Problem,
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// A file or directory could not be read.
    #[error("cannot be read: {reason}")]
    Unreadable { reason: InspectError },
    /// Bytes are no batch.
    #[error("{bytes} bytes are not a valid batch: {reason}")]
    NoBatch {
        /// Why no batch starts at the first of them.
        reason: BatchError,
        /// How many bytes, up to the next whole batch or the end of the file.
        bytes: u64,
    },
    /// After the recovery point, bytes are not a batch, or a batch has a wrong checksum.
    #[error("{bytes} bytes are a torn write: {reason}")]
    TornWrite {
        /// Why they are not a valid batch.
        reason: BatchError,
        bytes: u64,
    },
    /// A batch's checksum is wrong.
    #[error("{reason}")]
    Checksum {
        /// [`BatchError::Crc`] with both values.
        reason: BatchError,
    },
    /// The records of a batch cannot be read, though its checksum is right.
    #[error("the records are invalid: {reason}")]
    Records { reason: BatchError },
    /// A produced batch like this is recompressed, but one that a mirror has copied or Kafka has written is not.
    #[error(
        "some consumers cannot decompress the batch: it has several gzip members, or an LZ4 block that is empty or ends wrongly"
    )]
    UnreadableCompression,
    /// The records were not looked at.
    #[error("the records take more than {limit} bytes and were not checked")]
    RecordsTooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// The offsets of the records in a batch do not rise.
    #[error("record {record} comes after record {previous}")]
    RecordOffsetOrder {
        /// The offset out of order.
        record: Offset,
        /// The offset before it.
        previous: Offset,
    },
    /// A record of a control batch is not a valid control record.
    #[error("{reason}")]
    Control { reason: ControlError },
    /// The header's max timestamp is not that of the records.
    #[error("the header has max timestamp {field}, the records have {found}")]
    MaxTimestamp {
        /// The field of the header.
        field: Timestamp,
        /// The largest of the records.
        found: Timestamp,
    },
    /// A batch starts below the end of the one before it.
    #[error("the batch starts at offset {base_offset}, but the log has already reached {expected}")]
    OffsetOrder {
        /// Its first offset.
        base_offset: Offset,
        /// The least it may be.
        expected: Offset,
    },
    /// A batch has offsets outside the range given by the names of its segment and the next one.
    #[error("the batch has offsets {first}..={last}, outside of its segment")]
    OutsideSegment { first: Offset, last: Offset },
    /// The leader epoch of a batch is older than that of the one before it.
    #[error("the leader epoch goes back from {previous} to {epoch}")]
    EpochOrder {
        /// The batch's epoch.
        epoch: LeaderEpoch,
        /// The newest before it.
        previous: LeaderEpoch,
    },
    /// `leader-epoch-checkpoint` names another epoch for an offset than the batch there
    /// (`epoch-history-in-order`).
    #[error("the batch has leader epoch {batch}, but leader-epoch-checkpoint says {}", or_none(*.checkpoint))]
    EpochDisagrees { batch: LeaderEpoch, checkpoint: Option<LeaderEpoch> },
    /// `leader-epoch-checkpoint` has an epoch that starts past the end of the log.
    #[error("leader epoch {epoch} starts past the log end {log_end_offset}")]
    EpochPastEnd { epoch: LeaderEpoch, log_end_offset: Offset },
    /// Offsets are missing within a segment.
    #[error("{missing} offsets are missing in {gaps} gaps; the first gap is here")]
    OffsetGaps {
        /// The number of gaps.
        gaps: u64,
        /// How many offsets in all.
        missing: u64,
    },
    /// A segment begins past the end of the one before it.
    #[error("the segment begins {missing} offsets after the end of the one before it")]
    SegmentGap {
        /// The number of missing offsets.
        missing: u64,
    },
    /// A segment is missing or too short, according to the partition's `segment-list`.
    #[error("offsets {start}..{end} are missing: a segment was lost or shortened")]
    OffsetsLost { start: Offset, end: Offset },
    /// A segment begins with a valid batch, but not with the one that was written there, so the file comes
    /// from another log.
    #[error("the segment belongs to another log")]
    ForeignSegment,
    /// `partition.metadata` says that there is a `segment-list`.
    #[error("segment-list is missing")]
    SegmentListLost,
    /// An index file ends within an entry.
    #[error("the file ends within an entry: {bytes} bytes are left over")]
    IndexSize {
        /// Bytes after the last whole entry.
        bytes: u64,
    },
    /// Bytes of an index cannot be an entry.
    #[error("the entry is malformed")]
    IndexEntryInvalid,
    /// An entry does not come after the one before it.
    #[error("the entry does not come after the one before it")]
    IndexOrder,
    /// An index ends in entries of zeros.
    #[error("the last {entries} entries are zeros")]
    IndexUnused { entries: u64 },
    /// An entry of the offset index points to where no batch starts.
    #[error("the entry points to byte {target} of the segment, where no batch starts")]
    OffsetEntryNoBatch {
        /// Where the entry points.
        target: u64,
    },
    /// An entry of the offset index gives the wrong offset for the batch it points to.
    #[error(
        "the entry says that the batch at byte {target} ends at the given offset, but that ends at {found}"
    )]
    OffsetEntryWrong {
        /// Where the entry points.
        target: u64,
        /// The last offset of the batch there.
        found: Offset,
    },
    /// An entry of the time index gives another timestamp than the largest up to its offset.
    #[error("the entry has max timestamp {entry}, but the segment has {found} up to that offset")]
    TimeEntryWrong {
        entry: Timestamp,
        /// The largest of the batches up to the entry's offset.
        found: Timestamp,
    },
    /// An entry of the time index has an offset past the end of its segment.
    #[error("the entry has an offset past the end of the segment")]
    TimeEntryPastEnd,
    /// An entry of the transaction index names an offset at which there is no abort marker of that producer.
    #[error(
        "the entry says that producer {producer_id} aborted at the given offset, but no such marker is there"
    )]
    AbortWithoutMarker { producer_id: ProducerId },
    /// An entry of the transaction index names an offset that is not in the log any more.
    #[error("the marker that the entry names is not there any more")]
    AbortMarkerGone,
    /// An entry of the transaction index gives the wrong start of a transaction.
    #[error("the entry says that the transaction began at offset {entry}, but that was {found}")]
    AbortStartWrong {
        /// The entry's first offset.
        entry: Offset,
        /// The first offset that the producer wrote.
        found: Offset,
    },
    /// An entry of the transaction index gives the wrong last stable offset.
    #[error("the entry says that the last stable offset was {entry} then, but that was {found}")]
    AbortStableOffsetWrong {
        /// The entry's last stable offset.
        entry: Offset,
        /// The first offset that was still open, or the one after the marker.
        found: Offset,
    },
    /// An aborted transaction is missing in the transaction index.
    #[error("the abort marker of producer {producer_id} is missing from the transaction index")]
    AbortNotIndexed { producer_id: ProducerId },
    /// More transactions are open at once than are followed.
    #[error("more than {limit} transactions are open at once; later ones were not checked")]
    TooManyTransactions { limit: usize },
    /// A producer snapshot is of an offset past the end of the log.
    #[error("the snapshot is of an offset past the log end {log_end_offset}")]
    SnapshotPastEnd { log_end_offset: Offset },
    /// A producer snapshot has a batch that is newer than the snapshot.
    #[error("producer {producer_id} has offset {known}, which is later than the snapshot")]
    SnapshotKnowsTooMuch { producer_id: ProducerId, known: Offset },
    /// A segment has no file of its own, only an index.
    #[error("there is no segment file beside the index")]
    IndexAlone,
    /// An index is missing beside a segment that has batches.
    #[error("there is no {suffix} file beside the segment")]
    IndexMissing {
        /// The ending of the file's name.
        suffix: &'static str,
    },
    /// A file that every partition has is missing.
    #[error("there is no {name}")]
    FileMissing { name: &'static str },
    /// A file or directory that was being made, swapped in or removed when the process ended.
    #[error("it was left over when the process ended")]
    Leftover,
    /// The name is not that of a log's file.
    #[error("not the name of a log's file")]
    UnknownFile,
    /// The name is not that of a partition's directory.
    #[error("not the name of a partition's directory")]
    UnknownDirectory,
    /// A checkpoint names a partition that has no directory.
    #[error("{partition} has no directory here")]
    NoSuchPartition { partition: String },
    /// Durable records are missing: the recovery point is after the log end (`offsets-in-order`).
    #[error("the recovery point {recovery_point} lies past the log end {log_end_offset}")]
    RecoveryPointPastEnd { recovery_point: Offset, log_end_offset: Offset },
    /// The directory was closed cleanly, and the log does not end where it did then.
    #[error("the log ends at {log_end_offset}, but was closed at {recovery_point}")]
    NotAsClosed { recovery_point: Offset, log_end_offset: Offset },
    /// The high watermark is after the log end.
    #[error("the high watermark {high_watermark} lies past the log end {log_end_offset}")]
    HighWatermarkPastEnd { high_watermark: Offset, log_end_offset: Offset },
    /// The log start is after the log end (`offsets-in-order`).
    #[error("the log start {log_start_offset} lies past the log end {log_end_offset}")]
    LogStartPastEnd { log_start_offset: Offset, log_end_offset: Offset },
}

fn or_none(epoch: Option<LeaderEpoch>) -> String {
    epoch.map_or_else(|| "none".to_owned(), |epoch| epoch.to_string())
}

const BATCHES_LOST: &str = "these records are lost here: the running broker copies them from another replica";
const INDEX_WRONG: &str = "no record is lost: remove the segment's .index and .timeindex files while the broker is \
                           stopped, and it makes them again; but not in a compacted log, where the batch may be \
                           wrong instead, and the broker repairs either";
const TXN_INDEX_WRONG: &str =
    "readers of committed data may see aborted records: take the partition from another replica";
const CHECK_ORIGIN: &str = "these bytes were written incorrectly or changed later: take the partition from another \
                            replica";
const EPOCHS_WRONG: &str = "a follower may cut its log in the wrong place: remove leader-epoch-checkpoint while the \
                            broker is stopped, and it makes the file again";
const SNAPSHOT_WRONG: &str =
    "a producer's records may be refused as repeated: remove the file while the broker is stopped";

impl Problem {
    /// A stable name in lower case with underscores, for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unreadable { reason: InspectError::Damaged(_) } => "damaged_file",
            Self::Unreadable { .. } => "unreadable",
            Self::NoBatch { .. } => "no_batch",
            Self::TornWrite { .. } => "torn_write",
            Self::Checksum { .. } => "checksum",
            Self::Records { .. } => "records",
            Self::UnreadableCompression => "unreadable_compression",
            Self::RecordsTooLarge { .. } => "records_too_large",
            Self::RecordOffsetOrder { .. } => "record_offset_order",
            Self::Control { .. } => "control_record",
            Self::MaxTimestamp { .. } => "max_timestamp",
            Self::OffsetOrder { .. } => "offset_order",
            Self::OutsideSegment { .. } => "outside_segment",
            Self::EpochOrder { .. } => "epoch_order",
            Self::EpochDisagrees { .. } => "epoch_disagrees",
            Self::EpochPastEnd { .. } => "epoch_past_end",
            Self::OffsetGaps { .. } => "offset_gaps",
            Self::SegmentGap { .. } => "segment_gap",
            Self::OffsetsLost { .. } => "offsets_lost",
            Self::ForeignSegment => "foreign_segment",
            Self::SegmentListLost => "segment_list_lost",
            Self::IndexSize { .. } => "index_size",
            Self::IndexEntryInvalid => "index_entry_invalid",
            Self::IndexOrder => "index_order",
            Self::IndexUnused { .. } => "index_unused",
            Self::OffsetEntryNoBatch { .. } => "offset_entry_no_batch",
            Self::OffsetEntryWrong { .. } => "offset_entry_wrong",
            Self::TimeEntryWrong { .. } => "time_entry_wrong",
            Self::TimeEntryPastEnd => "time_entry_past_end",
            Self::AbortWithoutMarker { .. } => "abort_without_marker",
            Self::AbortMarkerGone => "abort_marker_gone",
            Self::AbortStartWrong { .. } => "abort_start_wrong",
            Self::AbortStableOffsetWrong { .. } => "abort_stable_offset_wrong",
            Self::AbortNotIndexed { .. } => "abort_not_indexed",
            Self::TooManyTransactions { .. } => "too_many_transactions",
            Self::SnapshotPastEnd { .. } => "snapshot_past_end",
            Self::SnapshotKnowsTooMuch { .. } => "snapshot_knows_too_much",
            Self::IndexAlone => "index_alone",
            Self::IndexMissing { .. } => "index_missing",
            Self::FileMissing { .. } => "file_missing",
            Self::Leftover => "leftover",
            Self::UnknownFile => "unknown_file",
            Self::UnknownDirectory => "unknown_directory",
            Self::NoSuchPartition { .. } => "no_such_partition",
            Self::RecoveryPointPastEnd { .. } => "recovery_point_past_end",
            Self::NotAsClosed { .. } => "not_as_closed",
            Self::HighWatermarkPastEnd { .. } => "high_watermark_past_end",
            Self::LogStartPastEnd { .. } => "log_start_past_end",
        }
    }

    /// What the problem means, and what to do about it.
    pub fn meaning(&self) -> &'static str {
        match self {
            Self::Unreadable { reason: InspectError::Damaged(_) } => {
                "recovery does without it if it can, and refuses to open the log if not"
            }
            Self::Unreadable { .. } => "look at the disk and at the file's permissions",
            Self::TornWrite { .. } => {
                "it lies past the recovery point: recovery cuts the log off here at the next start"
            }
            Self::NoBatch { .. }
            | Self::Checksum { .. }
            | Self::OffsetsLost { .. }
            | Self::ForeignSegment => BATCHES_LOST,
            Self::SegmentListLost => {
                "other files may be lost with it: the broker reads the whole log at its start"
            }
            Self::Records { .. }
            | Self::RecordOffsetOrder { .. }
            | Self::Control { .. }
            | Self::OffsetOrder { .. }
            | Self::OutsideSegment { .. }
            | Self::EpochOrder { .. } => CHECK_ORIGIN,
            Self::UnreadableCompression => {
                "it is stored as its producer wrote it; read it with `klamm topic consume`, and move stuck groups past it"
            }
            Self::RecordsTooLarge { .. } | Self::TooManyTransactions { .. } => "the rest has been checked",
            Self::MaxTimestamp { .. } => "a look-up by time may miss the record, or stop before it",
            Self::EpochDisagrees { .. } => EPOCHS_WRONG,
            Self::EpochPastEnd { .. } => "the broker drops the entry at the next start",
            Self::OffsetGaps { .. } | Self::SegmentGap { .. } => {
                "compaction leaves gaps; a log that is not compacted has none"
            }
            Self::IndexUnused { .. } => "the broker stopped before it trimmed the file; recovery does that",
            Self::IndexSize { .. }
            | Self::IndexEntryInvalid
            | Self::IndexOrder
            | Self::OffsetEntryNoBatch { .. }
            | Self::OffsetEntryWrong { .. }
            | Self::TimeEntryWrong { .. }
            | Self::TimeEntryPastEnd => INDEX_WRONG,
            Self::AbortMarkerGone => "compaction has removed it, or corruption hides it",
            Self::AbortWithoutMarker { .. }
            | Self::AbortStartWrong { .. }
            | Self::AbortStableOffsetWrong { .. }
            | Self::AbortNotIndexed { .. } => TXN_INDEX_WRONG,
            Self::SnapshotKnowsTooMuch { .. } => SNAPSHOT_WRONG,
            Self::SnapshotPastEnd { .. } | Self::IndexAlone => "recovery removes it at the next start",
            Self::IndexMissing { .. } | Self::FileMissing { .. } => {
                "nothing is lost: the broker makes it again"
            }
            Self::Leftover => "recovery completes or removes it at the next start",
            Self::UnknownFile | Self::UnknownDirectory => "it is not looked at",
            Self::NoSuchPartition { .. } => "the partition was deleted or moved; the entry is removed later",
            Self::RecoveryPointPastEnd { .. } => {
                "records that had been durable are gone: take them from another replica"
            }
            Self::NotAsClosed { .. } => {
                "something has written since, or offsets in the log or the checkpoint are corrupt"
            }
            Self::HighWatermarkPastEnd { .. } => {
                "committed records are not here: take them from another replica"
            }
            Self::LogStartPastEnd { .. } => "the log is treated as empty",
        }
    }
}

/// The result of [`verify`](super::verify()).
#[derive(Debug, Default)]
pub struct VerifyReport {
    /// Partition directories looked at.
    pub partitions: u64,
    /// Segment files walked.
    pub segments: u64,
    /// Complete batches in them.
    pub batches: u64,
    /// Records that could be decoded.
    pub records: u64,
    /// Bytes of all segment files.
    pub bytes: u64,
    /// The total number of errors, including those not listed.
    pub errors: u64,
    /// The total number of notes, including those not listed.
    pub notes: u64,
    /// The problems, in the order of the walk: at most [`PER_FILE_MAX`](Self::PER_FILE_MAX) per file and
    /// [`FINDINGS_MAX`](Self::FINDINGS_MAX) in all.
    pub findings: Vec<Finding>,
    /// How many problems are not listed.
    pub unlisted: u64,
    listed: BTreeMap<PathBuf, usize>,
}

impl VerifyReport {
    /// The most findings listed for one file.
    pub const PER_FILE_MAX: usize = 100;
    /// The most findings listed.
    pub const FINDINGS_MAX: usize = 10_000;

    /// Whether there is no damage. There may be notes.
    pub fn is_sound(&self) -> bool {
        self.errors == 0
    }

    pub(super) fn add(&mut self, finding: Finding) {
        match finding.severity {
            Severity::Error => self.errors += 1,
            Severity::Note => self.notes += 1,
        }
        let listed = self.listed.get(&finding.path).copied().unwrap_or(0);
        if listed >= Self::PER_FILE_MAX || self.findings.len() >= Self::FINDINGS_MAX {
            self.unlisted += 1;
            return;
        }
        self.listed.insert(finding.path.clone(), listed + 1);
        self.findings.push(finding);
    }

    pub(super) fn error(&mut self, place: Place<'_>, problem: Problem) {
        self.add(place.finding(Severity::Error, problem));
    }

    pub(super) fn note(&mut self, place: Place<'_>, problem: Problem) {
        self.add(place.finding(Severity::Note, problem));
    }

    /// Damage if `is_error`, otherwise a note.
    pub(super) fn graded(&mut self, is_error: bool, place: Place<'_>, problem: Problem) {
        let severity = if is_error { Severity::Error } else { Severity::Note };
        self.add(place.finding(severity, problem));
    }

    /// Reports that a file could not be read. Missing files are reported by the caller.
    pub(super) fn unreadable(&mut self, path: &Path, reason: impl Into<InspectError>) {
        self.error(Place::of(path), Problem::Unreadable { reason: reason.into() });
    }

    /// Reports a small file that does not read: damage if `is_error`, or if the disk is to blame.
    pub(super) fn unread(&mut self, is_error: bool, path: &Path, reason: InspectError) {
        let is_error = is_error || !matches!(reason, InspectError::Damaged(_));
        self.graded(is_error, Place::of(path), Problem::Unreadable { reason });
    }

    /// Reports a disk error, if `result` is one.
    pub(super) fn watch<T>(&mut self, path: &Path, result: Result<T, StorageError>) -> Option<T> {
        result.map_err(|error| self.unreadable(path, error)).ok()
    }
}

/// The location of a finding.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place<'a> {
    path: &'a Path,
    position: Option<u64>,
    offset: Option<Offset>,
}

impl<'a> Place<'a> {
    pub(super) fn of(path: &'a Path) -> Self {
        Self { path, position: None, offset: None }
    }

    pub(super) fn at(self, position: u64) -> Self {
        Self { position: Some(position), ..self }
    }

    pub(super) fn offset(self, offset: Offset) -> Self {
        Self { offset: Some(offset), ..self }
    }

    fn finding(self, severity: Severity, problem: Problem) -> Finding {
        let Self { path, position, offset } = self;
        Finding { path: path.to_owned(), position, offset, severity, problem }
    }
}
