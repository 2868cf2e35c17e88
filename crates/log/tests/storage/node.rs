//! One partition in one log directory, kept as a node keeps it: opened from the directory's checkpoints, and
//! checkpointed into them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::checkpoint::OffsetCheckpoint;
use klamm_log::fs::{LogFs, MemoryFs, read_file, replace_file};
use klamm_log::{
    FileCache, FlushPoint, GroupFlush, Journal, JournalLimits, Log, LogConfig, LogDir, LogError, LogSummary,
    OldFrames, OpenOptions, ProducerLimits, RecoveryReport, StorageError,
};
use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicName, TopicPartition};

const DIR: &str = "/data";
const LOG_STARTS: &str = "log-start-offset-checkpoint";
pub(crate) const SUMMARY: &str = "/data/summary";
const TOPIC_ID: TopicId = TopicId([7; 16]);

/// Fewer than a log has files, so that some are closed and opened again.
const OPEN_FILES_MAX: usize = 6;

/// Small enough that workloads exceed each limit.
const JOURNAL_LIMITS: JournalLimits = JournalLimits {
    file_bytes_max: 2400,
    grown_bytes_max: 2400,
    flush_bytes_max: 1500,
    unsynced_bytes_max: 2000,
};

pub(crate) struct Node {
    dir: Arc<LogDir>,
    journal: Arc<Journal>,
    log: Arc<Log>,
    report: RecoveryReport,
    old_frames: Option<OldFrames>,
}

pub(crate) fn partition() -> TopicPartition {
    TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(3))
}

impl Node {
    pub(crate) fn open(fs: &MemoryFs, config: LogConfig, now: Timestamp) -> Result<Self, LogError> {
        let (path, parent) = (Path::new(DIR), Path::new("/"));
        if fs.stat(path).map_err(|e| storage("stat", path, e))?.is_none() {
            fs.create_dir_all(path).map_err(|e| storage("create", path, e))?;
            fs.sync_dir(parent).map_err(|e| storage("sync", parent, e))?;
        }
        let dir = LogDir::new(Arc::new(fs.clone()), path, FileCache::new(OPEN_FILES_MAX));
        let (journal, replayed) = Journal::open(&dir, JOURNAL_LIMITS)?;
        assert!(!replayed.is_damaged, "a crash has left a journal that looks damaged");
        let offset = |points: OffsetCheckpoint| points.0.get(&partition()).copied().unwrap_or(Offset::ZERO);
        let flush_point = FlushPoint::Known(offset(dir.load_recovery_points()?));
        dir.load_cleaned_offsets()?;
        let log_start_offset = offset(dir.load_log_starts()?);
        let high_watermark = offset(dir.load_high_watermarks()?);
        let options = OpenOptions {
            log_dir: Arc::clone(&dir),
            partition: partition(),
            topic_id: Some(TOPIC_ID),
            config: Arc::new(config),
            producers: ProducerLimits::default(),
            flush_point,
            log_start_offset,
            high_watermark,
            now,
        };
        let summary = read_file(fs, Path::new(SUMMARY), u64::MAX).map(|bytes| LogSummary(bytes.into()));
        let (log, report) =
            match summary.map_or(Ok(None), |summary| Log::open_summarized(&options, &summary))? {
                Some(log) => (log, RecoveryReport { is_summarized: true, ..RecoveryReport::default() }),
                None => Log::open(options)?,
            };
        log.use_journal(&journal);
        // It has no other replicas.
        log.set_cleaned_by_others(Offset(i64::MAX));
        Ok(Self { dir, journal, log, report, old_frames: None })
    }

    pub(crate) fn log(&self) -> &Arc<Log> {
        &self.log
    }

    pub(crate) fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Flushes like the threads of a node: through the journal if possible.
    pub(crate) fn flush(&self) -> Result<Offset, LogError> {
        self.dir.check()?;
        let left_over = GroupFlush::new(Arc::clone(&self.journal)).flush(&[Arc::clone(&self.log)])?;
        if left_over.is_full {
            self.journal.reset()?;
        }
        if left_over.logs.is_empty() { Ok(self.log.flushed_end_offset()) } else { self.log.flush() }
    }

    pub(crate) fn choose_old_frames(&mut self) {
        self.old_frames = self.journal.old_frames().or(self.old_frames.take());
    }

    pub(crate) fn reclaim(&mut self) -> Result<(), LogError> {
        self.dir.check()?;
        self.old_frames.take().map_or(Ok(()), |frames| self.journal.reclaim(frames))?;
        Ok(())
    }

    pub(crate) fn erase_old_frames(&self) -> Result<(), LogError> {
        self.dir.check()?;
        Ok(self.journal.erase_old_frames()?)
    }

    /// Writes all checkpoints, the recovery point first made true.
    pub(crate) fn checkpoint(&self) -> Result<(), LogError> {
        let recovery_point = self.log.checkpoint()?;
        self.dir.store_recovery_points([(partition(), Some(recovery_point))])?;
        self.dir.store_high_watermark(&partition(), self.log.high_watermark())?;
        let starts = OffsetCheckpoint([(partition(), self.log.log_start_offset())].into());
        self.dir.fail_on_disk_error(starts.write(self.dir.fs().as_ref(), &file(LOG_STARTS)))
    }

    /// Stores the log's summary, if it gets one. It stays until the next one, whatever happens to the log.
    pub(crate) fn summarize(&self) -> Result<(), LogError> {
        self.checkpoint()?;
        self.log.summarize()?;
        let Some(summary) = self.log.summary() else { return Ok(()) };
        let path = Path::new(SUMMARY);
        Ok(replace_file(self.dir.fs().as_ref(), path, &summary.0).map_err(|e| storage("replace", path, e))?)
    }

    pub(crate) fn close(self) -> Result<(), LogError> {
        self.checkpoint()?;
        self.log.release()?;
        Ok(self.journal.close()?)
    }
}

fn file(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

fn storage(verb: &'static str, path: &Path, source: std::io::Error) -> StorageError {
    StorageError { verb, path: path.to_owned(), source }
}
