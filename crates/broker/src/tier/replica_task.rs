//! The task of one tiered replica. It polls the replica's [`Tiering`] machine, runs the upload, retention,
//! proposal or collection that the machine starts, and reports failures.
//!
//! An upload or retention yields a new pointer, a proposal asks the controller to commit it, and a collection
//! deletes the objects that are no longer needed. `lookout.rs` checks that the store has the records that the
//! replica is about to drop.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use klamm_metadata::{MetadataImage, is_always_copied};
use klamm_replica::tier::{PointerProposal, TierMode, TierOutcome, TierTask, Tiering};
use klamm_rpc::Deadline;
use klamm_tier::Hold;
use klamm_tier::segment::{PartitionKey, Retention};
use klamm_types::TierPointer;

use super::context::TierContext;
use super::error::TaskError;
use super::lookout::Lookout;
use super::report::{Activity, Failure, Report};
use super::{millis, random, view};
use crate::partition::PartitionHandle;

/// How long a proposal waits until this broker's image has the commit, so that the next task can follow at
/// once.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The outcome of a task, with the error if it failed or was rejected.
type Ended = (TierOutcome, Option<TaskError>);

struct ReplicaTask {
    context: Arc<TierContext>,
    partition: PartitionHandle,
    machine: Tiering,
    running: Option<(Activity, BoxFuture<'static, Ended>)>,
    lookout: Lookout,
    failure: Option<Failure>,
    /// The pointer at the last poll.
    pointer: Option<TierPointer>,
}

/// Whether `partition` is still this broker's replica, and is tiered or has been.
pub(super) fn is_needed(context: &TierContext, partition: &PartitionHandle) -> bool {
    let is_tiered =
        partition.tier_pointer().is_some() || view::mode(&context.host.image(), partition) != TierMode::Off;
    is_tiered && !partition.role().is_failed && context.host.hosts(partition)
}

/// Runs until the replica needs no task any more, or the broker shuts down.
pub(super) async fn run(context: Arc<TierContext>, partition: PartitionHandle) {
    // A random delay spreads the polls and the uploads of many partitions over the interval.
    let interval_ms = context.tier.limits().task_interval_ms.max(1);
    let delay = Duration::from_millis(random() % interval_ms.unsigned_abs());
    let pointer = partition.tier_pointer();
    let _ = tokio::time::timeout(delay, partition.remote_records.needs_poll.notified()).await;
    let lookout = Lookout::default();
    let mut task = ReplicaTask {
        context,
        partition,
        machine: Tiering::new(),
        running: None,
        lookout,
        failure: None,
        pointer,
    };
    while is_needed(&task.context, &task.partition) && task.poll().await.is_some() {
        task.wait().await;
    }
}

impl ReplicaTask {
    /// Polls the machine, starts its next task, and updates the report. Returns `None` during a shutdown.
    async fn poll(&mut self) -> Option<()> {
        self.notice_discard().await;
        let context = Arc::clone(&self.context);
        let partition = self.partition.clone();
        let mut machine = std::mem::take(&mut self.machine);
        let polling = move || (view::poll(&context, &partition, &mut machine), machine);
        let (polled, machine) = self.context.disk_work.run(self.partition.log(), polling).await?;
        self.machine = machine;
        self.note(Activity::Trim, polled.log_error.map(TaskError::from));
        self.lookout.maybe_start(&self.context, &self.partition, polled.unseen);
        if let Some(task) = polled.task {
            let activity = Activity::of(&task);
            self.running =
                Some((activity, Box::pin(execute(Arc::clone(&self.context), self.partition.clone(), task))));
        } else if self.machine.is_task_obsolete() {
            self.running = None;
            self.end_task(TierOutcome::Failed);
        }
        let now = self.context.clock.now();
        if self.running.is_none() && self.lookout.running.is_none() {
            let is_deposed = |failure: &Failure| {
                polled.backlog.is_none() && !matches!(failure.activity, Activity::Look | Activity::Trim)
            };
            self.failure
                .take_if(|failure| is_deposed(failure) || failure.is_over(now, &self.context.tier.limits()));
        }
        let is_notable = polled.backlog.is_some() || self.failure.is_some();
        let report = is_notable.then(|| Report {
            partition: self.partition.partition().clone(),
            backlog: polled.backlog,
            failure: self.failure.clone(),
        });
        self.context.reports.set(self.partition.tier_key(), report);
        Some(())
    }

    /// Turning tiering off empties the pointer without a proposal, so each replica keeps a receipt afterwards.
    async fn notice_discard(&mut self) {
        let old = std::mem::replace(&mut self.pointer, self.partition.tier_pointer());
        if let Some((old, new)) = old.zip(self.pointer)
            && new.discarded_end > old.discarded_end
        {
            self.context.receipts.keep(self.partition.tier_key(), old).await;
        }
    }

    /// Waits until the running task or look ends, or the next poll is due.
    async fn wait(&mut self) {
        let clock = self.context.clock;
        let next_poll = clock.after(millis(self.context.tier.limits().task_interval_ms));
        let retry_at = self.machine.retry_at(clock.now()).filter(|_| self.running.is_none());
        let retries = retry_at.into_iter().chain(self.lookout.retry_at(clock.now()));
        let wakeup = clock.instant(retries.fold(next_poll, Ord::min));
        let looking = OptionFuture::from(self.lookout.running.as_mut());
        let running = OptionFuture::from(self.running.as_mut().map(|(_, running)| running));
        let (outcome, error) = tokio::select! {
            Some(ended) = running => ended,
            Some(looked) = looking => {
                self.lookout.on_ended(&self.context, looked.is_err());
                return self.note(Activity::Look, looked.err());
            }
            () = self.partition.remote_records.needs_poll.notified() => return,
            () = tokio::time::sleep_until(wakeup) => return,
        };
        if let Some((activity, _)) = self.running.take() {
            self.note(activity, error);
        }
        self.end_task(outcome);
    }

