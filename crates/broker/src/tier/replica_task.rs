//! The task of one replica: polls its state machine, and runs the machine's tasks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use klamm_metadata::MetadataImage;
use klamm_replica::tier::{PointerProposal, TierOutcome, TierTask, Tiering};
use klamm_rpc::Deadline;
use klamm_tier::segment::{PartitionKey, Retention};
use klamm_types::TierPointer;

use super::error::TaskError;
use super::report::{Activity, Failure, Report};
use super::service::key_of;
use super::{TierService, millis, random, upload, view};
use crate::partition::PartitionHandle;

/// How long a commit is waited for in this broker's image, so that the next task can follow at once.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// An outcome, and the error if it is a failure or a rejection.
type Ended = (TierOutcome, Option<TaskError>);

struct ReplicaTask {
    service: Arc<TierService>,
    partition: PartitionHandle,
    machine: Tiering,
    running: Option<(Activity, BoxFuture<'static, Ended>)>,
    failure: Option<Failure>,
}

/// Returns when the replica is no longer this broker's.
pub(super) async fn run(service: Arc<TierService>, partition: PartitionHandle) {
    // Spreads the polls and the uploads of many partitions over the interval.
    let interval_ms = service.tier.limits().task_interval_ms.max(1);
    tokio::time::sleep(Duration::from_millis(random() % interval_ms.unsigned_abs())).await;
    let mut task = ReplicaTask { service, partition, machine: Tiering::new(), running: None, failure: None };
    while task.service.needs_task(&task.partition) && task.poll().await.is_some() {
        task.wait().await;
    }
}

impl ReplicaTask {
    /// `None` during a shutdown.
    async fn poll(&mut self) -> Option<()> {
        let service = Arc::clone(&self.service);
        let partition = self.partition.clone();
        let mut machine = std::mem::take(&mut self.machine);
        let polling = move || (view::poll(&service, &partition, &mut machine), machine);
        let (polled, machine) = self.service.on_disk(&self.partition, polling).await?;
        self.machine = machine;
        self.note(Activity::Trim, polled.log_error.map(TaskError::from));
        if let Some(task) = polled.task {
            let activity = Activity::of(&task);
            self.running =
                Some((activity, Box::pin(execute(Arc::clone(&self.service), self.partition.clone(), task))));
        } else if self.machine.is_task_obsolete() {
            self.running = None;
            self.end_task(TierOutcome::Failed);
        }
        let now = self.service.clock.now();
        if self.running.is_none() {
            let is_deposed =
                |failure: &Failure| polled.backlog.is_none() && failure.activity != Activity::Trim;
            self.failure
                .take_if(|failure| is_deposed(failure) || failure.is_over(now, &self.service.tier.limits()));
        }
        let is_notable = polled.backlog.is_some() || self.failure.is_some();
        let report = is_notable.then(|| Report {
            partition: self.partition.partition().clone(),
            backlog: polled.backlog,
            failure: self.failure.clone(),
        });
        self.service.reports.set(key_of(&self.partition), report);
        Some(())
    }

    /// Until the running task ends, or the next poll is due.
    async fn wait(&mut self) {
        let clock = self.service.clock;
        let next_poll = clock.after(millis(self.service.tier.limits().task_interval_ms));
        let retry_at = self.machine.retry_at(clock.now()).filter(|_| self.running.is_none());
        let wakeup = clock.instant(retry_at.map_or(next_poll, |at| at.min(next_poll)));
        let running = OptionFuture::from(self.running.as_mut().map(|(_, running)| running));
        let (outcome, error) = tokio::select! {
            Some(ended) = running => ended,
            () = tokio::time::sleep_until(wakeup) => return,
        };
        if let Some((activity, _)) = self.running.take() {
            self.note(activity, error);
        }
        self.end_task(outcome);
    }

    fn end_task(&mut self, outcome: TierOutcome) {
        let settings = view::settings(&self.partition, &self.service.tier.limits());
        self.machine.on_outcome(self.service.clock.now(), &settings, outcome);
    }

    /// Remembers since when the replica has been failing, until the most important activity that fails succeeds.
    fn note(&mut self, activity: Activity, error: Option<TaskError>) {
        let Some(error) = error else {
            self.failure.take_if(|failure| failure.activity == activity);
            return;
        };
        if let Some(held_back) = self.service.failure_log.take() {
            let partition = self.partition.partition();
            tracing::warn!(%partition, %error, held_back, "cannot {}; it is tried again", activity.text());
        }
        let now = self.service.clock.now();
        let limits = self.service.tier.limits();
        if self
            .failure
            .as_ref()
            .is_some_and(|known| known.activity < activity && !known.is_over(now, &limits))
        {
            return;
        }
        let since = self.failure.as_ref().map_or(now, |failure| failure.since);
        self.failure = Some(Failure { activity, since, last: now, reason: error.to_string() });
    }
}

async fn execute(service: Arc<TierService>, partition: PartitionHandle, task: TierTask) -> Ended {
    let key = key_of(&partition);
    let result = match task {
        TierTask::Upload(wanted) => {
            upload::run(&service, &partition, wanted).await.map(TierOutcome::Uploaded)
        }
        TierTask::Retain { pointer, log_start, expired_before, excess_bytes } => {
            retain(&service, key, &pointer, Retention { log_start, expired_before, excess_bytes }).await
        }
        TierTask::Propose(proposal) => return propose(&service, key, &proposal).await,
        TierTask::Collect { pointer } => collect(&service, key, &pointer).await,
    };
    match result {
        Ok(outcome) => (outcome, None),
        Err(error) => (TierOutcome::Failed, Some(error)),
    }
}

async fn retain(
    service: &TierService,
    key: PartitionKey,
    pointer: &TierPointer,
    retention: Retention,
) -> Result<TierOutcome, TaskError> {
    let _slot = service.housekeeping.acquire().await;
    Ok(TierOutcome::Retained(service.tier.remote().retain(key, pointer, retention).await?))
}

async fn propose(service: &TierService, key: PartitionKey, proposal: &PointerProposal) -> Ended {
    match service.proposer.propose(key, proposal).await {
        Ok(Ok(())) => {}
        Ok(Err(rejection)) => return (TierOutcome::Rejected, Some(rejection.into())),
        Err(error) => return (TierOutcome::Failed, Some(error)),
    }
    service.reports.uploaded_segments.add(u64::from(proposal.uploaded_from.is_some()));
    let has_commit = |image: &MetadataImage| {
        let pointer = image.tiers.pointer(key.topic, key.partition);
        pointer.is_some_and(|pointer| pointer.sequence >= proposal.pointer.sequence)
    };
    // After a timeout a later poll finds it.
    let _ = service.metadata.wait_until(has_commit, Deadline::after(IMAGE_TIMEOUT)).await;
    (TierOutcome::Accepted, None)
}

async fn collect(
    service: &TierService,
    key: PartitionKey,
    pointer: &TierPointer,
) -> Result<TierOutcome, TaskError> {
    let _slot = service.housekeeping.acquire().await;
    let store = service.tier.store();
    let keys: Vec<_> = store.list(&key.prefix()).await?.into_iter().map(|object| object.key).collect();
    let sequences = keys.iter().filter_map(|key| PartitionKey::parse(key)).map(|(_, name, _)| name.sequence);
    let highest_sequence = sequences.max().unwrap_or(0);
    let dead = service.tier.remote().dead_keys(key, pointer, keys).await?;
    if !dead.is_empty() {
        store.delete(&dead).await?;
        service.reports.deleted_objects.add(dead.len() as u64);
    }
    Ok(TierOutcome::Collected { highest_sequence })
}
