//! One stream of fetches to one leader broker, and the task that keeps it up.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, Waker};
use std::time::Duration;

use futures_util::Stream;
use klamm_pb::replication::v1 as pb;
use klamm_replica::{FetchError, FetchId, FollowerFetch};
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{AddressError, RpcError, TrafficClass};
use klamm_types::{Backoff, BrokerEpoch, BrokerId, Offset};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::blocking::run_blocking;
use crate::partition::{FetchOutcome, PartitionHandle};

use super::batch_memory::{BatchBuffer, BatchMemory};
use super::in_flight::{InFlightFetch, InFlightFetches, Received};
use super::throttle::Admission;
use super::wire::{PartitionKey, WireError, fetch_error_from_pb};
use super::{Context, Peers};

/// How long a leader may take to open a stream.
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long no stream can be opened before that raises an alarm. A leader that has died is replaced by then.
const ALARM_AFTER: Duration = Duration::from_secs(3);
/// How often to check whether held fetches can be sent.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// How often to check whether the stream is still needed.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How many responses the leader may send for a partition after each acknowledgement. A producer's five
/// requests in flight may arrive one by one, and the follower should get all of them before it flushes.
const CREDITS: u32 = 5;
/// How many logs of one stream are emptied at a time. After a long absence all of them may have to be, which would
/// otherwise take every blocking thread.
const EMPTYING_MAX: usize = 4;
/// A log that takes longer lets the next one begin, so that a hung disk does not stop the others.
const EMPTYING_PATIENCE: Duration = Duration::from_secs(2);

/// The fetches from one leader broker, shared by partitions, the task and the transport.
#[derive(Debug)]
pub(crate) struct Session {
    leader: BrokerId,
    state: Mutex<State>,
    has_fetches: Notify,
}

#[derive(Debug)]
struct State {
    fetches: InFlightFetches<PartitionHandle>,
    /// The stream that may take requests. A stream with an older number ends.
    stream: u64,
    /// The waker of the transport, if it waits for a request.
    waker: Option<Waker>,
    /// Since when there has been no stream although fetches wait, and the last reason.
    failure: Option<(Instant, String)>,
    /// Whether a request is to be sent even if it is empty.
    wants_probe: bool,
    has_ended: bool,
}

impl Session {
    pub(crate) fn new(leader: BrokerId, memory: BatchMemory) -> Self {
        let state = State {
            fetches: InFlightFetches::new(memory),
            stream: 0,
            waker: None,
            failure: None,
            wants_probe: false,
            has_ended: false,
        };
        Self { leader, state: Mutex::new(state), has_fetches: Notify::new() }
    }

    /// Takes over a fetch, to be sent at once or when the throttle allows it. Called with the partition's
    /// lock held. Returns false if the session has ended.
    pub(crate) fn try_send(
        &self,
        key: PartitionKey,
        partition: PartitionHandle,
        id: FetchId,
        fetch: FollowerFetch,
        admission: Admission,
    ) -> bool {
        let mut state = self.state();
        if state.has_ended {
            return false;
        }
        let is_to_send = state.fetches.add(key, partition, id, fetch, admission);
        if admission == Admission::Held || is_to_send && state.waker.is_none() {
            self.has_fetches.notify_one();
        } else if is_to_send {
            wake(state);
        }
        true
    }

    /// Sends the higher flushed offset of a fetch. Called with the partition's lock held.
    pub(crate) fn report_flushed(&self, key: PartitionKey, fetch: FollowerFetch) {
        let mut state = self.state();
        state.fetches.report_flushed(key, fetch);
        wake(state);
    }