    fn end_task(&mut self, outcome: TierOutcome) {
        tracing::debug!(partition = %self.partition.partition(), ?outcome, "tiering task ended");
        let settings = view::settings(&self.context, &self.partition);
        self.machine.on_outcome(self.context.clock.now(), &settings, outcome);
    }

    /// Records the result of `activity`. The replica counts as failing until the most important activity that
    /// has failed succeeds.
    fn note(&mut self, activity: Activity, error: Option<TaskError>) {
        let Some(error) = error else {
            self.failure.take_if(|failure| failure.activity == activity);
            return;
        };
        let partition = self.partition.partition();
        if let Some(held_back) = self.context.failure_log.take() {
            tracing::warn!(%partition, %error, held_back, "cannot {}; it is tried again", activity.text());
        } else {
            tracing::debug!(%partition, %error, "cannot {}; it is tried again", activity.text());
        }
        let now = self.context.clock.now();
        let limits = self.context.tier.limits();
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

async fn execute(context: Arc<TierContext>, partition: PartitionHandle, task: TierTask) -> Ended {
    let key = partition.tier_key();
    tracing::debug!(partition = %partition.partition(), ?task, "tiering task started");
    let result = match task {
        TierTask::Upload(wanted) => {
            let is_internal = is_always_copied(&context.host.image(), &partition.partition().topic);
            context.uploader.upload(&partition, wanted, is_internal).await.map(TierOutcome::Uploaded)
        }
        TierTask::Retain { pointer, log_start, expired_before, excess_bytes } => {
            retain(&context, key, &pointer, Retention { log_start, expired_before, excess_bytes }).await
        }
        TierTask::Propose(proposal) => return propose(&context, key, &proposal).await,
        TierTask::Collect { pointer } => collect(&context, &partition, &pointer).await,
    };
    match result {
        Ok(outcome) => (outcome, None),
        Err(error) => (TierOutcome::Failed, Some(error)),
    }
}

async fn retain(
    context: &TierContext,
    key: PartitionKey,
    pointer: &TierPointer,
    retention: Retention,
) -> Result<TierOutcome, TaskError> {
    let _slot = context.housekeeping.acquire().await;
    Ok(TierOutcome::Retained(context.tier.remote().retain(key, pointer, retention).await?))
}

async fn propose(context: &TierContext, key: PartitionKey, proposal: &PointerProposal) -> Ended {
    let current = context.metadata.image().tiers.pointer(key.topic, key.partition).copied();
    if let Some(current) = current.filter(|_| proposal.pointer.is_empty()) {
        context.receipts.keep(key, current).await;
    }
    match context.proposer.propose(key, proposal).await {
        Ok(Ok(())) => {}
        Ok(Err(rejection)) => return (TierOutcome::Rejected, Some(rejection.into())),
        Err(error) => return (TierOutcome::Failed, Some(error)),
    }
    context.reports.uploaded_segments.add(u64::from(proposal.uploaded_from.is_some()));
    let has_commit = |image: &MetadataImage| {
        let pointer = image.tiers.pointer(key.topic, key.partition);
        pointer.is_some_and(|pointer| pointer.sequence >= proposal.pointer.sequence)
    };
    // If the wait times out, a later poll finds the new pointer.
    let _ = context.metadata.wait_until(has_commit, Deadline::after(IMAGE_TIMEOUT)).await;
    if proposal.uploaded_from.is_some() {
        context.bucket.on_uploaded();
    }
    (TierOutcome::Accepted, None)
}

async fn collect(
    context: &TierContext,
    partition: &PartitionHandle,
    pointer: &TierPointer,
) -> Result<TierOutcome, TaskError> {
    let _slot = context.housekeeping.acquire().await;
    let store = context.tier.store();
    let key = partition.tier_key();
    let objects = store.list(&key.prefix()).await?;
    let keys: Vec<_> = objects.iter().map(|object| object.key.clone()).collect();
    let sequences = keys.iter().filter_map(|key| PartitionKey::parse(key)).map(|(_, name, _)| name.sequence);
    let highest_sequence = sequences.max().unwrap_or(0);
    let is_replaced = partition.tier_pointer().is_some_and(|current| current.sequence > pointer.sequence);
    let dead = match context.tier.remote().dead_keys(key, pointer, keys).await {
        // `pointer` may be as old as `klamm.trash.retention.ms`. A leader with a lower value of that setting
        // has deleted the pointer's list of segments, so this round deletes nothing. A later round has a
        // later pointer.
        Err(error) if error.is_damage() && is_replaced => Vec::new(),
        result => result?,
    };
    if !dead.is_empty() {
        let holds = Hold::list(store, key.topic).await?;
        if holds.iter().any(|hold| hold.is_active(context.wall())) || !context.bucket.may_delete() {
            tracing::debug!(partition = %partition.partition(), ?holds, "dead objects may not be deleted yet");
            return Ok(TierOutcome::Failed);
        }
        let ended: Vec<_> = holds.into_iter().map(Hold::key).collect();
        store.delete(&ended).await?;
        store.delete(&dead).await?;
        context.reports.deleted_objects.add(dead.len() as u64);
        let deleted = objects.iter().filter(|object| dead.binary_search(&object.key).is_ok());
        tracing::info!(
            partition = %partition.partition(),
            objects = dead.len(),
            bytes = deleted.map(|object| object.len).sum::<u64>(),
            remote_start = %pointer.start,
            "deleted objects that neither the partition nor a backup of the grace needs"
        );
    }
    Ok(TierOutcome::Collected { highest_sequence })
}
