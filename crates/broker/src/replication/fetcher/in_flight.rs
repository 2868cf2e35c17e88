//! The pending fetches to one leader broker: which still have to be sent, and the parts of their responses received
//! so far.
//!
//! This is pure state without I/O. A fetch remains pending until it gets a response or is cancelled or replaced. If
//! the stream breaks, it is sent again over the next one.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use foldhash::{HashMap, HashMapExt as _};
use klamm_pb::replication::v1 as pb;
use klamm_replica::{FetchId, FollowerFetch};

use super::throttle::Admission;
use super::wire::{PartitionKey, WireError, fetch_to_pb};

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
    was_sent: bool,
    parts: Option<PartialBatch>,
}

/// The parts of a batch that does not fit into one message, as far as they have come.
#[derive(Debug)]
struct PartialBatch {
    bytes: BytesMut,
    size_max: usize,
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
    /// Fetches that were sent, and whose flushed offset has advanced since.
    flushed: HashMap<PartitionKey, FollowerFetch>,
    last_wire_id: u64,
}

/// The result of receiving a part of a response.
#[derive(Debug)]
pub(crate) enum Received<P> {
    /// The fetch is answered, with these batches.
    Whole(InFlightFetch<P>, Bytes),
    /// More is to come.
    Part,
    /// The fetch is no longer pending.
    Unwanted,
}

