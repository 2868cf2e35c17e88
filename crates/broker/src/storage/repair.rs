//! Repairs damaged logs from the other replicas or the object store, and searches for damage that no read has
//! found. The broker starts these tasks; `klamm-log` does the work on the files, in its module `damage`.
//!
//! # The way of a damaged batch
//!
//! 1. **Detection.** A read checks the batch and fails. It may be the read of a consumer, a follower, the
//!    cleaner or an upload, and the log marks the segment as suspect. Fetches do not check the active segment
//!    from the recovery point on. Data that is never read is checked by the scrub (`scrub.rs`), which
//!    examines the segments once per interval and skips those that were written recently.
//! 2. **Examination.** The repair task of the log directory (`Shared::run_repairs`) looks for suspect
//!    segments about once a second, or less often if the broker is idle or has very many replicas.
//!    `Log::examine_suspects` reads them completely, and records the unreadable offsets as damaged ranges.
//! 3. **Containment.** The replica keeps its role (ADR 19). Reads of a damaged range get a retriable error,
//!    and the broker shows the alarm `log-damaged`. Other offsets are served, unless the damage may hide a
//!    transaction marker from a `read_committed` consumer, or a tombstone from any reader of a compacted log
//!    whose directory was replaced by an older copy.
//! 4. **Choice of sources.** `peers.rs` lists the brokers that may have the batch: replicas in sync, other
//!    replicas, and brokers that still keep a removed replica (`removed.rs`). `store.rs` adds the object
//!    store.
//! 5. **Copy.** `Log::repair` asks these sources for the offsets, writes a new segment, and swaps it for the
//!    damaged one. The other broker responds in `replication/service/logs.rs`. The range and the alarm end
//!    here.
//! 6. **Failure.** If no source has the offsets, the repair is retried, and the alarm names the command with
//!    which an operator accepts the loss. That sets `klamm.log.accepted.losses` (`settings.rs`), and the next
//!    attempt covers those offsets with empty batches. Until then, the alarm is `no-sound-copy` if all
//!    sources have responded.
//!
//! Each log directory has its own tasks for repairs and scrubs, so that a hung disk delays no other.
//! `takeover.rs` handles a related case: an elected replica lacks records that the object store has.
//! `gaps.rs` marks offsets for repair if this replica has removed them by local retention, and the store has
//! then discarded them because tiering was turned off.

mod gaps;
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

use klamm_log::{CleaningError, DamagedRange, LogDir, RepairError, Repaired};
use klamm_types::{Alarm, AlarmCode, PartitionId, TopicId};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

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

/// The time between two rounds of each task, and the first pause after a failed repair.
const TICK: Duration = Duration::from_secs(1);
/// The longest pause between two attempts to repair a log.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The tasks that scrub and repair the logs of a broker.
#[derive(Debug)]
pub(crate) struct Repairs {
    shared: Arc<Shared>,
    tasks: Mutex<JoinSet<()>>,
}

/// The state that all tasks of this module share.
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

