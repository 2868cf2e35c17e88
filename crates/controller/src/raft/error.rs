//! Errors of the log store.

use std::io;
use std::path::PathBuf;

use klamm_log::{AppendError, DamagedRange, DirOffline, LogError, ReadError, StorageError};
use klamm_record::{BatchError, BuildError, ControlError};
use klamm_types::Offset;

/// Why bytes are not the expected envelope.
#[derive(Debug, thiserror::Error)]
pub enum EnvelopeError {
    #[error("{len} bytes are left of an envelope of {needed}")]
    Truncated {
        len: usize,
        /// The size of the envelope, or of its header if even that is incomplete.
        needed: usize,
    },
    #[error("magic is {found:02x?}, not that of a quorum envelope")]
    Magic { found: [u8; 4] },
    /// This binary does not support the version of the envelope.
    #[error("envelope version {version} is not known")]
    EnvelopeVersion { version: u8 },
    /// The length is larger than any valid payload.
    #[error("payload of {len} bytes, at most {max} are allowed")]
    Length {
        /// The length in the header, in bytes.
        len: u64,
        /// The limit in bytes.
        max: u64,
    },
    #[error("CRC-32C is {found:08x}, computed {computed:08x}")]
    Crc {
        /// The checksum in the header.
        found: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// The envelope has another type of record than expected.
    #[error("record type is {found}, expected {expected}")]
    RecordType { found: u16, expected: u16 },
    /// This binary does not support the schema version of the payload.
    #[error("schema version {version} of record type {record_type} is not known")]
    SchemaVersion { record_type: u16, version: u16 },
    /// The payload is invalid for its type and version.
    #[error("payload of record type {record_type} does not decode: {source}")]
    Payload { record_type: u16, source: bincode::Error },
    #[error("{len} bytes follow the last envelope")]
    Trailing { len: usize },
}

/// Why an entry cannot be encoded as a batch, or a batch decoded as an entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// The index exceeds the range of offsets.
    #[error("index {index} is larger than 2^63 - 2")]
    Index { index: u64 },
    /// The term exceeds the range of leader epochs.
    #[error("term {term} is larger than 2^31 - 1")]
    Term { term: u64 },
    /// The offset or epoch of the batch is invalid for an entry.
    #[error("a batch with offset {base_offset}, epoch {epoch} and {records} records is not a valid entry")]
    Header { base_offset: i64, epoch: i32, records: i32 },
    /// The entry exceeds [`ENTRY_BYTES_MAX`](super::ENTRY_BYTES_MAX).
    #[error("an entry has {len} bytes, more than {max}")]
    TooLarge { len: usize, max: usize },
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The record of a control batch is not a control record.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The type of the control batch is unknown in this log.
    #[error("control record type {control_type} is unknown in a metadata log")]
    ControlType { control_type: i16 },
    #[error("the record has no value")]
    NoValue,
    /// The voters' envelope cannot be read.
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    /// A voter has no address.
    #[error("inconsistent quorum membership: {reason}")]
    Membership {
        /// The error of openraft.
        reason: String,
    },
}

/// Why the store could not be opened, or a call failed. Unless the store merely rejected the call, the node
/// must stop: it is unknown what the disk has after the last acknowledged entry.
#[derive(Debug, thiserror::Error)]
pub enum LogStoreError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Offline(#[from] DirOffline),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("{path} is locked: another process runs on this metadata log")]
    Locked { path: PathBuf },
    /// The file with the vote is damaged. Without its vote a node might vote twice in a term, so it must not
    /// start. It can rejoin the quorum with an empty directory.
    #[error("{path} is corrupt: {source}")]
    State { path: PathBuf, source: EnvelopeError },
    /// There are entries but no file with the vote; see [`State`](Self::State).
    #[error("{path} is missing, although the metadata log has segments")]
    StateMissing { path: PathBuf },
    /// Entries that had been flushed are damaged.
    #[error("the metadata log is corrupt at offsets {}", ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))]
    Damaged { ranges: Vec<DamagedRange> },
    /// The log does not start after the last purged entry.
    #[error("the metadata log starts at {log_start_offset}, but what precedes {expected} was purged")]
    StartMismatch { log_start_offset: Offset, expected: Offset },
    /// Flushed and committed entries are missing: recovery mistook damage for a torn write.
    #[error("entry {committed} was committed and flushed, but the metadata log ends at {log_end_offset}")]
    CommittedLost {
        /// The index of the last committed entry according to the state file.
        committed: u64,
        log_end_offset: Offset,
    },
    #[error("entry {index} does not follow {expected}: the log would have a hole")]
    Hole { index: u64, expected: u64 },
    #[error("entry {index} is not in the log")]
    NotHeld { index: u64 },
    /// The log contains an invalid entry.
    #[error("entry {index}: {source}")]
    Entry { index: u64, source: EntryError },
    /// A truncation would remove committed entries.
    #[error("truncation after {keep_end} would remove committed entry {committed}")]
    TruncatesCommitted {
        /// The exclusive end of the entries that the truncation keeps.
        keep_end: u64,
        /// The index of the last entry known to be committed.
        committed: u64,
    },
    /// The new vote has an older term than the saved one.
    #[error("cannot vote in term {term}: already voted in term {saved}")]
    VoteWentBack { term: u64, saved: u64 },
    /// A second vote in the same term is for another node, which has no quorum of votes yet.
    #[error("cannot vote for node {node_id} in term {term}: already voted for node {saved_for}")]
    VotedTwice {
        term: u64,
        /// The node in the new vote.
        node_id: u64,
        /// The node in the saved vote.
        saved_for: u64,
    },
    /// The thread that writes to disk has ended.
    #[error("the log store has stopped")]
    Stopped,
    /// The thread could not be created.
    #[error("cannot start the log store's thread: {0}")]
    Thread(#[source] io::Error),
}

impl From<LogStoreError> for io::Error {
    fn from(error: LogStoreError) -> Self {
        Self::other(error)
    }
}
