//! The state of one fetch session.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use klamm_protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use klamm_protocol::{ErrorCode, Records};

use super::changes::{ChangeWatch, Changes};
use super::{Fetched, PartitionFetch, PartitionKey};

/// A high watermark that no partition has. With it, the next response includes the partition in any case.
const UNKNOWN_OFFSET: i64 = -1;

/// The partitions that a client fetches and what it last received of them, in the order in which they are served. A
/// partition that returned records moves to the end, so that none starves the others.
#[derive(Debug)]
pub(crate) struct Session {
    by_id: bool,
    /// The epoch that the next request must have.
    epoch: i32,
    places: HashMap<PartitionKey, u64>,
    partitions: BTreeMap<u64, (PartitionKey, SessionPartition)>,
    /// The places of the partitions that are not idle.
    active: BTreeSet<u64>,
    changes: Arc<Changes>,
    next_place: u64,
    cost: usize,
    is_retired: bool,
}

/// What the client fetches from a partition, and the offsets that it last received.
#[derive(Debug)]
struct SessionPartition {
    selection: PartitionFetch,
    high_watermark: i64,
    log_start_offset: i64,
    /// The epoch of the last request that has read it.
    taken_in: i32,
    /// An idle partition has one.
    watch: Option<ChangeWatch>,
}

impl Session {
    /// Creates the session of a full request, after the response was built.
    pub(super) fn new(
        by_id: bool,
        selections: &[(PartitionKey, PartitionFetch)],
        fetched: &[Fetched],
    ) -> Self {
        let mut session = Self {
            by_id,
            epoch: 1,
            places: HashMap::new(),
            partitions: BTreeMap::new(),
            active: BTreeSet::new(),
            changes: Arc::default(),
            next_place: 0,
            cost: 0,
            is_retired: false,
        };
        selections.iter().for_each(|(key, selection)| session.ask(key, *selection));
        for (key, data) in fetched {
            if let Some((_, state)) = session.partition(key) {
                state.note(data);
            }
        }
        session
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(super) fn by_id(&self) -> bool {
        self.by_id
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// The approximate number of bytes that the session takes.
    pub(super) fn cost(&self) -> usize {
        self.cost
    }

    /// Whether the session has ended, and only a late request still holds it.
    pub(super) fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Ends the session and returns the bytes that it took.
    pub(super) fn retire(&mut self) -> usize {
        self.is_retired = true;
        self.places.clear();
        self.partitions.clear();
        self.active.clear();
        self.changes.wake_requests();
        std::mem::take(&mut self.cost)
    }

    /// Applies the changes from a request. A partition that it both forgets and names stays: Java's client sends that
    /// when an id gets another name.
    pub(super) fn update(
        &mut self,
        selections: Vec<(PartitionKey, PartitionFetch)>,
        forgotten: &[PartitionKey],
    ) {
        for key in forgotten {
            if let Some(place) = self.places.remove(key) {
                self.partitions.remove(&place);
                self.active.remove(&place);
                self.cost = self.cost.saturating_sub(key.cost());
            }
        }
        for (key, selection) in selections {
            self.ask(&key, selection);
        }
        // After 2^31 - 1 the epoch continues with 1, since 0 would open a session.
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
    }

    pub(super) fn changes(&self) -> &Arc<Changes> {
        &self.changes
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    /// The partitions that are not idle and that the current request does not have yet, in the order in which they are
    /// served.
    pub(super) fn take_active(&mut self) -> Vec<(PartitionKey, PartitionFetch)> {
        self.active.extend(self.changes.take().iter().filter_map(|key| self.places.get(key)));
        let take = |place: &u64| {
            let (key, state) = self.partitions.get_mut(place)?;
            state.watch = None;
            (std::mem::replace(&mut state.taken_in, self.epoch) != self.epoch)
                .then(|| (key.clone(), state.selection))
        };
        self.active.iter().filter_map(take).collect()
    }

    pub(super) fn activate_all(&mut self) {
        if self.active.len() < self.partitions.len() {
            self.active = self.partitions.keys().copied().collect();
            self.partitions.values_mut().for_each(|(_, state)| state.watch = None);
            // A request that waits must watch them itself.
            self.changes.wake_requests();
        }
    }

    /// Leaves the watched partition out of later requests until it changes.
    pub(super) fn set_idle(&mut self, watch: ChangeWatch) {
        if let Some((place, state)) = self.partition(watch.key()).filter(|_| !watch.has_changed()) {
            state.watch = Some(watch);
            self.active.remove(&place);
        }
    }

    /// Whether the response must include `data`. If so, it is stored as received by the client.
    pub(super) fn has_changed(&mut self, key: &PartitionKey, data: &PartitionData) -> bool {
        let Some((place, state)) = self.partition(key) else { return false };
        if !state.differs(data) {
            return false;
        }
        state.note(data);
        if has_records(data) {
            self.move_to_end(place);
        }
        true
    }

    fn ask(&mut self, key: &PartitionKey, selection: PartitionFetch) {
        if let Some((place, state)) = self.partition(key) {
            state.selection = selection;
            self.active.insert(place);
            return;
        }
        let place = self.next_place;
        self.next_place += 1;
        self.places.insert(key.clone(), place);
        let state = SessionPartition {
            selection,
            high_watermark: UNKNOWN_OFFSET,
            log_start_offset: UNKNOWN_OFFSET,
            taken_in: 0,
            watch: None,
        };
        self.active.insert(place);
        self.partitions.insert(place, (key.clone(), state));
        self.cost = self.cost.saturating_add(key.cost());
    }

    fn partition(&mut self, key: &PartitionKey) -> Option<(u64, &mut SessionPartition)> {
        let place = *self.places.get(key)?;
        self.partitions.get_mut(&place).map(|(_, state)| (place, state))
    }

    fn move_to_end(&mut self, place: u64) {
        let Some((key, state)) = self.partitions.remove(&place) else { return };
        if let Some(known) = self.places.get_mut(&key) {
            *known = self.next_place;
        }
        self.active.remove(&place);
        self.active.insert(self.next_place);
        self.partitions.insert(self.next_place, (key, state));
        self.next_place += 1;
    }
}

impl SessionPartition {
    fn differs(&self, data: &PartitionData) -> bool {
        has_records(data)
            || data.error_code != ErrorCode::None as i16
            || data.diverging_epoch != EpochEndOffset::default()
            || data.preferred_read_replica >= 0
            || self.high_watermark != data.high_watermark
            || self.log_start_offset != data.log_start_offset
    }

    fn note(&mut self, data: &PartitionData) {
        let is_fault = data.error_code != ErrorCode::None as i16;
        let can_serve_all = !is_fault && data.diverging_epoch == EpochEndOffset::default();
        // After an error, the next response without one must include the partition, or the client would not notice.
        self.high_watermark = if can_serve_all { data.high_watermark } else { UNKNOWN_OFFSET };
        self.log_start_offset = data.log_start_offset;
    }
}

fn has_records(data: &PartitionData) -> bool {
    data.records.as_ref().is_some_and(|records: &Records| !records.is_empty())
}

#[cfg(test)]
impl Session {
    pub(super) fn set_epoch(&mut self, epoch: i32) {
        self.epoch = epoch;
    }
}
