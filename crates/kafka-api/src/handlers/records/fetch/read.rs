//! Reads the partitions of a fetch request, and waits until there is enough to return.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use klamm_broker::PartitionHandle;
use klamm_broker::partition::{
    PartitionRead, ReadFailure, ReadFrom, ReadIsolation, ReadRequest, RecordSlice, RemoteReader,
};
use klamm_log::{LogSlice, ReadError, ReadOutcome};
use klamm_metadata::TopicImage;
use klamm_protocol::messages::fetch_response::{AbortedTransaction, EpochEndOffset, PartitionData};
use klamm_protocol::{ErrorCode, Records};
use klamm_security::Operation;
use klamm_types::{BrokerId, Offset, TopicId};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::authorization::AccessCheck;
use crate::handlers::records::data_plane::{DataPlane, known_epoch};
use crate::handlers::records::fetch::closest_replica::{Consumer, ReplicaSelector};
use crate::handlers::records::fetch::sessions::{
    ChangeWatch, Changes, FetchContext, FetchPlan, PartitionFetch, PartitionKey, TopicKey,
};
use crate::handlers::records::partition_errors::{not_serving_code, read_code};

/// A fetch waits at most this long for its turn on a disk, and then returns no old records. In a longer queue, clients
/// would time out, and the disk would read only for those that have gone.
const DISK_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// A response with fewer bytes of records waits until the wait time expires.
    pub(super) bytes_min: usize,
    /// The most bytes of records, except that the first batch is always returned.
    pub(super) bytes_max: usize,
    pub(super) isolation: ReadIsolation,
    pub(super) from: ReadFrom,
}

impl Limits {
    /// Lowers both limits to at most `bytes_max`.
    pub(super) fn within(self, bytes_max: usize) -> Self {
        let bytes_max = self.bytes_max.min(bytes_max);
        Self { bytes_max, bytes_min: self.bytes_min.min(bytes_max), ..self }
    }
}

/// The partitions that a request wants to read, and their replicas on this broker.
pub(super) struct Search {
    pub(super) selections: Vec<(PartitionKey, PartitionFetch)>,
    /// In the order of `selections`.
    pub(super) targets: Vec<Target>,
    pub(super) session: FetchContext,
    changes: Arc<Changes>,
    limits: Limits,
    reader: Reader,
    plane: Arc<DataPlane>,
    /// `None` without tiered storage.
    remote: Option<RemoteReader>,
}

/// The consumer, as far as the choice of its replica depends on it.
pub(super) struct Reader {
    /// Its `client.rack`; empty if it has none.
    pub(super) rack: String,
    /// The listener that it is connected to.
    pub(super) listener: Arc<str>,
    /// What it may read; `None` for everything.
    pub(super) access: Option<Arc<AccessCheck>>,
}

impl Reader {
    /// Whether it may not read the topic. A name is refused whether the topic exists or not.
    fn is_rejected(&self, key: &TopicKey, topic: Option<&TopicImage>) -> bool {
        let name = match (key, topic) {
            (TopicKey::Name(name), _) => name,
            (TopicKey::Id(_), Some(topic)) => topic.name.as_str(),
            (TopicKey::Id(_), None) => return false,
        };
        self.access.as_ref().is_some_and(|access| !access.topic(Operation::Read, name))
    }
}

/// A requested partition.
pub(super) struct Target {
    /// `None` if this broker does not know the topic.
    pub(super) topic: Option<TopicId>,
    found: Result<(PartitionHandle, ChangeWatch), ErrorCode>,
    /// Set if the consumer had all records at the last read.
    at_end: Option<Bounds>,
    /// Whether this request gets no records: it arrived during the read pause after an undelete, so its offset may be
    /// from another topic, or it has waited in vain for the disk.
    is_paused: bool,
}

/// The offsets of a partition, as a response has them.
#[derive(Clone, Copy)]
struct Bounds {
    log_start_offset: i64,
    last_stable_offset: i64,
    high_watermark: i64,
}

impl Target {
    fn is_unknown(&self) -> bool {
        matches!(self.found, Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId))
    }
}

