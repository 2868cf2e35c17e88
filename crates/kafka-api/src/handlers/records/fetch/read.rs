//! Reads the partitions of a fetch request, and waits until there is enough to return.

use std::sync::Arc;

use klamm_broker::PartitionHandle;
use klamm_broker::partition::{
    Interest, PartitionRead, PartitionWakeUp, ReadFrom, ReadIsolation, ReadRequest, Watch,
};
use klamm_log::{LogSlice, ReadOutcome};
use klamm_metadata::TopicImage;
use klamm_protocol::messages::fetch_response::{AbortedTransaction, EpochEndOffset, PartitionData};
use klamm_protocol::{ErrorCode, Records};
use klamm_security::Operation;
use klamm_types::{BrokerId, Offset, TopicId};
use tokio::time::{Instant, timeout_at};

use crate::authorization::AccessCheck;
use crate::handlers::records::data_plane::{DataPlane, known_epoch};
use crate::handlers::records::fetch::closest_replica::{Consumer, ReplicaSelector};
use crate::handlers::records::fetch::sessions::{PartitionFetch, PartitionKey, TopicKey};
use crate::handlers::records::partition_errors::{not_serving_code, read_code};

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
    pub(super) wishes: Vec<(PartitionKey, PartitionFetch)>,
    /// In the order of `wishes`.
    pub(super) targets: Vec<Target>,
    limits: Limits,
    reader: Reader,
    plane: Arc<DataPlane>,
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
    found: Result<PartitionHandle, ErrorCode>,
}

impl Target {
    fn is_unknown(&self) -> bool {
        matches!(self.found, Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId))
    }
}

/// The result of reading all partitions once, in the order of the request.
pub(super) struct Found {
    pub(super) partitions: Vec<(PartitionData, Option<LogSlice>)>,
    is_enough: bool,
}

impl Found {
    /// Whether the response should be sent without further waiting.
    pub(super) fn is_enough(&self) -> bool {
        self.is_enough
    }
}

impl Search {
    pub(super) fn new(
        plane: &Arc<DataPlane>,
        wishes: Vec<(PartitionKey, PartitionFetch)>,
        limits: Limits,
        reader: Reader,
    ) -> Self {
        let image = plane.image();
        let target = |(key, _): &(PartitionKey, PartitionFetch)| {
            let topic = DataPlane::topic(&image, &key.topic);
            if reader.is_rejected(&key.topic, topic.as_deref().ok()) {
                return Target { topic: None, found: Err(ErrorCode::TopicAuthorizationFailed) };
            }
            match topic {
                Ok(topic) => Target { topic: Some(topic.id), found: plane.partition(&topic, key.partition) },
                Err(code) => Target { topic: None, found: Err(code) },
            }
        };
        let targets = wishes.iter().map(target).collect();
        Self { wishes, targets, limits, reader, plane: Arc::clone(plane) }
    }

    pub(super) fn len(&self) -> usize {
        self.wishes.len()
    }

    /// Reads every partition once. This only locates the records in the log files.
    pub(super) fn look(&self) -> Found {
        let mut partitions = Vec::with_capacity(self.wishes.len());
        let (mut bytes, mut is_final) = (0, self.targets.iter().all(Target::is_unknown));
        for ((key, wish), target) in self.wishes.iter().zip(&self.targets) {
            let room = Room { bytes_left: self.limits.bytes_max.saturating_sub(bytes), is_first: bytes == 0 };
            let outcome = match &target.found {
                Ok(partition) => self.look_at(partition, key.partition, wish, room),
                Err(code) => (super::rejection(key.partition, *code), None),
            };
            let (data, slice) = &outcome;
            bytes = bytes.saturating_add(slice.as_ref().map_or(0, LogSlice::len));
            // An unknown partition, for example of a deleted topic, does not end the wait for the others.
            is_final |= (data.error_code != ErrorCode::None as i16 && !target.is_unknown())
                || data.diverging_epoch != EpochEndOffset::default()
                || data.preferred_read_replica >= 0;
            partitions.push(outcome);
        }
        Found { partitions, is_enough: is_final || bytes >= self.limits.bytes_min }
    }

    /// Reads the partitions again whenever one changes, until there is enough or the wait time expires.
    pub(super) async fn wait(&self, deadline: Instant) -> Found {
        let wake_up = PartitionWakeUp::new();
        let partitions = self.targets.iter().filter_map(|target| target.found.as_ref().ok());
        let _watches: Vec<Watch> =
            partitions.map(|partition| partition.watch(Interest::Committed, &wake_up)).collect();
        loop {
            let found = self.look();
            if found.is_enough() {
                return found;
            }
            if timeout_at(deadline, wake_up.woken()).await.is_err() {
                return self.look();
            }
        }
    }

    fn look_at(
        &self,
        partition: &PartitionHandle,
        index: i32,
        wish: &PartitionFetch,
        room: Room,
    ) -> (PartitionData, Option<LogSlice>) {
        let epoch = known_epoch(wish.current_leader_epoch);
        let closer = self.closer_replica(partition, Offset(wish.fetch_offset));
        let is_full = room.bytes_left == 0 && !room.is_first;
        if closer.is_some() || (is_full && is_within(&partition.bounds(), wish.fetch_offset)) {
            // The consumer should use another replica, or the response is full: return the partition's offsets, but
            // no records.
            return match partition.check_serving(epoch, self.limits.from) {
                Ok(()) => {
                    let read = PartitionRead { outcome: partition.bounds(), diverging: None };
                    let preferred_read_replica = closer.map_or(-1, |broker| broker.0);
                    (PartitionData { preferred_read_replica, ..self.describe(index, &read) }, None)
                }
                Err(error) => (super::rejection(index, not_serving_code(&error)), None),
            };
        }
        let wanted = usize::try_from(wish.bytes_max).unwrap_or(0);
        let request = ReadRequest {
            offset: Offset(wish.fetch_offset),
            bytes_max: wanted.min(room.bytes_left),
            isolation: self.limits.isolation,
            from: self.limits.from,
            leader_epoch: epoch,
            last_fetched_epoch: known_epoch(wish.last_fetched_epoch),
        };
        match partition.read(&request) {
            Ok(mut read) => {
                // Only the first batch of a response may exceed the limit.
                let fits = |slice: &LogSlice| room.is_first || slice.len() <= request.bytes_max;
                let slice = read.outcome.slice.take().filter(fits);
                if slice.is_none() {
                    read.outcome.aborted.clear();
                }
                (self.describe(index, &read), slice)
            }
            Err(error) => (super::rejection(index, read_code(&error)), None),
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
        let is_committed = self.limits.isolation == ReadIsolation::ReadCommitted;
        PartitionData {
            partition_index,
            error_code: ErrorCode::None as i16,
            high_watermark: outcome.high_watermark.0,
            last_stable_offset: outcome.last_stable_offset.0,
            log_start_offset: outcome.log_start_offset.0,
            diverging_epoch: diverging.unwrap_or_default(),
            aborted_transactions: is_committed.then(|| aborted.collect()),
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
