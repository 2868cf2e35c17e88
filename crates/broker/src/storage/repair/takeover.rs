//! The takeover: gives an elected replica what the object store has and its log lacks, so that it can lead.
//!
//! Records in the store are final, so a leader must continue after them. Its log may end before them or
//! differ from them after an unclean election, after the loss of all disks of a partition, and after `klamm
//! restore`. The partition does not serve until this task has made the log agree with the store.
//!
//! The same task restores the leader epochs of remote offsets if a replica has lost them.
//!
//! Each remote segment ends with a trailer, which has the log's leader epochs and producers at the segment's
//! end (the `CutState`). Of a compacted topic the store has only a copy (`is_copy`), and its replicas keep
//! all records on their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use klamm_log::{Agreement, CutState, CutStateError, Log, LogError, ReadError, TakeoverError};
use klamm_tier::segment::{PartitionKey, Selection};
use klamm_tier::{Remote, RemoteError, RemoteRead, with_retries};
use klamm_types::{Alarm, AlarmCode, PartitionId, TierPointer, Timestamp, TopicId};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::{RETRY_PAUSE_MAX, Shared, TICK, key};
use crate::blocking::run_blocking;
use crate::partition::{PartitionHandle, Progress, Takeover};

/// How many partitions read from the store at once.
const RUNNING_MAX: usize = 32;
/// The size of one read from the store's copy of a compacted topic.
const COPY_READ_BYTES: usize = 2 << 20;
/// The pause between two attempts to restore leader epochs. It is long, because a replica can serve without
/// the epochs of its remote offsets.
const EPOCHS_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("this broker has no object store: set klamm.remote.url")]
    NoStore,
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    State(#[from] CutStateError),
    #[error("its own log cannot be compared: {0}")]
    Read(#[from] ReadError),
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
    /// The leader epoch or the range of tiered offsets has changed, or the disk hangs.
    #[error("the partition has changed meanwhile")]
    Changed,
}

/// The attempts that are running, and those that wait for a retry.
#[derive(Debug, Default)]
pub(super) struct Takeovers {
    running: Mutex<BTreeSet<(TopicId, PartitionId)>>,
    retries: Mutex<BTreeMap<(TopicId, PartitionId), Retry>>,
}

#[derive(Debug)]
struct Retry {
    at: Instant,
    pause: Duration,
    /// Why the last attempt has failed.
    error: Option<String>,
}

impl Takeovers {
    /// Returns an alarm if `partition` is elected and waits for its takeover. The metadata already shows it
    /// as the leader, so only the alarm explains why it does not serve.
    pub(super) fn alarm(&self, partition: &PartitionHandle) -> Option<Alarm> {
        Takeover::of(partition)?;
        let error = self.retries.lock().get(&key(partition)).and_then(|retry| retry.error.clone());
        let reason = error.as_deref().unwrap_or("it is reading them");
        let name = partition.partition();
        let message = format!("{name} has no leader until it gets its tiered records: {reason}");
        Some(Alarm::new(AlarmCode::LeaderAwaitsStore, message).with_partition(name.clone()))
    }

    /// Records the start of an attempt. Returns false if one is running, or the next one is not due.
    fn try_begin(&self, partition: &PartitionHandle) -> bool {
        let is_due = self.retries.lock().get(&key(partition)).is_none_or(|retry| retry.at <= Instant::now());
        is_due && self.running.lock().insert(key(partition))
    }

    /// Records the end of an attempt. The next one waits for `pause` if that is given, and otherwise for a
    /// time that doubles with each error.
    fn end(&self, partition: &PartitionHandle, pause: Option<Duration>, error: Option<Error>) {
        let mut retries = self.retries.lock();
        let before = retries.remove(&key(partition));
        let error = error.filter(|error| !matches!(error, Error::Changed)).map(|error| error.to_string());
        if let Some(error) = &error
            && before.as_ref().is_none_or(|before| before.error.is_none())
        {
            tracing::warn!(partition = %partition.partition(), error, "cannot get tiered records; trying again");
        }
        if error.is_some() || pause.is_some() {
            let pause =
                pause.unwrap_or(before.map_or(TICK, |before| (before.pause * 2).min(RETRY_PAUSE_MAX)));
            retries.insert(key(partition), Retry { at: Instant::now() + pause, pause, error });
        }
        self.running.lock().remove(&key(partition));
    }
}

/// Starts an attempt for each replica that needs one, in every round, until the broker stops.
pub(super) async fn run(shared: Arc<Shared>) {
    let permits = Arc::new(Semaphore::new(RUNNING_MAX));
    let mut tasks = JoinSet::new();
    while shared.tick().await {
        while tasks.try_join_next().is_some() {}
        let mut partitions = match shared.replicas.image().tiers.pointers().next() {
            Some(_) => shared.replicas.partitions(),
            None => Vec::new(),
        };
        partitions
            .retain(|partition| Takeover::of(partition).is_some() || partition.log().lacks_remote_epochs());
        if partitions.iter().any(|partition| Takeover::of(partition).is_some()) {
            // The partition is unavailable until its takeover ends, and an idle broker would delay the
            // retries.
            shared.replicas.idleness.note_work();
        }
        let keys: BTreeSet<_> = partitions.iter().map(key).collect();
        shared.takeovers.retries.lock().retain(|key, _| keys.contains(key));
        for partition in partitions.into_iter().filter(|partition| shared.takeovers.try_begin(partition)) {
            let shared = Arc::clone(&shared);
            let permits = Arc::clone(&permits);
            let task = async move {
                let _permit = permits.acquire().await;
                shared.stop.run_until_cancelled(attempt(&shared, &partition)).await;
            };
            tasks.spawn(task.boxed());
        }
    }
    while tasks.join_next().await.is_some() {}
}

async fn attempt(shared: &Shared, partition: &PartitionHandle) {
    let remote = shared.replicas.tier().map(|tier| tier.remote().clone());
    let (pause, result) = match Takeover::of(partition) {
        Some(takeover) => (None, Attempt { partition, takeover, remote }.run().await),
        None => (Some(EPOCHS_PAUSE), restore_epochs(partition, remote).await),
    };
    shared.takeovers.end(partition, pause, result.err());
}

pub(super) fn remote_key(partition: &PartitionHandle) -> PartitionKey {
    PartitionKey::new(partition.topic_id(), partition.partition().partition)
}

/// Reads the leader epochs from the trailer of the newest remote segment, and gives them to the log.
async fn restore_epochs(partition: &PartitionHandle, remote: Option<Remote>) -> Result<(), Error> {
    let Some(newest) = partition.tier_pointer().and_then(|tiered| tiered.newest) else { return Ok(()) };
    let trailer = remote.ok_or(Error::NoStore)?.trailer(remote_key(partition), newest).await?;
    let state = CutState::from_bytes(&trailer.state)?;
    let log = Arc::clone(partition.log());
    Ok(run_blocking(move || log.restore_remote_epochs(state.epochs())).await??)
}

/// One attempt at the takeover of a partition.
struct Attempt<'a> {
    partition: &'a PartitionHandle,
    takeover: Takeover,
    remote: Option<Remote>,
}

