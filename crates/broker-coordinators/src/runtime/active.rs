//! Runs a coordinator's shard for one partition that this broker leads.
//!
//! Each request, timer or change of topics is one step, which changes the state at once. [`OpenAppend`]
//! collects the records of several steps, and [`ActiveShard::flush`] appends them to the log. Responses are
//! sent once the append is committed. If the log rejects the append, the state from before its first step is
//! restored.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_broker::partition::{Acks, AppendError, AppendFailure, AppendOptions, AppendOrigin, Appended};
use klamm_coordinator::{Context, Effects, RequestId, Shard, TopicChanges};
use klamm_record::{EndTxnMarker, TransactionResult};
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, mutant};
use tokio::time::timeout;

use super::host::{Responder, ShardHost, TransactionEnd};
use super::outgoing::{Atomicity, OutgoingBatches};
use super::rebalance_log::RebalanceLog;
use crate::error::CoordinatorError;

/// How long to wait before running timers again whose records were rejected, in milliseconds.
const TICK_RETRY_MS: i64 = 500;
/// From this size on, an append is written before another request is handled.
const APPEND_BYTES_MAX: usize = 1 << 20;

/// An append got other offsets than expected, so the state may differ from the log. The log must be replayed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Diverged;

/// A response to send once everything appended before it is committed.
enum Reply<S: Shard> {
    Response(RequestId, S::Response),
    TransactionEnded(Responder<()>),
}

/// The records and responses of steps that are not in the log yet.
struct OpenAppend<S: Shard> {
    /// The state before the first of these steps; `None` if there was no step yet.
    before: Option<S>,
    batches: OutgoingBatches,
    replies: Vec<Reply<S>>,
    /// The requests of these steps, which fail if the append is rejected.
    requests: Vec<RequestId>,
    /// Whether one of these steps ran timers.
    has_timer_step: bool,
}

/// An append that is not committed yet.
struct AwaitedAppend<S: Shard> {
    first_offset: Offset,
    end_offset: Offset,
    outcome: BoxFuture<'static, Result<Appended, AppendFailure>>,
    replies: Vec<Reply<S>>,
}

/// A shard that handles requests. It exists for one leader epoch.
pub(super) struct ActiveShard<S: Shard> {
    host: Arc<ShardHost<S>>,
    epoch: LeaderEpoch,
    state: S,
    /// The log end after the last append by this shard.
    log_end_offset: Offset,
    open: OpenAppend<S>,
    awaited: VecDeque<AwaitedAppend<S>>,
    /// The state after each append that is not known to be committed, with the end offset of the append.
    uncommitted: VecDeque<(Offset, S)>,
    /// The newest committed state; `None` if `uncommitted` is empty.
    committed: Option<S>,
    /// How many appends of this shard are known to be committed.
    committed_appends: u64,
    waiting: HashMap<RequestId, Responder<S::Response>, foldhash::fast::FixedState>,
    last_request: u64,
    /// Timers do not run before this time.
    next_tick_min: Timestamp,
    rebalance_log: RebalanceLog,
}

