//! The pending fetches to one leader broker: which still have to be sent, and the parts of their responses
//! received so far.
//!
//! This is pure state without I/O. A fetch remains pending until it gets a response or is cancelled or
//! replaced. If the stream breaks, it is sent again over the next one.
//!
//! A response may say that the leader *continues* its fetch: the leader assumes that the follower appends all
//! records, and sends the next ones without waiting for a request. If the replica's next fetch is the assumed
//! one, it reuses the id on the wire, and is sent only once it has flushed records to report. After records that are
//! already acknowledged it is sent at once: the leader would otherwise run out of credits during a slow flush.

use std::collections::VecDeque;

use bytes::Bytes;
use foldhash::{HashMap, HashMapExt as _};
use klamm_pb::replication::v1 as pb;
use klamm_replica::{FetchId, FollowerFetch};

use super::batch_memory::{BatchBuffer, BatchMemory};
use super::throttle::Admission;
use super::wire::{PartitionKey, WireError, continued, fetch_to_pb};

/// The most fetches and cancellations in one message.
const FETCHES_PER_REQUEST_MAX: usize = 1024;

/// The position of a batch's length field. The length counts the bytes after it.
const LENGTH_FIELD: std::ops::Range<usize> = 8..12;

/// The fetch of a partition, of type `P`.
#[derive(Debug)]
pub(crate) struct InFlightFetch<P> {
    pub(crate) key: PartitionKey,
    pub(crate) partition: P,
    pub(crate) id: FetchId,
    pub(crate) fetch: FollowerFetch,
    /// The bytes that the throttle of moves has granted to it.
    pub(crate) granted_bytes: Option<u32>,
    stage: Stage,
    /// The parts of a batch that does not fit into one message, as far as they have come.
    parts: Option<BatchBuffer>,
}

/// What the leader knows of a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Unsent,
    Sent,
    /// The leader has assumed it after its previous response.
    Continued,
}

/// The fetch that the leader has assumed after a response.
#[derive(Debug)]
struct Assumed {
    key: PartitionKey,
    fetch: FollowerFetch,
    /// No producer waits for the records of that response.
    is_acknowledged: bool,
}

/// All fetches that wait for one leader broker; at most one of each partition.
#[derive(Debug)]
pub(crate) struct InFlightFetches<P> {
    by_wire_id: HashMap<u64, InFlightFetch<P>>,
    by_partition: HashMap<PartitionKey, u64>,
    /// The fetches to send. May contain ids of fetches that are no longer pending.
    unsent: VecDeque<u64>,
    /// Fetches to send later. May contain ids of fetches that are no longer pending.
    held: Vec<u64>,
    cancelled: Vec<u64>,
    /// Fetches that the leader knows, and whose flushed offset has advanced since. Continued ones have their
    /// id on the wire, others 0.
    flushed: HashMap<PartitionKey, (u64, FollowerFetch)>,
    /// What the leader has assumed for ids on the wire whose replica has not fetched again yet.
    assumed: HashMap<u64, Assumed>,
    last_wire_id: u64,
    memory: BatchMemory,
}

/// The result of receiving a part of a response.
#[derive(Debug)]
pub(crate) enum Received<P> {
    /// The fetch is answered, with these batches.
    Whole(InFlightFetch<P>, Bytes),
    /// More is to come.
    Part,
    /// There is no memory for `size` bytes. The fetch has a new id, and waits for [`InFlightFetches::resume`].
    Deferred { wire_id: u64, size: usize },
    /// The fetch is no longer pending.
    Unwanted,
}

