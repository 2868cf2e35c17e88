//! Batches with some of their records taken out.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use klamm_record::{
    BatchBuilder, BatchError, BatchFilter, Codec, CodecError, Compression, NewRecord, RecordBatch,
    RecordOutline, RecordVisitor, empty_batch,
};
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use proptest::prelude::*;

const LIMIT: u64 = 1 << 30;

#[derive(Clone, Debug, PartialEq, Eq)]
struct PlainRecord {
    offset: i64,
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

fn records_of(batch: &RecordBatch<'_>) -> Vec<PlainRecord> {
    let mut records = Vec::new();
    let mut cursor = batch.records(LIMIT).unwrap();
    while let Some(record) = cursor.next_record().unwrap() {
        records.push(PlainRecord {
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: record.headers().map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))).collect(),
        });
    }
    records
}

/// Keeps every record whose bit is set, and records the keys.
#[derive(Default)]
struct Chooser {
    mask: u64,
    key: Vec<u8>,
    is_complete: bool,
    seen: Vec<(RecordOutline, Option<Vec<u8>>)>,
}

impl RecordVisitor for Chooser {
    fn on_key(&mut self, piece: &[u8], is_last: bool) {
        if std::mem::take(&mut self.is_complete) {
            self.key.clear();
        }
        self.key.extend_from_slice(piece);
        self.is_complete = is_last;
    }

    fn keeps(&mut self, record: RecordOutline) -> bool {
        let keeps = self.mask >> (self.seen.len() % 64) & 1 == 1;
        assert!(self.is_complete || !record.has_key);
        self.seen.push((record, record.has_key.then(|| self.key.clone())));
        keeps
    }
}

prop_compose! {
    fn any_record()(
        key in prop::option::of(prop::collection::vec(any::<u8>(), 0..20)),
        value in prop::option::of(prop::collection::vec(any::<u8>(), 0..300)),
        header in prop::option::of(prop::collection::vec(any::<u8>(), 0..10)),
        age in 0i64..100_000_000,
    ) -> PlainRecord {
        let headers = header.map(|value| (b"h".to_vec(), Some(value))).into_iter().collect();
        PlainRecord { offset: 0, timestamp: 1_700_000_000_000 - age, key, value, headers }
    }
}

fn build(records: &[PlainRecord], codec: Codec, append_time: bool) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::from(codec))
        .base_offset(Offset(1_000))
        .leader_epoch(LeaderEpoch(7))
        .producer(ProducerId(5), ProducerEpoch(3), 11)
        .transactional();
    if append_time {
        builder = builder.append_time(Timestamp(1_700_000_000_001));
    }
    for record in records {
        let headers: Vec<_> =
            record.headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref())).collect();
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let timestamp = Timestamp(record.timestamp);
        builder.append(&NewRecord { timestamp, key, value, headers: &headers }).unwrap();
    }
    builder.build().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_stays_is_as_it_was(
        records in prop::collection::vec(any_record(), 1..40),
        mask: u64,
        codec in prop::sample::select(Codec::ALL.to_vec()),
        append_time: bool,
        horizon in prop::option::of(1_700_000_000_000i64..1_800_000_000_000),
    ) {
        let bytes = build(&records, codec, append_time);
        let batch = RecordBatch::parse(&bytes).unwrap();
        let before = records_of(&batch);
        let mut filter = BatchFilter::default();
        let mut chooser = Chooser { mask, ..Chooser::default() };
        let kept = filter.select(&batch, LIMIT, &mut chooser).unwrap();
        for ((outline, key), record) in chooser.seen.iter().zip(&before) {
            prop_assert_eq!((outline.offset.0, key), (record.offset, &record.key));
            prop_assert_eq!(outline.has_value, record.value.is_some());
        }
        let mut output = b"before".to_vec();
        filter.write(&batch, horizon.map(Timestamp), &mut output).unwrap();
        let left = RecordBatch::parse(&output[6..]).unwrap();
        left.verify_crc().unwrap();
        let expected: Vec<_> =
            before.iter().enumerate().filter(|(i, _)| mask >> i & 1 == 1).map(|(_, r)| r.clone()).collect();
        prop_assert_eq!(kept as usize, expected.len());
        prop_assert_eq!(records_of(&left), expected.clone());
        prop_assert_eq!((left.base_offset(), left.last_offset()), (batch.base_offset(), batch.last_offset()));
        prop_assert_eq!((left.base_sequence(), left.last_sequence()), (11, batch.last_sequence()));
        prop_assert_eq!((left.producer_id(), left.producer_epoch()), (ProducerId(5), ProducerEpoch(3)));
        prop_assert_eq!(left.leader_epoch(), LeaderEpoch(7));
        prop_assert!(left.attributes().is_transactional());
        if expected.is_empty() {
            prop_assert_eq!(left.bytes(), &empty_batch(&batch, true)[..]);
            prop_assert_eq!(left.max_timestamp(), batch.max_timestamp());
            let nameless = empty_batch(&batch, false);
            let nameless = RecordBatch::parse(&nameless).unwrap();
            nameless.verify_crc().unwrap();
            prop_assert!(!nameless.has_producer_id() && !nameless.attributes().is_transactional());
            prop_assert_eq!(nameless.last_offset(), batch.last_offset());
        } else {
            let newest = expected.iter().map(|record| record.timestamp).max().unwrap();
            prop_assert_eq!(left.max_timestamp(), Timestamp(newest));
            prop_assert_eq!(left.attributes().has_delete_horizon(), horizon.is_some());
            if let Some(horizon) = horizon {
                prop_assert_eq!(left.base_timestamp(), Timestamp(horizon));
            }
        }
        // Again, as the next pass would.
        let mut again = Vec::new();
        filter.select(&left, LIMIT, &mut Chooser { mask: u64::MAX, ..Chooser::default() }).unwrap();
        filter.write(&left, None, &mut again).unwrap();
        prop_assert_eq!(records_of(&RecordBatch::parse(&again).unwrap()), expected);
    }
}