/// The last failed repair of a replica.
#[derive(Debug)]
struct Failure {
    error: RepairError,
    /// The ranges that have been logged already, so that a retry does not log and count them again.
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
        tasks.spawn(essential("the closing of gaps", gaps::run(Arc::clone(&shared))));
        Self { shared, tasks: Mutex::new(tasks) }
    }

    /// Stops the tasks, and waits until they no longer touch any log.
    pub(crate) async fn stop(&self) {
        self.shared.stop.cancel();
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
    }

    /// Returns an alarm for each damaged replica, and for each elected replica that waits for tiered records.
    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let partitions = self.shared.replicas.partitions();
        let failures = self.shared.failures.lock();
        let alarms = partitions.iter().filter_map(|partition| {
            let damage = partition.log().damage();
            let error = failures.get(&key(partition)).map(|failure| &failure.error);
            // A log may lack its producers or an index although no offset is damaged.
            let is_stuck = error.is_some_and(|error| !is_transient(error));
            (is_stuck || !damage.is_empty()).then(|| alarm(partition, &damage, error))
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

    /// Waits until the next round is due, which takes longer on an idle broker. Returns false if the broker
    /// stops.
    async fn tick(&self) -> bool {
        let pause = async {
            if !self.replicas.wait_while_idle().await {
                tokio::time::sleep(TICK).await;
            }
        };
        self.stop.run_until_cancelled(pause).await.is_some()
    }

    /// The replicas in `dir` that have got their role, and with it the settings of their topic.
    fn partitions_in(&self, dir: &Arc<LogDir>) -> Vec<PartitionHandle> {
        let mut partitions = self.replicas.partitions();
        partitions
            .retain(|partition| Arc::ptr_eq(partition.log().log_dir(), dir) && partition.role().is_assigned);
        partitions
    }

    /// Examines and repairs the logs of `dir`, one at a time, until the broker stops or the directory fails.
    async fn run_repairs(self: Arc<Self>, dir: Arc<LogDir>) {
        let mut pause = ScanPause::default();
        while self.tick().await && dir.check().is_ok() {
            self.failures.lock().retain(|(topic, partition), _| {
                self.replicas.partition(*topic, *partition).is_ok_and(|replica| has_work(&replica))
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

    /// Whether the log has work, and the pause after its last failure has ended. After a failed copy, a new
    /// suspect segment is examined without that pause.
    fn is_due(&self, partition: &PartitionHandle) -> bool {
        let may_retry = |failure: &Failure| {
            let is_of_copy = !matches!(failure.error, RepairError::Interrupted(_));
            failure.retry_at <= Instant::now() || is_of_copy && partition.log().has_suspects()
        };
        has_work(partition) && self.failures.lock().get(&key(partition)).is_none_or(may_retry)
    }

    /// Examines the suspect segments of one log, and copies its damaged ranges from the other replicas or the
    /// object store. Blocks until that is done.
    fn repair(&self, partition: &PartitionHandle) {
        let log = partition.log();
        let name = partition.partition();
        let unexamined =
            log.examine_suspects().err().filter(|error| !matches!(error, CleaningError::Changed));
        if !log.needs_repair() || self.stop.is_cancelled() {
            return self.on_result(partition, unexamined.map(RepairError::from), Vec::new());
        }
        let damage = log.damage();
        let known = self.failures.lock().get(&key(partition)).map(|failure| failure.damage.clone());
        let metrics = self.replicas.metrics();
        // Records that are copied back after tiering was turned off are no sign of a bad disk.
        let refilled_end = partition.refilled_offsets().map(|refilled| refilled.end);
        let is_new = |range: &&DamagedRange| {
            Some(range.end) != refilled_end && !known.as_ref().is_some_and(|known| known.contains(range))
        };
        for range in damage.iter().filter(is_new) {
            metrics.damaged_ranges.add(1);
            tracing::error!(
                partition = %name, offsets = %range, dir = %log.log_dir().path().display(),
                "log is corrupt; copying these offsets from another replica"
            );
        }
        let peers = PeerReplicas::new(&self.calls, partition, &self.settings());
        let remote = self.replicas.tier().map(|tier| tier.remote());
        let mut sources = Sources::new(peers, partition, remote, &self.stop);
        // Lost offsets that all other replicas have left to the object store need not be copied back.
        if let Some((lost, tiered)) = sources.trimmed_elsewhere()
            && log.trim_lost_start(&tiered, self.clock.wall()).is_ok_and(|is_trimmed| is_trimmed)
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
        self.on_result(partition, result.err().or(unexamined.map(RepairError::from)), damage);
    }

    /// Logs a failed repair unless the last one failed in the same way, and schedules the next attempt.
    fn on_result(&self, partition: &PartitionHandle, error: Option<RepairError>, damage: Vec<DamagedRange>) {
        let mut failures = self.failures.lock();
        let Some(error) = error else { return drop(failures.remove(&key(partition))) };
        let before = failures.get(&key(partition));
        let is_new = before.is_none_or(|before| before.error.to_string() != error.to_string());
        if is_new && !is_transient(&error) {
            let Alarm { message, .. } = alarm(partition, &damage, Some(&error));
            tracing::error!(partition = %partition.partition(), "{message}");
        }
        let pause = before.map_or(TICK, |before| (before.pause * 2).min(RETRY_PAUSE_MAX));
        failures.insert(key(partition), Failure { error, damage, pause, retry_at: Instant::now() + pause });
    }
}

fn has_work(partition: &PartitionHandle) -> bool {
    partition.log().has_suspects() || partition.log().needs_repair()
}

fn is_transient(error: &RepairError) -> bool {
    matches!(error, RepairError::Interrupted(CleaningError::Changed | CleaningError::Aborted))
}

fn key(partition: &PartitionHandle) -> (TopicId, PartitionId) {
    (partition.topic_id(), partition.partition().partition)
}

/// The alarm for a damaged replica. `error` is why its last repair has failed, if one has.
fn alarm(partition: &PartitionHandle, damage: &[DamagedRange], error: Option<&RepairError>) -> Alarm {
    let name = partition.partition();
    let accept =
        |range| format!("`klamm partition accept-loss {name} --offsets {range}`, which loses these records");
    let place = match damage {
        [] => String::new(),
        [range] => format!(" at offsets {range}"),
        [range, more @ ..] => format!(" at offsets {range} and in {} more places", more.len()),
    };
    let (code, state) = match error {
        None => (AlarmCode::LogDamaged, "it is being repaired".to_owned()),
        Some(error @ RepairError::NoSoundCopy(range)) => (
            AlarmCode::NoSoundCopy,
            format!(
                "{error}: restore the segment; without a copy of it, all that is left is {}",
                accept(range)
            ),
        ),
        Some(error @ RepairError::PeersUnavailable(range)) => (
            AlarmCode::LogDamaged,
            format!(
                "{error}: start the other replicas; if they are gone, all that is left is {}",
                accept(range)
            ),
        ),
        Some(error) => (AlarmCode::LogDamaged, format!("the repair has failed and is tried again: {error}")),
    };
    let message = format!("the log of {name} is corrupt{place}; {state}");
    let alarm = Alarm::new(code, message).with_partition(name.clone());
    match error {
        Some(RepairError::NoSoundCopy(range) | RepairError::PeersUnavailable(range)) => {
            alarm.with_offsets(range.start..range.end)
        }
        _ => alarm,
    }
}