/// The result of reading all partitions once, in the order of the request.
pub(super) struct Found {
    pub(super) partitions: Vec<(PartitionData, Option<RecordSlice>)>,
    /// The size of all records.
    bytes: usize,
    bytes_min: usize,
    /// Whether a partition has something that is sent at once.
    is_final: bool,
    /// Set if a partition waits for the object store.
    store_wait: Option<StoreWait>,
}

#[derive(Clone, Copy)]
struct StoreWait {
    /// `remote.fetch.max.wait.ms`
    limit: Duration,
    /// Whether the last load of a partition has failed.
    has_failed: bool,
}

/// What one partition has.
struct Look {
    data: PartitionData,
    records: Option<RecordSlice>,
    /// Its records are being loaded. If `data` has an error, a repetition of the load may still succeed.
    awaits_store: bool,
}

impl Look {
    fn without_records(data: PartitionData) -> Self {
        Self { data, records: None, awaits_store: false }
    }

    /// The bounds, if there is nothing else to return for a consumer at `offset` until the partition changes.
    fn at_end(&self, offset: i64) -> Option<Bounds> {
        let PartitionData { log_start_offset, last_stable_offset, high_watermark, .. } = self.data;
        let has_nothing =
            self.data.error_code == ErrorCode::None as i16 && !self.awaits_store && !self.redirects();
        (has_nothing && offset == high_watermark).then_some(Bounds {
            log_start_offset,
            last_stable_offset,
            high_watermark,
        })
    }

    /// Whether the consumer must go to another offset or replica.
    fn redirects(&self) -> bool {
        self.data.diverging_epoch != EpochEndOffset::default() || self.data.preferred_read_replica >= 0
    }
}

impl Found {
    /// How much longer a request waits for more records after it has `waited`. `None` if it is answered now.
    pub(super) fn wait_left(&self, max_wait: Duration, waited: Duration) -> Option<Duration> {
        let is_enough = self.bytes >= self.bytes_min;
        let limit = match self.store_wait {
            _ if self.is_final || (is_enough && self.bytes > 0) => return None,
            None if is_enough => return None,
            None => max_wait,
            Some(StoreWait { limit, has_failed: true }) if self.bytes > 0 => limit.min(max_wait),
            Some(_) if self.bytes > 0 => max_wait,
            // A response without records waits for the store even beyond `max_wait`. Otherwise the consumer
            // would ask again and again while the store is slow.
            Some(StoreWait { limit, has_failed: true }) => limit,
            Some(StoreWait { limit, has_failed: false }) => limit.max(max_wait),
        };
        limit.checked_sub(waited).filter(|left| !left.is_zero())
    }
}

impl Search {
    pub(super) fn new(plane: &Arc<DataPlane>, plan: FetchPlan, limits: Limits, reader: Reader) -> Self {
        let mut search = Self {
            selections: Vec::new(),
            targets: Vec::new(),
            changes: plan.context.changes(),
            session: plan.context,
            limits,
            reader,
            plane: Arc::clone(plane),
            remote: plane.replicas.tier().map(RemoteReader::new),
        };
        search.add(plan.selections);
        search
    }

    fn add(&mut self, selections: Vec<(PartitionKey, PartitionFetch)>) {
        if selections.is_empty() {
            return;
        }
        let image = self.plane.image();
        let target = |(key, _): &(PartitionKey, PartitionFetch)| {
            let mut topic = DataPlane::topic(&image, &key.topic);
            if self.reader.is_rejected(&key.topic, topic.as_deref().ok()) {
                topic = Err(ErrorCode::TopicAuthorizationFailed);
            }
            let id = topic.as_ref().ok().map(|topic| topic.id);
            let found =
                topic.and_then(|topic| self.plane.partition(&topic, key.partition)).map(|partition| {
                    let watch = self.changes.watch(key, &partition);
                    (partition, watch)
                });
            let is_paused = id.is_some_and(|id| self.plane.pauses_reads(&image, id));
            Target { topic: id, found, at_end: None, is_paused }
        };
        self.targets.extend(selections.iter().map(target));
        self.selections.extend(selections);
    }

    /// The number of partitions, including the idle ones of the session.
    pub(super) fn len(&self) -> usize {
        self.selections.len().max(self.session.partition_count())
    }

