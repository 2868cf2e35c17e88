//! Fetches of records that only the object store has.

use klamm_record::TransactionResult;
use klamm_tier::{Call, Fault};
use klamm_types::TierPointer;

use super::*;
use crate::fixtures::tiered::{REMOTE_WAIT, TieredBroker, marker, transactional};

/// Partitions 0 and 1 each have batches at 0, 2 and 3 in two remote segments, and one at 4 on the disk.
async fn bed() -> TieredBroker {
    let bed = TieredBroker::new().await;
    for partition in [0, 1] {
        append(&bed.test, partition, &["a", "b"]).await;
        append(&bed.test, partition, &["c"]).await;
        bed.test.upload(partition, true).await;
        append(&bed.test, partition, &["d"]).await;
        bed.test.upload(partition, true).await;
        append(&bed.test, partition, &["e"]).await;
    }
    bed
}

fn patient(partitions: Vec<FetchPartition>) -> FetchRequest {
    FetchRequest { max_wait_ms: 15_000, ..request(partitions) }
}

async fn one(test: &TestBroker, request: FetchRequest) -> PartitionData {
    answers(&ask(test, LATEST, request).await)[0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_reads_through_both_tiers() {
    let TieredBroker { test, .. } = bed().await;
    for (offset, expected) in [(0, &[0, 2][..]), (1, &[0, 2]), (2, &[2]), (3, &[3]), (4, &[4])] {
        // Remote records are sent although they are fewer than wanted.
        let min_bytes = if offset < 4 { 1 << 20 } else { 1 };
        let asked = FetchRequest { min_bytes, max_wait_ms: i32::MAX, ..request(vec![wanted(0, offset)]) };
        let data = one(&test, asked).await;
        assert_eq!((code(&data), data.log_start_offset, data.high_watermark), (ErrorCode::None, 0, 5));
        assert_eq!(offsets(&data), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_partitions_share_a_response_and_its_limits() {
    let TieredBroker { test, .. } = bed().await;
    let mut sizes = Vec::new();
    for partition in [0, 1] {
        sizes.push(bytes_of(&one(&test, patient(vec![wanted(partition, 0)])).await).len() as i32);
    }
    let cases = [
        (i32::MAX, 1 << 20, [&[0, 2][..], &[0, 2]]),
        (sizes[0] + sizes[1] - 1, 1 << 20, [&[0, 2], &[0]]),
        (sizes[0] + 1, 1 << 20, [&[0, 2], &[]]),
        (1, 1 << 20, [&[0], &[]]),
        (i32::MAX, 1, [&[0], &[]]),
    ];
    for (max_bytes, partition_max_bytes, expected) in cases {
        let both = [0, 1].map(|partition| FetchPartition { partition_max_bytes, ..wanted(partition, 0) });
        let response = ask(&test, LATEST, FetchRequest { max_bytes, ..request(both.to_vec()) }).await;
        assert_eq!(answers(&response).iter().map(offsets).collect::<Vec<_>>(), expected, "{max_bytes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_store_delays_only_requests_that_have_nothing_else() {
    let TieredBroker { test, memory } = bed().await;
    memory.set_fault(Some(Fault::Hangs));
    let handler = FetchHandler::new(test.plane.clone());
    let mixed = handler.handle(context::<FetchRequest>(LATEST), patient(vec![wanted(0, 0), wanted(1, 4)]));
    let response = in_memory(mixed.into_response().now_or_never().expect("it does not wait"));
    let found: Vec<_> = answers(&response).iter().map(|data| (code(data), offsets(data))).collect();
    assert_eq!(found, [(ErrorCode::None, vec![]), (ErrorCode::None, vec![4])]);

    let waiting = pending(&test, patient(vec![wanted(0, 0), wanted(1, 5)]));
    append(&test, 1, &["f"]).await;
    assert_eq!(offsets(&answers(&waiting.await)[1]), [5]);

    let started = Instant::now();
    let data = one(&test, FetchRequest { min_bytes: 0, ..request(vec![wanted(0, 0)]) }).await;
    assert!(started.elapsed() >= REMOTE_WAIT, "a consumer that never waits must not spin");
    assert_eq!((code(&data), offsets(&data), data.high_watermark), (ErrorCode::None, vec![], 5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_object_is_a_storage_error_after_the_wait_until_it_is_back() {
    let TieredBroker { test, memory } = bed().await;
    let (key, bytes) = memory.objects().pop_first().unwrap();
    memory.remove(&key);
    let started = Instant::now();
    let data = one(&test, FetchRequest { max_wait_ms: i32::MAX, ..request(vec![wanted(0, 0)]) }).await;
    assert_eq!((code(&data), offsets(&data)), (ErrorCode::KafkaStorageError, vec![]));
    assert!(started.elapsed() >= REMOTE_WAIT);
    assert_eq!(offsets(&one(&test, patient(vec![wanted(0, 3)])).await), [3]);

    memory.insert(&key, bytes);
    memory.fail_next(Call::Get, Fault::Refused);
    while offsets(&one(&test, patient(vec![wanted(0, 0)])).await) != [0, 2] {
        assert!(started.elapsed() < Duration::from_secs(20));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_remote_records_are_out_of_range() {
    let TieredBroker { test, .. } = bed().await;
    test.partition(0).delete_records(Some(Offset(1)), Duration::from_secs(10)).done().await.unwrap();
    // Retention has committed a higher start, which the log has not adopted yet.
    let pointer = test.partition(1).tier_pointer().unwrap();
    test.set_pointer(1, TierPointer { start: Offset(3), ..pointer.next() }).await;
    for (partition, start, expected) in [(0, 1, &[0, 2][..]), (1, 3, &[3])] {
        let below = one(&test, patient(vec![wanted(partition, start - 1)])).await;
        assert_eq!(code(&below), ErrorCode::OffsetOutOfRange);
        let data = one(&test, patient(vec![wanted(partition, start)])).await;
        assert_eq!((data.log_start_offset, offsets(&data).as_slice()), (start, expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_transaction_is_named_in_every_segment_that_has_its_records() {
    let TieredBroker { test, .. } = TieredBroker::new().await;
    for records in [transactional(1, 0), transactional(2, 0), marker(1, TransactionResult::Abort)] {
        test.commit(0, records).await;
    }
    // This segment ends at the last stable offset, so the marker of producer 1 is in the next one.
    test.upload(0, false).await;
    test.commit(0, marker(2, TransactionResult::Commit)).await;
    test.upload(0, true).await;
    for (offset, batches, aborted) in
        [(0, &[0][..], &[(1, 0)][..]), (1, &[1, 2, 3], &[(1, 0)]), (3, &[3], &[])]
    {
        let data = one(&test, FetchRequest { isolation_level: 1, ..patient(vec![wanted(0, offset)]) }).await;
        let named = data.aborted_transactions.iter().flatten().map(|txn| (txn.producer_id, txn.first_offset));
        assert_eq!((offsets(&data).as_slice(), named.collect::<Vec<_>>().as_slice()), (batches, aborted));
    }
    assert_eq!(one(&test, patient(vec![wanted(0, 0)])).await.aborted_transactions, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_response_holds_only_a_part_of_the_cache() {
    let TieredBroker { test, .. } = TieredBroker::with_cache(64_000).await;
    for partition in [0, 1] {
        append(&test, partition, &[&"v".repeat(10_000)]).await;
        test.upload(partition, true).await;
        assert_eq!(offsets(&one(&test, patient(vec![wanted(partition, 0)])).await), [0]);
    }
    let response = ask(&test, LATEST, patient(vec![wanted(0, 0), wanted(1, 0)])).await;
    assert_eq!(answers(&response).iter().map(offsets).collect::<Vec<_>>(), [vec![0], vec![]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_its_client_does_not_read_blocks_no_other_reader() {
    let TieredBroker { test, .. } = TieredBroker::with_cache(16_000).await;
    for partition in [0, 1] {
        append(&test, partition, &[&"v".repeat(10_000)]).await;
        test.upload(partition, true).await;
    }
    let handler = FetchHandler::new(test.plane.clone());
    let _unread = outcome(handler.handle(context::<FetchRequest>(LATEST), patient(vec![wanted(0, 0)]))).await;
    assert_eq!(offsets(&one(&test, patient(vec![wanted(1, 0)])).await), [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remote_read_does_not_hand_its_thread_over() {
    let TieredBroker { test, .. } = bed().await;
    // `block_in_place` panics in a `LocalSet`.
    let data = tokio::task::LocalSet::new().run_until(one(&test, patient(vec![wanted(0, 0)]))).await;
    assert_eq!(offsets(&data), [0, 2]);
}
