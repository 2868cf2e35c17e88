//! The log directories of a broker: what is in service, and what has failed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::fs::{LogFs, Space};
use klamm_log::{
    DirContent, FailureListener, Log, LogConfig, LogError, LogManager, ManagerError, ManagerOptions,
    StartReport, StorageError,
};
use klamm_metadata::DirectoryId;
use klamm_replica::DiskHealth;
use klamm_types::{Alarm, AlarmCode, BrokerEpoch, DurationCounts, Timestamp};
use tokio::sync::watch;

use crate::config::BrokerConfig;
use crate::storage::cordon;
use crate::storage::disks::{self, Disk};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDirStatus {
    pub path: PathBuf,
    /// The directory's id, unless it could not be read.
    pub id: Option<DirectoryId>,
    /// Why the directory is out of service, if it is.
    pub failure: Option<String>,
}

/// The log directories of this broker, opened.
#[derive(Debug)]
pub struct LogDirs {
    pub(crate) manager: Arc<LogManager>,
    disks: Vec<Arc<Disk>>,
    statuses: watch::Sender<Vec<LogDirStatus>>,
    previous_broker_epoch: Option<BrokerEpoch>,
    recovery: RecoveryVerdict,
    is_complete: bool,
    all_opened: bool,
}

/// The state of the log directories at the start, for the broker's registration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecoveryVerdict {
    /// All logs were closed cleanly.
    Clean,
    /// A crash, but all flushed data is intact.
    CrashedDurable,
    /// Acknowledged records may be lost: a directory is missing or was replaced by an empty one, a log cannot
    /// be opened, or flushed bytes are damaged.
    Lossy,
}

impl LogDirs {
    /// Opens the directories and recovers every log in them. This may take long, so call it on a blocking
    /// thread.
    ///
    /// The topics' settings are not known yet; the logs get them with the first metadata image.
    pub fn open(mut fs: Arc<dyn LogFs>, config: &BrokerConfig, now: Timestamp) -> Result<Self, ManagerError> {
        let mut options =
            ManagerOptions::new(config.log_dirs.clone(), config.node_id, config.cluster_id.as_str());
        options.open_files_max = config.open_files_max;
        let journal_share = config.journal_memory_bytes / config.log_dirs.len().max(1) as u64;
        options.journal.grown_bytes_max = options.journal.grown_bytes_max.min(journal_share);
        options.recovery_threads_per_dir = config.recovery_threads_per_dir;
        options.flush_threads_per_dir = config.flush_threads_per_dir;
        options.rating = config.disk_rating;
        options.checkpoint_interval_ms = config.checkpoint_interval_ms;
        options.high_watermark_interval_ms = config.high_watermark_interval_ms;
        options.retention_interval_ms = config.retention_interval_ms;
        let defaults = Arc::new(LogConfig::from_broker_properties(&config.properties).unwrap_or_default());
        let disks = disks::of_config(&mut fs, config).map_err(|source| {
            LogError::Storage(StorageError { verb: "start threads for", path: "log.dirs".into(), source })
        })?;
        let (manager, report) = LogManager::open(fs, options, &|_| Arc::clone(&defaults), now)?;
        log_report(&report);
        for (dir, _) in manager.directories() {
            for disk in disks.iter().filter(|disk| disk.path() == dir.path()) {
                disk.volume.get_or_init(|| Arc::clone(dir.volume()));
            }
        }
        let statuses = watch::Sender::new(statuses_of(&manager, &report));
        let dirs = Self {
            manager: Arc::new(manager),
            disks,
            statuses,
            previous_broker_epoch: previous_broker_epoch(&report),
            recovery: recovery_verdict(&report),
            is_complete: report.dirs.iter().all(|dir| dir.result.is_ok()),
            all_opened: report.dirs.iter().all(|dir| dir.result.as_ref().is_ok_and(is_opened)),
        };
        dirs.listen();
        dirs.cordon(config.properties.get(cordon::SETTING).map_or("", String::as_str));
        Ok(dirs)
    }

    /// Sets the listeners that publish failures of directories.
    fn listen(&self) {
        for (dir, _) in self.manager.directories() {
            let statuses = self.statuses.clone();
            let listener = move |offline: &klamm_log::DirOffline| {
                tracing::error!(
                    dir = %offline.dir.display(), reason = %offline.reason,
                    "log directory failed and is now offline"
                );
                statuses.send_modify(|statuses| {
                    for status in statuses.iter_mut().filter(|status| status.path == offline.dir) {
                        status.failure = Some(offline.reason.clone());
                    }
                });
            };
            dir.set_failure_listener(FailureListener(Arc::new(listener)));
        }
    }

    /// All directories, as they are now.
    pub fn statuses(&self) -> Vec<LogDirStatus> {
        self.statuses.borrow().clone()
    }

    /// The logs in all directories.
    pub fn logs(&self) -> Vec<Arc<Log>> {
        self.manager.logs()
    }

    /// The disks below all configured directories.
    pub fn disks(&self) -> &[Arc<Disk>] {
        &self.disks
    }

