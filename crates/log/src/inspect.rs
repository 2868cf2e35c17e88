//! Reads a log's files without opening the log: for tools that show and check them.
//!
//! This module never writes, renames, removes, locks or recovers files. For any content it returns an item, a
//! [`Finding`] or a typed error, and never panics. A segment is read through one buffer. Memory is limited to
//! one batch ([`BATCH_BYTES_MAX`]) with its decompressed records ([`DECOMPRESSED_BYTES_MAX`]), or one
//! producer snapshot ([`STATE_FILE_BYTES_MAX`]).
//!
//! - [`ContentKind`] derives the content of a file from its name;
//! - [`SegmentFile`] walks batches, [`IndexFile`] index entries, [`read_state`] reads the small files;
//! - [`verify`] checks all files of a partition, or of a whole log directory, against each other.
//!
//! The files should not change meanwhile: if a broker writes them, the newest part may look like a torn
//! write.

mod entries;
mod finding;
mod index_check;
mod kind;
mod log_state;
mod ordered;
mod partition;
mod records;
mod segment;
mod segment_check;
mod settled;
mod state;
mod transactions;
mod verify;

pub use entries::{IndexEntryValue, IndexFile, IndexItem};
pub use finding::{Finding, Problem, Severity, VerifyReport};
pub use kind::ContentKind;
pub use segment::{Damage, FoundBatch, SegmentFile, SegmentItem, SegmentWalk};
pub use state::{StateFile, read_state};
pub use verify::verify;

use std::path::PathBuf;

use crate::error::{LogError, StorageError};

/// The size limit in bytes of batches whose records are read. Of larger ones only the checksum is verified.
pub const BATCH_BYTES_MAX: usize = 128 << 20;

/// How many bytes the records of one batch may become when they are decompressed.
pub const DECOMPRESSED_BYTES_MAX: u64 = 128 << 20;

/// The largest of the small files that is read, in bytes: a producer snapshot of some 1.5 million producers.
pub const STATE_FILE_BYTES_MAX: u64 = 256 << 20;

/// Why a file or directory could not be inspected.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The file does not exist or cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The content of a small file is invalid.
    #[error(transparent)]
    Damaged(LogError),
    /// A file was expected, and this is a directory.
    #[error("{path} is a directory")]
    IsDirectory { path: PathBuf },
    /// A directory was expected, and this is a file.
    #[error("{path} is not a directory")]
    NotDirectory { path: PathBuf },
    /// The name is not that of a log's file.
    #[error("{path} does not have the name of a log's file")]
    UnknownKind { path: PathBuf },
    /// The directory has nothing in it.
    #[error("{path} is empty")]
    EmptyDirectory { path: PathBuf },
    /// The directory contains neither the files of a partition nor directories of partitions.
    #[error("{path} contains no log")]
    NoLog { path: PathBuf },
}

impl From<LogError> for InspectError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Storage(error) => Self::Storage(error),
            other => Self::Damaged(other),
        }
    }
}
