//! Periodic work for the replicas of a broker.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_log::{Deleted, ForgottenProducers, LogDir, LogError, Removal, TickObserver};
use klamm_types::TopicPartition;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::ReplicaManager;
use crate::blocking::run_blocking;
use crate::deletion_log;
use crate::scan_pause::{DutyCycle, ScanPause};
use crate::storage::log_dirs::LogDirs;

/// The interval of log maintenance.
const TICK: Duration = Duration::from_secs(1);

fn ticks() -> Interval {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Logs and paces one round of maintenance of a log directory.
struct DirTick {
    producers: ForgottenProducers,
    began: Instant,
    duty: DutyCycle,
}

impl TickObserver for DirTick {
    fn on_deleted(&mut self, partition: &TopicPartition, deleted: Deleted) {
        match deleted {
            Deleted::Records(Removal { reason, offsets, bytes, .. }) => {
                deletion_log::note(partition, reason.name(), offsets, Some(bytes));
            }
            Deleted::Producers(ForgottenProducers { expired, evicted }) => {
                self.producers.expired += expired;
                self.producers.evicted += evicted;
            }
        }
    }

    fn between_logs(&mut self) {
        if let Some(rest) = self.duty.rest_at(self.began.elapsed()) {
            std::thread::sleep(rest);
        }
    }
}

impl ReplicaManager {
    /// Runs the timers of the replicas, the queues of the disks, the moves, and the maintenance of the logs (retention, checkpoints,
    /// removal of deleted files), as long as it is polled.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(
            self.timers.run(),
            futures_util::future::join_all(self.dirs.disks().iter().map(|disk| disk.serve_queue())),
            self.maintain_logs(),
            self.maintain_replicas(),
            self.watch_dirs(),
            self.track_idleness(),
            self.moves.run(Arc::clone(&self) as _)
        );
    }

    async fn maintain_replicas(&self) {
        let mut ticks = ticks();
        let mut pause = ScanPause::default();
        let mut known_offline = 0;
        loop {
            self.next_turn(&mut ticks).await;
            self.cleaner.set_config(self.cleaner_config());
            let mut lacks_room = false;
            let mut is_leaderless = false;
            for partition in self.partitions() {
                // The thread also serves clients.
                consume_budget().await;
                partition.run_maintenance();
                lacks_room |= partition.lacks_room();
                is_leaderless |= partition.role().leader.is_none();
            }
            if is_leaderless {
                self.leaderless_changed.notify_one();
            }
            // A replica also goes offline if only its own log fails, or a step of its partition panics.
            let offline = self.count_offline();
            if offline > known_offline || lacks_room {
                self.look_for_offline();
            }
            known_offline = offline;
            self.pause_after_scan(&mut pause).await;
        }
    }

    /// Takes the replicas of failed directories out of service.
    async fn watch_dirs(&self) {
        let mut known = self.dirs.statuses();
        loop {
            // Do this first: a partition may be blocked on the failed disk.
            self.look_for_offline();
            for partition in self.partitions() {
                if partition.log().log_dir().check().is_err() {
                    partition.on_log_failed();
                }
            }
            known = self.dirs.changed_from(&known).await;
        }
    }

    /// Closes all replicas, then flushes and closes their logs, and writes a clean-shutdown marker with the
    /// broker epoch to each directory without errors. Waiting requests fail because the leadership is lost.
    ///
    /// # Errors
    /// The first error that prevented a clean shutdown of a directory. No data is lost: the next start
    /// recovers as after a crash.
    pub async fn shut_down(&self) -> Result<(), LogError> {
        self.context.lease.end();
        let logs = Arc::clone(&self.dirs.manager);
        let epoch = self.broker_epoch();
        let partitions = self.partitions();
        let cleaner = Arc::clone(&self.cleaner);
        let closing = run_blocking(move || {
            cleaner.stop();
            // Close the replicas first: no record may be written after the clean-shutdown marker.
            partitions.iter().for_each(|partition| partition.close(None));
            logs.close(epoch)
        });
        match closing.await {
            Ok(closed) => closed,
            Err(failure) => match failure.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is going away, and the logs are as after a crash.
                Err(_) => Ok(()),
            },
        }
    }

    /// Each directory has its own turns, so that a hung disk does not delay the others.
    async fn maintain_logs(self: &Arc<Self>) {
        let of_dirs = self.logs().directories().into_iter().map(|(dir, _)| {
            let dir = Arc::clone(dir);
            let replicas = Arc::clone(self);
            self.repeat_blocking(move |_| replicas.maintain_dir(&dir))
        });
        let remember = |dirs: &LogDirs| {
            dirs.try_remember();
            deletion_log::log_sums();
            Ok(())
        };
        tokio::join!(join_all(of_dirs), self.repeat_blocking(remember));
    }

    fn maintain_dir(&self, dir: &Arc<LogDir>) -> Result<(), LogError> {
        let expiration_ms = self.deletion_defaults(&self.image()).producer_id_expiration_ms();
        let mut tick = DirTick {
            producers: ForgottenProducers::default(),
            began: Instant::now(),
            duty: DutyCycle::default(),
        };
        let time = self.context.clock.deletion_time();
        let result = self.logs().tick_dir(dir, time, expiration_ms, &mut tick);
        deletion_log::note_producers(dir.path(), tick.producers);
        match &result {
            Ok(()) => self.maintenance_errors.lock().remove(dir.path()),
            Err(error) => self.maintenance_errors.lock().insert(dir.path().to_owned(), error.to_string()),
        };
        result
    }

    async fn repeat_blocking(
        &self,
        work: impl Fn(&LogDirs) -> Result<(), LogError> + Clone + Send + 'static,
    ) {
        let mut ticks = ticks();
        let mut pause = ScanPause::default();
        loop {
            self.next_turn(&mut ticks).await;
            let dirs = Arc::clone(&self.dirs);
            let work = work.clone();
            match run_blocking(move || work(&dirs)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(%error, "log maintenance failed"),
                Err(error) => tracing::error!(%error, "log maintenance panicked"),
            }
            if !self.has_flush_limits.load(Ordering::Relaxed) {
                self.pause_after_scan(&mut pause).await;
            }
        }
    }

    async fn next_turn(&self, ticks: &mut Interval) {
        // The flush for `flush.ms` must not wait for the next scan of an idle broker.
        if self.has_flush_limits.load(Ordering::Relaxed) || !self.wait_while_idle().await {
            ticks.tick().await;
        }
        // Before the first image a log may have other settings than its topic's: retention must not act on
        // them.
        while !self.has_settings.load(Ordering::Acquire) {
            ticks.tick().await;
        }
    }

    /// Waits after a scan of all replicas, if there are many.
    pub(crate) async fn pause_after_scan(&self, pause: &mut ScanPause) {
        let replicas = self.hosted.read().len();
        pause.wait(replicas, &self.metrics().replica_faults).await;
    }
}
