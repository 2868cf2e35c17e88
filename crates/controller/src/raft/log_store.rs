//! The log store for openraft: a `klamm-log` log and a state file.
//!
//! | call | returns when |
//! | --- | --- |
//! | `append` | the entries are in the page cache and readable; its callback is called once they are durable |
//! | `save_vote` | the vote is durable |
//! | `truncate_after`, `purge` | the entries are removed durably |
//! | `save_committed` | at once; written later |

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::{
    DirOffline, FlushPoint, Log, LogConfig, LogDir, OpenOptions, ProducerLimits, RecoveryReport, StorageError,
};
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::election_pause::ElectionPause;
use super::entry::{self, offset_of};
use super::error::LogStoreError;
use super::io_thread::{COMMITTED_LAG_MAX, Command, Done, IoProgress, IoThread, LostRecord, remove_before};
use super::log_reader::LogReader;
use super::shared::{NO_TIME, Shared};
use super::types::{Entry, LogId, TypeConfig, Vote};
use super::vote::{Lost, QuorumState, StateFile};

/// The topic name of the metadata log in Kafka.
const TOPIC: &str = "__cluster_metadata";
/// The name of the lock file in the log directory.
const LOCK_FILE: &str = ".metadata-log.lock";
/// The maximum size in bytes of one append to the log.
const APPEND_BYTES: usize = 64 << 20;

/// The location of the store, and its segment size.
#[derive(Clone, Debug)]
pub struct LogStoreOptions {
    /// The log directory. Opening the store reads its recovery points again, so do that before opening other
    /// logs of the directory.
    pub log_dir: Arc<LogDir>,
    /// `metadata.log.segment.bytes`: the size at which a segment is rolled. Purging removes whole segments.
    pub segment_bytes: u32,
}

impl LogStoreOptions {
    /// The store in `log_dir`, with segments of 64 MiB.
    pub fn new(log_dir: Arc<LogDir>) -> Self {
        Self { log_dir, segment_bytes: 64 << 20 }
    }
}

/// The metadata log of a controller. There is one store per directory, owned by Raft, and any number of
/// [`LogReader`]s.
///
/// Dropping it waits until all pending writes are durable, which takes one sync.
pub struct LogStore {
    shared: Arc<Shared>,
    thread: IoThread,
    /// The result of a cancelled call. The next call waits for it, so that calls stay in order.
    unfinished: Option<oneshot::Receiver<Result<(), LogStoreError>>>,
    /// The committed index when it was last requested to be written.
    requested_committed: u64,
    /// Learns how long each vote took to save.
    pub(crate) election_pause: Arc<ElectionPause>,
}

impl LogStore {
    /// Opens the store, recovering it after a crash, or creates it. On return all its entries are durable.
    ///
    /// # Errors
    /// [`LogStoreError::Locked`], [`State`](LogStoreError::State),
    /// [`StateMissing`](LogStoreError::StateMissing), [`Damaged`](LogStoreError::Damaged),
    /// [`StartMismatch`](LogStoreError::StartMismatch), [`CommittedLost`](LogStoreError::CommittedLost): a
    /// node that has lost what it promised must not start. Also errors of the disk.
    pub fn open(options: LogStoreOptions) -> Result<(Self, RecoveryReport), LogStoreError> {
        let LogStoreOptions { log_dir, segment_bytes } = options;
        let partition = partition();
        let directory = log_dir.path().join(partition.to_string());
        make_directory(&log_dir, &directory)?;
        let lock_path = log_dir.path().join(LOCK_FILE);
        let locked = log_dir.fs().try_lock(&lock_path);
        let lock = locked
            .map_err(|source| storage("lock", &lock_path, source))?
            .ok_or(LogStoreError::Locked { path: lock_path })?;
        let state_file = StateFile::new(Arc::clone(&log_dir), directory.clone());
        let (mut state, log_bytes) = load_state(&log_dir, &directory, &state_file)?;
        let start = start_offset(&state);
        // The log is created before the first vote. If an earlier start cut the log and crashed, the size
        // recorded in the file shows it.
        let has_promised = state.vote.is_some();
        if has_promised && state.opening.map_or(log_bytes.is_none(), |before| log_bytes < Some(before)) {
            state.lost = Lost::Unknown;
        }
        // Opening the log may truncate its end. Record that first: after a crash in between, the log would
        // look as if it had ended there cleanly.
        if has_promised {
            state.opening = Some(log_bytes.unwrap_or(0));
            state_file.write(&state)?;
        }
        let points = log_dir.load_recovery_points()?;
        let flush_point = points.0.get(&partition).copied().unwrap_or(Offset::ZERO);
        let (log, report) = Log::open(OpenOptions {
            log_dir,
            partition,
            topic_id: None,
            config: Arc::new(config(segment_bytes)),
            producers: ProducerLimits { count_max: 1, expiration_ms: 0 },
            flush_point: FlushPoint::Known(flush_point),
            log_start_offset: start,
            high_watermark: start,
            now: NO_TIME,
        })?;
        if !report.damage.is_empty() {
            return Err(LogStoreError::Damaged { ranges: report.damage });
        }
        // It is unknown whether the truncated entries were acknowledged. After an ordinary power cut they
        // were never flushed, so they were not.
        if report.cut_may_have_been_flushed {
            state.lost = Lost::Unknown;
        }
        if has_promised || report.truncated_bytes > 0 {
            state.opening = None;
            state_file.write(&state)?;
        }
        let shared = Arc::new(Shared::new(log, state_file, state));
        // A crash may have interrupted a purge after the file recorded it.
        if shared.log.log_end_offset() < start || state.last_purged.is_some() {
            remove_before(&shared, start)?;
        }
        let log_start_offset = shared.log.log_start_offset();
        if log_start_offset != start {
            return Err(LogStoreError::StartMismatch { log_start_offset, expected: start });
        }
        let log_end_offset = shared.log.log_end_offset();
        if let Some(committed) = state.committed.filter(|c| c.index >= log_end_offset.0.cast_unsigned()) {
            return Err(LogStoreError::CommittedLost { committed: committed.index, log_end_offset });
        }
        let thread = IoThread::start(Arc::clone(&shared), lock, state.committed)?;
        let requested_committed = state.committed.map_or(0, |committed| committed.index);
        Ok((
            Self { shared, thread, unfinished: None, requested_committed, election_pause: Arc::default() },
            report,
        ))
    }