impl<P> InFlightFetches<P> {
    pub(crate) fn new() -> Self {
        Self {
            by_wire_id: HashMap::new(),
            by_partition: HashMap::new(),
            unsent: VecDeque::new(),
            held: Vec::new(),
            cancelled: Vec::new(),
            flushed: HashMap::new(),
            last_wire_id: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_wire_id.len()
    }

    /// Adds a fetch, which replaces an earlier one of the same partition, also on the leader. A held one is not
    /// sent before [`release_held`](Self::release_held).
    pub(crate) fn add(
        &mut self,
        key: PartitionKey,
        partition: P,
        id: FetchId,
        fetch: FollowerFetch,
        admission: Admission,
    ) {
        self.last_wire_id += 1;
        let wire_id = self.last_wire_id;
        if let Some(replaced) = self.by_partition.insert(key, wire_id) {
            self.by_wire_id.remove(&replaced);
        }
        let granted_bytes = admission.granted_bytes();
        let fetch = InFlightFetch { key, partition, id, fetch, granted_bytes, was_sent: false, parts: None };
        self.by_wire_id.insert(wire_id, fetch);
        if admission == Admission::Held {
            self.held.push(wire_id);
        } else {
            self.unsent.push_back(wire_id);
            self.flushed.remove(&key);
        }
        self.forget_stale();
    }

    /// Takes over the higher flushed offset of the partition's fetch. The leader needs it even if its response has
    /// arrived meanwhile.
    pub(crate) fn report_flushed(&mut self, key: PartitionKey, fetch: FollowerFetch) {
        let pending = self.by_partition.get(&key).and_then(|wire_id| self.by_wire_id.get_mut(wire_id));
        if let Some(pending) = pending {
            pending.fetch = fetch;
            if !pending.was_sent {
                return;
            }
        }
        self.flushed.insert(key, fetch);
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
        let was_sent = self.take(wire_id).is_some_and(|fetch| fetch.was_sent);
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
        request.flushed.extend(flushed.map(|(key, fetch)| fetch_to_pb(0, key, &fetch)));
        while request.fetches.len() < FETCHES_PER_REQUEST_MAX
            && let Some(wire_id) = self.unsent.pop_front()
        {
            if let Some(fetch) = self.by_wire_id.get_mut(&wire_id) {
                fetch.was_sent = true;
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
        for fetch in self.by_wire_id.values_mut() {
            fetch.was_sent = false;
            fetch.parts = None;
        }
        let mut wire_ids: Vec<u64> = self.by_wire_id.keys().copied().collect();
        wire_ids.sort_unstable();
        self.unsent.extend(wire_ids);
    }

    /// Removes the fetch with this id on the wire, which has got its response.
    pub(crate) fn take(&mut self, wire_id: u64) -> Option<InFlightFetch<P>> {
        let fetch = self.by_wire_id.remove(&wire_id)?;
        if self.by_partition.get(&fetch.key) == Some(&wire_id) {
            self.by_partition.remove(&fetch.key);
        }
        Some(fetch)
    }

    /// Adds the bytes of a part of a response.
    pub(crate) fn receive(
        &mut self,
        wire_id: u64,
        batches: Bytes,
        continues: bool,
    ) -> Result<Received<P>, WireError> {
        let Some(fetch) = self.by_wire_id.get_mut(&wire_id) else { return Ok(Received::Unwanted) };
        if !continues && fetch.parts.is_none() {
            let fetch = self.take(wire_id);
            return Ok(fetch.map_or(Received::Unwanted, |fetch| Received::Whole(fetch, batches)));
        }
        let parts = match &mut fetch.parts {
            Some(parts) => parts,
            parts @ None => {
                let size_max = batch_size(&batches).ok_or(WireError::PartTooSmall { fetch_id: wire_id })?;
                parts.insert(PartialBatch { bytes: BytesMut::new(), size_max })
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
        let bytes = fetch.parts.take().map(|parts| parts.bytes.freeze()).unwrap_or_default();
        Ok(Received::Whole(fetch, bytes))
    }

    /// Takes all fetches, sent or not.
    pub(crate) fn take_all(&mut self) -> Vec<InFlightFetch<P>> {
        self.unsent.clear();
        self.held.clear();
        self.cancelled.clear();
        self.flushed.clear();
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

/// The size of a batch according to its length field.
fn batch_size(bytes: &[u8]) -> Option<usize> {
    let field: [u8; 4] = bytes.get(LENGTH_FIELD)?.try_into().ok()?;
    let length = usize::try_from(i32::from_be_bytes(field)).ok()?;
    length.checked_add(LENGTH_FIELD.end)
}

#[cfg(test)]
mod tests {
    use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

    use super::*;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic: TopicId([1; 16]), partition: PartitionId(partition) }
    }

    fn fetch(offset: i64) -> FollowerFetch {
        FollowerFetch {
            broker: BrokerId(1),
            broker_epoch: BrokerEpoch(1),
            leader_epoch: LeaderEpoch(1),
            offset: Offset(offset),
            flushed_offset: Offset(0),
            last_epoch: LeaderEpoch::NONE,
            log_start_offset: Offset(0),
            high_watermark: Offset(0),
        }
    }

    fn sent(fetches: &mut InFlightFetches<()>) -> Vec<(u64, i64)> {
        let request = fetches.take_request().unwrap_or_default();
        request.fetches.iter().map(|fetch| (fetch.fetch_id, fetch.offset)).collect()
    }

    #[test]
    fn a_fetch_is_sent_once_and_answered_once() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Free);
        assert_eq!(sent(&mut fetches), [(1, 10), (2, 20)]);
        assert!(fetches.take_request().is_none());
        assert!(fetches.take(1).is_some());
        assert!(fetches.take(1).is_none());
        assert_eq!(fetches.len(), 1);
    }

    #[test]
    fn held_fetches_are_released_in_turn_and_ask_for_what_was_granted() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Held);
        fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Held);
        assert!(fetches.take_request().is_none());
        let mut grant = Some(Admission::Granted(500));
        assert!(fetches.release_held(|()| grant.take().unwrap_or(Admission::Held)));
        let [released] = &fetches.take_request().unwrap().fetches[..] else { panic!() };
        assert_eq!((released.offset, released.bytes_max), (10, Some(500)));
        assert!(fetches.has_held());
    }

