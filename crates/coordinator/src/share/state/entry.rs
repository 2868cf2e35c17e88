//! The state of one share partition at its coordinator: how the records of the log change it, and which
//! records store it as a snapshot.
//!
//! A *batch* is a range of offsets with one delivery state and count. A snapshot has all batches, and each
//! later update has those that have changed.

use klamm_types::{Offset, Timestamp};

use super::ranges::StoredRanges;
use super::record::{Progress, SnapshotHeader, StateValue};
use crate::share::{ShareState, StateBatch, StateSummary};

/// The most batches in a record of a snapshot, which then has at most 128 kB.
const SNAPSHOT_RECORD_BATCHES_MAX: usize = 4_000;

/// The state epoch of a *deletion fence*: an empty snapshot that replaces a deleted state, with the time at
/// which the group began the deletion as `initialized_at`. The fence rejects late initializations. A
/// tombstone cannot do that, because it has no value that could hold the time.
pub(super) const DELETED_EPOCH: i32 = -1;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The header of the newest snapshot. That snapshot is *partial* if its batches do not fit into one
    /// record; the others then follow in updates.
    pub(super) header: SnapshotHeader,
    pub(super) progress: Progress,
    ranges: StoredRanges,
    /// The offset of the newest snapshot.
    snapshot_offset: Offset,
    /// The offset of the newest complete snapshot. Replay needs the log from here on.
    pub(super) needed_from: Offset,
    /// How many updates follow the newest complete snapshot.
    pub(super) updates: usize,
}

impl Entry {
    /// Returns the state after the record at `offset`, or `None` if the share partition has no state then.
    pub(super) fn replay(before: Option<Self>, offset: Offset, value: &StateValue) -> Option<Self> {
        match value {
            StateValue::Tombstone => None,
            StateValue::Snapshot { header, progress, batches, is_partial } => {
                let mut entry = Self {
                    header: *header,
                    progress: *progress,
                    ranges: StoredRanges::default(),
                    snapshot_offset: offset,
                    needed_from: offset,
                    updates: 0,
                };
                // A crash may have cut off the updates that complete a partial snapshot. So it is merged into
                // the earlier state, whose records stay needed until the last of those updates.
                if let Some(before) = before.filter(|_| *is_partial) {
                    entry = Self { header: *header, snapshot_offset: offset, ..before };
                }
                entry.merge(*progress, batches);
                Some(entry)
            }
            StateValue::Update { progress, batches, completes_snapshot, .. } => {
                let mut entry = before?;
                entry.merge(*progress, batches);
                entry.updates += 1;
                if *completes_snapshot {
                    entry.needed_from = entry.snapshot_offset;
                    entry.updates = 0;
                }
                Some(entry)
            }
        }
    }

    pub(super) fn is_deletion_fence(&self) -> bool {
        self.header.state_epoch == DELETED_EPOCH
    }

    pub(super) fn awaits_dead_letters(&self) -> bool {
        self.ranges.has_archiving()
    }

    fn merge(&mut self, progress: Progress, batches: &[StateBatch]) {
        self.progress = self.progress.merged(progress);
        self.ranges.merge(batches, self.progress.start_offset.unwrap_or(Offset::ZERO));
    }

    /// An update that merges `progress` and `batches` into the state.
    pub(super) fn update(&self, progress: Progress, batches: Vec<StateBatch>) -> StateValue {
        StateValue::Update {
            snapshot_epoch: self.header.snapshot_epoch,
            progress: self.progress.merged(progress),
            batches,
            completes_snapshot: false,
        }
    }

    /// How many records a snapshot takes.
    pub(super) fn snapshot_len(&self) -> usize {
        self.ranges.len().div_ceil(SNAPSHOT_RECORD_BATCHES_MAX).max(1)
    }

    /// The records of a new snapshot.
    pub(super) fn snapshot(&self, wall: Timestamp) -> Vec<StateValue> {
        let snapshot_epoch = self.header.snapshot_epoch.wrapping_add(1);
        let header = SnapshotHeader { snapshot_epoch, written_at: wall, ..self.header };
        let progress = self.progress;
        let all = self.ranges.to_vec();
        let mut parts = all.chunks(SNAPSHOT_RECORD_BATCHES_MAX).map(<[_]>::to_vec);
        let batches = parts.next().unwrap_or_default();
        let mut values =
            vec![StateValue::Snapshot { header, progress, batches, is_partial: parts.len() > 0 }];
        while let Some(batches) = parts.next() {
            let completes_snapshot = parts.len() == 0;
            values.push(StateValue::Update { snapshot_epoch, progress, batches, completes_snapshot });
        }
        values
    }

    pub(super) fn state(&self) -> ShareState {
        ShareState {
            state_epoch: self.header.state_epoch,
            initialized_at: self.header.initialized_at,
            start_offset: self.progress.start_offset,
            batches: self.ranges.to_vec(),
        }
    }

    pub(super) fn summary(&self) -> StateSummary {
        let Progress { leader_epoch, start_offset, complete_count } = self.progress;
        StateSummary { state_epoch: self.header.state_epoch, leader_epoch, start_offset, complete_count }
    }
}
