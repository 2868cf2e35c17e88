//! Detects hung and slow disks, and keeps them from stopping the rest of the broker.
//!
//! ```text
//!   TimedFs ──samples──▶ DiskWatch ──▶ DiskMonitor (decides) ──▶ Disk::health ──▶ partitions, reports, metrics
//! ```
//! A write to a hung disk blocks its thread. With several log directories, writes therefore run on
//! [`DiskThreads`]. With one they run on the threads that serve clients, which saves two thread switches for
//! each; if these stand still, the broker has itself fenced. `docs/operate/disk-failures.md` has the rules.

mod calls;
mod catch_up_window;
mod threads;
mod timed_fs;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use klamm_log::fs::{LogFs, OpenMode, write_all_at};
use klamm_replica::{DiskHealth, DiskMonitor, LogsSample, PeerDisks};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) use catch_up_window::CatchUpPermit;
pub(crate) use threads::{DiskThreads, wait_unless};

use crate::blocking::run_blocking;
use crate::config::BrokerConfig;
use calls::DiskCalls;
use catch_up_window::CatchUpWindow;
use timed_fs::TimedFs;

/// The file that a probe writes, syncs and removes.
const PROBE_FILE: &str = "disk-probe";
/// After this many samples a write counts as stuck, if its disk is hung.
const WRITE_SAMPLES_MAX: u64 = 4;

/// How many fetches may wait for one disk at a time, each on a blocking thread.
pub const DISK_READERS_MAX: usize = 16;

/// What the monitor of a disk needs in order to decide on it.
#[derive(Default)]
pub(super) struct Wanted {
    pub(super) probe: bool,
    /// The latencies of other brokers' disks.
    pub(super) comparison: bool,
}

/// The disk below one log directory.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
    fs: Arc<dyn LogFs>,
    calls: Arc<DiskCalls>,
    /// `None` if demotion is turned off.
    monitor: Option<Mutex<DiskMonitor>>,
    /// Whether the health differs from the default. A healthy disk is read without the monitor's lock.
    is_troubled: AtomicBool,
    hangs_in_writes: AtomicBool,
    is_stalled: AtomicBool,
    /// See [`BrokerConfig::disk_backlog_bytes`].
    pub(crate) backlog_limit: u64,
    /// For reads of old records by consumers that are near the end of their log, and by those far behind.
    pub(crate) near_reads: Arc<Semaphore>,
    pub(crate) far_reads: Arc<Semaphore>,
    pub(crate) catch_up: Arc<CatchUpWindow>,
    demotions: AtomicU64,
    /// When the last probe ended, and how long it took. Locked during a probe.
    last_probe: Arc<tokio::sync::Mutex<Option<(Instant, Duration)>>>,
    threads: Option<DiskThreads>,
}

