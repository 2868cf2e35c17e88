//! Detects hung and slow disks, and keeps them from stopping the rest of the broker.
//!
//! ```text
//!   TimedFs ──samples──▶ DiskWatch ──▶ DiskMonitor (decides) ──▶ DiskState ──▶ partitions, reports, metrics
//! ```
//! A write to a hung disk blocks its thread. With several log directories, writes therefore run on
//! [`DiskThreads`]. With one they run on the threads that serve clients, which saves two thread switches for
//! each; if these stand still, the broker has itself fenced. `docs/operate/disk-failures.md` has the rules.

mod admission;
mod calls;
mod threads;
mod timed_fs;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use klamm_log::Volume;
use klamm_log::fs::{LogFs, OpenMode, write_all_at};
use klamm_replica::{DiskHealth, DiskSample, DiskState};
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use admission::DiskTurn;
pub(crate) use threads::{DiskThreads, wait_unless};

use crate::blocking::run_blocking;
use crate::config::BrokerConfig;
use admission::DiskQueue;
use calls::DiskCalls;
use timed_fs::TimedFs;

/// The file that a probe writes, syncs and removes.
const PROBE_FILE: &str = "disk-probe";

/// How many fetches may wait for one disk at a time, each on a blocking thread.
pub const DISK_READERS_MAX: usize = 16;

/// The disk below one log directory.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
    fs: Arc<dyn LogFs>,
    calls: Arc<DiskCalls>,
    /// As of the last sample or comparison.
    pub(super) state: ArcSwap<DiskState>,
    /// See [`BrokerConfig::disk_backlog_bytes`].
    backlog_limit: u64,
    /// For reads of old records by consumers that are near the end of their log, and by those far behind.
    pub(crate) near_reads: Arc<Semaphore>,
    pub(crate) far_reads: Arc<Semaphore>,
    /// Empty if the directory could not be opened.
    pub(super) volume: OnceLock<Arc<Volume>>,
    queue: DiskQueue,
    pub(super) demotions: AtomicU64,
    /// When the last probe ended, and how long it took. Locked during a probe.
    last_probe: Arc<tokio::sync::Mutex<Option<(Instant, Duration)>>>,
    threads: Option<DiskThreads>,
}

/// The disks of the log directories in `config`. Replaces `fs` by the file system through which their logs
/// must be opened.
pub(crate) fn of_config(fs: &mut Arc<dyn LogFs>, config: &BrokerConfig) -> io::Result<Vec<Arc<Disk>>> {
    let calls: Vec<_> = config.log_dirs.iter().map(|dir| (dir.clone(), Arc::default())).collect();
    *fs = Arc::new(TimedFs::new(Arc::clone(fs), calls.clone()));
    let has_threads = config.disk_hang_timeout_ms.is_some() && calls.len() > 1;
    let disk = |(path, calls)| {
        Ok(Arc::new(Disk {
            path,
            fs: Arc::clone(fs),
            calls,
            state: ArcSwap::default(),
            backlog_limit: config.disk_backlog_bytes,
            near_reads: Arc::new(Semaphore::new(DISK_READERS_MAX / 2)),
            far_reads: Arc::new(Semaphore::new(DISK_READERS_MAX / 2)),
            volume: OnceLock::new(),
            queue: DiskQueue::default(),
            demotions: AtomicU64::new(0),
            last_probe: Arc::default(),
            threads: has_threads.then(DiskThreads::start).transpose()?,
        }))
    };
    calls.into_iter().map(disk).collect()
}

impl Disk {
    /// The log directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn health(&self) -> DiskHealth {
        self.state.load().health
    }

    pub(crate) fn space(&self) -> Option<klamm_log::fs::Space> {
        self.fs.space(&self.path).ok().flatten()
    }

    /// How long its recent syncs took; zero if that is unknown or the disk is in trouble.
    pub fn sync_time(&self) -> Duration {
        let state = self.state.load();
        Duration::from_micros(if state.health == DiskHealth::default() { state.sync_micros } else { 0 })
    }

    /// How often the disk was demoted since the start.
    pub fn demotions(&self) -> u64 {
        self.demotions.load(Ordering::Relaxed)
    }

    /// One line for operators, if the disk is hung or demoted.
    pub fn problem(&self) -> Option<String> {
        let health = self.health();
        let dir = self.path.display();
        match (health.demoted_for, health.symptom) {
            (Some(_), Some(symptom)) => Some(format!("the disk of {dir} is {symptom}, and is demoted")),
            (Some(was), None) => {
                Some(format!("the disk of {dir} was {was}, and is demoted until its probation ends"))
            }
            (None, _) => health.is_hung().then(|| format!("the disk of {dir} is hung")),
        }
    }

    /// See [`DiskState::hangs_in_writes`].
    pub(crate) fn hangs_in_writes(&self) -> bool {
        self.state.load().hangs_in_writes
    }

    /// See [`DiskState::is_stalled`].
    pub(crate) fn is_stalled(&self) -> bool {
        self.state.load().is_stalled
    }

    /// The threads on which the partitions of this disk must write, if it has any.
    pub(crate) fn threads(&self) -> Option<&DiskThreads> {
        self.threads.as_ref()
    }

    pub(super) fn sample(&self, is_busy: bool) -> DiskSample {
        self.calls.sample(self.volume.get().map(|volume| volume.durations()), is_busy)
    }

    /// How long a sync takes, for the comparison with another broker's disk. Includes a probe, since an idle
    /// disk has no recent syncs. Does not return while the disk hangs.
    pub(crate) async fn latency_micros(self: Arc<Self>) -> u64 {
        let probed = u64::try_from(Arc::clone(&self).probe().await.as_micros()).unwrap_or(u64::MAX);
        self.state.load().latency_micros.max(probed)
    }

    /// Writes and syncs a small file, and returns how long that took. Concurrent callers share one probe.
    pub(super) async fn probe(self: Arc<Self>) -> Duration {
        let asked = Instant::now();
        let mut last = Arc::clone(&self.last_probe).lock_owned().await;
        if let Some((_, took)) = last.filter(|(ended, _)| *ended > asked) {
            return took;
        }
        let probing = run_blocking(move || {
            let begun = Instant::now();
            // The logs report a disk that is full or fails. Such a probe has no sync, so it does not end a
            // probation.
            let _ = self.write_probe();
            last.insert((Instant::now(), begun.elapsed())).1
        });
        probing.await.unwrap_or(Duration::MAX)
    }

    fn write_probe(&self) -> io::Result<()> {
        let path = self.path.join(PROBE_FILE);
        let file = self.fs.open(&path, OpenMode::Create)?;
        let sync = || self.volume.get().map_or(Ok(()), |volume| volume.measure(0, || file.sync_data()));
        let synced = write_all_at(file.as_ref(), b"probe\n", 0).and_then(|()| sync());
        self.fs.remove_file(&path).and(synced)
    }
}
