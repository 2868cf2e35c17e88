//! The records of `__share_group_state`, in the format generated in `klamm_protocol::records`.

use bytes::Bytes;
use klamm_protocol::records::{
    ShareCoordinatorRecord, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue,
    share_snapshot_value, share_update_value,
};
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp};

use crate::MalformedRecord;
use crate::share::{DeliveryState, ShareKey, StateBatch};

const VALUE_VERSION: i16 = 0;

/// A record of `__share_group_state`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateRecord {
    pub(super) key: ShareKey,
    pub(super) value: StateValue,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum StateValue {
    Snapshot {
        header: SnapshotHeader,
        progress: Progress,
        batches: Vec<StateBatch>,
        /// Whether more batches of this snapshot follow in updates.
        is_partial: bool,
    },
    Update {
        snapshot_epoch: i32,
        progress: Progress,
        batches: Vec<StateBatch>,
        /// Whether these are the last batches of a partial snapshot.
        completes_snapshot: bool,
    },
    Tombstone,
}

/// The fields that only snapshots have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SnapshotHeader {
    /// Counts the snapshots of the key.
    pub(super) snapshot_epoch: i32,
    pub(super) state_epoch: i32,
    pub(super) initialized_at: Timestamp,
    pub(super) written_at: Timestamp,
}

/// The fields that updates change, besides the batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Progress {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) start_offset: Option<Offset>,
    pub(super) complete_count: i32,
}

impl Progress {
    fn from_stored(leader_epoch: i32, start_offset: i64, complete_count: i32) -> Self {
        let start_offset = (start_offset >= 0).then_some(Offset(start_offset));
        Self { leader_epoch: LeaderEpoch(leader_epoch), start_offset, complete_count }
    }

    /// Keeps the higher value of each field. The complete count is the number of acknowledged or archived
    /// records from the start offset on, so these two are compared as a pair.
    pub(super) fn merged(self, other: Self) -> Self {
        let (start_offset, complete_count) =
            (self.start_offset, self.complete_count).max((other.start_offset, other.complete_count));
        Self { leader_epoch: self.leader_epoch.max(other.leader_epoch), start_offset, complete_count }
    }
}

/// Snapshots and updates have separate generated types for their batches, with the same fields.
macro_rules! convert_batches {
    ($module:ident, $to_stored:ident, $from_stored:ident) => {
        fn $to_stored(batch: &StateBatch) -> $module::StateBatch {
            $module::StateBatch {
                first_offset: batch.first.0,
                last_offset: batch.last.0,
                delivery_state: batch.state.code(),
                delivery_count: batch.delivery_count,
                due_timestamp: batch.due.unwrap_or(Timestamp::NONE).0,
            }
        }

        fn $from_stored(stored: &$module::StateBatch) -> Option<StateBatch> {
            let batch = StateBatch {
                first: Offset(stored.first_offset),
                last: Offset(stored.last_offset),
                state: DeliveryState::from_code(stored.delivery_state)?,
                delivery_count: stored.delivery_count,
                due: Some(Timestamp(stored.due_timestamp)).filter(|due| *due != Timestamp::NONE),
            };
            batch.is_valid().then_some(batch)
        }
    };
}

convert_batches!(share_snapshot_value, to_snapshot_batch, from_snapshot_batch);
convert_batches!(share_update_value, to_update_batch, from_update_batch);

pub(super) fn encode(record: &StateRecord) -> (Bytes, Option<Bytes>) {
    let group_id = record.key.group.to_string();
    let topic_id = record.key.topic_id.into();
    let partition = record.key.partition.0;
    let stored = match &record.value {
        StateValue::Snapshot { header, progress, batches, is_partial } => {
            let value = ShareSnapshotValue {
                snapshot_epoch: header.snapshot_epoch,
                state_epoch: header.state_epoch,
                leader_epoch: progress.leader_epoch.0,
                start_offset: progress.start_offset.map_or(-1, |offset| offset.0),
                delivery_complete_count: progress.complete_count,
                create_timestamp: header.initialized_at.0,
                write_timestamp: header.written_at.0,
                state_batches: batches.iter().map(to_snapshot_batch).collect(),
                is_partial: *is_partial,
            };
            ShareCoordinatorRecord::ShareSnapshot(
                ShareSnapshotKey { group_id, topic_id, partition },
                Some(value),
            )
        }
        StateValue::Update { snapshot_epoch, progress, batches, completes_snapshot } => {
            let value = ShareUpdateValue {
                snapshot_epoch: *snapshot_epoch,
                leader_epoch: progress.leader_epoch.0,
                start_offset: progress.start_offset.map_or(-1, |offset| offset.0),
                delivery_complete_count: progress.complete_count,
                state_batches: batches.iter().map(to_update_batch).collect(),
                completes_snapshot: *completes_snapshot,
            };
            ShareCoordinatorRecord::ShareUpdate(ShareUpdateKey { group_id, topic_id, partition }, Some(value))
        }
        StateValue::Tombstone => {
            ShareCoordinatorRecord::ShareSnapshot(ShareSnapshotKey { group_id, topic_id, partition }, None)
        }
    };
    stored.encode(VALUE_VERSION).expect("the shard has checked the length of the group id")
}

/// Returns `Ok(None)` for a type of record that this version does not know.
pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<StateRecord>, MalformedRecord> {
    let key_type = key.first_chunk().map_or(-1, |number| i16::from_be_bytes(*number));
    let value = value.map(Bytes::copy_from_slice);
    let stored = ShareCoordinatorRecord::decode(&Bytes::copy_from_slice(key), value.as_ref())
        .map_err(|error| MalformedRecord { key_type, reason: error.to_string() })?;
    let (group, topic_id, partition, value) = match stored {
        None => return Ok(None),
        Some(ShareCoordinatorRecord::ShareSnapshot(key, value)) => {
            (key.group_id, key.topic_id, key.partition, value.as_ref().map(snapshot))
        }
        Some(ShareCoordinatorRecord::ShareUpdate(key, value)) => {
            (key.group_id, key.topic_id, key.partition, value.as_ref().map(update))
        }
    };
    // The outer `None` is a record without a value, and the inner one a value with an invalid batch.
    let value = value.unwrap_or(Some(StateValue::Tombstone));
    let value =
        value.ok_or_else(|| MalformedRecord { key_type, reason: "an invalid state batch".to_owned() })?;
    let key = ShareKey { group: group.into(), topic_id: topic_id.into(), partition: PartitionId(partition) };
    Ok(Some(StateRecord { key, value }))
}

fn snapshot(value: &ShareSnapshotValue) -> Option<StateValue> {
    Some(StateValue::Snapshot {
        header: SnapshotHeader {
            snapshot_epoch: value.snapshot_epoch,
            state_epoch: value.state_epoch,
            initialized_at: Timestamp(value.create_timestamp),
            written_at: Timestamp(value.write_timestamp),
        },
        progress: Progress::from_stored(
            value.leader_epoch,
            value.start_offset,
            value.delivery_complete_count,
        ),
        batches: value.state_batches.iter().map(from_snapshot_batch).collect::<Option<_>>()?,
        is_partial: value.is_partial,
    })
}

fn update(value: &ShareUpdateValue) -> Option<StateValue> {
    Some(StateValue::Update {
        snapshot_epoch: value.snapshot_epoch,
        progress: Progress::from_stored(
            value.leader_epoch,
            value.start_offset,
            value.delivery_complete_count,
        ),
        batches: value.state_batches.iter().map(from_update_batch).collect::<Option<_>>()?,
        completes_snapshot: value.completes_snapshot,
    })
}
