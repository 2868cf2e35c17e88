//! Segmented storage: the log of a partition, and of the metadata quorum.
//!
//! **For:** storing batches durably and in order, and finding them by offset or time, in Kafka's on-disk
//! formats.
//!
//! **Not for:** deciding which replica leads, what is committed, or which topics exist. Nothing here is
//! asynchronous.
//!
//! **Called by:** the broker (partitions), the controller (the Raft log), the tools. **Calls:**
//! `klamm-types`, `klamm-config`, `klamm-record`, and the disk through [`fs::LogFs`] alone.
//!
//! Start at [`Log`]; its picture names the offsets. [`LogManager`] manages many logs in several directories.
//! The *flush point* of a log is its recovery point as stored on the disk.
//!
//! # Invariants
//! - `offsets-in-order`: log start <= high watermark <= log end; flushed end <= log end; recovery point <=
//!   flushed end.
//! - `epoch-history-in-order`: the leader epochs are strictly increasing, and agree with those of the
//!   batches.
//! - A crash loses nothing below [`LogOffsets::flushed_end_offset`].
//! - A directory with a failed write or sync accepts no more writes.
//! - Damage below the flush point is reported, never truncated. It raises no log start and is not served; see
//!   [`Log::repair`].

pub mod inspect;

mod cleanup;
mod config;
mod damage;
mod disk;
mod error;
mod flush;
mod log;
mod manager;
mod producers;
mod read;
mod recovery;
mod segment;
mod summary;
mod tiered;
mod write;

pub use cleanup::backlog::CleanupBacklog;
pub use cleanup::compaction::{
    Aborted, Candidate, CleanableRange, Cleaner, CleanerSchedule, CleanerStats, CleaningError,
    KeptTombstones, Throttle, Uncleanable,
};
pub use cleanup::expiry::{DeletionTime, LocalRetention, Removal, RemovalReason, SegmentFacts};
pub use config::*;
pub use damage::{
    REMOTE_DAMAGE_FILE, RangeRead, RepairError, RepairSource, Repaired, SCRUB_POSITION_FILE, ScrubPosition,
    StableOffsets,
};
pub use disk::file_cache::FileCache;
pub use disk::log_dir::{
    CLEANED_FILE, FINGERPRINT_FILE, FLUSHED_END_FILE, FailureListener, LOG_START_FILE, LogDir,
    RECOVERY_POINT_FILE,
};
pub use disk::names::{FileKind, segment_file_name};
pub use disk::volume::Volume;
pub use disk::{checkpoint, fs};
pub use error::{AppendError, DirOffline, LogError, ProducerError, ReadError, StorageError};
pub use flush::flusher::{FlushQueue, Flusher};
pub use flush::group_flush::{GroupFlush, LeftOver};
pub use flush::journal::{JOURNAL_FILE, Journal, JournalLimits, JournalReplay, OldFrames};
pub use flush::state::FlushListener;
pub use log::{Log, ProducerLimits};
pub use manager::{Deleted, Revival, TickObserver, TrashedLog};
pub use manager::{
    DirContent, DirStart, HIGH_WATERMARK_FILE, LogManager, LogMove, LogStart, METADATA_DIR, ManagerError,
    ManagerOptions, MoveError, MoveProgress, MoveStep, StartReport, Stray, make_log_dir,
};
pub use producers::{BatchMetadata, ForgottenProducers, ProducerEntry, TransactionGuard};
pub use read::offsets::{DamagedRange, Offsets as LogOffsets};
pub use read::reader::LogReader;
pub use read::{FetchIsolation, LogSlice, ReadOutcome, TimestampedOffset};
pub use recovery::{FlushPoint, OpenOptions, RecoveryReport};
pub use segment::index::{AbortedTxn, OffsetEntry, TimeEntry};
pub use segment::source::SegmentSource;
pub use summary::kept::LogSummary;
pub use tiered::{
    Agreement, CutState, CutStateError, Export, ExportError, Exported, LocalSegment, TakeoverError,
};
pub use write::append::{APPEND_DECOMPRESSED_BYTES_MAX, AppendInfo, AppendOrigin, PreparedAppend};