    /// Counts the records of the response. A fetch that waits for more finds the same ones several times.
    pub(super) fn count_bytes_out(&self, found: &Found) {
        for (target, (_, records)) in self.targets.iter().zip(&found.partitions) {
            if let (Ok((partition, _)), Some(records)) = (&target.found, records) {
                partition.count_bytes_out(records.size());
            }
        }
    }

    /// Logs the partitions that return no records although the consumer is not at their end.
    pub(super) fn log_empty(&self, found: &Found) {
        if !tracing::enabled!(tracing::Level::DEBUG) {
            return;
        }
        let asked = self.selections.iter().zip(&self.targets);
        for (((_, selection), target), (data, records)) in asked.zip(&found.partitions) {
            if let (Ok((partition, _)), None, None) = (&target.found, records, target.at_end) {
                tracing::debug!(
                    partition = %partition.partition(), offset = selection.fetch_offset, code = data.error_code,
                    last_stable_offset = data.last_stable_offset, high_watermark = data.high_watermark,
                    preferred_replica = data.preferred_read_replica, diverges_at = data.diverging_epoch.end_offset,
                    is_paused = target.is_paused, awaits_store = found.store_wait.is_some(),
                    response_bytes = found.bytes, "fetch returns no records"
                );
            }
        }
    }

    /// Passes the partitions that have become idle to the session.
    pub(super) fn finish(self) {
        let idle = self.targets.into_iter().filter(|target| target.at_end.is_some());
        self.session.set_idle(idle.filter_map(|target| Some(target.found.ok()?.1)));
    }

    /// The first look of a request, which is the one that may have to read the disk.
    ///
    /// # Errors
    /// The semaphores to wait for, if that disk has no free permit.
    pub(super) fn look_first(&mut self, max_wait: Duration) -> Result<Found, [Arc<Semaphore>; 2]> {
        let permits = self.selections.iter().zip(&self.targets).find_map(|((_, selection), target)| {
            target.found.as_ref().ok()?.0.read_permits(Offset(selection.fetch_offset))
        });
        let _permits = match &permits {
            Some(both @ [of_partition, of_disk]) => Some(
                of_partition
                    .try_acquire()
                    .ok()
                    .zip(of_disk.try_acquire().ok())
                    .ok_or_else(|| both.clone())?,
            ),
            None => None,
        };
        Ok(self.look(max_wait, Duration::ZERO))
    }

    /// Looks once there is a permit; `None` after a panic. A task of its own does this, because a connection whose
    /// client does not read stops polling, and would keep the permit.
    pub(super) async fn look_in_turn(
        mut self,
        [of_partition, of_disk]: [Arc<Semaphore>; 2],
        max_wait: Duration,
    ) -> Option<(Self, Found)> {
        let mut task = JoinSet::new();
        task.spawn(async move {
            let acquiring = async { (of_partition.acquire().await, of_disk.acquire().await) };
            let permits = timeout(DISK_WAIT_MAX, acquiring).await;
            if permits.is_err() {
                self.pause_disk_reads();
            }
            let found = self.look(max_wait, max_wait);
            (self, found)
        });
        task.join_next().await?.ok()
    }

    fn pause_disk_reads(&mut self) {
        for ((_, selection), target) in self.selections.iter().zip(&mut self.targets) {
            let offset = Offset(selection.fetch_offset);
            target.is_paused |=
                target.found.as_ref().is_ok_and(|(partition, _)| partition.read_permits(offset).is_some());
        }
    }

    /// Finds what the request would return after it has `waited`. Before a response without records, it reads all
    /// partitions, since some errors wake no watch.
    fn look(&mut self, max_wait: Duration, waited: Duration) -> Found {
        let is_complete =
            self.targets.len() == self.len() && self.targets.iter().all(|target| target.at_end.is_none());
        let found = self.look_at_changed();
        if is_complete || found.bytes > 0 || found.wait_left(max_wait, waited).is_some() {
            return found;
        }
        self.session.activate_all();
        self.targets.iter_mut().for_each(|target| target.at_end = None);
        self.look_at_changed()
    }

