//! One follower's stream: its pending fetches and their responses.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use foldhash::{HashMap, HashMapExt as _};
use klamm_pb::replication::v1 as pb;
use klamm_record::Batches;
use klamm_replica::{FetchBounds, FetchError, FollowerFetch};
use klamm_rpc::TrafficClass;
use klamm_types::{BrokerId, Offset};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use crate::blocking::block_in_place;
use crate::partition::{Interest, PartitionHandle, WakeTarget, Watch};
use crate::replication::fetcher::wire::{PartitionKey, continued, fetch_from_pb};
use crate::replication::memory::MESSAGE_BYTES;

use super::Context;
use super::order::OtherProducers;
use super::parts::{Content, LargeBatch, Parts};
use super::reader::{BatchReader, Found, read_state};
use super::responses::{
    BOUNDS_LINGER, FetchReadiness, continuation_after, readiness, records, rejected, response,
    watermark_linger,
};

/// The most bytes that `replica.fetch.max.bytes` can raise a response to: what fits in the window of the
/// stream.
const PARTITION_BYTES_MAX: usize = TrafficClass::Bulk.limits().stream_window_bytes as usize;
/// A message that has no more room than this for batches is full.
const MESSAGE_ROOM_MIN: usize = 64 << 10;
/// The maximum number of responses per message.
const ANSWERS_MAX: usize = 1024;
/// After a failover or retention, all partitions may change at once. The task lets others run after this many.
const CHECKS_PER_TURN: usize = 1024;
/// No more requests are read while this many responses wait for the transport.
const ANSWERS_WAITING_MAX: usize = 1 << 16;
/// A response with so many batches uses up the credits. Its round trip costs each of them little, and sending
/// ahead would only make the flushes smaller.
const BATCHES_PER_ROUND_TRIP: usize = 8;
/// For how long a session may keep a replica alive that this broker no longer has.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// The partitions of a session that have changed.
#[derive(Debug, Default)]
struct ChangedPartitions {
    keys: Mutex<VecDeque<PartitionKey>>,
    notify: Notify,
}

/// Wakes the session for one partition. Only the first change after arming counts.
#[derive(Debug)]
struct PartitionWaker {
    key: PartitionKey,
    armed: AtomicBool,
    changed: Arc<ChangedPartitions>,
}

impl WakeTarget for PartitionWaker {
    fn wake(&self) {
        if self.armed.swap(false, Ordering::AcqRel) {
            self.changed.keys.lock().push_back(self.key);
            self.changed.notify.notify_one();
        }
    }
}

/// A partition that the follower has fetched at least once.
#[derive(Debug)]
struct FollowedPartition {
    partition: PartitionHandle,
    fetch: Option<PendingFetch>,
    /// Whether it is in the read queue.
    queued: bool,
    waker: Arc<PartitionWaker>,
    _watch: Watch,
}

/// A fetch without a response, or the one that the follower is assumed to make after a response.
#[derive(Clone, Copy, Debug)]
struct PendingFetch {
    id: u64,
    fetch: FollowerFetch,
    bytes_max: usize,
    skips_tiered: bool,
    /// How many more responses the leader may send before the follower's next fetch renews this number.
    credits: u32,
}

/// One stream of one follower.
#[derive(Debug)]
pub(super) struct FollowerSession {
    context: Arc<Context>,
    follower: BrokerId,
    partition_bytes_max: usize,
    /// A message is sent when its batches have this many bytes.
    message_bytes: usize,
    credits: u32,
    responses: mpsc::Sender<Result<pb::FetchResponse, Status>>,
    followed: HashMap<PartitionKey, FollowedPartition>,
    by_fetch_id: HashMap<u64, PartitionKey>,
    changed: Arc<ChangedPartitions>,
    /// Responses that are ready to be sent.
    answers: VecDeque<pb::PartitionResponse>,
    /// Partitions with something to read, oldest first.
    readable: VecDeque<PartitionKey>,
    /// Whether one of these is read below its high watermark, where the page cache may lack the files.
    has_backlog: bool,
    /// How many fetches were checked since the task last let others run.
    checks: usize,
    /// Partitions with new bounds to send, and how long that may wait.
    lingering: VecDeque<PartitionKey>,
    linger_until: Option<Instant>,
    redirects_consumers: bool,
    rest: Option<Parts>,
    reader: BatchReader,
    others: OtherProducers,
}