    pub(crate) fn disk_of(&self, log: &Log) -> Option<&Arc<Disk>> {
        self.disks.iter().find(|disk| disk.path() == log.log_dir().path())
    }

    /// Passes on a change of a disk's health to its directory.
    pub(crate) fn set_health(&self, path: &Path, health: DiskHealth) {
        for (dir, _) in self.manager.directories().into_iter().filter(|(dir, _)| dir.path() == path) {
            dir.set_avoided(health.is_hung() || health.is_demoted());
        }
    }

    /// Applies the value of `cordoned.log.dirs`.
    pub(crate) fn cordon(&self, list: &str) {
        for (dir, _) in &self.manager.directories() {
            dir.set_cordoned(cordon::names(list, dir.path()));
        }
    }

    pub fn is_dir_cordoned(&self, path: &Path) -> bool {
        self.manager.directories().iter().any(|(dir, _)| dir.path() == path && dir.is_cordoned())
    }

    /// Whether every directory in service is cordoned.
    pub fn is_cordoned(&self) -> bool {
        let dirs = self.manager.directories();
        let mut in_service = dirs.iter().filter(|(_, state)| state.is_ok()).peekable();
        in_service.peek().is_some() && in_service.all(|(dir, _)| dir.is_cordoned())
    }

    /// The space on the disks of all directories in service. Waits for the disks.
    pub(crate) fn space(&self) -> Space {
        let statuses = self.statuses();
        let in_service = self
            .disks
            .iter()
            .filter(|disk| statuses.iter().any(|dir| dir.path == disk.path() && dir.failure.is_none()));
        in_service.filter_map(|disk| disk.space()).fold(Space { available: 0, total: 0 }, |sum, one| Space {
            available: sum.available.saturating_add(one.available),
            total: sum.total.saturating_add(one.total),
        })
    }

    /// The size of the logs in the trash of all directories.
    pub fn trash_bytes(&self) -> u64 {
        self.disks.iter().flat_map(|disk| self.manager.trash_bytes(disk.path()).into_values()).sum()
    }

    pub(crate) fn disk_alarms(&self) -> impl Iterator<Item = Alarm> {
        self.disks.iter().filter_map(|disk| {
            let code = if disk.health().is_demoted() { AlarmCode::DiskDemoted } else { AlarmCode::DiskHung };
            Some(Alarm::new(code, disk.problem()?))
        })
    }

    /// The directories with full disks, and how many bytes each lacks.
    pub fn full(&self) -> BTreeMap<PathBuf, u64> {
        let dirs = self.manager.directories().into_iter();
        dirs.filter_map(|(dir, _)| Some((dir.path().to_owned(), dir.missing_room()?))).collect()
    }

    /// How long the fsyncs of each directory took.
    pub fn flush_durations(&self) -> impl Iterator<Item = (&Path, DurationCounts)> {
        self.manager.flush_durations()
    }

    /// The measured throughput of each directory's disk in bytes per second, while it is the limit.
    pub fn reached_throughput_caps(&self) -> impl Iterator<Item = Option<u64>> {
        self.manager.reached_throughput_caps()
    }

    /// Waits until the state of the directories differs from `known`, and returns it.
    pub async fn changed_from(&self, known: &[LogDirStatus]) -> Vec<LogDirStatus> {
        let mut statuses = self.statuses.subscribe();
        let changed = statuses.wait_for(|now| now.as_slice() != known).await.map(|now| now.clone());
        // The sender lives as long as `self`.
        changed.unwrap_or_else(|_| self.statuses())
    }

    /// The identity that the broker registers with: that of its first directory in service.
    pub fn registration_id(&self) -> Option<DirectoryId> {
        self.statuses.borrow().iter().find(|dir| dir.failure.is_none()).and_then(|dir| dir.id)
    }

    /// The broker epoch of the last clean shutdown, if *every* directory has it (KIP-966): `None` after a
    /// crash, and at the first start.
    pub fn previous_broker_epoch(&self) -> Option<BrokerEpoch> {
        self.previous_broker_epoch
    }

    /// The state at the start.
    pub fn recovery_verdict(&self) -> RecoveryVerdict {
        self.recovery
    }

    /// Stores which directories exist, once the controller has been informed of them. A missing directory is
    /// then not reported again at the next start.
    pub(crate) fn remember(&self) {
        if let Err(error) = self.manager.remember_dirs() {
            tracing::warn!(
                %error,
                "cannot write the list of log directories (directory-siblings) to every log directory; will \
                 retry"
            );
        }
    }

    /// Retries the writes that failed in [`remember`](Self::remember).
    pub(crate) fn try_remember(&self) {
        // The error has been logged before.
        let _ = self.manager.remember_dirs();
    }

    /// Whether a directory has failed or is missing.
    pub(crate) fn has_failed(&self) -> bool {
        self.statuses.borrow().iter().any(|dir| dir.failure.is_some())
    }

