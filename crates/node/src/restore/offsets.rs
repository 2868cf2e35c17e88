//! Corrects the backup of `__consumer_offsets` for the records that a restore cannot bring back.
//!
//! A group may have committed an offset beyond the restored end of a partition. New records get those offsets
//! again, and the group would skip them. So each such offset is lowered to the end. The corrections go into a
//! new segment in the object store, and the coordinators load them like any other record before they serve a
//! group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use klamm_coordinator::Shard;
use klamm_coordinator::group::{CommittedOffset, GroupId, GroupRecord, GroupShard, ShareRecord};
use klamm_log::{AbortedTxn, CutState};
use klamm_metadata::MetadataImage;
use klamm_record::{BatchBuilder, Batches, Compression, NewRecord, RecordBatch};
use klamm_tier::segment::{PartitionKey, SegmentEnd, SegmentWriter, Selection};
use klamm_tier::{Remote, Store, with_retries};
use klamm_types::{Offset, PartitionId, SegmentName, TierPointer, Timestamp, TopicId, TopicName};

use super::error::RestoreError;
use super::{DECOMPRESSED_BYTES_MAX, READ_BYTES};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const BATCH_RECORDS: usize = 100;

#[derive(Default)]
pub(super) struct Corrections {
    /// The new pointers of partitions of `__consumer_offsets`.
    pub(super) pointers: Vec<(PartitionKey, TierPointer)>,
    pub(super) lowered: usize,
}

/// Finds the offsets that are beyond the ends in the restored `image`, and uploads their corrections with the
/// timestamp `now`.
pub(super) async fn lower(
    image: &MetadataImage,
    remote: &Remote,
    store: &Store,
    now: Timestamp,
) -> Result<Corrections, RestoreError> {
    let mut corrections = Corrections::default();
    let Some(topic) = image.topics.topics().find(|topic| topic.name.as_str() == OFFSETS_TOPIC) else {
        return Ok(corrections);
    };
    for (partition, pointer) in image.tiers.of_topic(topic.id) {
        let key = PartitionKey { topic: topic.id, partition };
        let mut stale = StaleState::default();
        let mut next = pointer.start;
        while next < pointer.end {
            let read = || remote.read(key, pointer, Selection::all(next..pointer.end, READ_BYTES));
            let read = with_retries(read).await?;
            for batch in Batches::new(&read.records) {
                stale.replay(image, &batch.map_err(failed)?, &read.aborted)?;
            }
            next = read.end;
        }
        corrections.lowered += stale.offsets.len();
        let records = stale.into_corrections();
        if !records.is_empty() {
            corrections
                .pointers
                .push((key, append(StoredPartition { key, pointer, remote, store }, &records, now).await?));
        }
    }
    Ok(corrections)
}

/// The keys of one partition of `__consumer_offsets` whose last record needs a correction.
#[derive(Default)]
struct StaleState {
    /// The offsets that are too high, with their lowered values.
    offsets: BTreeMap<(GroupId, TopicName, PartitionId), CommittedOffset>,
    /// The share groups that expect state in `__share_group_state`, which a restore does not bring back.
    share_groups: BTreeSet<GroupId>,
}

impl StaleState {
    /// Reads the committed records of a batch. A segment ends below the last stable offset, so a transaction
    /// that is not among `aborted` has committed.
    fn replay(
        &mut self,
        image: &MetadataImage,
        batch: &RecordBatch<'_>,
        aborted: &[AbortedTxn],
    ) -> Result<(), RestoreError> {
        let is_of = |txn: &AbortedTxn| {
            txn.producer_id == batch.producer_id()
                && (txn.first_offset..=txn.last_offset).contains(&batch.base_offset())
        };
        if batch.attributes().is_control()
            || (batch.attributes().is_transactional() && aborted.iter().any(is_of))
        {
            return Ok(());
        }
        let mut records = batch.records(DECOMPRESSED_BYTES_MAX).map_err(failed)?;
        while let Some(record) = records.next_record().map_err(failed)? {
            if let Some(record) =
                GroupShard::decode(record.key.unwrap_or_default(), record.value).map_err(failed)?
            {
                self.on_record(record, |topic, partition| restored_end(image, topic, partition));
            }
        }
        Ok(())
    }

    fn on_record(
        &mut self,
        record: GroupRecord,
        end_of: impl Fn((&TopicName, TopicId), PartitionId) -> Offset,
    ) {
        match record {
            GroupRecord::Offset { group, topic, partition, value } => {
                let id = value.as_ref().map_or(TopicId::ZERO, |value| value.topic_id);
                let end = end_of((&topic, id), partition);
                let key = (group, topic, partition);
                match value.filter(|value| value.offset > end) {
                    // Drop the leader epoch. It may be that of a lost record, and the consumer would then
                    // report a truncation.
                    Some(value) => {
                        self.offsets.insert(key, CommittedOffset { offset: end, leader_epoch: None, ..value })
                    }
                    None => self.offsets.remove(&key),
                };
            }
            GroupRecord::Share { group, record: ShareRecord::Topics(Some(_)) } => {
                _ = self.share_groups.insert(group);
            }
            GroupRecord::Share { group, record: ShareRecord::Topics(None) } => {
                _ = self.share_groups.remove(&group);
            }
            _ => {}
        }
    }