impl FollowerSession {
    pub(super) fn new(
        context: Arc<Context>,
        follower: BrokerId,
        partition_bytes_max: usize,
        credits: u32,
        responses: mpsc::Sender<Result<pb::FetchResponse, Status>>,
    ) -> Self {
        let affordable = context.hosted.fetch_bytes_max().unwrap_or(usize::MAX);
        Self {
            redirects_consumers: context.hosted.redirects_consumers(),
            context,
            follower,
            partition_bytes_max: partition_bytes_max.min(affordable),
            message_bytes: MESSAGE_BYTES.min(affordable),
            credits: credits.max(1),
            responses,
            followed: HashMap::new(),
            by_fetch_id: HashMap::new(),
            changed: Arc::default(),
            answers: VecDeque::new(),
            readable: VecDeque::new(),
            has_backlog: false,
            checks: 0,
            lingering: VecDeque::new(),
            linger_until: None,
            rest: None,
            reader: BatchReader::default(),
            others: OtherProducers::default(),
        }
    }

    /// Serves the stream until the follower or the broker ends it.
    pub(super) async fn run(
        mut self,
        first: pb::FetchRequest,
        mut requests: Streaming<pb::FetchRequest>,
        shutdown: CancellationToken,
    ) {
        let accepted = pb::FetchSessionAccepted { broker_epoch: self.context.hosted.broker_epoch().0 };
        let opening = pb::FetchResponse { accepted: Some(accepted), answers: Vec::new() };
        let served = async {
            if self.responses.send(Ok(opening)).await.is_ok() {
                self.serve(first, &mut requests).await;
            }
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = served => {}
        }
        for followed in self.followed.values() {
            followed.partition.on_follower_disconnected(self.follower);
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn serve(&mut self, first: pb::FetchRequest, requests: &mut Streaming<pb::FetchRequest>) {
        let mut outcome = self.on_request(&first);
        let responses = self.responses.clone();
        let changed = Arc::clone(&self.changed);
        let mut releases = tokio::time::interval(RELEASE_INTERVAL);
        releases.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut linger = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            if let Err(status) = outcome {
                // An error means that the follower has disconnected.
                let _ = responses.send(Err(status)).await;
                return;
            }
            if self.checks >= CHECKS_PER_TURN {
                self.checks = 0;
                tokio::task::yield_now().await;
            }
            if let Some(until) = self.linger_until.filter(|until| *until != linger.deadline()) {
                linger.as_mut().reset(until);
            }
            outcome = tokio::select! {
                biased;
                request = requests.message(), if self.answers.len() < ANSWERS_WAITING_MAX => match request {
                    Ok(Some(request)) => self.on_request(&request),
                    Ok(None) => return,
                    Err(error) => {
                        tracing::debug!(
                            follower = %self.follower, %error,
                            "replication stream from a follower ended"
                        );
                        return;
                    }
                },
                () = changed.notify.notified() => {
                    if !self.has_answers() {
                        self.others.let_pass().await;
                    }
                    self.on_changed();
                    Ok(())
                }
                () = &mut linger, if self.linger_until.is_some() => {
                    self.on_lingered();
                    Ok(())
                }
                permit = responses.reserve(), if self.has_answers() => match permit {
                    Ok(permit) => {
                        let response = match self.has_backlog {
                            true => block_in_place(|| self.next_response()),
                            false => self.next_response(),
                        };
                        self.has_backlog &= !self.readable.is_empty();
                        if !response.answers.is_empty() {
                            permit.send(Ok(response));
                        }
                        Ok(())
                    }
                    Err(_) => return,
                },
                _ = releases.tick() => {
                    self.release_removed();
                    Ok(())
                }
            };
        }
    }

    /// Forgets the replicas that were deleted or moved away. The rejection of a fetch does that too, but a
    /// follower that learns of the change first leaves no fetch to reject, and a fetch without credits is not checked.
    fn release_removed(&mut self) {
        let hosted = &self.context.hosted;
        let is_removed = |key: &PartitionKey| hosted.hosted(key.topic, key.partition).is_none();
        let removed: Vec<_> = self.followed.keys().copied().filter(is_removed).collect();
        for key in removed {
            self.on_checked(key, Err(FetchError::NotLeader));
            self.followed.remove(&key);
        }
    }

    fn on_request(&mut self, request: &pb::FetchRequest) -> Result<(), Status> {
        for fetch_id in &request.cancelled {
            self.on_cancelled(*fetch_id);
        }
        let follower = self.follower;
        let decode = |fetch| {
            fetch_from_pb(follower, fetch).map_err(|error| Status::invalid_argument(error.to_string()))
        };
        for fetch in &request.flushed {
            let (key, follower_fetch) = decode(fetch)?;
            match fetch.fetch_id {
                0 => self.on_flushed(key, follower_fetch),
                id => self.on_renewed(key, id, follower_fetch),
            }
        }
        for fetch in &request.fetches {
            let (key, follower_fetch) = decode(fetch)?;
            let bytes_max = self.partition_bytes_max.min(fetch.bytes_max.unwrap_or(u32::MAX) as usize);
            let pending = PendingFetch {
                id: fetch.fetch_id,
                fetch: follower_fetch,
                bytes_max,
                skips_tiered: fetch.skips_tiered,
                credits: self.credits,
            };
            self.on_fetch(key, pending);
        }
        Ok(())
    }

    fn on_flushed(&mut self, key: PartitionKey, fetch: FollowerFetch) {
        let Some(followed) = self.followed.get_mut(&key) else { return };
        followed.partition.on_follower_flushed(&fetch);
        if let Some(pending) = followed.fetch.as_mut().filter(|pending| fetch.updates(&pending.fetch)) {
            pending.fetch = fetch;
            // The follower may be able to adopt a higher high watermark now.
            self.recheck(key);
        }
    }

    /// Handles the follower's next fetch after a continuation (see `continue_at`), and renews its credits.
    /// Further responses may be on their way, so the leader keeps its own position. If the last response for
    /// `id` is among them, the fetch is only recorded.
    fn on_renewed(&mut self, key: PartitionKey, id: u64, fetch: FollowerFetch) {
        let Some(followed) = self.followed.get_mut(&key) else { return };
        let checked = followed.partition.on_follower_fetch(&fetch);
        let Some(pending) = followed.fetch.as_mut().filter(|pending| pending.id == id) else { return };
        let FollowerFetch { offset, last_epoch, .. } = pending.fetch;
        pending.fetch = FollowerFetch { offset, last_epoch, ..fetch };
        pending.credits = self.credits;
        match checked {
            Ok(_) => self.recheck(key),
            Err(_) => self.on_checked(key, checked),
        }
    }

    fn on_cancelled(&mut self, fetch_id: u64) {
        if let Some(key) = self.by_fetch_id.remove(&fetch_id)
            && let Some(followed) = self.followed.get_mut(&key)
            && followed.fetch.is_some_and(|pending| pending.id == fetch_id)
        {
            followed.fetch = None;
        }
        if self.rest.as_ref().is_some_and(|rest| rest.fetch_id == fetch_id) {
            self.rest = None;
        }
    }

    fn on_fetch(&mut self, key: PartitionKey, pending: PendingFetch) {
        let PendingFetch { id, fetch, .. } = pending;
        if !self.followed.contains_key(&key) {
            let Some(partition) = self.context.hosted.hosted(key.topic, key.partition) else {
                return self.answers.push_back(rejected(id, FetchError::NotLeader));
            };
            self.followed.insert(key, FollowedPartition::new(key, partition, &self.changed));
        }
        let Some(followed) = self.followed.get_mut(&key) else { return };
        if let Some(replaced) = followed.fetch.replace(pending) {
            self.by_fetch_id.remove(&replaced.id);
        }
        self.by_fetch_id.insert(id, key);
        // Arm it before the check, or a change right after the check would be missed.
        followed.waker.armed.store(true, Ordering::Release);
        let checked = followed.partition.on_follower_fetch(&fetch);
        self.on_checked(key, checked);
    }

    fn on_changed(&mut self) {
        let keys = take_turn(&mut self.changed.keys.lock());
        if keys.len() == CHECKS_PER_TURN {
            self.changed.notify.notify_one();
        }
        for key in keys {
            self.recheck(key);
        }
    }

    fn on_lingered(&mut self) {
        let keys = take_turn(&mut self.lingering);
        self.checks += keys.len();
        self.linger_until = (!self.lingering.is_empty()).then(|| Instant::now() + BOUNDS_LINGER);
        for key in keys {
            let Some(followed) = self.followed.get_mut(&key) else { continue };
            let Some(pending) = followed.fetch.filter(|_| !followed.queued) else { continue };
            match followed.partition.check_follower_fetch(&pending.fetch) {
                Ok(bounds) if readiness(&bounds, &pending.fetch) == FetchReadiness::Bounds => {
                    self.finish(key, response(pending.id, records(Bytes::new(), &bounds, Offset::ZERO)));
                }
                checked => self.on_checked(key, checked),
            }
        }
    }

    /// A partition has changed, or may have.
    fn recheck(&mut self, key: PartitionKey) {
        let Some(followed) = self.followed.get_mut(&key) else { return };
        // Without credits there is nothing to send, so appends need not wake the session until they are renewed.
        let Some(pending) = followed.fetch.filter(|pending| !followed.queued && pending.credits > 0) else {
            return;
        };
        followed.waker.armed.store(true, Ordering::Release);
        let checked = followed.partition.check_follower_fetch(&pending.fetch);
        self.on_checked(key, checked);
    }

    /// Decides on the fetch of a partition: returns an error, queues it for reading, or holds the response.
    fn on_checked(&mut self, key: PartitionKey, checked: Result<FetchBounds, FetchError>) {
        let Some(followed) = self.followed.get_mut(&key) else { return };
        let Some(pending) = followed.fetch else { return };
        self.checks += 1;
        let is_behind = checked.as_ref().is_ok_and(|bounds| pending.fetch.offset < bounds.high_watermark);
        let has_start =
            checked.as_ref().is_ok_and(|bounds| bounds.log_start_offset <= pending.fetch.log_start_offset);
        match checked.map(|bounds| readiness(&bounds, &pending.fetch)) {
            Err(rejection) => {
                let answer = rejected(pending.id, rejection);
                self.finish(key, answer);
                // The next fetch looks the replica up again, since it may have been replaced by then.
                self.followed.remove(&key);
            }
            Ok(_) if pending.credits == 0 => {}
            Ok(FetchReadiness::Records) if followed.queued => {}
            Ok(FetchReadiness::Records)
                if self.context.is_throttled(&followed.partition, self.follower)
                    && self.context.is_exhausted() =>
            {
                self.linger(key, BOUNDS_LINGER);
            }
            Ok(FetchReadiness::Records) => {
                followed.queued = true;
                self.has_backlog |= is_behind;
                self.readable.push_back(key);
            }
            Ok(FetchReadiness::Bounds) if has_start && !self.redirects_consumers => {
                let role = followed.partition.role();
                self.linger(key, watermark_linger(role.in_sync_replicas.len(), role.min_in_sync_replicas));
            }
            Ok(FetchReadiness::Bounds) => self.linger(key, BOUNDS_LINGER),
            Ok(FetchReadiness::Nothing) => {}
        }
    }

    /// Looks at the partition again within `time`.
    fn linger(&mut self, key: PartitionKey, time: Duration) {
        self.lingering.push_back(key);
        let until = Instant::now() + time;
        self.linger_until = Some(self.linger_until.map_or(until, |earlier| earlier.min(until)));
    }

    /// Takes the fetch of a partition as answered.
    fn finish(&mut self, key: PartitionKey, answer: pb::PartitionResponse) {
        self.by_fetch_id.remove(&answer.fetch_id);
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.fetch = None;
            followed.waker.armed.store(false, Ordering::Release);
        }
        self.answers.push_back(answer);
    }