    /// Cancels a fetch, if it is pending here. Called with the partition's lock held.
    pub(crate) fn cancel(&self, key: PartitionKey, id: FetchId) {
        let waker = {
            let mut state = self.state();
            match state.fetches.cancel(key, id) {
                true => state.waker.take(),
                false => None,
            }
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Sends a request, because only sent bytes reveal that a connection is dead.
    pub(crate) fn probe(&self) {
        let mut state = self.state();
        state.wants_probe = true;
        wake(state);
    }

    fn has_held(&self) -> bool {
        self.state().fetches.has_held()
    }

    fn release_held(&self, context: &Context) {
        let mut state = self.state();
        if state.fetches.release_held(|partition| context.admit(partition)) {
            wake(state);
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.state().fetches.len()
    }

    /// Why there is no stream, if that has lasted long enough for an alarm.
    pub(crate) fn lasting_failure(&self) -> Option<String> {
        let state = self.state();
        let (since, reason) = state.failure.as_ref()?;
        (since.elapsed() >= ALARM_AFTER && state.fetches.len() > 0).then(|| reason.clone())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Starts a stream that sends all pending fetches, and ends the previous one.
    fn begin_stream(self: &Arc<Self>, opening: pb::FetchSessionOpening, peers: Arc<dyn Peers>) -> Requests {
        let mut state = self.state();
        state.stream += 1;
        state.fetches.on_stream_lost();
        let number = state.stream;
        wake(state);
        Requests { session: Arc::clone(self), peers, number, opening: Some(opening) }
    }

    /// Ends the stream, so that the transport lets go of it.
    fn end_stream(&self) {
        let mut state = self.state();
        state.stream += 1;
        state.fetches.on_stream_lost();
        wake(state);
    }
}

/// Wakes the transport, if it waits, with the lock released.
fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// The requests of one stream. There is no separate queue: the transport takes pending fetches when it can
/// send.
#[derive(Debug)]
struct Requests {
    session: Arc<Session>,
    peers: Arc<dyn Peers>,
    number: u64,
    opening: Option<pb::FetchSessionOpening>,
}

impl Stream for Requests {
    type Item = pb::FetchRequest;

    fn poll_next(self: Pin<&mut Self>, task: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        let requests = self.get_mut();
        let mut state = requests.session.state();
        if state.stream != requests.number {
            return Poll::Ready(None);
        }
        let opening = requests.opening.take();
        let wants_probe = std::mem::take(&mut state.wants_probe);
        match (state.fetches.take_request(), opening) {
            (Some(mut request), opening) => {
                drop(state);
                for empty in request.fetches.iter_mut().filter(|fetch| fetch.offset == fetch.log_start_offset)
                {
                    empty.skips_tiered = requests.peers.skips_tiered();
                }
                Poll::Ready(Some(pb::FetchRequest { opening, ..request }))
            }
            (None, Some(opening)) => {
                Poll::Ready(Some(pb::FetchRequest { opening: Some(opening), ..Default::default() }))
            }
            (None, None) if wants_probe => Poll::Ready(Some(pb::FetchRequest::default())),
            (None, None) => {
                state.waker = Some(task.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// Why there is no stream.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error("the broker has no replication address in the metadata")]
    NoAddress,
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("the stream was not opened within {OPENING_TIMEOUT:?}")]
    OpeningTimedOut,
    #[error("the stream was not opened")]
    NotOpened(#[source] RpcError),
    #[error(transparent)]
    Malformed(#[from] WireError),
    #[error("the stream broke")]
    Broken(#[source] RpcError),
    #[error("the leader ended the stream")]
    Ended,
}

impl StreamError {
    /// Whether this may mean that the leader's process is dead.
    fn is_sign_of_death(&self) -> bool {
        match self {
            Self::Broken(error) => match error {
                RpcError::Unreachable { .. }
                | RpcError::Lost { .. }
                | RpcError::TimedOut
                | RpcError::Failed { .. } => true,
                RpcError::NotActiveController { .. }
                | RpcError::ForeignCluster { .. }
                | RpcError::ForeignQuorum { .. }
                | RpcError::WrongNode { .. }
                | RpcError::Overloaded { .. }
                | RpcError::Invalid { .. }
                | RpcError::Unsupported { .. }
                | RpcError::TooLong { .. } => false,
            },
            Self::NoAddress
            | Self::Address(_)
            | Self::OpeningTimedOut
            | Self::NotOpened(_)
            | Self::Malformed(_)
            | Self::Ended => false,
        }
    }
}

/// How a stream came to its end.
enum StreamEnd {
    /// The stream is not needed.
    Idle,
    Error(StreamError),
}

/// Keeps the stream open as long as partitions follow the leader.
pub(crate) struct SessionTask {
    session: Arc<Session>,
    context: Arc<Context>,
    backoff: Backoff,
    /// The leader's broker epoch, once received.
    leader_incarnation: Option<BrokerEpoch>,
    emptying: Arc<Semaphore>,
    /// The fetches of the current stream that wait for memory, with their ids on the wire.
    deferred: JoinSet<(u64, BatchBuffer)>,
}

impl SessionTask {
    pub(crate) fn new(session: Arc<Session>, context: Arc<Context>) -> Self {
        Self {
            session,
            context,
            backoff: klamm_rpc::jittered(Backoff::between_nodes()),
            leader_incarnation: None,
            emptying: Arc::new(Semaphore::new(EMPTYING_MAX)),
            deferred: JoinSet::new(),
        }
    }

    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = self.keep_up() => {}
        }
        self.session.end_stream();
        self.session.state().has_ended = true;
        let left = self.session.state().fetches.take_all();
        for fetch in left {
            fetch.partition.on_fetch_answer(fetch.id, FetchOutcome::Unreachable);
        }
    }

    async fn keep_up(&mut self) {
        loop {
            while self.session.in_flight() == 0 {
                self.session.state().failure = None;
                self.session.has_fetches.notified().await;
            }
            self.leader_incarnation = None;
            let end = self.follow().await;
            self.deferred = JoinSet::new();
            self.session.end_stream();
            if let StreamEnd::Error(error) = end {
                self.on_stream_error(&error);
                tokio::time::sleep(self.backoff.next_pause()).await;
            }
        }
    }

    fn on_stream_error(&self, error: &StreamError) {
        let leader = self.session.leader;
        let cause = std::error::Error::source(error).map(ToString::to_string);
        let reason = cause.as_ref().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
        let mut state = self.session.state();
        state.failure = Some((state.failure.as_ref().map_or_else(Instant::now, |(since, _)| *since), reason));
        drop(state);
        if let Some(epoch) = self.leader_incarnation {
            tracing::info!(%leader, %error, cause, "lost the replication stream to the leader");
            if error.is_sign_of_death() {
                self.context.peers.on_stream_broken(leader, epoch);
            }
        } else {
            tracing::debug!(%leader, %error, "cannot open a replication stream to the leader");
        }
    }

    /// Opens a stream and hands out what comes over it.
    async fn follow(&mut self) -> StreamEnd {
        let mut stream = match self.open().await {
            Ok(stream) => stream,
            Err(error) => return StreamEnd::Error(error),
        };
        let first_check = Instant::now() + IDLE_CHECK_INTERVAL;
        let mut idle_check = tokio::time::interval_at(first_check, IDLE_CHECK_INTERVAL);
        idle_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut hold_check = tokio::time::interval(HOLD_CHECK_INTERVAL);
        hold_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_idle = false;
        loop {
            tokio::select! {
                biased;
                _ = hold_check.tick(), if self.session.has_held() => self.session.release_held(&self.context),
                Some(Ok((wire_id, buffer))) = self.deferred.join_next(), if !self.deferred.is_empty() => {
                    let mut state = self.session.state();
                    state.fetches.resume(wire_id, buffer);
                    wake(state);
                }
                message = stream.message() => match self.on_message(message).await {
                    Ok(()) => {}
                    Err(error) => return StreamEnd::Error(error),
                },
                // A new fetch may be held by a throttle, so the loop must check `has_held` again.
                () = self.session.has_fetches.notified() => {}
                _ = idle_check.tick() => {
                    let is_idle = self.session.in_flight() == 0;
                    if is_idle && was_idle {
                        return StreamEnd::Idle;
                    }
                    was_idle = is_idle;
                }
            }
        }
    }

    async fn open(&self) -> Result<Streaming<pb::FetchResponse>, StreamError> {
        let Context { identity, config, channels, peers, .. } = &*self.context;
        let leader = self.session.leader;
        let address = peers.replication_address(leader).ok_or(StreamError::NoAddress)?;
        let channels = channels.clone().with_window_limit(peers.window_bytes_max().unwrap_or(u32::MAX));
        let limit = TrafficClass::Replication.limits().message_bytes_max;
        let mut client = ReplicationClient::new(channels.channel(&address, TrafficClass::Replication)?)
            .max_decoding_message_size(limit)
            .max_encoding_message_size(limit);
        let opening = pb::FetchSessionOpening {
            cluster_id: identity.cluster_id().to_owned(),
            from_broker: identity.node_id().0,
            to_broker: leader.0,
            partition_bytes_max: config.partition_bytes_max.min(peers.fetch_bytes_max().unwrap_or(u32::MAX)),
            credits: CREDITS,
        };
        let requests = self.session.begin_stream(opening, Arc::clone(peers));
        match tokio::time::timeout(OPENING_TIMEOUT, client.fetch(requests)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(StreamError::NotOpened(RpcError::from(status))),
            Err(_) => {
                // The connection may be dead, so the next attempt opens a new one.
                channels.on_timeout(&address, TrafficClass::Replication);
                Err(StreamError::OpeningTimedOut)
            }
        }
    }

    async fn on_message(
        &mut self,
        message: Result<Option<pb::FetchResponse>, Status>,
    ) -> Result<(), StreamError> {
        let message = match message {
            Ok(Some(message)) => message,
            Ok(None) => return Err(StreamError::Ended),
            Err(status) => {
                let error = RpcError::from(status);
                return Err(match self.leader_incarnation {
                    Some(_) => StreamError::Broken(error),
                    None => StreamError::NotOpened(error),
                });
            }
        };
        if let Some(accepted) = message.accepted {
            self.leader_incarnation = Some(BrokerEpoch(accepted.broker_epoch));
            self.backoff.reset();
            self.session.state().failure = None;
        } else if self.leader_incarnation.is_none() {
            return Err(WireError::NotOpened.into());
        }
        for answer in message.answers {
            self.on_answer(answer)?;
            // A message may create a thousand files, and the thread also serves clients.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    fn on_answer(&mut self, answer: pb::PartitionResponse) -> Result<(), WireError> {
        use pb::partition_response::Outcome;
        let fetch_id = answer.fetch_id;
        match answer.outcome.ok_or(WireError::NoOutcome { fetch_id })? {
            Outcome::Records(records) => self.on_records(fetch_id, records)?,
            Outcome::Tiered(tiered) => self.on_tiered(fetch_id, tiered)?,
            Outcome::Refusal(rejection) => {
                let fetch = self.session.state().fetches.take(fetch_id);
                if let Some(fetch) = fetch {
                    reject(fetch, fetch_error_from_pb(&rejection), &self.emptying);
                }
            }
        }
        Ok(())
    }

    fn on_tiered(&mut self, fetch_id: u64, tiered: pb::TieredState) -> Result<(), WireError> {
        let pb::TieredState { state, state_len, continues, log_start_offset } = tiered;
        let size = Some(state_len as usize);
        let received = self.session.state().fetches.receive_sized(fetch_id, state, continues, size)?;
        if let Received::Whole(InFlightFetch { partition, id, .. }, state) = received {
            let outcome = FetchOutcome::Tiered { state, log_start_offset: Offset(log_start_offset) };
            spawn_emptying(&self.emptying, partition, id, outcome);
        } else if let Received::Deferred { wire_id, size } = received {
            self.on_deferred(wire_id, size);
        }
        Ok(())
    }

    fn on_deferred(&mut self, wire_id: u64, size: usize) {
        let reserving = self.context.batch_memory.clone().reserve(size);
        self.deferred.spawn(async move { (wire_id, reserving.await) });
        wake(self.session.state());
    }

    fn on_records(&mut self, fetch_id: u64, records: pb::FetchedRecords) -> Result<(), WireError> {
        let pb::FetchedRecords {
            batches,
            high_watermark,
            log_start_offset,
            log_end_offset,
            continues,
            removed_end,
            continuation,
            is_acknowledged,
        } = records;
        let mut state = self.session.state();
        let received = state.fetches.receive(fetch_id, batches, continues)?;
        if let Received::Deferred { wire_id, size } = received {
            drop(state);
            self.on_deferred(wire_id, size);
        } else if let Received::Whole(fetch, batches) = received {
            if let Some(at) = continuation {
                state.fetches.on_continued(fetch_id, &fetch, at, is_acknowledged);
            }
            drop(state);
            if self.context.is_throttled(&fetch.partition) {
                self.context.throttle.take(batches.len());
            }
            if self.context.is_copied(&fetch.partition) {
                let throttle = &self.context.move_throttle;
                let backlog = throttle.count(&fetch.partition, batches.len(), log_end_offset.map(Offset));
                throttle.settle(fetch.granted_bytes, backlog);
            }
            let outcome = FetchOutcome::Records {
                records: batches,
                high_watermark: Offset(high_watermark),
                log_start_offset: Offset(log_start_offset),
                removed_end: Offset(removed_end),
                is_acknowledged,
            };
            fetch.partition.on_fetch_answer(fetch.id, outcome);
        }
        Ok(())
    }
}

/// Passes on an error. An unknown kind of error counts as a missing response.
fn reject(fetch: InFlightFetch<PartitionHandle>, rejection: Option<FetchError>, emptying: &Arc<Semaphore>) {
    let InFlightFetch { partition, id, .. } = fetch;
    let Some(rejection) = rejection else {
        return partition.on_fetch_answer(id, FetchOutcome::Unreachable);
    };
    let outcome = FetchOutcome::Rejected(rejection);
    match rejection {
        FetchError::OffsetOutOfRange { .. } => spawn_emptying(emptying, partition, id, outcome),
        // The log may have to be truncated, which waits for the disk.
        FetchError::Diverging { .. } => {
            // Do not wait for it: its result is a new fetch.
            drop(tokio::task::spawn_blocking(move || partition.on_fetch_answer(id, outcome)));
        }
        FetchError::FencedLeaderEpoch { .. }
        | FetchError::UnknownLeaderEpoch { .. }
        | FetchError::NotLeader
        | FetchError::NotReplica
        | FetchError::StaleBrokerEpoch { .. }
        | FetchError::LogFailed => partition.on_fetch_answer(id, outcome),
    }
}

/// Passes on a response that empties the log, which waits for the disk. Its result is a new fetch.
fn spawn_emptying(places: &Arc<Semaphore>, partition: PartitionHandle, id: FetchId, outcome: FetchOutcome) {
    let place = Arc::clone(places).acquire_owned();
    tokio::spawn(async move {
        let _place = place.await;
        let emptied = run_blocking(move || partition.on_fetch_answer(id, outcome));
        drop(tokio::time::timeout(EMPTYING_PATIENCE, emptied).await);
    });
}
