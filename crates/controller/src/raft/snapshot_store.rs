//! Stores snapshots of the metadata on disk.
//!
//! ```text
//!   __cluster_metadata-0/00000000000000004711-0000000003.checkpoint     last index, term
//!
//!   header:          the last entry and the voters of the snapshot, in the format of `envelope.rs`
//!   frames:          length u32, CRC-32C u32, one part of the snapshot; the last part is the trailer
//! ```
//! A snapshot is written to a temporary file, synced and renamed, and the directory is synced. Only then are
//! older ones removed. The log before it may have been purged, so the node cannot start if the snapshot is
//! unreadable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use klamm_log::LogDir;
use klamm_log::fs::{LogFile, OpenMode, read_exact_at, read_up_to_at, write_all_at};
use klamm_metadata::{BATCH_BYTES_MAX, MetadataImage, SnapshotError, SnapshotReader, SnapshotWriter};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::entry::MembershipV1;
use super::envelope::{self, Durable};
use super::error::{EntryError, EnvelopeError};
use super::types::{CommittedLeaderId, LogId, Membership, TypeConfig};

/// The file name suffix of a snapshot, as in Kafka.
pub const SNAPSHOT_SUFFIX: &str = ".checkpoint";
/// The suffix of an unfinished snapshot.
const TEMPORARY_SUFFIX: &str = ".checkpoint.tmp";
/// The maximum size of the header in bytes.
const HEADER_BYTES_MAX: usize = (1 << 20) + 17;
/// The size of length and checksum before each part.
const FRAME_HEADER_LEN: u64 = 8;

/// Why a snapshot cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotStoreError {
    #[error("cannot {verb} {path}: {source}")]
    Io { verb: &'static str, path: PathBuf, source: io::Error },
    /// The header is damaged or has a newer version.
    #[error("{path} is corrupt: {source}")]
    Header { path: PathBuf, source: EnvelopeError },
    /// The voters in the header are invalid.
    #[error("{path} is corrupt: {source}")]
    Membership { path: PathBuf, source: EntryError },
    /// A frame is too long or incomplete, or its checksum does not match.
    #[error("{path} is corrupt at byte {position}")]
    Frame {
        path: PathBuf,
        /// The position of the frame.
        position: u64,
    },
    /// The parts do not form a valid image.
    #[error("{path} is invalid: {source}")]
    Parts { path: PathBuf, source: SnapshotError },
    /// The trailer is missing, or the parts are of another offset than the header.
    #[error("{path} is incomplete")]
    Incomplete { path: PathBuf },
}

impl From<SnapshotStoreError> for io::Error {
    fn from(error: SnapshotStoreError) -> Self {
        Self::other(error)
    }
}

/// A snapshot: the image and Raft's metadata about it. Cheap to clone.
pub(crate) type Snapshot = SnapshotOf<TypeConfig, MetadataImage>;

/// The newest snapshot, on disk and in memory.
#[derive(Debug)]
pub(crate) struct SnapshotStore {
    log_dir: Arc<LogDir>,
    directory: PathBuf,
    newest: Mutex<Option<Snapshot>>,
}

impl SnapshotStore {
    /// Opens the store in `directory` of `log_dir`: reads the newest snapshot and removes older and
    /// unfinished ones.
    pub(crate) fn open(log_dir: Arc<LogDir>, directory: PathBuf) -> Result<Self, SnapshotStoreError> {
        let store = Self { log_dir, directory, newest: Mutex::new(None) };
        let names = store.names()?;
        if let Some(name) = names.iter().rfind(|name| name.ends_with(SNAPSHOT_SUFFIX)) {
            let path = store.directory.join(name);
            *store.newest() = Some(store.read(&path)?);
            store.remove_others(&path)?;
        } else {
            store.remove_others(Path::new(""))?;
        }
        Ok(store)
    }