    /// The underlying log, for tools and metrics. Only this store may change it.
    pub fn log(&self) -> &Arc<Log> {
        &self.shared.log
    }

    /// The directory of the log and of the snapshots.
    pub fn directory(&self) -> PathBuf {
        self.shared.log.log_dir().path().join(partition().to_string())
    }

    /// Whether the store has never contained a vote or an entry.
    pub fn is_new(&self) -> bool {
        let state = self.shared.state();
        state.vote.is_none()
            && state.last_purged.is_none()
            && self.shared.log.log_end_offset() == Offset::ZERO
    }

    /// Which acknowledged entries the log may have lost.
    pub(crate) fn lost(&self) -> Lost {
        self.shared.state().lost
    }

    pub(crate) fn io_progress(&self) -> IoProgress {
        self.thread.progress.clone()
    }

    /// A handle to change [`lost`](Self::lost).
    pub(crate) fn lost_record(&self) -> Result<LostRecord, LogStoreError> {
        self.thread.lost_record()
    }

    /// A reader of entries and the vote, which works concurrently with this store.
    pub fn reader(&self) -> LogReader {
        LogReader::new(Arc::clone(&self.shared))
    }

    /// Sends `command` to the thread and waits for the result.
    async fn call(&mut self, command: impl FnOnce(Done) -> Command) -> Result<(), LogStoreError> {
        self.settle().await?;
        let permit = self.thread.reserve().await?;
        let (done, answer) = oneshot::channel();
        permit.send(command(done));
        self.unfinished = Some(answer);
        self.settle().await
    }

    /// Waits for the result of a cancelled call.
    async fn settle(&mut self) -> Result<(), LogStoreError> {
        let Some(answer) = &mut self.unfinished else { return Ok(()) };
        let answer = answer.await;
        self.unfinished = None;
        answer.unwrap_or(Err(LogStoreError::Stopped))
    }

    async fn append_entries(
        &mut self,
        entries: Vec<Entry>,
        flushed: IOFlushed<TypeConfig>,
    ) -> Result<(), LogStoreError> {
        self.settle().await?;
        self.check_consecutive(&entries)?;
        let permit = self.thread.reserve().await?;
        let mut batches = Vec::new();
        for entry in &entries {
            entry::encode(entry, &mut batches)?;
            if batches.len() >= APPEND_BYTES {
                self.write(&batches)?;
                batches.clear();
            }
        }
        if !batches.is_empty() {
            self.write(&batches)?;
        }
        permit.send(Command::Flush(flushed));
        Ok(())
    }