    /// Responds, and assumes that the follower's next fetch begins at `at`. With such a *continuation*, new
    /// records are sent without waiting for that fetch.
    fn continue_at(
        &mut self,
        key: PartitionKey,
        at: pb::Continuation,
        answered: PendingFetch,
        answer: pb::PartitionResponse,
    ) {
        self.answers.push_back(answer);
        if let Some(followed) = self.followed.get_mut(&key) {
            let fetch = continued(&answered.fetch, at);
            followed.fetch = Some(PendingFetch { fetch, skips_tiered: false, ..answered });
        }
        // Changes since the read have not woken the session.
        self.recheck(key);
    }

    fn has_answers(&self) -> bool {
        !self.answers.is_empty() || !self.readable.is_empty() || self.rest.is_some()
    }

    /// The next message: what is ready, then as many batches as it has room for.
    fn next_response(&mut self) -> pb::FetchResponse {
        let mut bytes = 0;
        if let Some(rest) = self.rest.take() {
            bytes = rest.next_len();
            let part = self.next_part(rest);
            self.answers.push_back(part);
        }
        while bytes + MESSAGE_ROOM_MIN <= self.message_bytes && self.answers.len() < ANSWERS_MAX {
            let Some(key) = self.readable.pop_front() else { break };
            bytes += self.read(key, self.message_bytes - bytes);
        }
        let count = self.answers.len().min(ANSWERS_MAX);
        pb::FetchResponse { accepted: None, answers: self.answers.drain(..count).collect() }
    }