/// The disks of the log directories in `config`. Replaces `fs` by the file system through which their logs
/// must be opened.
pub(crate) fn of_config(fs: &mut Arc<dyn LogFs>, config: &BrokerConfig) -> io::Result<Vec<Arc<Disk>>> {
    let calls: Vec<_> = config.log_dirs.iter().map(|dir| (dir.clone(), Arc::default())).collect();
    let timeout_ms = config.disk_hang_timeout_ms;
    if timeout_ms.is_some() {
        *fs = Arc::new(TimedFs::new(Arc::clone(fs), calls.clone()));
    }
    let has_threads = timeout_ms.is_some() && calls.len() > 1;
    let disk = |(path, calls)| {
        Ok(Arc::new(Disk {
            path,
            fs: Arc::clone(fs),
            calls,
            monitor: timeout_ms.map(|millis| Mutex::new(DiskMonitor::new(millis))),
            is_troubled: AtomicBool::new(false),
            hangs_in_writes: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            backlog_limit: config.disk_backlog_bytes,
            near_reads: Arc::new(Semaphore::new(DISK_READERS_MAX / 2)),
            far_reads: Arc::new(Semaphore::new(DISK_READERS_MAX / 2)),
            catch_up: Arc::default(),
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
        let monitor = self.monitor.as_ref().filter(|_| self.is_troubled.load(Ordering::Relaxed));
        monitor.map(|monitor| monitor.lock().health()).unwrap_or_default()
    }

    pub(crate) fn space(&self) -> Option<klamm_log::fs::Space> {
        self.fs.space(&self.path).ok().flatten()
    }

    /// How long its recent syncs took; zero if that is unknown or the disk is in trouble.
    pub fn sync_time(&self) -> Duration {
        let monitor = self.monitor.as_ref().filter(|_| !self.is_troubled.load(Ordering::Relaxed));
        Duration::from_micros(monitor.map_or(0, |monitor| monitor.lock().latency_micros()))
    }

    /// See [`DiskMonitor::carried_rate`]; `None` if demotion is turned off.
    pub(crate) fn carried_rate(&self) -> Option<u64> {
        Some(self.monitor.as_ref()?.lock().carried_rate())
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

    /// Whether the disk is hung, and not only in syncs: another write would block, too.
    pub(crate) fn hangs_in_writes(&self) -> bool {
        self.hangs_in_writes.load(Ordering::Relaxed)
    }

    /// See [`DiskMonitor::is_stalled`].
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// The threads on which the partitions of this disk must write, if it has any.
    pub(crate) fn threads(&self) -> Option<&DiskThreads> {
        self.threads.as_ref()
    }

    /// The time between two samples; `None` if demotion is turned off.
    pub(super) fn sample_interval(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.monitor.as_ref()?.lock().interval_ms()))
    }

    /// Gives the monitor a sample of the calls to this disk.
    pub(super) fn take_sample(&self, logs: LogsSample, is_late: bool) -> Wanted {
        let Some(monitor) = &self.monitor else { return Wanted::default() };
        let (sample, oldest_write) = self.calls.sample();
        let mut monitor = monitor.lock();
        monitor.on_sample(sample);
        monitor.on_logs(logs);
        self.is_stalled.store(monitor.is_stalled(), Ordering::Relaxed);
        if is_late {
            monitor.on_late_sample();
        }
        let hangs = monitor.health().is_hung() && oldest_write >= WRITE_SAMPLES_MAX;
        self.hangs_in_writes.store(hangs, Ordering::Relaxed);
        Wanted { probe: monitor.wants_probe(), comparison: monitor.wants_comparison() }
    }

    pub(super) fn on_peer_latencies(&self, peers: &[Option<PeerDisks>]) {
        if let Some(monitor) = &self.monitor {
            monitor.lock().on_peer_latencies(peers);
        }
    }

    /// Makes [`health`](Self::health) show the monitor's verdict. Returns that, and the disk's probation in
    /// milliseconds.
    pub(super) fn publish_health(&self) -> (DiskHealth, u64) {
        let verdict = self.monitor.as_ref().map(|monitor| {
            let monitor = monitor.lock();
            (monitor.health(), monitor.probation_ms())
        });
        let (health, probation_ms) = verdict.unwrap_or_default();
        self.is_troubled.store(health != DiskHealth::default(), Ordering::Relaxed);
        (health, probation_ms)
    }

    pub(super) fn count_demotion(&self) {
        self.demotions.fetch_add(1, Ordering::Relaxed);
    }

    /// How long a sync takes, for the comparison with another broker's disk. Includes a probe, since an idle
    /// disk has no recent syncs. Does not return while the disk hangs.
    pub(crate) async fn latency_micros(self: Arc<Self>) -> u64 {
        let probed = u64::try_from(Arc::clone(&self).probe().await.as_micros()).unwrap_or(u64::MAX);
        self.monitor.as_ref().map_or(0, |monitor| monitor.lock().latency_micros()).max(probed)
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
        let synced = write_all_at(file.as_ref(), b"probe\n", 0).and_then(|()| file.sync_data());
        self.fs.remove_file(&path).and(synced)
    }
}