    /// This only locates the records in the log files, or in the cache of remote ones.
    fn look_at_changed(&mut self) -> Found {
        self.add(self.session.take_changed());
        let knows_none = self.targets.iter().all(Target::is_unknown) && self.targets.len() == self.len();
        let mut targets = std::mem::take(&mut self.targets);
        let mut found = Found {
            partitions: Vec::with_capacity(self.selections.len()),
            bytes: 0,
            bytes_min: self.limits.bytes_min,
            is_final: knows_none || self.session.is_detached(),
            store_wait: None,
        };
        for ((key, selection), target) in self.selections.iter().zip(&mut targets) {
            let bytes_left = self.limits.bytes_max.saturating_sub(found.bytes);
            let room = Room { bytes_left, is_first: found.bytes == 0 };
            let look = match (&target.found, target.at_end) {
                (Ok((_, watch)), Some(bounds)) if !watch.has_changed() => {
                    Look::without_records(self.describe_bounds(key.partition, bounds))
                }
                (Ok((partition, _)), _) if target.is_paused => {
                    Look::without_records(self.describe_offsets(partition, key.partition, selection, None))
                }
                (Ok((partition, _)), _) => self.look_at(partition, key.partition, selection, room),
                (Err(code), _) => Look::without_records(super::rejection(key.partition, *code)),
            };
            target.at_end = look.at_end(selection.fetch_offset).filter(|_| !target.is_paused);
            found.is_final |= look.redirects();
            let Look { data, records, awaits_store } = look;
            found.bytes = found.bytes.saturating_add(records.as_ref().map_or(0, RecordSlice::size));
            let has_error = data.error_code != ErrorCode::None as i16;
            if let Some(remote) = self.remote.as_ref().filter(|_| awaits_store) {
                let limit = || Duration::from_millis(remote.limits().fetch_max_wait_ms);
                let wait =
                    found.store_wait.get_or_insert_with(|| StoreWait { limit: limit(), has_failed: false });
                wait.has_failed |= has_error;
            }
            // An unknown partition, for example of a deleted topic, does not end the wait for the others. Remote records
            // do: a read ends with its chunk, and waiting would add nothing to it.
            found.is_final |= (has_error && !awaits_store && !target.is_unknown())
                || matches!(records, Some(RecordSlice::Remote(..)));
            found.partitions.push((data, records));
        }
        self.targets = targets;
        found
    }

    /// Reads the partitions again whenever one changes, until there is enough or the wait time expires.
    pub(super) async fn wait(&mut self, started: Instant, max_wait: Duration) -> Found {
        let changes = Arc::clone(&self.changes);
        loop {
            let changed = changes.next();
            let waited = started.elapsed();
            let found = self.look(max_wait, waited);
            let Some(left) = found.wait_left(max_wait, waited) else { return found };
            let loads = self.remote.as_ref().filter(|_| found.store_wait.is_some());
            drop(found);
            tokio::select! {
                biased;
                () = changed => {}
                Some(()) = OptionFuture::from(loads.map(RemoteReader::woken)) => {}
                () = sleep(left) => {}
            }
        }
    }

    fn look_at(
        &self,
        partition: &PartitionHandle,
        index: i32,
        selection: &PartitionFetch,
        room: Room,
    ) -> Look {
        let epoch = known_epoch(selection.current_leader_epoch);
        let closer = self.closer_replica(partition, Offset(selection.fetch_offset));
        let is_full = room.bytes_left == 0 && !room.is_first;
        let offsets_only =
            || self.describe(index, &PartitionRead { outcome: partition.bounds(), diverging: None });
        if closer.is_some() || (is_full && is_within(&partition.bounds(), selection.fetch_offset)) {
            // The consumer should use another replica, or the response is full: return the partition's offsets, but
            // no records.
            return Look::without_records(self.describe_offsets(partition, index, selection, closer));
        }
        let wanted = usize::try_from(selection.bytes_max).unwrap_or(0);
        let request = ReadRequest {
            offset: Offset(selection.fetch_offset),
            bytes_max: wanted.min(room.bytes_left),
            isolation: self.limits.isolation,
            from: self.limits.from,
            leader_epoch: epoch,
            last_fetched_epoch: known_epoch(selection.last_fetched_epoch),
        };
        match self.read(partition, &request, room.is_first) {
            Ok((mut read, records)) => {
                if records.is_none() {
                    read.outcome.aborted.clear();
                }
                Look { data: self.describe(index, &read), records, awaits_store: false }
            }
            Err(ReadFailure::Loading) => Look { data: offsets_only(), records: None, awaits_store: true },
            Err(error) => {
                tracing::debug!(partition = %partition.partition(), offset = %request.offset, %error, "cannot read");
                let data = super::rejection(index, read_code(&error));
                Look { data, records: None, awaits_store: matches!(error, ReadFailure::Store(_)) }
            }
        }
    }

