//! Tests of which deleted segments count as committed, and of the records that a recovery gets from them.

use klamm_log::AbortedTxn;
use klamm_metadata::{MetadataDelta, MetadataImage, MetadataRecord, Timeline};
use klamm_record::{BatchBuilder, Batches, Codec, EndTxnMarker, NewRecord, TransactionResult};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, ProducerEpoch, ProducerId, SplitMix64, Timestamp};

use super::*;
use crate::segment::tests::{PARTITION, Uploads, aborted, singles};
use crate::{MemoryStore, TierLimits};

fn history(timeline: u8, records: u64) -> HistoryImage {
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    let timeline = Timeline { id: [timeline; 16], records, ..Timeline::default() };
    delta.replay(&MetadataRecord::TimelineStarted(timeline)).unwrap();
    delta.image().history.clone()
}

fn remote(uploads: &Uploads) -> Remote {
    let memory = MemoryStore::new();
    uploads.objects.iter().for_each(|(key, bytes)| memory.insert(key, bytes.clone()));
    Remote::new(memory.store(), &TierLimits::default())
}

fn add(uploads: &mut Uploads, offsets: Range<i64>) {
    uploads.add(offsets.clone(), &singles(offsets, 1));
}

/// Empties the pointer, after a leader of `history` has stored its receipt.
fn expire_all(uploads: &mut Uploads, history: &HistoryImage) {
    let receipt = Receipt { segment: uploads.pointer.newest.unwrap(), position: history.position().unwrap() };
    let piece = receipt.to_piece(PARTITION);
    uploads.objects.insert(piece.key, piece.bytes);
    uploads.pointer = uploads.pointer.emptied_at(uploads.pointer.end);
}

async fn inventory(uploads: &Uploads) -> Inventory {
    remote(uploads).inventory(PARTITION, &uploads.pointer, &history(1, 5)).await.unwrap()
}

fn ranges(inventory: &Inventory, end: i64) -> Vec<Range<i64>> {
    inventory.ranges(Offset(end)).iter().map(|(range, _)| range.start.0..range.end.0).collect()
}

#[tokio::test(start_paused = true)]
async fn every_committed_segment_is_found_after_any_retention() {
    for seed in 0..30 {
        let mut random = SplitMix64::new(seed);
        let mut uploads = Uploads::new(250, 3);
        for offset in 0..40 {
            add(&mut uploads, offset..offset + 1);
            match random.next_u64() % 12 {
                0 => expire_all(&mut uploads, &history(1, 5)),
                kept @ 1..5 => {
                    let start = Offset(offset + 1 - kept as i64).max(uploads.pointer.start);
                    uploads.pointer = TierPointer { start, ..uploads.pointer.next() };
                }
                _ => {}
            }
        }
        // The grace of the oldest segments is over.
        let kept = uploads.entries.split_off(seed as usize);
        uploads.objects.retain(|key, _| PartitionKey::parse(key).unwrap().1 >= kept[0].segment.name);
        assert_eq!(inventory(&uploads).await, Inventory { segments: kept, unusable: 0 }, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_uploads_and_other_histories_do_not_fill_a_gap() {
    let mut uploads = Uploads::new(250, 3);
    for (start, history) in [(0, history(1, 4)), (10, history(2, 0)), (20, history(1, 6))] {
        add(&mut uploads, start..start + 10);
        expire_all(&mut uploads, &history);
    }
    let committed = uploads.pointer;
    add(&mut uploads, 30..40);
    uploads.pointer = committed.emptied_at(Offset(40));
    add(&mut uploads, 40..50);
    let found = inventory(&uploads).await;
    assert_eq!((ranges(&found, 45), found.unusable), (vec![0..10, 40..45], 3));
    assert_eq!(found.first_in(&(Offset(10)..Offset(40))), None);
    assert_eq!(found.first_in(&(Offset(10)..Offset(41))).as_ref(), uploads.entries.last());
}

#[tokio::test(start_paused = true)]
async fn a_lost_segment_hides_no_other_that_a_manifest_names() {
    let mut uploads = Uploads::new(250, 9);
    for offset in 0..6 {
        uploads.pointer.start = Offset(offset - 2).max(Offset::ZERO);
        add(&mut uploads, offset..offset + 1);
    }
    uploads.objects.remove(&PARTITION.key(uploads.entries[3].segment.name, 0));
    assert_eq!(ranges(&inventory(&uploads).await, 6), [0..3, 4..6]);
}

/// A compressed batch of a transaction. The timestamp of a record is 100 more than its offset.
fn transactional(producer: i64, offsets: Range<i64>) -> Vec<u8> {
    let builder = BatchBuilder::new(Codec::Gzip.into()).base_offset(Offset(offsets.start));
    let mut builder = builder.producer(ProducerId(producer), ProducerEpoch(0), 0).transactional();
    for offset in offsets {
        builder.append(&NewRecord::new(Timestamp(100 + offset), None, Some(b"value"))).unwrap();
    }
    builder.build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn exactly_the_committed_records_of_a_range_are_read() {
    let marker = EndTxnMarker { result: TransactionResult::Abort, coordinator_epoch: CoordinatorEpoch(0) };
    let mut abort = marker.batch(ProducerId(0), ProducerEpoch(0), Timestamp(0), LeaderEpoch(3)).unwrap();
    abort[..8].copy_from_slice(&5_i64.to_be_bytes());
    let batches = [
        transactional(0, 0..2),
        transactional(1, 2..5),
        abort,
        transactional(0, 6..9),
        transactional(2, 9..11),
    ];
    let mut uploads = Uploads::new(1 << 20, 3);
    // The other markers were never uploaded.
    uploads.aborted = vec![aborted(0, 5), AbortedTxn { producer_id: ProducerId(2), ..aborted(9, 20) }];
    uploads.add(0..11, &batches.concat());
    let remote = remote(&uploads);
    for (start, end, expected) in [(0, 11, vec![2, 3, 4, 6, 7, 8]), (3, 7, vec![3, 4, 6]), (9, 11, vec![])] {
        let (reached, read) =
            remote.read_committed(PARTITION, uploads.entries[0], Offset(start)..Offset(end)).await;
        let mut offsets = Vec::new();
        for batch in Batches::new(&read.unwrap()).map(Result::unwrap) {
            batch.verify_crc().unwrap();
            assert!(!batch.has_producer_id() && !batch.attributes().is_transactional());
            assert!(start <= batch.base_offset().0 && batch.next_offset().0 <= end);
            let mut records = batch.records(1 << 20).unwrap();
            while let Some(record) = records.next_record().unwrap() {
                assert_eq!(record.timestamp.0, 100 + record.offset.0);
                offsets.push(record.offset.0);
            }
        }
        assert_eq!((reached.0, offsets), (end, expected));
    }
}