    /// Reads records for the fetch of a partition and responds. Returns the number of bytes read.
    fn read(&mut self, key: PartitionKey, room: usize) -> usize {
        let Some(followed) = self.followed.get_mut(&key) else { return 0 };
        followed.queued = false;
        let Some(pending) = followed.fetch else { return 0 };
        let PendingFetch { id, fetch, bytes_max, skips_tiered, .. } = pending;
        if let Some(read) = read_state(&followed.partition, &fetch, skips_tiered).transpose() {
            return self.send_state(key, id, read);
        }
        // A follower with a backlog gets one response per round trip. So on a long link, a larger
        // `replica.fetch.max.bytes` may exceed the usual size of a message.
        let room = if self.partition_bytes_max > MESSAGE_BYTES { PARTITION_BYTES_MAX } else { room };
        let read = self.reader.read(&followed.partition, &fetch, bytes_max.min(room), self.message_bytes);
        // This is read after the batches, because compaction raises it before it replaces a segment.
        let removed_end = followed.partition.log().removed_end();
        match read {
            Ok(Some((bounds, Found::LargeBatch(slice)))) => {
                let batch = LargeBatch { slice, partition: followed.partition.clone(), fetch, removed_end };
                let part = self.next_part(Parts::new(
                    id,
                    bounds,
                    Content::Batch(Box::new(batch)),
                    self.message_bytes,
                ));
                self.finish(key, part);
                self.message_bytes
            }
            Ok(Some((bounds, Found::Batches(batches)))) => {
                let bytes = batches.len();
                if self.context.is_throttled(&followed.partition, self.follower) {
                    self.context.throttle.take(bytes);
                }
                let may_continue =
                    self.credits > 1 && followed.partition.role().in_sync_replicas.contains(&self.follower);
                let continuation = may_continue.then(|| continuation_after(&batches, &bounds)).flatten();
                let is_large = Batches::new(&batches).nth(BATCHES_PER_ROUND_TRIP - 1).is_some();
                self.others.on_response(is_large);
                let credits = if is_large { 0 } else { pending.credits.saturating_sub(1) };
                let pending = PendingFetch { credits, ..pending };
                let is_acknowledged = !followed.partition.log().is_awaited();
                let records = pb::FetchedRecords {
                    continuation,
                    is_acknowledged,
                    ..records(batches, &bounds, removed_end)
                };
                match continuation {
                    Some(at) => self.continue_at(key, at, pending, response(id, records)),
                    None => self.finish(key, response(id, records)),
                }
                bytes
            }
            // The log is about to change: look again, but not at once.
            Ok(None) => {
                self.linger(key, BOUNDS_LINGER);
                0
            }
            Err(rejection) => {
                self.on_checked(key, Err(rejection));
                0
            }
        }
    }