impl<S: Shard> ActiveShard<S> {
    /// Starts to handle requests. The whole log must be committed and replayed into `state`.
    pub(super) fn start(host: Arc<ShardHost<S>>, epoch: LeaderEpoch, state: S) -> Self {
        let mut this = Self {
            open: OpenAppend::new(&host, None),
            log_end_offset: host.partition.log().log_end_offset(),
            host,
            epoch,
            state,
            awaited: VecDeque::new(),
            uncommitted: VecDeque::new(),
            committed: None,
            committed_appends: 0,
            waiting: HashMap::default(),
            last_request: 0,
            next_tick_min: Timestamp(i64::MIN),
            rebalance_log: RebalanceLog::default(),
        };
        this.step(None, Atomicity::Divisible, |state, context, effects| state.on_loaded(context, effects));
        this.flush();
        this
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The newest committed state.
    pub(super) fn committed(&self) -> &S {
        let open = self.open.before.as_ref().unwrap_or(&self.state);
        self.committed.as_ref().unwrap_or(open)
    }

    /// Identifies the newest committed state within this leader epoch.
    pub(super) fn committed_appends(&self) -> u64 {
        self.committed_appends
    }

    pub(super) fn has_pending_work(&self) -> bool {
        self.state.has_pending_work() || self.committed().has_pending_work()
    }

    /// Handles a request. [`flush`](Self::flush) must follow.
    pub(super) fn on_request(&mut self, request: S::Request, responder: Responder<S::Response>) {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        self.waiting.insert(id, responder);
        self.step(Some(id), Atomicity::OneBatch, |state, context, effects| {
            state.on_request(context, id, request, effects);
        });
    }

    /// Handles topics that were created, changed or deleted.
    pub(super) fn on_topics_changed(&mut self, changes: &TopicChanges) {
        self.step(None, Atomicity::Divisible, |state, context, effects| {
            state.on_topics_changed(context, changes, effects);
        });
        self.flush();
    }

    /// When to call [`on_time`](Self::on_time) next.
    pub(super) fn next_wakeup(&self) -> Option<Timestamp> {
        self.state.next_wakeup().map(|at| at.max(self.next_tick_min))
    }

    /// Runs the timers that are due.
    pub(super) fn on_time(&mut self) {
        let now = self.host.clock.now();
        if self.next_wakeup().is_none_or(|at| at > now) {
            return;
        }
        self.next_tick_min = now.plus_millis(1);
        self.open.has_timer_step = true;
        let mut expired = Vec::new();
        self.step(None, Atomicity::Divisible, |state, context, effects| {
            state.on_tick(context, effects);
            expired.extend(effects.records.iter().filter_map(S::expired_by));
        });
        if let Some(what) = expired.first() {
            let partition = self.host.partition.partition();
            tracing::info!(%partition, count = expired.len(), "deleted unused {what}");
        }
        self.flush();
    }

    /// Writes the marker of a transaction that has records in this partition, and applies or drops these
    /// records.
    pub(super) fn on_transaction_end(&mut self, end: TransactionEnd, responder: Responder<()>) {
        // Flush first: if the marker is rejected, earlier records must not fail with it.
        self.flush();
        let marker = EndTxnMarker {
            result: if end.committed { TransactionResult::Commit } else { TransactionResult::Abort },
            coordinator_epoch: end.coordinator_epoch,
        };
        let (id, epoch) = end.producer;
        let wall = self.host.clock.wall();
        let Ok(batch) = marker.batch(id, ProducerEpoch(epoch), wall, self.epoch) else {
            return respond(responder, Err(CoordinatorError::Unstorable));
        };
        let before = self.state.clone();
        self.state.replay_end_transaction(self.log_end_offset, id, end.committed);
        let mut replies = vec![Reply::TransactionEnded(responder)];
        if mutant!("marker-ack-before-commit") {
            self.send(std::mem::take(&mut replies));
        }
        let origin = if end.bumps_epoch { AppendOrigin::EndOfTransaction } else { AppendOrigin::Internal };
        if let Err((error, replies)) = self.append((batch.into(), 1), origin, before.clone(), replies) {
            self.state = before;
            self.fail_replies(replies, error);
        }
    }

    /// Whether the open append is so large that [`flush`](Self::flush) must be called before more requests
    /// are handled.
    pub(super) fn is_full(&self) -> bool {
        self.open.batches.size_max() >= APPEND_BYTES_MAX
    }

    /// Runs one step, and adds its records and responses to the open append. Records of a transaction get an
    /// append of their own, since all batches of an append have the same producer.
    fn step(
        &mut self,
        request: Option<RequestId>,
        atomicity: Atomicity,
        run: impl FnOnce(&mut S, &Context, &mut Effects<S::Record, S::Response>),
    ) {
        let before = self.state.clone();
        let next_offset = self.log_end_offset.plus(self.open.batches.record_count());
        let context = self.host.context(next_offset);
        let mut effects = Effects::default();
        run(&mut self.state, &context, &mut effects);
        self.add_step(request, atomicity, before, context.wall, effects);
    }

    /// Adds the effects of a step, which has changed the state from `before`, to the open append. This is not part
    /// of [`step`](Self::step), which is compiled again for each of its callers.
    fn add_step(
        &mut self,
        request: Option<RequestId>,
        atomicity: Atomicity,
        before: S,
        wall: Timestamp,
        effects: Effects<S::Record, S::Response>,
    ) {
        let Effects { records, producer, responses, rebalances } = effects;
        let records: Vec<_> = records.iter().map(S::encode).collect();
        if producer.is_some() && !self.open.batches.is_empty() {
            let after = std::mem::replace(&mut self.state, before.clone());
            if let Err(error) = self.try_flush() {
                // The step was based on a state that has just been undone.
                return self.fail(request, error);
            }
            self.state = after;
        }
        if producer.is_some() {
            self.open.batches = self.host.batches(producer);
        }
        if let Err(reason) = self.open.batches.add(&records, wall, atomicity) {
            tracing::warn!(
                partition = %self.host.partition.partition(), %reason,
                "the records of one coordinator operation are too large"
            );
            self.state = before;
            self.next_tick_min = self.tick_retry_time();
            return self.fail(request, CoordinatorError::Unstorable);
        }
        for (group, rebalance) in &rebalances {
            self.rebalance_log.write(wall, group, rebalance);
        }
        self.open.before.get_or_insert(before);
        self.open.requests.extend(request);
        self.open.replies.extend(responses.into_iter().map(|(id, response)| Reply::Response(id, response)));
        if producer.is_some() {
            self.flush();
        }
    }

    /// Appends the records of all steps since the last call.
    pub(super) fn flush(&mut self) {
        // On an error, the requests of these steps have already failed.
        let _ = self.try_flush();
    }

    fn try_flush(&mut self) -> Result<(), CoordinatorError> {
        let new = OpenAppend::new(&self.host, None);
        let OpenAppend { before, batches, replies, requests, has_timer_step } =
            std::mem::replace(&mut self.open, new);
        let Some(before) = before else { return Ok(()) };
        if batches.is_empty() {
            match self.awaited.back_mut() {
                Some(last) => last.replies.extend(replies),
                None if self.uncommitted.is_empty() => self.send(replies),
                None => self.send_when_committed(replies),
            }
            return Ok(());
        }
        let count = batches.record_count();
        let appended = match batches.build() {
            Ok(bytes) => self.append((bytes, count), AppendOrigin::Internal, before.clone(), replies),
            Err(error) => {
                tracing::error!(
                    partition = %self.host.partition.partition(), %error,
                    "cannot build record batch"
                );
                Err((CoordinatorError::Unstorable, replies))
            }
        };
        appended.map_err(|(error, _)| {
            // Only the requests of these steps fail. These steps may also have responded to earlier requests,
            // such as those of members that waited for a rebalance. They are pending again in `before`, and
            // are answered later.
            self.state = before;
            for request in requests {
                self.fail(Some(request), error);
            }
            if has_timer_step {
                self.next_tick_min = self.tick_retry_time();
            }
            error
        })
    }

    /// Holds `replies` back while appends that have timed out are not committed. The replies rest on their
    /// changes, which a new leader may lack.
    fn send_when_committed(&mut self, replies: Vec<Reply<S>>) {
        if replies.is_empty() {
            return;
        }
        let host = Arc::clone(&self.host);
        let epoch = self.epoch;
        let end = self.log_end_offset;
        let outcome = Box::pin(async move {
            let committed = timeout(host.config.append_timeout, host.partition.until_committed(end)).await;
            committed.map_err(|_| AppendError::TimedOut)?;
            // After a change of the leader, the high watermark may include another leader's records.
            host.partition.check_leads(epoch).map_err(|_| AppendError::LeaseExpired)?;
            let log_start_offset = host.partition.log().log_start_offset();
            Ok(Appended { base_offset: end, append_time: Timestamp::NONE, log_start_offset })
        });
        self.awaited.push_back(AwaitedAppend { first_offset: end, end_offset: end, outcome, replies });
    }

    /// Appends `count` records, which changed the state from `before` to the current one. If they are
    /// rejected, the caller must restore the state, and gets the replies back.
    fn append(
        &mut self,
        (bytes, count): (bytes::Bytes, i64),
        origin: AppendOrigin,
        before: S,
        replies: Vec<Reply<S>>,
    ) -> Result<(), (CoordinatorError, Vec<Reply<S>>)> {
        let options = AppendOptions {
            acks: Acks::All,
            timeout: self.host.config.append_timeout,
            leader_epoch: Some(self.epoch),
            origin,
            first_sequence: None,
        };
        let pending = self.host.partition.append(bytes, &options);
        if let Some(Err(failure)) = pending.known() {
            self.host.metrics.refused_appends.add(1);
            tracing::debug!(
                partition = %self.host.partition.partition(), error = %failure,
                "coordinator append rejected"
            );
            return Err((failure.into(), replies));
        }
        self.host.metrics.appends.add(1);
        self.host.metrics.records.add(count.unsigned_abs());
        let first_offset = self.log_end_offset;
        let end_offset = first_offset.plus(count);
        self.log_end_offset = end_offset;
        if self.uncommitted.is_empty() {
            self.committed = Some(before);
        }
        self.uncommitted.push_back((end_offset, self.state.clone()));
        let outcome = Box::pin(pending.done());
        self.awaited.push_back(AwaitedAppend { first_offset, end_offset, outcome, replies });
        Ok(())
    }

    /// Waits until the oldest append is committed or has failed; forever if there is none. The caller must
    /// pass the result to [`on_acknowledged`](Self::on_acknowledged). May be cancelled and called again.
    pub(super) async fn acknowledged(&mut self) -> Result<Appended, AppendFailure> {
        match self.awaited.front_mut() {
            Some(oldest) => oldest.outcome.as_mut().await,
            None => std::future::pending().await,
        }
    }

    /// Sends the responses that waited for the oldest append.
    pub(super) fn on_acknowledged(
        &mut self,
        outcome: Result<Appended, AppendFailure>,
    ) -> Result<(), Diverged> {
        let Some(AwaitedAppend { first_offset, end_offset, replies, .. }) = self.awaited.pop_front() else {
            return Ok(());
        };
        match outcome {
            Ok(appended) if appended.base_offset == first_offset => {
                self.on_committed(end_offset);
                self.send(replies);
            }
            Ok(appended) => {
                let (partition, actual) = (self.host.partition.partition(), appended.base_offset);
                tracing::error!(
                    %partition, expected = %first_offset, %actual,
                    "another writer appended to the coordinator's log"
                );
                self.fail_replies(replies, CoordinatorError::NotCoordinator);
                return Err(Diverged);
            }
            // For example after a timeout, the records are still in the log and may be committed later.
            Err(failure) => {
                let partition = self.host.partition.partition();
                tracing::debug!(%partition, error = %failure, "coordinator append not committed");
                self.fail_replies(replies, (&failure).into());
            }
        }
        Ok(())
    }

    /// Checks the high watermark after a change of the partition. Appends that have timed out may be
    /// committed by now.
    pub(super) fn on_partition_changed(&mut self) {
        if self.uncommitted.is_empty() {
            return;
        }
        let high_watermark = self.host.partition.bounds().high_watermark;
        // Read the high watermark before checking the leader epoch. If this broker has lost its leadership,
        // the high watermark may include another leader's records at the same offsets (KAFKA-20634).
        if self.host.partition.check_leads(self.epoch).is_ok() {
            self.on_committed(high_watermark);
        }
    }

    /// Drops the states that are not needed any more, since everything before `end` is committed.
    fn on_committed(&mut self, end: Offset) {
        while let Some((_, copy)) = self.uncommitted.pop_front_if(|(end_offset, _)| *end_offset <= end) {
            self.committed = Some(copy);
            self.committed_appends += 1;
        }
        if self.uncommitted.is_empty() {
            self.committed = None;
        }
    }

    fn send(&mut self, replies: Vec<Reply<S>>) {
        for reply in replies {
            match reply {
                // If the request was cancelled, there is no receiver.
                Reply::Response(id, response) => {
                    if let Some(responder) = self.waiting.remove(&id) {
                        respond(responder, Ok(response));
                    }
                }
                Reply::TransactionEnded(responder) => respond(responder, Ok(())),
            }
        }
    }

    fn fail_replies(&mut self, replies: Vec<Reply<S>>, error: CoordinatorError) {
        for reply in replies {
            match reply {
                Reply::Response(id, _) => self.fail(Some(id), error),
                Reply::TransactionEnded(responder) => respond(responder, Err(error)),
            }
        }
    }

    fn fail(&mut self, request: Option<RequestId>, error: CoordinatorError) {
        if let Some(responder) = request.and_then(|id| self.waiting.remove(&id)) {
            respond(responder, Err(error));
        }
    }

    /// Stops handling requests: all pending ones fail with `error`.
    pub(super) fn resign(self, error: CoordinatorError) {
        for (_, responder) in self.waiting {
            respond(responder, Err(error));
        }
        for reply in self.awaited.into_iter().flat_map(|append| append.replies) {
            if let Reply::TransactionEnded(responder) = reply {
                respond(responder, Err(error));
            }
        }
    }

    fn tick_retry_time(&self) -> Timestamp {
        self.host.clock.now().plus_millis(TICK_RETRY_MS)
    }
}

impl<S: Shard> OpenAppend<S> {
    fn new(host: &ShardHost<S>, producer: Option<(ProducerId, i16)>) -> Self {
        Self {
            before: None,
            batches: host.batches(producer),
            replies: Vec::new(),
            requests: Vec::new(),
            has_timer_step: false,
        }
    }
}

fn respond<R>(responder: Responder<R>, response: Result<R, CoordinatorError>) {
    // The client may have disconnected.
    let _ = responder.send(response);
}