    fn into_corrections(self) -> Vec<GroupRecord> {
        let offsets = self.offsets.into_iter().map(|((group, topic, partition), value)| {
            GroupRecord::Offset { group, topic, partition, value: Some(value) }
        });
        let uninitialized = |group| GroupRecord::Share { group, record: ShareRecord::Topics(None) };
        offsets.chain(self.share_groups.into_iter().map(uninitialized)).collect()
    }
}

/// The id comes first, because the offsets of a topic in the trash are stored under another name.
fn restored_end(image: &MetadataImage, (name, id): (&TopicName, TopicId), partition: PartitionId) -> Offset {
    let topic = image.live_or_trashed_topic(id).or_else(|| image.topics.topic_by_name(name));
    let pointer = topic.and_then(|topic| image.tiers.pointer(topic.id, partition));
    pointer.map_or(Offset::ZERO, |pointer| pointer.end)
}

/// A partition of `__consumer_offsets` in the store.
struct StoredPartition<'a> {
    key: PartitionKey,
    pointer: &'a TierPointer,
    remote: &'a Remote,
    store: &'a Store,
}

/// Uploads a segment with `records`, in the leader epoch of the last batch. Returns the partition's new
/// pointer.
async fn append(
    stored: StoredPartition<'_>,
    records: &[GroupRecord],
    now: Timestamp,
) -> Result<TierPointer, RestoreError> {
    let StoredPartition { key, pointer, remote, store } = stored;
    let newest = pointer.newest.ok_or_else(|| failed("the copy has no segment"))?;
    let previous = with_retries(|| remote.trailer(key, newest)).await?;
    let nonce = uuid::Uuid::new_v4().as_u64_pair().1;
    let name = SegmentName { sequence: pointer.sequence + 1, leader_epoch: pointer.last_epoch, nonce };
    let mut writer = SegmentWriter::new(key, name, pointer.end);
    let mut end = pointer.end;
    let mut pieces = Vec::new();
    for records in records.chunks(BATCH_RECORDS) {
        let mut batch =
            BatchBuilder::new(Compression::NONE).base_offset(end).leader_epoch(pointer.last_epoch);
        for (key, value) in records.iter().map(GroupShard::encode) {
            batch.append(&NewRecord::new(now, Some(&key), value.as_deref())).map_err(failed)?;
            end = end.next();
        }
        pieces.extend(writer.push(&batch.build().map_err(failed)?).map_err(failed)?);
    }
    let state = CutState::from_bytes(&previous.state).map_err(failed)?.continued_to(end).to_bytes();
    // An aborted transaction that is still open at the old end is also open at the new one.
    let aborted =
        previous.index.aborted.iter().filter(|txn| txn.last_offset >= pointer.end).copied().collect();
    let segment_end = SegmentEnd { end, last_epoch: pointer.last_epoch, aborted, state, now };
    let written = writer.finish(segment_end, Some((pointer, &previous.manifest))).map_err(failed)?;
    for piece in pieces.into_iter().chain(written.pieces) {
        with_retries(|| async { Ok(store.put(&piece.key, piece.bytes.clone()).await?) }).await?;
    }
    Ok(written.pointer)
}

fn failed(reason: impl Display) -> RestoreError {
    RestoreError::Offsets { reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use klamm_types::{LeaderEpoch, ProducerEpoch, ProducerId};

    use super::*;

    fn commit(group: &str, offset: Option<i64>, leader_epoch: Option<LeaderEpoch>) -> GroupRecord {
        let value = offset.map(|offset| CommittedOffset {
            offset: Offset(offset),
            leader_epoch,
            metadata: "note".into(),
            commit_time: Timestamp(1),
            expire_time: None,
            topic_id: TopicId::ZERO,
        });
        GroupRecord::Offset {
            group: group.into(),
            topic: TopicName::new("t").unwrap(),
            partition: PartitionId(0),
            value,
        }
    }

    #[test]
    fn only_a_last_commit_beyond_the_end_is_lowered() {
        let mut stale = StaleState::default();
        for (group, offset) in [
            ("ahead", Some(5)),
            ("ahead", Some(11)),
            ("at the end", Some(10)),
            ("rewound", Some(20)),
            ("rewound", Some(3)),
            ("deleted", Some(20)),
            ("deleted", None),
        ] {
            stale.on_record(commit(group, offset, Some(LeaderEpoch(4))), |_, _| Offset(10));
        }
        assert_eq!(stale.into_corrections(), [commit("ahead", Some(10), None)]);
    }

    #[test]
    fn an_aborted_commit_does_not_count() {
        let producer_id = ProducerId(7);
        let aborted = [AbortedTxn {
            producer_id,
            first_offset: Offset(0),
            last_offset: Offset(1),
            last_stable_offset: Offset(2),
        }];
        let mut stale = StaleState::default();
        for (offset, group) in [(0, "aborted"), (2, "committed")] {
            let builder = BatchBuilder::new(Compression::NONE).base_offset(Offset(offset));
            let mut builder = builder.producer(producer_id, ProducerEpoch(0), 0).transactional();
            let (key, value) = GroupShard::encode(&commit(group, Some(9), None));
            builder.append(&NewRecord::new(Timestamp(1), Some(&key), value.as_deref())).unwrap();
            let bytes = builder.build().unwrap();
            stale
                .replay(&MetadataImage::empty(), &Batches::new(&bytes).next().unwrap().unwrap(), &aborted)
                .unwrap();
        }
        assert_eq!(stale.into_corrections(), [commit("committed", Some(0), None)]);
    }
}