    /// Writes to the page cache. That blocks if the disk hangs, so the other tasks move off this thread
    /// first. They keep the session of the node's broker alive, and demote the hung disk.
    fn write(&self, batches: &[u8]) -> Result<(), LogStoreError> {
        let write = || self.shared.log.append_as_follower(batches, NO_TIME);
        match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(write)?,
            _ => write()?,
        };
        Ok(())
    }

    /// Rejects entries that would leave a gap. Only a log that was always empty may start at any index.
    fn check_consecutive(&self, entries: &[Entry]) -> Result<(), LogStoreError> {
        let log = &self.shared.log;
        let is_new = log.size_bytes() == 0 && self.shared.state().last_purged.is_none();
        let first = entries.first().map(|first| first.log_id.index).filter(|_| is_new);
        let mut expected = first.unwrap_or(log.log_end_offset().0.cast_unsigned());
        for entry in entries {
            let index = entry.log_id.index;
            if index != expected {
                return Err(LogStoreError::Hole { index, expected });
            }
            expected = index.saturating_add(1);
        }
        Ok(())
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        self.settle().await?;
        let _cut = self.shared.cut.read();
        let last_log_id = self.shared.last_log_id()?;
        Ok(LogState { last_purged_log_id: self.shared.state().last_purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = *vote;
        let begin = Instant::now();
        self.call(|done| Command::SaveVote(vote, done)).await?;
        self.election_pause.on_vote_saved(begin.elapsed());
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(committed) = committed else { return Ok(()) };
        if let Some(offset) = offset_of(committed.index) {
            self.shared.log.advance_high_watermark(offset.plus(1));
        }
        self.shared.state().committed = Some(committed);
        if committed.index.saturating_sub(self.requested_committed) >= COMMITTED_LAG_MAX {
            self.requested_committed = committed.index;
            self.thread.request_save_committed();
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.committed()?)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().collect();
        Ok(self.append_entries(entries, callback).await?)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let end = last_log_id.map_or(0, |last| last.index.saturating_add(1));
        Ok(self.call(|done| Command::TruncateFrom(end, done)).await?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        Ok(self.call(|done| Command::Purge(log_id, done)).await?)
    }
}

pub(crate) fn partition() -> TopicPartition {
    TopicPartition::new(TopicName::new(TOPIC).expect("the name is legal"), PartitionId(0))
}

/// The configuration of a log that is never truncated or deleted by itself.
fn config(segment_bytes: u32) -> LogConfig {
    LogConfig {
        segment_bytes,
        segment_ms: i64::MAX,
        retention_ms: None,
        retention_bytes: None,
        file_delete_delay_ms: 0,
        ..LogConfig::default()
    }
}

/// Creates the log's directory and syncs it with its parent, so that everything read there later is durable.
fn make_directory(log_dir: &LogDir, directory: &Path) -> Result<(), LogStoreError> {
    log_dir.check().map_err(|error: DirOffline| LogStoreError::Offline(error))?;
    let fs = log_dir.fs();
    fs.create_dir_all(directory).map_err(|source| storage("create", directory, source))?;
    for synced in [directory, log_dir.path()] {
        fs.sync_dir(synced).map_err(|source| log_dir.fail(storage("sync", synced, source)))?;
    }
    Ok(())
}

/// Returns the state file's content and the size of the log in bytes, `None` if there are no files. For a new
/// log, writes an empty state first.
fn load_state(
    log_dir: &LogDir,
    directory: &Path,
    state_file: &StateFile,
) -> Result<(QuorumState, Option<u64>), LogStoreError> {
    let names = log_dir.fs().list(directory).map_err(|source| storage("list", directory, source))?;
    let mut log_bytes = None;
    for entry in names.iter().filter(|entry| entry.name.ends_with(".log")) {
        let path = directory.join(&entry.name);
        let stat = log_dir.fs().stat(&path).map_err(|source| storage("stat", &path, source))?;
        log_bytes = Some(log_bytes.unwrap_or(0) + stat.map_or(0, |stat| stat.len));
    }
    if let Some(state) = state_file.read()? {
        return Ok((state, log_bytes));
    }
    if log_bytes.is_some() {
        return Err(LogStoreError::StateMissing { path: state_file.path().clone() });
    }
    let state = QuorumState::default();
    state_file.write(&state)?;
    Ok((state, None))
}

/// The first index after the purged entries.
fn start_offset(state: &QuorumState) -> Offset {
    let purged = state.last_purged.and_then(|purged| offset_of(purged.index));
    purged.map_or(Offset::ZERO, |offset| offset.plus(1))
}

fn storage(verb: &'static str, path: &Path, source: io::Error) -> StorageError {
    StorageError { verb, path: PathBuf::from(path), source }
}

#[cfg(test)]
#[path = "log_store_test.rs"]
mod tests;