impl Attempt<'_> {
    /// Compares the log with the store. A log that differs restarts after the tiered records, or is
    /// downloaded if the topic is compacted. Then transactions that are open in the tiered records are ended.
    async fn run(&self) -> Result<(), Error> {
        let Takeover { epoch, tiered } = self.takeover;
        let log = Arc::clone(self.partition.log());
        let own_start = log.local_start_offset();
        let own_end = log.log_end_offset();
        let agreement = run_blocking(move || log.confirmed_agreement(&tiered)).await??;
        // The store is read before the log is changed, because the log may be the only other copy.
        let stored = match tiered.newest {
            Some(newest) => {
                let trailer = self.remote()?.trailer(remote_key(self.partition), newest).await?;
                Some((CutState::from_bytes(&trailer.state)?, trailer.index.aborted))
            }
            None => None,
        };
        let is_copied = agreement != Agreement::Agrees && tiered.is_copy && stored.is_some();
        let dropped = if agreement == Agreement::Agrees { own_end..own_end } else { own_start..own_end };
        let dropped_bytes = if dropped.is_empty() { 0 } else { self.partition.log().size_bytes() };
        if stored.is_some() && !dropped.is_empty() {
            // The records that the log drops must be in the store. The store's copy of a compacted log is
            // downloaded in place of the log, so all of that copy must be there.
            let needed =
                if is_copied { tiered.start..tiered.end } else { own_start..own_end.min(tiered.end) };
            self.remote()?.confirm(remote_key(self.partition), &tiered, needed).boxed().await?;
        }
        if is_copied {
            self.download(tiered).boxed().await?;
        }
        self.change(move |log, now| {
            if agreement != Agreement::Agrees && !is_copied {
                log.restart_after_tiered(&tiered, stored.as_ref().map(|(state, _)| state), now)?;
            }
            if let Some((state, aborted)) = &stored {
                log.end_tiered_transactions(&tiered, state, aborted, epoch, now)?;
            }
            Ok(Progress::Complete)
        })
        .await?;
        tracing::info!(
            partition = %self.partition.partition(), ?agreement, ?dropped, dropped_bytes, tiered_end = %tiered.end,
            "leading after the records in the object store"
        );
        Ok(())
    }

    /// Replaces the log by the store's copy of a compacted topic.
    async fn download(&self, tiered: TierPointer) -> Result<(), Error> {
        let remote = self.remote()?;
        let key = remote_key(self.partition);
        let mut next = tiered.start;
        loop {
            let read = || remote.read(key, &tiered, Selection::all(next..tiered.end, COPY_READ_BYTES));
            let RemoteRead { records, end, .. } = with_retries(read).await?;
            self.change(move |log, now| {
                if next == tiered.start {
                    log.begin_copy(&tiered, &records, now)?;
                }
                log.append_copy(&tiered, &records, end, now).map(|()| Progress::Partial)
            })
            .await?;
            if end >= tiered.end {
                break;
            }
            next = end;
        }
        // The checkpoint is written outside the partition's lock. Otherwise the metadata of all partitions
        // would wait for the disk.
        let log = Arc::clone(self.partition.log());
        run_blocking(move || log.checkpoint()).await??;
        Ok(())
    }

    /// Changes the log under the partition's lock, unless the takeover has become outdated.
    async fn change(
        &self,
        change: impl FnOnce(&Log, Timestamp) -> Result<Progress, TakeoverError> + Send + 'static,
    ) -> Result<(), Error> {
        let partition = self.partition.clone();
        let takeover = self.takeover;
        match run_blocking(move || takeover.change_log(&partition, change)).await?? {
            true => Ok(()),
            false => Err(Error::Changed),
        }
    }

    fn remote(&self) -> Result<&Remote, Error> {
        self.remote.as_ref().ok_or(Error::NoStore)
    }
}