    fn newest(&self) -> parking_lot::MutexGuard<'_, Option<Snapshot>> {
        self.newest.lock()
    }

    /// The newest snapshot.
    pub(crate) fn current(&self) -> Option<Snapshot> {
        self.newest().clone()
    }

    /// Saves `snapshot` durably as the newest one. Does nothing if the current one is at least as new.
    pub(crate) fn save(&self, snapshot: &Snapshot) -> Result<(), SnapshotStoreError> {
        let newer = |known: &Snapshot| known.meta.last_log_id >= snapshot.meta.last_log_id;
        if self.newest().as_ref().is_some_and(newer) {
            return Ok(());
        }
        let path = self.path_of(snapshot.meta.last_log_id);
        self.write(&path, snapshot)?;
        *self.newest() = Some(snapshot.clone());
        self.remove_others(&path)
    }

    fn path_of(&self, last_log_id: Option<LogId>) -> PathBuf {
        let (index, term) = last_log_id.map_or((0, 0), |log_id| (log_id.index, log_id.leader_id.term));
        self.directory.join(format!("{index:020}-{term:010}{SNAPSHOT_SUFFIX}"))
    }

    fn write(&self, path: &Path, snapshot: &Snapshot) -> Result<(), SnapshotStoreError> {
        let fs = self.log_dir.fs();
        let temporary = path.with_extension("checkpoint.tmp");
        let io = |verb: &'static str, path: &Path| {
            let path = path.to_owned();
            move |source| SnapshotStoreError::Io { verb, path, source }
        };
        let file = fs.open(&temporary, OpenMode::Truncate).map_err(io("create", &temporary))?;
        write_parts(file.as_ref(), snapshot).map_err(|error| match error {
            WriteError::Io(source) => io("write", &temporary)(source),
            WriteError::Header(source) => SnapshotStoreError::Header { path: path.to_owned(), source },
        })?;
        file.sync_data().map_err(io("sync", &temporary))?;
        fs.rename(&temporary, path).map_err(io("rename", &temporary))?;
        fs.sync_dir(&self.directory).map_err(io("sync", &self.directory))
    }

    fn read(&self, path: &Path) -> Result<Snapshot, SnapshotStoreError> {
        let io = |source| SnapshotStoreError::Io { verb: "read", path: path.to_owned(), source };
        let file = self.log_dir.fs().open(path, OpenMode::Read).map_err(io)?;
        let len = file.len().map_err(io)?;
        let mut start = vec![0; HEADER_BYTES_MAX.min(usize::try_from(len).unwrap_or(HEADER_BYTES_MAX))];
        let filled = read_up_to_at(file.as_ref(), &mut start, 0).map_err(io)?;
        start.truncate(filled);
        let header = |source| SnapshotStoreError::Header { path: path.to_owned(), source };
        let (stored, rest): (SnapshotHeaderV1, _) = envelope::open(&start).map_err(header)?;
        let position = (start.len() - rest.len()) as u64;
        let meta = stored
            .into_meta()
            .map_err(|source| SnapshotStoreError::Membership { path: path.to_owned(), source })?;
        let image = read_parts(file.as_ref(), path, position, len)?;
        let same = match meta.last_log_id {
            Some(last) => {
                let provenance = image.provenance;
                u64::try_from(provenance.last_offset.0) == Ok(last.index)
                    && u64::try_from(provenance.last_epoch) == Ok(last.leader_id.term)
            }
            None => image.provenance.last_offset.0 < 0,
        };
        if !same {
            return Err(SnapshotStoreError::Incomplete { path: path.to_owned() });
        }
        Ok(Snapshot { meta, snapshot: image })
    }

    fn names(&self) -> Result<Vec<String>, SnapshotStoreError> {
        let listed = self.log_dir.fs().list(&self.directory).map_err(|source| SnapshotStoreError::Io {
            verb: "list",
            path: self.directory.clone(),
            source,
        })?;
        let names = listed.into_iter().map(|entry| entry.name);
        Ok(names.filter(|name| name.ends_with(SNAPSHOT_SUFFIX) || name.ends_with(TEMPORARY_SUFFIX)).collect())
    }

    /// Removes all snapshots except `keep`. If one reappears after a crash, it is older and is removed the
    /// next time.
    fn remove_others(&self, keep: &Path) -> Result<(), SnapshotStoreError> {
        for name in self.names()? {
            let path = self.directory.join(name);
            if path != keep {
                let removed = self.log_dir.fs().remove_file(&path);
                removed.map_err(|source| SnapshotStoreError::Io { verb: "remove", path, source })?;
            }
        }
        Ok(())
    }
}

