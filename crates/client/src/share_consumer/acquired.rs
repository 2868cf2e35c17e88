//! The records of a partition that a member holds, and their acknowledgements.

use klamm_protocol::Uuid;
use klamm_protocol::messages::fetch_response;
use klamm_protocol::messages::share_acknowledge_request::AcknowledgementBatch;
use klamm_protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use klamm_types::{Offset, TopicPartition};

use crate::consumer::{ConsumedRecord, ConsumerOptions, decode};
use crate::error::ClientError;

/// The types of acknowledgements.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;

#[derive(Debug)]
pub(super) struct Acquired {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Uuid,
    /// The offset ranges that the member has acquired, in ascending order.
    ranges: Vec<AcquiredRecords>,
    /// The offsets in `ranges` that have a record, ascending. The others are markers or were compacted.
    pub(super) offsets: Vec<i64>,
}

impl Acquired {
    /// Appends the acquired records to `records`. The response has whole batches, and so may have others too.
    pub(super) fn decode(
        partition: TopicPartition,
        topic_id: Uuid,
        data: PartitionData,
        records: &mut Vec<ConsumedRecord>,
    ) -> Result<Self, ClientError> {
        let ranges = data.acquired_records;
        let batches = fetch_response::PartitionData { records: Some(data.records), ..Default::default() };
        let mut found = Vec::new();
        if let Err(source) =
            decode::records(&partition, Offset::ZERO, &batches, &ConsumerOptions::default(), &mut found)
        {
            return Err(ClientError::Batch { partition, source });
        }
        found.retain(|record| {
            let range = ranges.get(ranges.partition_point(|range| range.last_offset < record.offset.0));
            range.is_some_and(|range| range.first_offset <= record.offset.0)
        });
        let offsets = found.iter().map(|record| record.offset.0).collect();
        records.append(&mut found);
        Ok(Self { partition, topic_id, ranges, offsets })
    }

    /// Returns the acknowledgements that accept the first `count` records. Acquired offsets without a record
    /// are acknowledged as gaps, up to the first record that is not accepted.
    pub(super) fn accept(&self, count: usize) -> Vec<AcknowledgementBatch> {
        let mut batches: Vec<AcknowledgementBatch> = Vec::new();
        let mut add = |first_offset: i64, last_offset: i64, kind: i8| match batches.last_mut() {
            _ if first_offset > last_offset => {}
            Some(last) if last.last_offset + 1 == first_offset && last.acknowledge_types == [kind] => {
                last.last_offset = last_offset;
            }
            _ => batches.push(AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: vec![kind],
            }),
        };
        let last_max = self.offsets.get(count).map_or(i64::MAX, |kept| kept - 1);
        let mut accepted = self.offsets.iter().take(count).copied().peekable();
        for range in &self.ranges {
            let mut next = range.first_offset;
            while let Some(offset) = accepted.next_if(|offset| *offset <= range.last_offset) {
                add(next, offset - 1, GAP);
                add(offset, offset, ACCEPT);
                next = offset.saturating_add(1);
            }
            add(next, range.last_offset.min(last_max), GAP);
        }
        batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_is_not_accepted_is_never_called_a_gap() {
        let range =
            |first_offset, last_offset| AcquiredRecords { first_offset, last_offset, delivery_count: 1 };
        let acquired = Acquired {
            partition: TopicPartition::parse_dir_name("t-0").unwrap(),
            topic_id: Uuid::default(),
            ranges: vec![range(0, 4), range(8, 10)],
            offsets: vec![1, 2, 4, 9],
        };
        let sent = |count| -> Vec<_> {
            let batches = acquired.accept(count).into_iter();
            batches.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types[0])).collect()
        };
        let all = [
            (0, 0, GAP),
            (1, 2, ACCEPT),
            (3, 3, GAP),
            (4, 4, ACCEPT),
            (8, 8, GAP),
            (9, 9, ACCEPT),
            (10, 10, GAP),
        ];
        assert_eq!(sent(0), all[..1]);
        assert_eq!(sent(1), [(0, 0, GAP), (1, 1, ACCEPT)]);
        assert_eq!(sent(2), all[..3]);
        assert_eq!(sent(3), all[..5]);
        assert_eq!(sent(4), all);
    }
}
