//! Repairs damaged logs from the other replicas or the object store, and looks for damage that no read has found.
//!
//! Each log directory has a task for either, so that a hung disk delays no other. A damaged replica keeps its role:
//! reads of the damaged offsets get a retriable error until they are repaired (ADR 19).

mod peers;
mod removed;
mod requested;
mod scrub;
mod settings;
mod store;
mod takeover;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::{CleaningError, DamagedRange, LogDir, RepairError, Repaired, Tiered};
use klamm_types::{PartitionId, TopicId};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::alarms::{Alarm, AlarmCode};
use crate::blocking::run_blocking;
use crate::clock::Clock;
use crate::partition::PartitionHandle;
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;
use crate::scan_pause::ScanPause;
use crate::supervision::essential;

use peers::{PeerReplicas, ReplicaCalls};
use scrub::Scrubber;
use settings::RepairSettings;
use store::Sources;
use takeover::Takeovers;

/// How often logs are looked at, and the first pause after a failed repair.
const TICK: Duration = Duration::from_secs(1);
/// The longest pause between two attempts to repair a log.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The tasks that scrub and repair the logs of a broker.
#[derive(Debug)]
pub(crate) struct Repairs {
    shared: Arc<Shared>,
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug)]
struct Shared {
    replicas: Arc<ReplicaManager>,
    calls: ReplicaCalls,
    clock: Clock,
    stop: CancellationToken,
    /// The replicas whose last repair has failed.
    failures: Mutex<BTreeMap<(TopicId, PartitionId), Failure>>,
    takeovers: Takeovers,
}

#[derive(Debug)]
struct Failure {
    error: RepairError,
    /// The damage that has been logged.
    damage: Vec<DamagedRange>,
    pause: Duration,
    retry_at: Instant,
}

impl Repairs {
    /// Starts the tasks. Must be called within a tokio runtime.
    pub(crate) fn start(replicas: Arc<ReplicaManager>, peers: BrokerPeers, clock: Clock) -> Self {
        let stop = CancellationToken::new();
        let calls = ReplicaCalls::new(peers, stop.clone());
        let shared = Arc::new(Shared {
            replicas,
            calls,
            clock,
            stop,
            failures: Mutex::default(),
            takeovers: Takeovers::default(),
        });
        let mut tasks = JoinSet::new();
        for (dir, _) in shared.replicas.log_dirs().manager.directories() {
            tasks.spawn(essential("the repair of logs", Arc::clone(&shared).run_repairs(Arc::clone(dir))));
            tasks.spawn(essential("the scrub", Scrubber::new(Arc::clone(&shared), Arc::clone(dir)).run()));
            let requested = requested::scrub_on_request(Arc::clone(&shared), Arc::clone(dir));
            tasks.spawn(essential("the scrub on request", requested));
        }
        tasks.spawn(essential(
            "the deletion of removed logs",
            removed::delete_removed_logs(Arc::clone(&shared)),
        ));
        tasks.spawn(essential("the takeover of tiered records", takeover::run(Arc::clone(&shared))));
        Self { shared, tasks: Mutex::new(tasks) }
    }

    /// Ends all work on the logs.
    pub(crate) async fn stop(&self) {
        self.shared.stop.cancel();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
    }

    /// One alarm for each damaged replica, and for each elected one that cannot get its tiered records.
    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let partitions = self.shared.replicas.partitions();
        let failures = self.shared.failures.lock();
        let alarms = partitions.iter().filter_map(|partition| {
            let damage = partition.log().damage();
            let error = failures.get(&key(partition)).map(|failure| &failure.error);
            (!damage.is_empty()).then(|| alarm(partition, &damage, error))
        });
        alarms
            .chain(partitions.iter().filter_map(|partition| self.shared.takeovers.alarm(partition)))
            .collect()
    }
}

impl Drop for Repairs {
    fn drop(&mut self) {
        // Aborting the tasks does not end their work on blocking threads.
        self.shared.stop.cancel();
    }
}

impl Shared {
    fn settings(&self) -> RepairSettings {
        RepairSettings::from_properties(&self.replicas.properties(&self.replicas.image()))
    }

    /// Waits for the next tick; false if the broker stops.
    async fn tick(&self) -> bool {
        let pause = async {
            if !self.replicas.wait_while_idle().await {
                tokio::time::sleep(TICK).await;
            }
        };
        self.stop.run_until_cancelled(pause).await.is_some()
    }

    /// The replicas in `dir` that have their topic's settings.
    fn partitions_in(&self, dir: &Arc<LogDir>) -> Vec<PartitionHandle> {
        let mut partitions = self.replicas.partitions();
        partitions
            .retain(|partition| Arc::ptr_eq(partition.log().log_dir(), dir) && partition.role().is_assigned);
        partitions
    }

