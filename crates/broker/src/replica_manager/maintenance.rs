//! Periodic work for the replicas of a broker.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_log::LogError;

use super::ReplicaManager;

/// The interval of log maintenance.
const TICK: Duration = Duration::from_secs(1);

impl ReplicaManager {
    /// Runs the timers of the replicas and the maintenance of the logs (retention, checkpoints, removal of deleted
    /// files), as long as it is polled.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.timers.run(), self.run_log_maintenance(), self.watch_dirs());
    }

    async fn run_log_maintenance(&self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut known_offline = 0;
        loop {
            ticks.tick().await;
            // Before the first image a log may have other settings than its topic's: retention must not act on them.
            if !self.has_settings.load(Ordering::Acquire) {
                continue;
            }
            self.cleaner.set_config(self.cleaner_config());
            let (dirs, now) = (Arc::clone(&self.dirs), self.context.clock.wall());
            let tick = move || {
                dirs.try_remember();
                dirs.manager.tick(now)
            };
            match tokio::task::spawn_blocking(tick).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(%error, "log maintenance failed"),
                Err(error) => tracing::error!(%error, "log maintenance panicked"),
            }
            let (mut lacks_room, mut is_leaderless) = (false, false);
            for partition in self.partitions() {
                partition.run_maintenance();
                lacks_room |= partition.lacks_room();
                is_leaderless |= partition.role().leader.is_none();
            }
            if is_leaderless {
                self.leaderless_changed.notify_one();
            }
            // A single log may have failed, or the step of a partition.
            let offline = self.count_offline();
            if offline > known_offline || lacks_room {
                self.look_for_offline();
            }
            known_offline = offline;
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

    /// Closes all replicas, then flushes and closes their logs, and writes a clean-shutdown marker with the broker
    /// epoch to each directory without errors. Waiting requests fail because the leadership is lost.
    ///
    /// # Errors
    /// The first error that prevented a clean shutdown of a directory. No data is lost: the next start recovers as
    /// after a crash.
    pub async fn shut_down(&self) -> Result<(), LogError> {
        self.context.lease.end();
        let (logs, epoch, partitions) =
            (Arc::clone(&self.dirs.manager), self.broker_epoch(), self.partitions());
        let cleaner = Arc::clone(&self.cleaner);
        let closing = tokio::task::spawn_blocking(move || {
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
}