impl<P> InFlightFetches<P> {
    pub(crate) fn new(memory: BatchMemory) -> Self {
        Self {
            by_wire_id: HashMap::new(),
            by_partition: HashMap::new(),
            unsent: VecDeque::new(),
            held: Vec::new(),
            cancelled: Vec::new(),
            flushed: HashMap::new(),
            assumed: HashMap::new(),
            last_wire_id: 0,
            memory,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_wire_id.len()
    }

    /// Adds a fetch, which replaces an earlier one of the same partition, also on the leader. A held one is
    /// not sent before [`release_held`](Self::release_held). Returns whether there is something to send.
    pub(crate) fn add(
        &mut self,
        key: PartitionKey,
        partition: P,
        id: FetchId,
        fetch: FollowerFetch,
        admission: Admission,
    ) -> bool {
        let granted_bytes = admission.granted_bytes();
        let added =
            InFlightFetch { key, partition, id, fetch, granted_bytes, stage: Stage::Unsent, parts: None };
        if let Some(&wire_id) = self.by_partition.get(&key)
            && let Some(assumed) = self.assumed.remove(&wire_id)
            && admission == Admission::Free
            && is_as_assumed(&fetch, &assumed.fetch)
        {
            self.by_wire_id.insert(wire_id, InFlightFetch { stage: Stage::Continued, ..added });
            // If neither holds, a flush is in progress, and `report_flushed` sends the fetch when that ends.
            let has_changed =
                fetch.flushed_offset > assumed.fetch.flushed_offset || fetch.flushed_offset == fetch.offset;
            let is_due = has_changed || assumed.is_acknowledged;
            if is_due {
                self.flushed.insert(key, (wire_id, fetch));
            }
            return is_due;
        }
        self.last_wire_id += 1;
        let wire_id = self.last_wire_id;
        if let Some(replaced) = self.by_partition.insert(key, wire_id) {
            self.by_wire_id.remove(&replaced);
        }
        self.by_wire_id.insert(wire_id, added);
        if admission == Admission::Held {
            self.held.push(wire_id);
        } else {
            self.unsent.push_back(wire_id);
            self.flushed.remove(&key);
        }
        self.forget_stale();
        admission != Admission::Held
    }

    /// Takes over the higher flushed offset of the partition's fetch. The leader needs it even if its
    /// response has arrived meanwhile.
    pub(crate) fn report_flushed(&mut self, key: PartitionKey, fetch: FollowerFetch) {
        let mut continued_id = self.flushed.get(&key).map_or(0, |(wire_id, _)| *wire_id);
        if let Some(&wire_id) = self.by_partition.get(&key)
            && let Some(pending) = self.by_wire_id.get_mut(&wire_id)
        {
            pending.fetch = fetch;
            match pending.stage {
                Stage::Unsent => return,
                Stage::Sent => {}
                Stage::Continued => continued_id = wire_id,
            }
        }
        self.flushed.insert(key, (continued_id, fetch));
    }

    /// Notes that the leader continues `answered`, which had this id on the wire.
    pub(crate) fn on_continued(
        &mut self,
        wire_id: u64,
        answered: &InFlightFetch<P>,
        at: pb::Continuation,
        is_acknowledged: bool,
    ) {
        self.by_partition.insert(answered.key, wire_id);
        let fetch = continued(&answered.fetch, at);
        self.assumed.insert(wire_id, Assumed { key: answered.key, fetch, is_acknowledged });
    }

    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Asks again for each held fetch, oldest first, whether it may be sent. Returns whether one may.
    pub(crate) fn release_held(&mut self, mut admit: impl FnMut(&P) -> Admission) -> bool {
        self.held.retain(|id| self.by_wire_id.contains_key(id));
        let count = self.held.len();
        let released = self.held.extract_if(.., |id| {
            self.by_wire_id.get_mut(id).is_some_and(|fetch| {
                let admission = admit(&fetch.partition);
                fetch.granted_bytes = admission.granted_bytes();
                admission != Admission::Held
            })
        });
        self.unsent.extend(released);
        self.held.len() < count
    }

    /// Cancels the fetch of a partition, if it is this one. Returns whether the leader must be informed.
    pub(crate) fn cancel(&mut self, key: PartitionKey, id: FetchId) -> bool {
        let Some(&wire_id) = self.by_partition.get(&key) else { return false };
        if self.by_wire_id.get(&wire_id).is_none_or(|fetch| fetch.id != id) {
            return false;
        }
        let was_sent = self.take(wire_id).is_some_and(|fetch| fetch.stage != Stage::Unsent);
        if was_sent {
            self.cancelled.push(wire_id);
        }
        self.forget_stale();
        was_sent
    }

    /// The next request to send; `None` if there is none.
    pub(crate) fn take_request(&mut self) -> Option<pb::FetchRequest> {
        let mut request = pb::FetchRequest::default();
        let cancelled = self.cancelled.len().min(FETCHES_PER_REQUEST_MAX);
        request.cancelled.extend(self.cancelled.drain(..cancelled));
        let flushed = self.flushed.extract_if(|_, _| true).take(FETCHES_PER_REQUEST_MAX);
        request.flushed.extend(flushed.map(|(key, (wire_id, fetch))| fetch_to_pb(wire_id, key, &fetch)));
        while request.fetches.len() < FETCHES_PER_REQUEST_MAX
            && let Some(wire_id) = self.unsent.pop_front()
        {
            if let Some(fetch) = self.by_wire_id.get_mut(&wire_id) {
                fetch.stage = Stage::Sent;
                let unlimited = fetch_to_pb(wire_id, fetch.key, &fetch.fetch);
                request.fetches.push(pb::PartitionFetch { bytes_max: fetch.granted_bytes, ..unlimited });
            }
        }
        (request != pb::FetchRequest::default()).then_some(request)
    }

    /// The stream is lost: all fetches must be sent again, oldest first.
    pub(crate) fn on_stream_lost(&mut self) {
        self.cancelled.clear();
        self.flushed.clear();
        self.unsent.clear();
        self.held.clear();
        for (_, Assumed { key, .. }) in self.assumed.drain() {
            self.by_partition.remove(&key);
        }
        for fetch in self.by_wire_id.values_mut() {
            fetch.stage = Stage::Unsent;
            fetch.parts = None;
        }
        let mut wire_ids: Vec<u64> = self.by_wire_id.keys().copied().collect();
        wire_ids.sort_unstable();
        self.unsent.extend(wire_ids);
    }

    /// Removes the fetch with this id on the wire, which has got its response.
    pub(crate) fn take(&mut self, wire_id: u64) -> Option<InFlightFetch<P>> {
        let Some(fetch) = self.by_wire_id.remove(&wire_id) else {
            self.ignore(wire_id);
            return None;
        };
        if self.by_partition.get(&fetch.key) == Some(&wire_id) {
            self.by_partition.remove(&fetch.key);
        }
        Some(fetch)
    }

    /// Drops a response that no fetch waits for, and forgets the fetch that the leader has assumed. Later
    /// responses with this id would leave a gap in the log.
    fn ignore(&mut self, wire_id: u64) {
        if let Some(Assumed { key, .. }) = self.assumed.remove(&wire_id) {
            self.by_partition.remove(&key);
        }
    }

    /// Adds the bytes of a part of a response with records.
    pub(crate) fn receive(
        &mut self,
        wire_id: u64,
        batches: Bytes,
        continues: bool,
    ) -> Result<Received<P>, WireError> {
        let size = batch_size(&batches);
        self.receive_sized(wire_id, batches, continues, size)
    }

    /// Adds the bytes of a part of a response. `size` is that of all parts, and counts only in the first one.
    pub(crate) fn receive_sized(
        &mut self,
        wire_id: u64,
        batches: Bytes,
        continues: bool,
        size: Option<usize>,
    ) -> Result<Received<P>, WireError> {
        let Some(fetch) = self.by_wire_id.get_mut(&wire_id) else {
            self.ignore(wire_id);
            return Ok(Received::Unwanted);
        };
        // Compaction may have changed the batch for which a resumed fetch has its buffer.
        fetch.parts.take_if(|parts| parts.bytes.is_empty() && (!continues || size != Some(parts.size_max)));
        if !continues && fetch.parts.is_none() {
            let fetch = self.take(wire_id);
            return Ok(fetch.map_or(Received::Unwanted, |fetch| Received::Whole(fetch, batches)));
        }
        let parts = match &mut fetch.parts {
            Some(parts) => parts,
            parts @ None => {
                let size = size.ok_or(WireError::PartTooSmall { fetch_id: wire_id })?;
                let Some(buffer) = self.memory.try_reserve(size) else {
                    return Ok(self.defer(wire_id, size));
                };
                parts.insert(buffer)
            }
        };
        if parts.bytes.len() + batches.len() > parts.size_max {
            return Err(WireError::PartsTooLarge { fetch_id: wire_id, size_max: parts.size_max });
        }
        parts.bytes.extend_from_slice(&batches);
        if continues {
            return Ok(Received::Part);
        }
        let Some(mut fetch) = self.take(wire_id) else { return Ok(Received::Unwanted) };
        let bytes = fetch.parts.take().map(Bytes::from_owner).unwrap_or_default();
        Ok(Received::Whole(fetch, bytes))
    }

    /// Cancels a fetch on the leader. It gets a new id, since further parts may be on their way.
    fn defer(&mut self, old_id: u64, size: usize) -> Received<P> {
        let Some(fetch) = self.take(old_id) else { return Received::Unwanted };
        self.cancelled.push(old_id);
        self.last_wire_id += 1;
        let wire_id = self.last_wire_id;
        self.by_partition.insert(fetch.key, wire_id);
        // In this stage its flushes are still reported, for which producers wait.
        self.by_wire_id.insert(wire_id, InFlightFetch { stage: Stage::Sent, ..fetch });
        Received::Deferred { wire_id, size }
    }

    /// Sends a deferred fetch again, if it is still pending. Must not be called after its stream was lost.
    pub(crate) fn resume(&mut self, wire_id: u64, buffer: BatchBuffer) {
        if let Some(fetch) = self.by_wire_id.get_mut(&wire_id) {
            fetch.parts = Some(buffer);
            self.unsent.push_back(wire_id);
        }
    }

    /// Takes all fetches, sent or not.
    pub(crate) fn take_all(&mut self) -> Vec<InFlightFetch<P>> {
        self.unsent.clear();
        self.held.clear();
        self.cancelled.clear();
        self.flushed.clear();
        self.assumed.clear();
        self.by_partition.clear();
        self.by_wire_id.drain().map(|(_, fetch)| fetch).collect()
    }

    /// Removes outdated ids from the queues, which would otherwise grow while nothing is sent.
    fn forget_stale(&mut self) {
        let fetch = &self.by_wire_id;
        let enough = 2 * fetch.len() + 64;
        if self.unsent.len() > enough {
            self.unsent.retain(|id| fetch.contains_key(id));
        }
        if self.held.len() > enough {
            self.held.retain(|id| fetch.contains_key(id));
        }
    }
}

/// Whether a response to `assumed` is also one to `fetch`, and the leader knows the flushed log start already.
fn is_as_assumed(fetch: &FollowerFetch, assumed: &FollowerFetch) -> bool {
    let position = |of: &FollowerFetch| (of.broker_epoch, of.leader_epoch, of.offset, of.last_epoch);
    position(fetch) == position(assumed) && fetch.flushed_start_offset == assumed.flushed_start_offset
}

/// The size of a batch according to its length field.
fn batch_size(bytes: &[u8]) -> Option<usize> {
    let field: [u8; 4] = bytes.get(LENGTH_FIELD)?.try_into().ok()?;
    let length = usize::try_from(i32::from_be_bytes(field)).ok()?;
    length.checked_add(LENGTH_FIELD.end)
}

#[cfg(test)]
#[path = "in_flight_test.rs"]
mod tests;