    async fn run_repairs(self: Arc<Self>, dir: Arc<LogDir>) {
        let mut pause = ScanPause::default();
        while self.tick().await && dir.check().is_ok() {
            self.failures.lock().retain(|(topic, partition), _| {
                self.replicas.partition(*topic, *partition).is_ok_and(|replica| replica.log().needs_repair())
            });
            for partition in self.partitions_in(&dir).into_iter().filter(|partition| self.is_due(partition)) {
                let shared = Arc::clone(&self);
                if let Err(error) = run_blocking(move || shared.repair(&partition)).await {
                    tracing::error!(%error, "the repair of a log panicked");
                }
            }
            self.stop.run_until_cancelled(self.replicas.pause_after_scan(&mut pause)).await;
        }
    }

    fn is_due(&self, partition: &PartitionHandle) -> bool {
        let is_rested = || {
            self.failures.lock().get(&key(partition)).is_none_or(|failure| failure.retry_at <= Instant::now())
        };
        partition.log().has_suspects() || partition.log().needs_repair() && is_rested()
    }

    /// Examines and repairs one log. Blocks until that is done.
    fn repair(&self, partition: &PartitionHandle) {
        let log = partition.log();
        let name = partition.partition();
        match log.examine_suspects() {
            Ok(()) | Err(CleaningError::Changed) => {}
            Err(error) => {
                tracing::warn!(partition = %name, %error, "cannot examine a log after a failed read");
            }
        }
        if !log.needs_repair() || self.stop.is_cancelled() {
            return;
        }
        let damage = log.damage();
        let known = self.failures.lock().get(&key(partition)).map(|failure| failure.damage.clone());
        let metrics = self.replicas.metrics();
        for range in damage.iter().filter(|range| !known.as_ref().is_some_and(|known| known.contains(range)))
        {
            metrics.damaged_ranges.add(1);
            tracing::error!(
                partition = %name, offsets = %range, dir = %log.log_dir().path().display(),
                "log is damaged; copying these offsets from another replica"
            );
        }
        let peers = PeerReplicas::new(&self.calls, partition, &self.settings());
        let remote = self.replicas.tier().map(|tier| tier.remote());
        let mut sources = Sources::new(peers, partition, remote, &self.stop);
        if let Some((lost, tiered)) = sources.trimmed_elsewhere()
            && Tiered(log).trim_lost_start(&tiered, self.clock.wall()).is_ok_and(|is_trimmed| is_trimmed)
        {
            tracing::info!(partition = %name, offsets = %lost, "repaired log: the lost offsets stay in the object store");
        }
        let mut done = Repaired::default();
        let result = log.repair(&mut sources, &mut done, self.clock.wall());
        metrics.repaired_segments.add(done.segments as u64);
        metrics.repair_bytes_in.add(done.fetched_bytes);
        for range in &done.lost {
            tracing::warn!(partition = %name, offsets = %range, "records are lost, as an operator has accepted");
        }
        if done.segments > 0 {
            let Repaired { segments, fetched_bytes, .. } = done;
            tracing::info!(partition = %name, segments, fetched_bytes, "repaired log");
        }
        match result {
            Ok(()) => drop(self.failures.lock().remove(&key(partition))),
            Err(error) => self.on_failure(partition, error, damage),
        }
    }

    fn on_failure(&self, partition: &PartitionHandle, error: RepairError, damage: Vec<DamagedRange>) {
        let mut failures = self.failures.lock();
        let before = failures.get(&key(partition));
        let is_new = before.is_none_or(|before| before.error.to_string() != error.to_string());
        let is_passing =
            matches!(error, RepairError::Interrupted(CleaningError::Changed | CleaningError::Aborted));
        if is_new && !is_passing {
            let Alarm { message, .. } = alarm(partition, &damage, Some(&error));
            tracing::error!(partition = %partition.partition(), "{message}");
        }
        let pause = before.map_or(TICK, |before| (before.pause * 2).min(RETRY_PAUSE_MAX));
        failures.insert(key(partition), Failure { error, damage, pause, retry_at: Instant::now() + pause });
    }
}

fn key(partition: &PartitionHandle) -> (TopicId, PartitionId) {
    (partition.topic_id(), partition.partition().partition)
}

/// Describes the damage of a replica, given how its last repair has failed.
fn alarm(partition: &PartitionHandle, damage: &[DamagedRange], error: Option<&RepairError>) -> Alarm {
    let name = partition.partition();
    let accept = |range| format!("`klamm partition accept-loss {name} --offsets {range}`");
    let place = match damage {
        [] => String::new(),
        [range] => format!(" at offsets {range}"),
        [range, more @ ..] => format!(" at offsets {range} and in {} more places", more.len()),
    };
    let (code, state) = match error {
        None => (AlarmCode::LogDamaged, "it is being repaired".to_owned()),
        Some(error @ RepairError::NoSoundCopy(range)) => {
            (AlarmCode::NoSoundCopy, format!("{error}: restore the segment, or run {}", accept(range)))
        }
        Some(error @ RepairError::PeersUnavailable(range)) => (
            AlarmCode::LogDamaged,
            format!("{error}: start the other replicas, or if they are gone, run {}", accept(range)),
        ),
        Some(error) => (AlarmCode::LogDamaged, format!("the repair has failed and is tried again: {error}")),
    };
    Alarm { code, message: format!("the log of {name} is damaged{place}; {state}") }
}