/// A key that is longer than any piece of decompressed data.
#[test]
fn a_long_key_comes_in_pieces() {
    let key: Vec<u8> = (0..3_000_000u32).map(|i| (i / 1000) as u8).collect();
    let record = PlainRecord {
        offset: 1_000,
        timestamp: 5,
        key: Some(key.clone()),
        value: Some(b"v".to_vec()),
        headers: Vec::new(),
    };
    for codec in Codec::ALL {
        let bytes = build(&[record.clone(), record.clone()], codec, false);
        let batch = RecordBatch::parse(&bytes).unwrap();
        let mut chooser = Chooser { mask: 0b10, ..Chooser::default() };
        let mut filter = BatchFilter::default();
        assert_eq!(filter.select(&batch, LIMIT, &mut chooser), Ok(1));
        assert!(chooser.seen.iter().all(|(_, seen)| seen.as_ref() == Some(&key)), "{codec}");
        let mut output = Vec::new();
        filter.write(&batch, Some(Timestamp(9)), &mut output).unwrap();
        let left = records_of(&RecordBatch::parse(&output).unwrap());
        assert_eq!(left, [PlainRecord { offset: 1_001, ..record.clone() }]);
    }
}

#[test]
fn what_does_not_read_is_refused() {
    let record = |i: u8| PlainRecord {
        offset: 0,
        timestamp: 5,
        key: Some(vec![i]),
        value: Some(vec![0; 5000]),
        headers: Vec::new(),
    };
    let records: Vec<_> = (0..10).map(record).collect();
    let bytes = build(&records, Codec::Zstd, false);
    let batch = RecordBatch::parse(&bytes).unwrap();
    let mut filter = BatchFilter::default();
    let rejected = filter.select(&batch, 20_000, &mut Chooser::default());
    assert!(matches!(rejected, Err(BatchError::Codec(CodecError::OutputLimit { .. }))), "{rejected:?}");
    let mut bytes = build(&records, Codec::None, false);
    // The count of records.
    for (count, error) in
        [(-1i32, BatchError::RecordCount { count: -1 }), (9, BatchError::Surplus { count: 9 })]
    {
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
        let batch = RecordBatch::parse(&bytes).unwrap();
        assert_eq!(filter.select(&batch, LIMIT, &mut Chooser::default()), Err(error));
    }
}
