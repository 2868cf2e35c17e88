//! The epochs, members and assignments of a consumer, share or Streams group.

use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_types::Timestamp;

use crate::group::MemberId;

/// The shortest heartbeat interval for a member that waits for its assignment. librdkafka discards responses
/// that take longer than the interval.
const WAITING_INTERVAL_MIN_MS: i32 = 1_000;

/// The group epoch, as the record of a consumer group or a share group stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConsumerGroupValue {
    pub epoch: i32,
    /// A hash of the metadata of all subscribed topics.
    pub metadata_hash: i64,
}

/// The value of a target assignment epoch record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TargetEpochValue {
    /// The group epoch for which the target assignment was computed.
    pub epoch: i32,
    /// When it was computed (since 1970); 0 if unknown.
    pub time: i64,
}

/// The state that every modern group has. Each type of group contains it, and dereferences to it for reading.
///
/// Each field has the data of one record type, and does not depend on the order of the records.
/// `INITIAL_ASSIGNMENT_EPOCH` applies until the first target assignment is stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ModernGroup<Member, Target, Assignment, const INITIAL_ASSIGNMENT_EPOCH: i32> {
    pub(in crate::group) epoch: Option<ConsumerGroupValue>,
    pub(in crate::group) target_epoch: Option<TargetEpochValue>,
    pub(in crate::group) members: PersistentMap<MemberId, Arc<Member>>,
    pub(in crate::group) targets: PersistentMap<MemberId, Arc<Target>>,
    pub(in crate::group) assignments: PersistentMap<MemberId, Arc<Assignment>>,
}

impl<M, T, A, const INITIAL: i32> Default for ModernGroup<M, T, A, INITIAL> {
    fn default() -> Self {
        Self {
            epoch: None,
            target_epoch: None,
            members: PersistentMap::new(),
            targets: PersistentMap::new(),
            assignments: PersistentMap::new(),
        }
    }
}

impl<M, T, A: Default, const INITIAL: i32> ModernGroup<M, T, A, INITIAL> {
    /// The group epoch. It starts at 1, and is stored from 2 on.
    pub(in crate::group) fn epoch(&self) -> i32 {
        self.epoch.map_or(1, |value| value.epoch)
    }

    /// The hash that the group's topics had when the group epoch began.
    pub(in crate::group) fn metadata_hash(&self) -> i64 {
        self.epoch.map_or(0, |value| value.metadata_hash)
    }

    /// The group epoch for which the target assignment was computed.
    pub(in crate::group) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(INITIAL, |value| value.epoch)
    }

    /// Whether the group has changed since its target assignment was computed.
    pub(in crate::group) fn needs_target(&self) -> bool {
        self.epoch() > self.assignment_epoch()
    }

    /// Whether a new target assignment has to wait. A group with several members gets at most one in each
    /// interval, or the work would grow quadratically while many members join.
    pub(in crate::group) fn is_target_too_recent(&self, wall: Timestamp, interval_ms: i32) -> bool {
        let computed_at = Timestamp(self.target_epoch.map_or(0, |target| target.time));
        self.members.len() > 1 && (0..i64::from(interval_ms)).contains(&wall.millis_since(computed_at))
    }

    /// The current assignment of `member`. A member without a record has just joined.
    pub(in crate::group) fn assignment(&self, member: &str) -> Arc<A> {
        self.assignments.get(member).cloned().unwrap_or_default()
    }

    /// The heartbeat interval of a member that waits for its assignment. It is shorter than `usual_ms`,
    /// unless the group is so large that this would cause too much load.
    pub(in crate::group) fn waiting_interval_ms(&self, usual_ms: i32) -> i32 {
        i32::try_from(self.members.len()).unwrap_or(i32::MAX).max(WAITING_INTERVAL_MIN_MS).min(usual_ms)
    }

    pub(in crate::group) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// When the group became empty (since 1970). `None` if it has members, or if the time is unknown.
    ///
    /// When the last member leaves, the time is stored in the target assignment epoch record.
    pub(in crate::group) fn empty_since(&self) -> Option<Timestamp> {
        let stored = self.target_epoch.filter(|target| target.epoch == self.epoch() && target.time > 0);
        stored.filter(|_| self.is_empty()).map(|target| Timestamp(target.time))
    }

    pub(in crate::group) fn has_records(&self) -> bool {
        self.epoch.is_some()
            || self.target_epoch.is_some()
            || !self.members.is_empty()
            || !self.targets.is_empty()
            || !self.assignments.is_empty()
    }
}

/// Applies a record's value for `key`, where `None` is a tombstone. Returns the previous value.
pub(in crate::group) fn put<V>(
    map: &mut PersistentMap<Arc<str>, Arc<V>>,
    key: &Arc<str>,
    value: Option<Arc<V>>,
) -> Option<Arc<V>> {
    match value {
        Some(value) => map.insert(Arc::clone(key), value),
        None => map.remove(key),
    }
}