enum WriteError {
    Io(io::Error),
    Header(EnvelopeError),
}

fn write_parts(file: &dyn LogFile, snapshot: &Snapshot) -> Result<(), WriteError> {
    let mut header = Vec::new();
    envelope::encode(&SnapshotHeaderV1::of(&snapshot.meta), &mut header).map_err(WriteError::Header)?;
    write_all_at(file, &header, 0).map_err(WriteError::Io)?;
    let mut position = header.len() as u64;
    let mut frame = Vec::new();
    for part in SnapshotWriter::new(&snapshot.snapshot).parts() {
        let len =
            u32::try_from(part.len()).map_err(|_| WriteError::Io(io::ErrorKind::FileTooLarge.into()))?;
        frame.clear();
        frame.extend_from_slice(&len.to_be_bytes());
        frame.extend_from_slice(&crc32c::crc32c(&part).to_be_bytes());
        frame.extend_from_slice(&part);
        write_all_at(file, &frame, position).map_err(WriteError::Io)?;
        position += frame.len() as u64;
    }
    Ok(())
}

fn read_parts(
    file: &dyn LogFile,
    path: &Path,
    mut position: u64,
    file_len: u64,
) -> Result<MetadataImage, SnapshotStoreError> {
    let io = |source| SnapshotStoreError::Io { verb: "read", path: path.to_owned(), source };
    let mut reader = SnapshotReader::new();
    while position < file_len {
        let damaged = SnapshotStoreError::Frame { path: path.to_owned(), position };
        if file_len - position < FRAME_HEADER_LEN {
            return Err(damaged);
        }
        let (mut len, mut crc) = ([0; 4], [0; 4]);
        read_exact_at(file, &mut len, position).map_err(io)?;
        read_exact_at(file, &mut crc, position + 4).map_err(io)?;
        position += FRAME_HEADER_LEN;
        let len = u32::from_be_bytes(len) as usize;
        if len > BATCH_BYTES_MAX || len as u64 > file_len - position {
            return Err(damaged);
        }
        let mut part = vec![0; len];
        read_exact_at(file, &mut part, position).map_err(io)?;
        if crc32c::crc32c(&part) != u32::from_be_bytes(crc) {
            return Err(damaged);
        }
        position += len as u64;
        let parts = |source| SnapshotStoreError::Parts { path: path.to_owned(), source };
        if let Some(image) = reader.push(Bytes::from(part)).map_err(parts)? {
            return if position == file_len {
                Ok(image)
            } else {
                Err(SnapshotStoreError::Frame { path: path.to_owned(), position })
            };
        }
    }
    Err(SnapshotStoreError::Incomplete { path: path.to_owned() })
}

/// The header of a snapshot on disk, version 1. Must never change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct SnapshotHeaderV1 {
    /// Term and index of the last entry.
    last_log_id: Option<(u64, u64)>,
    /// Term and index of the entry with the voters.
    membership_log_id: Option<(u64, u64)>,
    membership: MembershipV1,
}

impl Durable for SnapshotHeaderV1 {
    const RECORD_TYPE: u16 = 5;
    const SCHEMA_VERSION: u16 = 1;
}

impl SnapshotHeaderV1 {
    fn of(meta: &SnapshotMetaOf<TypeConfig>) -> Self {
        let pair = |log_id: LogId| (log_id.leader_id.term, log_id.index);
        Self {
            last_log_id: meta.last_log_id.map(pair),
            membership_log_id: meta.last_membership.log_id().map(pair),
            membership: MembershipV1::from(meta.last_membership.membership()),
        }
    }

    fn into_meta(self) -> Result<SnapshotMetaOf<TypeConfig>, EntryError> {
        let log_id = |(term, index)| LogId { leader_id: CommittedLeaderId::new(term), index };
        let membership = Membership::try_from(self.membership)?;
        Ok(SnapshotMetaOf::<TypeConfig> {
            last_log_id: self.last_log_id.map(log_id),
            last_membership: StoredMembershipOf::<TypeConfig>::new(
                self.membership_log_id.map(log_id),
                membership,
            ),
        })
    }
}

#[cfg(test)]
#[path = "snapshot_store_test.rs"]
mod tests;