    #[test]
    fn a_new_fetch_replaces_the_earlier_one_of_its_partition() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        fetches.add(key(0), (), FetchId(2), fetch(11), Admission::Free);
        assert_eq!(sent(&mut fetches), [(2, 11)]);
        fetches.add(key(0), (), FetchId(3), fetch(12), Admission::Free);
        assert!(matches!(fetches.receive(2, Bytes::new(), false), Ok(Received::Unwanted)));
        assert_eq!(sent(&mut fetches), [(3, 12)]);
    }

    #[test]
    fn cancelling_tells_the_leader_only_of_what_it_knows() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        assert!(!fetches.cancel(key(0), FetchId(1)));
        assert!(fetches.take_request().is_none() && fetches.len() == 0);
        fetches.add(key(0), (), FetchId(2), fetch(10), Admission::Free);
        assert_eq!(sent(&mut fetches), [(2, 10)]);
        assert!(!fetches.cancel(key(0), FetchId(1)));
        assert_eq!(fetches.len(), 1, "the cancelled fetch is another one");
        assert!(fetches.cancel(key(0), FetchId(2)));
        assert_eq!(fetches.take_request().unwrap().cancelled, [2]);
    }

    #[test]
    fn a_lost_stream_voids_what_was_sent_and_in_part_received() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Free);
        assert_eq!(sent(&mut fetches).len(), 2);
        assert!(fetches.cancel(key(1), FetchId(1)));
        let part = batch_of(100).slice(..50);
        assert!(matches!(fetches.receive(1, part, true), Ok(Received::Part)));
        fetches.on_stream_lost();
        let request = fetches.take_request().unwrap();
        assert!(request.cancelled.is_empty());
        assert_eq!(request.fetches.len(), 1);
        let Ok(Received::Whole(_, bytes)) = fetches.receive(1, batch_of(100), false) else { panic!() };
        assert_eq!(bytes, batch_of(100));
    }

    #[test]
    fn a_higher_flushed_offset_reaches_the_leader_once_whatever_became_of_the_fetch() {
        let flushed = |to| FollowerFetch { flushed_offset: Offset(to), ..fetch(10) };
        let offsets = |fetches: &mut InFlightFetches<()>| {
            let request = fetches.take_request().unwrap_or_default();
            [request.fetches, request.flushed]
                .map(|of| of.iter().filter_map(|f| f.flushed_offset).collect::<Vec<_>>())
        };
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        fetches.report_flushed(key(0), flushed(1));
        assert_eq!(offsets(&mut fetches), [vec![1], vec![]], "not sent yet");
        fetches.report_flushed(key(0), flushed(2));
        fetches.report_flushed(key(0), flushed(3));
        assert_eq!(offsets(&mut fetches), [vec![], vec![3]], "sent");
        fetches.report_flushed(key(0), flushed(4));
        fetches.on_stream_lost();
        assert_eq!(offsets(&mut fetches), [vec![4], vec![]], "to be sent again");
        fetches.take(1).unwrap();
        fetches.report_flushed(key(0), flushed(5));
        assert_eq!(offsets(&mut fetches), [vec![], vec![5]], "answered");
        fetches.report_flushed(key(0), flushed(6));
        fetches.add(key(0), (), FetchId(2), flushed(6), Admission::Free);
        assert_eq!(offsets(&mut fetches), [vec![6], vec![]], "followed by the next one");
        assert!(fetches.take_request().is_none());
    }

    /// Bytes that begin like a batch of this size.
    fn batch_of(size: usize) -> Bytes {
        let mut bytes = vec![3; size];
        bytes[LENGTH_FIELD].copy_from_slice(&i32::try_from(size - 12).unwrap().to_be_bytes());
        Bytes::from(bytes)
    }

    #[test]
    fn parts_of_a_large_batch_become_one() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        let batch = batch_of(1000);
        assert!(matches!(fetches.receive(1, batch.slice(..400), true), Ok(Received::Part)));
        assert!(matches!(fetches.receive(1, batch.slice(400..800), true), Ok(Received::Part)));
        let Ok(Received::Whole(fetch, bytes)) = fetches.receive(1, batch.slice(800..), false) else {
            panic!("the last part completes the batch")
        };
        assert_eq!((fetch.id, bytes), (FetchId(1), batch));
    }

    #[test]
    fn parts_that_make_no_batch_are_refused() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        let short = Bytes::from_static(b"0123456789");
        assert!(matches!(fetches.receive(1, short, true), Err(WireError::PartTooSmall { fetch_id: 1 })));
        let batch = batch_of(100);
        assert!(matches!(fetches.receive(1, batch.clone(), true), Ok(Received::Part)));
        assert!(matches!(
            fetches.receive(1, batch, true),
            Err(WireError::PartsTooLarge { fetch_id: 1, size_max: 100 })
        ));
    }

    #[test]
    fn what_is_held_goes_out_when_it_is_released() {
        let mut fetches = InFlightFetches::new();
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Held);
        fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Held);
        assert!(fetches.take_request().is_none() && fetches.has_held());
        assert!(!fetches.cancel(key(1), FetchId(1)));
        assert!(!fetches.release_held(|()| Admission::Held) && fetches.release_held(|()| Admission::Free));
        assert_eq!(sent(&mut fetches), [(1, 10)]);
        assert!(!fetches.has_held());
    }

    #[test]
    fn what_waits_for_a_dead_leader_stays_bounded() {
        let mut fetches = InFlightFetches::new();
        for id in 0..10_000 {
            fetches.add(key(0), (), FetchId(id), fetch(10), Admission::Free);
        }
        assert!(fetches.unsent.len() < 100);
        assert_eq!(sent(&mut fetches), [(10_000, 10)]);
    }
}