    /// Whether every log could be opened at the start, and no directory has failed since.
    pub(crate) fn can_serve_all(&self) -> bool {
        self.all_opened && !self.has_failed()
    }

    /// Whether all configured directories came into service at the start.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }
}

/// Opening so many logs may take seconds, so the start says how many needed recovery.
const SLOW_START_LOGS: usize = 1_000;

/// Whether every log in the directory could be opened.
fn is_opened(content: &DirContent) -> bool {
    content.logs.iter().all(|log| log.result.is_ok())
}

fn log_report(report: &StartReport) {
    let has_damaged_journal =
        report.dirs.iter().flat_map(|dir| &dir.result).any(|dir| dir.journal.is_damaged);
    if report.lacks_dir && !has_damaged_journal {
        tracing::error!("logs of this broker are lost: a directory is missing or empty");
    }
    for dir in &report.dirs {
        match &dir.result {
            Err(error) => {
                tracing::error!(dir = %dir.path.display(), %error, "log directory is offline");
            }
            Ok(content) => {
                if content.journal.is_damaged {
                    tracing::error!(
                        dir = %dir.path.display(),
                        "the journal was corrupt: logs in this directory may lack their last records"
                    );
                }
                let logs = content.logs.iter().flat_map(|log| &log.result);
                let unchanged = logs.filter(|report| report.is_summarized).count();
                if unchanged > 0 || content.logs.len() >= SLOW_START_LOGS {
                    tracing::info!(
                        dir = %dir.path.display(), unchanged, recovered = content.logs.len() - unchanged,
                        "logs opened"
                    );
                }
                for log in &content.logs {
                    if let Err(error) = &log.result {
                        tracing::error!(partition = %log.partition, %error, "cannot open log");
                    }
                    if let Some(report) = log.result.as_ref().ok().filter(|report| report.truncated_bytes > 0)
                    {
                        tracing::info!(
                            partition = %log.partition, bytes = report.truncated_bytes,
                            may_have_been_flushed = report.cut_may_have_been_flushed,
                            "cut a torn end off the log"
                        );
                    }
                    if log.result.as_ref().is_ok_and(|report| report.foreign_segments > 0) {
                        tracing::warn!(partition = %log.partition, "renamed segments of another log to .foreign");
                    }
                    if log.result.as_ref().is_ok_and(|report| report.lacks_committed) {
                        tracing::warn!(
                            partition = %log.partition,
                            "log ends below its stored high watermark; the rest is fetched from the leader"
                        );
                    }
                }
                for partition in &content.missing {
                    tracing::error!(
                        dir = %dir.path.display(), %partition,
                        "the directory of a partition is missing; its records are copied from another replica, if it has one"
                    );
                }
                for stray in &content.strays {
                    tracing::warn!(
                        dir = %dir.path.display(), %stray,
                        "ignoring a directory that does not belong to a partition"
                    );
                }
            }
        }
    }
}

fn statuses_of(manager: &LogManager, report: &StartReport) -> Vec<LogDirStatus> {
    let in_service = manager.directories();
    let status = |start: &klamm_log::DirStart| {
        let dir = in_service.iter().find(|(dir, _)| dir.path() == start.path);
        let properties = dir.and_then(|(dir, _)| manager.properties(dir));
        LogDirStatus {
            path: start.path.clone(),
            id: properties.map(|found| DirectoryId(found.directory_id.into_bytes())),
            failure: match (&start.result, dir) {
                (Err(error), _) => Some(error.to_string()),
                (Ok(_), Some((_, Err(offline)))) => Some(offline.reason.clone()),
                (Ok(_), _) => None,
            },
        }
    };
    report.dirs.iter().map(status).collect()
}

fn previous_broker_epoch(report: &StartReport) -> Option<BrokerEpoch> {
    let epoch_of = |dir: &klamm_log::DirStart| {
        let content = dir.result.as_ref().ok()?;
        content.clean_shutdown.as_ref().map(|marker| marker.broker_epoch)
    };
    let mut epochs = report.dirs.iter().map(epoch_of);
    let first = epochs.next()??;
    epochs.all(|epoch| epoch == Some(first)).then_some(first).filter(|epoch| *epoch != BrokerEpoch::NONE)
}

fn is_intact(report: &klamm_log::RecoveryReport) -> bool {
    report.damage.is_empty() && !report.lacks_committed
}

fn recovery_verdict(report: &StartReport) -> RecoveryVerdict {
    let can_serve_all = |dir: &klamm_log::DirStart| {
        let content = dir.result.as_ref().ok();
        content.is_some_and(|content| {
            let mut logs = content.logs.iter().map(|log| log.result.as_ref());
            !content.journal.is_damaged && logs.all(|log| log.is_ok_and(is_intact))
        })
    };
    match !report.lacks_dir && report.dirs.iter().all(can_serve_all) {
        false => RecoveryVerdict::Lossy,
        true if previous_broker_epoch(report).is_some() => RecoveryVerdict::Clean,
        true => RecoveryVerdict::CrashedDurable,
    }
}