    /// Responds with the state from which the follower continues. Returns the number of its bytes.
    fn send_state(
        &mut self,
        key: PartitionKey,
        fetch_id: u64,
        read: Result<(FetchBounds, Bytes), FetchError>,
    ) -> usize {
        match read {
            Ok((bounds, bytes)) => {
                let len = bytes.len();
                let answer =
                    self.next_part(Parts::new(fetch_id, bounds, Content::State(bytes), self.message_bytes));
                self.finish(key, answer);
                len
            }
            Err(rejection) => {
                self.on_checked(key, Err(rejection));
                0
            }
        }
    }

    /// One part of a response that may be too large for a message; the rest is kept for the next.
    fn next_part(&mut self, parts: Parts) -> pb::PartitionResponse {
        let (answer, rest) = parts.split_next(&mut self.reader, &self.context);
        self.rest = rest;
        answer
    }
}

impl FollowedPartition {
    fn new(key: PartitionKey, partition: PartitionHandle, changed: &Arc<ChangedPartitions>) -> Self {
        let waker =
            Arc::new(PartitionWaker { key, armed: AtomicBool::new(false), changed: Arc::clone(changed) });
        let watch = partition.watch_with(Interest::Anything, Arc::clone(&waker) as Arc<dyn WakeTarget>);
        Self { partition, fetch: None, queued: false, waker, _watch: watch }
    }
}

/// Takes the oldest keys, as many as one turn handles.
fn take_turn(keys: &mut VecDeque<PartitionKey>) -> Vec<PartitionKey> {
    keys.drain(..keys.len().min(CHECKS_PER_TURN)).collect()
}