    /// The partition's offsets without records, if this replica may serve the consumer.
    fn describe_offsets(
        &self,
        partition: &PartitionHandle,
        index: i32,
        selection: &PartitionFetch,
        closer: Option<BrokerId>,
    ) -> PartitionData {
        match partition.check_serving(known_epoch(selection.current_leader_epoch), self.limits.from) {
            Ok(()) => PartitionData {
                preferred_read_replica: closer.map_or(-1, |broker| broker.0),
                ..self.describe(index, &PartitionRead { outcome: partition.bounds(), diverging: None })
            },
            Err(error) => super::rejection(index, not_serving_code(&error)),
        }
    }

    /// Reads from the tier that has the offset. Only the first batch of a response may exceed the limit.
    fn read(
        &self,
        partition: &PartitionHandle,
        request: &ReadRequest,
        is_first: bool,
    ) -> Result<(PartitionRead, Option<RecordSlice>), ReadFailure> {
        match (partition.read_ahead(request), &self.remote) {
            (Err(ReadFailure::Log(ReadError::Remote { .. })), Some(remote)) => {
                remote.try_read(partition, request, is_first)
            }
            (local, _) => {
                let mut read = local?;
                let fits = |slice: &LogSlice| is_first || slice.len() <= request.bytes_max;
                let records = read.outcome.slice.take().filter(fits).map(RecordSlice::Local);
                Ok((read, records))
            }
        }
    }

    /// The follower from which this consumer should fetch instead.
    fn closer_replica(&self, partition: &PartitionHandle, offset: Offset) -> Option<BrokerId> {
        let selector = self.plane.selector;
        if selector == ReplicaSelector::Leader || self.limits.from == ReadFrom::Leader {
            return None;
        }
        let consumer = Consumer { rack: &self.reader.rack, listener: &self.reader.listener };
        selector.select(&consumer, &self.plane.image(), partition, offset)
    }

    fn describe(&self, partition_index: i32, read: &PartitionRead) -> PartitionData {
        let PartitionRead { outcome, diverging } = read;
        let aborted = outcome.aborted.iter().map(|txn| AbortedTransaction {
            producer_id: txn.producer_id.0,
            first_offset: txn.first_offset.0,
        });
        let diverging =
            diverging.map(|end| EpochEndOffset { epoch: end.epoch.0, end_offset: end.end_offset.0 });
        let bounds = Bounds {
            log_start_offset: outcome.log_start_offset.0,
            last_stable_offset: outcome.last_stable_offset.0,
            high_watermark: outcome.high_watermark.0,
        };
        let mut data = self.describe_bounds(partition_index, bounds);
        data.diverging_epoch = diverging.unwrap_or_default();
        if let Some(list) = &mut data.aborted_transactions {
            list.extend(aborted);
        }
        data
    }

    fn describe_bounds(&self, partition_index: i32, bounds: Bounds) -> PartitionData {
        let Bounds { log_start_offset, last_stable_offset, high_watermark } = bounds;
        PartitionData {
            partition_index,
            error_code: ErrorCode::None as i16,
            high_watermark,
            last_stable_offset,
            log_start_offset,
            aborted_transactions: (self.limits.isolation == ReadIsolation::ReadCommitted).then(Vec::new),
            records: Some(Records::default()),
            ..PartitionData::default()
        }
    }
}

/// Whether a read at this offset would be in range.
fn is_within(bounds: &ReadOutcome, offset: i64) -> bool {
    (bounds.log_start_offset.0..=bounds.high_watermark.0).contains(&offset)
}

/// The space that is left in a response.
#[derive(Clone, Copy)]
struct Room {
    bytes_left: usize,
    /// There are no records yet, so the next batch is returned whatever its size.
    is_first: bool,
}
